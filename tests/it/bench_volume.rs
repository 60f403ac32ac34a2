//! `orch bench volume` at a small size. It needs root and rsync.

use crate::support::orch;

#[test]
fn a_volume_moves_between_two_namespaces_beside_rsync() {
    let line = "bench volume --only copy --copy-size 1M --warm-up 50ms -o json";
    let output = orch(&line.split(' ').collect::<Vec<_>>());
    if !rustix::process::geteuid().is_root() {
        output.code(1).says(&["run as root"]);
        return;
    }
    let rows = output.ok().json();
    let rows = rows.as_array().unwrap();
    let units: Vec<_> = rows.iter().map(|row| &row["unit"]).collect();
    assert_eq!(units, ["MB/s", "MB/s", "MB/s", "MB/s", "", "", "ms", "ms"]);
    assert!(rows.iter().all(|row| row["value"].as_f64() > Some(0.0)), "{rows:?}");
}
