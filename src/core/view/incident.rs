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
    /// The job's name in its project.
    pub job: String,
    /// The time of the first failure.
    pub first_at: Time,
    /// The time of the last failure.
    pub last_at: Time,
    /// The number of failed exits and starts, and of child processes killed for memory.
    pub failures: u32,
    /// The number of kills for memory among the failures.
    pub oom_kills: u32,
    /// Whether the job is meant to run, and has not been quiet for long enough.
    pub ongoing: bool,
    /// The incident in one line, for example `restarted 14 times in 8 minutes; last: exit code 1`.
    pub summary: String,
    /// The replica number of the last failure.
    pub index: u32,
    /// The allocation of the last failure.
    pub allocation: String,
    /// The node of the last failure.
    pub node: String,
    /// The task of the last failure.
    pub task: String,
    /// The job's version at the last failure.
    pub version: u64,
    /// The last lines of output of the last failure; only of the newest incident, in the job's
    /// status.
    pub output_tail: String,
    /// The command that shows the output at the time of the last failure.
    pub next_step: NextStep,
}
