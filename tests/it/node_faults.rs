//! A node whose disk fills up.

use crate::support::{Cluster, SmallDisk};

#[test]
fn a_node_with_a_full_disk_takes_no_replicas_and_says_so() {
    let mut cluster = Cluster::single("process");
    let dir = cluster.path().join("n2");
    let _disk = SmallDisk::mount(&dir, "32m");
    cluster.agent("n2", &["--runtime", "process"]);
    assert!(std::fs::write(dir.join("filler"), vec![0; 32 << 20]).is_err());
    cluster.wait_for_node("n2", "degraded");
    cluster.orch(&["node", "ls"]).ok().says(&["is nearly full"]);
    cluster.run("job: web\nreplicas: 3\ncommand: [sleep, '600']\nupdate: { min_healthy: 0s }\n");
    assert!(cluster.ps("web").iter().all(|row| row["node"] == "n1"));
    std::fs::remove_file(dir.join("filler")).unwrap();
    cluster.wait_for_node("n2", "ready");
    cluster.kill("n2");
}
