//! Reads Compose files: each service becomes a job of one project.
//!
//! `load` makes one tree of all files: variables, includes, extensions, merging. `service` writes each
//! service as a job file in that tree, which is then read as any other job file is, so that a
//! problem has its place in the user's own file. What becomes of each key is in `keys`. Start at
//! [`read`].

mod application;
mod build;
mod canonical;
mod command;
mod defaults;
mod deploy;
mod environment;
mod files;
pub mod keys;
mod load;
mod merge;
mod network;
mod ports;
mod project;
mod restart;
mod selection;
mod service;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use build::Build;
pub use files::{dot_env, is_compose};
pub use service::LABEL;

use self::application::application;
use self::load::Loader;
use super::machine::{Defaults, Machine};
use super::reader::Report;
use super::tree::Place;
use crate::model::job::JobSpec;
use crate::model::name::{JobName, ProjectName};
use crate::model::problem::Problem;
use crate::model::secret::SecretName;

/// A file with its name in messages.
#[derive(Debug, Clone)]
pub struct File {
    /// As the user named it.
    pub name: String,
    /// Its text.
    pub text: String,
}

/// What the user chose beside the files.
#[derive(Debug, Clone, Default)]
pub struct Choice {
    /// The project [default: as Compose names it].
    pub project: Option<ProjectName>,
    /// The active profiles; `*` is all.
    pub profiles: Vec<String>,
    /// The services to run, with those that they depend on [default: all].
    pub only: Vec<String>,
    /// Whether images are built.
    pub build: bool,
    /// Variables that take precedence over the `.env` beside the first file.
    pub variables: BTreeMap<String, String>,
}

/// The jobs of all services.
#[derive(Debug, Clone)]
pub struct Application {
    /// Their project.
    pub project: ProjectName,
    /// Those of active profiles, in the order of the files.
    pub jobs: Vec<JobSpec>,
    /// The names of all, also of other profiles.
    pub names: BTreeSet<JobName>,
    /// What differs from Compose or has no effect, each in a line.
    pub notes: Vec<String>,
    /// The secrets of its services whose values are on this machine.
    pub secrets: BTreeMap<SecretName, SecretValue>,
    /// The images to build first.
    pub builds: Vec<Build>,
    /// The images that only a build provides, if none is asked for.
    pub unbuilt: Vec<String>,
}

/// The value of a secret, on its way to the cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue(pub Vec<u8>);

impl std::fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretValue")
    }
}

/// Why the files can't be used.
#[derive(Debug, Clone)]
pub struct Refused {
    /// All problems; each has the number of its file.
    pub problems: Vec<Problem>,
    /// All files that were read.
    pub files: Vec<File>,
}

/// A name in the form that names of jobs have: `My_db` is `my-db`.
pub fn plain(name: &str) -> String {
    let name = name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_owned()
}

/// Reads the files of an application, merged in their order, on the machine where they are.
///
/// # Errors
/// All problems.
pub fn read(
    given: Vec<File>,
    machine: Box<dyn Machine>,
    choice: &Choice,
) -> Result<Application, Refused> {
    let mut report = Report::default();
    let (mut machine, problem) = Defaults::around(machine, &choice.variables, &report.budget);
    let named = project::name(&given, choice, &machine, &report.budget);
    machine.set("COMPOSE_PROJECT_NAME", &named);
    report.machine = Some(Box::new(machine));
    report.filled = true;
    if let Some(problem) = problem {
        report.add(Place::default(), ".env", problem);
    }
    let mut loader = Loader::new(&mut report);
    let tree = loader.load(given);
    let files = loader.files;
    let found = tree.and_then(|tree| application(tree, named, choice, &mut report));
    for (i, file) in (0..).zip(&files) {
        report.explain_spaces(i, &file.text);
    }
    match (report.finish(), found) {
        (None, Some(found)) => Ok(found),
        (problems, _) => {
            let mut problems = problems.unwrap_or_default();
            // What follows from a problem, such as an empty variable, is none of its own.
            let place = |problem: &Problem| (problem.file, problem.line, problem.column);
            problems.dedup_by(|next, first| next.line > 0 && place(next) == place(first));
            Err(Refused { problems, files })
        }
    }
}
