//! Reacts to health checks: an unhealthy task is restarted, one that is not ready receives no
//! traffic. Limits how often a changing reason is reported.

use super::Action;
use super::event::{CheckKind, Finding};
use super::machine::Converge;
use super::task::{Op, Seen, Task};
use crate::agent::order::TaskKey;
use crate::model::allocation::{Assignment, CheckResult, Health};
use crate::model::time::{Millis, Timestamp};
use std::sync::Arc;

/// Minimum interval between reports of a failing check's reason, which may contain a counter.
const REASON_PAUSE: Millis = Millis::from_secs(5);

/// When the reason of a check was last reported, and the next one to report.
#[derive(Debug, Clone, Default)]
pub(super) struct Telling {
    at: Timestamp,
    later: Option<String>,
}

/// The reasons of both checks.
#[derive(Debug, Clone, Default)]
pub(super) struct Tellings {
    liveness: Telling,
    readiness: Telling,
}

impl Tellings {
    pub(super) fn clock_set(&mut self, by: i64) {
        self.liveness.at = self.liveness.at.moved(by);
        self.readiness.at = self.readiness.at.moved(by);
    }
}

impl Converge {
    /// Processes the result of a check, for the task's `run`-th run.
    pub(super) fn checked(
        &mut self,
        now: Timestamp,
        key: &TaskKey,
        run: u64,
        kind: CheckKind,
        finding: Finding,
    ) {
        let task = self.allocs.get(&key.alloc).and_then(|alloc| alloc.tasks.get(&key.task));
        let up = task.is_some_and(|task| self.up.contains(task.runtime));
        let is_compose =
            self.allocs.get(&key.alloc).is_some_and(|alloc| alloc.assignment.spec.is_compose());
        self.with(key, |task, _| {
            if task.run != run || task.seen != Seen::Running || task.kill.is_some() {
                return;
            }
            match (kind, &finding) {
                (CheckKind::Liveness, Finding::Passes) => task.health = Health::Healthy,
                (CheckKind::Liveness, Finding::Fails(reason)) => {
                    // An adopted task that never passed may listen on another port than the one
                    // checked. Compose files leave out `start_period`, since Compose never kills.
                    task.has_passed |= task.health == Health::Healthy;
                    let known = task.has_passed || !(task.is_adopted() || is_compose);
                    task.health = Health::Unhealthy;
                    // If the runtime is unavailable, the check may fail although the task is
                    // healthy. It is repeated when the runtime answers.
                    task.kill = (up && known).then(|| format!("health check failed: {reason}"));
                }
                (CheckKind::Liveness, Finding::NotYet(_)) | (CheckKind::Readiness, _) => {}
            }
            task.found_out(now, kind, finding);
        });
    }
}

impl Task {
    fn found_out(&mut self, now: Timestamp, kind: CheckKind, finding: Finding) {
        let (passing, message) = match finding {
            Finding::Passes => (true, String::new()),
            Finding::Fails(reason) | Finding::NotYet(reason) => (false, reason),
        };
        let (known, telling) = match kind {
            CheckKind::Liveness => (&mut self.state.liveness, &mut self.tellings.liveness),
            CheckKind::Readiness => (&mut self.state.readiness, &mut self.tellings.readiness),
        };
        match known {
            Some(known) if known.passing == passing => {
                telling.later = (known.message != message).then_some(message);
            }
            _ => {
                *known = Some(CheckResult { passing, message, since: now });
                *telling = Telling { at: now, later: None };
            }
        }
        self.tell_reasons(now);
    }

    /// Reports the reasons that have waited long enough.
    pub(super) fn tell_reasons(&mut self, now: Timestamp) {
        let Tellings { liveness, readiness } = &mut self.tellings;
        let state = &mut self.state;
        for (known, telling) in [(&mut state.liveness, liveness), (&mut state.readiness, readiness)]
        {
            if let Some(known) = known
                && now >= telling.at + REASON_PAUSE
                && let Some(reason) = telling.later.take()
            {
                known.message = reason;
                telling.at = now;
            }
        }
    }

    /// When the next reason may be reported.
    pub(super) fn next_telling(&self) -> Option<Timestamp> {
        let Tellings { liveness, readiness } = &self.tellings;
        [liveness, readiness]
            .into_iter()
            .filter(|telling| telling.later.is_some())
            .map(|telling| telling.at + REASON_PAUSE)
            .min()
    }

    /// Resets the results of its checks, at a start or an exit.
    pub(super) fn forget_checks(&mut self) {
        self.health = Health::Unknown;
        self.has_passed = false;
        self.state.liveness = None;
        self.state.readiness = None;
        self.tellings = Tellings::default();
        self.trouble.clear();
    }

    /// Whether it can receive traffic: its readiness check passes; without one, it is healthy.
    pub(super) fn ready(&self) -> bool {
        if self.done {
            return true;
        }
        let passes = match self.has_readiness {
            true => self.state.readiness.as_ref().is_some_and(|result| result.passing),
            false => self.health == Health::Healthy,
        };
        self.is_up() && self.kill.is_none() && passes
    }

    /// Why it is not healthy or not ready; empty if it is both.
    pub(super) fn unfit(&self) -> String {
        let failing = |result: &Option<CheckResult>| {
            result.as_ref().filter(|result| !result.passing).map(|result| result.message.clone())
        };
        match (failing(&self.state.liveness), failing(&self.state.readiness)) {
            (Some(reason), _) => format!("not healthy: {reason}"),
            (None, Some(reason)) => format!("not ready: {reason}"),
            (None, None) => String::new(),
        }
    }

    /// Starts and stops its checks together with the task.
    pub(super) fn follow_checks(
        &mut self,
        key: TaskKey,
        assignment: &Arc<Assignment>,
        actions: &mut Vec<Action>,
    ) {
        let kinds = [
            self.has_check.then_some(CheckKind::Liveness),
            self.has_readiness.then_some(CheckKind::Readiness),
        ];
        if kinds == [None, None] {
            return;
        }
        let up = self.seen == Seen::Running && self.kill.is_none() && self.op != Some(Op::Stop);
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
                actions.push(Action::EndProbes { key });
            }
            _ => {}
        }
    }
}
