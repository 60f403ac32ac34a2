//! The one loop of all commands that wait for jobs. The server decides the outcome; this asks for it,
//! and shows the progress meanwhile.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use reqwest::Method;
use tokio::time::Instant;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::follow::read_through_outage;
use crate::common::output::format::{count, printable};
use crate::common::output::note;
use crate::model::time::Millis;
use crate::view::deployments::progress::{Progress, ProgressQuery, WaitOutcome};
use crate::view::jobs::follow::Follow;

/// How long the server delays a response while nothing is decided: on a terminal, and elsewhere.
const LIVE_INTERVAL: Duration = Duration::from_millis(250);
const QUIET_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two lines of progress without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(30);
/// How much longer than that delay a response may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the last state is waited for after a timeout or Ctrl-C.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Jobs whose progress is shown on a terminal. Internal.
const LIVE_LINES_MAX: usize = 10;

/// Why a wait has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitEnd {
    Decided,
    Timeout,
    Interrupt,
}

/// The last answer of the server.
pub(crate) struct Waited {
    pub(crate) progress: Progress,
    pub(crate) end: WaitEnd,
    pub(crate) elapsed: Duration,
}

impl Waited {
    pub(crate) fn exit(&self) -> Exit {
        match (self.progress.outcome, self.end) {
            (WaitOutcome::Up | WaitOutcome::NeedsPromotion, _) => Exit::DONE,
            (WaitOutcome::Waiting, WaitEnd::Interrupt) => Exit::INTERRUPTED,
            (WaitOutcome::Waiting | WaitOutcome::Failed, _) => Exit::FAILED,
        }
    }
}

async fn read(follow: &Follow, wait: Duration, context: &Context) -> Result<Progress, Failure> {
    let call = ApiCall::new(Method::POST, ["progress"])
        .query(&ProgressQuery { wait: Some(format!("{}ms", wait.as_millis())) })
        .repeatable()
        .with_timeout(wait + RESPONSE_TIMEOUT)
        .json(follow)?;
    context.client.json(call).await
}

/// Waits until the outcome is decided, the timeout expires, or the user interrupts.
pub(crate) async fn wait(
    follow: &Follow,
    timeout: Option<Millis>,
    context: &Context,
) -> Result<Waited, Failure> {
    if follow.is_empty() {
        let why = "the change is accepted, but the server is too old to report its outcome; upgrade \
                   the servers first";
        return Err(Failure::failed(why).hint("orch status"));
    }
    let context = &Context { client: context.client.quietly(), ..context.clone() };
    let began = Instant::now();
    let bar = ProgressBar::new_spinner();
    let interval = if bar.is_hidden() { QUIET_INTERVAL } else { LIVE_INTERVAL };
    let decided = async {
        let mut line_at = began;
        loop {
            let progress =
                read_through_outage("the jobs", || read(follow, interval, context)).await?;
            if progress.outcome != WaitOutcome::Waiting {
                return Ok::<_, Failure>(progress);
            }
            let mut lines = waiting_lines(&progress);
            let shown = if bar.is_hidden() { 1 } else { LIVE_LINES_MAX };
            let more = lines.split_off(shown.min(lines.len())).len() as u64;
            let more = if more == 0 {
                String::new()
            } else {
                format!(" (and {})", count(more, "other", "others"))
            };
            let text = lines.join("\n  ") + &more;
            if !bar.is_hidden() {
                let style = ProgressStyle::with_template("{spinner} {msg}");
                bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
                bar.set_message(text);
            } else if Instant::now() >= line_at && !text.is_empty() {
                note(&text);
                line_at = Instant::now() + LINE_INTERVAL - QUIET_INTERVAL / 2;
            }
        }
    };
    let limit = tokio::time::sleep(timeout.map_or(Duration::MAX, Millis::as_duration));
    let ended = tokio::select! {
        progress = decided => Ok(progress),
        () = limit => Err((WaitEnd::Timeout, Exit::FAILED)),
        _ = tokio::signal::ctrl_c() => Err((WaitEnd::Interrupt, Exit::INTERRUPTED)),
    };
    bar.finish_and_clear();
    let (progress, end) = match ended {
        Ok(progress) => (progress?, WaitEnd::Decided),
        Err((end, exit)) => {
            let last =
                tokio::time::timeout(LAST_READ_TIMEOUT, read(follow, Duration::ZERO, context));
            let unknown = format!("{}; the work continues in the background", end.as_str());
            let last = last.await.ok().and_then(Result::ok);
            (last.ok_or_else(|| Failure::new(exit, unknown).hint("orch status"))?, end)
        }
    };
    Ok(Waited { progress, end, elapsed: began.elapsed() })
}

impl WaitEnd {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Decided => "ended",
            Self::Timeout => "timed out",
            Self::Interrupt => "interrupted",
        }
    }
}

/// A line for each part that is waited for.
fn waiting_lines(progress: &Progress) -> Vec<String> {
    let of_undos = progress.releases.iter().flat_map(|release| &release.undo_jobs);
    let jobs =
        progress.jobs.iter().chain(of_undos).filter(|job| job.outcome == WaitOutcome::Waiting);
    let jobs = jobs.map(|job| format!("{} version {}: {}", job.job, job.version, job.message));
    let stops = progress.stops.iter().filter(|job| job.outcome == WaitOutcome::Waiting);
    let sync = progress.sync.iter().filter(|sync| sync.outcome == WaitOutcome::Waiting);
    let mut lines = Vec::from_iter(sync.map(|sync| sync.message.clone()).chain(jobs));
    lines.extend(stops.map(|job| format!("{}: {}", job.job, job.message)));
    if lines.is_empty() {
        let releases = progress.releases.iter().filter(|one| one.outcome == WaitOutcome::Waiting);
        lines.extend(releases.map(|one| super::release::headline(&one.release)));
    }
    lines.iter().map(|line| printable(line)).collect()
}
