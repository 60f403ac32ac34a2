//! Refuses a command that would reach another project than the user may have meant, or would take
//! the variables of one project into another.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::JobFile;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, command_with};
use crate::common::target::{ProjectFlag, ProjectOrigin};
use crate::jobfile::compose::Application;
use crate::jobs::stop::{has_job_file, jobs_in};
use crate::model::name::{JobId, JobName, ProjectName};

/// The Compose files of a command.
pub(super) struct ComposeTarget<'c> {
    /// The name of the first.
    pub(super) name: &'c str,
    pub(super) application: &'c Application,
    /// The `.env` that it reads because no other file was chosen.
    pub(super) dot_env: Option<PathBuf>,
}

impl ComposeTarget<'_> {
    /// Its `.env` and the project that this is for, if that is not `project`.
    fn foreign_dot_env(&self, project: &ProjectName) -> Option<(&PathBuf, &str)> {
        let own = Some(self.application.own_project.name.as_str());
        self.dot_env.as_ref().zip(own.filter(|own| !own.is_empty() && *own != project.as_str()))
    }

    /// The flag that it needs to run in `project`; it names `.env.PROJECT` if that exists.
    fn env_flag(&self, project: &ProjectName) -> Vec<String> {
        let Some((dot_env, named)) = self.foreign_dot_env(project) else { return Vec::new() };
        let short = project.as_str().strip_prefix(&format!("{named}-"));
        let names = std::iter::once(project.as_str()).chain(short);
        let own = names.map(|name| dot_env.with_added_extension(name)).find(|path| path.is_file());
        vec!["--env-file".to_owned(), own.as_ref().unwrap_or(dot_env).display().to_string()]
    }
}

fn project_flag(project: &ProjectName) -> Vec<String> {
    vec!["-p".to_owned(), project.to_string()]
}

/// Refuses files whose project contradicts `--project`, `ORCH_PROJECT` or the context: it is unclear
/// which one is meant. `files` are the job files, and `named` the projects that they name.
pub(super) fn check_project(
    files: &[JobFile],
    named: &[ProjectName],
    compose: Option<&ComposeTarget<'_>>,
    flag: &ProjectFlag,
    several_projects: bool,
) -> Result<(), Failure> {
    let Some((chosen, origin)) = flag.chosen() else { return Ok(()) };
    // Each project with its first file.
    let mut projects = BTreeMap::new();
    let jobs = files.iter().flat_map(|file| file.jobs.iter().map(move |job| (job, &file.name)));
    for (job, name) in jobs {
        projects.entry(&job.project).or_insert(name.as_str());
    }
    let is_movable = projects.keys().all(|project| *project == chosen);
    if let Some(compose) = compose {
        projects.entry(&compose.application.project).or_insert(compose.name);
    }
    let Some((own, name)) = projects.iter().find(|(project, _)| **project != chosen) else {
        return Ok(());
    };
    let source = match origin {
        ProjectOrigin::Flag => {
            let what = format!("{name}: project: {own} conflicts with --project {chosen}");
            return Err(Failure::usage(format!("{what}; nothing was changed"))
                .hint("remove one of the two"));
        }
        ProjectOrigin::Variable => "ORCH_PROJECT",
        ProjectOrigin::Context => "the context's project",
    };
    let failure = Failure::usage(format!(
        "{name} is for project {own}, but {source} is {chosen}; nothing was changed"
    ));
    // Jobs that name no project have the chosen one, and follow the flag.
    let of_compose = compose.map(|compose| &compose.application.project);
    let is_single = named.iter().chain(of_compose).all(|project| project == *own);
    if several_projects && !is_single {
        return Ok(());
    }
    let flags_for = |project: &ProjectName| {
        let env_flag = compose.map(|compose| compose.env_flag(project));
        [project_flag(project), env_flag.unwrap_or_default()].concat()
    };
    let as_written = if is_single { flags_for(own) } else { vec!["--several-projects".to_owned()] };
    if !is_movable {
        return Err(failure.hint(command_with(&as_written)));
    }
    Err(failure
        .details(format!("  for project {own}: {}", command_with(&as_written)))
        .hint(command_with(&flags_for(chosen))))
}

/// The refusal of a `.env` beside files without a name, which holds if the project of their
/// directory has one of their services. The directory of a checkout in CI is no project.
#[derive(Debug)]
pub(crate) struct DotEnvRefusal {
    services: Vec<JobId>,
    failure: Failure,
}

impl DotEnvRefusal {
    pub(crate) async fn check(self, context: &Context) -> Result<(), Failure> {
        let Some(project) = self.services.first().map(|id| &id.project) else { return Ok(()) };
        let jobs = match jobs_in(project, has_job_file, context).await {
            // A token of one project, as CI has, can't tell whether another one exists.
            Err(failure) if failure.is_denied || failure.exit == Exit::NOT_FOUND => return Ok(()),
            jobs => jobs?,
        };
        let is_deployed = jobs.iter().any(|(id, _)| self.services.contains(id));
        if is_deployed { Err(self.failure) } else { Ok(()) }
    }
}

/// Refuses to run an application in another project than its own with the `.env` of that one.
pub(super) fn check_dot_env(
    compose: &ComposeTarget<'_>,
    flag: &ProjectFlag,
) -> Result<Option<DotEnvRefusal>, Failure> {
    let Application { project, own_project, names, .. } = compose.application;
    let Some((dot_env, named)) = compose.foreign_dot_env(project) else { return Ok(None) };
    let mut flags = compose.env_flag(project);
    // `COMPOSE_PROJECT_NAME` may have been set for the refused command alone.
    if !matches!(flag.chosen(), Some((_, ProjectOrigin::Flag))) {
        flags.extend(project_flag(project));
    }
    let failure = Failure::usage(format!(
        "{} is for project {named}, and so is {}; choose the variables for {project} with \
         --env-file, where .env gives it those of {named}",
        compose.name,
        dot_env.display()
    ))
    .hint(command_with(&flags));
    if own_project.is_named {
        return Err(failure);
    }
    Ok(named.parse().ok().map(|own: ProjectName| {
        let id = |name: &JobName| JobId { project: own.clone(), name: name.clone() };
        DotEnvRefusal { services: names.iter().map(id).collect(), failure }
    }))
}
