//! Versions keep their image, and Compose services their data and their order.

mod dependents;
mod differences;
mod pins;
pub mod pushed;
mod volumes;

use serde_json::Value;

use crate::support::docker::inspect;
use crate::support::{Cluster, Output};

/// Writes a Compose file of the default project, and returns its path.
fn compose(cluster: &Cluster, text: &str) -> String {
    cluster.job_file(&format!("name: default\nservices:\n{text}"))
}

fn run(cluster: &Cluster, file: &str) -> Output {
    cluster.orch(&["run", file, "--timeout", "100s"])
}

/// What the engine knows of the containers of a job, once that many are healthy.
fn containers(cluster: &Cluster, job: &str, count: usize) -> Vec<Value> {
    let rows = cluster.wait_healthy(job, count);
    rows.iter().map(|row| inspect(row["container_id"].as_str().unwrap())).collect()
}

fn container(cluster: &Cluster, job: &str) -> Value {
    containers(cluster, job, 1).remove(0)
}

/// The output of a script in a replica.
fn shell(cluster: &Cluster, replica: &str, script: &str) -> String {
    cluster.orch(&["exec", replica, "--", "sh", "-c", script]).ok().stdout.trim().to_owned()
}
