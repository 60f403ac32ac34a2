//! `orch deploy`: lists, follows, promotes, pauses, resumes and aborts deployments.

use std::str::FromStr;

use clap::{Args, Subcommand};
use reqwest::Method;

use super::progress;
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::job_status::why_failed;
use crate::common::output::format::{age, first_line, job_name, or_dash, printable, until};
use crate::common::output::{Cell, Output};
use crate::common::target::{JobRef, JobRefError, ProjectFlag};
use crate::model::deployments::deployment::DeploymentId;
use crate::model::name::JobId;
use crate::view::Page;
use crate::view::deployments::deployment::{AbortRequest, DeploymentRow, DeploymentState};
use crate::view::jobs::follow::{Follow, VersionGoal};
use crate::view::query::{ListDeployments, Read};

/// Verbs of `orch deploy`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch deploy ls                  list active deployments
  orch deploy status web -w       follow web's deployment until it ends
  orch deploy promote web         the canary is good: replace the remaining replicas
  orch deploy abort web           the canary is bad: revert to the last healthy version
  orch deploy pause d17           pause a deployment; continue with orch deploy resume d17
JOB stands for the job's newest deployment, dN for the deployment with this ID.")]
pub(crate) struct DeployArgs {
    #[command(subcommand)]
    verb: DeployVerb,
}

#[derive(Debug, Subcommand)]
enum DeployVerb {
    /// List active deployments, or all deployments of a job
    #[command(after_help = "Examples:
  orch deploy ls          active deployments
  orch deploy ls web      all deployments of web, newest first
  orch deploy ls --all    all deployments of all jobs")]
    Ls {
        /// Only this job, including finished deployments
        #[arg(value_name = "JOB")]
        job: Option<JobRef>,
        #[command(flatten)]
        project: ProjectFlag,
        /// Include finished deployments
        #[arg(long, short)]
        all: bool,
    },
    /// Show the progress of a deployment and what it is waiting for
    #[command(after_help = "Examples:
  orch deploy status web        the current status
  orch deploy status web -w     follow it until it ends
With --wait, the exit code is 0 if the deployment succeeds and 1 if it does not, or if a system job
has failed on some nodes.")]
    Status {
        #[command(flatten)]
        which: DeploymentSelector,
        /// Wait until the deployment ends
        #[arg(long, short)]
        wait: bool,
    },
    /// Promote a canary or blue-green deployment, which completes it
    #[command(after_help = "Example:
  orch deploy promote web")]
    Promote(DeploymentSelector),
    /// Pause a deployment: no more replicas are replaced
    #[command(after_help = "Example:
  orch deploy pause web     continue with: orch deploy resume web")]
    Pause(DeploymentSelector),
    /// Resume a paused deployment, or continue after a manual pause
    #[command(after_help = "Example:
  orch deploy resume web")]
    Resume(DeploymentSelector),
    /// Abort a deployment and revert to the last healthy version
    #[command(after_help = "Examples:
  orch deploy abort web                revert to the last healthy version
  orch deploy abort web --no-revert    keep old and new replicas as they are")]
    Abort {
        #[command(flatten)]
        which: DeploymentSelector,
        /// Don't revert; keep all replicas as they are
        #[arg(long)]
        no_revert: bool,
    },
}

/// Arguments that select a deployment.
#[derive(Debug, Args)]
struct DeploymentSelector {
    /// A job, for its newest deployment; or the ID of a deployment
    #[arg(value_name = "JOB|dN")]
    of: DeployRef,
    #[command(flatten)]
    project: ProjectFlag,
}

/// A deployment's ID, for example `d17`, or a job, for its newest deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DeployRef {
    Id(DeploymentId),
    Newest(JobRef),
}

impl FromStr for DeployRef {
    type Err = JobRefError;
    fn from_str(text: &str) -> Result<Self, JobRefError> {
        match text.parse() {
            Ok(id) => Ok(Self::Id(id)),
            // A job of this name can be written as `default/d17`.
            Err(_) => Ok(Self::Newest(text.parse()?)),
        }
    }
}

const HINT: &str = "orch deploy ls --all";

pub(crate) async fn run(args: DeployArgs, context: &Context) -> Outcome {
    match args.verb {
        DeployVerb::Ls { job, project, all } => list(job.as_ref(), &project, all, context).await,
        DeployVerb::Status { which, wait } => status(&which, wait, context).await,
        DeployVerb::Promote(which) => {
            write(&which, "promote", None, context, |row| {
                let name = job_name(&row.project, &row.job);
                format!("promoted version {} of {name} ({})", row.version, row.id)
            })
            .await
        }
        DeployVerb::Pause(which) => {
            write(&which, "pause", None, context, |row| {
                let name = job_name(&row.project, &row.job);
                format!("paused {} of {name}; continue with: orch deploy resume {name}", row.id)
            })
            .await
        }
        DeployVerb::Resume(which) => {
            write(&which, "resume", None, context, |row| {
                format!("resumed {} of {}", row.id, job_name(&row.project, &row.job))
            })
            .await
        }
        DeployVerb::Abort { which, no_revert } => {
            let ask = AbortRequest { revert: !no_revert };
            write(&which, "abort", Some(&ask), context, |row| {
                let name = job_name(&row.project, &row.job);
                format!("aborted {} of {name}: {}", row.id, printable(&row.reason))
            })
            .await
        }
    }
}

async fn list(
    job: Option<&JobRef>,
    project: &ProjectFlag,
    all: bool,
    context: &Context,
) -> Outcome {
    let output = &context.output;
    let id = job.map(|job| job.id(project)).transpose()?;
    let query = ListDeployments {
        project: id.as_ref().map_or_else(|| project.name(), |id| Some(id.project.to_string())),
        job: id.as_ref().map(|id| id.name.to_string()),
        active: id.is_none() && !all,
        consistency: context.consistency,
        ..ListDeployments::default()
    };
    let call = ApiCall::get(["deployments"]).query(&query).hint("orch status");
    let rows: Vec<DeploymentRow> = context.client.list(call).await?;
    let nothing = match (all, &id) {
        (false, None) => "no active deployments; --all includes finished ones",
        _ => "no deployments",
    };
    let headers =
        ["DEPLOYMENT", "JOB", "FROM", "TO", "STRATEGY", "STATUS", "READY", "STARTED", "MESSAGE"];
    output.rows(&rows, &headers, nothing, |row| {
        vec![
            row.id.clone().into(),
            job_name(&row.project, &row.job).into(),
            or_dash(row.from.map(|from| from.to_string()).unwrap_or_default()).into(),
            Cell::number(row.version),
            row.strategy.clone().into(),
            Cell::state(row.status.as_str()),
            or_dash(
                row.progress
                    .as_ref()
                    .map(|progress| format!("{}/{}", progress.ready, progress.wanted))
                    .unwrap_or_default(),
            )
            .into(),
            format!("{} ago", age(output.now, row.started_at)).into(),
            or_dash(first_line(&message(row))).into(),
        ]
    })?;
    Ok(Exit::DONE)
}

/// What the deployment is waiting for, or why it ended.
fn message(row: &DeploymentRow) -> String {
    match &row.waits {
        Some(waits) => format!("waiting for {}", waits.what),
        None => row.reason.clone(),
    }
}

async fn read(id: &str, context: &Context) -> Result<DeploymentRow, Failure> {
    let query = Read { consistency: context.consistency };
    let call = ApiCall::get(["deployments", id]).query(&query).hint(HINT);
    context.client.json(call).await
}

async fn resolve(which: &DeploymentSelector, context: &Context) -> Result<DeploymentRow, Failure> {
    match &which.of {
        DeployRef::Id(id) => read(&id.to_string(), context).await,
        DeployRef::Newest(job) => {
            let id = job.id(&which.project)?;
            let query = ListDeployments {
                project: Some(id.project.to_string()),
                job: Some(id.name.to_string()),
                consistency: context.consistency,
                limit: Some(1),
                ..ListDeployments::default()
            };
            let call = ApiCall::get(["deployments"]).query(&query).hint("orch status");
            let page: Page<DeploymentRow> = context.client.json(call).await?;
            page.items.into_iter().next().ok_or_else(|| {
                Failure::new(Exit::NOT_FOUND, format!("{id} has no deployment"))
                    .hint(format!("orch status {id}; batch jobs have no deployments"))
            })
        }
    }
}

async fn write(
    which: &DeploymentSelector,
    verb: &str,
    body: Option<&AbortRequest>,
    context: &Context,
    said: impl FnOnce(&DeploymentRow) -> String,
) -> Outcome {
    let known = resolve(which, context).await?;
    let mut call = ApiCall::new(Method::POST, ["deployments", known.id.as_str(), verb]).hint(HINT);
    if let Some(body) = body {
        call = call.json(body)?;
    }
    let row: DeploymentRow = context.client.json(call).await?;
    context.output.value(&row, || said(&row))?;
    Ok(Exit::DONE)
}

async fn status(which: &DeploymentSelector, wait: bool, context: &Context) -> Outcome {
    let row = resolve(which, context).await?;
    if !wait || is_finished(&row) {
        // After a failed check, the job's newest deployment is the revert, which has no figures.
        let failed = match &row.reverts {
            Some(id) => context
                .optional_if_found(&format!("deployment {id}"), read(id, context).await)
                .filter(|failed| failed.steps.is_some()),
            None => None,
        };
        let failed = failed.map(|failed| format!("\n{}", describe(&failed, &context.output)));
        let text = || with_failures(&row, &context.output) + failed.as_deref().unwrap_or_default();
        context.output.value(&row, text)?;
        return if wait { outcome_of(&row, context).await } else { Ok(context.report_exit()) };
    }
    let waited = progress::wait(&follow_of(&row)?, None, context).await?;
    let row = read(&row.id, context).await?;
    let output = context.output.at(context.clock.now());
    output.value(&row, || with_failures(&row, &output))?;
    explain(&row, &waited)
}

fn follow_of(row: &DeploymentRow) -> Result<Follow, Failure> {
    Ok(Follow::version(job_of(row)?.to_string(), row.version, VersionGoal::Deployed))
}

fn job_of(row: &DeploymentRow) -> Result<JobId, Failure> {
    let wrong =
        |_| Failure::failed(format!("the server returned an invalid job name: {:?}", row.job));
    Ok(JobId {
        project: row.project.parse().map_err(wrong)?,
        name: row.job.parse().map_err(wrong)?,
    })
}

fn is_finished(row: &DeploymentRow) -> bool {
    !matches!(row.status, DeploymentState::Running | DeploymentState::Paused)
}

/// The outcome of a deployment that had ended before the command.
async fn outcome_of(row: &DeploymentRow, context: &Context) -> Outcome {
    // Only the newest deployment of a job has a progress; what came after another is not its fault.
    match (&row.status, &row.progress) {
        (DeploymentState::Successful, Some(_)) => {
            explain(row, &progress::wait(&follow_of(row)?, None, context).await?)
        }
        (DeploymentState::Successful, None) => Ok(Exit::DONE),
        _ => Ok(Exit::FAILED),
    }
}

/// The exit code, with the reason of a failure that the deployment does not show.
fn explain(row: &DeploymentRow, waited: &progress::Waited) -> Outcome {
    match waited.progress.jobs.first() {
        Some(job) if waited.exit() == Exit::FAILED && row.status != DeploymentState::Failed => {
            let why = printable(&format!("{}: {}", job.job, job.message));
            Err(Failure::failed(why).hint(format!("orch status {}", job.job)))
        }
        _ => Ok(waited.exit()),
    }
}

fn with_failures(row: &DeploymentRow, output: &Output) -> String {
    let why = |failure| format!("\n{}", why_failed(&row.project, &row.job, failure, output));
    describe(row, output) + &row.failures.iter().map(why).collect::<String>()
}

/// A deployment as text.
pub(crate) fn describe(row: &DeploymentRow, output: &Output) -> String {
    let name = job_name(&row.project, &row.job);
    let way = match row.from {
        Some(from) => format!("from version {from} to {}", row.version),
        None => format!("of version {}", row.version),
    };
    let status = output.state(row.status.as_str());
    let mut text = format!("{} of {name}: {} deployment {way}, {status}\n", row.id, row.strategy);
    let mut line = |name: &str, value: &str| {
        text.push_str(&format!("  {name:<13}{}\n", printable(value)));
    };
    if let Some(progress) = &row.progress {
        let mut value = format!(
            "{} of {} run version {}, {} ready",
            progress.updated, progress.wanted, row.version, progress.ready
        );
        if progress.old > 0 {
            value.push_str(&format!("; {} of older versions still running", progress.old));
        }
        line("replicas", &value);
    }
    if let Some(steps) = &row.steps {
        line(
            "steps",
            &format!("{} of {} done: {}", steps.done, steps.all.len(), steps.all.join(", ")),
        );
        if let Some(share) = &steps.traffic {
            line("traffic", &format!("{share} to version {}", row.version));
        }
    }
    if let Some(waits) = &row.waits {
        line("waiting for", &waits.what);
        line("since", &format!("{} ago", age(output.now, waits.since)));
        if let Some(at) = waits.until {
            line("until", &format!("{}; then {}", until(output.now, at), waits.then));
        }
    }
    if !row.reason.is_empty() {
        line("reason", &row.reason);
    }
    if let Some(at) = row.promoted_at {
        line("promoted", &format!("{} ago", age(output.now, at)));
    }
    if let Some(other) = &row.reverts {
        line("reverts", other);
    }
    if let Some(other) = &row.reverted_by {
        line("reverted by", other);
    }
    line("started", &format!("{} ago", age(output.now, row.started_at)));
    if is_finished(row) {
        line("ended", &format!("{} ago", age(output.now, row.changed_at)));
    }
    text + &comparison(row)
}

/// Both versions' figures in the current or last check, side by side.
fn comparison(row: &DeploymentRow) -> String {
    let Some(check) = row.steps.as_ref().and_then(|steps| steps.check.as_ref()) else {
        return String::new();
    };
    let line = |[name, old, new, result, limit]: [&str; 5]| {
        let text = format!("{name:<10} {old:>12} {new:>12}  {result:<12}  {limit}");
        format!("    {}\n", printable(text.trim_end()))
    };
    let [old, new] =
        [row.from.unwrap_or_default(), row.version].map(|one| format!("VERSION {one}"));
    let mut text = format!("  check        step {}, over {}s\n", check.step, check.seconds);
    text += &line(["CRITERION", &old, &new, "RESULT", "LIMIT"]);
    for one in &check.criteria {
        text += &line([&one.name, &one.old, &one.new, &one.result, &one.limit].map(String::as_str));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::output::Format;

    #[test]
    fn a_number_is_a_deployment_and_anything_else_a_job() {
        assert_eq!("d17".parse::<DeployRef>().unwrap(), DeployRef::Id(DeploymentId(17)));
        for job in ["web", "shop/web", "d", "default/d17", "d-1"] {
            assert!(matches!(job.parse(), Ok(DeployRef::Newest(_))), "{job}");
        }
        assert!("Web".parse::<DeployRef>().is_err());
    }

    #[test]
    fn it_shows_what_it_waits_for_since_when_and_until_when() {
        let row: DeploymentRow = serde_json::from_value(json!({
            "id": "d2", "project": "shop", "job": "web", "version": 2, "from": 1,
            "strategy": "rolling", "status": "running", "reason": "",
            "progress": {"wanted": 3, "updated": 2, "ready": 1, "old": 2},
            "waits": {
                "what": "web.1 to become ready", "since": "2026-11-20T08:59:00Z",
                "until": "2026-11-20T09:04:00Z",
                "then": "the deployment fails and reverts to version 1"
            },
            "needs_promotion": false,
            "started_at": "2026-11-20T08:58:00Z", "changed_at": "2026-11-20T08:58:00Z"
        }))
        .unwrap();
        let now: crate::view::encoding::time::Time = "2026-11-20T09:00:00Z".parse().unwrap();
        assert_eq!(
            describe(&row, &Output::new(Format::Table, now.0)),
            "d2 of shop/web: rolling deployment from version 1 to 2, running\n\
             \x20 replicas     2 of 3 run version 2, 1 ready; 2 of older versions still running\n\
             \x20 waiting for  web.1 to become ready\n\
             \x20 since        1m ago\n\
             \x20 until        in 4m; then the deployment fails and reverts to version 1\n\
             \x20 started      2m ago\n"
        );
    }
}
