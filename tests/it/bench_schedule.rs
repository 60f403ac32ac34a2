//! The cases of `orch bench schedule` at a small size. Each checks its placements, or fails.

use serde_json::Value;

use crate::support::orch;

fn rows(flags: &str) -> Vec<Value> {
    let line = format!("bench schedule --nodes 20 --allocations 220 --runs 1 -o json {flags}");
    let arguments: Vec<&str> = line.split_whitespace().collect();
    orch(&arguments).ok().json().as_array().unwrap().clone()
}

fn counts(rows: &[Value], field: &str) -> Vec<u64> {
    rows.iter().map(|row| row[field].as_u64().unwrap()).collect()
}

#[test]
fn the_default_has_the_released_rows() {
    let rows = rows("");
    let names: Vec<&str> = rows.iter().map(|row| row["what"].as_str().unwrap()).collect();
    let released = [
        "fill an empty fleet",
        "scale one job in a full fleet by 1",
        "replace the replicas of a lost node",
        "fill an empty fleet with one job",
    ];
    assert_eq!(names, released);
    assert!(matches!(counts(&rows, "placements")[..], [220, 1, 1..=221, 220]), "{rows:?}");
    assert_eq!(counts(&rows, "checked"), [220, 221, 221, 220]);
    for row in &rows {
        assert!(row["decide_ms"]["median"].is_number() && row["apply_ms"]["max"].is_number());
    }
}

#[test]
fn the_cases_in_memory_pass_their_check() {
    let cases = "fill,ports,spread,one-per-node,affinity,anti-affinity,gpu,preemption,waiting";
    let rows = rows(&format!("--case {cases} --single-jobs 30"));
    assert_eq!(counts(&rows, "placements"), [220, 220, 220, 220, 220, 220, 80, 220, 1]);
    assert_eq!(counts(&rows, "checked"), [220, 220, 220, 220, 260, 220, 80, 220, 220]);
    assert_eq!(counts(&rows, "preempted"), [0, 0, 0, 0, 0, 0, 0, 220, 0]);
    assert!(rows[8].get("timer_wait_ms").is_none(), "freed capacity waited for a timer");
}

#[test]
fn the_cases_with_a_log_pass_their_check() {
    let durable = rows("--durable");
    assert_eq!(counts(&durable, "servers"), [1, 3]);
    assert_eq!(counts(&durable, "checked"), [220, 220]);
    let latency = rows("--case latency --single-jobs 30");
    assert_eq!(counts(&latency, "placements"), [30]);
    assert_eq!(counts(&latency, "checked"), [250]);
    assert!(latency[0]["p99_ms"].is_number());
}

#[test]
fn simulated_agents_run_all_replicas_and_outlive_the_leader() {
    let rows = rows("--case agents,failover");
    assert_eq!(counts(&rows, "servers"), [1, 3, 3]);
    assert_eq!(counts(&rows, "checked"), [220, 221, 221]);
    assert_eq!(rows[2]["replaced_replicas"], 0.0);
    for field in ["agents_back_ms", "status_ms", "console_map_ms", "leader_peak_mb"] {
        assert!(rows[2][field].is_number(), "{field}");
    }
}

#[test]
fn flags_without_an_effect_are_refused() {
    orch(&["bench", "schedule", "--servers", "3"]).code(2).says(&["add --durable"]);
    orch(&["bench", "schedule", "--single-jobs", "3"]).code(2).says(&["--case waiting"]);
    orch(&["bench", "schedule", "--case=failover", "--servers=2"]).code(2).says(&["at least 3"]);
    orch(&["bench", "schedule", "--trace=pods.csv", "--durable"]).code(2).says(&["--durable"]);
}
