//! Live views: what a page of the console shows, kept up to date over a WebSocket.
//!
//! Lists are objects with a key for each row, so that a change is small.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::Resources;
use super::allocation::{AllocationRow, AllocationState};
use super::deployment::DeploymentRow;
use super::endpoint::Endpoint;
use super::incident::IncidentRow;
use super::job::{JobRow, JobStatus};
use super::map::MapConnection;
use super::next_step::NextStep;
use super::node::{NodeRow, NodeRowState, NodeStatus};
use super::open_enum::open_enum;
use super::project::{ProjectRow, ProjectStatus};
use super::run::{CellRow, RunRow, RunStatus, ScheduleRow, StepRow};
use super::server::ServerRow;
use super::zk::ZkImportRow;

/// Which view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ViewName {
    /// [`Overview`].
    Overview,
    /// [`JobsView`].
    Jobs,
    /// [`JobView`] of the job `name`.
    Job,
    /// [`NodesView`].
    Nodes,
    /// [`NodeView`] of the node `name`.
    Node,
    /// [`MapView`].
    Map,
    /// [`ImportsView`].
    Imports,
    /// [`RunsView`].
    Runs,
    /// [`RunView`] of the run `name`.
    Run,
    /// [`ProjectsView`].
    Projects,
    /// [`ProjectView`] of the project `project`.
    Project,
}

/// All projects.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProjectsView {
    /// By name.
    pub projects: BTreeMap<String, ProjectRow>,
    /// The resource usage of each project's replicas.
    pub used: BTreeMap<String, Used>,
    /// The total resources of all ready nodes. Absent without the permission read:node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Resources>,
}

/// A project.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProjectView {
    /// Its state, its quota, and its jobs with unplaced replicas.
    pub status: ProjectStatus,
    /// What its replicas use.
    pub used: Used,
}

/// A live view.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LiveQuery {
    /// `overview`, `jobs`, `job`, `nodes`, `node`, `map`, `imports`, `runs`, `run`, `projects` or
    /// `project`.
    pub view: ViewName,
    /// The project: of a job or a run [default: default], of lists [default: all].
    pub project: Option<String>,
    /// The job, the node or the run.
    pub name: Option<String>,
}

/// A message of a live view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LiveMessage {
    /// The whole view: first, and after a client has fallen behind. If there is none, an object whose
    /// `problem` says why.
    #[schema(value_type = Object)]
    Whole(Value),
    /// What has changed since the last message, as a JSON merge patch (RFC 7396).
    #[schema(value_type = Object)]
    Change(Value),
}

/// The last measured resource usage.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Used {
    /// Cores.
    pub cpu: f64,
    /// Bytes of memory.
    pub memory: u64,
}

/// The cluster at a glance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Overview {
    /// The server that answers.
    pub server: String,
    /// Its version.
    pub version: String,
    /// Whether the server is in contact with a leader; without one, nothing can be changed.
    pub led: bool,
    /// Firing alerts, the most urgent first by key, at most 50. Empty without the permission read:alert.
    pub alerts: BTreeMap<String, crate::alert::AlertRow>,
    /// What needs attention, the most urgent first by key.
    pub attention: BTreeMap<String, Attention>,
    /// The newest incidents of the last 24 hours, at most 50.
    pub incidents: BTreeMap<String, IncidentRow>,
    /// Number of jobs in each state.
    pub jobs: BTreeMap<String, u32>,
    /// Number of nodes in each state. Empty without the permission read:node.
    pub nodes: BTreeMap<String, u32>,
    /// The capacity of all nodes that accept work. Absent without the permission read:node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
    /// Active deployments.
    pub deployments: BTreeMap<String, DeploymentRow>,
    /// Members of the cluster. Empty without the permission read:server.
    pub servers: BTreeMap<String, ServerRow>,
    /// Number of imports from ZooKeeper in progress.
    pub imports: u32,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Attention {
    /// `job`, `run`, `node`, `server` or `zookeeper`.
    pub kind: AttentionKind,
    /// Its project, if it is a job or a run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Its name.
    pub name: String,
    /// `failing`, `waiting` (for a decision) or `notice`.
    pub urgency: String,
    /// The problem and its cause.
    pub sentence: String,
    /// What to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<NextStep>,
}

open_enum! {
    /// The kind of object that needs attention.
    AttentionKind {
        Job = "job",
        Run = "run",
        Node = "node",
        Server = "server",
        Zookeeper = "zookeeper",
    }
}

/// The capacity of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Capacity {
    /// Total resources.
    pub total: Resources,
    /// What jobs have reserved.
    pub reserved: Resources,
    /// What is used, by the hosts as a whole.
    pub used: Used,
}

/// All jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobsView {
    /// By project and name.
    pub jobs: BTreeMap<String, JobLine>,
}

/// A job in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobLine {
    /// As in the list of jobs.
    #[serde(flatten)]
    pub row: JobRow,
    /// What all its replicas use.
    pub used: Used,
    /// The last deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<DeploymentRow>,
}

/// A job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobView {
    /// Its status; the allocations are in `replicas`.
    pub status: JobStatus,
    /// By allocation, or `unplaced.INDEX`.
    pub replicas: BTreeMap<String, AllocationRow>,
    /// What they use, by allocation.
    pub used: BTreeMap<String, Used>,
    /// The images of its tasks and steps, as the job file names them.
    #[serde(default)]
    pub images: Vec<String>,
    /// The named volumes and host paths that they mount, as `SOURCE:TARGET` or `SOURCE:TARGET:ro`.
    #[serde(default)]
    pub mounts: Vec<String>,
    /// The name of a service or system job in the cluster's DNS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_name: Option<String>,
    /// The addresses of its ready replicas.
    pub endpoints: Vec<Endpoint>,
    /// What to do next.
    pub next_steps: Vec<NextStep>,
}

/// All nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodesView {
    /// By name.
    pub nodes: BTreeMap<String, NodeLine>,
}

/// A node in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeLine {
    /// As in the list of nodes.
    #[serde(flatten)]
    pub row: NodeRow,
    /// What the host uses; absent if its agent is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Used>,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    /// Its status; its allocations are in `replicas`.
    pub status: NodeStatus,
    /// By allocation.
    pub replicas: BTreeMap<String, AllocationRow>,
    /// What they use, by allocation.
    pub used: BTreeMap<String, Used>,
}

/// The nodes, their replicas, and the connections between jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MapView {
    /// By name. Empty without the permission read:node.
    pub nodes: BTreeMap<String, MapHost>,
    /// The replicas, by `PROJECT/JOB` and allocation.
    pub jobs: BTreeMap<String, BTreeMap<String, MapDot>>,
    /// Whether replicas of the largest jobs are left out, because there are too many.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// The jobs with an ongoing incident, as `PROJECT/JOB`.
    pub unstable: Vec<String>,
    /// Open connections between jobs.
    pub connections: Vec<MapConnection>,
}

/// A node on the map.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MapHost {
    /// Its state.
    pub state: NodeRowState,
    /// Thousandths of a core.
    pub cpu_milli: u64,
    /// Bytes.
    pub memory: u64,
    /// What the host uses; absent if its agent is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Used>,
}

/// A replica on the map.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MapDot {
    /// The replica number.
    pub index: u32,
    /// Its node.
    pub node: String,
    /// The version of the job.
    pub version: u64,
    /// Its state, as in the list of allocations.
    pub state: AllocationState,
    /// Whether it receives traffic.
    pub ready: bool,
    /// What it uses; absent before it is measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Used>,
}

/// All imports from ZooKeeper.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ImportsView {
    /// By name.
    pub imports: BTreeMap<String, ImportLine>,
}

/// An import from ZooKeeper.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ImportLine {
    /// As in the list of imports.
    #[serde(flatten)]
    pub row: ZkImportRow,
    /// What to do next, in words.
    pub next_step: String,
}

/// Runs of all workflows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunsView {
    /// By project and ID. If there are more than 1000: those that have not ended, then the newest.
    pub runs: BTreeMap<String, RunRow>,
    /// The number of all runs.
    pub total: u32,
    /// Steps that wait for approval.
    pub gates: BTreeMap<String, GateLine>,
    /// When workflows run next.
    pub schedules: BTreeMap<String, ScheduleRow>,
}

/// A step that waits for approval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GateLine {
    /// The owning project.
    pub project: String,
    /// The workflow.
    pub job: String,
    /// The run, for example `release.12`.
    pub id: String,
    /// The step, without its cells.
    pub step: StepRow,
}

/// A run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunView {
    /// Its status; the steps are in `steps`.
    pub status: RunStatus,
    /// By position in the job file; their cells are in `cells`.
    pub steps: BTreeMap<String, StepRow>,
    /// By step and number. At most 200 of each step: first those that have not succeeded.
    pub cells: BTreeMap<String, BTreeMap<String, CellRow>>,
}
