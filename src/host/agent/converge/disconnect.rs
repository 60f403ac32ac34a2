//! Lost contact with all servers: stops allocations after their job's `disconnect.stop_after`, or
//! at once on a clone, and starts them again if the leader still wants them.

use super::alloc::Alloc;
use super::machine::AllocReconciler;
use super::task::ObservedState;
use crate::model::jobs::allocation::TaskPhase;
use crate::model::time::{Millis, Timestamp};

impl AllocReconciler {
    /// Records that contact with the servers was lost `silent_for` ago, unless an earlier time is
    /// recorded.
    pub(super) fn on_disconnect(&mut self, now: Timestamp, silent_for: Millis) {
        for (id, alloc) in &mut self.allocs {
            if alloc.unheard_since.is_none() {
                alloc.unheard_since = Some(now - silent_for);
                self.touched.insert(*id);
                if alloc.assignment.spec.disconnect.stop_after.is_some() {
                    self.dirty.insert(*id);
                }
            }
        }
    }

    /// Also those without data, since they would run twice and no order could stop them.
    pub(super) fn cut_off_all(&mut self) {
        for (id, alloc) in self.allocs.iter_mut().filter(|(_, alloc)| alloc.should_run()) {
            alloc.cut_off = true;
            self.touched.insert(*id);
            self.dirty.insert(*id);
        }
    }

    /// Contact is back: the leader decides whether stopped allocations run again.
    pub(super) fn on_reconnect(&mut self, now: Timestamp) {
        for (id, alloc) in &mut self.allocs {
            let unheard = alloc.unheard_since.take().is_some();
            if unheard && alloc.outcome.is_some() {
                // The leader does not know yet that it was stopped.
                alloc.ended_at = now;
            }
            if unheard && alloc.assignment.spec.disconnect.stop_after.is_some() {
                self.dirty.insert(*id);
            }
            if std::mem::take(&mut alloc.cut_off) {
                alloc.resume_tasks();
                self.dirty.insert(*id);
            }
        }
    }
}

impl Alloc {
    /// When it has to stop because of `disconnect.stop_after`.
    pub(super) fn cut_off_at(&self) -> Option<Timestamp> {
        if self.cut_off || !self.should_run() {
            return None;
        }
        Some(self.unheard_since? + self.assignment.spec.disconnect.stop_after?)
    }

    /// Whether it may start again, but only once a server is reachable.
    pub(super) fn only_cut_off(&self) -> bool {
        self.cut_off && !self.gone && !self.stop && self.failing.is_none()
    }

    /// The reason that its report states.
    pub(super) fn cut_off_message(&self) -> String {
        let Some(after) = self.assignment.spec.disconnect.stop_after else {
            return "stopped: another host was connected as this node".to_owned();
        };
        format!("stopped: no contact with any server for {after} (disconnect.stop_after)")
    }

    fn resume_tasks(&mut self) {
        for task in self.tasks.values_mut().filter(|task| !task.done) {
            task.next_start = Timestamp(0);
            if task.seen == ObservedState::Ended || task.seen == ObservedState::Absent {
                task.state.phase = TaskPhase::Pending;
            }
        }
    }
}
