//! Requests that are too much for one log entry, or for a cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::support::{Cluster, Http, orch};

/// A workflow whose steps all have these keys.
pub fn workflow(name: &str, steps: usize, keys: &str) -> String {
    let steps: String = (0..steps).map(|step| format!("  s{step}: {{ {keys} }}\n")).collect();
    format!("job: {name}\nsteps:\n{steps}")
}

pub const MATRIX: &str = "command: x, matrix: { i: '${{ 10000 }}' }";

/// 100 workflows with 100 matrices of 10,000 cells.
pub fn inner_and_outer() -> String {
    [workflow("inner", 100, MATRIX), workflow("outer", 100, "job: inner")].join("---\n")
}

#[track_caller]
fn put(http: &Http, path: &str, value: &str) {
    http.send("PUT", &format!("/v1/variables/{path}"), &[], value.into()).unwrap().ok();
}

#[test]
fn nested_matrices_fail_their_run() {
    let mut cluster = Cluster::start(1);
    // With a trigger, `orch run` starts no run.
    cluster.submit(&inner_and_outer().replace("steps:", "trigger: { variable: go }\nsteps:"));
    let start = ["runs", "start", "outer", "--detach"];
    // The run below shows the outcome.
    let _ = cluster.orch(&start);
    cluster.restart("s1");
    let run = cluster.orch(&["runs", "status", "outer.1", "-o", "json"]).json();
    assert_eq!(run["state"], "failed", "{run}");
    assert!(run["message"].as_str().unwrap().contains("the maximum is 100000"), "{run}");
}

#[test]
fn a_schema_is_set_and_kept_while_others_write() {
    let cluster = Cluster::start(1);
    let http = cluster.http("s1");
    // Large enough that other writes come in during each check.
    let values: serde_json::Map<_, _> = (0..3000).map(|i| (format!("k{i}"), json!(i))).collect();
    put(&http, "app?cluster=true&json=true", &json!(values).to_string());
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for project in ["a", "a", "a", "b"] {
            let http = cluster.http("s1");
            let done = &done;
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    put(&http, &format!("busy?project={project}"), "1");
                }
            });
        }
        let schema = json!({ "properties": { "port": { "type": "integer" } } }).to_string();
        let put = |path: &str, value: &str| {
            let path = format!("/v1/variables/{path}?cluster=true&json=true");
            http.send("PUT", &path, &[], value.into()).map(|reply| reply.status)
        };
        let statuses = [put("orch/schema", &schema), put("port", "\"x\""), put("port", "80")];
        done.store(true, Ordering::Relaxed);
        assert_eq!(statuses, [Ok(200), Ok(422), Ok(200)]);
    });
}

#[test]
fn a_trigger_that_can_not_start_its_run_shows_in_the_status() {
    let cluster = Cluster::start(1);
    cluster.submit(
        "job: a\ninputs: { n: { type: number } }\nsteps: { a: { command: x } }\n\
         trigger: { variable: go, inputs: { n: '${{ trigger.path }}' } }\n",
    );
    put(&cluster.http("s1"), "go", "1");
    cluster.orch(&["status", "a"]).says(&["a.1 failed (could not start: input n"]);
}

#[test]
fn the_benchmark_refuses_flags_with_which_it_would_measure_nothing() {
    orch(&["bench", "limits", "--only", "nonsense"]).code(2).says(&["no input contains"]);
    orch(&["bench", "limits", "--divide", "21"]).code(2).says(&["--divide", "1..=20"]);
}

#[test]
fn the_benchmark_prints_time_and_memory() {
    let only = ["--only", "start 10 steps", "--divide", "4", "--runs", "1"];
    let rows = orch(&[&["bench", "limits", "-o", "json"], &only[..]].concat()).ok().json();
    let row = &rows[0];
    assert!(row["command"] == "change_runs" && row["entries"].as_u64() > Some(1), "{rows}");
    assert!(
        row["longest_ms"].as_f64() > Some(0.0) && row["memory_mb"].as_f64() > Some(0.0),
        "{rows}"
    );
}
