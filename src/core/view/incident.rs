//! Incidents: what a job remembers of the failures of its tasks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::next_step::NextStep;
use super::time::Time;

/// Failures of a job's tasks without a quiet time between them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IncidentRow {
    /// The owning project.
    pub project: String,
    /// The job's name in it.
    pub job: String,
    /// The first failure.
    pub first_at: Time,
    /// The last failure.
    pub last_at: Time,
    /// Failed exits and starts, and child processes killed for memory.
    pub failures: u32,
    /// Kills for memory among them.
    pub oom_kills: u32,
    /// The job is meant to run, and has not been quiet for long enough.
    pub ongoing: bool,
    /// For example `restarted 14 times in 8 minutes; last: exit code 1`.
    pub summary: String,
    /// The replica number of the last failure.
    pub index: u32,
    /// Its allocation.
    pub allocation: String,
    /// Its node.
    pub node: String,
    /// Its task.
    pub task: String,
    /// Its version of the job.
    pub version: u64,
    /// Its last lines of output; only of the newest incident, in the job's status.
    pub output_tail: String,
    /// The command that shows the output of that time.
    pub next_step: NextStep,
}
