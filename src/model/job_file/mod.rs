//! Parses job files: YAML, JSON or TOML into validated jobs, or a list of all their problems.
//!
//! A typed deserializer would stop at the first mistake. So a file is parsed into a tree whose
//! values carry their position (`yaml`, `toml`, `tree`), which `job` and `task` then read with
//! `reader`: it records each problem and continues. Never reads a file or an environment variable
//! itself; what `env_file` names comes from a [`Machine`]. Start at [`read`]; the valid keys are in
//! `keys`.

pub mod compose;
mod advice;
mod artifacts;
mod classes;
mod container;
mod dependencies;
mod documents;
mod expose;
mod format;
mod health;
mod history;
mod job;
mod json;
mod keys;
mod machine;
mod networks;
mod options;
mod policy;
mod ports;
mod reader;
mod resources;
mod rules;
mod schedule;
mod secrets;
mod step_checks;
mod steps;
mod task;
mod templates;
mod text;
mod toml;
mod tree;
mod variables;
mod volumes;
mod words;
mod workflow;
mod yaml;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use classes::{CLASSES, Class};
pub use format::Format;
pub use keys::{KNOWN as KNOWN_KEYS, Key};
pub use machine::Machine;
pub use rules::read_policies;
pub use text::decode;
pub use variables::warnings;
pub use words::image_problem;
pub(crate) use words::{is_volume_name, path_problem};

use self::documents::{documents, items};
use self::reader::Report;
use self::tree::{Node, Place};
use super::job::JobSpec;
use super::name::ProjectName;
use super::problem::Problem;
use crate::limits::JOB_FILE_DOCUMENTS_MAX;

/// Reads the jobs of a file in order; at least one.
///
/// # Errors
/// All problems, in the order of the lines.
pub fn read(text: &str, format: Format) -> Result<Vec<JobSpec>, Vec<Problem>> {
    read_in(text, format, &ProjectName::default())
}

/// Like [`read`]; jobs without a project belong to `project`.
///
/// # Errors
/// Like [`read`].
pub fn read_in(
    text: &str,
    format: Format,
    project: &ProjectName,
) -> Result<Vec<JobSpec>, Vec<Problem>> {
    read_with(text, format, project, Report::default())
}

/// Like [`read_in`], on the machine where the file is.
///
/// # Errors
/// Like [`read`].
pub fn read_on(
    machine: Box<dyn Machine>,
    text: &str,
    format: Format,
    project: &ProjectName,
) -> Result<Vec<JobSpec>, Vec<Problem>> {
    read_with(text, format, project, Report::on(machine))
}

fn read_with(
    text: &str,
    format: Format,
    project: &ProjectName,
    mut report: Report,
) -> Result<Vec<JobSpec>, Vec<Problem>> {
    let jobs = jobs(text, format, project, &mut report);
    report.explain_spaces(0, text);
    match report.finish() {
        Some(problems) => Err(problems),
        None => Ok(jobs),
    }
}

fn jobs(text: &str, format: Format, project: &ProjectName, report: &mut Report) -> Vec<JobSpec> {
    let documents = documents(text, format, report);
    let nodes: Vec<&Node> = items(&documents).collect();
    if let Some(node) = nodes.get(JOB_FILE_DOCUMENTS_MAX) {
        let message = format!("more than {JOB_FILE_DOCUMENTS_MAX} jobs; split the file");
        report.add(node.at, "", message);
        return Vec::new();
    }
    if nodes.is_empty() && report.is_empty() {
        report.add(
            Place::START,
            "",
            "the file has no job; set at least job: NAME and image: IMAGE",
        );
    }
    let mut first_places = BTreeMap::new();
    let mut jobs = Vec::new();
    for node in nodes {
        let Some(job) = job::read(node, project, report) else { continue };
        if let Some(line) = first_places.insert(job.id(), node.at.line) {
            let message = format!("{} is already defined in line {line}; rename one", job.id());
            report.add(node.at, "job", message);
        }
        jobs.push(job);
    }
    jobs
}
