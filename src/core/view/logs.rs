//! Queries for the output of tasks.

use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

/// A header of responses with logs. A server that does not send it takes `status>=500` for a field
/// named `status>`.
pub const COMPARISONS_HEADER: &str = "orch-log-comparisons";

/// Logs of one allocation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct AllocationLogs {
    /// Whether to keep the stream open and send new lines.
    pub follow: bool,
    /// Only the last lines, this many [default: all].
    pub tail: Option<u32>,
    /// Only lines since this time (RFC 3339).
    pub since: Option<String>,
    /// Only lines up to this time (RFC 3339).
    pub until: Option<String>,
    /// Only this task.
    pub task: Option<String>,
    /// Only lines that match this regular expression; `tail` counts only these.
    pub grep: Option<String>,
    /// Whether to ignore case in `grep`.
    pub ignore_case: bool,
    /// Only lines whose fields meet these conditions, with commas between them, for example
    /// `level>=warn,status!=404`. Operators: `=`, `!=`, `<`, `<=`, `>`, `>=`.
    pub r#where: Option<String>,
    /// The number of lines of context before each match of `grep` and `where`.
    pub before: Option<u32>,
    /// The number of lines of context after each match.
    pub after: Option<u32>,
}

/// Logs of a job's replicas, merged by timestamp.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct JobLogs {
    /// The project [default: default].
    pub project: Option<String>,
    /// Only this replica.
    pub index: Option<u32>,
    /// Only replicas that run this version, including all ended ones that are kept.
    pub version: Option<u64>,
    /// Whether to include ended allocations that were replaced, for example earlier runs of a batch
    /// job.
    pub all: bool,
    /// Whether to keep the stream open and send new lines, also of replicas placed later.
    pub follow: bool,
    /// Only the last lines of each replica, this many [default: all].
    pub tail: Option<u32>,
    /// Only lines since this time (RFC 3339). Unless the stream is followed, replicas that have ended
    /// since then are read too.
    pub since: Option<String>,
    /// Only lines up to this time (RFC 3339).
    pub until: Option<String>,
    /// Only this task.
    pub task: Option<String>,
    /// Only lines that match this regular expression; `tail` counts only these.
    pub grep: Option<String>,
    /// Whether to ignore case in `grep`.
    pub ignore_case: bool,
    /// Only lines whose fields meet these conditions, with commas between them, for example
    /// `level>=warn,status!=404`. Operators: `=`, `!=`, `<`, `<=`, `>`, `>=`.
    pub r#where: Option<String>,
    /// The number of lines of context before each match of `grep` and `where`.
    pub before: Option<u32>,
    /// The number of lines of context after each match.
    pub after: Option<u32>,
    /// The time since which ended replicas are included (RFC 3339), to resume after a disconnect.
    pub ended_since: Option<String>,
}

/// Logs of several jobs, including ended replicas and deleted jobs, merged by timestamp.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct SearchLogs {
    /// The project [default: with `job`, default; otherwise all whose logs the caller may read].
    pub project: Option<String>,
    /// The jobs as `NAME` or `PROJECT/NAME`, one parameter for each job [default: all].
    pub job: Vec<String>,
    /// Only replicas with this number.
    pub index: Option<u32>,
    /// Only this allocation, for example `a17`.
    pub allocation: Option<String>,
    /// Only tasks with this name.
    pub task: Option<String>,
    /// Whether to keep the stream open and send new lines, also of replicas placed later.
    pub follow: bool,
    /// Only lines since this time, inclusive (RFC 3339 with nanoseconds).
    pub since: Option<String>,
    /// Only lines up to this time, inclusive (RFC 3339 with nanoseconds).
    pub until: Option<String>,
    /// Only lines that match this regular expression.
    pub grep: Option<String>,
    /// Whether to ignore case in `grep`.
    pub ignore_case: bool,
    /// Only lines whose fields meet these conditions, with commas between them, for example
    /// `level>=warn,status!=404`. Operators: `=`, `!=`, `<`, `<=`, `>`, `>=`.
    pub r#where: Option<String>,
    /// The number of lines of context before each match of `grep` and `where`.
    pub before: Option<u32>,
    /// The number of lines of context after each match.
    pub after: Option<u32>,
    /// Only the newest lines of all replicas together, this many, including context.
    pub last: Option<u32>,
    /// Only the oldest lines, this many; not with `last` or `follow`.
    pub first: Option<u32>,
}
