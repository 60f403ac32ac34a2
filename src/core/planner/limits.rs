//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- expressions and workflows ---

/// Runs that one schedule starts at once for times that were missed.
pub const MISSED_RUNS_MAX: usize = 100;
/// How long schedules wait after a jump of cluster time, in milliseconds.
pub const SCHEDULE_HOLD_MS: u64 = 2 * 60_000;

// --- versions, events and retries ---

/// How long the reply to an `Idempotency-Key` is kept, in milliseconds.
pub const IDEMPOTENCY_KEPT_MS: u64 = 24 * 60 * 60 * 1000;

// --- projects and policies ---

/// Milliseconds without a placement after which a waiting job gets ahead of others.
pub const OVERDUE_MS: u64 = 10 * 60 * 1000;

// --- allocations and nodes ---

/// Ended allocations kept of each replica.
pub const ENDED_ALLOCATIONS_KEPT_PER_REPLICA: usize = 3;
/// Ended allocations that are kept longer for a job that no longer runs, since they show why.
pub const ENDED_ALLOCATIONS_KEPT_PER_JOB: usize = 20;
/// How long ended batch jobs, and lost nodes for which no replica waits, are kept, in milliseconds:
/// what happened on Friday can be seen on Monday.
pub const GONE_KEPT_MS: u64 = 4 * 24 * 60 * 60 * 1000;
/// Allocations that one command stops or expires. Internal.
pub const STOPS_PER_COMMAND_MAX: usize = 2048;
/// Replicas for which one planner pass preempts others. Internal.
pub const PREEMPTIONS_PER_PASS_MAX: usize = 4096;
/// Combinations of victims that are tried on one node before the first good one is taken. Internal.
pub const PREEMPTION_STEPS_MAX: usize = 20_000;
/// Replicas that one `orch rebalance` moves.
pub const REBALANCE_MOVES_MAX: u32 = 100;

// --- servers, the log and snapshots ---

/// How long an incomplete restore waits for its next chunk, in milliseconds.
pub const RESTORE_TIMEOUT_MS: u64 = 10 * 60 * 1000;

// --- Sources ---

/// Bytes of the name of a branch with a preview.
pub const PREVIEW_BRANCH_BYTES_MAX: usize = 200;

// --- Mesos frameworks ---

/// Acknowledged tasks of a framework that are kept for `orch ps` and `orch logs`, at least.
pub const FRAMEWORK_ENDED_TASKS_KEPT: usize = 1000;

// --- Moves of volumes ---

/// Moves of volumes that copy at a time; a project has half of them.
pub const RUNNING_MOVES_MAX: usize = 8;
/// Those of them from or to one node; a project has half of them.
pub const NODE_MOVES_MAX: usize = 2;
/// Passes that a move makes to shorten its pause.
pub const MOVE_PASSES_MAX: usize = 8;
/// Milliseconds that a move waits for the jobs which it has stopped to be ready again.
pub const MOVE_READY_TIMEOUT_MS: u64 = 5 * 60 * 1000;
/// Nodes to which a drain tries to move a volume.
pub const DRAIN_MOVE_ATTEMPTS_MAX: usize = 3;
