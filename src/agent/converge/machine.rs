//! The state machine: takes events, and returns actions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::alloc::Alloc;
use super::event::{Action, Event, Everything, StopOrder};
use super::start_order::Startup;
use super::task::{Seen, Situation, Task};
use super::unknown::Unknown;
use crate::agent::order::TaskKey;
use crate::agent::runtime::Found;
use crate::limits::ENDED_ALLOCATION_KEPT_MS;
use crate::model::allocation::{AllocStatus, Assignment, TaskPhase};
use crate::model::name::AllocId;
use crate::model::time::{Millis, Timestamp};

/// How long a starting agent waits for the leader before it starts tasks that don't run, since its
/// recorded assignments may be outdated. Long enough to try another server if the first does not
/// answer.
const STARTS_HELD: Millis = Millis::from_secs(15);

/// The state machine.
#[derive(Debug)]
pub(crate) struct Converge {
    pub(super) allocs: BTreeMap<AllocId, Alloc>,
    /// Runtimes that this agent offers.
    pub(super) offered: BTreeSet<&'static str>,
    /// Runtimes that answer now.
    pub(super) up: BTreeSet<&'static str>,
    /// Runtimes that have answered at least once.
    pub(super) ever_up: BTreeSet<&'static str>,
    /// Stop orders for unknown allocations.
    pub(super) unknown: BTreeMap<AllocId, Unknown>,
    /// A decision needs a new listing of the runtimes.
    pub(super) list_wanted: bool,
    /// Tasks in the runtimes that belong to no known allocation; kept until the leader has sent the
    /// assignments.
    strays: BTreeMap<TaskKey, (&'static str, Found)>,
    /// Whether the leader has sent the assignments since the agent started.
    pub(super) synced: bool,
    /// Until then, or until the leader has sent the assignments, no task is started.
    pub(super) held_until: Timestamp,
    /// Counts operations, to tell whether a listing is older than the last one.
    pub(super) sequence: u64,
    pub(super) touched: BTreeSet<AllocId>,
    pub(super) dirty: BTreeSet<AllocId>,
    jitter: u64,
}

impl Converge {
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
            alloc.none_later_than(now);
            alloc.startup = Startup::recovering();
        }
        Self {
            allocs: known,
            offered,
            up: BTreeSet::new(),
            ever_up: BTreeSet::new(),
            unknown: BTreeMap::new(),
            list_wanted: false,
            strays: BTreeMap::new(),
            synced: false,
            held_until: now + STARTS_HELD,
            sequence: 0,
            touched,
            dirty: BTreeSet::new(),
            jitter: seed.max(1),
        }
    }

    /// Shifts all recorded times after the clock was changed by `by` milliseconds, so that delays
    /// stay the same.
    pub(crate) fn clock_set(&mut self, by: i64) {
        self.held_until = self.held_until.moved(by);
        for (id, alloc) in &mut self.allocs {
            alloc.clock_set(by);
            self.dirty.insert(*id);
        }
    }

    /// All allocations, by ID.
    pub(crate) fn allocs(&self) -> &BTreeMap<AllocId, Alloc> {
        &self.allocs
    }

    /// Whether [`Self::allocs`] is complete. Until the leader has sent the assignments, tasks may
    /// run that the last agent started and did not get to record.
    pub(crate) fn knows_all(&self) -> bool {
        self.synced
    }

    /// The number that the result of a listing that starts now has to carry.
    pub(crate) fn listing(&self) -> u64 {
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
                self.orders(run, stop);
                for id in forget {
                    self.unknown.remove(&id);
                    self.let_go(id);
                }
            }
            Event::Listed { runtime, since, found } => {
                self.listed(runtime, since, found, &mut actions);
            }
            Event::Down { runtime, message } => self.down(runtime, &message),
            Event::Away { runtime } => self.away(runtime),
            Event::LineDown { silent_for } => self.line_down(now, silent_for),
            Event::Tick => self.touched.extend(self.due(now)),
            Event::EndAll => {
                self.synced = true;
                let all: Vec<_> = self.allocs.keys().copied().collect();
                all.into_iter().for_each(|id| self.let_go(id));
                self.drop_strays(&mut actions);
            }
            event => self.task_event(now, event),
        }
        self.settle(now, &mut actions);
        self.answer_unknown(now, &mut actions);
        actions
    }

    /// The next time at which something is due without an event.
    pub(crate) fn next_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let answers = Some(self.held_until).filter(|_| !self.unknown.is_empty());
        let answers = answers.filter(|at| now < *at);
        let allocs = self.allocs.values().filter_map(|alloc| self.deadline_of(alloc, now));
        allocs.chain(answers).min()
    }

    fn deadline_of(&self, alloc: &Alloc, now: Timestamp) -> Option<Timestamp> {
        if alloc.outcome.is_some() && !alloc.gone {
            let until = alloc.ended_at + Millis(ENDED_ALLOCATION_KEPT_MS);
            return (alloc.may_be_forgotten() && !alloc.lasts).then_some(until);
        }
        let (wanted, lingers_until) = (alloc.wanted(), alloc.lingers_until());
        let held = self.held_until(alloc);
        alloc
            .tasks
            .values()
            .filter(|task| task.op.is_none() && self.up.contains(task.runtime))
            .filter_map(|task| task.deadline(wanted, lingers_until, held))
            .chain(alloc.cut_off_at())
            .min()
            .map(|at| at.max(now))
    }

    /// Until when the allocation's tasks are not started: they wait for the leader, or for other jobs.
    fn held_until(&self, alloc: &Alloc) -> Timestamp {
        let for_leader = match self.synced {
            _ if alloc.awaits_image() => Timestamp(u64::MAX),
            true => Timestamp(0),
            false if alloc.needs_word() => Timestamp(u64::MAX),
            false => self.held_until,
        };
        alloc.startup.waits_for.as_ref().map_or(for_leader, |(_, until)| for_leader.max(*until))
    }

    fn due(&self, now: Timestamp) -> Vec<AllocId> {
        let due = |alloc: &Alloc| self.deadline_of(alloc, now).is_some_and(|at| at <= now);
        self.allocs.iter().filter(|(_, alloc)| due(alloc)).map(|(id, _)| *id).collect()
    }

    // --- orders ---

    fn sync(&mut self, now: Timestamp, everything: Everything, actions: &mut Vec<Action>) {
        let Everything { run, stop, ended } = everything;
        self.synced = true;
        self.unknown.clear();
        self.heard(now);
        // These were marked lost and replaced, although they still run here.
        for id in &ended {
            if let Some(alloc) = self.allocs.get_mut(id)
                && alloc.outcome.is_none()
            {
                alloc.stop = true;
                self.dirty.insert(*id);
            }
        }
        let mut named = ended.clone();
        named.extend(run.iter().map(|order| order.id));
        named.extend(stop.iter().map(|order| order.id));
        self.orders(run, stop);
        let unnamed: Vec<_> =
            self.allocs.keys().filter(|id| !named.contains(id)).copied().collect();
        unnamed.into_iter().for_each(|id| self.let_go(id));
        // A new leader may lack reports that were sent to the previous one, except for allocations
        // that it lists as ended.
        for (id, alloc) in &mut self.allocs {
            alloc.say_again = alloc.outcome.is_none() || !ended.contains(id);
            self.touched.insert(*id);
        }
        self.drop_strays(actions);
    }

    fn orders(&mut self, run: Vec<Assignment>, stop: Vec<StopOrder>) {
        for assignment in run {
            self.order_to_run(assignment);
        }
        for order in stop {
            self.order_to_stop(order);
        }
    }

    fn order_to_run(&mut self, assignment: Assignment) {
        let id = assignment.id;
        self.unknown.remove(&id);
        self.touched.insert(id);
        self.dirty.insert(id);
        let Some(alloc) = self.allocs.get_mut(&id) else {
            let mut alloc = Alloc::new(assignment);
            // An agent that has lost its records adopts the tasks that it finds running.
            for (name, task) in &mut alloc.tasks {
                let key = TaskKey { alloc: id, task: name.clone() };
                let adopted = alloc.assignment.grant.adopted.get(name);
                match (self.strays.remove(&key), adopted) {
                    (Some((_, found)), _) => task.found(Some(&found)),
                    (None, Some(container)) => task.adopt(container),
                    (None, None) if self.up.contains(task.runtime) => task.found(None),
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
            alloc.tasks.values_mut().for_each(Task::begin_again);
        }
        alloc.generation = generation;
        if newer || *alloc.assignment != assignment {
            alloc.assignment = Arc::new(assignment);
        }
    }

    fn order_to_stop(&mut self, order: StopOrder) {
        let StopOrder { id, generation, assignment } = order;
        if !self.allocs.contains_key(&id)
            && let Some(assignment) = assignment
        {
            self.order_to_run(assignment);
        }
        self.touched.insert(id);
        match self.allocs.get_mut(&id) {
            Some(alloc) if generation >= alloc.generation => {
                alloc.generation = generation;
                alloc.stop = true;
                self.dirty.insert(id);
            }
            Some(_) => {}
            // It was never here, everything of it is removed, or this agent has lost its records.
            None => self.stop_unknown(id, generation),
        }
    }

    pub(super) fn let_go(&mut self, id: AllocId) {
        if let Some(alloc) = self.allocs.get_mut(&id) {
            alloc.gone = true;
            self.touched.insert(id);
            self.dirty.insert(id);
        }
    }

    // --- runtimes ---

    fn listed(
        &mut self,
        runtime: &'static str,
        since: u64,
        found: Vec<Found>,
        actions: &mut Vec<Action>,
    ) {
        let back = self.up.insert(runtime);
        self.ever_up.insert(runtime);
        let mut by_key: BTreeMap<TaskKey, Found> = BTreeMap::new();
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
                    alloc.startup = Startup::recovering();
                }
                // A listing that is older than the last operation is outdated.
                if task.op.is_none() && task.sequence <= since {
                    let before = (task.seen, task.handle.clone());
                    task.found(found.as_ref());
                    if before != (task.seen, task.handle.clone()) {
                        self.dirty.insert(*id);
                    }
                }
            }
            self.touched.insert(*id);
        }
        self.look_for_unknown(runtime, &by_key);
        self.strays.retain(|_, (of, _)| *of != runtime);
        self.strays.extend(by_key.into_iter().map(|(key, found)| (key, (runtime, found))));
        if self.synced {
            self.drop_strays(actions);
        }
    }

    fn drop_strays(&mut self, actions: &mut Vec<Action>) {
        for (_, (runtime, found)) in std::mem::take(&mut self.strays) {
            actions.push(Action::RemoveStray { runtime, found });
        }
    }

    fn down(&mut self, runtime: &'static str, message: &str) {
        self.up.remove(runtime);
        for (id, alloc) in &mut self.allocs {
            for task in alloc.tasks.values_mut().filter(|task| task.runtime == runtime) {
                if task.seen != Seen::Running
                    && task.op.is_none()
                    && task.state.phase != TaskPhase::Ended
                {
                    task.state.error = message.to_owned();
                    self.touched.insert(*id);
                }
            }
        }
    }

    /// Marks a runtime as unavailable: the state of its tasks is unknown.
    fn away(&mut self, runtime: &'static str) {
        for (id, alloc) in &mut self.allocs {
            for task in alloc.tasks.values_mut().filter(|task| task.runtime == runtime) {
                task.out_of_reach = true;
                self.touched.insert(*id);
            }
        }
    }

    // --- what follows ---

    fn settle(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        self.order_starts(now);
        for id in std::mem::take(&mut self.touched) {
            let held = self.allocs.get(&id).is_some_and(|alloc| now < self.held_until(alloc));
            let Some(alloc) = self.allocs.get_mut(&id) else { continue };
            if alloc.cut_off_at().is_some_and(|at| now >= at) {
                alloc.cut_off = true;
                self.dirty.insert(id);
            }
            alloc.tasks.values_mut().for_each(|task| task.tell_reasons(now));
            alloc.follow_ready(now);
            let (wanted, lingers) = (alloc.wanted(), now < alloc.lingers_until());
            let (gone, assignment) = (alloc.gone, alloc.assignment.clone());
            for (name, task) in &mut alloc.tasks {
                if !self.up.contains(task.runtime) {
                    continue;
                }
                let key = TaskKey { alloc: id, task: name.clone() };
                let situation = Situation { now, wanted, gone, held, lingers };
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
                    let found = Found { key: key.clone(), handle, running: false };
                    actions.push(Action::RemoveStray { runtime: task.runtime, found });
                }
                task.follow_checks(key, &assignment, actions);
            }
            if alloc.gone {
                // A task of a runtime that this agent does not have was never started.
                let unoffered = |task: &Task| !self.offered.contains(task.runtime);
                if alloc.tasks.values().all(|task| task.removed() || unoffered(task)) {
                    self.allocs.remove(&id);
                    self.dirty.remove(&id);
                    actions.push(Action::Drop(id));
                }
                continue;
            }
            if alloc.outcome.is_none() {
                let nowhere = alloc.tasks.values().all(|t| !self.offered.contains(t.runtime));
                let complete = alloc.is_batch() && alloc.tasks.values().all(|task| task.done);
                alloc.outcome = if complete {
                    Some(AllocStatus::Complete)
                } else if !wanted && !alloc.only_cut_off() && (alloc.down() || nowhere) {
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
            let news = alloc.reported.as_ref() != Some(&report);
            if news {
                self.dirty.insert(id);
            }
            if std::mem::take(&mut alloc.say_again) || news {
                alloc.reported = Some(report.clone());
                actions.push(Action::Report(report));
            }
        }
        self.expire_ended(now);
        if !self.touched.is_empty() {
            self.settle(now, actions);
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
