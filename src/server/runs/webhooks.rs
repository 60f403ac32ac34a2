//! Calls the webhook of a workflow when one of its runs has failed. The leader does it, and records
//! the result in the run's ledger, so that a later leader does not repeat the call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;

use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::egress::{self, FORBIDDEN, Loopback, is_forbidden};
use crate::env::retry::Backoff;
use crate::env::root_cause;
use crate::model::secret::SecretId;
use crate::model::workflow::WebhookTarget;
use crate::secrets::vault::Vault;
use crate::state::runs::{Run, RunChange};
use crate::state::{Command, Request};
use crate::view::reason::Render;

/// Concurrent calls, so that an unresponsive webhook does not delay the others.
const CONCURRENCY: usize = 32;
/// Timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Attempts to call a webhook that does not answer.
const ATTEMPTS: u32 = 5;
/// The delay after the first failure; doubles each time.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Calls the webhooks of failed runs.
#[derive(Debug)]
pub struct Webhooks(pub Vault);

impl Controller for Webhooks {
    const NAME: &'static str = "webhooks";
    const SCOPE: Scope = Scope::Leader;

    async fn run(&mut self, context: &RunContext) -> ControllerResult {
        let vault = &self.0;
        let consensus = vault.consensus();
        let mut event_views = consensus.event_views();
        // Made when they are needed: most clusters never do.
        let mut clients = BTreeMap::new();
        let (mut calls, mut calling) = (JoinSet::new(), BTreeSet::new());
        loop {
            event_views.mark_unchanged();
            let free = CONCURRENCY.saturating_sub(calls.len());
            let is_separated = consensus.views().borrow().state.ownership().is_active();
            let next: Vec<Arc<Run>> = {
                let views = consensus.views();
                let view = views.borrow();
                let pending =
                    view.state.runs().unnotified().filter(|run| !calling.contains(&run.id));
                pending.take(free).cloned().collect()
            };
            for run in next {
                calling.insert(run.id.clone());
                let is_local =
                    run.workflow.on_failure.as_ref().is_some_and(WebhookTarget::is_local);
                let loopback =
                    if is_separated && !is_local { Loopback::Refused } else { Loopback::Allowed };
                let client = clients
                    .entry(loopback)
                    .or_insert_with(|| egress::client(loopback).build())
                    .as_ref();
                let vault = vault.clone();
                let client = client.cloned().map_err(ToString::to_string);
                calls.spawn(async move {
                    let text = match (client, address(&vault, &run).await) {
                        (Err(error), _) => format!("no program can be told: {error}"),
                        (_, Err(why)) => format!("not told: {why}"),
                        (_, Ok(url)) if is_forbidden(&url, loopback) => {
                            format!("not told: {FORBIDDEN}")
                        }
                        (Ok(client), Ok(url)) => deliver(&client, &url, &run).await,
                    };
                    (run.id.clone(), text)
                });
            }
            tokio::select! {
                Some(done) = calls.join_next() => {
                    let (run, text) = done?;
                    tracing::info!(%run, "told of its failure: {text}");
                    let change = RunChange::Told { run: run.clone(), text };
                    let command = Command::ChangeRuns(Box::new(change));
                    if let Err(error) = consensus.propose(Request::from(command)).await {
                        context.failed(format_args!("can't record the call for {run}: {error}"));
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    calling.remove(&run);
                }
                changed = event_views.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }
}

/// The address of a run's webhook. It is a credential: no text that leaves this module has it.
async fn address(vault: &Vault, run: &Run) -> Result<String, String> {
    let notice = run.workflow.on_failure.as_ref().ok_or("the workflow has no webhook")?;
    let Some(name) = &notice.secret else { return Ok(notice.webhook.clone()) };
    let id = SecretId { project: run.id.job.project.clone(), name: name.clone() };
    let version = vault.consensus().views().borrow().state.secrets().newest(&id).cloned();
    let version = version.map_err(|why| why.message)?;
    let value = vault.open(&id, &version).await.map_err(|why| format!("secret {id}: {why}"))?;
    let text =
        str::from_utf8(&value).ok().map(str::trim).filter(|text| WebhookTarget::is_address(text));
    let invalid = || format!("secret {id} is not a valid address; start it with https://");
    text.map(str::to_owned).ok_or_else(invalid)
}

/// Calls the webhook of a run; returns a description of the result.
async fn deliver(client: &reqwest::Client, url: &str, run: &Run) -> String {
    let id = &run.id;
    let text = format!("{id} failed: {}", run.reason.sentence());
    let body = json!({
        "project": id.job.project, "job": id.job.name, "run": id.number,
        "state": run.status.as_str(), "message": run.reason.sentence(),
        // What chat programs show.
        "text": text,
    });
    let mut last = String::new();
    let mut backoff = Backoff::new(RETRY_DELAY, Duration::MAX);
    for _ in 0..ATTEMPTS {
        let request = client.post(url).header("content-type", "application/json");
        match request.timeout(REQUEST_TIMEOUT).body(body.to_string()).send().await {
            Ok(answer) => {
                last = format!("the webhook answered {}", answer.status().as_u16());
                if answer.status().is_success() {
                    return last;
                }
            }
            Err(error) => last = root_cause(&error.without_url()),
        }
        backoff.wait().await;
    }
    format!("gave up after {ATTEMPTS} attempts: {last}")
}
