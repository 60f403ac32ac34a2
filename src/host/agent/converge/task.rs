//! The state of one task, and its next step.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Action;
use super::checks::ReportThrottles;
use super::oom::CountedKills;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::ListedTask;
use crate::model::jobs::allocation::{
    Assignment, CheckResult, Health, ReportKind, TaskPhase, TaskState,
};
use crate::model::jobs::job::{HealthCheck, Probe, TaskRuntime, TaskSpec};
use crate::model::time::{Millis, Timestamp};

/// Delay before an operation is retried that failed because of the runtime, not the task.
const OP_RETRY_DELAY: Millis = Millis(1000);

/// The last known state of a task in its runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ObservedState {
    /// Unknown: it has to be inspected first.
    #[default]
    Unknown,
    /// It does not exist.
    Absent,
    /// It is running.
    Running,
    /// It has exited, and its exit is known.
    Ended,
}

/// An operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Start,
    Stop,
    Inspect,
    Remove,
}

/// The name of a runtime, one of a fixed set.
type RuntimeName = &'static str;

/// A task as the agent knows it. Survives restarts of the agent, except for what can be inspected
/// again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Task {
    #[serde(skip)]
    pub(super) seen: ObservedState,
    #[serde(skip)]
    pub(super) op: Option<Op>,
    /// The start in flight was cancelled.
    #[serde(skip)]
    pub(super) called_off: bool,
    /// Something changed during an operation, so that the task has to be inspected again.
    #[serde(skip)]
    pub(super) recheck: bool,
    /// Its process has exited, and the runtime has not reported that yet.
    #[serde(skip)]
    pub(super) is_exiting: bool,
    /// The number of the last operation that started or finished.
    #[serde(skip)]
    pub(super) sequence: u64,
    /// No operation other than a start before this time.
    #[serde(skip)]
    pub(super) retry_at: Timestamp,
    /// Its runtime has not answered for a long time.
    #[serde(skip)]
    pub(super) out_of_reach: bool,
    /// The run that is being checked.
    #[serde(skip)]
    pub(super) probed: Option<u64>,
    /// The reasons of failing checks, and when they were reported.
    #[serde(skip)]
    pub(super) throttles: ReportThrottles,
    /// Why the last operation failed; empty if it did not.
    #[serde(skip)]
    pub(super) trouble: String,
    /// The download progress of the start in flight; may be empty.
    #[serde(skip)]
    pub(super) progress: String,
    /// The task whose network it uses has ended, so that it is restarted once it runs.
    #[serde(default)]
    pub(super) lost_network: bool,
    /// A flaw of its start, which is reported while it runs; may be empty.
    #[serde(default)]
    pub(super) warning: String,
    #[serde(with = "runtime_word")]
    pub(super) runtime: RuntimeName,
    stop_grace: Millis,
    pub(super) has_check: bool,
    /// Its liveness check had passed in this run before it failed.
    #[serde(default)]
    pub(super) has_passed: bool,
    #[serde(default)]
    pub(super) has_readiness: bool,
    /// In place of a readiness check, its routed ports have to accept connections.
    #[serde(default)]
    pub(super) checks_routes: bool,
    /// The container ID, or `pid:N`.
    pub(super) handle: Option<String>,
    /// The adopted container, until orch starts one of its own.
    #[serde(default)]
    pub(super) adopted: Option<String>,
    /// The adopted container after its exit, while it is being removed.
    #[serde(default)]
    pub(super) left: Option<String>,
    /// It was started, and its exit is not processed yet.
    pub(super) live: bool,
    /// The host has rebooted since it was last seen running.
    #[serde(default)]
    pub(super) doubted: bool,
    /// The next start needs a new container.
    pub(super) fresh: bool,
    /// It is complete: it exited with 0, and the job is not to run for ever.
    pub(super) done: bool,
    /// Why it has to be restarted although it runs, for example a failed health check.
    pub(super) kill: Option<String>,
    /// That is its liveness check.
    #[serde(default)]
    pub(super) killed_by_check: bool,
    /// It was ordered to stop, so that its exit is no failure.
    #[serde(default)]
    pub(super) asked: bool,
    /// Counts starts; results that belong to an earlier run are ignored.
    pub(super) run: u64,
    /// Times of the restarts within the policy's time window.
    pub(super) recent: VecDeque<Timestamp>,
    /// The earliest time of the next start.
    pub(super) next_start: Timestamp,
    #[serde(default)]
    pub(super) kills: CountedKills,
    pub(super) health: Health,
    pub(super) state: TaskState,
}

/// What a decision depends on besides the task.
pub(super) struct DecisionContext {
    pub(super) now: Timestamp,
    pub(super) should_run: bool,
    pub(super) gone: bool,
    pub(super) held: bool,
    /// It has to stop after `shutdown_delay`.
    pub(super) lingers: bool,
}

impl Task {
    pub(super) fn new(job: &crate::model::jobs::job::JobSpec, spec: &TaskSpec) -> Self {
        let runtime = match spec.runtime {
            TaskRuntime::Docker { .. } => "docker",
            TaskRuntime::Process => "process",
        };
        Self {
            seen: ObservedState::Unknown,
            op: None,
            called_off: false,
            recheck: false,
            is_exiting: false,
            sequence: 0,
            retry_at: Timestamp(0),
            out_of_reach: false,
            probed: None,
            throttles: ReportThrottles::default(),
            trouble: String::new(),
            progress: String::new(),
            lost_network: false,
            warning: String::new(),
            runtime,
            stop_grace: spec.stop_grace,
            has_check: spec.healthcheck.is_some() || spec.options.image_check.is_some(),
            has_passed: false,
            has_readiness: spec.readiness.is_some(),
            checks_routes: !job.unchecked_routes(spec).is_empty(),
            handle: None,
            adopted: None,
            left: None,
            live: false,
            doubted: false,
            fresh: false,
            done: false,
            kill: None,
            killed_by_check: false,
            asked: false,
            run: 0,
            recent: VecDeque::new(),
            next_start: Timestamp(0),
            kills: CountedKills::default(),
            health: Health::Unknown,
            state: TaskState::default(),
        }
    }

    /// See [`AllocReconciler::shift_clock`](super::AllocReconciler::shift_clock).
    pub(super) fn shift_clock(&mut self, by: i64) {
        self.retry_at = self.retry_at.shifted(by);
        self.next_start = self.next_start.shifted(by);
        self.recent.iter_mut().for_each(|at| *at = at.shifted(by));
        self.throttles.shift_clock(by);
    }

    /// Whether its state is unknown: its runtime does not answer, and no check that works without
    /// the runtime passes.
    pub(super) fn is_unknown(&self, spec: Option<&TaskSpec>) -> bool {
        let passes = |check: &Option<HealthCheck>, result: &Option<Box<CheckResult>>| {
            check.as_ref().is_some_and(|check| !matches!(check.probe, Probe::Command { .. }))
                && result.as_ref().is_some_and(|result| result.passing)
        };
        let passes_check = spec.is_some_and(|spec| {
            passes(&spec.healthcheck, &self.state.liveness)
                || passes(&spec.readiness, &self.state.readiness)
        });
        self.out_of_reach && self.live && !(passes_check && self.probed.is_some())
    }

    /// Restarts since it was placed.
    pub(crate) fn restarts(&self) -> u32 {
        self.state.restarts
    }

    /// Kills for memory since it was placed.
    pub(crate) fn oom_kills(&self) -> u32 {
        self.state.exits.as_ref().map_or(0, |exits| exits.oom_kills)
    }

    /// Whether it runs. While it is being inspected, its last known state counts.
    pub(super) fn is_up(&self) -> bool {
        self.seen == ObservedState::Running
            || (self.seen == ObservedState::Unknown && self.live && !self.doubted)
    }

    /// Adopts a container. If that exits, orch starts one of its own.
    pub(super) fn adopt(&mut self, container: &str) {
        self.adopted = Some(container.to_owned());
        self.handle = self.adopted.clone();
        self.fresh = true;
    }

    /// Whether it is an adopted container, which listings don't contain.
    pub(crate) fn is_adopted(&self) -> bool {
        self.adopted.is_some() && self.adopted == self.handle
    }

    /// Resets the task, because its allocation has to run again.
    pub(super) fn reset(&mut self) {
        self.done = false;
        self.kill = None;
        self.killed_by_check = false;
        self.fresh = true;
        self.recent.clear();
        self.next_start = Timestamp(0);
        if self.seen != ObservedState::Running {
            self.state.phase = TaskPhase::Pending;
            self.state.clear_error();
        }
    }

    /// The name of its runtime.
    pub(crate) fn runtime(&self) -> &'static str {
        self.runtime
    }

    /// The container ID, or `pid:N`; none if it does not exist.
    pub(crate) fn handle(&self) -> Option<&str> {
        self.handle.as_deref()
    }

    /// The volumes that its image declares, if that is known.
    pub(crate) fn image_volumes(&self) -> Option<&[String]> {
        Some(&self.state.image.as_ref()?.config.volumes)
    }

    /// Whether it is known to run.
    pub(crate) fn running(&self) -> bool {
        self.seen == ObservedState::Running
    }

    /// Whether the exit of its last run was processed.
    pub(crate) fn has_exited(&self) -> bool {
        !self.live && self.state.exit_code.is_some()
    }

    /// Whether the agent has sent it the stop signal, or is about to.
    pub(crate) fn is_being_stopped(&self) -> bool {
        self.asked || self.kill.is_some()
    }

    /// The start of its last run.
    pub(crate) fn started_at(&self) -> Option<Timestamp> {
        self.state.started_at
    }

    /// Whether it neither runs nor may run.
    pub(super) fn is_down(&self) -> bool {
        self.op.is_none() && matches!(self.seen, ObservedState::Absent | ObservedState::Ended)
    }

    /// Whether nothing of it is left in the runtime.
    pub(super) fn is_removed(&self) -> bool {
        self.op.is_none() && self.seen == ObservedState::Absent
    }

    /// Processes its entry in the runtime's listing.
    pub(super) fn on_listed(&mut self, found: Option<&ListedTask>) {
        if found.is_none() && self.is_adopted() {
            // It is missing in the listing, and has to be inspected.
            self.recheck |= self.seen == ObservedState::Running;
            return;
        }
        if found.is_some() {
            self.adopted = None;
        }
        match found {
            Some(found) if found.running => {
                if !self.live || self.handle.as_deref() != Some(&found.handle) {
                    self.live = true;
                    self.new_run();
                }
                self.handle = Some(found.handle.clone());
                self.state.container_id = self.handle.as_deref().map(Box::from);
                // Inspected once, to learn when it started.
                self.seen = match self.state.started_at {
                    Some(_) if self.state.phase == TaskPhase::Running => ObservedState::Running,
                    _ => ObservedState::Unknown,
                };
            }
            Some(found) => {
                let known = self.handle.as_deref() == Some(&found.handle) && !self.live;
                if !(known && self.seen == ObservedState::Ended) {
                    self.handle = Some(found.handle.clone());
                    self.seen = ObservedState::Unknown;
                }
            }
            None => {
                if self.live {
                    // Another program removed it, so that its exit code is unknown.
                    self.seen = ObservedState::Unknown;
                } else {
                    self.handle = None;
                    self.seen = ObservedState::Absent;
                }
            }
        }
    }

    /// The time of its next step, if it only waits for time. No start before `held_until`.
    pub(super) fn deadline(
        &self,
        wanted: bool,
        lingers_until: Timestamp,
        held_until: Timestamp,
    ) -> Option<Timestamp> {
        let step = self.next_step_at(wanted, lingers_until, held_until);
        step.into_iter().chain(self.next_reason_at()).min()
    }

    fn next_step_at(
        &self,
        wanted: bool,
        lingers_until: Timestamp,
        held_until: Timestamp,
    ) -> Option<Timestamp> {
        match self.seen {
            ObservedState::Absent | ObservedState::Ended if wanted && !self.done => {
                Some(self.next_start.max(held_until))
            }
            ObservedState::Unknown if self.handle.is_some() => Some(self.retry_at),
            ObservedState::Running if self.kill.is_some() => Some(self.retry_at),
            ObservedState::Running if !wanted => Some(self.retry_at.max(lingers_until)),
            ObservedState::Ended if !wanted && self.retry_at > Timestamp(0) => Some(self.retry_at),
            _ => None,
        }
    }

    /// Returns the next action, and records it as the operation in flight.
    pub(super) fn decide(
        &mut self,
        key: TaskKey,
        assignment: &Arc<Assignment>,
        situation: &DecisionContext,
    ) -> Option<Action> {
        let wanted = situation.should_run && !self.done;
        if let Some(op) = self.op {
            let call_off = op == Op::Start && !wanted && !self.called_off;
            self.called_off |= call_off;
            return call_off.then_some(Action::CancelStart { key });
        }
        if std::mem::take(&mut self.recheck) && self.handle.is_some() {
            self.seen = ObservedState::Unknown;
        }
        let runtime = self.runtime;
        let backing_off = situation.now < self.retry_at;
        let (op, action) = match (self.seen, self.handle.clone()) {
            (ObservedState::Unknown, Some(handle)) if !backing_off => {
                (Op::Inspect, Action::Inspect { key, runtime, handle })
            }
            (ObservedState::Running, Some(handle))
                if (self.kill.is_some() || (!wanted && !situation.lingers)) && !backing_off =>
            {
                self.asked = self.kill.is_none();
                (Op::Stop, Action::Stop { key, runtime, handle, grace: self.stop_grace })
            }
            (ObservedState::Ended, Some(handle)) if situation.gone && !backing_off => {
                (Op::Remove, Action::Remove { key, runtime, handle })
            }
            (ObservedState::Absent | ObservedState::Ended, handle)
                if wanted && !situation.held && situation.now >= self.next_start =>
            {
                let can_reuse = self.seen == ObservedState::Ended && !self.fresh;
                let reuse = if can_reuse { handle } else { None };
                self.called_off = false;
                self.is_exiting = false;
                self.progress.clear();
                // A repeated check of a volume is not reported.
                let kind = self.state.error_kind;
                if !matches!(kind, Some(ReportKind::VolumeMissing | ReportKind::WaitingForJob)) {
                    self.state.phase = TaskPhase::Starting;
                }
                (Op::Start, Action::Start { key, assignment: assignment.clone(), reuse })
            }
            _ => return None,
        };
        self.op = Some(op);
        Some(action)
    }

    /// Starts counting a new run; nothing is known of it yet.
    pub(super) fn new_run(&mut self) {
        self.run += 1;
        self.asked = false;
        self.reset_checks();
    }

    /// Records that it runs.
    pub(super) fn mark_running(&mut self, started_at: Timestamp) {
        self.seen = ObservedState::Running;
        self.doubted = false;
        self.live = true;
        self.state.phase = TaskPhase::Running;
        self.state.started_at = Some(started_at);
        self.state.container_id = self.handle.as_deref().map(Box::from);
        self.state.finished_at = None;
        self.state.clear_error();
        if !self.has_check {
            self.health = Health::Healthy;
        }
    }

    /// Delays the next operation, after one that failed because of the runtime.
    pub(super) fn delay_retry(&mut self, now: Timestamp) {
        self.retry_at = now + OP_RETRY_DELAY;
    }
}

/// Serializes runtimes by their names.
mod runtime_word {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        word: &super::RuntimeName,
        s: S,
    ) -> Result<S::Ok, S::Error> {
        s.serialize_str(word)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        d: D,
    ) -> Result<super::RuntimeName, D::Error> {
        match String::deserialize(d)?.as_str() {
            "docker" => Ok("docker"),
            "process" => Ok("process"),
            other => Err(serde::de::Error::custom(format!("unknown runtime: {other}"))),
        }
    }
}
