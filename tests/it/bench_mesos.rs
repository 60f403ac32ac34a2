//! `orch bench mesos` at a small size. It fails if a task is lost or has two allocations.

use crate::support::orch;

#[test]
fn a_framework_launches_and_kills_tasks_on_simulated_agents() {
    let line = "bench mesos --nodes 3 --tasks 22 --tasks-per-accept 4 -o json";
    let rows = orch(&line.split(' ').collect::<Vec<_>>()).ok().json();
    let units: Vec<_> = rows.as_array().unwrap().iter().map(|row| &row["unit"]).collect();
    assert_eq!(units, ["", "", "ms", "1/s", "1/s", "ms", "ms"]);
    assert_eq!(rows[1]["value"], 22.0);
}
