//! Sends the images that await a scan to scanners. The leader does it, and proposes each verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;

use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::egress::{self, FORBIDDEN, Loopback, is_forbidden};
use crate::env::root_cause;
use crate::limits::SCAN_ANSWER_BYTES_MAX;
use crate::model::policy::{ImageScanner, ScanVerdict};
use crate::model::validate::image_problem;
use crate::state::policies::{PolicyChange, Scan};
use crate::state::{Command, Request};

/// Images that are scanned at the same time.
const CONCURRENCY: usize = 64;
/// The delay after a verdict could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The response of a scanner.
#[derive(Debug, Deserialize)]
struct ScanResponse {
    allowed: bool,
    digest: Option<String>,
    message: Option<String>,
}

pub(crate) struct ImageScans(pub(crate) Consensus);

impl Controller for ImageScans {
    const NAME: &'static str = "scans";
    const SCOPE: Scope = Scope::Leader;

    async fn run(&mut self, _: &RunContext) -> ControllerResult {
        let consensus = &self.0;
        let mut event_views = consensus.event_views();
        // Made when it is needed: most clusters never do.
        let mut client = None;
        let (mut calls, mut calling) = (JoinSet::new(), BTreeSet::new());
        loop {
            event_views.mark_unchanged();
            let rules = consensus.views().borrow().state.rules().clone();
            let new = rules.pending_scans().iter().filter(|scan| !calling.contains(*scan));
            for scan in
                new.take(CONCURRENCY.saturating_sub(calls.len())).cloned().collect::<Vec<_>>()
            {
                let Some(scanner) = rules.get(&scan.0).and_then(|one| one.scanner.clone()) else {
                    continue;
                };
                calling.insert(scan.clone());
                let client = client
                    .get_or_insert_with(|| egress::client(Loopback::Allowed).build())
                    .as_ref();
                let client = client.cloned().map_err(ToString::to_string);
                let consensus = consensus.clone();
                calls.spawn(async move {
                    let asked = async { request_scan(&client?, &scanner, &scan).await };
                    let answer = tokio::time::timeout(scanner.timeout.as_duration(), asked).await;
                    let answer = answer
                        .unwrap_or_else(|_| Err(format!("timed out after {}", scanner.timeout)));
                    let judged =
                        PolicyChange::Judge(scan.clone(), verdict(&scanner, &scan.1, answer));
                    match consensus
                        .propose(Request::from(Command::ChangeRules(Box::new(judged))))
                        .await
                    {
                        // It is no longer among those that wait when this returns.
                        Ok(done) => drop(
                            consensus
                                .views()
                                .wait_for(|view| view.applied_index >= done.index)
                                .await,
                        ),
                        Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                    }
                    scan
                });
            }
            tokio::select! {
                Some(done) = calls.join_next() => match done {
                    Ok(scan) => drop(calling.remove(&scan)),
                    Err(error) => return Err(error.into()),
                },
                changed = event_views.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }
}

async fn request_scan(
    client: &reqwest::Client,
    scanner: &ImageScanner,
    scan: &Scan,
) -> Result<ScanResponse, String> {
    if is_forbidden(&scanner.url, Loopback::Allowed) {
        return Err(FORBIDDEN.to_owned());
    }
    let ((project, policy), image) = scan;
    let body = json!({ "image": image, "policy": policy, "project": project });
    let sent = client.post(&scanner.url).json(&body).send().await;
    let mut response = sent.map_err(|error| root_cause(&error))?;
    if !response.status().is_success() {
        return Err(format!("it answered {}", response.status().as_u16()));
    }
    let mut bytes = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(|error| root_cause(&error))? {
        if bytes.len() + piece.len() > SCAN_ANSWER_BYTES_MAX {
            return Err(format!("its answer has more than {SCAN_ANSWER_BYTES_MAX} bytes"));
        }
        bytes.extend_from_slice(&piece);
    }
    serde_json::from_slice(&bytes).map_err(|error| format!("its answer is not valid: {error}"))
}

fn verdict(
    scanner: &ImageScanner,
    image: &str,
    answer: Result<ScanResponse, String>,
) -> ScanVerdict {
    let said =
        |allowed, digest, message| ScanVerdict { allowed, digest, message, at: Default::default() };
    let ScanResponse { allowed, digest, message } = match answer {
        Ok(answer) => answer,
        Err(why) => {
            return said(
                scanner.allows_if_silent,
                None,
                format!("the scanner gave no verdict: {why}"),
            );
        }
    };
    let is_other = |digest: &String| match image.split_once('@') {
        Some((_, named)) => named != digest,
        None => image_problem(&format!("{image}@{digest}")).is_some(),
    };
    if allowed && let Some(other) = digest.as_ref().filter(|digest| is_other(digest)) {
        return said(
            false,
            None,
            format!("the scanner has judged {other:?}, which is not its digest"),
        );
    }
    let plain = if allowed { "the scanner allows it" } else { "the scanner refuses it" };
    said(allowed, digest.filter(|_| allowed), message.unwrap_or_else(|| plain.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::time::Millis;

    #[test]
    fn a_verdict_is_on_the_digest_that_runs() {
        let [one, other] = ["1", "2"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let scanner =
            ImageScanner { url: String::new(), timeout: Millis(1), allows_if_silent: true };
        let allows = |image: &str, digest: &str| {
            let answer =
                ScanResponse { allowed: true, digest: Some(digest.to_owned()), message: None };
            verdict(&scanner, image, Ok(answer)).allowed
        };
        assert!(allows("web:1", &one) && allows(&format!("web@{one}"), &one));
        assert!(!allows(&format!("web@{one}"), &other) && !allows("web:1", "latest"));
    }
}
