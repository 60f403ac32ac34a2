//! Allocations: one placement of a replica on a node, with the state that its agent reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::incident::ExitLog;
use super::job::{JobSpec, Protocol};
use crate::images::image::{Image, ImageChoice};
use crate::name::{AllocId, JobId, NodeName, PortName, ProjectName, TaskName};
use crate::projects::ownership::ClusterName;
use crate::reason::{Reason, search};
use crate::runs::run::StepAttempt;
use crate::runs::workflow::StepQuestion;
use crate::runs::workflow::budget::Amounts;
use crate::time::{Millis, Timestamp};
use crate::values::resources::Resources;
use crate::values::small_map::SmallMap;
use crate::values::sparse::Sparse;
use crate::volumes::data::DataMount;
use crate::volumes::stamp::ExpectedData;
use crate::volumes::volume::VolumeGrant;
use crate::volumes::writers::DatabaseKind;

/// A placement of a replica on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// The allocation's ID, which is never reused.
    pub id: AllocId,
    /// The job.
    pub job: JobId,
    /// The version of the job.
    pub version: u64,
    /// The replica number: `web.0` is the first.
    pub index: u32,
    /// The node.
    pub node: NodeName,
    /// The scheduler's decisions: ports, GPUs, and the generation, which invalidates older orders.
    pub grant: Grant,
    /// The resources that the allocation reserves on its node.
    pub reserved: Resources,
    /// The host ports that the allocation reserves on its node.
    #[serde(default)]
    pub reserved_ports: Box<[(u16, Protocol)]>,
    /// The allocation's own specification, if it differs from its job's version: a step of a run,
    /// with expressions evaluated, or a framework's task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_spec: Option<Arc<JobSpec>>,
    /// Whether it should run or stop.
    pub desired: Desired,
    /// The allocation's status, as last reported by its agent or set by the cluster.
    pub status: AllocStatus,
    /// Whether its liveness checks pass.
    pub health: Health,
    /// Whether it can receive traffic.
    #[serde(default)]
    pub ready: bool,
    /// The state of each task; empty until the agent reports.
    #[serde(default)]
    pub tasks: SmallMap<TaskName, TaskState>,
    /// The allocation's current activity or error, in one line; may be empty.
    #[serde(default)]
    pub message: Sparse<Reason>,
    /// The allocation that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<AllocId>,
    /// The number of consecutive failed allocations of this replica before it.
    #[serde(default)]
    pub failures: u32,
    /// When the first of the replica's consecutive failed allocations was replaced. It is kept
    /// because failures are counted in a time window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Timestamp>,
    /// Whether the allocation has failed and will not be rescheduled.
    #[serde(default)]
    pub gave_up: bool,
    /// The pending move to another node, which happens when the replacement is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Box<Move>>,
    /// When its node was lost, while its job waits before replacing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnected_at: Option<Timestamp>,
    /// When it was placed.
    pub created_at: Timestamp,
    /// When the allocation's status last changed.
    pub changed_at: Timestamp,
    /// When the first of its tasks was first reported running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_at: Option<Timestamp>,
    /// When the allocation's health last changed.
    #[serde(default)]
    pub health_since: Timestamp,
    /// When it became ready, or stopped being ready.
    #[serde(default)]
    pub ready_since: Timestamp,
    /// The allocation's history, oldest first, at most `ALLOCATION_NOTES_KEPT` entries.
    #[serde(default)]
    pub notes: Vec<Note>,
}

impl Allocation {
    /// Whether it has ended, or its node is lost.
    pub fn ended(&self) -> bool {
        self.status.ended()
    }

    /// Whether it should run and has not ended.
    pub fn is_active(&self) -> bool {
        matches!(self.desired, Desired::Run) && !self.ended()
    }

    /// Whether its agent could not start it because of its placement, so that another placement may
    /// work.
    pub fn was_rejected(&self) -> bool {
        self.status == AllocStatus::Stopped && self.desired == Desired::Run
    }

    /// The error of a start that has failed because of its node.
    pub fn node_fault(&self) -> Option<&str> {
        let mut tasks = self.tasks.values();
        tasks.find(|task| task.error_kind == Some(ReportKind::NodeFault)).map(|task| &*task.error)
    }

    /// Whether it is ready, or has been.
    pub fn was_ready(&self) -> bool {
        self.ready || self.ready_since > self.created_at
    }

    /// Whether it should run, does, and can receive traffic.
    pub fn available(&self) -> bool {
        self.is_active()
            && self.status == AllocStatus::Running
            && self.ready
            && self.disconnected_at.is_none()
    }

    /// Whether all tasks of a service's replica have exited with code 0, and are not restarted. It
    /// stays [available](Self::available), so that it is not replaced and deployments continue.
    pub fn has_exited(&self) -> bool {
        let is_done =
            |task: &TaskState| task.phase == TaskPhase::Ended && task.exit_code == Some(0);
        self.available() && !self.tasks.is_empty() && self.tasks.values().all(is_done)
    }

    /// Whether it is being moved.
    pub fn is_moving(&self, now: Timestamp) -> bool {
        self.moving.as_ref().is_some_and(|moving| !moving.has_expired(now))
    }

    /// The total number of restarts of its tasks.
    pub fn restarts(&self) -> u32 {
        self.tasks.values().fold(0, |sum, task| sum.saturating_add(task.restarts))
    }

    /// The start of its last task; none if one has not started.
    pub fn started_at(&self) -> Option<Timestamp> {
        self.tasks
            .values()
            .map(|task| task.started_at)
            .collect::<Option<Vec<_>>>()?
            .into_iter()
            .max()
    }
}

/// An entry in an allocation's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub at: Timestamp,
    pub text: Reason,
}

/// A move to another node, without downtime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub reason: StopReason,
    /// When it was requested.
    pub since: Timestamp,
    /// The new node, if it was already chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeName>,
}

impl Move {
    /// The time after which a move that only improves placement is dropped, since the chosen node
    /// no longer has free capacity.
    const REBALANCE_TIMEOUT: Millis = Millis::from_secs(600);

    /// Whether it has timed out.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.reason == StopReason::Rebalanced && now.since(self.since) >= Self::REBALANCE_TIMEOUT
    }
}

/// The scheduler's decisions for an allocation, which leave no choice to the agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct Grant {
    /// The host port of each named port.
    #[serde(default)]
    pub ports: SmallMap<PortName, u16>,
    /// The numbers of the allocation's GPUs on its node.
    #[serde(default)]
    pub gpus: Sparse<Vec<u32>>,
    /// The generation of the order to the agent. It increases with every change of the order, and
    /// agents refuse a lower one.
    pub generation: u64,
    /// The adopted containers of another scheduler, by task. They have no labels of orch, since the
    /// engine can't change labels.
    #[serde(default, skip_serializing_if = "SmallMap::is_empty")]
    pub adopted: SmallMap<TaskName, String>,
    /// The Mesos task ID of an adopted container, or of a framework's task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesos_task: Sparse<Option<String>>,
    /// The step attempt that it runs, if its job is a workflow; `index` is then the run's number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Arc<StepAttempt>>,
    /// The user of its processes, if its project was isolated when it was placed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolated_as: Option<u32>,
    /// The image of each container; empty before format 3.
    #[serde(default, skip_serializing_if = "SmallMap::is_empty")]
    pub images: SmallMap<TaskName, ImageChoice>,
    /// The allocation ID up to which the anonymous volumes created by the job's allocations were
    /// purged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged_up_to: Sparse<Option<AllocId>>,
    /// The allocation's address on cluster networks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<std::net::Ipv4Addr>,
    /// The copies of its named volumes; empty below format 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Sparse<Vec<VolumeGrant>>,
    /// Its job was purged, so that it gets only those earlier anonymous volumes that have data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub renews_anonymous: bool,
}

/// The desired state of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Desired {
    /// It should run.
    Run,
    /// It should stop, with the reason.
    Stop(StopReason),
}

/// Why an allocation is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// A user stopped the job.
    JobStopped,
    /// The job was scaled down.
    ScaledDown,
    /// A new version replaces it.
    Updated,
    /// The node is being drained.
    Drained,
    /// The node no longer fits the job.
    NodeUnfit,
    /// The batch job's timeout has passed.
    TimedOut,
    /// The node was lost, and the allocation was replaced.
    NodeLost,
    /// A user moved it.
    Moved,
    /// A job of higher priority needs its capacity.
    Preempted,
    /// Rebalancing moves it.
    Rebalanced,
    /// Its version failed, and the job reverts to an earlier one.
    Reverted,
    /// The allocation that it replaced has reconnected with its node.
    Reconnected,
    /// Its project was paused.
    ProjectPaused,
    /// It ran on borrowed capacity, which another project is guaranteed.
    Reclaimed,
    /// A user killed it, and it is replaced.
    Killed,
    /// Its Mesos framework killed it.
    KilledByFramework,
}

/// The status of an allocation.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum AllocStatus {
    /// Placed; no report from its agent yet.
    Pending,
    /// Its tasks are being pulled or started, or wait for a restart.
    Starting,
    /// All its tasks are running.
    Running,
    /// Stopped as requested.
    Stopped,
    /// All tasks of a batch run exited with 0.
    Complete,
    /// Its restart attempts are used up.
    Failed,
    /// Its node is lost.
    Lost,
}

impl AllocStatus {
    /// Whether it has ended, or its node is lost.
    pub fn ended(self) -> bool {
        matches!(self, Self::Stopped | Self::Complete | Self::Failed | Self::Lost)
    }

    /// The status in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The result of the liveness checks.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum Health {
    /// Not known yet.
    #[default]
    Unknown,
    /// All its tasks run, and those with checks pass them.
    Healthy,
    /// A check fails.
    Unhealthy,
}

impl Health {
    /// The health in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The kind of an agent's message or error. Programs act on the kind; the text has the details for
/// people.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ReportKind {
    /// The task's image is being pulled.
    Pulling,
    /// A job that the task's job depends on has to start first, or another writer has its volume.
    WaitingForJob,
    /// The agent has no connection to the servers.
    CutOff,
    /// The task's runtime does not answer.
    RuntimeDown,
    /// Another program has the task's port.
    PortInUse,
    /// The copy of a volume is missing, or is not the expected one.
    VolumeMissing,
    /// The task could not be started.
    NotStarted,
    /// The task runs, and fails a check.
    CheckFailing,
    /// The task was ended by its liveness check.
    KilledByCheck,
    /// The task has exited with 0, although it has to keep running.
    CleanExit,
    /// The task has failed in a way that has no kind of its own.
    Exited,
    /// The task has failed more often than it may be restarted.
    RestartsExhausted,
    /// The task could not be started because of its node, for example a full disk.
    NodeFault,
    /// A kind that a later release has added.
    #[serde(other)]
    Other,
}

/// The state of a task, as reported by its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct TaskState {
    /// The task's phase.
    pub phase: TaskPhase,
    /// The container ID, or `pid:N` for a process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_id: Option<Box<str>>,
    /// The task's image; only reported for a task in [`Grant::images`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<Box<Image>>,
    /// When the task last started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When the task last exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Timestamp>,
    /// The last exit code; 128 + N for signal N.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Whether the task was killed because it ran out of memory.
    pub oom_killed: bool,
    /// Whether the task, a step of a run, was stopped because its heartbeat timed out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
    /// The last question that the task has asked, if it is a step of a run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub question: Option<Box<StepQuestion>>,
    /// The outputs that the task has written to `$ORCH_OUTPUT`, if it is a step of a run.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outputs: Sparse<BTreeMap<String, String>>,
    /// The number of restarts since the task was placed.
    pub restarts: u32,
    /// The last error; may be empty.
    pub error: String,
    /// The kind of the last error; none from agents of release 0.3.0, and below format 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_kind: Option<ReportKind>,
    /// The last lines of output before the last failure; may be empty.
    pub output_tail: Sparse<String>,
    /// The result of the task's liveness check; none before the first one, or without a check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub liveness: Option<Box<CheckResult>>,
    /// The result of the task's readiness check; none before the first one, or without a check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readiness: Option<Box<CheckResult>>,
    /// The task's exits; none before the first one, from agents of release 0.2.0, and below
    /// format 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exits: Option<Box<ExitLog>>,
    /// The totals of `$ORCH_USAGE`, if the task is a step of a run; empty below format 3.
    #[serde(skip_serializing_if = "Amounts::is_empty")]
    pub usage: Sparse<Amounts>,
    /// Why its own metrics can't be read; empty if they can, and below format 3.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scrape_error: Sparse<String>,
    /// The databases in the volumes that the task writes to, by the position of the mount; empty
    /// from agents of release 0.4.0, and below format 5.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub databases: Sparse<BTreeMap<u32, DatabaseKind>>,
    /// The host paths and anonymous volumes in which a task has data on its node. None
    /// until its agent has looked, and below format 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Sparse<Option<Vec<DataMount>>>,
}

impl TaskState {
    /// Records its last error.
    pub fn set_error(&mut self, kind: ReportKind, error: String) {
        self.error = error;
        self.error_kind = Some(kind);
    }

    /// Records that it has no error.
    pub fn clear_error(&mut self) {
        self.error.clear();
        self.error_kind = None;
    }

    /// Whether its last error is of this kind.
    pub fn has_error(&self, kind: ReportKind) -> bool {
        self.error_kind.or_else(|| search::report_kind(&self.error)) == Some(kind)
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// Whether it passes.
    pub passing: bool,
    /// A description, for example `GET /health answered 503`; may be empty when it passes.
    #[serde(default)]
    pub message: String,
    /// The time since which the check has this result.
    pub since: Timestamp,
    /// The number of consecutive failures; only set for a check with `unhealthy_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

/// The phase of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum TaskPhase {
    /// Nothing was done yet.
    #[default]
    Pending,
    /// Its image is being pulled.
    Pulling,
    /// It is being created or started.
    Starting,
    /// It is running.
    Running,
    /// It is waiting before the next attempt.
    Waiting,
    /// It has ended permanently.
    Ended,
}

/// An allocation for an agent to run, with its complete specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The allocation.
    pub id: AllocId,
    /// The version of the job.
    pub version: u64,
    /// The replica number.
    pub index: u32,
    /// Ports, GPUs and generation.
    pub grant: Grant,
    /// The specification of the job.
    pub spec: Arc<JobSpec>,
    /// The volumes and networks that must have been made for their owner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<(ClusterName, ProjectName)>,
    /// Whether the allocation is a canary that is not promoted, which its series then show.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_canary: bool,
    /// What its host paths and anonymous volumes must have.
    #[serde(default, skip_serializing_if = "ExpectedData::is_empty")]
    pub expected: ExpectedData,
}

/// An agent's report on an allocation. Always complete, so that repeated or missing reports do no
/// harm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocReport {
    /// The allocation.
    pub id: AllocId,
    /// The generation of the order that it follows.
    pub generation: u64,
    /// The allocation's status; agents never report `Pending` or `Lost`.
    pub status: AllocStatus,
    /// The result of the liveness checks.
    pub health: Health,
    /// Whether it can receive traffic: all its tasks run, and pass their readiness check; tasks
    /// without one are healthy.
    #[serde(default)]
    pub ready: bool,
    /// The state of each task.
    pub tasks: BTreeMap<TaskName, TaskState>,
    /// The allocation's current activity or error, in one line; may be empty.
    #[serde(default)]
    pub message: String,
    /// The kind of `message`; none for a remark, from agents of release 0.3.0, and below format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ReportKind>,
}
