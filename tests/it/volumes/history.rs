//! Several copies of one volume: those of pinned jobs, and a duplicate.

use crate::support::Cluster;
use crate::support::shell::Shell;

#[test]
fn pinned_jobs_get_their_own_copies_and_a_duplicate_is_removed_alone() {
    let mut cluster = Cluster::secure(1);
    for node in ["n1", "n2"] {
        cluster.agent(node, &["--runtime", "process"]);
    }
    let shell = Shell::admin(&cluster);
    let job = |name: &str, node: &str| {
        format!(
            "job: {name}\nreplicas: 1\ncommand: sleep 600\nshutdown_delay: 0s\n\
             update: {{ min_healthy: 0s }}\nvolumes: ['data:d']\n\
             placement: {{ require: ['node.name == {node}'] }}\n"
        )
    };
    shell.write("both.yaml", &format!("{}---\n{}", job("primary", "n1"), job("standby", "n2")));
    shell.run("orch run both.yaml").ok().says(&["gets a new, empty copy of volume data"]);
    shell.wait("orch status standby | grep 'volume data on n2 began empty'");
    shell.run("orch exec primary -- touch d/rows").ok();

    // The leader lists the volumes of a node when it joins.
    cluster.add_agent("n3", &["--runtime", "process"]);
    let [live, spare] = ["n1", "n3"]
        .map(|node| cluster.member(node).data_dir.join("volumes").display().to_string());
    shell.run(&format!("mkdir -p {spare}; cp -a {live}/data {live}/.data {spare}")).ok();
    cluster.start_member("n3");
    shell.wait("orch volume status data --node n3 | grep 'origin: found at'");
    shell.run("orch volume rm data --node n3").ok();
    shell.run("orch volume status data --node n1").ok().says(&[
        "on n1: present",
        "copy of: primary.0",
        "origin: created at",
    ]);
    shell.run("orch exec primary -- ls d/rows").ok();

    // The copy of the standby has other data.
    shell.run("orch stop primary --purge --wait").ok();
    shell.run("orch volume rm data --node n1").code(4).says(&["is the last copy"]);
}
