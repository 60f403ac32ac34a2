//! Prints the outcome of a wait.

use std::collections::BTreeSet;

use super::progress::{self, WaitEnd, Waited};
use super::release::summary::{note_unfinished, summary};
use crate::common::context::Context;
use crate::common::failure::{Failure, Outcome};
use crate::common::job_status::{output_of, why_failed, why_unplaced};
use crate::common::output::format::{job_name, printable};
use crate::common::output::{note, warn};
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::monitoring::logs::last_lines;
use crate::view::deployments::progress::{JobProgress, Progress, ReleaseProgress, WaitOutcome};
use crate::view::deployments::release::ReleaseState;
use crate::view::jobs::follow::Follow;

/// Lines of output that are shown of replicas that were never ready.
const LAST_LINES: u32 = 10;

/// What a command knows beyond the server's answer.
#[derive(Default)]
pub(crate) struct Report {
    /// The jobs that it has not changed, which share one line if they are up.
    pub(crate) unchanged: BTreeSet<String>,
    /// The warnings that it has printed.
    pub(crate) warned: BTreeSet<String>,
    /// The jobs whose output it has printed.
    pub(crate) streamed: BTreeSet<String>,
}

/// Waits for the outcome of a write, and prints it.
pub(crate) async fn follow(follow: &Follow, timeout: Option<Millis>, context: &Context) -> Outcome {
    Report::default().print(&progress::wait(follow, timeout, context).await?, context).await
}

fn lines_of(text: &str) -> String {
    Vec::from_iter(text.lines().map(printable)).join("\n")
}

impl Report {
    /// Results go to standard output, all else to standard error.
    pub(crate) async fn print(mut self, waited: &Waited, context: &Context) -> Outcome {
        let Progress { jobs, stops, releases, notes, .. } = &waited.progress;
        notes.iter().for_each(|text| note(&printable(text)));
        self.print_jobs(jobs, waited.end, context).await?;
        for stop in stops {
            let JobProgress { job, message, .. } = stop;
            match stop.outcome {
                WaitOutcome::Up if context.output.is_text() => note(&format!("{job} has stopped")),
                WaitOutcome::Up | WaitOutcome::NeedsPromotion => {}
                WaitOutcome::Waiting => {
                    note(&format!("{}; {job} continues to stop", waited.end.as_str()))
                }
                WaitOutcome::Failed => {
                    note(&printable(&format!("{job} has not stopped: {message}")));
                    note_next(stop);
                }
            }
        }
        for one in releases {
            self.print_release(one, waited, context).await?;
        }
        if releases.is_empty()
            && waited.progress.outcome == WaitOutcome::Up
            && context.output.is_text()
        {
            let urls = urls_of(jobs.iter());
            urls.iter().try_for_each(|url| context.output.text(&format!("  {url}")))?;
        }
        Ok(waited.exit())
    }

    async fn print_jobs(
        &mut self,
        jobs: &[JobProgress],
        end: WaitEnd,
        context: &Context,
    ) -> Result<(), Failure> {
        let mut unchanged = Vec::new();
        for row in jobs {
            let JobProgress { job, version, message, .. } = row;
            row.warnings
                .iter()
                .filter(|text| self.warned.insert((*text).clone()))
                .for_each(|text| warn(text));
            match row.outcome {
                WaitOutcome::Failed if row.is_consequence => {}
                WaitOutcome::Failed => self.print_failure(row, context).await,
                WaitOutcome::Waiting => {
                    let message = printable(message);
                    note(&format!(
                        "{}; {job} continues in the background ({message})",
                        end.as_str()
                    ));
                    note(&format!("  try: orch status {job}"));
                }
                _ if !context.output.is_text() => {}
                WaitOutcome::Up if jobs.len() > 1 && self.unchanged.contains(job) => {
                    unchanged.push(job.rsplit('/').next().unwrap_or(job));
                }
                WaitOutcome::Up | WaitOutcome::NeedsPromotion => {
                    context
                        .output
                        .text(&printable(&format!("{job} version {version} is {message}")))?;
                    row.next.iter().try_for_each(|next| {
                        context.output.text(&format!("  {}", printable(next)))
                    })?;
                }
            }
        }
        if !unchanged.is_empty() {
            context.output.text(&printable(&format!("unchanged: {}", unchanged.join(", "))))?;
        }
        Ok(())
    }

    async fn print_failure(&self, row: &JobProgress, context: &Context) {
        let output = context.output.at(context.clock.now());
        let mut text = match &row.unplaced {
            Some(unplaced) => why_unplaced(unplaced),
            None => lines_of(&row.message) + "\n",
        };
        if let Ok(id) = row.job.parse::<JobId>() {
            let is_streamed = self.streamed.contains(&row.job);
            for mut failure in row.failures.iter().cloned() {
                if is_streamed {
                    failure.output_tail.clear();
                }
                text.push_str(&why_failed(
                    id.project.as_str(),
                    id.name.as_str(),
                    &failure,
                    &output,
                ));
            }
            if row.see_logs && !is_streamed {
                let last = last_lines(&id, row.version, LAST_LINES, context).await;
                text.push_str(&output_of(last.iter().map(String::as_str)));
            }
        }
        note(&format!("{} failed: {}", row.job, text.trim()));
        note_next(row);
    }

    async fn print_release(
        &mut self,
        one: &ReleaseProgress,
        waited: &Waited,
        context: &Context,
    ) -> Result<(), Failure> {
        let row = &one.release;
        if one.outcome == WaitOutcome::Waiting && one.undo.is_none() {
            note_unfinished(&row.project, row.number);
        } else if row.state == ReleaseState::Succeeded && one.outcome == WaitOutcome::Up {
            let is_own = |job: &&JobProgress| {
                job.job
                    .rsplit('/')
                    .next()
                    .is_some_and(|name| job_name(&row.project, name) == job.job)
            };
            let urls = urls_of(waited.progress.jobs.iter().filter(is_own));
            let at = if urls.is_empty() { String::new() } else { format!(": {}", urls.join(" ")) };
            note(&summary(row, &format!("is live after {}s{at}", waited.elapsed.as_secs())));
        } else if row.state == ReleaseState::Succeeded && one.outcome == WaitOutcome::Failed {
            note(&summary(row, "is deployed, but not all of its jobs serve"));
        } else {
            note(&summary(row, ""));
        }
        if let Some(undo) = &one.undo {
            note(&format!(
                "undoing it as release {}; data and secrets stay as they are",
                undo.number
            ));
            self.unchanged.clear();
            self.print_jobs(&one.undo_jobs, waited.end, context).await?;
            note(&summary(
                undo,
                if undo.state == ReleaseState::Succeeded { "is live" } else { "" },
            ));
        }
        Ok(())
    }
}

fn urls_of<'j>(jobs: impl Iterator<Item = &'j JobProgress>) -> Vec<String> {
    let urls = BTreeSet::from_iter(jobs.flat_map(|job| &job.urls));
    urls.into_iter().map(|url| printable(url)).collect()
}

fn note_next(row: &JobProgress) {
    if !row.next.is_empty() {
        note(&printable(&format!("  try: {}", row.next.join("; "))));
    }
}
