//! Asks scanners about the images that wait for them. The leader does it, and proposes each verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;

use super::outside::{self, FORBIDDEN, Loopback, is_forbidden, root_cause};
use crate::consensus::Consensus;
use crate::limits::SCAN_ANSWER_BYTES_MAX;
use crate::model::job_file::image_problem;
use crate::model::rules::{Scanner, Verdict};
use crate::state::rules::{RuleChange, Scan};
use crate::state::{Command, Request};

/// Images that scanners are asked about at the same time.
const AT_ONCE: usize = 64;
/// The pause after a verdict could not be written.
const PAUSE: Duration = Duration::from_secs(1);

/// What a scanner says.
#[derive(Debug, Deserialize)]
struct Answer {
    allowed: bool,
    digest: Option<String>,
    message: Option<String>,
}

/// Asks until the future is dropped.
pub(super) async fn ask_all(consensus: &Consensus) {
    let mut news = consensus.news();
    // Made when it is needed: most clusters never do.
    let mut client = None;
    let (mut calls, mut calling) = (JoinSet::new(), BTreeSet::new());
    loop {
        news.mark_unchanged();
        let rules = consensus.views().borrow().state.rules().clone();
        let new = rules.asked().iter().filter(|scan| !calling.contains(*scan));
        for scan in new.take(AT_ONCE.saturating_sub(calls.len())).cloned().collect::<Vec<_>>() {
            let Some(scanner) = rules.get(&scan.0).and_then(|one| one.scanner.clone()) else {
                continue;
            };
            calling.insert(scan.clone());
            let client = client.get_or_insert_with(|| outside::client(Loopback::Allowed)).as_ref();
            let client = client.cloned().map_err(ToString::to_string);
            let consensus = consensus.clone();
            calls.spawn(async move {
                let asked = async { ask(&client?, &scanner, &scan).await };
                let answer = tokio::time::timeout(scanner.timeout.as_duration(), asked).await;
                let answer =
                    answer.unwrap_or_else(|_| Err(format!("timed out after {}", scanner.timeout)));
                let judged = RuleChange::Judge(scan.clone(), verdict(&scanner, &scan.1, answer));
                match consensus.propose(Request::from(Command::ChangeRules(Box::new(judged)))).await
                {
                    // It is no longer among those that wait when this returns.
                    Ok(done) => drop(
                        consensus.views().wait_for(|view| view.applied_index >= done.index).await,
                    ),
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
                scan
            });
        }
        tokio::select! {
            Some(done) = calls.join_next() => match done {
                Ok(scan) => drop(calling.remove(&scan)),
                Err(_) => return,
            },
            changed = news.changed() => if changed.is_err() { return },
        }
    }
}

async fn ask(client: &reqwest::Client, scanner: &Scanner, scan: &Scan) -> Result<Answer, String> {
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

fn verdict(scanner: &Scanner, image: &str, answer: Result<Answer, String>) -> Verdict {
    let said =
        |allowed, digest, message| Verdict { allowed, digest, message, at: Default::default() };
    let Answer { allowed, digest, message } = match answer {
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
        let scanner = Scanner { url: String::new(), timeout: Millis(1), allows_if_silent: true };
        let allows = |image: &str, digest: &str| {
            let answer = Answer { allowed: true, digest: Some(digest.to_owned()), message: None };
            verdict(&scanner, image, Ok(answer)).allowed
        };
        assert!(allows("web:1", &one) && allows(&format!("web@{one}"), &one));
        assert!(!allows(&format!("web@{one}"), &other) && !allows("web:1", "latest"));
    }
}
