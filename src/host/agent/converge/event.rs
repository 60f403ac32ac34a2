//! The events that `AllocReconciler` takes, and the actions it returns.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::oom::GroupKills;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::{ListedTask, RuntimeError, TaskCondition};
use crate::agent::volumes::writer_probe::{CopyContents, MountedDirectory};
use crate::model::images::image::Image;
use crate::model::jobs::allocation::{AllocReport, Assignment};
use crate::model::name::AllocId;
use crate::model::runs::workflow::StepQuestion;
use crate::model::runs::workflow::budget::Amounts;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::writers::CopyDirectory;

/// An event for [`AllocReconciler`](super::AllocReconciler).
#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// The complete assignments, sent after connecting.
    Sync(AssignmentSnapshot),
    /// Changes of the assignments.
    Orders { run: Vec<Assignment>, stop: Vec<StopOrder>, forget: Vec<AllocId> },
    /// The task's image is being pulled.
    Pulling { key: TaskKey },
    /// The task's files are being fetched.
    Fetching { key: TaskKey, text: String },
    /// The node has the image of a task that is being started.
    Resolved { key: TaskKey, image: Box<Image> },
    /// A start has finished.
    Started { key: TaskKey, result: Result<String, RuntimeError> },
    /// A stop has finished.
    Stopped { key: TaskKey, result: Result<(), RuntimeError> },
    /// An inspection has finished.
    Inspected { key: TaskKey, result: Result<TaskCondition, RuntimeError> },
    /// A removal has finished.
    Removed { key: TaskKey, result: Result<(), RuntimeError> },
    /// The runtime reports that a task has changed.
    Changed { key: TaskKey },
    /// The process of a task has exited; how, an inspection will show.
    Exited { key: TaskKey },
    /// A container without orch's labels has changed, which may be an adopted one.
    ContainerChanged { handle: String },
    /// The result of listing a runtime, requested at `since` (see [`AllocReconciler::listing_sequence`]).
    Listed { runtime: &'static str, since: u64, found: Vec<ListedTask> },
    /// The search for a database has finished.
    Scanned { directory: CopyDirectory, result: Result<CopyContents, RuntimeError> },
    /// A runtime does not answer.
    Down { runtime: &'static str, message: String },
    /// A runtime has not answered for a long time.
    Unreachable { runtime: &'static str },
    /// The result of a check, for the task's `run`-th run.
    Checked { key: TaskKey, run: u64, kind: CheckKind, finding: CheckOutcome },
    /// The image of a task has no check, for the task's `run`-th run.
    Unchecked { key: TaskKey, run: u64 },
    /// A task has exceeded its disk limit.
    OverDisk { key: TaskKey, used: u64, limit: u64 },
    /// A step of a run has shown no activity for that long.
    Stalled { key: TaskKey, silent: Millis },
    /// A task is being started with a flaw that users should know of.
    Warning { key: TaskKey, text: String },
    /// A step of a run asks a question.
    Asked { key: TaskKey, question: StepQuestion },
    /// A task's own metrics were read; `error` is empty if that worked.
    Scraped { key: TaskKey, error: String },
    /// The host paths and anonymous volumes of a running task were searched for data.
    DataFound { key: TaskKey, found: Vec<crate::model::volumes::data::DataMount> },
    /// The totals of a running step's `$ORCH_USAGE`, and why they may be incomplete.
    UsageRead { key: TaskKey, usage: Amounts, problem: Option<String> },
    /// The kernel's count of kills for memory was read, in the run that began at `started_at`.
    KillsRead { key: TaskKey, started_at: Option<Timestamp>, kills: GroupKills },
    /// The agent stream was lost, after this time without a message. [`Event::Sync`] follows on
    /// reconnect.
    Disconnected { silent_for: Millis },
    /// Another host is this node. No task runs until the next [`Event::Sync`].
    RefusedAsClone,
    /// A timer has expired.
    Tick,
    /// Stop and remove everything.
    StopAll,
}

/// A kind of check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CheckKind {
    /// Liveness: on failure, the task is restarted.
    Liveness,
    /// Readiness: on failure, the replica receives no traffic.
    Readiness,
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    /// The check passes.
    Passes,
    /// The check fails, with the reason.
    Fails(String),
    /// A check with `unhealthy_after` has failed so often in a row; `is_final`: as often as `retries`.
    Unhealthy { reason: String, failures: u32, is_final: bool },
    /// No verdict yet, with the reason why it does not pass.
    Pending(String),
}

/// All assignments of this node, as the leader has them.
#[derive(Debug, Clone, Default)]
pub(crate) struct AssignmentSnapshot {
    pub(crate) run: Vec<Assignment>,
    pub(crate) stop: Vec<StopOrder>,
    /// Allocations that have ended and are not deleted yet.
    pub(crate) ended: BTreeSet<AllocId>,
    /// The number of the cluster's last recovery; 0: none.
    pub(crate) recovery: u64,
}

/// An order to stop an allocation.
#[derive(Debug, Clone)]
pub(crate) struct StopOrder {
    pub(crate) id: AllocId,
    pub(crate) generation: u64,
    /// Its job keeps running, as in an update.
    pub(crate) job_continues: bool,
    /// Set for adopted containers, which have no labels to find them by.
    pub(crate) assignment: Option<Assignment>,
}

/// An action for the agent to carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Start the task; with `reuse`, in its existing container.
    Start { key: TaskKey, assignment: Arc<Assignment>, reuse: Option<String> },
    /// Cancel a start that is still pulling the image.
    CancelStart { key: TaskKey },
    /// Stop the task.
    Stop { key: TaskKey, runtime: &'static str, handle: String, grace: Millis },
    /// Inspect the task.
    Inspect { key: TaskKey, runtime: &'static str, handle: String },
    /// Remove the task's container or directory.
    Remove { key: TaskKey, runtime: &'static str, handle: String },
    /// Start checking the task.
    Probe { key: TaskKey, run: u64, kind: CheckKind, assignment: Arc<Assignment>, handle: String },
    /// Stop checking the task.
    StopProbes { key: TaskKey },
    /// List the runtime's tasks, because a decision depends on them.
    List { runtime: &'static str },
    /// Search a directory for a database.
    Scan { runtime: &'static str, directory: CopyDirectory, mounted: Option<MountedDirectory> },
    /// Send a report to the leader.
    Report(AllocReport),
    /// Stop and remove a task that belongs to no known allocation.
    RemoveStray { runtime: &'static str, found: ListedTask },
    /// Delete the record of an allocation.
    Drop(AllocId),
}
