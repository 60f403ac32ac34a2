//! Reacts to health checks: an unhealthy task is restarted, one that is not ready receives no
//! traffic. Limits how often a changing reason is reported.
//!
//! A replica leaves the endpoints `shutdown_delay` before its stop signal. The agent does all of
//! this, so that it works without a server.

use super::Action;
use super::event::{CheckKind, CheckOutcome};
use super::machine::AllocReconciler;
use super::task::{ObservedState, Op, Task};
use crate::agent::tasks::launch_spec::TaskKey;
use crate::model::jobs::allocation::{Assignment, CheckResult, Health};
use crate::model::time::{Millis, Timestamp};
use std::sync::Arc;

/// Minimum interval between reports of a failing check's reason, which may contain a counter.
const REASON_INTERVAL: Millis = Millis::from_secs(5);

/// When the reason of a check was last reported, and the next one to report.
#[derive(Debug, Clone, Default)]
pub(super) struct ReportThrottle {
    at: Timestamp,
    pending: Option<String>,
}

/// The report throttles of both checks.
#[derive(Debug, Clone, Default)]
pub(super) struct ReportThrottles {
    liveness: ReportThrottle,
    readiness: ReportThrottle,
}

impl ReportThrottles {
    pub(super) fn shift_clock(&mut self, by: i64) {
        self.liveness.at = self.liveness.at.shifted(by);
        self.readiness.at = self.readiness.at.shifted(by);
    }
}

impl AllocReconciler {
    /// Processes the result of a check, for the task's `run`-th run.
    pub(super) fn on_check_result(
        &mut self,
        now: Timestamp,
        key: &TaskKey,
        run: u64,
        kind: CheckKind,
        finding: CheckOutcome,
    ) {
        let task = self.allocs.get(&key.alloc).and_then(|alloc| alloc.tasks.get(&key.task));
        let up = task.is_some_and(|task| self.up.contains(task.runtime));
        let is_compose =
            self.allocs.get(&key.alloc).is_some_and(|alloc| alloc.assignment.spec.is_compose());
        self.update_task(key, |task, _| {
            if task.run != run || task.seen != ObservedState::Running || task.kill.is_some() {
                return;
            }
            match (kind, &finding) {
                (CheckKind::Liveness, CheckOutcome::Passes) => task.health = Health::Healthy,
                (CheckKind::Liveness, CheckOutcome::Unhealthy { is_final: false, .. }) => {
                    task.has_passed |= task.health == Health::Healthy;
                    task.health = Health::Unhealthy;
                }
                (
                    CheckKind::Liveness,
                    CheckOutcome::Fails(reason) | CheckOutcome::Unhealthy { reason, .. },
                ) => {
                    // An adopted task that never passed may listen on another port than the one
                    // checked. Compose files leave out `start_period`, since Compose never kills.
                    task.has_passed |= task.health == Health::Healthy;
                    let known = task.has_passed || !(task.is_adopted() || is_compose);
                    task.health = Health::Unhealthy;
                    // If the runtime is unavailable, the check may fail although the task is
                    // healthy. It is repeated when the runtime answers.
                    task.kill = (up && known).then(|| format!("health check failed: {reason}"));
                    task.killed_by_check = task.kill.is_some();
                }
                (CheckKind::Liveness, CheckOutcome::Pending(_)) | (CheckKind::Readiness, _) => {}
            }
            task.record_check(now, kind, finding);
        });
    }
}

impl Task {
    fn record_check(&mut self, now: Timestamp, kind: CheckKind, finding: CheckOutcome) {
        let (passing, message, failures) = match finding {
            CheckOutcome::Passes => (true, String::new(), None),
            CheckOutcome::Fails(reason) | CheckOutcome::Pending(reason) => (false, reason, None),
            CheckOutcome::Unhealthy { reason, failures, .. } => (false, reason, Some(failures)),
        };
        let (known, throttle) = match kind {
            CheckKind::Liveness => (&mut self.state.liveness, &mut self.throttles.liveness),
            CheckKind::Readiness => (&mut self.state.readiness, &mut self.throttles.readiness),
        };
        match known {
            Some(known) if known.passing == passing => {
                known.failures = failures;
                throttle.pending = (known.message != message).then_some(message);
            }
            _ => {
                *known = Some(Box::new(CheckResult { passing, message, since: now, failures }));
                *throttle = ReportThrottle { at: now, pending: None };
            }
        }
        self.flush_reasons(now);
    }

    /// Reports the reasons that have waited long enough.
    pub(super) fn flush_reasons(&mut self, now: Timestamp) {
        let ReportThrottles { liveness, readiness } = &mut self.throttles;
        let state = &mut self.state;
        for (known, throttle) in
            [(&mut state.liveness, liveness), (&mut state.readiness, readiness)]
        {
            if let Some(known) = known
                && now >= throttle.at + REASON_INTERVAL
                && let Some(reason) = throttle.pending.take()
            {
                known.message = reason;
                throttle.at = now;
            }
        }
    }

    /// When the next reason may be reported.
    pub(super) fn next_reason_at(&self) -> Option<Timestamp> {
        let ReportThrottles { liveness, readiness } = &self.throttles;
        [liveness, readiness]
            .into_iter()
            .filter(|throttle| throttle.pending.is_some())
            .map(|throttle| throttle.at + REASON_INTERVAL)
            .min()
    }

    /// Resets the results of its checks, at a start or an exit.
    pub(super) fn reset_checks(&mut self) {
        self.health = Health::Unknown;
        self.has_passed = false;
        self.state.liveness = None;
        self.state.readiness = None;
        self.throttles = ReportThrottles::default();
        self.trouble.clear();
    }

    /// Whether it can receive traffic: its readiness check passes; without one, it is healthy.
    pub(super) fn ready(&self) -> bool {
        if self.done {
            return true;
        }
        let is_ready = self.state.readiness.as_ref().is_some_and(|result| result.passing);
        let passes = if self.has_readiness {
            is_ready
        } else {
            self.health == Health::Healthy && (is_ready || !self.checks_routes)
        };
        let is_failing = self.state.liveness.as_ref().is_some_and(|check| check.failures.is_some());
        self.is_up() && !self.is_exiting && self.kill.is_none() && passes && !is_failing
    }

    /// Why it is not healthy or not ready; empty if it is both.
    pub(super) fn unready_reason(&self) -> String {
        let failing = |result: &Option<Box<CheckResult>>| {
            result.as_ref().filter(|result| !result.passing).map(|result| result.message.clone())
        };
        match (failing(&self.state.liveness), failing(&self.state.readiness)) {
            (Some(reason), _) => format!("not healthy: {reason}"),
            (None, Some(reason)) => format!("not ready: {reason}"),
            (None, None) => String::new(),
        }
    }

    /// Starts and stops its checks together with the task.
    pub(super) fn sync_probes(
        &mut self,
        key: TaskKey,
        assignment: &Arc<Assignment>,
        actions: &mut Vec<Action>,
    ) {
        let kinds = [
            self.has_check.then_some(CheckKind::Liveness),
            (self.has_readiness || self.checks_routes).then_some(CheckKind::Readiness),
        ];
        if kinds == [None, None] {
            return;
        }
        let up =
            self.seen == ObservedState::Running && self.kill.is_none() && self.op != Some(Op::Stop);
        match (&self.handle, self.probed) {
            (Some(handle), probed) if up && probed != Some(self.run) => {
                self.probed = Some(self.run);
                actions.extend(kinds.into_iter().flatten().map(|kind| Action::Probe {
                    key: key.clone(),
                    run: self.run,
                    kind,
                    assignment: assignment.clone(),
                    handle: handle.clone(),
                }));
            }
            (_, Some(_)) if !up => {
                self.probed = None;
                actions.push(Action::StopProbes { key });
            }
            _ => {}
        }
    }
}
