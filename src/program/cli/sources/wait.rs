//! Waits for the result of a sync.

use clap::Args;
use reqwest::Method;

use super::request;
use super::show::{problem_line, summary};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::job_status::commit_line;
use crate::common::output::format::printable;
use crate::common::output::warn;
use crate::deployments::progress;
use crate::deployments::report::Report;
use crate::model::name::SourceId;
use crate::model::time::Millis;
use crate::view::deployments::progress::WaitOutcome;
use crate::view::jobs::follow::{Follow, FollowedSync};
use crate::view::sources::source::{SourceRow, SourceStatus, SyncRow};

#[derive(Debug, Args)]
pub(super) struct SyncWaitFlags {
    /// Don't wait until the commit is applied, and its jobs are up
    #[arg(long, short)]
    pub(super) detach: bool,
    /// Wait only until the commit is applied, not for its deployments, batch jobs and runs
    #[arg(long, conflicts_with = "detach")]
    until_applied: bool,
    /// Stop waiting after this time, for example 5m; the sync continues
    #[arg(long, value_name = "DURATION", conflicts_with = "detach")]
    timeout: Option<Millis>,
}

/// What a command waits for.
#[derive(Debug, Clone, Copy)]
pub(super) enum SyncWait {
    /// The effect of settings that were put after this sync.
    Settings { last_sync: u64 },
    /// The end of a requested sync or rollback.
    Request,
}

impl SyncWaitFlags {
    /// Prints the result of the write whose reply is `row`.
    pub(super) async fn follow(
        &self,
        id: &SourceId,
        row: SourceRow,
        wait: SyncWait,
        context: &Context,
    ) -> Result<(), Failure> {
        if self.detach {
            return context.output.value(&row, || summary(&row));
        }
        let sync = FollowedSync {
            project: id.project.to_string(),
            source: id.name.to_string(),
            after: match wait {
                SyncWait::Settings { last_sync } => Some(last_sync),
                SyncWait::Request => None,
            },
            until_applied: self.until_applied,
        };
        let follow = Follow { sync: Some(sync), ..Follow::default() };
        let waited = progress::wait(&follow, self.timeout, context).await?;
        let status: SourceStatus = context.client.json(request(Method::GET, id, None)).await?;
        let judged = waited.progress.sync.as_ref();
        let number = judged.and_then(|sync| sync.number);
        let sync = status.history.iter().find(|sync| Some(sync.number) == number);
        sync.iter().flat_map(|sync| &sync.warnings).for_each(|warning| warn(warning));
        let needs_consent = judged.is_some_and(|sync| sync.needs_consent);
        let exit = if needs_consent { Exit::REFUSED } else { waited.exit() };
        let failure = |why: String| Failure::new(exit, why).hint(id.command("status"));
        let result = match judged.filter(|sync| sync.outcome == WaitOutcome::Failed) {
            Some(sync) => Err(failure(printable(&sync.message))
                .details(String::from_iter(sync.problems.iter().map(problem_line)))
                .hint(&sync.next)),
            None if waited.exit() == Exit::DONE => Ok(()),
            None if waited.progress.outcome == WaitOutcome::Waiting => {
                let end = waited.end.as_str();
                Err(failure(format!("{end} while waiting for source {id}; the sync continues")))
            }
            None => {
                Err(failure(format!("source {id} has applied its commit, but a job has failed")))
            }
        };
        // Of the jobs, only those are named that need attention.
        let mut of_jobs = waited.progress.clone();
        of_jobs.jobs.retain(|job| job.outcome != WaitOutcome::Up);
        let of_jobs = progress::Waited { progress: of_jobs, ..waited };
        Report::default().print(&of_jobs, context).await?;
        if result.is_err() && context.output.is_text() {
            return result;
        }
        let text = || sync.map(changes).unwrap_or_default() + &summary(&status.row);
        let printed = context.output.value(&status, text);
        result.and(printed)
    }
}

fn changes(sync: &SyncRow) -> String {
    let mut text = format!("{} {}\n", sync.state, commit_line(&sync.commit));
    text.extend(sync.changes.iter().map(|change| format!("  {}\n", printable(change))));
    match (sync.changed as usize).saturating_sub(sync.changes.len()) {
        0 if sync.changes.is_empty() => text + "  no changes\n",
        0 => text,
        more => format!("{text}  and {more} more\n"),
    }
}
