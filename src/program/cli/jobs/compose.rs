//! Compose files on the command line: finds the files of an application, and its orphaned services.

mod build;
mod checkout;
mod discovery;
mod host_paths;
pub(crate) mod prepare;
mod send;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::Value;

pub(crate) use self::build::{note_unbuilt, note_unplanned_builds};
pub(crate) use self::checkout::checkout_of;
pub(crate) use self::discovery::discover;
use self::discovery::{DiscoveredFiles, override_of};
pub(crate) use self::host_paths::{guard_files, guard_new_files};
pub(crate) use self::prepare::{check_network_names, prepare};
pub(crate) use self::send::list_files;
use super::job_file::{FileFlags, JobFile, LocalFiles, text_of};
use super::stop::{JobActivity, has_job_file, jobs_in};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::format::{count, printable};
use crate::common::output::{note, warn};
use crate::common::problems::problem_lines;
use crate::common::target::{ProjectFlag, ProjectOrigin};
use crate::jobfile::compose::{
    Application, ClusterFacts, ComposeError, ComposeFile, ComposeOptions, project_of, read,
};
use crate::jobfile::writer::with_secrets;
use crate::jobfile::{FileLoader as _, Format};
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::VolumeSource;
use crate::model::name::JobId;
use crate::view::encoding::problem::FieldProblem;
use crate::view::images::ImageTargets;
use crate::view::query::{ProjectWrite, ReadSpec};
use crate::view::volumes::volume::{ListVolumes, VolumePage};

/// Flags for Compose files.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ComposeFlags {
    #[command(flatten)]
    pub(crate) files: FileFlags,
    /// Compose files: also run the services of this profile; repeat for more, or * for all
    #[arg(
        long = "profile",
        env = "COMPOSE_PROFILES",
        value_name = "PROFILE",
        value_delimiter = ','
    )]
    pub(crate) profiles: Vec<String>,
    /// Compose files: only this service, with those that it depends on; repeat for more
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Compose files: let networks span hosts, so that services can run on different nodes
    /// [default: as the application has it; a new one if it can]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) spread: Option<bool>,
    /// Compose files: send relative paths along, or make them named volumes if they are written to
    /// [default: as the application has it; a new one if no node allows its paths]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) send_files: Option<bool>,
    /// Whether only the names of the jobs are needed, so that no mounted file is read.
    #[arg(skip)]
    pub(crate) names_only: bool,
    /// Set by `orch run --build`.
    #[arg(skip)]
    pub(crate) build: bool,
}

impl ComposeFlags {
    /// For the names of the services of all profiles.
    pub(crate) fn all() -> Self {
        Self { profiles: vec!["*".to_owned()], names_only: true, ..Self::default() }
    }
}

/// The files of an application, before they are translated.
pub(super) struct ComposeInput {
    files: Vec<ComposeFile>,
    local: LocalFiles,
    choice: ComposeOptions,
    names_only: bool,
}

impl ComposeInput {
    /// A single file is merged with the override file beside it.
    pub(super) fn new(
        mut given: Vec<(PathBuf, ComposeFile)>,
        discovered: Option<&DiscoveredFiles>,
        flag: &ProjectFlag,
        flags: &ComposeFlags,
        local: &LocalFiles,
    ) -> Result<Self, Failure> {
        let first = given.first().map(|(path, _)| path.clone()).unwrap_or_default();
        let local = local.in_directory(first.parent().map(Path::to_owned).unwrap_or_default());
        if let ([_], None) = (given.as_slice(), discovered)
            && let Some(beside) = override_of(&first)
        {
            let name = beside.display().to_string();
            let text = text_of(&beside, false, &name)?;
            given.push((beside, ComposeFile { name, text }));
        }
        let choice = ComposeOptions {
            separate: false,
            project: flag.chosen().and_then(|(project, origin)| {
                (origin == ProjectOrigin::Flag).then(|| project.clone())
            }),
            profiles: flags.profiles.clone(),
            only: flags.only.clone(),
            build: flags.build,
            spread: flags.spread,
            send_files: if flags.names_only { Some(false) } else { flags.send_files },
            cluster: None,
            variables: discovered.map(|found| found.variables.clone()).unwrap_or_default(),
            variable_files: variable_files(&local, discovered.is_some()),
        };
        let files = given.into_iter().map(|(_, file)| file).collect();
        Ok(Self { files, local, choice, names_only: flags.names_only })
    }

    /// What the cluster has of the application; nothing if its files name no valid project.
    pub(super) async fn targets(&self, context: &Context) -> Result<ImageTargets, Failure> {
        let Some(project) = project_of(&self.files, Box::new(self.local.clone()), &self.choice)
        else {
            return Ok(ImageTargets::default());
        };
        let query = ProjectWrite { project: Some(project.to_string()) };
        context.client.json(ApiCall::get(["images", "targets"]).query(&query)).await
    }

    pub(super) fn translate(
        self,
        targets: Option<&ImageTargets>,
    ) -> Result<(JobFile, Application), Failure> {
        let Self { files, local, choice, names_only } = self;
        let choice = ComposeOptions { cluster: targets.map(cluster_facts), ..choice };
        let name = files.first().map(|file| file.name.clone()).unwrap_or_default();
        let translate =
            |choice: &ComposeOptions| read(files.clone(), Box::new(local.clone()), choice);
        let mut found = translate(&choice);
        // Some files are valid only if they are spread, for example with one host port for two services.
        if names_only && found.is_err() {
            found = translate(&ComposeOptions { spread: Some(true), ..choice }).or(found);
        }
        let found = found.map_err(|why| to_failure(&why))?;
        if !names_only {
            check_dot_env_mounts(&found, &local)?;
        }
        let text = Value::from_iter(found.jobs.iter().map(with_secrets)).to_string();
        Ok((JobFile { name, text, format: Format::Json, jobs: found.jobs.clone() }, found))
    }
}

fn cluster_facts(targets: &ImageTargets) -> ClusterFacts {
    ClusterFacts {
        sends_files: targets.sends_files,
        is_spread: targets.spread,
        can_spread: targets.can_spread,
        volume_roots: targets.volume_roots.clone(),
        can_push: targets.refusal.is_none(),
        pushed: targets.names.clone(),
        images_in_use: targets.in_use.clone(),
    }
}

/// The files of variables by their contents: `.env`, also if it is replaced, and the chosen ones.
fn variable_files(local: &LocalFiles, is_discovered: bool) -> BTreeMap<Vec<u8>, String> {
    let chosen = local.env_files.files.iter().map(|(path, _)| path.clone());
    let beside = (!local.env_files.is_empty()).then(|| local.directory.join(".env"));
    let paths = chosen.chain(beside).chain(is_discovered.then(|| ".env".into()));
    // A pipe can be read only once.
    let read = paths.filter(|path| path.is_file()).filter_map(|path| {
        let path = std::path::absolute(path).ok()?.display().to_string();
        Some((LocalFiles::default().bytes(&path).ok()??, path))
    });
    read.collect()
}

/// Refuses the mount of a replaced `.env` from the node's disk, where it is not replaced.
fn check_dot_env_mounts(application: &Application, local: &LocalFiles) -> Result<(), Failure> {
    for job in &application.jobs {
        for mount in job.tasks.iter().flat_map(|task| &task.volumes) {
            if let VolumeSource::Path(path) = &mount.source
                && local.is_replaced(path)
            {
                return Err(Failure::failed(printable(&format!(
                    "{} mounts {path} from the node's disk, where {} can't replace it; use \
                     env_file: .env, or --send-files",
                    job.name,
                    local.name_of(path)
                ))));
            }
        }
    }
    Ok(())
}

/// The problems of all files, each beside its line.
fn to_failure(why: &ComposeError) -> Failure {
    let mut details = String::new();
    for (i, file) in why.files.iter().enumerate() {
        let own = why.problems.iter().filter(|problem| usize::from(problem.file) == i);
        let own: Vec<FieldProblem> = own.cloned().map(Into::into).collect();
        details.push_str(&problem_lines(&file.name, Some(&file.text), &own));
    }
    let names: Vec<&str> = why.files.iter().map(|file| file.name.as_str()).collect();
    let name = names.first().copied().unwrap_or("the file");
    let number = count(why.problems.len() as u64, "problem", "problems");
    Failure::new(Exit::FAILED, format!("{name} has {number}; nothing was changed")).details(details)
}

/// Prints the project, and how to select it for later commands.
pub(super) fn print_project(application: &Application) {
    let project = &application.project;
    let services = count(application.jobs.len() as u64, "service", "services");
    let stays = std::env::var("ORCH_PROJECT").is_ok_and(|own| own == project.as_str());
    let how = if stays {
        String::new()
    } else {
        format!("; to stay in it: export ORCH_PROJECT={project}")
    };
    note(&format!("project {project}, {services}{how}"));
}

/// Prints notes on the parts of the files that orch treats differently from Compose.
pub(super) fn print_differences(application: &Application) {
    for line in &application.notes {
        note(&format!("note: {}", printable(line)));
    }
}

/// The services that are no longer in the files, if they are to be removed; otherwise it only names
/// them.
pub(crate) async fn orphans(
    application: Option<&Application>,
    files: &[JobFile],
    remove: bool,
    context: &Context,
) -> Result<Vec<JobId>, Failure> {
    let Some(application) = application else {
        if remove {
            warn("--remove-orphans stops nothing without a Compose file; use: orch stop JOB");
        }
        return Ok(Vec::new());
    };
    let jobs = jobs_in(&application.project, has_job_file, context).await?;
    let has_left = |(id, now): &(JobId, JobActivity)| {
        *now == JobActivity::Running
            && !application.names.contains(&id.name)
            && files.iter().flat_map(|file| &file.jobs).all(|job| job.id() != *id)
    };
    let mut removes = Vec::new();
    for (id, _) in jobs.into_iter().filter(has_left) {
        if !spec_of(&id, context).await?["labels"][COMPOSE_SERVICE_LABEL].is_string() {
            continue;
        }
        if let Err(failure) = warn_of_anonymous_volumes(&id, context).await {
            warn(&format!("can't check whether {id} has anonymous volumes: {}", failure.message));
        }
        if remove {
            removes.push(id);
        } else {
            let name = printable(id.name.as_str());
            note(&format!(
                "{name} still runs, but is not in the file; stop it with --remove-orphans"
            ));
        }
    }
    Ok(removes)
}

/// Names the anonymous volumes of an orphan, since a renamed service starts without them.
async fn warn_of_anonymous_volumes(id: &JobId, context: &Context) -> Result<(), Failure> {
    let project = &id.project;
    let job = id.to_string();
    let mut query = ListVolumes { project: Some(project.to_string()), ..ListVolumes::default() };
    loop {
        let page: VolumePage = context.client.json(ApiCall::get(["volumes"]).query(&query)).await?;
        for row in page.items.iter().filter(|row| row.used_by.contains(&job)) {
            let Some(path) = &row.target else { continue };
            let node = &row.node;
            warn(&format!(
                "{id} keeps its anonymous volume at {path} on {node}, which no service of the file \
                 gets; to copy its files, stop both services, run: orch volume save {} saved.tar.gz \
                 --node {node} --project {project}, and restore that to the new volume in: orch \
                 volume ls",
                row.name
            ));
        }
        if !page.unanswered.is_empty() {
            warn(&format!(
                "{id} may keep anonymous volumes on a node that did not answer; no service of the \
                 file gets those; see: orch volume ls"
            ));
        }
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return Ok(());
        }
    }
}

/// The job file of a job's current version.
pub(super) async fn spec_of(id: &JobId, context: &Context) -> Result<Value, Failure> {
    let query = ReadSpec {
        project: Some(id.project.to_string()),
        version: None,
        consistency: context.consistency,
    };
    let call = ApiCall::get(["jobs", id.name.as_str(), "spec"]).query(&query);
    context.client.json(call).await
}
