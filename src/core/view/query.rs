//! The query parameters and headers of each route.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConsistencyChoice {
    /// A read that includes every write acknowledged before it.
    #[default]
    Linearizable,
    /// The state of this server, which may lag.
    Stale,
}

/// Parameters of a read in a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ProjectRead {
    /// The project [default: default].
    pub project: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// A read of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Read {
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// A page of jobs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListJobs {
    /// Only this project [default: all].
    pub project: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A page of nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct List {
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Sessions of ZooKeeper's clients.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListZkSessions {
    /// Only sessions that were imported from a ZooKeeper ensemble, and whose clients have not
    /// reconnected to orch yet.
    pub waiting: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Resource usage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct UsageQuery {
    /// Only allocations of this project. If absent: all projects, or `default` if `job` is given.
    pub project: Option<String>,
    /// Only allocations of this job.
    pub job: Option<String>,
    /// Returns the usage at this past time instead of the latest. Either an RFC 3339 timestamp, or
    /// a time of day such as `02:40`, which means its most recent occurrence in UTC.
    pub at: Option<String>,
    /// Also returns the history of the usage, beginning at this time (RFC 3339).
    pub since: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// The traffic of services.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadServices {
    /// Only this project [default: all].
    pub project: Option<String>,
    /// Returns the traffic at this past time instead of the latest. Either an RFC 3339 timestamp,
    /// or a time of day such as `02:40`, which means its most recent occurrence in UTC.
    pub at: Option<String>,
}

/// The map at one point in time.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadMap {
    /// The point in time to show: an RFC 3339 timestamp, or a time of day such as `02:40`, which
    /// means its most recent occurrence in UTC [default: now].
    pub at: Option<String>,
    /// Only this project [default: all].
    pub project: Option<String>,
}

/// An instant query in PromQL, with Prometheus' parameters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PromQuery {
    /// The PromQL expression.
    pub query: String,
    /// The point in time: RFC 3339, or seconds since 1970 [default: now].
    pub time: Option<String>,
    /// A shorter timeout: seconds, or a duration such as 5s [default: 30s].
    pub timeout: Option<String>,
    /// Maximum number of results [default: all].
    pub limit: Option<usize>,
}

/// A range query in PromQL, with Prometheus' parameters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PromRange {
    /// The PromQL expression.
    pub query: String,
    /// The first point in time: RFC 3339, or seconds since 1970.
    pub start: String,
    /// The last point in time.
    pub end: String,
    /// The interval between two points in time: seconds, or a duration such as 5m.
    pub step: String,
    /// A shorter timeout: seconds, or a duration such as 5s [default: 30s].
    pub timeout: Option<String>,
    /// Maximum number of results [default: all].
    pub limit: Option<usize>,
}

/// Which series are listed, as Prometheus takes it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PromSeries {
    /// Selectors of series, for example `up{orch_job="web"}`; any of them has to match.
    #[serde(rename = "match[]")]
    pub matches: Vec<String>,
    /// Only series with samples since this time [default: an hour ago].
    pub start: Option<String>,
    /// Only series with samples until this time [default: now].
    pub end: Option<String>,
    /// A shorter timeout: seconds, or a duration such as 5s [default: 30s].
    pub timeout: Option<String>,
    /// Maximum number of results [default: all].
    pub limit: Option<usize>,
}

/// A page of a job's versions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVersions {
    /// The project [default: default].
    pub project: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Whether to show passwords and the contents of files; needs `write:job`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub show_passwords: bool,
}

/// A page of allocations.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListAllocations {
    /// Only this project. If absent: all projects, or `default` if `job` is given.
    pub project: Option<String>,
    /// Only this job.
    pub job: Option<String>,
    /// Only allocations on this node.
    pub node: Option<String>,
    /// Whether to include ended allocations that were replaced.
    pub all: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A page of deployments.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListDeployments {
    /// Only this project. If absent: all projects, or `default` if `job` is given.
    pub project: Option<String>,
    /// Only this job.
    pub job: Option<String>,
    /// Only active deployments.
    pub active: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a list of workflows' runs, or of their schedules.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListRuns {
    /// Only this project. If absent: all projects, or `default` if `job` is given.
    pub project: Option<String>,
    /// Only this workflow.
    pub job: Option<String>,
    /// Only runs that have not ended.
    pub active: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A job's endpoints.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadEndpoints {
    /// The project [default: default].
    pub project: Option<String>,
    /// Only this port, by name.
    pub port: Option<String>,
    /// Whether to keep the stream open and send changes.
    pub follow: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// A page of variables.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVariables {
    /// Only this project.
    pub project: Option<String>,
    /// The name of a job in `project`. If given, the request is about that job's own variables
    /// instead of the project's.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// Only paths with this prefix.
    pub prefix: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of the submission of a job file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Submit {
    /// Whether to resolve image names again, at their registry, and replace the replicas whose
    /// image has changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pull: bool,
    /// The version that the job must currently have; 0: the job must not exist. Requires a job file
    /// with one job.
    pub if_version: Option<u64>,
    /// The project of jobs that name none [default: default].
    pub project: Option<String>,
}

/// Parameters of the plan of a job file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct PlanQuery {
    /// Whether to resolve image names again, at their registry, and replace the replicas whose
    /// image has changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pull: bool,
    /// The project of jobs that name none [default: default].
    pub project: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Whether to show passwords and the contents of files; needs `write:job`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub show_passwords: bool,
}

/// Parameters for planning a release.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct PlanReleaseQuery {
    /// The project of jobs that name none [default: default].
    pub project: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Whether to show passwords and the contents of files; needs `write:job`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub show_passwords: bool,
}

/// A write in a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ProjectWrite {
    /// The project [default: default].
    pub project: Option<String>,
}

/// Parameters for stopping a job.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct StopJob {
    /// The project [default: default].
    pub project: Option<String>,
    /// Whether to also delete the job, once its allocations have ended.
    pub purge: bool,
}

/// A version of a job as a job file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadSpec {
    /// The project [default: default].
    pub project: Option<String>,
    /// The version [default: the current one].
    pub version: Option<u64>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters for running a command in a task.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Exec {
    /// The command and its arguments, one parameter each.
    pub command: Vec<String>,
    /// The task [default: the first one].
    pub task: Option<String>,
    /// Whether to allocate a terminal.
    pub tty: bool,
    /// Whether to send standard input.
    pub stdin: bool,
    /// Width of the terminal in characters.
    pub columns: Option<u32>,
    /// Height of the terminal in lines.
    pub rows: Option<u32>,
    /// Environment variables as NAME=VALUE, one parameter each.
    pub env: Vec<String>,
    /// The user, as USER or USER:GROUP, with names or numbers [default: the task's].
    pub user: Option<String>,
    /// The working directory [default: the task's].
    pub workdir: Option<String>,
}

/// The replica whose settings a new container gets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ExecReplica {
    /// The job's project [default: default].
    pub project: Option<String>,
    /// The replica's number [default: the first running one].
    pub index: Option<u32>,
}

/// Parameters for reading files of a task.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadFiles {
    /// A file or directory; for a process, relative to the task's directory.
    pub path: String,
    /// The task [default: the first one].
    pub task: Option<String>,
    /// Whether to return only the metadata of the file or directory, without its contents.
    pub look: bool,
}

/// Parameters for writing files of a task.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteFiles {
    /// The directory to unpack into; for a process, relative to the task's directory.
    pub path: String,
    /// The task [default: the first one].
    pub task: Option<String>,
}

/// A connection to a port.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Forward {
    /// The port number inside the container, or the port name in the job file.
    pub port: String,
    /// The name of the task to connect to. Needed if the replica has several tasks and the port is
    /// not published.
    pub task: Option<String>,
}

/// Parameters for writing or deleting a variable.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteVariable {
    /// The project [default: default].
    pub project: Option<String>,
    /// Changes the variable only if its `modified_index` still has this value (compare-and-set).
    /// With 0, the variable must not exist.
    pub if_index: Option<u64>,
    /// The name of a job in `project`. If given, the request is about that job's own variables
    /// instead of the project's.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// Whether the value is JSON instead of text. A JSON object is merged with the object that is
    /// inherited from the project or the cluster, and `null` removes an inherited value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub json: bool,
    /// Whether to lock the variable, so that the projects or jobs that inherit it can't override it
    /// [default: the lock stays as it is].
    pub lock: Option<bool>,
    /// Whether the response must list, in its field `deployments`, every deployment that brings the
    /// new value to a job. If so, the status is 503 while those deployments are not known yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deployments: bool,
}

/// A read of a variable.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadVariable {
    /// The project [default: default].
    pub project: Option<String>,
    /// The name of a job in `project`. If given, the request is about that job's own variables
    /// instead of the project's.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters for rolling a variable back to a revision.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RollbackVariable {
    /// The project [default: default].
    pub project: Option<String>,
    /// The name of a job in `project`. If given, the request is about that job's own variables
    /// instead of the project's.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// The number of the revision whose value the variable gets again [default: the revision before
    /// the latest].
    pub to: Option<u64>,
    /// Whether the response must list, in its field `deployments`, every deployment that brings the
    /// new value to a job. If so, the status is 503 while those deployments are not known yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deployments: bool,
}

/// A snapshot to save.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct SaveSnapshot {
    /// Only this project.
    pub project: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// A snapshot to restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RestoreSnapshot {
    /// The only project to restore from the snapshot; others stay as they are.
    pub project: Option<String>,
    /// Whether to restore the snapshot even if its keyring, the set of keys that encrypt secrets,
    /// is lost. Everything that was encrypted with those keys stays unreadable.
    pub without_keyring: bool,
    /// Whether to leave ZooKeeper's tree, its sessions and migrations as they are.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_zk: bool,
    /// Whether to also reset the topics (message queues) that exist now, with their messages and
    /// subscriptions, to their state in the snapshot. Otherwise existing topics stay as they are.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace_topics: bool,
    /// Whether the restore is a drill on a test cluster. If so, work that affects outside systems,
    /// such as notifications, backups and scheduled jobs, is paused until `POST
    /// /v1/snapshot/resume`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
}

/// Parameters of a list or stream of events.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct EventsQuery {
    /// Only events after this index [default: new events; with follow=false, all that are kept].
    pub since: Option<u64>,
    /// Only events since this time (RFC 3339).
    pub since_time: Option<String>,
    /// Only this job: `name` or `project/name`.
    pub job: Option<String>,
    /// Only this project.
    pub project: Option<String>,
    /// Only this node.
    pub node: Option<String>,
    /// Only events that contain all these words; upper and lower case are not distinguished.
    pub find: Option<String>,
    /// Only failures.
    pub failures: bool,
    /// Only events whose field `kind` has one of these comma-separated values.
    pub kind: Option<String>,
    /// Only events whose field `change` has one of these comma-separated values.
    pub change: Option<String>,
    /// Only events up to this time (RFC 3339); needs `follow=false`.
    pub until_time: Option<String>,
    /// Only events before this index; needs `follow=false`.
    pub before: Option<u64>,
    /// Whether to return the newest events instead of the oldest; needs `follow=false`.
    pub last: bool,
    /// Whether to keep the stream open and send new events [default: true].
    pub follow: Option<bool>,
    /// Maximum number of rows, with `follow=false`.
    pub limit: Option<usize>,
    /// The consistency of the read, with `follow=false` [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Headers of a write.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Header)]
pub struct WriteHeaders {
    /// A key that identifies the write: a retry with the same key within a day returns the first
    /// response and changes nothing.
    #[serde(rename = "Idempotency-Key")]
    pub idempotency_key: Option<String>,
}

/// Parameters for reading a znode.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadZkNode {
    /// The path of the znode [default: /].
    pub path: Option<String>,
    /// Whether to return only the raw data.
    pub raw: bool,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters for writing a znode.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteZkNode {
    /// The path of the znode.
    pub path: String,
    /// The version that the znode must have.
    pub version: Option<i32>,
    /// Whether to create the znode if it does not exist.
    pub create: bool,
}

/// Parameters for removing a server.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RemoveServer {
    /// Whether to remove the server without first copying the container images that were pushed to
    /// it to other servers. Images that only this server has are then lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// Parameters for deleting znodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RemoveZkNode {
    /// The path of the znode.
    pub path: String,
    /// The version that the znode must have.
    pub version: Option<i32>,
    /// Whether to also delete all znodes below this one.
    pub recursive: bool,
}

/// A page of a znode's children.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListZkChildren {
    /// The path of the znode [default: /].
    pub path: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// The upper levels of the znode tree.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadZkTree {
    /// The path of the topmost znode [default: /].
    pub path: Option<String>,
    /// Number of levels below the topmost znode [default: all].
    pub depth: Option<u32>,
    /// Maximum number of rows [default: 1000].
    pub limit: Option<usize>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// A dump of znodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct DumpZk {
    /// The path of the topmost znode [default: /].
    pub path: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Changes of znodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WatchZk {
    /// The path of the znode [default: /].
    pub path: Option<String>,
    /// Whether to include all znodes below this one.
    pub recursive: bool,
    /// Only changes after this position in the log of znode changes, as given by the `position` of
    /// an earlier change [default: only new changes].
    pub since: Option<u64>,
}

/// Rows for an import.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ZkRowsQuery {
    /// The current `generation` of the import that receives the rows. That counter increases
    /// whenever the import starts over.
    pub generation: u64,
    /// The number of the first chunk in the body.
    #[serde(default)]
    pub from: u64,
}

/// Transactions for an import.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ZkTransactionsQuery {
    /// The current `generation` of the import that receives the transactions. That counter
    /// increases whenever the import starts over.
    pub generation: u64,
    /// The newest zxid that the import's copy of the znode tree has so far, for example `0x1f`. The
    /// transactions in the body follow this zxid.
    pub after: String,
}
