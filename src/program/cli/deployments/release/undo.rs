//! `orch release undo`: shows what returns, asks, and follows the undo.

use clap::Args;
use reqwest::Method;

use super::summary::note_unfinished;
use super::{explain_lost_reply, list, title};
use crate::common::client::ApiCall;
use crate::common::confirm::{confirm, is_interactive, with_consent};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::follow::as_failed;
use crate::common::output::format::printable;
use crate::common::output::{note, warn};
use crate::common::target::{JobRef, ProjectFlag};
use crate::deployments::report;
use crate::model::deployments::release::ReleaseId;
use crate::model::name::{JobId, ProjectName};
use crate::model::time::Millis;
use crate::view::deployments::release::{
    ReleaseJobState, ReleaseRow, ReleaseState, UndoReply, UndoRequest,
};
use crate::view::jobs::follow::{Follow, FollowedRelease};
use crate::view::query::{ConsistencyChoice, ProjectWrite};

/// Flags of `orch release undo`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch release undo -p shop             the newest release that is in effect
  orch release undo --to 4 -p shop      return the whole application to release 4
  orch release undo 4 --dry-run         only show what would return
  orch release undo 4 --except worker   leave one job as it is
An undo is a new release. Batch jobs get their earlier definition, and don't run.")]
pub(super) struct UndoArgs {
    /// The release's number [default: the newest that is not an undo, and is not undone; an
    /// undo that has failed is tried again]
    #[arg(value_name = "N")]
    number: Option<u64>,
    /// Return to this release instead, by undoing all that came after it
    #[arg(long, value_name = "N", conflicts_with = "number")]
    to: Option<u64>,
    #[command(flatten)]
    project: ProjectFlag,
    /// Leave this job as it is; repeat for more
    #[arg(long, value_name = "JOB", value_delimiter = ',')]
    except: Vec<JobRef>,
    /// Show what would change, and change nothing
    #[arg(long, conflicts_with_all = ["detach", "timeout"])]
    dry_run: bool,
    /// Don't ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Accept that a job starts without the data of a volume
    #[arg(long)]
    accept_empty: bool,
    /// Don't wait until the jobs are up
    #[arg(long, short)]
    detach: bool,
    /// Stop waiting after this time, for example 5m; the undo continues
    #[arg(long, value_name = "DURATION", conflicts_with = "detach")]
    timeout: Option<Millis>,
}

pub(super) async fn run(args: UndoArgs, context: &Context) -> Outcome {
    // A stale list could name another release as the newest.
    let context = &Context { consistency: ConsistencyChoice::Linearizable, ..context.clone() };
    let project = args.project.project().cloned().unwrap_or_default();
    let except = exceptions(&args, &project)?;
    let mut is_after_undo = false;
    let number = match args.number.or(args.to) {
        Some(number) => number,
        None => {
            let rows = list(Some(project.to_string()), context).await?;
            // A script that undoes its failed release must not take back the one before.
            if let Some((undo, failed)) = automatic_undo(&rows) {
                note(&format!(
                    "{} has failed, and release {} undoes it already; to go further back: orch \
                     release undo --to N",
                    title(project.as_str(), failed),
                    undo
                ));
                let followed = FollowedRelease { project: project.to_string(), number: undo };
                let follow = Follow { releases: vec![followed], ..Follow::default() };
                if args.detach || args.dry_run {
                    return Ok(Exit::DONE);
                }
                return report::follow(&follow, args.timeout, context).await.map_err(as_failed);
            }
            let number = newest_in_effect(&rows, &project)?;
            for row in rows.iter().take_while(|row| row.number != number) {
                if row.undoes == Some(number) {
                    note(&format!("release {} has not undone all of release {number}", row.number));
                } else {
                    note(&why_skipped(row));
                    is_after_undo = true;
                }
            }
            number
        }
    };
    let id = ReleaseId { project, number };
    let to = args.to.is_some();
    let request =
        |dry_run, accept_empty| UndoRequest { except: except.clone(), to, dry_run, accept_empty };
    let preview = async |accept| send(&id, &request(true, accept), context).await;
    let (plan, accept_empty) = with_consent(args.accept_empty, preview, context).await?;
    if args.dry_run || context.output.is_text() {
        context.output.value(&plan, || describe(&plan, args.to))?;
    }
    plan.warnings.iter().for_each(|text| warn(text));
    if args.dry_run {
        return Ok(Exit::DONE);
    }
    let title = title(id.project.as_str(), number);
    if !to && stops_everything(&plan) {
        let jobs = printable(&plan.stops.join(", "));
        confirm(
            args.yes,
            &format!(
                "This undoes {title}, and stops the whole application that it has added: {jobs}. \
                 Nothing takes its place."
            ),
        )?;
    } else if is_after_undo {
        // A script that is run twice must not go back two releases.
        confirm(
            args.yes,
            &format!("This goes further back than the last undo, and undoes {title}."),
        )?;
    } else if is_interactive(context) {
        confirm(args.yes, &format!("This {} {title}.", if to { "returns to" } else { "undoes" }))?;
    }
    let reply =
        send(&id, &request(false, accept_empty), context).await.map_err(explain_lost_reply)?;
    reply.warnings.iter().filter(|text| !plan.warnings.contains(text)).for_each(|text| warn(text));
    if !context.output.is_text() {
        context.output.value(&reply, String::new)?;
    }
    let number = reply.release.ok_or_else(|| {
        Failure::failed("the server has not named the new release").hint("orch release ls")
    })?;
    if args.detach {
        note_unfinished(id.project.as_str(), number);
        return Ok(Exit::DONE);
    }
    report::follow(&reply.follow, args.timeout, context).await.map_err(as_failed)
}

fn exceptions(args: &UndoArgs, project: &ProjectName) -> Result<Vec<String>, Failure> {
    let name = |job: &JobRef| match job.id(&args.project)? {
        JobId { project: own, name } if own == *project => Ok(name.to_string()),
        id => Err(Failure::usage(format!(
            "--except {id} is not in project {project}; select its project with --project"
        ))),
    };
    args.except.iter().map(name).collect()
}

/// Whether the undo only stops jobs, as that of an application's first release does.
fn stops_everything(plan: &UndoReply) -> bool {
    !plan.stops.is_empty() && plan.returns.is_empty() && plan.unchanged.is_empty()
}

/// The numbers of the newest release and of the failed one that it undoes, if that was atomic.
fn automatic_undo(rows: &[ReleaseRow]) -> Option<(u64, u64)> {
    let undo = rows.first().filter(|row| row.returns_to.is_none())?;
    let failed = rows.iter().find(|row| Some(row.number) == undo.undoes)?;
    let is_undone =
        failed.atomic && failed.state == ReleaseState::Failed && !is_in_effect(failed, rows);
    is_undone.then_some((undo.number, failed.number))
}

/// An undo that has failed does not count, and neither does one that was cut short.
fn is_in_effect(row: &ReleaseRow, rows: &[ReleaseRow]) -> bool {
    let is_undone = row.undone_by.is_some_and(|number| {
        let undo = rows.iter().find(|other| other.number == number);
        undo.is_none_or(|undo| match undo.state {
            ReleaseState::Failed | ReleaseState::Blocked => false,
            ReleaseState::Superseded => row.jobs.iter().all(|job| job.state != ReleaseJobState::Up),
            _ => true,
        })
    });
    row.undoes.is_none() && row.returns_to.is_none() && !is_undone
}

fn why_skipped(row: &ReleaseRow) -> String {
    match (row.returns_to, row.undoes) {
        (Some(other), _) => format!("release {} is the return to release {other}", row.number),
        (None, Some(other)) => format!("release {} is the undo of release {other}", row.number),
        (None, None) => format!("release {} is undone already", row.number),
    }
}

/// `rows` begin with the newest release.
pub(super) fn newest_in_effect(rows: &[ReleaseRow], project: &ProjectName) -> Result<u64, Failure> {
    match rows.iter().find(|row| is_in_effect(row, rows)) {
        Some(row) => Ok(row.number),
        None if rows.is_empty() => {
            Err(Failure::new(Exit::NOT_FOUND, format!("project {project} has no release"))
                .hint("orch release ls for all projects; orch rollback JOB for a single job"))
        }
        None => Err(Failure::new(
            Exit::REFUSED,
            format!("each release of project {project} is an undo, or is undone; name one"),
        )
        .hint(format!("orch release ls -p {project}"))),
    }
}

async fn send(
    id: &ReleaseId,
    request: &UndoRequest,
    context: &Context,
) -> Result<UndoReply, Failure> {
    let number = id.number.to_string();
    let call = ApiCall::new(Method::POST, ["releases", number.as_str(), "undo"])
        .query(&ProjectWrite { project: Some(id.project.to_string()) })
        .json(request)?;
    context.client.json(call).await
}

fn describe(plan: &UndoReply, to: Option<u64>) -> String {
    let mut lines = Vec::new();
    for job in &plan.returns {
        let run = if job.r#type == "batch" { ", without a run" } else { "" };
        lines.push(format!("{} returns to version {}{run}", job.job, job.to));
    }
    let adder = if to.is_some() { "a later release" } else { "the release" };
    lines.extend(plan.stops.iter().map(|job| format!("{job} stops: {adder} has added it")));
    lines.extend(plan.unchanged.iter().map(|job| format!("{job} has its earlier version already")));
    let lines: String = lines.iter().map(|line| format!("  {}\n", printable(line))).collect();
    let (what, number) = to.map_or(("undo of", plan.undoes), |to| ("return to", to));
    format!("{what} {}:\n{lines}{}", title(&plan.project, number), printable(&plan.note))
}
