//! A user that continuously sends REST requests: new versions, good and bad, with all strategies,
//! scaling, drains, moves, rollbacks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use orch::model::name::JobId;
use orch::state::State;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::agents::{HOSTS, host_name};
use super::cluster::{API, MARATHON, server_addr};
use super::http::{self, Client};
use super::machine::{FAILS, WORKS};
use super::random::below;

/// How many jobs.
pub const JOBS: u64 = 4;
/// The jobs that are not services.
pub const BATCH: &str = "chores";
pub const SYSTEM: &str = "everywhere";
/// The workflow.
pub const FLOW: &str = "flow";
/// The interval of its schedule.
pub const SCHEDULE_INTERVAL_MS: i64 = 5000;
/// The job whose versions must never overlap.
const EXCLUSIVE_JOB: u64 = 1;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct UserRequest {
    method: &'static str,
    path: String,
    body: Value,
}

impl UserRequest {
    pub fn new(method: &'static str, path: String, body: Value) -> Self {
        Self { method, path, body }
    }
}

/// The state that the simulated users share.
#[derive(Debug, Clone, Default)]
pub struct UserState {
    is_calm: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    /// What was acknowledged, by job.
    acknowledged: Arc<Mutex<BTreeMap<String, AcknowledgedJob>>>,
}

/// What was acknowledged for a job.
#[derive(Debug, Clone, Copy, Default)]
struct AcknowledgedJob {
    /// The newest version.
    version: u64,
    /// The replicas that it was scaled to as that version, if there was no other request for it
    /// since.
    replicas: Option<u64>,
}

impl UserState {
    /// Stops further requests.
    pub fn stop_requests(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    pub fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::Relaxed)
    }

    /// Records what a response acknowledges for a job.
    fn record(&self, wish: &UserRequest, answer: &Value) {
        let rows = answer["jobs"].as_array().map_or(std::slice::from_ref(answer), Vec::as_slice);
        for row in rows {
            let (Some(job), Some(version)) = (row["job"].as_str(), row["version"].as_u64()) else {
                continue;
            };
            let mut acknowledged = self.acknowledged.lock().unwrap();
            let known = acknowledged.entry(job.to_owned()).or_default();
            if version < known.version {
                continue;
            }
            known.version = version;
            known.replicas =
                wish.body["replicas"].as_u64().filter(|_| wish.path.ends_with("/scale"));
        }
    }

    /// Checks that nothing that was acknowledged is lost.
    pub fn check(&self, state: &State) {
        for (name, acknowledged) in self.acknowledged.lock().unwrap().iter() {
            let job = state.job(&name.parse().unwrap());
            let version = job.map_or(0, |job| job.current().version);
            assert!(
                version >= acknowledged.version,
                "{name} is at {version}, and was at {acknowledged:?}"
            );
            let replicas = job.map(|job| u64::from(job.replicas()));
            assert!(
                version > acknowledged.version
                    || acknowledged.replicas.is_none()
                    || acknowledged.replicas == replicas,
                "{name} has {replicas:?} replicas, and was told {acknowledged:?}"
            );
        }
    }

    /// The number of successful requests.
    pub fn succeeded(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }
}

fn millis(bound: u64) -> String {
    format!("{}ms", below(bound))
}

/// A job by its number.
pub fn job_id(job: u64) -> JobId {
    format!("web{job}").parse().unwrap()
}

fn replicas(job: u64) -> u64 {
    1 + below(if is_fixed(job) { 3 } else { 5 })
}

/// The last job's port is fixed: no two of its replicas fit on one node.
fn is_fixed(job: u64) -> bool {
    job == JOBS - 1
}

fn update(job: u64) -> Value {
    let mut update = json!({
        "max_parallel": 1 + below(3),
        "min_healthy": millis(3000),
        "deadline": format!("{}s", 20 + below(40)),
        "auto_revert": below(5) > 0,
    });
    if job == EXCLUSIVE_JOB {
        update["order"] = json!("stop-first");
        return update;
    }
    match below(5) {
        0 => {
            update["canary"] = json!(1 + below(2));
            update["promote"] = json!(millis(8000));
        }
        1 => {
            update["strategy"] = json!("blue-green");
            update["promote"] = json!(millis(8000));
            update["keep_old"] = json!(millis(5000));
        }
        _ => {}
    }
    match below(4) {
        0 => {}
        2 if update["strategy"].is_null() && !is_fixed(job) => {
            update.as_object_mut().unwrap().remove("max_parallel");
            update["max_unavailable"] = json!(format!("{}%", below(100)));
            update["max_surge"] = json!(1 + below(2));
        }
        // A second set is there before the first goes.
        1 if update["strategy"].is_null() => update["order"] = json!("stop-first"),
        _ => update["order"] = json!("start-first"),
    }
    update
}

/// A version that works, or one that fails.
pub fn version(job: u64, good: bool) -> UserRequest {
    let word = if good { "serve" } else { FAILS };
    let port = if is_fixed(job) { json!({ "host": 8080 }) } else { json!("auto") };
    let replace_after = if below(3) == 0 { millis(10_000) } else { "0s".to_owned() };
    let gpu = match job {
        0 => 1.0,
        1 => 0.3,
        _ => 0.0,
    };
    let mut body = json!({
        "job": job_id(job).name.to_string(),
        "replicas": replicas(job),
        "command": [word, below(1000).to_string()],
        "ports": { "http": port },
        "resources": { "cpu": 0.4, "memory": "256Mi", "gpu": gpu },
        "stop_grace_period": "2500ms",
        "healthcheck": { "command": ["check"], "interval": "400ms", "start_period": "5s" },
        "restart": { "attempts": below(2), "within": "1m", "delay": "500ms" },
        "reschedule": { "delay": "500ms..8s" },
        "priority": 40 + 10 * below(3),
        "update": update(job),
        "disconnect": { "replace_after": replace_after },
    });
    if job < 2 {
        body["image"] = json!("app:latest");
    }
    UserRequest { method: "POST", path: "/v1/jobs".to_owned(), body }
}

/// Submits a batch job.
pub fn batch() -> UserRequest {
    let completions = 1 + below(4);
    let parallelism = 1 + below(completions);
    let body = json!({
        "job": BATCH,
        "command": [WORKS, (500 + below(6000)).to_string()],
        "completions": completions,
        "parallelism": parallelism,
        "gang": parallelism == completions && completions > 1,
        "retries": 50,
        "resources": { "cpu": 0.2, "memory": "64Mi" },
        "stop_grace_period": "1s",
    });
    UserRequest { method: "POST", path: "/v1/jobs".to_owned(), body }
}

/// Submits a scheduled workflow with sequential and parallel steps.
pub fn flow() -> UserRequest {
    let step = |more: Value| {
        let mut step = json!({
            "command": [WORKS, (200 + below(3000)).to_string()],
            "resources": { "cpu": 0.1, "memory": "32Mi" },
            "stop_grace_period": "1s",
            "retry": { "attempts": 60, "delay": "200ms..2s" },
        });
        step.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        step
    };
    // Runs take turns in it, also the hundred that start at once when cluster time is set forward.
    let short = json!([WORKS, (100 + below(200)).to_string()]);
    let body = json!({
        "job": FLOW,
        "trigger": { "every": format!("{SCHEDULE_INTERVAL_MS}ms"), "missed": "all", "overlap": "allow" },
        "steps": {
            "first": step(json!({})),
            "side": step(json!({ "needs": "first", "matrix": { "n": [1, 2, 3] } })),
            "nap": { "needs": "side", "gate": "sleep", "for": "1500ms" },
            "alone": step(json!({ "needs": "first", "concurrency": "one", "command": short })),
            "last": step(json!({ "needs": ["nap", "alone"] })),
        },
    });
    UserRequest { method: "POST", path: "/v1/jobs".to_owned(), body }
}

/// Starts a run manually.
fn start_flow() -> UserRequest {
    post("/v1/runs".to_owned(), json!({ "job": FLOW }))
}

/// Stops the workflow: its runs end, and no new ones start.
pub fn stop_flow() -> UserRequest {
    UserRequest { method: "DELETE", path: format!("/v1/jobs/{FLOW}"), body: Value::Null }
}

/// Submits a system job.
pub fn system() -> UserRequest {
    let body = json!({
        "job": SYSTEM,
        "per": "node",
        "command": ["serve", below(1000).to_string()],
        "resources": { "cpu": 0.1, "memory": "64Mi" },
        "stop_grace_period": "1s",
        "restart": { "attempts": below(2), "within": "1m", "delay": "500ms" },
        "reschedule": { "delay": "500ms..8s" },
        "update": { "max_parallel": 1 + below(3) },
    });
    UserRequest { method: "POST", path: "/v1/jobs".to_owned(), body }
}

/// Makes a node eligible again.
pub fn eligible(host: u64) -> UserRequest {
    let path = format!("/v1/nodes/{}/eligibility", host_name(host));
    UserRequest { method: "POST", path, body: json!({ "eligible": true }) }
}

/// Resumes a deployment.
pub fn resume(deployment: impl std::fmt::Display) -> UserRequest {
    post(format!("/v1/deployments/{deployment}/resume"), json!({}))
}

fn post(path: String, body: Value) -> UserRequest {
    UserRequest { method: "POST", path, body }
}

/// Retries until a server answers; a repeat does no harm. A refusal is logged and not retried.
pub async fn submit(api: Client, servers: usize, wish: UserRequest, user_state: UserState) {
    let body = match wish.body {
        Value::Null => Vec::new(),
        _ => serde_json::to_vec(&wish.body).unwrap(),
    };
    let port = if wish.path.starts_with("/v2/") { MARATHON } else { API };
    loop {
        let addr = server_addr(below(servers as u64) as usize, port);
        let asked = http::send(&api, addr, (wish.method, &wish.path), &body, REQUEST_TIMEOUT).await;
        match asked {
            Ok(answer) if answer.status < 300 => {
                user_state.record(&wish, &serde_json::from_slice(&answer.body).unwrap_or_default());
                user_state.done.fetch_add(1, Ordering::Relaxed);
                return;
            }
            Ok(answer) if answer.status < 500 && answer.status != 429 => {
                let text = String::from_utf8_lossy(&answer.body).into_owned();
                tracing::info!(?wish, text, "can't be done");
                // A job file of the simulation's own must be right.
                assert!(wish.path != "/v1/jobs" || answer.status == 409, "{wish:?}: {text}");
                return;
            }
            _ => sleep(Duration::from_millis(50 + below(200))).await,
        }
    }
}

/// Runs until the storm ends.
pub async fn user(api: Client, servers: usize, user_state: UserState) {
    for job in 0..JOBS {
        submit(api.clone(), servers, version(job, true), user_state.clone()).await;
    }
    submit(api.clone(), servers, flow(), user_state.clone()).await;
    while !user_state.is_calm() {
        sleep(Duration::from_millis(300 + below(6000))).await;
        if let Some(wish) = random_request(&api, servers).await {
            tracing::info!(?wish, "the user");
            submit(api.clone(), servers, wish, user_state.clone()).await;
        }
    }
}

async fn random_request(api: &Client, servers: usize) -> Option<UserRequest> {
    let number = below(JOBS);
    let job = job_id(number).name;
    let node = host_name(below(HOSTS));
    Some(match below(20) {
        19 => start_flow(),
        0..6 => version(number, below(4) > 0),
        6 | 7 => UserRequest {
            method: "PUT",
            path: format!("/v1/jobs/{job}/scale"),
            body: json!({ "replicas": replicas(number) }),
        },
        8 | 9 => {
            let deadline = (below(2) == 0).then(|| millis(20_000));
            post(format!("/v1/nodes/{node}/drain"), json!({ "deadline": deadline }))
        }
        10..12 => eligible(below(HOSTS)),
        12 => post("/v1/rebalance".to_owned(), json!({ "max_moves": 1 + below(5) })),
        13 => post(format!("/v1/jobs/{job}/restart"), json!({})),
        14 => post(format!("/v1/jobs/{job}/rollback"), json!({})),
        15 => batch(),
        16 => system(),
        17 => UserRequest { method: "DELETE", path: format!("/v1/jobs/{job}"), body: Value::Null },
        _ => {
            let deployment = latest(api, servers, job.as_str()).await?;
            let (verb, body) = match below(4) {
                0 => ("promote", json!({})),
                1 => ("pause", json!({})),
                2 => ("resume", json!({})),
                _ => ("abort", json!({ "revert": below(2) == 0 })),
            };
            post(format!("/v1/deployments/{deployment}/{verb}"), body)
        }
    })
}

async fn latest(api: &Client, servers: usize, job: &str) -> Option<String> {
    let addr = server_addr(below(servers as u64) as usize, API);
    let path = format!("/v1/deployments?job={job}&limit=1");
    let answer = http::send(api, addr, ("GET", &path), &[], REQUEST_TIMEOUT).await.ok()?;
    let page: Value = serde_json::from_slice(&answer.body).ok()?;
    Some(page["items"][0]["id"].as_str()?.to_owned())
}
