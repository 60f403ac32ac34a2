//! A workflow with a gate, a batch job, a concurrency group and a cleanup, which every kind of trigger
//! starts; and a user who answers, pauses, cancels and retries its runs.

use std::time::Duration;

use orch::state::State;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{API, server_addr};
use super::convergence::Divergence;
use super::http::{self, Client};
use super::machine::{OWNER, WORKS};
use super::random::{below, has_workload};
use super::user::{BATCH, UserRequest, UserState, submit};

/// The workflow.
pub const RELEASE: &str = "release";
/// A workflow that only backfills start.
pub const NIGHTLY: &str = "nightly";
/// The batch job that a step of it starts.
pub const LOADER: &str = "loader";
/// Timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(10);

fn task(more: Value) -> Value {
    let mut task = json!({
        "command": [WORKS, (100 + below(800)).to_string()],
        "resources": { "cpu": 0.05, "memory": "16Mi" },
        "stop_grace_period": "1s",
    });
    task.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    task
}

fn jobs() -> Value {
    let overlap = ["queue", "skip", "cancel", "allow"][below(4) as usize];
    let otherwise = ["continue", "skip", "fail"][below(3) as usize];
    let at_limit = ["fail", "approve"][below(2) as usize];
    let release = json!({
        "job": RELEASE,
        "timeout": "25s",
        "cleanup_timeout": "10s",
        "budget": { "tokens": 1 + below(5), "else": at_limit },
        "trigger": [
            { "every": "30s", "overlap": overlap },
            { "webhook": true, "overlap": overlap },
            { "variable": RELEASE, "overlap": overlap },
            { "event": "completed", "job": BATCH, "overlap": overlap },
        ],
        "steps": {
            "veto": { "gate": "approve", "timeout": "4s", "else": otherwise },
            "build": task(json!({
                "matrix": { "n": [0, 1] },
                "concurrency": RELEASE,
                "environment": { OWNER: "${{ run.id }}/${{ matrix.n }}" },
                "outputs": [OWNER],
                "estimate": { "tokens": 1 },
            })),
            "load": {
                "needs": "build",
                "job": LOADER,
                "set": { "environment": { OWNER: "${{ run.id }}" } },
            },
            "ship": task(json!({ "needs": { "veto": "passed", "load": "passed" } })),
            "tidy": task(json!({ "needs": { "ship": "ended" }, "concurrency": RELEASE })),
        },
    });
    let nightly = json!({
        "job": NIGHTLY,
        "concurrency": NIGHTLY,
        "trigger": { "cron": "0 0 * * *", "until": "2001-01-31" },
        "steps": {
            "sum": task(json!({
                "cache": true,
                "environment": { OWNER: "${{ trigger.date }}" },
                "outputs": [OWNER],
            })),
            // It never writes its output.
            "lint": task(json!({ "allow_failure": true, "outputs": [OWNER] })),
        },
    });
    json!([task(json!({ "job": LOADER })), release, nightly])
}

/// One request; the body of its answer, if that is a success.
async fn request(
    (api, servers): (&Client, usize),
    secret: Option<&str>,
    request: (&str, &str),
    body: &Value,
) -> Option<Value> {
    let addr = server_addr(below(servers as u64) as usize, API);
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let answer = http::exchange(secret, "", api, addr, request, &body, TIMEOUT).await.ok()?;
    serde_json::from_slice(&answer.body).ok().filter(|_| answer.status < 300)
}

/// Runs until the storm ends, on half of the seeds.
pub async fn releases(api: Client, servers: usize, user_state: UserState) {
    if !has_workload("releases", 2) {
        return;
    }
    let client = (&api, servers);
    let jobs = jobs();
    let mut is_submitted = false;
    let mut secret = None::<String>;
    while !user_state.is_calm() {
        sleep(Duration::from_millis(200 + below(3000))).await;
        if !is_submitted {
            is_submitted = request(client, None, ("POST", "/v1/jobs"), &jobs).await.is_some();
            continue;
        }
        let Some(secret) = &secret else {
            let path = format!("/v1/jobs/{RELEASE}/hook");
            let made = request(client, None, ("POST", &path), &Value::Null).await;
            secret = made.and_then(|made| Some(made["secret"].as_str()?.to_owned()));
            continue;
        };
        // Random answers rarely come while a gate waits, so this one follows the start of a run.
        let rejects = has_workload("rejections", 3) && below(3) == 0;
        let hook = format!("/v1/hooks/{RELEASE}");
        if rejects {
            request(client, Some(secret), ("POST", &hook), &Value::Null).await;
        }
        let path = format!("/v1/runs?job={RELEASE}&limit=3");
        let runs = request(client, None, ("GET", &path), &Value::Null).await.unwrap_or_default();
        if rejects {
            let path = format!("/v1/runs/{RELEASE}.{}/answer", runs["items"][0]["run"]);
            request(client, None, ("POST", &path), &json!({ "step": "veto", "yes": false })).await;
        }
        let number = runs["items"][below(3) as usize]["run"].as_u64().unwrap_or(1);
        let of_run = |verb: &str| format!("/v1/runs/{RELEASE}.{number}/{verb}");
        let control = |action: &str, now: bool| {
            let body = json!({ "action": action, "job": RELEASE, "run": number, "now": now });
            ("POST", "/v1/runs/control".to_owned(), body)
        };
        let (method, path, body) = match below(19) {
            0 | 1 => {
                request(client, Some(secret), ("POST", &hook), &Value::Null).await;
                continue;
            }
            2 => ("PUT", format!("/v1/variables/{RELEASE}"), json!(below(1000))),
            3..9 => ("POST", of_run("answer"), json!({ "step": "veto", "yes": below(2) == 0 })),
            9 | 10 => ("POST", of_run("retry"), json!({})),
            11 => control("cancel", below(2) == 0),
            12 => control("pause", false),
            13..16 => {
                let from = "2001-01-01";
                let until = format!("2001-01-0{}", 1 + below(3));
                let body = json!({ "job": NIGHTLY, "from": from, "until": until, "parallel": 2 });
                ("POST", "/v1/runs/backfill".to_owned(), body)
            }
            _ => control("resume", false),
        };
        submit(api.clone(), servers, UserRequest::new(method, path, body), user_state.clone())
            .await;
    }
}

/// At the end the workflows are stopped, and all their runs end.
pub fn check_ended(state: &State) -> Result<(), Divergence> {
    [RELEASE, NIGHTLY].into_iter().try_for_each(|name| check_stopped(state, name))
}

fn check_stopped(state: &State, name: &str) -> Result<(), Divergence> {
    let id = name.parse().unwrap();
    if state.job(&id).is_some_and(|job| !job.stopped) {
        return Err(Divergence::NeedsRequest(UserRequest::new(
            "DELETE",
            format!("/v1/jobs/{name}"),
            Value::Null,
        )));
    }
    match state.runs().of(&id).find(|run| run.active()) {
        Some(run) => Err(Divergence::Pending(format!("{} has not ended: {run:#?}", run.id))),
        None => Ok(()),
    }
}
