//! Queries for the output of tasks.

use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

/// A header of responses with logs. Without it, the command line of 0.5.0 refuses the result of a
/// comparison such as `status>=500`.
pub const COMPARISONS_HEADER: &str = "orch-log-comparisons";

/// Parameters for reading the logs of one [allocation](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct AllocationLogs {
    /// Whether to keep the stream open and send new lines.
    pub follow: bool,
    /// Return only this many of the last lines [default: all].
    pub tail: Option<u32>,
    /// Only lines since this time (RFC 3339).
    pub since: Option<String>,
    /// Only lines up to this time (RFC 3339).
    pub until: Option<String>,
    /// Only this task.
    pub task: Option<String>,
    /// Only lines that match this regular expression. The line limit `tail` then counts only
    /// matching lines.
    pub grep: Option<String>,
    /// Whether the regular expression in the parameter `grep` ignores case.
    pub ignore_case: bool,
    /// Only JSON or logfmt lines whose fields meet these comma-separated conditions, for example
    /// `level>=warn,status!=404`. Operators: `=`, `!=`, `<`, `<=`, `>`, `>=`.
    pub r#where: Option<String>,
    /// The number of lines of context to include before each line that matches the filters `grep`
    /// and `where`.
    pub before: Option<u32>,
    /// The number of lines of context to include after each line that matches the filters `grep`
    /// and `where`.
    pub after: Option<u32>,
    /// Whether the job's secrets and long values are replaced, as in the last lines of its status.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hide_values: bool,
}

/// Parameters for reading the logs of a job's replicas. The lines of all replicas are returned in
/// the order of their timestamps.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct JobLogs {
    /// The project [default: default].
    pub project: Option<String>,
    /// Only this replica.
    pub index: Option<u32>,
    /// Only replicas that run the version of the job with this number. Ended allocations of that
    /// version are included, if the cluster still stores those allocations.
    pub version: Option<u64>,
    /// Whether to also read the logs of old allocations, which have ended and were replaced by
    /// newer allocations. An example is an earlier run of a batch job.
    pub all: bool,
    /// Whether to keep the stream open and send new lines. The stream then also includes the lines
    /// of replicas that are placed later.
    pub follow: bool,
    /// The maximum number of lines to return for each replica. The newest lines are returned
    /// [default: all].
    pub tail: Option<u32>,
    /// Return only lines written since this time (RFC 3339). Replicas that have ended since then
    /// are included, unless the parameter `follow` is true.
    pub since: Option<String>,
    /// Only lines up to this time (RFC 3339).
    pub until: Option<String>,
    /// Only this task.
    pub task: Option<String>,
    /// Only lines that match this regular expression. The line limit `tail` then counts only
    /// matching lines.
    pub grep: Option<String>,
    /// Whether the regular expression in the parameter `grep` ignores case.
    pub ignore_case: bool,
    /// Only JSON or logfmt lines whose fields meet these comma-separated conditions, for example
    /// `level>=warn,status!=404`. Operators: `=`, `!=`, `<`, `<=`, `>`, `>=`.
    pub r#where: Option<String>,
    /// The number of lines of context to include before each line that matches the filters `grep`
    /// and `where`.
    pub before: Option<u32>,
    /// The number of lines of context to include after each line that matches the filters `grep`
    /// and `where`.
    pub after: Option<u32>,
    /// Also include the logs of replicas that ended after this time (RFC 3339). Use this parameter
    /// when you reopen an interrupted log stream, so that you don't miss replicas that ended while
    /// you were disconnected.
    pub ended_since: Option<String>,
    /// Whether the job's secrets and long values are replaced, as in the last lines of its status.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hide_values: bool,
}

/// Parameters for searching the logs of several jobs. The search includes ended replicas and
/// deleted jobs. The lines are returned in the order of their timestamps.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct SearchLogs {
    /// The project to search. If the parameter `job` names jobs to search, the default is the
    /// project `default`. Otherwise the search by default covers every project in which the caller
    /// may read logs.
    pub project: Option<String>,
    /// The jobs as `NAME` or `PROJECT/NAME`, one parameter for each job [default: all].
    pub job: Vec<String>,
    /// Only replicas with this number.
    pub index: Option<u32>,
    /// Only this allocation, for example `a17`.
    pub allocation: Option<String>,
    /// Only tasks with this name.
    pub task: Option<String>,
    /// Whether to keep the stream open and send new lines. The stream then also includes the lines
    /// of replicas that are placed later.
    pub follow: bool,
    /// Only lines since this time, inclusive (RFC 3339 with nanoseconds).
    pub since: Option<String>,
    /// Only lines up to this time, inclusive (RFC 3339 with nanoseconds).
    pub until: Option<String>,
    /// Only lines that match this regular expression.
    pub grep: Option<String>,
    /// Whether the regular expression in the parameter `grep` ignores case.
    pub ignore_case: bool,
    /// Only JSON or logfmt lines whose fields meet these comma-separated conditions, for example
    /// `level>=warn,status!=404`. Operators: `=`, `!=`, `<`, `<=`, `>`, `>=`.
    pub r#where: Option<String>,
    /// The number of lines of context to include before each line that matches the filters `grep`
    /// and `where`.
    pub before: Option<u32>,
    /// The number of lines of context to include after each line that matches the filters `grep`
    /// and `where`.
    pub after: Option<u32>,
    /// Return only this many of the newest lines, counted over all replicas together. Lines of
    /// context count too.
    pub last: Option<u32>,
    /// Return only this many of the oldest lines. This can't be combined with the parameter `last`,
    /// which asks for the newest lines, or with `follow`, which keeps the stream open.
    pub first: Option<u32>,
}
