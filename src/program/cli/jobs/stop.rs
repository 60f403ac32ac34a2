//! `orch stop`: stops jobs, and purges them with `--purge`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use reqwest::Method;

use super::compose::ComposeFlags;
use super::job_file::{FileFlags, JobFiles, read_all};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::job_name;
use crate::common::output::{note, warn};
use crate::common::target::{JobRef, ProjectFlag};
use crate::deployments::manual_change::ManualChange;
use crate::deployments::report;
use crate::jobfile::compose::Application;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, ProjectName};
use crate::view::jobs::job::{JobChanged, JobRow, JobState, StopReply, StopRequest};
use crate::view::query::{ListJobs, StopJob};

/// Flags of `orch stop`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch stop web            stop all replicas; start them again with orch start web
  orch stop web --wait     and wait until they have stopped
  orch stop web --purge    and delete the job with its history
  orch stop --all -p shop  stop all jobs of a project
  orch stop --file FILE    stop all jobs of a job file or Compose file

Of several jobs, each stops before those that it depends on.")]
pub(crate) struct StopArgs {
    /// The jobs
    #[arg(required_unless_present_any = ["all", "file"], value_name = "JOB")]
    jobs: Vec<JobRef>,
    /// All jobs of the project
    #[arg(long, conflicts_with = "jobs")]
    all: bool,
    /// All jobs of a job file or Compose file; repeat for files that are merged
    #[arg(long, short, value_name = "FILE", conflicts_with_all = ["jobs", "all"])]
    file: Vec<PathBuf>,
    #[command(flatten)]
    project: ProjectFlag,
    #[command(flatten)]
    file_flags: FileFlags,
    /// Delete the job and its history when its replicas have stopped
    #[arg(long)]
    pub(crate) purge: bool,
    /// Whether `--all` includes the jobs that have ended.
    #[arg(skip)]
    pub(crate) with_ended: bool,
    /// Wait until the replicas have stopped; exit code 1 if one is on a lost node
    #[arg(long, short)]
    wait: bool,
}

pub(crate) async fn run(args: StopArgs, context: &Context) -> Outcome {
    let project = args.project.project().cloned().unwrap_or_default();
    let asked = if args.all && args.with_ended {
        jobs_in(&project, |_| true, context).await?.into_iter().map(|(id, _)| id).collect()
    } else if args.all {
        running_in(&project, context).await?
    } else if !args.file.is_empty() {
        of_files(&args, context).await?
    } else {
        args.jobs.iter().map(|job| job.id(&args.project)).collect::<Result<_, _>>()?
    };
    if asked.is_empty() {
        let of = if args.all { "in this project" } else { "of this file" };
        note(&format!("no job {of} runs"));
        if context.output.is_text() {
            return Ok(Exit::DONE);
        }
    }
    ManualChange::Stop.warn_of_sources(asked.clone(), context).await;
    let StopReply { jobs: changed, follow } = stop(&asked, args.purge, context).await?;
    for job in &changed {
        let name = job_name(&job.project, &job.job);
        job.warnings.iter().for_each(|text| warn(&format!("job {name}: {text}")));
    }
    context.output.value(&changed, || {
        let lines: Vec<_> = changed
            .iter()
            .map(|job| {
                let name = job_name(&job.project, &job.job);
                match (job.changed, args.purge) {
                    (true, true) => format!("{name} is stopping and will be purged"),
                    (true, false) => format!("{name} is stopping"),
                    (false, _) => format!("{name} is already stopped"),
                }
            })
            .collect();
        lines.join("\n")
    })?;
    if !args.wait || changed.is_empty() {
        return Ok(Exit::DONE);
    }
    report::follow(&follow, None, context).await
}

/// Stops jobs, each before those that it depends on.
pub(super) async fn stop(
    ids: &[JobId],
    purge: bool,
    context: &Context,
) -> Result<StopReply, Failure> {
    if let [id] = ids {
        let query = StopJob { project: Some(id.project.to_string()), purge };
        let call = ApiCall::new(Method::DELETE, ["jobs", id.name.as_str()]).query(&query);
        let mut job: JobChanged = context.client.json(call.hint("orch status")).await?;
        return Ok(StopReply { follow: std::mem::take(&mut job.follow), jobs: vec![job] });
    }
    let request = StopRequest { jobs: ids.iter().map(JobId::to_string).collect(), purge };
    // Each job is a log entry of its own.
    let call = ApiCall::new(Method::POST, ["stops"]).without_timeout().json(&request)?;
    context.client.json(call.hint("orch status")).await
}

/// The jobs of files that are not stopped, or all to purge; of Compose files, those of all profiles.
async fn of_files(args: &StopArgs, context: &Context) -> Result<Vec<JobId>, Failure> {
    let flags = ComposeFlags { files: args.file_flags.clone(), ..ComposeFlags::all() };
    let JobFiles { files, application, .. } = read_all(&args.file, &args.project, &flags)?;
    let mut named: BTreeSet<JobId> = BTreeSet::new();
    named.extend(files.iter().flat_map(|file| &file.jobs).map(JobSpec::id));
    if let Some(Application { project, names, .. }) = application {
        named.extend(names.into_iter().map(|name| JobId { project: project.clone(), name }));
    }
    let projects: BTreeSet<&ProjectName> = named.iter().map(|id| &id.project).collect();
    let mut found = Vec::new();
    for project in projects {
        let rows = jobs_in(project, |_| true, context).await?;
        let rows = rows.into_iter().filter(|(_, now)| *now != JobActivity::Ended || args.purge);
        found.extend(rows.map(|(id, _)| id).filter(|id| named.contains(id)));
    }
    Ok(found)
}

/// The jobs of a project that are not stopped.
pub(super) async fn running_in(
    project: &ProjectName,
    context: &Context,
) -> Result<Vec<JobId>, Failure> {
    let rows = jobs_in(project, |_| true, context).await?;
    Ok(rows.into_iter().filter(|(_, now)| *now != JobActivity::Ended).map(|(id, _)| id).collect())
}

/// Whether a job runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobActivity {
    Running,
    Stopping,
    Ended,
}

/// Whether a job has a job file; a Mesos framework has none.
pub(super) fn has_job_file(row: &JobRow) -> bool {
    row.r#type != "framework"
}

/// The `wanted` jobs of a project, and whether they run.
pub(super) async fn jobs_in(
    project: &ProjectName,
    wanted: fn(&JobRow) -> bool,
    context: &Context,
) -> Result<Vec<(JobId, JobActivity)>, Failure> {
    let query = ListJobs {
        project: Some(project.to_string()),
        consistency: context.consistency,
        ..ListJobs::default()
    };
    let rows: Vec<JobRow> = context.client.list(ApiCall::get(["jobs"]).query(&query)).await?;
    let now = |row: &JobRow| match row.state {
        JobState::Stopped | JobState::Complete => JobActivity::Ended,
        JobState::Stopping => JobActivity::Stopping,
        // The replicas of a failed service are started again.
        JobState::Failed if row.r#type == "batch" => JobActivity::Ended,
        _ => JobActivity::Running,
    };
    let id = |row: JobRow| {
        let name =
            row.job.parse().map_err(|error| Failure::failed(format!("{}: {error}", row.job)));
        Ok((JobId { project: project.clone(), name: name? }, now(&row)))
    };
    rows.into_iter().filter(wanted).map(id).collect()
}
