//! Reads Compose files: each service becomes a job of one project.
//!
//! `load` makes one tree of all files: variables, includes, extensions, merging. `service` writes
//! each service as a job file in that tree, which is read like any other, so that a problem has its
//! position in the user's own file. `keys` lists how each key is supported. Start at [`read`].
//!
//! May use `syntax`, `values`, `variables` and `tasks`.

mod application;
mod build;
mod differences;
mod extension;
mod files;
pub mod keys;
mod load;
mod network;
mod options;
pub mod pasted;
mod project;
mod secret_value;
mod selection;
mod send;
mod service;
mod spread;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use build::{Build, UnbuiltImage};
pub use files::{DEFAULT_NAMES, OVERRIDES, dot_env, is_compose};
pub use options::{ClusterFacts, ComposeOptions};
pub use project::normalize_name;
pub use secret_value::SecretValue;

use crate::model::configuration::secret::SecretName;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobName, ProjectName};
use crate::model::values::problem::Problem;
use crate::syntax::reader::Diagnostics;
use crate::syntax::tree::Position;
use crate::variables::budget::ExpansionBudget;
use crate::variables::loader::{DotEnvLoader, FileLoader};

/// A file with its name in messages.
#[derive(Debug, Clone)]
pub struct ComposeFile {
    /// As the user named it.
    pub name: String,
    /// Its text.
    pub text: String,
}

/// The jobs of all services.
#[derive(Debug, Clone)]
pub struct Application {
    /// Their project.
    pub project: ProjectName,
    /// The project that the files have if the user chooses none.
    pub own_project: OwnProject,
    /// Those of active profiles, in the order of the files.
    pub jobs: Vec<JobSpec>,
    /// The names of all, also of other profiles.
    pub names: BTreeSet<JobName>,
    /// For each of those: the names that its networks have if the file lists similar ones, such as
    /// `a_b` and `a-b`, in another order; each with the name that it has now.
    pub reordered_networks: BTreeMap<JobName, BTreeMap<String, String>>,
    /// Differences from Compose and settings without effect, a line each.
    pub notes: Vec<String>,
    /// The secrets of its services whose values are on this machine.
    pub secrets: BTreeMap<SecretName, SecretValue>,
    /// The images to build first.
    pub builds: Vec<Build>,
    /// The images of the other services with `build`.
    pub unbuilt: Vec<UnbuiltImage>,
    /// Whether the failure of one service undoes the others, if `x-orch.atomic` says.
    pub atomic: Option<bool>,
}

/// The project of the files themselves.
#[derive(Debug, Clone, Default)]
pub struct OwnProject {
    pub name: String,
    /// Whether the files or their `.env` name it; otherwise it is the name of their directory.
    pub is_named: bool,
}

/// Why the files can't be used.
#[derive(Debug, Clone)]
pub struct ComposeError {
    /// All problems; each has the number of its file.
    pub problems: Vec<Problem>,
    /// All files that were read.
    pub files: Vec<ComposeFile>,
}

/// The project that [`read`] will give the application; none if that will be a problem.
pub fn project_of(
    given: &[ComposeFile],
    file_loader: Box<dyn FileLoader>,
    choice: &ComposeOptions,
) -> Option<ProjectName> {
    let budget = ExpansionBudget::default();
    let (loader, _) = DotEnvLoader::read(file_loader, &choice.variables, &mut Vec::new(), &budget);
    normalize_name(&project::name(given, choice, &loader, &budget)).parse().ok()
}

/// Reads the files of an application, merged in their order, on the machine where they are.
///
/// # Errors
/// All problems.
pub fn read(
    given: Vec<ComposeFile>,
    file_loader: Box<dyn FileLoader>,
    choice: &ComposeOptions,
) -> Result<Application, ComposeError> {
    let mut report = Diagnostics::default();
    let (mut file_loader, problem) =
        DotEnvLoader::load(file_loader, &choice.variables, &mut report);
    let named = project::name(&given, choice, &file_loader, &report.budget);
    let own_project = project::own(&given, &file_loader, &report.budget);
    let dot_env_name = file_loader.name_of(".env");
    file_loader.set("COMPOSE_PROJECT_NAME", &named);
    report.loader = Some(Box::new(file_loader));
    report.is_interpolated = true;
    if let Some((message, kind)) = problem {
        report.add_as(kind, Position::default(), &dot_env_name, message);
    }
    let mut loader = load::ComposeLoader::new(&mut report);
    let tree = loader.load(given);
    let load::ComposeLoader { files, env_files, .. } = loader;
    let found =
        tree.and_then(|tree| application::application(tree, named, env_files, choice, &mut report));
    for (i, file) in (0..).zip(&files) {
        report.explain_spaces(i, &file.text);
    }
    match (report.finish(), found) {
        (None, Some(found)) => Ok(Application { own_project, ..found }),
        (problems, _) => {
            let mut problems = problems.unwrap_or_default();
            // What follows from a problem, such as an empty variable, is none of its own.
            let place = |problem: &Problem| (problem.file, problem.line, problem.column);
            problems.dedup_by(|next, first| next.line > 0 && place(next) == place(first));
            Err(ComposeError { problems, files })
        }
    }
}
