//! `orch run`: submits job files and waits until the jobs are up.

mod changes;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::compose::{
    ComposeFlags, check_network_names, checkout_of, guard_files, guard_new_files, note_unbuilt,
    orphans, prepare, print_differences, print_project,
};
use super::job_file::{JobFile, JobFiles, read_all, read_for_cluster};
use super::lost_variables::confirm_lost_variables;
use super::submit::{Attachments, Submission};
use crate::common::confirm::with_consent;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::job_status::{exists, fetch};
use crate::common::output::format::{job_name, printable};
use crate::common::output::{note, yaml};
use crate::common::target::ProjectFlag;
use crate::common::verbs::check_new;
use crate::deployments::manual_change::ManualChange;
use crate::deployments::migration_output::MigrationOutput;
use crate::deployments::progress;
use crate::deployments::release::summary::note_unfinished;
use crate::deployments::report::Report;
use crate::jobfile::writer;
use crate::model::jobs::dependency::topological_ranks;
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::model::values::expression::LongNumbers;
use crate::runs::{self, NameValue};
use crate::view::deployments::progress::Progress;
use crate::view::jobs::follow::Follow;
use crate::view::jobs::job::SubmittedJob;

/// Flags of `orch run`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch run web.yaml                start or update a job and wait until it is up
  orch run web.yaml db.yaml        several jobs are one release, accepted whole or not at all
  orch run a.yaml --atomic=false   leave a failed release as it is, instead of undoing it
  generate | orch run - --detach   from standard input, without waiting
  orch run compose.yaml            the services of a Compose file; see orch help compose
  orch run --build --only app      build and run one service of the Compose file here
  orch run release.yaml -i tag=1.4 start a run of a workflow, and follow it
  orch run release.yaml --no-start store the workflow without starting a run
For a service, orch run waits until all replicas are updated and ready, or until its canaries are
ready and have to be promoted by hand; if the deployment fails, it prints the reason with the end of
the output, and exits with code 1. For a batch job, it waits until the job is complete. A workflow
with a trigger, or one that another workflow in the files starts, is only stored; any other gets a
run, which is followed until it ends. Ctrl-C stops waiting, not the job.")]
pub(crate) struct RunArgs {
    /// Job files or Compose files; - is standard input [default: the Compose file of this directory]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The same as FILE; repeat for more
    #[arg(long, short, value_name = "FILE", conflicts_with = "files")]
    file: Vec<PathBuf>,
    #[command(flatten)]
    project: ProjectFlag,
    #[command(flatten)]
    compose: ComposeFlags,
    /// Compose files: build all images with the local docker first, and push them to the cluster
    /// [default: only those that the cluster lacks]
    #[arg(long, conflicts_with = "dry_run")]
    build: bool,
    /// Compose files: stop the services that are not in them any more, once the others are up
    #[arg(long)]
    remove_orphans: bool,
    /// Undo the whole release if one of its jobs fails, and refuse one that can't be undone; false:
    /// undo nothing [default: undo it where that is possible]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        conflicts_with_all = ["dry_run", "if_version"])]
    atomic: Option<bool>,
    /// Print the job files, with values of variables and files, without asking the cluster
    #[arg(long, conflicts_with_all = ["detach", "timeout", "if_version", "remove_orphans"])]
    dry_run: bool,
    /// Resolve image names again, at their registry, and update the jobs whose image has changed
    #[arg(long, conflicts_with = "dry_run")]
    pull: bool,
    /// A value for an input of the workflow that is started; repeat for more
    #[arg(long = "input", short = 'i', value_name = "NAME=VALUE")]
    inputs: Vec<NameValue>,
    /// Run the cached steps of the workflow too
    #[arg(long, conflicts_with = "dry_run")]
    no_cache: bool,
    /// Store workflows without starting a run; their triggers still apply
    #[arg(long, conflicts_with_all = ["inputs", "no_cache"])]
    no_start: bool,
    /// Don't wait until the jobs are up
    #[arg(long, short)]
    detach: bool,
    /// Stop waiting after this time, for example 5m; the jobs continue
    #[arg(long, value_name = "DURATION", conflicts_with = "detach")]
    timeout: Option<Millis>,
    /// Submit only if this is the job's current version; 0: only if the job does not exist
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    /// Accept that a job starts without the data of a volume
    #[arg(long)]
    accept_empty: bool,
    /// Accept that a job loses the value of a variable whose source is missing
    #[arg(long, short)]
    yes: bool,
}

/// The result of a job, for programs.
#[derive(Debug, Serialize)]
struct SubmitResult {
    #[serde(flatten)]
    submitted: SubmittedJob,
    /// `submitted` with `--detach`, else `up`, `needs_promotion`, `failed` or `waiting`; for a workflow
    /// `scheduled`, `stored`, or the state of its run.
    outcome: String,
    /// The run that was started.
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<u32>,
    /// The number of the release in the job's project.
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<u64>,
}

impl SubmitResult {
    fn new(submitted: SubmittedJob, outcome: &str) -> Self {
        Self { submitted, outcome: outcome.to_owned(), run: None, release: None }
    }
}

pub(crate) async fn run(args: RunArgs, context: &Context) -> Outcome {
    let compose = ComposeFlags { build: args.build, ..args.compose.clone() };
    let paths = if args.file.is_empty() { &args.files } else { &args.file };
    if args.dry_run {
        let JobFiles { mut files, application, .. } = read_all(paths, &args.project, &compose)?;
        application.iter().for_each(print_differences);
        guard_new_files(&mut files, application.as_ref());
        return print_files(&files, context);
    }
    let JobFiles { mut files, application, missing, dot_env_refusal, targets, first } =
        read_for_cluster(paths, &args.project, &compose, context).await?;
    if let Some(refusal) = dot_env_refusal {
        refusal.check(context).await?;
    }
    if let Some(application) = &application {
        print_project(application);
        check_network_names(application, context).await?;
    }
    for id in files.iter().flat_map(|file| &file.jobs).map(JobSpec::id) {
        check_new(format!("job {id}"), exists(&id, context), context).await?;
    }
    guard_files(&mut files, application.as_ref(), context).await?;
    let order = topological_ranks(files.iter().flat_map(|file| &file.jobs));
    files
        .sort_by_key(|file| file.jobs.iter().filter_map(|job| order.get(&job.id())).max().copied());
    let started = workflows_to_start(&files, &args)?;
    let specs = Vec::from_iter(files.iter().flat_map(|file| &file.jobs));
    let is_release = application.is_some() || specs.len() > 1 || args.atomic == Some(true);
    let (commit, removes, ()) = tokio::join!(
        async { if is_release { checkout_of(&first).await } else { None } },
        orphans(application.as_ref(), &files, args.remove_orphans, context),
        ManualChange::Update.warn_of_sources(specs.iter().map(|job| job.id()).collect(), context),
    );
    let removes = removes?;
    if !args.yes {
        confirm_lost_variables(&files, &missing, context).await?;
    }
    let attachments = match &application {
        Some(application) => prepare(application, &files, &targets, context).await?,
        None => Attachments::default(),
    };
    let submission = Submission {
        files: &files,
        project: &args.project,
        removes: &removes,
        atomic: args.atomic.or_else(|| application.as_ref()?.atomic),
        commit: commit.as_ref(),
        pull: args.pull,
        if_version: args.if_version,
        accept_empty: args.accept_empty,
        attachments: &attachments,
    };
    let send = async |accept_empty| {
        Submission { accept_empty, ..submission }.send_stopping(args.timeout, context).await
    };
    let (reply, _) = with_consent(args.accept_empty, send, context).await?;
    let warned = changes::print(&reply);
    let mut rows = Vec::new();
    // Workflows are never up: they have runs.
    let mut flows = Vec::new();
    for job in reply.jobs {
        let id = id_of(&job)?;
        match specs.iter().find(|spec| spec.id() == id).and_then(|spec| spec.workflow.clone()) {
            Some(workflow) => flows.push((job, id, workflow)),
            None => rows.push(SubmitResult::new(job, "submitted")),
        }
    }
    let mut outcome = Exit::DONE;
    let mut is_undone = false;
    if args.detach {
        if reply.stopped.is_empty() {
            removes.iter().for_each(|id| note(&format!("{id} stops once the other jobs are up")));
        }
        reply.releases.iter().for_each(|one| note_unfinished(&one.project, one.number));
    } else if !rows.is_empty() || !reply.follow.is_empty() {
        let report = Report { warned, ..Report::default() };
        let progress;
        (outcome, progress) =
            wait(&reply.follow, &specs, &mut rows, report, &args, context).await?;
        is_undone = progress.releases.iter().any(|one| one.release.undoing || one.undo.is_some());
        for id in reply.left_undone.iter().map(|id| printable(id)) {
            note(&format!(
                "  {id} still runs, although an earlier release was to remove it; to stop it: orch \
                 stop {id}"
            ));
        }
    }
    for (job, id, workflow) in flows {
        // A run would be one of the earlier definition.
        let (row, exit) = if is_undone {
            (SubmitResult::new(job, "failed"), Exit::FAILED)
        } else if started.contains(&id) {
            start(job, &id, &args, context).await?
        } else if workflow.triggers.is_empty() {
            if context.output.is_text() && !args.detach {
                context.output.text(&format!("{id} version {} is stored", job.version))?;
                note(&format!("  to start it: orch runs start {id}"));
            }
            (SubmitResult::new(job, "stored"), Exit::DONE)
        } else {
            (scheduled(job, &id, context).await?, Exit::DONE)
        };
        if exit != Exit::DONE {
            outcome = exit;
        }
        rows.push(row);
    }
    for row in &mut rows {
        let own = reply.releases.iter().find(|release| release.project == row.submitted.project);
        row.release = own.map(|release| release.number);
    }
    if args.detach || !context.output.is_text() {
        print(&rows, context)?;
    }
    if let (Some(application), Exit::DONE) = (&application, outcome) {
        let submitted = Vec::from_iter(rows.into_iter().map(|row| row.submitted));
        note_unbuilt(application, &targets, &submitted);
    }
    Ok(outcome)
}

/// Waits with the output of the migrations, prints the result, and gives the `rows` their outcomes.
async fn wait(
    follow: &Follow,
    specs: &[&JobSpec],
    rows: &mut [SubmitResult],
    mut report: Report,
    args: &RunArgs,
    context: &Context,
) -> Result<(Exit, Progress), Failure> {
    let name_of = |row: &SubmitResult| job_name(&row.submitted.project, &row.submitted.job);
    let unchanged = rows.iter().filter(|row| !row.submitted.changed && !row.submitted.restarted);
    report.unchanged = unchanged.map(name_of).collect();
    let changed = rows.iter().map(|row| &row.submitted).filter(|job| job.changed);
    let mut output = MigrationOutput::of(specs, changed);
    let waited = output.show_during(progress::wait(follow, args.timeout, context), context).await?;
    report.streamed = output.shown_jobs();
    let exit = report.print(&waited, context).await?;
    let is_undone = waited.progress.releases.iter().any(|one| one.undo.is_some());
    for row in rows {
        let name = name_of(row);
        let Some(job) = waited.progress.jobs.iter().find(|job| job.job == name) else { continue };
        job.outcome.as_str().clone_into(&mut row.outcome);
        let warnings = &mut row.submitted.warnings;
        let new = Vec::from_iter(job.warnings.iter().filter(|it| !warnings.contains(it)).cloned());
        warnings.extend(new);
        if !row.submitted.changed && !is_undone && !job.failures.is_empty() {
            note(&format!("  the job file is unchanged; retry with: orch restart {name}"));
        }
    }
    Ok((exit, waited.progress))
}

/// The workflows that get a run. Checks their inputs: a run that can't start is no reason to change
/// jobs.
fn workflows_to_start(files: &[JobFile], args: &RunArgs) -> Result<Vec<JobId>, Failure> {
    let jobs = files.iter().flat_map(|file| &file.jobs);
    let all: Vec<_> = jobs.filter_map(|job| Some((job, job.workflow.as_ref()?))).collect();
    let is_called = |job: &JobSpec| {
        all.iter().any(|(other, workflow)| {
            other.project == job.project && other.name != job.name && workflow.starts(&job.name)
        })
    };
    let started: Vec<_> = all
        .iter()
        .filter(|(job, workflow)| !args.no_start && workflow.triggers.is_empty() && !is_called(job))
        // A job of Chronos without a trigger is disabled, or runs on demand.
        .filter(|(job, _)| !job.labels.contains_key(crate::cron::definition::LABEL))
        .collect();
    if !args.inputs.is_empty() && started.len() != 1 && all.len() != 1 {
        return Err(Failure::usage(
            "--input needs one workflow in the files that is started; use --no-start, then orch \
             runs start JOB --input NAME=VALUE",
        ));
    }
    if args.no_cache && started.is_empty() {
        return Err(Failure::usage(
            "--no-cache needs a workflow without a trigger; use orch runs start JOB --no-cache",
        ));
    }
    for (_, workflow) in &started {
        workflow
            .fill_inputs(runs::expression_values(&args.inputs), LongNumbers::Exact)
            .map_err(|why| Failure::new(Exit::REFUSED, format!("{why}; nothing was changed")))?;
    }
    Ok(started.iter().map(|(job, _)| job.id()).collect())
}

/// Starts a run of a workflow, and follows it unless `--detach` is set.
async fn start(
    job: SubmittedJob,
    id: &JobId,
    args: &RunArgs,
    context: &Context,
) -> Result<(SubmitResult, Exit), Failure> {
    let run = runs::start(id, args.inputs.clone(), args.no_cache, context).await?.run;
    let row = |state: &str| SubmitResult { run: Some(run), ..SubmitResult::new(job, state) };
    if args.detach {
        return Ok((row("submitted"), Exit::DONE));
    }
    let end = runs::wait_for_end(id, run, context);
    let status = match args.timeout {
        Some(limit) => match tokio::time::timeout(limit.as_duration(), end).await {
            Ok(status) => status?,
            Err(_) => {
                note(&format!("{id}.{run} has not ended in {limit}; it continues"));
                return Ok((row("waiting"), Exit::FAILED));
            }
        },
        None => end.await?,
    };
    let Some(status) = status else { return Ok((row("waiting"), Exit::INTERRUPTED)) };
    if context.output.is_text() {
        let output = context.output.at(context.clock.now());
        output.text(&runs::describe(&status, &output))?;
    }
    Ok((row(status.row.state.as_str()), runs::exit_of(&status)))
}

/// Prints the trigger that a workflow waits for.
async fn scheduled(
    job: SubmittedJob,
    id: &JobId,
    context: &Context,
) -> Result<SubmitResult, Failure> {
    if context.output.is_text() {
        let status = fetch(id, context).await?;
        context.output.text(&printable(&status.sentence))?;
        note(&format!("  to start it now: orch runs start {id}"));
    }
    Ok(SubmitResult::new(job, "scheduled"))
}

fn print_files(files: &[JobFile], context: &Context) -> Outcome {
    let jobs: Vec<_> = files.iter().flat_map(|file| &file.jobs).map(writer::with_secrets).collect();
    let texts = jobs.iter().map(|file| yaml(file)).collect::<Result<Vec<_>, _>>()?;
    context.output.value(&jobs, || texts.join("---\n"))?;
    Ok(Exit::DONE)
}

fn print(rows: &[SubmitResult], context: &Context) -> Outcome {
    context.output.value(&rows, || {
        let lines: Vec<_> = rows
            .iter()
            .map(|SubmitResult { submitted: job, run, .. }| {
                let status = if job.changed { "submitted" } else { "is unchanged" };
                let name = job_name(&job.project, &job.job);
                let run = run.map_or_else(String::new, |run| format!("; started {name}.{run}"));
                format!("{name} version {} {status}{run}", job.version)
            })
            .collect();
        lines.join("\n")
    })?;
    Ok(Exit::DONE)
}

fn id_of(job: &SubmittedJob) -> Result<JobId, Failure> {
    let wrong =
        |_| Failure::failed(format!("the server returned an invalid job name: {:?}", job.job));
    Ok(JobId {
        project: job.project.parse().map_err(wrong)?,
        name: job.job.parse().map_err(wrong)?,
    })
}
