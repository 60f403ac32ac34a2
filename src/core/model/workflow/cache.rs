//! Cached steps: their settings, and why one had to run.

use serde::{Deserialize, Serialize};

use super::{Step, StepAction};
use crate::model::run::RunId;
use crate::model::time::Millis;

/// The `cache` of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepCache {
    /// An older result is not used.
    pub max_age: Millis,
}

impl StepCache {
    /// That of `cache: true`.
    pub const DEFAULT: Self = Self { max_age: Millis::from_secs(30 * 24 * 60 * 60) };
    /// The detail of a run's trigger with which none of its steps uses an earlier result.
    pub const BYPASS: &str = "no_cache";
}

impl Step {
    /// Its `cache`.
    pub fn cache(&self) -> Option<StepCache> {
        match &self.action {
            StepAction::Task(task) => task.cache,
            StepAction::Job(_) | StepAction::Gate(_) | StepAction::Publish(_) => None,
        }
    }
}

/// A part of a cache key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheKeyPart {
    /// The step as it is written.
    Definition,
    /// The values of its expressions.
    Inputs,
    /// What is rendered from variables.
    Variables,
    /// The versions of its secrets.
    Secrets,
    /// The content of the artifacts that it gets.
    Artifacts,
    /// The commit that it checks out.
    Commit,
}

/// Why a cached step runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheMiss {
    /// There is no result to compare with.
    NoResult,
    /// These parts of its key differ from those in an earlier run.
    Changed(RunId, Vec<CacheKeyPart>),
    /// The result of this run is too old.
    Expired(RunId),
    /// The name of an image resolves to another one than in this run.
    ImageChanged(RunId),
    /// The name of an image could not be resolved, with the error.
    ImageUnknown(String),
    /// No server has an intact copy of the artifacts of this run.
    FilesMissing(RunId),
    /// Its incoming artifacts can't be read, or an expression, variable or secret has no value.
    NoKey,
    /// Its run was started with `--no-cache`.
    Bypassed,
    /// A gate or a retry of its run repeats it.
    Repeated,
}
