//! Collects from events and timers which jobs the next planning pass has to cover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::model::name::JobId;
use crate::planner::{Plan, PlanScope};
use crate::state::{AllocChange, Event, PlanEvent, State};

/// The minimum delay of a pass that a planner has requested.
const REPLAN_DELAY_MIN: Duration = Duration::from_millis(5);
/// The same for a full pass, which is more expensive.
const FULL_REPLAN_DELAY_MIN: Duration = Duration::from_millis(100);

/// Collects changes until the next pass.
#[derive(Debug)]
pub(crate) struct DirtySet {
    /// The last event that was processed.
    cursor: u64,
    scope: PlanScope,
    /// Capacity was freed, so that unplaced replicas may fit now.
    freed: bool,
    /// Jobs with unplaced replicas.
    unplaced: BTreeSet<JobId>,
    /// Those for which capacity is being freed, which no other job may take.
    expecting: BTreeSet<JobId>,
    /// Passes that are due at a certain time.
    scheduled: BTreeMap<Instant, PlanScope>,
    /// The time of the next full pass.
    full_at: Instant,
}

impl DirtySet {
    /// For a new leader: everything is due.
    pub(crate) fn new(state: &State, now: Instant) -> Self {
        Self {
            cursor: state.last_event(),
            scope: PlanScope { all: true, ..PlanScope::default() },
            freed: false,
            unplaced: BTreeSet::new(),
            expecting: BTreeSet::new(),
            scheduled: BTreeMap::new(),
            full_at: now,
        }
    }

    /// Processes the events since the last call.
    pub(crate) fn follow(&mut self, state: &State) {
        match state.events_after(self.cursor) {
            Ok(events) => events.iter().for_each(|record| {
                self.handle_event(&record.event);
                self.mark_dependents(state, &record.event);
            }),
            // Some events are no longer kept, so anything may have changed.
            Err(_) => self.scope.all = true,
        }
        self.cursor = state.last_event();
    }

    fn handle_event(&mut self, event: &Event) {
        match event {
            Event::JobChanged { job, .. }
            | Event::JobScaled { job, .. }
            | Event::DeploymentChanged { job, .. }
            | Event::RunChanged { job, .. } => self.mark_dirty([job.clone()]),
            Event::AllocChanged { job, change, status, .. } => {
                self.mark_dirty([job.clone()]);
                self.freed |= status.ended() || *change == AllocChange::Removed;
            }
            // Concerns system jobs, jobs with unplaced replicas, and jobs on the node.
            Event::NodeChanged { .. } | Event::ProjectChanged { .. } | Event::Restored => {
                self.scope.all = true
            }
            Event::TimeSet { .. } => self.scope.all = true,
            // Its jobs no longer wait for each other.
            Event::PlanChanged { change: PlanEvent::Failed, .. } => self.scope.all = true,
            Event::VariableChanged { .. }
            | Event::AnomalyChanged { .. }
            | crate::state::row_event!()
            | Event::PlanChanged { .. }
            | Event::LayerChanged { .. } => {}
        }
    }

    /// Adds the jobs that wait for the one that has changed, or end after it.
    fn mark_dependents(&mut self, state: &State, event: &Event) {
        let job = match event {
            Event::JobChanged { job, .. } | Event::JobScaled { job, .. } => job,
            Event::AllocChanged { job, change, .. }
                if !matches!(
                    change,
                    AllocChange::Message | AllocChange::Exited | AllocChange::OomKill
                ) =>
            {
                job
            }
            _ => return,
        };
        self.mark_dirty(state.needed_by(job).cloned());
        if let Some(known) = state.job(job).filter(|job| job.stopped) {
            self.mark_dirty(known.spec().needs().cloned());
        }
    }

    /// Adds these jobs to the next pass.
    pub(crate) fn mark_dirty(&mut self, jobs: impl IntoIterator<Item = JobId>) {
        self.scope.jobs.extend(jobs);
    }

    /// Adds everything from a failed pass to the next one.
    pub(crate) fn requeue(&mut self, scope: PlanScope) {
        self.scope.all |= scope.all;
        self.scope.jobs.extend(scope.jobs);
    }

    /// Returns the scope that is due now; none if there is nothing.
    pub(crate) fn take(&mut self, now: Instant) -> Option<PlanScope> {
        while let Some(first) = self.scheduled.first_entry().filter(|first| *first.key() <= now) {
            let scope = first.remove();
            self.requeue(scope);
        }
        self.scope.all |= self.full_at <= now;
        if self.freed {
            self.scope.jobs.extend(self.unplaced.iter().cloned());
            self.freed = false;
        }
        if self.scope.all {
            self.scope.jobs.clear();
        } else if self.scope.jobs.is_empty() {
            return None;
        } else {
            self.scope.jobs.extend(self.expecting.iter().cloned());
        }
        Some(std::mem::take(&mut self.scope))
    }

    /// Records the result of a pass at `now`; its planners requested another one after `replan_in`.
    pub(crate) fn record_pass(
        &mut self,
        scope: &PlanScope,
        plan: &Plan,
        replan_in: Option<Duration>,
        now: Instant,
        full_pass: Duration,
    ) {
        if scope.all {
            self.unplaced.clear();
            self.expecting.clear();
            self.scheduled.clear();
            self.full_at = now + full_pass;
        } else {
            self.unplaced.retain(|job| !scope.jobs.contains(job));
            self.expecting.retain(|job| !scope.jobs.contains(job));
        }
        self.unplaced.extend(plan.unplaced.keys().cloned());
        let expecting = plan.unplaced.iter().filter(|(_, unplaced)| unplaced.is_capacity_pending());
        self.expecting.extend(expecting.map(|(job, _)| job.clone()));
        if let Some(replan_in) = replan_in {
            let least = if scope.all { FULL_REPLAN_DELAY_MIN } else { REPLAN_DELAY_MIN };
            let entry = self.scheduled.entry(now + replan_in.max(least)).or_default();
            // Without jobs, it concerns nodes.
            entry.all |= scope.all || scope.jobs.is_empty();
            entry.jobs.extend(scope.jobs.iter().cloned());
        }
    }

    /// When the next pass is due without further events.
    pub(crate) fn wake_at(&self) -> Instant {
        let entry = self.scheduled.keys().next().copied();
        entry.map_or(self.full_at, |at| at.min(self.full_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::allocation::{AllocStatus, Health};
    use crate::model::name::AllocId;
    use crate::model::node::NodeState;
    use crate::planner::Unplaced;
    use crate::planner::scheduler::{NodeRefusal, NodeRefusals};
    use crate::state::{JobChange, NodeChange};

    fn job(name: &str) -> JobId {
        name.parse().expect("a valid name")
    }

    fn jobs(names: &[&str]) -> BTreeSet<JobId> {
        names.iter().map(|name| job(name)).collect()
    }

    fn job_event(name: &str) -> Event {
        Event::JobChanged { job: job(name), version: 1, change: JobChange::Created }
    }

    fn alloc_event(name: &str, status: AllocStatus) -> Event {
        Event::AllocChanged {
            alloc: AllocId(1),
            job: job(name),
            index: 0,
            node: "n1".parse().expect("a valid name"),
            change: AllocChange::Status,
            status,
            health: Health::Unknown,
            message: "".into(),
        }
    }

    const FULL: Duration = Duration::from_secs(30);

    fn unplaced(names: &[&str]) -> Plan {
        let unplaced = Unplaced { count: 1, refusals: NodeRefusals::default() };
        let unplaced = names.iter().map(|name| (job(name), unplaced.clone())).collect();
        Plan { unplaced, ..Plan::default() }
    }

    /// An agenda after its first pass, at `now`.
    fn after_first_pass(now: Instant, full: &[&str]) -> DirtySet {
        let mut dirty_set = DirtySet::new(&State::default(), now);
        let scope = dirty_set.take(now).expect("a new leader looks at everything");
        assert!(scope.all);
        dirty_set.record_pass(&scope, &unplaced(full), None, now, FULL);
        assert_eq!(dirty_set.take(now), None);
        dirty_set
    }

    #[test]
    fn only_the_jobs_that_changed_are_looked_at() {
        let now = Instant::now();
        let mut dirty_set = after_first_pass(now, &["big"]);
        dirty_set.handle_event(&job_event("web"));
        dirty_set.handle_event(&alloc_event("db", AllocStatus::Running));
        let scope = dirty_set.take(now).expect("something changed");
        assert_eq!(scope, PlanScope { all: false, jobs: jobs(&["db", "web"]) });
        assert_eq!(dirty_set.take(now), None);
    }

    #[test]
    fn freed_capacity_brings_back_what_fitted_nowhere() {
        let now = Instant::now();
        let mut dirty_set = after_first_pass(now, &["big", "other"]);
        dirty_set.handle_event(&alloc_event("web", AllocStatus::Stopped));
        let scope = dirty_set.take(now).expect("something changed");
        assert_eq!(scope.jobs, jobs(&["big", "other", "web"]));
        // One fits now: the next time it is left alone.
        dirty_set.record_pass(&scope, &unplaced(&["other"]), None, now, FULL);
        dirty_set.handle_event(&alloc_event("web", AllocStatus::Stopped));
        assert_eq!(dirty_set.take(now).map(|scope| scope.jobs), Some(jobs(&["other", "web"])));
    }

    #[test]
    fn whoever_capacity_is_being_freed_for_is_looked_at_with_everyone_else() {
        let now = Instant::now();
        let mut dirty_set = after_first_pass(now, &[]);
        let freed = NodeRefusal::BeingFreed { node: "n1".parse().expect("a valid name") };
        let unplaced = Unplaced { count: 1, refusals: NodeRefusals::only(freed) };
        let plan = Plan { unplaced: [(job("big"), unplaced)].into(), ..Plan::default() };
        let big = PlanScope { all: false, jobs: jobs(&["big"]) };
        dirty_set.record_pass(&big, &plan, None, now, FULL);
        assert_eq!(dirty_set.take(now), None, "it is no reason to look by itself");
        dirty_set.handle_event(&alloc_event("web", AllocStatus::Running));
        assert_eq!(dirty_set.take(now).map(|scope| scope.jobs), Some(jobs(&["big", "web"])));
        dirty_set.record_pass(&big, &Plan::default(), None, now, FULL);
        dirty_set.handle_event(&alloc_event("web", AllocStatus::Running));
        assert_eq!(dirty_set.take(now).map(|scope| scope.jobs), Some(jobs(&["web"])));
    }

    #[test]
    fn a_change_of_nodes_or_of_the_whole_state_is_a_full_pass() {
        let now = Instant::now();
        let node = Event::NodeChanged {
            node: "n1".parse().expect("a valid name"),
            change: NodeChange::Joined,
            state: NodeState::Ready,
            message: "".into(),
        };
        for event in [node, Event::Restored] {
            let mut dirty_set = after_first_pass(now, &[]);
            dirty_set.handle_event(&job_event("web"));
            dirty_set.handle_event(&event);
            let scope = dirty_set.take(now).expect("something changed");
            assert_eq!(scope, PlanScope { all: true, jobs: BTreeSet::new() });
        }
    }

    #[test]
    fn time_passing_triggers_a_pass() {
        let now = Instant::now();
        let (wait, later) = (Duration::from_secs(1), now + Duration::from_secs(1));
        let mut dirty_set = after_first_pass(now, &[]);
        let web = PlanScope { all: false, jobs: jobs(&["web"]) };
        dirty_set.record_pass(&web, &Plan::default(), Some(wait), now, FULL);
        assert_eq!(dirty_set.wake_at(), later);
        // A pass over other jobs takes nothing away from what this one waits for.
        let other = PlanScope { all: false, jobs: jobs(&["db"]) };
        dirty_set.record_pass(&other, &Plan::default(), None, now, FULL);
        assert_eq!(dirty_set.take(now), None);
        assert_eq!(dirty_set.take(later), Some(web));
        assert_eq!(dirty_set.wake_at(), now + FULL);
        assert!(dirty_set.take(now + FULL).is_some_and(|scope| scope.all));
    }

    #[test]
    fn a_planner_that_runs_again_at_once_is_held_back() {
        let now = Instant::now();
        let mut dirty_set = after_first_pass(now, &[]);
        let web = PlanScope { all: false, jobs: jobs(&["web"]) };
        dirty_set.record_pass(&web, &Plan::default(), Some(Duration::ZERO), now, FULL);
        assert_eq!(dirty_set.wake_at(), now + REPLAN_DELAY_MIN);
    }

    #[test]
    fn a_pass_that_failed_is_due_again() {
        let now = Instant::now();
        let mut dirty_set = after_first_pass(now, &[]);
        dirty_set.handle_event(&job_event("web"));
        let scope = dirty_set.take(now).expect("something changed");
        dirty_set.requeue(scope.clone());
        assert_eq!(dirty_set.take(now), Some(scope));
    }
}
