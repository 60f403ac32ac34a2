//! Collects from events and timers what has to be planned.

use std::collections::{BTreeMap, BTreeSet};

use super::backlog::Backlog;
use super::shape::demand;
use crate::model::deployments::release::ReleaseEvent;
use crate::model::name::JobId;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::volume::VolumeEvent;
use crate::state::{AllocChange, Event, JobChange, NodeChange, PlanEvent, State};

/// From this number of a job's allocations, or of nodes, their changes are coalesced.
const COALESCE_THRESHOLD: usize = 256;
/// The delay of a large job's pass for each allocation that has yet to report, in milliseconds.
const DELAY_PER_UNSTEADY_MS: u64 = 10;
/// Internal.
const COALESCE_DELAY_MAX: Millis = Millis::from_secs(5);
/// The delay from a node's change to the sweep of a large cluster.
const SWEEP_DELAY: Millis = Millis::from_secs(2);
/// The minimum delay of a pass that a planner has requested.
pub(super) const REPLAN_DELAY_MIN: Millis = Millis(5);
/// A time that is always due.
pub(super) const AT_ONCE: Option<Timestamp> = Some(Timestamp(0));

#[derive(Default)]
pub(super) struct DirtySet {
    /// The last event that was processed; none if anything may have changed.
    pub(super) cursor: Option<u64>,
    pub(super) jobs: BTreeSet<JobId>,
    /// When nodes and the timers of runs are planned.
    pub(super) cluster_at: Option<Timestamp>,
    /// When all jobs are checked.
    pub(super) sweep_at: Option<Timestamp>,
    /// Capacity was freed since the last pass.
    pub(super) freed: bool,
    /// Nodes have changed since the system jobs were planned.
    pub(super) nodes_changed: bool,
    /// The end of a rehearsal has no event, nor has the start of its services.
    is_rehearsal: bool,
    holds_services: bool,
    timers: BTreeSet<(Timestamp, JobId)>,
    timer_of: BTreeMap<JobId, Timestamp>,
}

pub(super) fn advance(timer: &mut Option<Timestamp>, to: Timestamp) {
    *timer = Some(timer.map_or(to, |known| known.min(to)));
}

/// For how long reports are collected, since a pass walks all allocations of its jobs.
fn report_delay(state: &State, id: &JobId) -> Millis {
    if state.live_count(id) < COALESCE_THRESHOLD {
        return Millis(0);
    }
    Millis(state.unsteady_count(id) as u64 * DELAY_PER_UNSTEADY_MS).min(COALESCE_DELAY_MAX)
}

/// The minimum delay of a job's timer; each of its allocations may have one.
pub(super) fn timer_delay(state: &State, id: &JobId) -> Millis {
    match state.live_count(id) {
        live if live < COALESCE_THRESHOLD => REPLAN_DELAY_MIN,
        live => Millis(live as u64).max(report_delay(state, id)).min(COALESCE_DELAY_MAX),
    }
}

impl DirtySet {
    /// Processes the events since the last call.
    pub(super) fn follow(&mut self, state: &State, now: Timestamp, backlog: &mut Backlog) {
        if self.read_events(state, now, backlog).is_none()
            || self.is_rehearsal != state.is_rehearsal()
            || self.holds_services != state.holds_services()
        {
            *self = Self { sweep_at: AT_ONCE, ..Self::default() };
            *backlog = Backlog::default();
        }
        self.cursor = Some(state.last_event());
        self.is_rehearsal = state.is_rehearsal();
        self.holds_services = state.holds_services();
    }

    /// None if anything may have changed.
    fn read_events(&mut self, state: &State, now: Timestamp, backlog: &mut Backlog) -> Option<()> {
        let events = state.events_after(self.cursor?).ok()?;
        let mut freed = BTreeSet::new();
        let mut placed = BTreeSet::new();
        let mut changed = BTreeSet::new();
        let mut reported = BTreeSet::new();
        let mut rules_changed = false;
        for record in &events {
            match &record.event {
                Event::JobChanged { job, change, .. } => {
                    changed.insert(job);
                    // Its priority, `avoid` or `replace_after` may be different.
                    rules_changed |= matches!(
                        change,
                        JobChange::Updated
                            | JobChange::Reverted
                            | JobChange::RolledBack
                            | JobChange::Configured
                            | JobChange::Purged
                    );
                    // They no longer share a shape with others.
                    self.jobs.extend(state.avoid_rules(job).map(|rule| rule.job.clone()));
                }
                Event::JobScaled { job, .. } => changed.extend([job]),
                Event::DeploymentChanged { job, .. } => {
                    self.jobs.insert(job.clone());
                    self.jobs.extend(state.restarted_after(job).cloned());
                    self.jobs.extend(state.restarted_while_waiting(job).cloned());
                }
                Event::RunChanged { job, .. } => {
                    self.jobs.insert(job.clone());
                }
                Event::AllocChanged { job, node, change, status, .. } => {
                    if status.ended()
                        || matches!(change, AllocChange::Removed | AllocChange::Stopping)
                    {
                        freed.insert(node);
                        changed.insert(job);
                    } else if *change == AllocChange::Placed {
                        placed.insert(job);
                    } else {
                        reported.insert(job);
                    }
                }
                Event::NodeChanged { node, change, .. } => {
                    freed.insert(node);
                    self.nodes_changed = true;
                    let is_large = state.node_count() >= COALESCE_THRESHOLD;
                    advance(&mut self.sweep_at, if is_large { now + SWEEP_DELAY } else { now });
                    if !matches!(change, NodeChange::Joined | NodeChange::Registered) {
                        self.cluster_at = AT_ONCE;
                        changed.extend(state.allocs_on(node).map(|alloc| &alloc.job));
                    }
                }
                // The jobs of a failed plan no longer wait for each other.
                Event::PlanChanged { change: PlanEvent::Failed, .. }
                | Event::ProjectChanged { .. }
                | Event::Restored
                | Event::TimeSet { .. } => return None,
                // A replica may wait for a volume, or for the end of a sync that may orphan its writer.
                Event::VolumeChanged { change, .. } if *change != VolumeEvent::Missing => {
                    advance(&mut self.sweep_at, now);
                }
                Event::SourceChanged { .. } if !state.volumes().is_empty() => rules_changed = true,
                // A release may begin without a change of any job.
                Event::ReleaseChanged { change: ReleaseEvent::Started, .. } => {
                    self.cluster_at = AT_ONCE;
                }
                Event::VariableChanged { .. }
                | Event::AnomalyChanged { .. }
                | crate::state::row_event!()
                | Event::PlanChanged { .. }
                | Event::LayerChanged { .. } => {}
            }
        }
        if rules_changed {
            self.cluster_at = AT_ONCE;
            backlog.unblock_all();
        } else if !freed.is_empty() {
            backlog.unblock_for(state, &freed);
        }
        self.freed |= !freed.is_empty();
        if !placed.is_empty() || !changed.is_empty() {
            backlog.unblock_companions();
        }
        let mut touched = changed.union(&reported).filter_map(|id| state.job(id));
        if touched.any(|job| job.spec().has_local_data()) {
            backlog.unblock_waiting_writers(state);
        }
        for &id in placed.union(&reported) {
            let delay = report_delay(state, id);
            let is_partial = placed.contains(id)
                && (state.job(id).is_some_and(|job| demand(state, id, job) > 0)
                    || state.runs().ready(id).next().is_some());
            if delay == Millis(0) || is_partial {
                changed.insert(id);
            } else {
                self.schedule(id, now + delay);
                self.jobs.extend(state.needed_by(id).cloned());
            }
        }
        for id in changed {
            self.jobs.insert(id.clone());
            // Those that wait for it, or end after it.
            self.jobs.extend(state.needed_by(id).cloned());
            self.jobs.extend(state.restarted_while_waiting(id).cloned());
            if let Some(job) = state.job(id).filter(|job| job.stopped) {
                self.jobs.extend(job.spec().needs().cloned());
                self.jobs.extend(crate::releases::successors(state, id));
            }
        }
        Some(())
    }

    /// Plans a job at this time at the latest.
    pub(super) fn schedule(&mut self, id: &JobId, at: Timestamp) {
        if self.timer_of.get(id).is_none_or(|known| at < *known) {
            self.cancel_timer(id);
            self.timer_of.insert(id.clone(), at);
            self.timers.insert((at, id.clone()));
        }
    }

    pub(super) fn cancel_timer(&mut self, id: &JobId) {
        if let Some(at) = self.timer_of.remove(id) {
            self.timers.remove(&(at, id.clone()));
        }
    }

    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        let job = self.timers.first().map(|(at, _)| *at);
        [job, self.cluster_at, self.sweep_at].into_iter().flatten().min()
    }

    /// Removes and returns the jobs that are due.
    pub(super) fn take_jobs(&mut self, now: Timestamp) -> BTreeSet<JobId> {
        while let Some((_, id)) = self.timers.first().filter(|(at, _)| *at <= now).cloned() {
            self.cancel_timer(&id);
            self.jobs.insert(id);
        }
        std::mem::take(&mut self.jobs)
    }
}
