//! The state machine: takes events, and returns actions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::alloc::Alloc;
use super::event::{Action, AssignmentSnapshot, Event, StopOrder};
use super::recovery::RecoveryProgress;
use super::scans::DirectoryScan;
use super::start_order::StartupProgress;
use super::task::{DecisionContext, ObservedState, Task};
use super::unknown::PendingStop;
use super::writer_wait::WriterWait;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::ListedTask;
use crate::limits::ENDED_ALLOCATION_KEPT_MS;
use crate::model::jobs::allocation::{AllocStatus, Assignment, ReportKind, TaskPhase};
use crate::model::name::AllocId;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::writers::CopyDirectory;

/// How long a starting agent waits for the leader before it starts tasks that don't run, since its
/// recorded assignments may be outdated. Long enough to try another server if the first does not
/// answer.
const START_HOLD_TIMEOUT: Millis = Millis::from_secs(15);
/// How much longer a writer waits, since only a server knows whether its whole host was reverted.
const WRITER_HOLD_EXTENSION: Millis = Millis::from_secs(45);

/// The state machine.
#[derive(Debug)]
pub(crate) struct AllocReconciler {
    pub(super) allocs: BTreeMap<AllocId, Alloc>,
    /// Runtimes that this agent offers.
    pub(super) offered: BTreeSet<&'static str>,
    /// Runtimes that answer now.
    pub(super) up: BTreeSet<&'static str>,
    /// Runtimes that have answered at least once.
    pub(super) ever_up: BTreeSet<&'static str>,
    /// Stop orders for unknown allocations.
    pub(super) unknown: BTreeMap<AllocId, PendingStop>,
    /// A decision needs a new listing of the runtimes.
    pub(super) needs_listing: bool,
    /// Tasks in the runtimes that belong to no known allocation; kept until the leader has sent the
    /// assignments.
    strays: BTreeMap<TaskKey, (&'static str, ListedTask)>,
    /// Those of them that ran at the last listing, also while they are being stopped.
    running_strays: BTreeMap<TaskKey, &'static str>,
    /// What is known of the directories that services write to.
    pub(super) scans: BTreeMap<CopyDirectory, DirectoryScan>,
    /// Whether the leader has sent the assignments since the agent started.
    pub(super) synced: bool,
    /// Until then, or until the leader has sent the assignments, no task is started.
    pub(super) held_until: Timestamp,
    pub(super) recovery: RecoveryProgress,
    /// Counts operations, to tell whether a listing is older than the last one.
    pub(super) sequence: u64,
    pub(super) touched: BTreeSet<AllocId>,
    pub(super) dirty: BTreeSet<AllocId>,
    jitter: u64,
}

impl AllocReconciler {
    /// Restores the recorded allocations. `seed` is for jitter.
    pub(crate) fn new(
        mut known: BTreeMap<AllocId, Alloc>,
        offered: BTreeSet<&'static str>,
        now: Timestamp,
        seed: u64,
    ) -> Self {
        let touched = known.keys().copied().collect();
        for alloc in known.values_mut() {
            alloc.unheard_since.get_or_insert(now);
            alloc.clamp_times(now);
            alloc.startup = StartupProgress::recovering();
        }
        let mut reconciler = Self {
            allocs: known,
            offered,
            up: BTreeSet::new(),
            ever_up: BTreeSet::new(),
            unknown: BTreeMap::new(),
            needs_listing: false,
            strays: BTreeMap::new(),
            running_strays: BTreeMap::new(),
            scans: BTreeMap::new(),
            synced: false,
            held_until: now + START_HOLD_TIMEOUT,
            recovery: RecoveryProgress::default(),
            sequence: 0,
            touched,
            dirty: BTreeSet::new(),
            jitter: seed.max(1),
        };
        reconciler.pair_unguarded();
        reconciler
    }

    /// Shifts all recorded times after the clock was changed by `by` milliseconds, so that delays
    /// stay the same.
    pub(crate) fn shift_clock(&mut self, by: i64) {
        self.held_until = self.held_until.shifted(by);
        self.scans.values_mut().for_each(|scan| scan.shift_clock(by));
        for (id, alloc) in &mut self.allocs {
            alloc.shift_clock(by);
            self.dirty.insert(*id);
        }
    }

    /// All allocations, by ID.
    pub(crate) fn allocs(&self) -> &BTreeMap<AllocId, Alloc> {
        &self.allocs
    }

    /// Whether [`Self::allocs`] is complete. Until the leader has sent the assignments, tasks may
    /// run that the last agent started and did not get to record.
    pub(crate) fn is_complete(&self) -> bool {
        self.synced
    }

    /// The number that the result of a listing that starts now has to carry.
    pub(crate) fn listing_sequence(&self) -> u64 {
        self.sequence
    }

    /// The allocations that have changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> BTreeSet<AllocId> {
        std::mem::take(&mut self.dirty)
    }

    /// Handles an event and returns the actions to take.
    pub(crate) fn handle(&mut self, now: Timestamp, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Sync(everything) => self.sync(now, everything, &mut actions),
            Event::Orders { run, stop, forget } => {
                self.apply_orders(run, stop);
                for id in forget {
                    self.unknown.remove(&id);
                    self.mark_deleted(id);
                }
            }
            Event::Listed { runtime, since, found } => {
                self.on_listed(runtime, since, found, &mut actions);
            }
            Event::Scanned { directory, result } => self.on_scanned(now, &directory, result),
            Event::Down { runtime, message } => self.on_runtime_down(runtime, &message),
            Event::Unreachable { runtime } => self.on_runtime_unreachable(runtime),
            Event::Disconnected { silent_for } => self.on_disconnect(now, silent_for),
            Event::RefusedAsClone => self.cut_off_all(),
            Event::Tick => self.touched.extend(self.due(now)),
            Event::StopAll => {
                self.synced = true;
                let all: Vec<_> = self.allocs.keys().copied().collect();
                all.into_iter().for_each(|id| self.mark_deleted(id));
                self.drop_strays(&mut actions);
            }
            event => self.task_event(now, event),
        }
        self.reconcile_touched(now, &mut actions);
        self.answer_unknown(now, &mut actions);
        self.start_scans(now, &mut actions);
        actions
    }

    /// The next time at which something is due without an event.
    pub(crate) fn next_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let is_held = !self.unknown.is_empty() && now < self.held_until;
        let answers = if is_held { Some(self.held_until) } else { None };
        let allocs = self.allocs.values().filter_map(|alloc| self.deadline_of(alloc, now));
        let scans = self.next_scans(now).into_values().map(|at| at.max(now));
        allocs.chain(answers).chain(scans).min()
    }

    fn deadline_of(&self, alloc: &Alloc, now: Timestamp) -> Option<Timestamp> {
        if alloc.outcome.is_some() && !alloc.gone {
            let until = alloc.ended_at + Millis(ENDED_ALLOCATION_KEPT_MS);
            return (alloc.may_be_deleted() && !alloc.lasts).then_some(until);
        }
        let wanted = alloc.should_run() && !alloc.writer.is_yielding;
        let lingers_until = alloc.lingers_until();
        let recheck_at = alloc.writer.wait.as_ref().map(WriterWait::recheck_at);
        let held = if recheck_at.is_some() { Timestamp(u64::MAX) } else { self.held_until(alloc) };
        let waiting = alloc.waiting_tasks();
        alloc
            .tasks
            .iter()
            .filter(|(_, task)| task.op.is_none() && self.up.contains(task.runtime))
            .filter_map(|(name, task)| {
                let held = if waiting.contains(name) { Timestamp(u64::MAX) } else { held };
                task.deadline(wanted, lingers_until, held)
            })
            .chain(alloc.cut_off_at())
            .chain(recheck_at)
            .min()
            .map(|at| at.max(now))
    }

    /// Until when the allocation's tasks are not started: they wait for the leader, or for other jobs.
    fn held_until(&self, alloc: &Alloc) -> Timestamp {
        let for_leader = match self.synced {
            _ if alloc.awaits_image() || self.recovery.holds(alloc) => Timestamp(u64::MAX),
            true => Timestamp(0),
            false if alloc.needs_confirmation() => Timestamp(u64::MAX),
            false if alloc.writes_stamped_copy() => self.held_until + WRITER_HOLD_EXTENSION,
            false => self.held_until,
        };
        alloc.startup.waits_for.as_ref().map_or(for_leader, |(_, until)| for_leader.max(*until))
    }

    fn due(&self, now: Timestamp) -> Vec<AllocId> {
        let due = |alloc: &Alloc| self.deadline_of(alloc, now).is_some_and(|at| at <= now);
        self.allocs.iter().filter(|(_, alloc)| due(alloc)).map(|(id, _)| *id).collect()
    }

    // --- orders ---

    fn sync(&mut self, now: Timestamp, everything: AssignmentSnapshot, actions: &mut Vec<Action>) {
        let AssignmentSnapshot { run, stop, ended, recovery } = everything;
        self.synced = true;
        self.unknown.clear();
        self.on_reconnect(now);
        // These were marked lost and replaced, although they still run here.
        for id in &ended {
            if let Some(alloc) = self.allocs.get_mut(id)
                && alloc.outcome.is_none()
            {
                alloc.stop = true;
                alloc.job_continues = false;
                self.dirty.insert(*id);
            }
        }
        let mut named = ended.clone();
        named.extend(run.iter().map(|order| order.id));
        named.extend(stop.iter().map(|order| order.id));
        let unnamed: Vec<_> =
            self.allocs.keys().filter(|id| !named.contains(id)).copied().collect();
        self.recovery.begin(recovery, &unnamed);
        self.apply_orders(run, stop);
        unnamed.into_iter().for_each(|id| self.mark_deleted(id));
        // A new leader may lack reports that were sent to the previous one, except for allocations
        // that it lists as ended.
        for (id, alloc) in &mut self.allocs {
            alloc.say_again = alloc.outcome.is_none() || !ended.contains(id);
            self.touched.insert(*id);
        }
        self.drop_strays(actions);
    }

    fn apply_orders(&mut self, run: Vec<Assignment>, stop: Vec<StopOrder>) {
        for assignment in run {
            if !self.refuse_if_ended(&assignment) {
                self.apply_run_order(assignment);
            }
        }
        for order in stop {
            self.apply_stop_order(order);
        }
    }

    fn apply_run_order(&mut self, assignment: Assignment) {
        let id = assignment.id;
        self.unknown.remove(&id);
        self.touched.insert(id);
        self.dirty.insert(id);
        let Some(alloc) = self.allocs.get_mut(&id) else {
            let mut alloc = Alloc::new(assignment);
            alloc.pairs = self.pairs_of(&alloc.assignment);
            self.running_strays.retain(|key, _| key.alloc != id);
            // An agent that has lost its records adopts the tasks that it finds running.
            for (name, task) in &mut alloc.tasks {
                let key = TaskKey { alloc: id, task: name.clone() };
                let adopted = alloc.assignment.grant.adopted.get(name);
                match (self.strays.remove(&key), adopted) {
                    (Some((_, found)), _) => task.on_listed(Some(&found)),
                    (None, Some(container)) => task.adopt(container),
                    (None, None) if self.up.contains(task.runtime) => task.on_listed(None),
                    (None, None) => {}
                }
                if !self.offered.contains(task.runtime) {
                    alloc.failing =
                        Some(format!("this node does not offer the {} runtime", task.runtime));
                }
            }
            self.allocs.insert(id, alloc);
            return;
        };
        let generation = assignment.grant.generation;
        // An order from an old leader.
        if generation < alloc.generation {
            return;
        }
        let newer = generation > alloc.generation;
        let over = matches!(alloc.outcome, Some(AllocStatus::Complete | AllocStatus::Failed));
        if newer && over {
            // An allocation that ended by itself stays ended, and is reported again.
            alloc.stop = false;
            alloc.gone = false;
        } else if newer && (alloc.stop || alloc.outcome.is_some() || alloc.gone) {
            alloc.stop = false;
            alloc.gone = false;
            alloc.failing = None;
            alloc.misplaced = false;
            alloc.outcome = None;
            alloc.tasks.values_mut().for_each(Task::reset);
        }
        alloc.generation = generation;
        if newer || *alloc.assignment != assignment {
            alloc.assignment = Arc::new(assignment);
        }
    }

    fn apply_stop_order(&mut self, order: StopOrder) {
        let StopOrder { id, generation, job_continues, assignment } = order;
        if !self.allocs.contains_key(&id)
            && let Some(assignment) = assignment
        {
            self.apply_run_order(assignment);
        }
        self.touched.insert(id);
        match self.allocs.get_mut(&id) {
            Some(alloc) if generation >= alloc.generation => {
                alloc.generation = generation;
                alloc.stop = true;
                alloc.job_continues = job_continues;
                self.dirty.insert(id);
            }
            Some(_) => {}
            // It was never here, everything of it is removed, or this agent has lost its records.
            None => self.stop_unknown(id, generation),
        }
    }

    pub(super) fn mark_deleted(&mut self, id: AllocId) {
        if let Some(alloc) = self.allocs.get_mut(&id) {
            alloc.gone = true;
            self.touched.insert(id);
            self.dirty.insert(id);
        }
    }

    // --- runtimes ---

    fn on_listed(
        &mut self,
        runtime: &'static str,
        since: u64,
        found: Vec<ListedTask>,
        actions: &mut Vec<Action>,
    ) {
        let back = self.up.insert(runtime);
        self.ever_up.insert(runtime);
        let mut by_key: BTreeMap<TaskKey, ListedTask> = BTreeMap::new();
        for found in found {
            // If a task has two containers, the running one counts and the other is removed.
            match by_key.get(&found.key) {
                Some(other) if other.running || !found.running => {
                    actions.push(Action::RemoveStray { runtime, found });
                }
                _ => {
                    if let Some(other) = by_key.insert(found.key.clone(), found) {
                        actions.push(Action::RemoveStray { runtime, found: other });
                    }
                }
            }
        }
        for (id, alloc) in &mut self.allocs {
            for (name, task) in alloc.tasks.iter_mut().filter(|(_, task)| task.runtime == runtime) {
                let found = by_key.remove(&TaskKey { alloc: *id, task: name.clone() });
                task.out_of_reach = false;
                if back {
                    // Run 0 does not exist: this restarts the checks.
                    task.probed = task.probed.map(|_| 0);
                    alloc.startup = StartupProgress::recovering();
                }
                // A listing that is older than the last operation is outdated.
                if task.op.is_none() && task.sequence <= since {
                    let before = (task.seen, task.handle.clone());
                    task.on_listed(found.as_ref());
                    if before != (task.seen, task.handle.clone()) {
                        self.dirty.insert(*id);
                    }
                }
            }
            self.touched.insert(*id);
        }
        self.check_unknown(runtime, &by_key);
        self.expire_scans();
        self.running_strays.retain(|_, of| *of != runtime);
        let running = by_key.values().filter(|found| found.running);
        self.running_strays.extend(running.map(|found| (found.key.clone(), runtime)));
        self.strays.retain(|_, (of, _)| *of != runtime);
        self.strays.extend(by_key.into_iter().map(|(key, found)| (key, (runtime, found))));
        if self.synced {
            self.drop_strays(actions);
        }
    }

    /// A task of a runtime that belongs to no known allocation, and may still run.
    pub(super) fn running_stray(&self, runtime: &str) -> Option<&TaskKey> {
        self.running_strays.iter().find(|(_, of)| **of == runtime).map(|(key, _)| key)
    }

    fn drop_strays(&mut self, actions: &mut Vec<Action>) {
        for (_, (runtime, found)) in std::mem::take(&mut self.strays) {
            actions.push(Action::RemoveStray { runtime, found });
        }
    }

    fn on_runtime_down(&mut self, runtime: &'static str, message: &str) {
        self.up.remove(runtime);
        for (id, alloc) in &mut self.allocs {
            for task in alloc.tasks.values_mut().filter(|task| task.runtime == runtime) {
                if task.seen != ObservedState::Running
                    && task.op.is_none()
                    && task.state.phase != TaskPhase::Ended
                {
                    task.state.set_error(ReportKind::RuntimeDown, message.to_owned());
                    self.touched.insert(*id);
                }
            }
        }
    }

    /// Marks a runtime as unavailable: the state of its tasks is unknown.
    fn on_runtime_unreachable(&mut self, runtime: &'static str) {
        for (id, alloc) in &mut self.allocs {
            for task in alloc.tasks.values_mut().filter(|task| task.runtime == runtime) {
                task.out_of_reach = true;
                self.touched.insert(*id);
            }
        }
    }

    // --- what follows ---

    fn reconcile_touched(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        self.hold_for_undone();
        self.order_starts(now);
        for id in std::mem::take(&mut self.touched) {
            let held = self.allocs.get(&id).is_some_and(|alloc| now < self.held_until(alloc));
            let Some(alloc) = self.allocs.get_mut(&id) else { continue };
            if alloc.cut_off_at().is_some_and(|at| now >= at) {
                alloc.cut_off = true;
                self.dirty.insert(id);
            }
            self.update_wait(id, held, now);
            let Some(alloc) = self.allocs.get_mut(&id) else { continue };
            let held = held || alloc.writer.wait.is_some();
            let is_yielding = alloc.writer.is_yielding;
            alloc.tasks.values_mut().for_each(|task| task.flush_reasons(now));
            alloc.track_readiness(now);
            let wanted = alloc.should_run();
            let lingers = now < alloc.lingers_until();
            let gone = alloc.gone;
            let assignment = alloc.assignment.clone();
            alloc.sync_shared_networks();
            let waiting = alloc.waiting_tasks();
            for (name, task) in &mut alloc.tasks {
                if !self.up.contains(task.runtime) {
                    continue;
                }
                let key = TaskKey { alloc: id, task: name.clone() };
                let held = held || waiting.contains(name);
                let should_run = wanted && !is_yielding;
                let situation = DecisionContext { now, should_run, gone, held, lingers };
                if let Some(action) = task.decide(key, &assignment, &situation) {
                    if task.op.is_some() && !matches!(action, Action::CancelStart { .. }) {
                        self.sequence += 1;
                        task.sequence = self.sequence;
                        self.dirty.insert(id);
                    }
                    actions.push(action);
                }
            }
            for (name, task) in &mut alloc.tasks {
                let key = TaskKey { alloc: id, task: name.clone() };
                if let Some(handle) = task.left.take() {
                    let found = ListedTask { key: key.clone(), handle, running: false };
                    actions.push(Action::RemoveStray { runtime: task.runtime, found });
                }
                task.sync_probes(key, &assignment, actions);
            }
            if alloc.gone {
                // A task of a runtime that this agent does not have was never started.
                let unoffered = |task: &Task| !self.offered.contains(task.runtime);
                if alloc.tasks.values().all(|task| task.is_removed() || unoffered(task)) {
                    self.allocs.remove(&id);
                    self.dirty.remove(&id);
                    actions.push(Action::Drop(id));
                }
                continue;
            }
            if alloc.outcome.is_none() {
                let nowhere = alloc.tasks.values().all(|t| !self.offered.contains(t.runtime));
                let complete = alloc.is_batch() && alloc.tasks.values().all(|task| task.done);
                alloc.outcome = if complete || (alloc.is_step_done() && alloc.is_down()) {
                    Some(AllocStatus::Complete)
                } else if !wanted && !alloc.only_cut_off() && (alloc.is_down() || nowhere) {
                    Some(match alloc.failing {
                        Some(_) if !alloc.misplaced => AllocStatus::Failed,
                        _ => AllocStatus::Stopped,
                    })
                } else {
                    None
                };
                if alloc.outcome.is_some() {
                    alloc.ended_at = now;
                    alloc.tasks.values_mut().for_each(|task| task.state.phase = TaskPhase::Ended);
                }
            }
            let report = alloc.report();
            let changed = alloc.reported.as_ref() != Some(&report);
            if changed {
                self.dirty.insert(id);
            }
            if std::mem::take(&mut alloc.say_again) || changed {
                alloc.reported = Some(report.clone());
                actions.push(Action::Report(report));
            }
        }
        self.expire_ended(now);
        self.release_writers(now);
        if !self.touched.is_empty() {
            self.reconcile_touched(now, actions);
        }
    }

    /// xorshift: enough to keep restarts from falling together.
    pub(super) fn random(&mut self) -> u64 {
        self.jitter ^= self.jitter << 13;
        self.jitter ^= self.jitter >> 7;
        self.jitter ^= self.jitter << 17;
        self.jitter
    }
}
