//! Finds the variables of a job that lack their value, or a part of it, because its source is missing
//! where the file is read. Only the caller can tell whether a running job would lose anything.

use std::collections::{BTreeMap, BTreeSet};

use crate::env_file::UnsetVariable;
use crate::model::job::JobSpec;
use crate::reader::Diagnostics;

/// What a job lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingValues {
    /// Its variables that are empty, incomplete or left out, since they refer to one that is not set.
    pub variables: BTreeSet<String>,
    /// An optional `env_file` of it that does not exist, and may have had any variable.
    pub file: Option<String>,
}

/// Collects what is missing while files are read.
#[derive(Debug, Default)]
pub(crate) struct MissingTracker {
    /// The incomplete values by their variable. They are filled in before their jobs are known.
    incomplete: BTreeMap<String, BTreeSet<String>>,
    /// Of the job that is being read.
    pub(crate) current: MissingValues,
}

impl MissingTracker {
    pub(crate) fn add(&mut self, name: &str, value: &str) {
        self.incomplete.entry(name.to_owned()).or_default().insert(value.to_owned());
    }

    /// Adds the incomplete values of a file of variables.
    pub(crate) fn add_file(&mut self, unset: &[UnsetVariable]) {
        for variable in unset {
            if let UnsetVariable::Incomplete(name, value) = variable {
                self.add(name, value);
            }
        }
    }

    pub(crate) fn is_incomplete(&self, name: &str, value: &str) -> bool {
        self.incomplete.get(name).is_some_and(|values| values.contains(value))
    }
}

/// Tells the loader what the job lacks that was just read.
pub(crate) fn report_job(job: &JobSpec, report: &mut Diagnostics) {
    let mut missing = std::mem::take(&mut report.missing.current);
    for (name, value) in job.all_tasks().flat_map(|task| &task.environment) {
        if report.missing.is_incomplete(name, value) {
            missing.variables.insert(name.clone());
        }
    }
    if let Some(loader) = &report.loader
        && missing != MissingValues::default()
    {
        loader.report_missing(job.id(), missing);
    }
}
