//! An autoscaled service in a project with a quota. Its load alternates until the cluster has
//! converged; under a steady load it then has to settle at the right number, and stay there.

use std::cell::Cell;
use std::time::Duration;

use orch::model::name::JobId;
use orch::state::State;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{API, Cluster, server_addr};
use super::http::{self, Client};
use super::random::{below, has_workload};
use super::run::start_clients;
use super::user::{UserRequest, UserState, submit};

const PROJECT: &str = "elastic";
/// Cores, and the only number of replicas that is within the tolerance for them.
const STEADY: (f64, u32) = (0.125, 3);
/// Longer than warm-up and stabilization together, twice.
const STEADY_TIME: Duration = Duration::from_secs(35);
const TIMEOUT: Duration = Duration::from_secs(300);

thread_local! {
    static READY: Cell<usize> = const { Cell::new(0) };
    static IS_STEADY: Cell<bool> = const { Cell::new(false) };
}

fn id() -> JobId {
    format!("{PROJECT}/app").parse().unwrap()
}

/// Notes how many replicas share the load.
pub fn observe(state: &State) {
    READY.set(state.live_of(&id()).filter(|alloc| alloc.available()).count());
}

/// The cores that a replica uses; none for other jobs.
pub fn cores_of(job: &JobId, now: Duration) -> Option<f64> {
    let changing = if now.as_secs() % 60 < 30 { 0.6 } else { 0.02 };
    let all = if IS_STEADY.get() { STEADY.0 } else { changing };
    (job.project.as_str() == PROJECT).then(|| all / READY.get().max(1) as f64)
}

/// Submits it on a third of the seeds, which a cluster refuses until it is upgraded.
pub fn begin(cluster: &mut Cluster) -> bool {
    IS_STEADY.set(false);
    let access = cluster.access.clone();
    let servers = cluster.servers.len();
    let is_used = has_workload("autoscale", 3);
    start_clients(cluster, "elastic", 21, is_used.into(), |_, net| {
        create(Client::new(net, access.clone()), servers)
    });
    is_used
}

async fn create(api: Client, servers: usize) {
    let policy = json!({ "min": 2, "max": 6, "cpu": "50%", "down": { "stabilization": "6s" } });
    let job = json!({
        "job": "app",
        "project": PROJECT,
        "command": ["serve"],
        "resources": { "cpu": 0.1, "memory": "16Mi" },
        "stop_grace_period": "1500ms",
        "reschedule": { "delay": "500ms..8s" },
        "autoscale": policy,
    });
    let request = ("POST", "/v1/jobs");
    let body = job.to_string();
    loop {
        let addr = server_addr(below(servers as u64) as usize, API);
        let answer =
            http::send(&api, addr, request, body.as_bytes(), Duration::from_secs(10)).await;
        if answer.is_ok_and(|answer| answer.status < 300) {
            break;
        }
        sleep(Duration::from_secs(2)).await;
    }
    let quota = json!({ "max": { "replicas": 4 + below(4) } });
    let request = UserRequest::new("PATCH", format!("/v1/projects/{PROJECT}"), quota);
    submit(api, servers, request, UserState::default()).await;
}

/// Checks that it does not oscillate under a steady load, and deletes its project.
pub fn end(cluster: &mut Cluster) {
    IS_STEADY.set(true);
    let id = id();
    let since = Cell::new(cluster.kernel.now);
    cluster.until("the autoscaled service to stay at 3 replicas", TIMEOUT, |cluster| {
        let invariants = cluster.invariants();
        let job = invariants.jobs().state().and_then(|state| state.job(&id));
        if job.is_none_or(|job| job.replicas() != STEADY.1) {
            since.set(cluster.kernel.now);
        }
        cluster.kernel.now >= since.get() + STEADY_TIME
    });
    let access = cluster.access.clone();
    let servers = cluster.servers.len();
    start_clients(cluster, "cleanup", 22, 1, |_, net| {
        let path = format!("/v1/projects/{PROJECT}?cascade=true");
        let request = UserRequest::new("DELETE", path, Value::Null);
        submit(Client::new(net, access.clone()), servers, request, UserState::default())
    });
    cluster.until("the autoscaled service's project to be deleted", TIMEOUT, |cluster| {
        let invariants = cluster.invariants();
        invariants.jobs().state().is_some_and(|state| state.projects().get(&id.project).is_none())
    });
}
