//! `orch bench image` at a small size. It needs root, dockerd, docker-registry and busybox.

use crate::support::orch;

#[test]
fn only_the_changed_layer_crosses_the_network() {
    let line = "bench image --base-size 2M --change-size 200K --large-size 1M -o json";
    let output = orch(&line.split(' ').collect::<Vec<_>>());
    if !rustix::process::geteuid().is_root() {
        output.code(1).says(&["run as root"]);
        return;
    }
    let rows = output.ok().json();
    let rows = rows.as_array().unwrap();
    let units: Vec<_> = rows.iter().map(|row| &row["unit"]).collect();
    assert_eq!(units, ["s", "s", "", "MB", "MB", "MB", "ms", "ms"]);
    for row in &rows[3..5] {
        assert!((0.2..1.0).contains(&row["value"].as_f64().unwrap()), "{row}");
    }
}
