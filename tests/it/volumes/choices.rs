//! `orch volume use`, and the undo of a move, between two nodes that run processes.

use crate::support::Cluster;
use crate::support::shell::Shell;

#[test]
fn a_move_whose_job_cannot_start_is_undone_and_a_copy_can_be_chosen() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let program = cluster.path().join("database").display().to_string();
    shell.write("database", "#!/bin/sh\necho $ORCH_NODE >> db/starts\nexec sleep 999\n");
    let install = format!("install -m 755 database {program}.new; mv {program}.new {program}");
    shell.run(&install).ok();
    let submit = |placement: &str| {
        let file = format!(
            "job: db\nreplicas: 1\ncommand: [{program}]\nshutdown_delay: 0s\n\
             update: {{ min_healthy: 0s }}\nvolumes: ['data:db']\n{placement}\n"
        );
        shell.write("db.yaml", &file);
        shell.run("orch run --detach db.yaml").ok();
    };
    let has_starts = |nodes: &str| {
        shell.wait(&format!("orch exec db -- cat db/starts | xargs | grep -x '{nodes}'"));
    };
    submit("");
    has_starts("n1");
    cluster.agent("n2", &["--runtime", "process"]);

    // The program is missing for as long as the job is meant to run on n2.
    let undone = "until orch volume moves | grep -q undone; do sleep 0.1; done";
    shell.write("repair", &format!("{undone}; {install}"));
    let _repair = shell.start("sh repair");
    shell
        .run(&format!("rm {program}; orch volume move data --to n2"))
        .code(1)
        .says(&["volume data is back on n1, its move to n2 was undone", "db can't start on n2"]);
    has_starts("n1 n1");
    shell.run("orch status db").says(&["its move to n2 was undone"]);
    shell.run("orch volume status data").says(&["orch volume use data --node n2 -p default"]);

    let viewer = shell.token("viewer --role viewer --project default");
    shell.run(&format!("{viewer} orch volume use data --node n2")).code(4).says(&["write:job"]);
    shell.run("orch volume use data --node n2 --dry-run").ok().says(&["would restart on n2: db"]);
    shell.run("orch volume use data --node n2 --yes").ok().says(&[
        "the data from before the move",
        "volume data on n1: ",
        "may lack newer writes",
    ]);
    has_starts("n1 n2");
    shell.run("orch volume use data --node n1 --yes").ok();
    has_starts("n1 n1 n1");

    submit("placement: { require: ['node.name == n1'] }");
    shell.run("orch volume use data --node n2").code(4).says(&["db can't run on n2"]);
}
