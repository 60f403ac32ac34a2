//! Teams who want more than the cluster has: quotas that change, pauses, and a job of a high priority
//! that pushes others aside.

use std::time::Duration;

use orch::model::project::ProjectState;
use orch::state::State;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::chance::below;
use super::http::Client;
use super::rollouts::Missing;
use super::user::{Desk, Wish, ask};

const TEAMS: [&str; 2] = ["shop", "lab"];
/// A project without quota, as that of the other jobs is.
const RUSH: &str = "rush";

fn work(project: &str, name: &str, priority: u64) -> Wish {
    let body = json!({
        "job": name,
        "project": project,
        "replicas": below(8),
        "command": ["serve"],
        "resources": { "cpu": 1.5, "memory": "256Mi" },
        "stop_grace_period": "1500ms",
        "reschedule": { "delay": "500ms..8s" },
        "priority": priority,
    });
    Wish::new("POST", "/v1/jobs".to_owned(), body)
}

fn quota(project: &str) -> Wish {
    let guaranteed = below(8);
    let max = (below(3) > 0).then(|| guaranteed + below(6));
    let body = json!({ "guaranteed": { "cpu": guaranteed }, "max": { "cpu": max } });
    Wish::new("PATCH", format!("/v1/projects/{project}"), body)
}

fn wish() -> Wish {
    let team = TEAMS[below(2) as usize];
    let verb = |verb: &str| Wish::new("POST", format!("/v1/projects/{team}/{verb}"), Value::Null);
    match below(12) {
        0..2 => work(team, "report", 20),
        2..4 => work(team, "api", 70),
        4..6 => work(RUSH, "hog", 90),
        6..9 => quota(team),
        9 => verb(if below(2) == 0 { "pause" } else { "pause?stop=true" }),
        _ => verb("start"),
    }
}

/// Acts until it is calm; in half of all seeds there is room for everything instead.
pub async fn tenants(api: Client, servers: usize, desk: Desk) {
    if below(2) == 0 {
        return;
    }
    while !desk.is_calm() {
        let wish = wish();
        tracing::info!(?wish, "a tenant");
        // Its own desk: its jobs are deleted in the end.
        ask(api.clone(), servers, wish, Desk::default()).await;
        sleep(Duration::from_millis(200 + below(3000))).await;
    }
}

/// Whether they have left, with all that they had.
pub fn gone(state: &State) -> Result<(), Missing> {
    for name in TEAMS.into_iter().chain([RUSH]) {
        match state.projects().get(&name.parse().unwrap()).map(|project| project.state) {
            None => {}
            Some(ProjectState::Deleting) => {
                return Err(Missing::Waits(format!("project {name} is still being deleted")));
            }
            Some(_) => {
                let path = format!("/v1/projects/{name}?cascade=true");
                return Err(Missing::Help(Wish::new("DELETE", path, Value::Null)));
            }
        }
    }
    Ok(())
}
