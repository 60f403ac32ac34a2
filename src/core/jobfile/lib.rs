//! Parses job files: YAML, JSON or TOML into validated jobs, or a list of all their problems.
//!
//! A typed deserializer would stop at the first mistake. So a file is parsed into a tree whose
//! values carry their position (`yaml`, `toml`, `tree`), which `job` and `task` then read with
//! `reader`: it records each problem and continues. Never reads a file or an environment variable
//! itself; the files of `env_file` come from a [`FileLoader`]. Start at [`read`]; the valid keys
//! are in `keys`. `compose` reads Compose files, and `writer` writes a job as a job file.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use orch_model::{self as model, limits};

mod alerts;
pub mod compose;
mod jobs;
mod keys;
pub mod values;
mod policy;
mod runs;
pub mod sources;
mod syntax;
mod tasks;
#[cfg(test)]
mod tests;
mod topics;
mod variables;
pub mod writer;

pub use alerts::{RuleCheck, RulePart, read_rules};
pub use keys::classes::{CLASSES, KeyClass};
pub use keys::{KNOWN as KNOWN_KEYS, Key};
pub use policy::read_policies;
pub use syntax::format::Format;
pub use syntax::json::read_value;
pub use variables::loader::{FileListing, FileLoader};
pub use variables::missing::MissingValues;
pub use variables::references::warnings;

use crate::model::jobs::job::JobSpec;
use crate::model::name::ProjectName;
use crate::model::values::problem::Problem;
use crate::syntax::documents::{documents, items};
use crate::syntax::reader::Diagnostics;

/// Reads the jobs of a file in order; at least one.
///
/// # Errors
/// All problems, in the order of the lines.
pub fn read(text: &str, format: Format) -> Result<Vec<JobSpec>, Vec<Problem>> {
    read_in(text, format, &ProjectName::default())
}

/// Like [`read`]; jobs without a project belong to `project`.
pub fn read_in(
    text: &str,
    format: Format,
    project: &ProjectName,
) -> Result<Vec<JobSpec>, Vec<Problem>> {
    let mut report = Diagnostics::default();
    let jobs = jobs::list::jobs(text, format, project, jobs::job::read, &mut report);
    report.explain_spaces(0, text);
    report.finish().map_or(Ok(jobs), Err)
}

/// Like [`read_in`], for a file that a user submits, with a loader for the files that it refers to.
/// It refuses mistakes that a stored job may have.
pub fn read_with_loader(
    loader: Option<Box<dyn FileLoader>>,
    text: &str,
    format: Format,
    project: &ProjectName,
) -> Result<Vec<JobSpec>, Vec<Problem>> {
    let mut report = loader.map(Diagnostics::with_loader).unwrap_or_default();
    let jobs = jobs::list::jobs(text, format, project, jobs::list::read_submitted, &mut report);
    report.explain_spaces(0, text);
    report.finish().map_or(Ok(jobs), Err)
}

/// Like [`read_with_loader`], for the JSON in a release. Encoding makes the files in it longer than
/// the user's, so that only the request limits its size.
pub fn read_translated(text: &str, project: &ProjectName) -> Result<Vec<JobSpec>, Vec<Problem>> {
    let mut report = Diagnostics::default();
    report.has_encoded_files = true;
    let jobs =
        jobs::list::jobs(text, Format::Json, project, jobs::list::read_submitted, &mut report);
    report.finish().map_or(Ok(jobs), Err)
}

/// The projects that the jobs of a file name themselves.
pub fn named_projects(text: &str, format: Format) -> Vec<ProjectName> {
    let documents = documents(text, format, &mut Diagnostics::default());
    items(&documents).filter_map(|node| node.get("project")?.as_str()?.parse().ok()).collect()
}
