//! `orch rollback`, `restart` and `start`: new versions of a job without a new job file.

use clap::Args;
use reqwest::Method;

use super::progress::{self, WaitTarget};
use super::source::warnings::ManualChange;
use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::observe::status::fetch;
use crate::output::format::job_name;
use crate::output::warn;
use crate::target::{JobRef, ProjectFlag};
use crate::view::deployment::RollbackRequest;
use crate::view::job::{JobChanged, JobRow, JobState};
use crate::view::query::ProjectWrite;

/// Flags of `orch rollback`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch rollback web            to the last healthy version that differs from the current one
  orch rollback web --to 3     to version 3; orch history web lists the versions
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
    let call = ApiCall::new(Method::POST, ["jobs", id.name.as_str(), "rollback"])
        .query(&ProjectWrite { project: Some(id.project.to_string()) })
        .json(&RollbackRequest { version: args.to })?
        .hint(format!("orch history {id} for its versions, orch status for all jobs"));
    let changed: JobChanged = context.client.json(call).await?;
    let back = match args.to {
        Some(to) => format!("is rolling back to version {to}"),
        None => "is rolling back to its last healthy version".to_owned(),
    };
    follow(id, changed, &back, args.wait, context).await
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
            let same = JobChanged { project, job, version, changed: false, warnings: Vec::new() };
            if args.wait.detach {
                context.output.value(&same, || format!("{id} is {state} already"))?;
                return Ok(Exit::DONE);
            }
            return wait(id, &same, args.wait.timeout, context).await;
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
    changed.warnings.iter().for_each(|text| warn(&format!("job {name}: {text}")));
    if detach || !changed.changed {
        context.output.value(&changed, || {
            if changed.changed {
                format!("{name} {what}, as version {version}")
            } else {
                format!("{name} already runs that (version {version})")
            }
        })?;
        return Ok(Exit::DONE);
    }
    wait(id, &changed, timeout, context).await
}

async fn wait(
    id: JobId,
    changed: &JobChanged,
    timeout: Option<Millis>,
    context: &Context,
) -> Outcome {
    let mut goals =
        vec![WaitTarget { needs_existing: true, ..WaitTarget::new(id, changed.version) }];
    progress::add_dependents(&mut goals, context).await?;
    let verdicts = progress::wait(&goals, timeout, context).await?;
    let exit = progress::report(&goals, &verdicts, context)?;
    if !context.output.is_text() {
        context.output.value(changed, String::new)?;
    }
    Ok(exit)
}
