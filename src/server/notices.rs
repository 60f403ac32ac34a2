//! Tells programs outside when a run of a workflow has failed. The leader does it; what came of it enters
//! the run's ledger, so that no other tells it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;

use super::outside::{self, FORBIDDEN, Loopback, is_forbidden, root_cause};
use super::vault::Vault;
use crate::model::secret::SecretId;
use crate::model::workflow::Notice;
use crate::state::runs::{Run, RunChange};
use crate::state::{Command, Request};

/// Programs that are called at the same time: one that does not answer keeps no other waiting.
const AT_ONCE: usize = 32;
/// Timeout of a request.
const LIMIT: Duration = Duration::from_secs(10);
/// So often a program that does not answer is called.
const ATTEMPTS: u32 = 5;
/// The pause after the first failure; doubles each time.
const PAUSE: Duration = Duration::from_secs(1);

/// Calls the webhooks of failed runs until the future is dropped.
pub(super) async fn notify(vault: &Vault) {
    let consensus = vault.consensus();
    let mut news = consensus.news();
    // Made when they are needed: most clusters never do.
    let mut clients = BTreeMap::new();
    let (mut calls, mut calling) = (JoinSet::new(), BTreeSet::new());
    loop {
        news.mark_unchanged();
        let free = AT_ONCE.saturating_sub(calls.len());
        let is_separated = consensus.views().borrow().state.ownership().is_active();
        let next: Vec<Arc<Run>> = {
            let views = consensus.views();
            let view = views.borrow();
            let untold = view.state.runs().untold().filter(|run| !calling.contains(&run.id));
            untold.take(free).cloned().collect()
        };
        for run in next {
            calling.insert(run.id.clone());
            let is_local = run.workflow.on_failure.as_ref().is_some_and(Notice::is_local);
            let loopback =
                if is_separated && !is_local { Loopback::Refused } else { Loopback::Allowed };
            let client =
                clients.entry(loopback).or_insert_with(|| outside::client(loopback)).as_ref();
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
                let Ok((run, text)) = done else { return };
                tracing::info!(%run, "told of its failure: {text}");
                let told = RunChange::Told { run: run.clone(), text };
                let command = Command::ChangeRuns(Box::new(told));
                if consensus.propose(Request::from(command)).await.is_err() {
                    tokio::time::sleep(PAUSE).await;
                }
                calling.remove(&run);
            }
            changed = news.changed() => if changed.is_err() { return },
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
    let text = str::from_utf8(&value).ok().map(str::trim).filter(|text| Notice::is_address(text));
    let invalid = || format!("secret {id} is not a valid address; start it with https://");
    text.map(str::to_owned).ok_or_else(invalid)
}

/// Calls the program of a run; returns what came of it.
async fn deliver(client: &reqwest::Client, url: &str, run: &Run) -> String {
    let id = &run.id;
    let text = format!("{id} failed: {}", run.reason);
    let body = json!({
        "project": id.job.project, "job": id.job.name, "run": id.number,
        "state": run.status.word(), "message": run.reason,
        // What chat programs show.
        "text": text,
    });
    let mut last = String::new();
    for attempt in 0..ATTEMPTS {
        let request = client.post(url).header("content-type", "application/json");
        match request.timeout(LIMIT).body(body.to_string()).send().await {
            Ok(answer) => {
                last = format!("the webhook answered {}", answer.status().as_u16());
                if answer.status().is_success() {
                    return last;
                }
            }
            Err(error) => last = root_cause(&error.without_url()),
        }
        tokio::time::sleep(PAUSE * 2_u32.pow(attempt)).await;
    }
    format!("gave up after {ATTEMPTS} attempts: {last}")
}
