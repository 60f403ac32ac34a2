//! A client of Marathon's API: it deploys apps and groups, scales, restarts, kills tasks, and rolls
//! deployments back. Every server must return what another has acknowledged, and every deployment
//! must end.

use std::time::Duration;

use orch::state::State;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{MARATHON, server_addr};
use super::convergence::Divergence;
use super::http::{self, Client};
use super::random::{below, has_workload};
use super::user::{UserRequest, UserState};

const GROUP: &str = "/apps";
const APPS: [&str; 2] = ["/apps/db", "/apps/web"];
/// Timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(10);

fn app(id: &str) -> Value {
    let share = || below(3) as f64 / 2.0;
    json!({
        "id": id, "args": ["serve", below(3).to_string()], "instances": below(4), "cpus": 0.05, "mem": 16,
        "portDefinitions": [], "taskKillGracePeriodSeconds": 1, "maxLaunchDelaySeconds": 8,
        "dependencies": if id == APPS[0] { vec![] } else { vec![APPS[0]] },
        "upgradeStrategy": { "minimumHealthCapacity": share(), "maximumOverCapacity": share() },
        "healthChecks": [{
            "protocol": "COMMAND", "command": { "value": "check" }, "intervalSeconds": 1,
            "gracePeriodSeconds": 5, "delaySeconds": 0, "maxConsecutiveFailures": below(3),
        }],
    })
}

/// One request to any server; the status and the body, unless it has failed for the moment.
async fn request(
    (api, servers): (&Client, usize),
    request: (&str, &str),
    body: &Value,
) -> Option<(u16, Value)> {
    let addr = server_addr(below(servers as u64) as usize, MARATHON);
    let bytes = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let answer = http::send(api, addr, request, &bytes, TIMEOUT).await.ok()?;
    let status = answer.status;
    let value = serde_json::from_slice(&answer.body).unwrap_or_default();
    tracing::info!(?request, %body, status, "a client of Marathon");
    assert!(![400, 500].contains(&status), "{request:?} {body}: {status} {value}");
    (status < 500 && status != 429).then_some((status, value))
}

/// Runs until the storm ends, on half of the seeds.
pub async fn client(api: Client, servers: usize, user_state: UserState) {
    if !has_workload("marathon", 2) {
        return;
    }
    let client = (&api, servers);
    // A request without an answer may be carried out at any later time.
    let mut is_certain = true;
    while !user_state.is_calm() {
        let id = APPS[below(2) as usize];
        let force = below(3) > 0;
        let (method, path, body) = match below(12) {
            0..4 => ("PUT", format!("/v2/apps{id}"), app(id)),
            4 | 5 => ("PUT", format!("/v2/groups{GROUP}"), json!({ "apps": APPS.map(app) })),
            6 => ("PATCH", format!("/v2/apps{id}"), json!({ "instances": below(4) })),
            7 => ("POST", format!("/v2/apps{id}/restart"), Value::Null),
            8 => ("DELETE", format!("/v2/apps{id}/tasks"), Value::Null),
            9 => ("DELETE", format!("/v2/apps{id}"), Value::Null),
            _ => {
                let running = request(client, ("GET", "/v2/deployments"), &Value::Null).await;
                let id = running.as_ref().and_then(|(_, all)| all[0]["id"].as_str()).unwrap_or("1");
                ("DELETE", format!("/v2/deployments/{id}"), Value::Null)
            }
        };
        let answer = request(client, (method, &format!("{path}?force={force}")), &body).await;
        is_certain &= answer.is_some();
        if let Some((200 | 201, _)) = answer.filter(|_| is_certain && body["id"] == id)
            && let Some((_, read)) = request(client, ("GET", &path), &Value::Null).await
        {
            let shown = |app: &Value| (app["args"].clone(), app["instances"].clone());
            assert_eq!(shown(&read["app"]), shown(&body), "{id} is not as it was acknowledged");
        }
        sleep(Duration::from_millis(200 + below(5000))).await;
    }
}

/// At the end no deployment runs, and the apps can be removed.
pub fn check_ended(state: &State) -> Result<(), Divergence> {
    if let Some((record, step)) = state.marathon().running().next() {
        let allocs = record.plan.actions().flat_map(|action| state.allocs_of(&action.job));
        let allocs: Vec<_> = allocs.collect();
        return Err(Divergence::Pending(format!("step {step} of {record:#?}: {allocs:#?}")));
    }
    match state.jobs().find(|(_, job)| job.active() && job.spec().is_from_marathon()) {
        Some(_) => Err(Divergence::NeedsRequest(UserRequest::new(
            "DELETE",
            format!("/v2/groups{GROUP}"),
            Value::Null,
        ))),
        None => Ok(()),
    }
}
