//! A move back leaves the outdated copy whole until its switch.

use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use crate::support::shell::Shell;
use crate::support::{Cluster, SmallDisk};

/// Records what it finds at its start, and does not stop while the file `hold` exists.
const SERVER: &str = r"
trap 'while [ -e $SHARED/hold ]; do sleep 0.1; done; exit' TERM
echo $ORCH_NODE $(cat db/rows) >> $SHARED/starts
while :; do sleep 0.1; done
";

/// How a seal names a directory.
fn directory_key(path: &str) -> String {
    let facts = std::fs::metadata(path).expect("a directory");
    let born = facts.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    format!("{}-{}", facts.ino(), born.unwrap_or_default().as_nanos())
}

#[test]
fn an_outdated_copy_stays_whole_until_the_switch_of_a_move_back() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let volumes = cluster.member("n1").data_dir.join("volumes");
    let disk = SmallDisk::mount(&volumes, "40m");
    let shell = Shell::admin(&cluster);
    let directory = tempfile::tempdir().unwrap();
    let shared = directory.path().display();
    std::fs::write(directory.path().join("server"), SERVER).unwrap();
    shell.run(&format!("chmod 777 {shared}; chmod 711 {}", cluster.path().display())).ok();
    cluster.submit(&format!(
        "job: db\nreplicas: 1\ncommand: [sh, {shared}/server]\nenvironment: {{ SHARED: {shared} }}\n\
         stop_grace_period: 5m\nshutdown_delay: 0s\nupdate: {{ min_healthy: 0s }}\n\
         volumes: [{{ source: db-data, target: db }}]\n"
    ));
    cluster.wait_healthy("db", 1);
    cluster.agent("n2", &["--runtime", "process"]);
    let one = volumes.display();
    let two = cluster.member("n2").data_dir.join("volumes").display().to_string();
    shell.wait("orch volume status db-data | grep 'on n1: present'");
    shell.run(&format!("cd {one}/db-data; echo old > rows; head -c 8M /dev/urandom > big")).ok();
    shell.run("orch volume move db-data --to n2 --detach").ok();
    shell.wait(&format!("grep -x 'n2 old' {shared}/starts"));
    shell.run(&format!("echo new > {two}/db-data/rows")).ok();

    let back = "orch volume move db-data --to n1";
    disk.resize("12m");
    shell.run(&format!("{back} --dry-run")).code(4).says(&["disk space on n1", "--overwrite"]);
    shell.run(&format!("{back} --dry-run --overwrite")).ok().says(&["overwrites the outdated"]);
    disk.resize("40m");

    // The new rows have arrived when the job is asked to stop.
    shell.run(&format!("touch {shared}/hold; {back} --detach")).ok();
    shell.wait("orch volume moves -o json | jq -e '.[0].status == \"stopping\"'");
    shell.run("orch volume save db-data old.tar.gz --node n1").ok();
    assert_eq!(shell.run("tar -xOf old.tar.gz volume/rows").ok().stdout, "old\n");
    shell.run("orch volume rm db-data --node n1").code(4).says(&["is being moved"]);
    let staged = shell.run(&format!("ls -d {one}/...staged-*")).ok().stdout;

    // The move ends while the agent that has received it is down.
    cluster.kill("n1");
    shell.run(&format!("orch volume move db-data --cancel; rm {shared}/hold")).ok();
    cluster.start_member("n1");
    let is_clean = format!("[ $(find {one} -name rows | wc -l) = 1 ]");
    shell.wait(&is_clean);
    shell.run("orch volume status db-data").says(&["on n1: outdated"]);
    assert_eq!(shell.run(&format!("cat {one}/db-data/rows")).ok().stdout, "old\n");

    shell.run(&format!("orch node eligible n1; {back} --detach")).ok();
    shell.wait(&format!("grep -x 'n1 new' {shared}/starts"));
    shell.run(&format!("grep -x 'n1 old' {shared}/starts")).code(1);
    shell.run("orch volume moves -o json | jq -e '.[0].sent < 10000'").ok();
    shell.wait(&is_clean);

    // The node has the sealed data of a move of another cluster, as after the restore of a snapshot.
    shell.run("orch stop db --wait").ok();
    let lost = format!("{}/1-1", staged.trim());
    for (flag, rows) in [("--cancel-move", "new\n"), ("--finish-move", "moved\n")] {
        // No listing may find it without its seal, since it would be removed then.
        shell.run(&format!("mkdir -p {one}/...new/1-1/contents")).ok();
        let seal = ["...new/1-1", "db-data"].map(|path| directory_key(&format!("{one}/{path}")));
        let write = format!("echo moved > contents/rows; printf '{}' > seal", seal.join(" "));
        shell
            .run(&format!("cd {one}/...new/1-1; {write}; mv -T {one}/...new {}", staged.trim()))
            .ok();
        let choose = "orch volume use db-data --node n1";
        shell.run(choose).code(4).says(&["--finish-move", "--cancel-move"]);
        shell.run(&format!("{choose} {flag} --dry-run; [ -e {lost}/seal ]")).ok();
        shell.run(&format!("{choose} {flag} --yes; [ ! -e {lost} ]")).ok();
        assert_eq!(shell.run(&format!("cat {one}/db-data/rows")).ok().stdout, rows);
    }
}
