//! `orch scale`: changes the number of replicas of services.

use std::str::FromStr;

use clap::Args;
use reqwest::Method;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::{count, job_name, printable};
use crate::common::target::{JobRef, ProjectFlag};
use crate::deployments::manual_change::ManualChange;
use crate::deployments::report;
use crate::model::time::Millis;
use crate::view::jobs::follow::Follow;
use crate::view::jobs::job::{JobChanged, JobStatus, ScaleRequest};
use crate::view::query::ProjectWrite;

/// Flags of `orch scale`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch scale web=5
  orch scale web=5 shop/worker=0
  orch scale web=5 --wait          wait until all replicas are ready
  orch scale web=20 --for 2h       pin an autoscaled service
  orch scale web=auto              resume its autoscaling")]
pub(crate) struct ScaleArgs {
    /// Services, each with its number of replicas, or auto to resume autoscaling
    #[arg(required = true, value_name = "JOB=N")]
    targets: Vec<ScaleTarget>,
    #[command(flatten)]
    project: ProjectFlag,
    /// Wait until all replicas are ready
    #[arg(long, short)]
    wait: bool,
    /// How long an autoscaled service keeps the number [default: 1h]
    #[arg(long = "for", value_name = "DURATION")]
    duration: Option<Millis>,
}

/// A job and its number of replicas.
#[derive(Debug, Clone)]
struct ScaleTarget {
    job: JobRef,
    /// None: `auto`.
    replicas: Option<u32>,
}

impl FromStr for ScaleTarget {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (job, number) =
            text.split_once('=').ok_or("the number of replicas is missing; use JOB=N")?;
        let job =
            job.parse().map_err(|error: crate::common::target::JobRefError| error.to_string())?;
        let replicas = (number != "auto")
            .then(|| number.parse::<u32>())
            .transpose()
            .map_err(|_| format!("{number:?} is not a valid number of replicas; use JOB=N"))?;
        Ok(Self { job, replicas })
    }
}

pub(crate) async fn run(args: ScaleArgs, context: &Context) -> Outcome {
    if args.duration.is_some() && args.targets.iter().any(|target| target.replicas.is_none()) {
        return Err(Failure::usage("--for has no effect on JOB=auto; remove it"));
    }
    let ids = args.targets.iter().filter_map(|target| target.job.id(&args.project).ok());
    ManualChange::Scale.warn_of_sources(ids.collect(), context).await;
    let mut lines = Vec::new();
    let mut changed = Vec::new();
    let mut follow = Follow::default();
    for ScaleTarget { job, replicas } in &args.targets {
        let id = job.id(&args.project)?;
        let query = ProjectWrite { project: Some(id.project.to_string()) };
        let path = ["jobs", id.name.as_str(), "scale"];
        let duration = args.duration.map(|time| format!("{}ms", time.0));
        let call = match *replicas {
            Some(replicas) => {
                ApiCall::new(Method::PUT, path).json(&ScaleRequest { replicas, duration })?
            }
            None => ApiCall::new(Method::DELETE, path),
        };
        let call = call.query(&query).hint("orch status");
        let job: JobChanged = context
            .client
            .json(call)
            .await
            .map_err(|failure| failure.after(follow.jobs.iter().map(|one| one.job.clone())))?;
        // The job is scaled also if the caller may not read it.
        let read = ApiCall::new(Method::GET, ["jobs", id.name.as_str()]).query(&query);
        let status: Option<JobStatus> =
            context.optional(&format!("job {id}"), context.client.json(read).await);
        let name = job_name(&job.project, &job.job);
        job.warnings
            .iter()
            .for_each(|text| crate::common::output::warn(&format!("job {name}: {text}")));
        lines.push(match (*replicas, status.and_then(|status| status.autoscale)) {
            (None, _) if job.changed => format!("{name} is autoscaled again"),
            (None, _) => format!("{name} is not pinned"),
            (Some(_), Some(scaling)) => {
                let sentence = printable(&scaling.sentence);
                format!("{name} scaled to {sentence}; resume with: orch scale {name}=auto")
            }
            (Some(replicas), None) => {
                let verb = if job.changed { "scaled to" } else { "already has" };
                let replicas = count(replicas.into(), "replica", "replicas");
                format!("{name} {verb} {replicas} (version {})", job.version)
            }
        });
        follow.extend(job.follow.clone());
        changed.push(job);
    }
    context.output.value(&changed, || lines.join("\n"))?;
    if !args.wait {
        return Ok(Exit::DONE);
    }
    report::follow(&follow, None, context).await
}
