//! A volume that is in a backup and has moved since, and volumes that were replaced, restored and
//! removed.

use super::super::fixtures::{REPOSITORIES, SAVED_LINE};
use super::{file, orch, wait_for_output, wait_for_row};
use crate::support::Cluster;

const MOVER: &str = r#"
job: mover
replicas: 1
command: [sleep, "100000"]
volumes: ["rows:rows"]
resources: { cpu: 0.1, memory: 16Mi }
placement: { prefer: [{ "node.name == n1": 100 }] }
update: { min_healthy: 0s }
shutdown_delay: 0s
"#;

/// Leaves the repository and the outdated copy on `n1`, and the current copy on `n2`.
pub fn save_and_move(cluster: &Cluster) {
    cluster.run(MOVER);
    std::fs::write(cluster.member("n1").data_dir.join("volumes/rows/file"), SAVED_LINE).unwrap();
    let password = file(cluster, "backup.password", "sesame");
    let flags = format!("--to n1:{REPOSITORIES}/nightly --password-file {password}");
    orch(cluster, &format!("backup put nightly {flags} --volume rows --every 3650d"));
    orch(cluster, "volume move rows --to n2");
    wait_for_output(cluster, "volume moves -o json", "\"ended\": true");
    orch(cluster, "stop mover --wait");
}

/// Leaves a volume that its job has dropped, a restored one, and the history of a removed one.
pub fn replace_and_restore(cluster: &Cluster) {
    let job = |volume: &str| {
        MOVER.replace("job: mover", "job: changer").replace("rows:rows", &format!("{volume}:rows"))
    };
    cluster.run(&job("before"));
    std::fs::write(cluster.member("n1").data_dir.join("volumes/before/file"), SAVED_LINE).unwrap();
    cluster.run(&job("after"));
    orch(cluster, "stop changer --wait");
    let saved = cluster.path().join("before.tar.gz").display().to_string();
    orch(cluster, &format!("volume save before {saved}"));
    orch(cluster, &format!("volume restore before {saved} --node n2"));
    orch(cluster, "volume rm before --node n1 --yes");
    for row in ["Volume::Former", "Volume::Operation"] {
        wait_for_row(cluster, row);
    }
}
