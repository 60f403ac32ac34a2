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
    /// How far back the use of jobs counts, 5m to 30d [default: 8d].
    pub history: Option<String>,
    /// The shortest history that advice may rest on [default: 1d, or `history` if that is shorter].
    pub min_history: Option<String>,
}

/// Advice from past use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AdviceReport {
    /// The result in one sentence.
    pub summary: String,
    /// The findings, ordered by project and job.
    pub advice: Vec<AdviceRow>,
    /// The changes that follow from the advice, one for each job.
    pub changes: Vec<AdvisedChange>,
    /// The money that the changes save in 30 days; negative if they cost more; none without prices.
    pub monthly_saving: Option<f64>,
    /// The unit of money.
    pub currency: String,
    /// The reasons why measurements are missing. No reservation is lowered then.
    pub gaps: Vec<String>,
}

/// One finding.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AdviceRow {
    /// The kind of the finding.
    pub kind: AdviceKind,
    /// The project that the finding is about; none for the cluster.
    pub project: Option<String>,
    /// The job that the finding is about; none for a quota or the cluster.
    pub job: Option<String>,
    /// The task that the finding is about; none unless it is about one task.
    pub task: Option<String>,
    /// The resource that the finding is about: `cpu`, `memory` or `gpu`.
    pub resource: Option<String>,
    /// The finding as a sentence.
    pub message: String,
    /// The days of measurements that the finding rests on, without gaps.
    pub days: f64,
    /// The current reservation, in cores, bytes or GPUs.
    pub current: Option<f64>,
    /// The recommended reservation.
    pub recommended: Option<f64>,
    /// The number of measured windows of 5 minutes.
    pub windows: Option<u64>,
    /// The number of measured windows in which a replica used more than the recommended
    /// reservation.
    pub exceeded: Option<u64>,
    /// Money saved in 30 days by all replicas; for an idle job, by stopping it.
    pub monthly_saving: Option<f64>,
    /// Days until the limit, quota or capacity is reached.
    pub days_left: Option<f64>,
}

open_enum! {
    /// What a row of advice has found.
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
    /// The body for `PUT /v1/jobs/{name}/resources`.
    pub request: ResizeRequest,
}

/// New CPU and memory for tasks of a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResizeRequest {
    /// The version that the job must be at; otherwise the request is refused.
    pub if_version: u64,
    /// The time at which the job must have been created; otherwise the request is refused. Versions
    /// begin again after a purge.
    pub if_created_at: Option<Time>,
    /// The tasks that change.
    pub tasks: Vec<TaskResize>,
}

/// New values of one task; absent ones stay.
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

/// Projects side by side.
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
    /// The reserved and used resources of the whole time, and their cost.
    pub total: Hours,
    /// The reserved and used resources and their cost for each 24 hours, oldest first.
    pub daily: Vec<Hours>,
    /// The core hours that were reserved and not used.
    pub core_hours_wasted: f64,
    /// The GiB hours of memory that were reserved and not used.
    pub memory_gib_hours_wasted: f64,
    /// The price of the wasted CPU and memory; none without prices.
    pub cost_wasted: Option<f64>,
    /// Steady change of used CPU per week, in percent of its mean; none with less than 4 days.
    pub cpu_trend_percent: Option<f64>,
    /// Steady change of used memory per week, in percent of its mean; none with less than 4 days.
    pub memory_trend_percent: Option<f64>,
}
