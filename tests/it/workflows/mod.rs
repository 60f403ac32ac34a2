//! Workflows as people run them: what steps get and leave, what waits for a person, what starts runs, and
//! what happens when something dies.

mod artifacts;
mod cache;
mod budgets;
mod gates;
mod patterns;
mod results;
mod step_options;
mod steps;
mod submission;
mod triggers;

use serde_json::Value;

use crate::support::{Cluster, LONG, Output, wait_until};

/// The status of a run, once it is as wanted.
fn run_until(cluster: &Cluster, run: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    wait_until(&format!("{run} to be as wanted"), LONG, || {
        let status = cluster.api().read(&format!("/v1/runs/{run}"))?;
        if wanted(&status) { Ok(status) } else { Err(format!("{status:#}")) }
    })
}

/// The status of a run that has ended.
fn ended(cluster: &Cluster, run: &str) -> Value {
    run_until(cluster, run, |status| status["ended_at"].is_string())
}

/// Submits a job file, whatever comes of it.
fn run(cluster: &Cluster, text: &str) -> Output {
    cluster.orch(&["run", &cluster.job_file(text)])
}

/// A step of a run.
fn step<'v>(status: &'v Value, name: &str) -> &'v Value {
    let steps = status["tree"].as_array().expect("steps");
    steps.iter().find(|step| step["step"] == name).expect("the step")
}
