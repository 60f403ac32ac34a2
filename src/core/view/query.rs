//! The query parameters and headers of each route.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A parameter that chooses how up to date the data in the response must be. With `linearizable`,
/// the data includes every write that was acknowledged before this request. With `stale`, the
/// server returns its own copy of the data, which may lack the latest writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConsistencyChoice {
    /// A read that includes every write acknowledged before it.
    #[default]
    Linearizable,
    /// A read of the answering server's own state, which may lack the latest writes.
    Stale,
}

/// Parameters of a request that reads from one project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ProjectRead {
    /// The project [default: default].
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request that reads the cluster's state.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Read {
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request for one page of the list of jobs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListJobs {
    /// Only this project [default: all].
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request for one page of a cluster-wide list, such as that of nodes or projects.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct List {
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request to list the sessions of the ZooKeeper clients that orch serves.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListZkSessions {
    /// Only sessions that were imported from ZooKeeper, and whose clients have not reconnected to
    /// orch yet.
    pub waiting: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request for the CPU and memory usage of nodes and allocations.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct UsageQuery {
    /// Only allocations of this project [default: all projects, but the project `default` if `job`
    /// is given].
    pub project: Option<String>,
    /// Only allocations of this job.
    pub job: Option<String>,
    /// Returns the usage at this past time instead of the latest. Either an RFC 3339 timestamp, or
    /// a time of day such as `02:40`, which means its most recent occurrence in UTC.
    pub at: Option<String>,
    /// Also returns the history of the usage, beginning at this time (RFC 3339).
    pub since: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request for the rates of requests and errors that proxies measure for services.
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

/// Parameters of a request for the cluster map. The map shows which replicas ran on which nodes at
/// one point in time, and which jobs connected to each other.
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

/// Parameters of a request that evaluates a PromQL expression at one point in time. They are those
/// of Prometheus' instant query.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PromQuery {
    /// The PromQL expression.
    pub query: String,
    /// The point in time: RFC 3339, or seconds since 1970 [default: now].
    pub time: Option<String>,
    /// A timeout for the query, in seconds or as a duration such as 5s. The maximum is 30 seconds
    /// [default: 30s].
    pub timeout: Option<String>,
    /// Maximum number of results [default: all].
    pub limit: Option<usize>,
}

/// Parameters of a request that evaluates a PromQL expression over a range of time. They are those
/// of Prometheus' range query.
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
    /// A timeout for the query, in seconds or as a duration such as 5s. The maximum is 30 seconds
    /// [default: 30s].
    pub timeout: Option<String>,
    /// Maximum number of results [default: all].
    pub limit: Option<usize>,
}

/// Parameters of a request that lists metric series or their labels, as in Prometheus' HTTP API.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PromSeries {
    /// Selectors of series, for example `up{orch_job="web"}`. A series must match at least one.
    #[serde(rename = "match[]")]
    pub matches: Vec<String>,
    /// Only series with samples since this time [default: an hour ago].
    pub start: Option<String>,
    /// Only series with samples until this time [default: now].
    pub end: Option<String>,
    /// A timeout for the query, in seconds or as a duration such as 5s. The maximum is 30 seconds
    /// [default: 30s].
    pub timeout: Option<String>,
    /// Maximum number of results [default: all].
    pub limit: Option<usize>,
}

/// Parameters of a request for one page of the list of a job's versions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVersions {
    /// The project [default: default].
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Whether to show the values and file contents in the job's definition. This needs the
    /// permission `write:job`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub show_passwords: bool,
}

/// Parameters of a request for one page of the list of allocations.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListAllocations {
    /// Only this project [default: all projects, but the project `default` if `job` is given].
    pub project: Option<String>,
    /// Only this job.
    pub job: Option<String>,
    /// Only allocations on this node.
    pub node: Option<String>,
    /// Whether to also list old allocations, which have ended and have been replaced by newer
    /// allocations.
    pub all: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request for one page of the list of deployments.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListDeployments {
    /// Only this project [default: all projects, but the project `default` if `job` is given].
    pub project: Option<String>,
    /// Only this job.
    pub job: Option<String>,
    /// Only deployments that have not ended.
    pub active: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request to list the runs of workflows, or the schedules of workflows.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListRuns {
    /// Only this project [default: all projects, but the project `default` if `job` is given].
    pub project: Option<String>,
    /// Only this workflow.
    pub job: Option<String>,
    /// Only runs that have not ended.
    pub active: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request for a job's [endpoints](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadEndpoints {
    /// The project [default: default].
    pub project: Option<String>,
    /// Only this port, by name.
    pub port: Option<String>,
    /// Whether to keep the response open as a stream, and send each change of the endpoints.
    pub follow: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request for one page of the list of [variables](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVariables {
    /// Only this project.
    pub project: Option<String>,
    /// The name of a job in the request's project. If given, the request is about that job's own
    /// variables instead of the project's variables.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// Only variables whose path begins with this prefix.
    pub prefix: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request that submits a job file, to create or update its jobs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Submit {
    /// Whether to check the container registries for newer images under the same names and tags. If
    /// a job's image has changed, the job's replicas are replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pull: bool,
    /// Makes the submission conditional: it succeeds only if the job's current version is this
    /// number. With 0, the job must not exist yet. The job file must define exactly one job.
    pub if_version: Option<u64>,
    /// The project for jobs whose job file names no project [default: default].
    pub project: Option<String>,
    /// Accepts that a job starts without the data that it has now, for example on an empty volume.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}

/// Parameters of a request for a [plan](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct PlanQuery {
    /// Whether to check the container registries for newer images under the same names and tags. If
    /// a job's image has changed, the job's replicas are replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pull: bool,
    /// The project for jobs whose job file names no project [default: default].
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Whether the plan shows the values and file contents in the jobs' definitions. This needs
    /// the permission `write:job`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub show_passwords: bool,
}

/// Parameters of a request that shows what a [release](/ui/manual/terms#words) would change,
/// without changing anything.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct PlanReleaseQuery {
    /// The project for jobs whose job file names no project [default: default].
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Whether the plan shows the values and file contents in the jobs' definitions. This needs
    /// the permission `write:job`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub show_passwords: bool,
}

/// Parameters of a request that changes something in one project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ProjectWrite {
    /// The project [default: default].
    pub project: Option<String>,
}

/// Parameters of a request to stop a job.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct StopJob {
    /// The project [default: default].
    pub project: Option<String>,
    /// Whether to also delete the job, once its allocations have ended.
    pub purge: bool,
}

/// Parameters of a request to read the definition of one version of a job, as a job file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadSpec {
    /// The project [default: default].
    pub project: Option<String>,
    /// The version [default: the current one].
    pub version: Option<u64>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request to run a command in a task, over a WebSocket.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Exec {
    /// The command and its arguments. Repeat this query parameter for the command and for each
    /// argument, in order.
    pub command: Vec<String>,
    /// The task's name [default: the replica's first task].
    pub task: Option<String>,
    /// Whether to allocate a terminal.
    pub tty: bool,
    /// Whether the client sends standard input to the command.
    pub stdin: bool,
    /// Width of the terminal in characters.
    pub columns: Option<u32>,
    /// Height of the terminal in lines.
    pub rows: Option<u32>,
    /// Environment variables for the command, as NAME=VALUE. Repeat this query parameter for each
    /// variable.
    pub env: Vec<String>,
    /// The user, as USER or USER:GROUP, with names or numbers [default: the task's].
    pub user: Option<String>,
    /// The working directory [default: the task's].
    pub workdir: Option<String>,
}

/// Parameters of a request to run a command in a new container. The new container copies the
/// settings of one replica of a job. These parameters select that replica.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ExecReplica {
    /// The job's project [default: default].
    pub project: Option<String>,
    /// The replica's number [default: the first running one].
    pub index: Option<u32>,
    /// Whether the command may write to the files of a database that a service runs on. If false,
    /// such a mount is read-only.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub write: bool,
}

/// Parameters of a request to download files from a task, as a tar stream.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadFiles {
    /// The path of the file or directory to download. If the task is a host process, the path is
    /// relative to the task's directory.
    pub path: String,
    /// The task's name [default: the replica's first task].
    pub task: Option<String>,
    /// Whether to return only the metadata of the file or directory, without its contents.
    pub look: bool,
}

/// Parameters of a request to upload files into a task, as a tar stream.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteFiles {
    /// The directory into which the tar stream is unpacked. If the task is a host process, the path
    /// is relative to the task's directory.
    pub path: String,
    /// The task's name [default: the replica's first task].
    pub task: Option<String>,
}

/// Parameters of a request to connect to a port of an allocation through a WebSocket, like `kubectl
/// port-forward`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Forward {
    /// The port number inside the container, or the port name in the job file.
    pub port: String,
    /// The name of the task to connect to. Needed if the replica has several tasks, and the port is
    /// not published on the node.
    pub task: Option<String>,
}

/// Parameters of a request to write or delete a [variable](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteVariable {
    /// The project [default: default].
    pub project: Option<String>,
    /// Makes the change conditional (compare-and-set). Pass the `modified_index` that you got when
    /// you read the variable. The change succeeds only if the variable was not modified since. With
    /// 0, the variable must not exist.
    pub if_index: Option<u64>,
    /// The name of a job in the request's project. If given, the request is about that job's own
    /// variables instead of the project's variables.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// Whether the value is JSON instead of text. Jobs inherit variables from their project, and
    /// projects inherit from the cluster. If you write a JSON object, it is merged with the
    /// inherited object that has the same path. A JSON `null` removes an inherited value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub json: bool,
    /// Whether to lock the variable. Projects and jobs that inherit a locked variable can't
    /// override the variable's value [default: the lock stays as it is].
    pub lock: Option<bool>,
    /// Whether the response must list all deployments that the change starts for jobs that use the
    /// variable. If true, you get HTTP 503 until orch has created all those jobs' new versions. The
    /// variable is changed even then; repeat the request to get the list.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deployments: bool,
}

/// Parameters of a request to read a [variable](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadVariable {
    /// The project [default: default].
    pub project: Option<String>,
    /// The name of a job in the request's project. If given, the request is about that job's own
    /// variables instead of the project's variables.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request to reset a variable to the value of an earlier revision. Each write of a
/// variable makes a numbered revision.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RollbackVariable {
    /// The project [default: default].
    pub project: Option<String>,
    /// The name of a job in the request's project. If given, the request is about that job's own
    /// variables instead of the project's variables.
    pub job: Option<String>,
    /// Whether the request is about the cluster-wide variables, which all projects inherit, instead
    /// of a project's variables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// The number of the revision to which the variable's value is reset [default: the revision
    /// before the latest].
    pub to: Option<u64>,
    /// Whether the response must list all deployments that the change starts for jobs that use the
    /// variable. If true, you get HTTP 503 until orch has created all those jobs' new versions. The
    /// variable is changed even then; repeat the request to get the list.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deployments: bool,
}

/// Parameters of a request to download a [snapshot](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct SaveSnapshot {
    /// The only project to include in the snapshot. If absent, the snapshot has the whole cluster.
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request to restore the cluster's state from an uploaded snapshot file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RestoreSnapshot {
    /// The only project to restore from the snapshot; others stay as they are.
    pub project: Option<String>,
    /// Whether to restore the snapshot even if encryption keys are lost. The secrets in a snapshot
    /// are encrypted. Everything that was encrypted with a lost key stays unreadable.
    pub without_keyring: bool,
    /// Whether to leave the cluster's ZooKeeper data out of the restore. If true, the cluster's
    /// current znodes, ZooKeeper sessions and ZooKeeper migrations stay unchanged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_zk: bool,
    /// Whether the restore also overwrites the topics (message queues) that exist now. If true,
    /// these topics get the messages and subscriptions that are in the snapshot. If false, existing
    /// topics stay unchanged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace_topics: bool,
    /// Whether the restore is a drill on a test cluster. If so, work that affects outside systems,
    /// such as services, notifications, backups and scheduled jobs, is paused until `POST
    /// /v1/snapshot/resume`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
}

/// Parameters of a request to resume work that restoring a snapshot has paused.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ResumeRestore {
    /// Whether to start only the services and system jobs of a drill on a test cluster. All other
    /// work stays paused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub services: bool,
}

/// Parameters of a request to list or stream the cluster's events, such as changes of jobs and
/// nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct EventsQuery {
    /// Only events whose number (the field `index`) is greater than this value. By default, a
    /// stream sends only new events. If streaming is turned off with `follow=false`, the default is
    /// all stored events.
    pub since: Option<u64>,
    /// Only events since this time (RFC 3339).
    pub since_time: Option<String>,
    /// Only this job: `name` or `project/name`.
    pub job: Option<String>,
    /// Only this project.
    pub project: Option<String>,
    /// Only events that name this node.
    pub node: Option<String>,
    /// Only events that contain all these words; upper and lower case are not distinguished.
    pub find: Option<String>,
    /// Whether to return only events that report a failure.
    pub failures: bool,
    /// Only events about these kinds of objects, separated by commas. The values are those of an
    /// event's field `kind`.
    pub kind: Option<String>,
    /// Only events that report one of these changes, separated by commas. The values are those of
    /// an event's field `change`, for example `started`.
    pub change: Option<String>,
    /// Only events up to this time (RFC 3339). Allowed only if streaming is turned off with
    /// `follow=false`.
    pub until_time: Option<String>,
    /// Only events whose number (their field `index`) is less than this. Allowed only if streaming
    /// is turned off with `follow=false`.
    pub before: Option<u64>,
    /// Whether to return the newest events instead of the oldest. Allowed only if streaming is
    /// turned off with `follow=false`.
    pub last: bool,
    /// Whether to keep the stream open and send new events [default: true].
    pub follow: Option<bool>,
    /// The maximum number of events to return. It applies only if streaming is turned off with
    /// `follow=false`.
    pub limit: Option<usize>,
    /// How up to date the returned data must be. `linearizable` includes every write acknowledged
    /// before the request; `stale` may lack the latest writes. This parameter applies only if
    /// streaming is turned off with `follow=false` [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// The HTTP headers of a request that changes the cluster's state.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Header)]
pub struct WriteHeaders {
    /// A key that identifies the write: a retry with the same key within a day returns the first
    /// response and changes nothing.
    #[serde(rename = "Idempotency-Key")]
    pub idempotency_key: Option<String>,
}

/// Parameters of a request to read a [znode](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadZkNode {
    /// The path of the znode [default: /].
    pub path: Option<String>,
    /// Whether to return only the bytes of the znode's data, without its metadata.
    pub raw: bool,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request to write a [znode](/ui/manual/terms#words)'s data.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteZkNode {
    /// The path of the znode.
    pub path: String,
    /// Makes the request conditional: it succeeds only if the znode's current version is this
    /// number.
    pub version: Option<i32>,
    /// Whether to create the znode if it does not exist.
    pub create: bool,
}

/// Parameters of a request to remove a server from the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RemoveServer {
    /// Whether to skip copying the server's container images to other servers before the removal.
    /// If true, an image that was pushed to the cluster is lost if no other server has that image.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// Parameters of a request to delete a [znode](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RemoveZkNode {
    /// The path of the znode.
    pub path: String,
    /// Makes the request conditional: it succeeds only if the znode's current version is this
    /// number.
    pub version: Option<i32>,
    /// Whether to also delete all znodes below this one.
    pub recursive: bool,
}

/// Parameters of a request for one page of the list of a [znode](/ui/manual/terms#words)'s
/// children.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListZkChildren {
    /// The path of the znode [default: /].
    pub path: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request to list a [znode](/ui/manual/terms#words) and the znodes below it, down
/// to a given depth.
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
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request to download a [znode](/ui/manual/terms#words) with all znodes below it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct DumpZk {
    /// The path of the topmost znode [default: /].
    pub path: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request to watch [znodes](/ui/manual/terms#words) and stream their changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WatchZk {
    /// The path of the znode [default: /].
    pub path: Option<String>,
    /// Whether to include all znodes below this one.
    pub recursive: bool,
    /// Resumes an earlier stream. Pass the field `position` of the last change that you received,
    /// to get only the changes after it [default: only new changes].
    pub since: Option<u64>,
}

/// Parameters of a request that uploads data during an import from ZooKeeper to orch. The request's
/// body has one record for each uploaded znode (a node of ZooKeeper's tree) or client session. The
/// records are grouped in numbered chunks.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ZkRowsQuery {
    /// Pass [`generation`](/ui/manual/terms#words) from the import's status.
    pub generation: u64,
    /// The number of the first chunk in the body.
    #[serde(default)]
    pub from: u64,
}

/// Parameters of a request that uploads ZooKeeper transactions to an
/// [import](/ui/manual/terms#words). The uploaded transactions are applied to the copied tree.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ZkTransactionsQuery {
    /// Pass [`generation`](/ui/manual/terms#words) from the import's status.
    pub generation: u64,
    /// The ID (zxid) of the last ZooKeeper transaction that was already applied to the copied tree,
    /// for example `0x1f`. The request's body has the transactions after that one.
    pub after: String,
}
