//! Why something happened, as a value. `view::reason` renders its sentence.
//!
//! Sentences in the state are replicated data that can never be reworded, so from format 3 on it
//! stores these values; `stored_text` has the texts of older formats. The tags, the order of the
//! fields and the codes never change.
//!
//! What always holds:
//! - Why something happened is a value (`model/reason`); before `Rule::ReasonValues`, it is stored
//!   as the frozen text of `model/reason/stored_text`. The stored reply to a refused request has no
//!   sentence. Other texts that `state/` puts into a row or an event, also a refusal that fails a
//!   run or a sync, are replicated data: rewording one needs a new rule.
//! - Types decide, not sentences. Those that are stored or sent without a code are read in
//!   `model/reason/search`, and a library's in one module, such as `agent/docker/messages`,
//!   `restic/messages` or `env/egress/causes`.

mod fields;
pub mod search;
pub mod stored_text;

use self::fields::{Field, reasons};
use super::configuration::secret::SecretId;
use super::deployments::deployment::DeploymentId;
use super::jobs::allocation::{AllocStatus, Health, ReportKind, StopReason};
use super::name::{AllocId, JobId, NodeName};
use super::projects::quota::Measure;
use super::runs::run::{RunStatus, StepStatus};
use super::runs::workflow::StepFailure;
use super::time::{Millis, Timestamp};
use super::values::sparse::{Sparse, static_default};

reasons! {
    // Allocations
    /// The allocation was placed on a node.
    "placed" => Placed { node: NodeName },
    /// An attempt at a step was placed.
    "step_placed" => StepPlaced { step: Box<str>, node: NodeName },
    /// The allocation's containers were adopted from another scheduler.
    "adopted" => Adopted { origin: Box<str> },
    /// The job was stopped.
    "job_stopped" => JobStopped,
    /// The job was scaled down.
    "scaled_down" => ScaledDown,
    /// A new version replaces the allocation.
    "updated" => Updated,
    /// The allocation's node is being drained.
    "drained" => Drained,
    /// The allocation's node no longer fits the job.
    "node_unfit" => NodeUnfit,
    /// The allocation's timeout has passed.
    "timed_out" => TimedOut,
    /// The allocation's node was lost, and it was replaced.
    "node_lost" => NodeLost,
    /// A user moved the allocation.
    "moved" => Moved,
    /// A job of higher priority needs the allocation's capacity.
    "preempted" => Preempted,
    /// The job `by`, of higher priority, needs the allocation's capacity.
    "preempted_by" => PreemptedBy { by: Box<JobId>, priority: u8, own: u8 },
    /// Rebalancing moves the allocation.
    "rebalanced" => Rebalanced,
    /// The allocation's version failed, and the job reverts.
    "reverted" => Reverted,
    /// The replica that the allocation replaced is back.
    "reconnected" => Reconnected,
    /// The allocation's project was paused.
    "project_paused" => ProjectPaused,
    /// The allocation ran on capacity that another project is guaranteed.
    "reclaimed" => Reclaimed,
    /// The allocation ran on capacity that another project is guaranteed, and the job `by` needs
    /// it.
    "reclaimed_by" => ReclaimedBy { by: Box<JobId>, guarantee: Box<str> },
    /// The allocation was killed through Marathon's API.
    "killed" => Killed,
    /// The allocation's Mesos framework has killed it.
    "killed_by_framework" => KilledByFramework,
    /// The allocation has another replica number after a kill through Marathon's API.
    "renumbered" => Renumbered { from: u32, to: u32 },
    /// The allocation's node is lost, and it is not replaced yet.
    "disconnected" => Disconnected { cause: Box<Reason> },
    /// The allocation's node is back before it counted as lost.
    "connected_again" => ConnectedAgain,
    /// `disconnect.replace_after` has passed.
    "disconnect_expired" => DisconnectExpired { node: NodeName },
    /// The allocation's node is back after it counted as lost.
    "node_returned" => NodeReturned,
    /// The allocation's node is back with an empty data directory.
    "node_reset" => NodeReset,
    /// A task was complete, or stopped as requested. `task` is empty if there is only one.
    "task_exited" => TaskExited { task: Box<str>, how: Box<str> },
    /// A task has failed.
    "task_failed" => TaskFailed { task: Box<str>, how: Box<str> },
    /// A task has exited more often between two reports than a report lists.
    "exits_omitted" => ExitsOmitted { task: Box<str>, count: u32 },
    /// The replica failed too often, and is not rescheduled.
    "reschedules_exhausted" => ReschedulesExhausted { attempts: u64, within: Millis },
    /// The delay of the allocation's replacement was reset.
    "delay_reset" => DelayReset,
    /// The settings for the allocation's stop have changed.
    "stop_settings_changed" => StopSettingsChanged,
    /// The allocation's configuration files have changed.
    "config_changed" => ConfigChanged,
    /// One of the allocation's secrets has changed.
    "secret_changed" => SecretChanged { secret: Box<str> },
    /// The copy of a volume that the allocation was placed for is no longer that of its replica.
    "volume_changed" => VolumeChanged { volume: Box<str> },
    "volume_moving" => VolumeMoving { to: Box<str> },
    /// A text that the allocation's agent reports, from format 4 on.
    "reported" => Reported { kind: ReportKind, text: Box<str> },
    /// The allocation's agent reports another status.
    "status" => Status { status: AllocStatus, cause: Sparse<Reason> },
    /// The cluster has set the allocation's status.
    "status_set" => StatusSet { status: AllocStatus, cause: Box<Reason> },
    /// The allocation's health has changed.
    "health" => Health { health: Health, cause: Sparse<Reason> },
    /// The allocation's readiness has changed.
    "ready" => Ready { ready: bool, cause: Sparse<Reason> },
    /// A task was restarted.
    "restarted" => Restarted { cause: Box<Reason> },
    /// The allocation has to stop.
    "stopping" => Stopping { cause: Box<Reason> },
    /// The allocation has to move.
    "moving" => Moving { to: Option<NodeName>, cause: Box<Reason> },

    // Nodes
    /// The node's agent sends no heartbeats.
    "no_heartbeat" => NoHeartbeat { timeout: Millis },
    /// The node's agent was stopped.
    "agent_stopped" => AgentStopped,
    /// The node's certificate was revoked.
    "certificate_revoked" => CertificateRevoked,
    /// The node's certificate has expired.
    "certificate_expired" => CertificateExpired { at: Timestamp },
    /// The node was lost too often, and gets no new work for a while.
    "probation" => Probation { until: Timestamp },
    /// The node was lost too often, `losses` times, and gets no new work for a while.
    "probation_started" => ProbationStarted { until: Timestamp, losses: usize, within: Millis },
    /// A start has failed for a reason of the node, which gets no new work for a while.
    "starts_failing" => StartsFailing { until: Timestamp, error: Box<str> },
    /// The agent reports a fault of the host, and the node gets no new work.
    "node_fault" => NodeFault { detail: Box<str> },
    /// The node was removed with the data of replicas.
    "data_abandoned" => DataAbandoned { replicas: Box<str>, more: usize },

    // Deployments
    /// The deployment replaces a healthy version.
    "update_started" => UpdateStarted { from: u64 },
    /// The deployment reverts a failed one.
    "revert_started" => RevertStarted { failed: DeploymentId },
    /// A newer version or deployment replaces the deployment.
    "superseded" => Superseded { version: Option<u64> },
    /// A newer deployment replaces a deployment of Marathon's API.
    "plan_superseded" => PlanSuperseded,
    /// All replicas became ready after the deployment had failed.
    "recovered" => Recovered,
    /// A new replica failed, or its image or files can't be fetched.
    "replica_failed" => ReplicaFailed {
        job: Box<JobId>, index: u32, node: NodeName, cause: Box<Reason>
    },
    /// `update.deadline` has passed without progress.
    "no_progress" => NoProgress { deadline: Millis, awaited: Box<str> },
    /// One of `update.steps` has started or is done.
    "canary_step" => CanaryStep { detail: Box<str> },
    /// A check of a canary has failed.
    "canary_failed" => CanaryFailed { detail: Box<str> },
    /// A check of a canary has too little data.
    "canary_inconclusive" => CanaryInconclusive { detail: Box<str> },
    /// A user aborted the deployment.
    "aborted" => Aborted,
    /// The deployment was cancelled through Marathon's API.
    "marathon_cancelled" => MarathonCancelled,
    /// The deployment has failed, and the job reverts.
    "reverting" => Reverting { to: u64, cause: Box<Reason> },
    /// The deployment has failed, and there is no version to revert to.
    "no_healthy_version" => NoHealthyVersion { cause: Box<Reason> },
    /// The deployment has failed, and the earlier version lacks what was written to this volume.
    "data_not_reverted" => DataNotReverted { volume: Box<str>, cause: Box<Reason> },
    /// The deployment has failed after a change of a secret, which a revert does not undo.
    "secret_not_reverted" => SecretNotReverted {
        secret: Box<SecretId>, version: u64, reverts: bool, cause: Box<Reason>
    },
    /// The version had not started when the batch job that it waited for was undone.
    "migration_undone" => MigrationUndone { job: Box<str> },
    /// A deployment of Marathon's API has failed with that of a job.
    "plan_failed" => PlanFailed { job: Box<JobId>, cause: Box<Reason> },

    // Runs
    /// The run waits for an earlier one.
    "earlier_run_active" => EarlierRunActive,
    /// The run waits for other runs of its concurrency group.
    "group_busy" => GroupBusy { group: Box<str> },
    /// A trigger is paused by its `pause_after`.
    "trigger_paused" => TriggerPaused { kind: Box<str>, failures: u32 },
    /// A trigger started no run, since an earlier one has not ended.
    "overlap_skipped" => OverlapSkipped,
    /// A newer run replaces the run.
    "overlap_replaced" => OverlapReplaced,
    /// A trigger could not start its run.
    "start_failed" => StartFailed { cause: Box<Reason> },
    /// A user cancelled the run.
    "cancelled" => Cancelled { by: Box<str> },
    /// The timeout of a run or step has passed.
    "timeout" => Timeout { timeout: Millis },
    /// One of the run's steps failed.
    "step_failed" => StepFailed { step: Box<str>, cause: Box<Reason> },
    /// The run was cancelled, and a cleanup step failed.
    "cleanup_failed" => CleanupFailed { step: Box<str>, cancel: Box<Reason>, cause: Box<Reason> },
    /// The run was cancelled, and its cleanup was stopped.
    "cleanup_stopped" => CleanupStopped { cancel: Box<Reason>, cause: Box<Reason> },
    /// `cleanup_timeout` has passed.
    "cleanup_timed_out" => CleanupTimedOut { timeout: Millis },
    /// A user paused or resumed the whole workflow.
    "workflow_controlled" => WorkflowControlled { version: u64, by: Box<str> },
    /// A user retried the run.
    "retried" => Retried { steps: Box<str> },
    /// The run has ended.
    "run_ended" => RunEnded { status: RunStatus, cause: Box<Reason> },

    // Steps
    /// The step's `when` is false.
    "condition_false" => ConditionFalse,
    /// A step that this one needs had another outcome than the required one.
    "need_unmet" => NeedUnmet { step: Box<str>, status: StepStatus },
    /// An expression has no valid value.
    "invalid_expression" => InvalidExpression { key: Box<str>, error: Box<str> },
    /// The cluster refused the step's task, job or run.
    "refused" => Refused { error: Box<str> },
    /// The step's image waits for a scanner.
    "scan_pending" => ScanPending { error: Box<str> },
    /// The step's project is not active.
    "project_inactive" => ProjectInactive { error: Box<str> },
    /// The step's matrix has no cells.
    "matrix_empty" => MatrixEmpty,
    /// A matrix, run, project or request would have too many cells.
    "too_many_cells" => TooManyCells { cells: usize, max: usize },
    /// A run would have too many cells.
    "run_too_large" => RunTooLarge { cells: usize, max: usize },
    /// A project would have too many cells.
    "project_full" => ProjectFull { project: Box<str>, cells: usize, max: usize },
    /// A request would create too many cells.
    "request_too_large" => RequestTooLarge { max: usize },
    /// Some of the step's cells failed.
    "cells_failed" => CellsFailed { failed: u32, total: u32 },
    /// An attempt was placed.
    "attempt_started" => AttemptStarted { number: u32, node: NodeName, alloc: AllocId },
    /// The step's task failed, or was lost.
    "attempt_failed" => AttemptFailed { cause: Box<Reason> },
    /// The step failed after retries.
    "attempts_exhausted" => AttemptsExhausted { attempts: u32, cause: Box<Reason> },
    /// The step did not write a declared output.
    "output_missing" => OutputMissing { name: Box<str> },
    /// An output does not have its declared type.
    "output_invalid" => OutputInvalid { name: Box<str>, error: Box<str> },
    /// The step's outputs exceed the limit.
    "outputs_too_large" => OutputsTooLarge { bytes: usize, max: usize },
    /// The step succeeded, and wrote an output that is not declared.
    "output_ignored" => OutputIgnored { name: Box<str> },
    /// The timeout of the step's run has passed.
    "run_timed_out" => RunTimedOut,
    /// A threshold of a budget is reached. Amounts are in millionths.
    "budget_warning" => BudgetWarning { budget: Box<str>, percent: u8, limit: u64 },
    /// A limit of a budget is exceeded, or would be with the step's estimate.
    "budget_exhausted" => BudgetExhausted {
        budget: Sparse<String>, spent: u64, estimate: u64, limit: u64
    },
    /// Running steps may still spend the rest of a budget.
    "budget_reserved" => BudgetReserved { budget: Box<str> },
    /// A step under a budget has no estimate before its first attempt has ended.
    "estimate_unknown" => EstimateUnknown { budget: Box<str> },
    /// A user changed a budget.
    "budget_set" => BudgetSet { of: Box<str>, limits: Box<str> },
    /// The gate was approved, or got its signal.
    "approved" => Approved { by: Box<str> },
    /// The gate was rejected.
    "rejected" => Rejected { by: Box<str> },
    /// The gate got no answer in time.
    "no_answer" => NoAnswer { timeout: Millis },
    /// `until` is false, and steps will run again.
    "check_pending" => CheckPending { redo: Box<str> },
    /// Steps run again, since `until` was false.
    "check_repeated" => CheckRepeated { redo: Box<str> },
    /// `until` did not become true in time.
    "check_timed_out" => CheckTimedOut { timeout: Millis },
    /// The job or run that the step started no longer exists.
    "child_gone" => ChildGone { job: Box<JobId>, run: Option<u64> },
    /// The job that the step started was stopped.
    "child_stopped" => ChildStopped { job: Box<JobId> },
    /// The version that the step started was replaced.
    "child_superseded" => ChildSuperseded { job: Box<JobId>, version: u64, by: u64 },
    /// The job, deployment or run that the step started did not succeed.
    "child_failed" => ChildFailed { job: Box<JobId> },
    /// The deployment that the step started did not succeed.
    "child_deployment_failed" => ChildDeploymentFailed {
        job: Box<JobId>, version: u64, cause: Box<Reason>
    },
    /// The run that the step started did not succeed.
    "child_run_ended" => ChildRunEnded {
        job: Box<JobId>, run: u64, status: RunStatus, cause: Box<Reason>
    },
    /// The run that the step started has exceeded a bound, and did not succeed.
    "child_run_aborted" => ChildRunAborted { job: Box<JobId>, run: u32, cause: Box<Reason> },
    /// A gate that was rejected before has timed out.
    "after_rejection" => AfterRejection { cause: Box<Reason> },
    /// The step is tried again.
    "retrying" => Retrying { failure: StepFailure, cause: Box<Reason> },
    /// The step has ended.
    "step_ended" => StepEnded { status: StepStatus, cause: Box<Reason> },

    // Projects
    /// The project has reserved more than its new maximum.
    "over_quota" => OverQuota { measure: Measure, reserved: u64, max: u64 },
    /// One of the project's jobs keeps the earlier value of a variable.
    "variable_not_applied" => VariableNotApplied {
        job: Box<JobId>, path: Box<str>, cause: Box<Reason>
    },
    /// The project has claimed a name.
    "name_claimed" => NameClaimed { name: Box<str> },
    /// The project has released a name.
    "name_released" => NameReleased { name: Box<str> },
    /// The project shares a name.
    "name_shared" => NameShared { name: Box<str>, with: Box<str> },
    /// The project no longer shares a name.
    "name_unshared" => NameUnshared { name: Box<str>, with: Box<str> },

    // Migrations
    /// The copy of ZooKeeper's tree differs from its source.
    "copy_differs" => CopyDiffers { difference: Box<str> },

    // Refusals, from format 4 on
    /// The object does not exist.
    "not_found" => NotFound { kind: Box<str>, name: Box<str> },
    /// A change through Marathon's API was drafted from an older state.
    "draft_outdated" => DraftOutdated,
    /// An import would replace znodes that clients see.
    "tree_not_empty" => TreeNotEmpty { nodes: usize, sessions: usize },
}

impl Reason {
    /// No reason.
    pub const NONE: Self = Self::Text(String::new());

    /// Whether there is no reason.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Text(text) if text.is_empty())
    }

    /// Whether every format can store it.
    pub fn is_text(&self) -> bool {
        matches!(self, Self::Text(_))
    }

    /// The API's `reason_code`; none for a text.
    pub fn code(&self) -> Option<&'static str> {
        match self {
            Self::Status { cause, .. } | Self::Health { cause, .. } | Self::Ready { cause, .. } => {
                cause.code()
            }
            Self::StatusSet { cause, .. }
            | Self::Restarted { cause }
            | Self::Stopping { cause }
            | Self::Moving { cause, .. }
            | Self::Reverting { cause, .. }
            | Self::NoHealthyVersion { cause }
            | Self::DataNotReverted { cause, .. }
            | Self::SecretNotReverted { cause, .. }
            | Self::PlanFailed { cause, .. }
            | Self::RunEnded { cause, .. }
            | Self::AfterRejection { cause }
            | Self::Retrying { cause, .. }
            | Self::StepEnded { cause, .. } => cause.code(),
            Self::Reported { kind, .. } => Some(kind.into()),
            Self::StepPlaced { .. } | Self::AttemptStarted { .. } => Some("placed"),
            Self::PreemptedBy { .. } => Some("preempted"),
            Self::ReclaimedBy { .. } => Some("reclaimed"),
            Self::ProbationStarted { .. } => Some("probation"),
            Self::PlanSuperseded => Some("superseded"),
            Self::Timeout { .. } => Some("timed_out"),
            Self::RunTooLarge { .. } | Self::ProjectFull { .. } | Self::RequestTooLarge { .. } => {
                Some("too_many_cells")
            }
            Self::CheckRepeated { .. } => Some("check_pending"),
            Self::ChildDeploymentFailed { .. }
            | Self::ChildRunEnded { .. }
            | Self::ChildRunAborted { .. } => Some("child_failed"),
            _ => self.tag(),
        }
    }

    /// The kind of the report, if the reason is one that an agent has reported.
    pub fn report_kind(&self) -> Option<ReportKind> {
        match self {
            Self::Reported { kind, .. } => Some(*kind),
            Self::Text(text) => search::report_kind(text),
            _ => None,
        }
    }

    /// It, and its causes at any depth.
    pub fn with_causes(&self) -> Vec<&Self> {
        let mut all = vec![self];
        all.extend(self.causes().into_iter().flat_map(Self::with_causes));
        all
    }

    /// The parts of its sentence that can quote a task's command or output.
    pub fn reports(&self) -> Vec<&str> {
        use ReportKind::{CutOff, PortInUse, Pulling, RuntimeDown, VolumeMissing, WaitingForJob};
        match self {
            Self::Text(text) if text.is_empty() => Vec::new(),
            Self::Text(text) => vec![text.as_str()],
            Self::Reported {
                kind: CutOff | PortInUse | Pulling | RuntimeDown | VolumeMissing | WaitingForJob,
                ..
            } => Vec::new(),
            Self::Reported { text, .. } => vec![&**text],
            Self::TaskExited { how, .. } | Self::TaskFailed { how, .. } => vec![&**how],
            Self::NoProgress { awaited, .. } => Vec::from_iter(search::awaited_report(awaited)),
            _ => self.causes().into_iter().flat_map(Self::reports).collect(),
        }
    }

    /// Whether it is the end of a step or run that has failed.
    pub fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::StepEnded { status: StepStatus::Failed, .. }
                | Self::RunEnded { status: RunStatus::Failed, .. }
        )
    }

    /// Why a deployment failed, without the revert that followed.
    pub fn without_revert(&self) -> Self {
        match self {
            Self::Reverting { cause, .. } => (**cause).clone(),
            Self::Text(text) => search::without_revert(text).into(),
            _ => self.clone(),
        }
    }
}

static_default!(Reason, Reason::NONE);

impl Default for Reason {
    fn default() -> Self {
        Self::NONE
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Reason {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<StopReason> for Reason {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::JobStopped => Self::JobStopped,
            StopReason::ScaledDown => Self::ScaledDown,
            StopReason::Updated => Self::Updated,
            StopReason::Drained => Self::Drained,
            StopReason::NodeUnfit => Self::NodeUnfit,
            StopReason::TimedOut => Self::TimedOut,
            StopReason::NodeLost => Self::NodeLost,
            StopReason::Moved => Self::Moved,
            StopReason::Preempted => Self::Preempted,
            StopReason::Rebalanced => Self::Rebalanced,
            StopReason::Reverted => Self::Reverted,
            StopReason::Reconnected => Self::Reconnected,
            StopReason::ProjectPaused => Self::ProjectPaused,
            StopReason::Reclaimed => Self::Reclaimed,
            StopReason::Killed => Self::Killed,
            StopReason::KilledByFramework => Self::KilledByFramework,
        }
    }
}
