//! A volume that is in a backup, and has moved since.

use super::super::fixtures::{REPOSITORIES, SAVED_LINE};
use super::{file, orch, wait_for_output};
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
