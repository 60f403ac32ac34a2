//! `orch scale`: changes the number of replicas of services.

use std::str::FromStr;

use clap::Args;
use reqwest::Method;

use super::progress::{self, WaitTarget};
use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::{Exit, Outcome};
use crate::output::format::{count, job_name};
use crate::target::{JobRef, ProjectFlag};
use crate::view::job::{JobChanged, ScaleRequest};
use crate::view::query::ProjectWrite;

/// Flags of `orch scale`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch scale web=5
  orch scale web=5 shop/worker=0
  orch scale web=5 --wait          wait until all replicas are ready")]
pub(crate) struct ScaleArgs {
    /// Services, each with its number of replicas
    #[arg(required = true, value_name = "JOB=N")]
    targets: Vec<ScaleTarget>,
    #[command(flatten)]
    project: ProjectFlag,
    /// Wait until all replicas are ready
    #[arg(long, short)]
    wait: bool,
}

/// A job and its number of replicas.
#[derive(Debug, Clone)]
struct ScaleTarget {
    job: JobRef,
    replicas: u32,
}

impl FromStr for ScaleTarget {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (job, number) =
            text.split_once('=').ok_or("the number of replicas is missing; use JOB=N")?;
        let job = job.parse().map_err(|error: crate::target::JobRefError| error.to_string())?;
        let replicas = number
            .parse()
            .map_err(|_| format!("{number:?} is not a valid number of replicas; use JOB=N"))?;
        Ok(Self { job, replicas })
    }
}

pub(crate) async fn run(args: ScaleArgs, context: &Context) -> Outcome {
    let mut changed = Vec::new();
    let mut goals = Vec::new();
    for ScaleTarget { job, replicas } in &args.targets {
        let id = job.id(&args.project)?;
        let query = ProjectWrite { project: Some(id.project.to_string()) };
        let call = ApiCall::new(Method::PUT, ["jobs", id.name.as_str(), "scale"])
            .query(&query)
            .json(&ScaleRequest { replicas: *replicas })?
            .hint("orch status");
        let job: JobChanged = context.client.json(call).await.map_err(|failure| {
            failure.after(goals.iter().map(|goal: &WaitTarget| goal.id.to_string()))
        })?;
        goals.push(WaitTarget { scaled: true, ..WaitTarget::new(id, job.version) });
        changed.push(job);
    }
    context.output.value(&changed, || {
        let lines: Vec<_> = changed
            .iter()
            .zip(&args.targets)
            .map(|(job, target)| {
                let name = job_name(&job.project, &job.job);
                let verb = if job.changed { "scaled to" } else { "already has" };
                let replicas = count(target.replicas.into(), "replica", "replicas");
                format!("{name} {verb} {replicas} (version {})", job.version)
            })
            .collect();
        lines.join("\n")
    })?;
    if !args.wait {
        return Ok(Exit::DONE);
    }
    let verdicts = progress::wait(&goals, None, context).await?;
    progress::report(&goals, &verdicts, context)
}
