//! `orch rollback`, `restart` and `start`: new versions of a job without a new job file.

use clap::Args;
use reqwest::Method;

use super::manual_change::ManualChange;
use super::report;
use crate::common::client::ApiCall;
use crate::common::confirm::{confirm, is_interactive, with_consent};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::job_status::fetch;
use crate::common::output::format::job_name;
use crate::common::output::{note, warn};
use crate::common::target::{JobRef, ProjectFlag};
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::view::deployments::deployment::RollbackRequest;
use crate::view::jobs::follow::{Follow, VersionGoal};
use crate::view::jobs::job::{JobChanged, JobRow, JobState, JobVersionRow};
use crate::view::query::{ConsistencyChoice, ProjectRead, ProjectWrite};

/// Flags of `orch rollback`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch rollback web            to the last healthy version that differs from the current one
  orch rollback web --to 3     to version 3; orch history web lists the versions
Without --to, it skips the versions of a release that failed and was undone.
During a restart, it returns to the version that the restart replaces.
A rollback is deployed as a new version. The number of replicas stays the same.
A batch job runs its earlier version again; versions that still wait for it are withdrawn.
To take back all jobs of a release, use orch release undo.")]
pub(crate) struct RollbackArgs {
    /// The job
    #[arg(value_name = "JOB")]
    job: JobRef,
    #[command(flatten)]
    project: ProjectFlag,
    /// The version to roll back to [default: the last healthy one that differs]
    #[arg(long, value_name = "VERSION")]
    to: Option<u64>,
    /// Don't ask on a terminal if the version was undone, or may lack its migration
    #[arg(long, short)]
    yes: bool,
    /// Accept that a job starts without the data of a volume
    #[arg(long)]
    accept_empty: bool,
    #[command(flatten)]
    wait: WaitFlags,
}

/// Flags of `orch restart`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch restart web             replace all replicas, a few at a time
  orch restart web --detach    without waiting
Also starts a stopped job, and replicas that gave up. Image names are resolved again.")]
pub(crate) struct RestartArgs {
    /// The job
    #[arg(value_name = "JOB")]
    job: JobRef,
    #[command(flatten)]
    project: ProjectFlag,
    #[command(flatten)]
    wait: WaitFlags,
}

#[derive(Debug, Args)]
struct WaitFlags {
    /// Don't wait until it is up
    #[arg(long, short)]
    detach: bool,
    /// Stop waiting after this time, for example 5m; the job continues
    #[arg(long, value_name = "DURATION", conflicts_with = "detach")]
    timeout: Option<Millis>,
}

pub(crate) async fn rollback(args: RollbackArgs, context: &Context) -> Outcome {
    let id = args.job.id(&args.project)?;
    ManualChange::Update.warn_of_sources(vec![id.clone()], context).await;
    let target = find_target(&id, args.to, context).await;
    let to = args.to.or(target.as_ref().map(|target| target.version));
    let known = target.map(|target| target.rollback_warnings).unwrap_or_default();
    known.iter().for_each(|text| warn(&format!("job {id}: {text}")));
    let version = to.map_or("its last healthy version".to_owned(), |to| format!("version {to}"));
    if !known.is_empty() && is_interactive(context) {
        confirm(args.yes, &format!("This deploys {version} of {id}."))?;
    }
    let send = async |accept_empty| {
        let call = ApiCall::new(Method::POST, ["jobs", id.name.as_str(), "rollback"])
            .query(&ProjectWrite { project: Some(id.project.to_string()) })
            .json(&RollbackRequest { version: to, accept_empty })?
            .hint(format!("orch history {id} for its versions, orch status for all jobs"));
        context.client.json::<JobChanged>(call).await
    };
    let (mut changed, _) = with_consent(args.accept_empty, send, context).await?;
    if context.output.is_text() {
        changed.warnings.retain(|text| !known.contains(text));
    }
    let back = format!("is rolling back to {version}");
    if changed.changed && !args.wait.detach {
        note(&format!("{id} {back}, as version {}", changed.version));
    }
    follow(id, changed, &back, args.wait, context).await
}

/// None if the history does not name it, or can't be read. The server then decides, and warns in
/// its reply.
async fn find_target(id: &JobId, to: Option<u64>, context: &Context) -> Option<JobVersionRow> {
    let project = Some(id.project.to_string());
    let query = ProjectRead { project, consistency: ConsistencyChoice::Linearizable };
    let call = ApiCall::get(["jobs", id.name.as_str(), "versions"]).query(&query);
    let versions: Vec<JobVersionRow> = context.client.list(call).await.ok()?;
    versions.into_iter().find(|row| to.map_or(row.is_rollback_target, |to| row.version == to))
}

/// Only waits for a service that is not stopped.
pub(crate) async fn start(args: RestartArgs, context: &Context) -> Outcome {
    let id = args.job.id(&args.project)?;
    let JobRow { project, job, version, state, r#type, .. } = fetch(&id, context).await?.row;
    let remedy = match (&state, r#type.as_str()) {
        (JobState::Stopped | JobState::Stopping, _) => {
            return replace(args, "is starting", context).await;
        }
        (_, "workflow") => "runs start",
        (JobState::Complete | JobState::Failed, _) => "restart",
        _ => {
            let follow = Follow::version(id.to_string(), version, VersionGoal::Up);
            let same =
                JobChanged { project, job, version, changed: false, warnings: Vec::new(), follow };
            if args.wait.detach {
                context.output.value(&same, || format!("{id} is {state} already"))?;
                return Ok(Exit::DONE);
            }
            return wait(&same, args.wait.timeout, context).await;
        }
    };
    let failure = Failure::new(Exit::REFUSED, format!("job {id} is not stopped, but {state}"));
    Err(failure.hint(format!("orch {remedy} {id}")))
}

pub(crate) async fn restart(args: RestartArgs, context: &Context) -> Outcome {
    replace(args, "is restarting", context).await
}

async fn replace(args: RestartArgs, what: &str, context: &Context) -> Outcome {
    let id = args.job.id(&args.project)?;
    let call = ApiCall::new(Method::POST, ["jobs", id.name.as_str(), "restart"])
        .query(&ProjectWrite { project: Some(id.project.to_string()) })
        .hint("orch status");
    let changed: JobChanged = context.client.json(call).await?;
    follow(id, changed, what, args.wait, context).await
}

async fn follow(
    id: JobId,
    changed: JobChanged,
    what: &str,
    WaitFlags { detach, timeout }: WaitFlags,
    context: &Context,
) -> Outcome {
    let name = job_name(&changed.project, &changed.job);
    let version = changed.version;
    // The warnings about data name their job already.
    let job = format!("job {name}: ");
    changed.warnings.iter().for_each(|it| warn(&format!("{job}{}", it.trim_start_matches(&job))));
    // A workflow is never up: it has runs.
    let is_workflow =
        async { fetch(&id, context).await.is_ok_and(|job| job.row.r#type == "workflow") };
    if detach || !changed.changed || is_workflow.await {
        context.output.value(&changed, || {
            if changed.changed {
                format!("{name} {what}, as version {version}")
            } else if changed.warnings.is_empty() {
                format!("{name} already runs that (version {version})")
            } else {
                format!("{name} is unchanged (version {version})")
            }
        })?;
        return Ok(Exit::DONE);
    }
    wait(&changed, timeout, context).await
}

async fn wait(changed: &JobChanged, timeout: Option<Millis>, context: &Context) -> Outcome {
    let exit = report::follow(&changed.follow, timeout, context).await?;
    if !context.output.is_text() {
        context.output.value(changed, String::new)?;
    }
    Ok(exit)
}
