//! Advice on reservations and capacity, and the comparison of projects.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::open_enum::open_enum;
use super::project::Hours;
use super::time::Time;

/// Parameters of a request for advice.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct AdviceQuery {
    /// Only this project.
    pub project: Option<String>,
    /// Only this job.
    pub job: Option<String>,
    /// How far back the measured resource usage of jobs is considered, from 5m to 30d
    /// [default: 8d].
    pub history: Option<String>,
    /// How long a job must have been measured before it gets advice [default: 1d, or the value of
    /// `history` if that is shorter].
    pub min_history: Option<String>,
}

/// Advice on the CPU and memory that jobs should reserve, and on when quotas or the cluster will be
/// full. It is based on measured past usage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AdviceReport {
    /// The result in one sentence.
    pub summary: String,
    /// The findings, ordered by project and job.
    pub advice: Vec<AdviceRow>,
    /// The changes that follow from the advice, one for each job.
    pub changes: Vec<AdvisedChange>,
    /// The money that the advised changes would save in 30 days; negative if they would cost more.
    /// Null if no prices are set in the cluster's variable `orch/prices`.
    pub monthly_saving: Option<f64>,
    /// The unit of money.
    pub currency: String,
    /// The reasons why measurements are missing. While any are missing, the advice does not propose
    /// to lower a reservation.
    pub gaps: Vec<String>,
}

/// One finding of the advice on resources, for example that a task reserves more memory than it
/// uses.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AdviceRow {
    /// The kind of the finding.
    pub kind: AdviceKind,
    /// The project that the finding is about. Null if it is about the whole cluster.
    pub project: Option<String>,
    /// The job that the finding is about. Null if it is about a project's quota or the whole
    /// cluster.
    pub job: Option<String>,
    /// The task that the finding is about. Null if it is not about a single task.
    pub task: Option<String>,
    /// The resource that the finding is about: `cpu`, `memory` or `gpu`.
    pub resource: Option<String>,
    /// The finding as a sentence.
    pub message: String,
    /// The number of days of measurements on which the finding is based. Times without measurements
    /// are not counted.
    pub days: f64,
    /// The current reservation, in cores, bytes or GPUs.
    pub current: Option<f64>,
    /// The recommended reservation, in cores, bytes or GPUs.
    pub recommended: Option<f64>,
    /// The number of 5-minute intervals for which usage was measured.
    pub windows: Option<u64>,
    /// The number of measured 5-minute intervals in which a replica used more than the recommended
    /// reservation.
    pub exceeded: Option<u64>,
    /// The money that following the advice would save in 30 days, over all replicas of the job. For
    /// an idle job, this is what stopping the job would save.
    pub monthly_saving: Option<f64>,
    /// The forecast number of days until the task's memory limit, the project's quota or the
    /// cluster's capacity is reached.
    pub days_left: Option<f64>,
}

open_enum! {
    /// What the advice has found. `too_large`, `too_small`: a task reserves much more, or less,
    /// than it uses. `throttled`: its CPU limit often slows it down. `oom_killed`: it was killed at
    /// its memory limit. `at_limit`: its memory is often close to the limit. `memory_growing`: its
    /// memory will reach the limit. `idle`: a service does almost nothing. `quota_full`,
    /// `cluster_full`: reservations will reach a project's quota or the cluster's capacity.
    /// `too_little_history`: there are too few measurements for advice.
    AdviceKind {
        TooLarge = "too_large",
        TooSmall = "too_small",
        Throttled = "throttled",
        OomKilled = "oom_killed",
        AtLimit = "at_limit",
        MemoryGrowing = "memory_growing",
        Idle = "idle",
        QuotaFull = "quota_full",
        ClusterFull = "cluster_full",
        TooLittleHistory = "too_little_history",
    }
}

/// The advised change of one job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AdvisedChange {
    /// The owning project.
    pub project: String,
    /// The job's name.
    pub job: String,
    /// The request body to send to `PUT /v1/jobs/{name}/resources` to apply the change.
    pub request: ResizeRequest,
}

/// New CPU and memory for tasks of a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResizeRequest {
    /// The version that the job must be at; otherwise the request is refused.
    pub if_version: u64,
    /// The time at which the job must have been created; otherwise the request is refused. This
    /// guards against a job that was deleted and created again, whose version numbers start over.
    pub if_created_at: Option<Time>,
    /// The tasks that change.
    pub tasks: Vec<TaskResize>,
}

/// The new CPU and memory of one task. A value that is absent is not changed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskResize {
    /// The task's name.
    pub task: String,
    /// Reserved thousandths of a core.
    pub cpu_milli: Option<u64>,
    /// The CPU limit, in thousandths of a core.
    pub cpu_limit_milli: Option<u64>,
    /// The reserved memory, in bytes.
    pub memory: Option<u64>,
    /// The memory limit, in bytes.
    pub memory_limit: Option<u64>,
}

/// The time over which projects are compared.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ComparisonQuery {
    /// The number of past days to compare, 1 to 30 [default: 7].
    pub days: Option<u32>,
}

/// A comparison of the resource usage and costs of projects.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ProjectComparison {
    /// The projects, ordered by name.
    pub projects: Vec<ComparedProject>,
    /// The unit of money.
    pub currency: String,
    /// The reasons why measurements are missing.
    pub gaps: Vec<String>,
}

/// Use, waste, cost and trend of a project.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ComparedProject {
    /// The project.
    pub project: String,
    /// The number of days with measurements.
    pub days: f64,
    /// The resources that the project reserved and used over all compared days, and their cost.
    pub total: Hours,
    /// The reserved and used resources and their cost for each 24 hours, oldest first.
    pub daily: Vec<Hours>,
    /// The core hours that were reserved and not used.
    pub core_hours_wasted: f64,
    /// The GiB hours of memory that were reserved and not used.
    pub memory_gib_hours_wasted: f64,
    /// The price of the CPU and memory that were reserved and not used. Null if no prices are set
    /// in the cluster's variable `orch/prices`.
    pub cost_wasted: Option<f64>,
    /// The trend of the project's CPU usage: its change per week, in percent of the mean usage.
    /// Null if fewer than 4 days were measured.
    pub cpu_trend_percent: Option<f64>,
    /// The trend of the project's memory usage: its change per week, in percent of the mean usage.
    /// Null if fewer than 4 days were measured.
    pub memory_trend_percent: Option<f64>,
}
