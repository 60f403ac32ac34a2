//! Services: keeps the desired number of replicas on suitable nodes, and updates them. Never stops
//! so many that fewer stay ready than the job's update policy guarantees.

use std::collections::BTreeMap;

use super::Pass;
use super::dependencies::waits_for;
use super::deployments::{Mode, mode};
use super::places::{Place, places};
use super::progress::{settled, spent_from, unpromoted};
use super::replicas::{Again, again, made_way, rests};
use super::scheduler::{Ask, refusal_when_empty};
use super::successors::Way;
use crate::model::allocation::{AllocStatus, Allocation, Health, StopReason};
use crate::model::deployment::Deployment;
use crate::model::job::UpdateOrder;
use crate::model::name::JobId;
use crate::model::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::state::Job;

/// If two allocations run for the same replica, the time that the older one has to become ready
/// before the newer one, which is ready, is kept.
const RETURN_WAIT: Millis = Millis::from_secs(30);

/// The time that a node may lack a runtime before its allocations are replaced, so that an engine
/// can be upgraded.
const RUNTIME_WAIT: Millis = Millis::from_secs(300);

pub(super) fn look<'s>(pass: &mut Pass<'s>, id: &'s JobId, job: &'s Job) {
    let wanted = job.replicas();
    let mut places = places(pass.state, id, job);
    for (_, place) in places.extract_if(wanted.., |_, _| true) {
        for alloc in place.wanted() {
            pass.stop(alloc.id, StopReason::ScaledDown);
        }
    }
    let deployment = pass.state.latest_deployment(job).map(|latest| &**latest);
    let mut turn = Turn::new(pass, id, job, deployment, wanted);
    for place in places.values_mut() {
        turn.resolve_doubles(place);
    }
    turn.count(&places);
    for index in 0..wanted {
        turn.look_at(index, places.entry(index).or_default());
    }
    turn.go_on(&mut places);
}

/// The planning of one service.
struct Turn<'p, 's> {
    pass: &'p mut Pass<'s>,
    id: &'s JobId,
    job: &'s Job,
    deployment: Option<&'s Deployment>,
    mode: Mode,
    /// The current version can't start yet.
    waits: bool,
    wanted: u32,
    /// The number of replicas that receive traffic, without those that this pass stops.
    ready: u32,
    /// The number of replicas that are being changed, including those of this pass.
    in_flight: u32,
    /// The number of those with a replacement.
    successors: u32,
}

impl<'s> Turn<'_, 's> {
    fn new<'p>(
        pass: &'p mut Pass<'s>,
        id: &'s JobId,
        job: &'s Job,
        deployment: Option<&'s Deployment>,
        wanted: u32,
    ) -> Turn<'p, 's> {
        let mode = mode(pass.state, job, deployment);
        let waits = waits_for(pass.state, job).is_some();
        let (ready, in_flight, successors) = (0, 0, 0);
        Turn { pass, id, job, deployment, mode, waits, wanted, ready, in_flight, successors }
    }

    fn stop(&mut self, place: &mut Place<'s>, alloc: &'s Allocation, reason: StopReason) {
        place.leaves(alloc);
        self.pass.stop(alloc.id, reason);
    }

    fn settled(&self, alloc: &Allocation) -> bool {
        settled(self.pass.state, self.pass.inputs.now, self.job, alloc)
    }

    /// Whether an allocation receives traffic.
    fn serves(&self, alloc: &Allocation) -> bool {
        self.pass.state.serves(self.job, alloc)
    }

    fn room_for_more(&self) -> bool {
        self.in_flight < self.job.spec().update.max_parallel
    }

    /// Whether enough replicas stay ready if `alloc` stops; then it counts as stopped.
    fn may_stop(&mut self, place: &Place<'s>, alloc: &Allocation) -> bool {
        let another = place
            .wanted()
            .any(|other| other.id != alloc.id && self.settled(other) && self.serves(other));
        if !self.serves(alloc) || another {
            return true;
        }
        let allowed = self.ready > self.job.promised();
        self.ready -= u32::from(allowed);
        allowed
    }

    /// Whether a replacement could be placed: the replica's data may be on a node that is not
    /// eligible for new work.
    fn has_way_on(&self, index: u32) -> bool {
        let spec = self.job.spec();
        let home = self.job.homes.get(&index).filter(|_| spec.has_local_data());
        home.is_none_or(|home| {
            let node = self.pass.state.node(home);
            node.is_some_and(|node| {
                node.takes_work() && refusal_when_empty(self.pass.state, spec, node).is_none()
            })
        })
    }

    /// Handles two allocations of the same replica and version without a move: the node of the
    /// older one was lost and has reconnected. The older one is kept if it is healthy.
    fn resolve_doubles(&mut self, place: &mut Place<'s>) {
        for current in [true, false] {
            let mut these = if current { place.new.clone() } else { place.old.clone() };
            these.retain(|alloc| self.why_it_leaves(alloc).is_none());
            let moved = |alloc: &Allocation| {
                let previous = alloc.previous;
                place
                    .wanted()
                    .any(|other| previous == Some(other.id) && self.why_it_leaves(other).is_some())
            };
            these.retain(|alloc| !moved(alloc));
            let versions_differ = these.iter().any(|alloc| !self.runs_alike(alloc, these[0]));
            if these.len() < 2 || versions_differ {
                continue;
            }
            let oldest = these[0];
            let newer_is_well = these[1..].iter().any(|alloc| alloc.available());
            let waited = self.pass.inputs.now.since(oldest.changed_at) >= RETURN_WAIT;
            // Otherwise it exited meanwhile, and was restarted after its replacement had started.
            let ran_on = these[1..].iter().filter(|newer| newer.available()).all(|newer| {
                newer.started_at().is_none_or(|began| oldest.started_at() <= Some(began))
            });
            if oldest.available() && ran_on {
                for newer in &these[1..] {
                    self.stop(place, newer, StopReason::Reconnected);
                }
            } else if newer_is_well && (waited || oldest.available()) {
                self.stop(place, oldest, StopReason::NodeLost);
            } else if !waited {
                self.pass.plan.look_at(oldest.changed_at + RETURN_WAIT);
            }
        }
    }

    fn runs_alike(&self, one: &Allocation, other: &Allocation) -> bool {
        self.job.runs_alike(one.version, other.version)
    }

    /// Why an allocation has to move; none if it does not.
    fn why_it_leaves(&self, alloc: &Allocation) -> Option<StopReason> {
        let node = self.pass.state.node(&alloc.node);
        let drained = node.is_some_and(|node| node.drain.is_some());
        let now = self.pass.inputs.now;
        let moving = alloc.moving.as_ref().filter(|moving| !moving.is_over(now));
        let moved = moving.map(|moving| moving.reason);
        let unfit = self.unfit_from(alloc).filter(|from| *from <= now);
        let barred = node.and_then(|node| self.pass.state.projects().bars(&self.id.project, node));
        let is_unfit = unfit.is_some() || barred.is_some() || self.is_left_alone(alloc);
        match drained {
            true => Some(StopReason::Drained),
            false => moved.or(is_unfit.then_some(StopReason::NodeUnfit)),
        }
    }

    /// Whether a job with which it has to run, or its group, is on other nodes now.
    fn is_left_alone(&self, alloc: &Allocation) -> bool {
        let group = self.pass.state.group_node(self.id, self.job.spec());
        if group.is_some_and(|node| *node != alloc.node) {
            return true;
        }
        self.job.spec().placement.with.iter().any(|other| {
            let nodes = || self.pass.state.live_of(other).filter(|other| other.wanted());
            nodes().next().is_some() && nodes().all(|other| other.node != alloc.node)
        })
    }

    /// When to replace an allocation whose node lacks its runtime. None while its checks pass, or
    /// if two must never run: it may still be running.
    fn unfit_from(&self, alloc: &Allocation) -> Option<Timestamp> {
        let node = self.pass.state.node(&alloc.node)?;
        let mut tasks = self.job.spec_of(alloc.version).tasks.iter();
        let is_offered = tasks.all(|task| node.runtimes.contains(task.runtime.word()));
        let is_heard = node.state == NodeState::Ready;
        let is_well = alloc.health == Health::Healthy;
        if is_offered || !is_heard || is_well || !self.job.lets_overlap() {
            return None;
        }
        Some(alloc.health_since.max(node.runtimes_since?) + RUNTIME_WAIT)
    }

    fn count(&mut self, places: &BTreeMap<u32, Place<'s>>) {
        let rolling = matches!(self.mode, Mode::Roll);
        let start_first = self.job.spec().order() == UpdateOrder::StartFirst;
        for index in 0..self.wanted {
            let Some(place) = places.get(&index) else {
                self.in_flight += u32::from(!start_first);
                continue;
            };
            let unsettled = |alloc: &Allocation| !self.settled(alloc);
            let coming = match self.mode {
                // The second set is placed anyway.
                Mode::Beside(_) => {
                    place.old.len() > 1 && place.old.iter().any(|alloc| unsettled(alloc))
                }
                _ => place.wanted().count() > 1 && place.wanted().any(unsettled),
            };
            let fresh = rolling && place.new.iter().any(|alloc| unsettled(alloc));
            let serves = place.wanted().any(|alloc| self.serves(alloc));
            // A replica that is only kept as a reserve is not in progress: it waits until its turn
            // comes.
            let stands_by =
                !serves && place.new.is_empty() && place.old.iter().any(|alloc| alloc.available());
            // Nor is one that can't be placed: continuing with the others does no harm.
            let waits_for_room = place.is_vacant()
                && place.last_new.is_none_or(|last| last.status != AllocStatus::Failed)
                && start_first;
            self.ready += u32::from(serves);
            self.successors += u32::from(coming);
            let idle = serves || stands_by || waits_for_room;
            self.in_flight += u32::from(!idle || coming || fresh);
            for alloc in place.wanted().filter(|alloc| alloc.available()) {
                let at = alloc.ready_since + self.job.spec().update.min_healthy;
                if at > self.pass.inputs.now {
                    // No event announces that it has been ready for long enough.
                    self.pass.plan.look_at(at);
                }
            }
        }
    }

    /// Plans a single replica, independently of the others.
    fn look_at(&mut self, index: u32, place: &mut Place<'s>) {
        self.end_what_is_replaced(index, place);
        let unfit = place.wanted().filter_map(|alloc| self.unfit_from(alloc));
        for at in unfit.filter(|at| *at > self.pass.inputs.now).collect::<Vec<_>>() {
            self.pass.plan.look_at(at);
        }
        let leaving: Vec<_> =
            place.wanted().filter_map(|a| Some((a, self.why_it_leaves(a)?))).collect();
        for (alloc, why) in leaving {
            self.move_away(index, place, alloc, why);
        }
        if place.wanted().next().is_none() {
            self.fill(index, place);
        } else if place.old.is_empty() && self.keeps_old() {
            // The new version runs beside the old one, and does not replace it yet.
            self.fill_with_old(index, place);
        }
    }

    /// Stops old allocations that have a replacement, or receive no traffic.
    fn end_what_is_replaced(&mut self, index: u32, place: &mut Place<'s>) {
        let why = match self.deployment.and_then(|deployment| deployment.reverts) {
            Some(_) => StopReason::Reverted,
            None => StopReason::Updated,
        };
        let serves_nobody =
            |alloc: &&Allocation| self.pass.state.was_never_promoted(self.job, alloc);
        for alloc in place.old.iter().copied().filter(serves_nobody).collect::<Vec<_>>() {
            self.stop(place, alloc, why);
        }
        let new_is_well = place.new.iter().any(|alloc| self.settled(alloc));
        let over = match self.mode {
            Mode::Roll => true,
            Mode::Switched { old_until: Some(at) } if at <= self.pass.inputs.now => true,
            Mode::Switched { old_until } => {
                if let Some(at) = old_until.filter(|_| !place.old.is_empty()) {
                    self.pass.plan.look_at(at);
                }
                false
            }
            // With a second set, and while the deployment is paused or has failed, the newest
            // incomplete version is stopped, and the healthy one is kept.
            Mode::Beside(_) | Mode::Keep => {
                self.end_leftovers(index, place);
                false
            }
        };
        if !over {
            return;
        }
        self.end_spare(place, why);
        for alloc in place.old.clone() {
            // An allocation without traffic can be replaced at no cost.
            let spent = spent_from(alloc);
            let is_spent = spent.is_some_and(|from| from <= self.pass.inputs.now);
            if new_is_well || (is_spent && self.has_way_on(index)) {
                self.stop(place, alloc, why);
            } else if let Some(from) = spent.filter(|from| *from > self.pass.inputs.now) {
                self.pass.plan.look_at(from);
            }
        }
    }

    /// Where rollouts that did not end left several versions, one is enough until its successor is
    /// there: the one to go back to, or what has done longest. The others may have the room that
    /// the successor needs.
    fn end_spare(&mut self, place: &mut Place<'s>, why: StopReason) {
        let does = |alloc: &&&Allocation| {
            self.settled(alloc) && self.serves(alloc) && self.why_it_leaves(alloc).is_none()
        };
        let proven = |alloc: &&&Allocation| (!self.runs_as_before(alloc), alloc.id);
        let Some(stays) = place.old.iter().filter(does).min_by_key(proven).copied() else {
            return;
        };
        let others = place.old.iter().filter(|alloc| !self.runs_alike(alloc, stays));
        for alloc in others.copied().collect::<Vec<_>>() {
            self.stop(place, alloc, why);
        }
    }

    /// Whether it is identical to the version to revert to.
    fn runs_as_before(&self, alloc: &Allocation) -> bool {
        let from = self.deployment.and_then(|deployment| deployment.from);
        let both =
            from.and_then(|from| self.job.version(from)).zip(self.job.version(alloc.version));
        both.is_some_and(|(from, version)| version.runs_as == from.runs_as)
    }

    /// Of several old versions beside the new one, only the one to revert to is kept.
    fn end_leftovers(&mut self, index: u32, place: &mut Place<'s>) {
        if place.old.len() < 2 {
            return;
        }
        if !place.old.iter().any(|alloc| self.runs_as_before(alloc) && alloc.available()) {
            return;
        }
        let strangers = place.old.iter().filter(|alloc| !self.runs_as_before(alloc));
        let strangers: Vec<_> = strangers.copied().collect();
        tracing::debug!(job = %self.id, index, "stopping leftovers of an earlier deployment");
        for alloc in strangers {
            self.stop(place, alloc, StopReason::Updated);
        }
    }

    /// Starts the replacement of an allocation that has to move, or stops it.
    fn move_away(
        &mut self,
        index: u32,
        place: &mut Place<'s>,
        alloc: &'s Allocation,
        why: StopReason,
    ) {
        let current = self.job.runs_current(alloc.version);
        if why == StopReason::Drained && self.overdue(alloc) {
            self.ready -= u32::from(alloc.available() && self.ready > 0);
            self.stop(place, alloc, why);
            return;
        }
        // Its data is on that node: it stays there, or until the drain's deadline.
        if self.job.spec().has_local_data() {
            return;
        }
        let others: Vec<_> = place
            .wanted()
            .filter(|other| other.id != alloc.id && self.runs_alike(other, alloc))
            .collect();
        let stays = |other: &&&Allocation| self.why_it_leaves(other).is_none();
        if let Some(other) = others.iter().find(stays) {
            // The replacement takes over when it counts.
            if self.settled(other) || !alloc.available() {
                self.stop(place, alloc, why);
            }
            return;
        }
        // The allocation that it should have replaced still exists, and gets another replacement.
        if others.iter().any(|other| other.id < alloc.id && other.available()) {
            self.stop(place, alloc, why);
            return;
        }
        // The new version replaces it soon, or it is only a reserve.
        let is_ending = matches!(self.mode, Mode::Roll | Mode::Switched { old_until: Some(_) });
        let soon_gone = !current && is_ending;
        if soon_gone && alloc.available() {
            return;
        }
        if !alloc.available() {
            self.stop(place, alloc, why);
            return;
        }
        let order = self.job.spec().order();
        let room = match order {
            // An unhealthy replica that is moved loses nothing.
            UpdateOrder::StartFirst => self.successors < self.job.spec().update.max_parallel,
            UpdateOrder::StopFirst => self.room_for_more(),
        };
        if !room || self.delayed(index, place, current) {
            return;
        }
        match order {
            UpdateOrder::StartFirst => {
                self.in_flight += 1;
                self.successors += 1;
                self.ask(index, place, alloc.version, Some(alloc));
            }
            UpdateOrder::StopFirst => {
                let ready = self.ready;
                if !self.may_stop(place, alloc) {
                    return;
                }
                let ask = self.ask_for(index, place, alloc.version, Some(alloc));
                if self.pass.way_for(&ask) == Way::Clear {
                    self.in_flight += 1;
                    self.stop(place, alloc, why);
                } else {
                    self.ready = ready;
                }
            }
        }
    }

    fn overdue(&mut self, alloc: &Allocation) -> bool {
        let drain = self.pass.state.node(&alloc.node).and_then(|node| node.drain.as_ref());
        let Some(due) = drain.and_then(|drain| Some(drain.since + drain.deadline?)) else {
            return false;
        };
        let overdue = due <= self.pass.inputs.now;
        if !overdue {
            self.pass.plan.look_at(due);
        }
        overdue
    }

    /// Places a missing replica with the version that it should have now.
    fn fill(&mut self, index: u32, place: &Place<'s>) {
        if !place.leaving.is_empty() && !self.job.lets_overlap() {
            return;
        }
        let version = self.version_for(index, place);
        let current = self.job.runs_current(version);
        if (current && self.waits) || self.delayed(index, place, current) {
            return;
        }
        let same = if current { place.last_new } else { place.last_old };
        self.ask(index, place, version, same.or(place.last()));
    }

    /// Whether the old version is kept complete while the new one runs beside it.
    fn keeps_old(&self) -> bool {
        let unpromoted = self.deployment.is_some_and(|latest| unpromoted(self.job, latest));
        matches!(self.mode, Mode::Beside(_)) || (self.mode == Mode::Keep && unpromoted)
    }

    fn fill_with_old(&mut self, index: u32, place: &Place<'s>) {
        let back = self.deployment.and_then(|deployment| deployment.from);
        let Some(back) = back.filter(|back| !self.job.runs_current(*back)) else { return };
        if !self.delayed(index, place, false) {
            self.ask(index, place, back, place.last_old);
        }
    }

    /// The version for a missing replica: the previous one until its turn comes.
    fn version_for(&self, index: u32, place: &Place<'s>) -> u64 {
        let current = self.job.current().version;
        let back = self.deployment.and_then(|deployment| deployment.from);
        let Some(back) = back.filter(|back| !self.job.runs_current(*back)) else { return current };
        let gone = place.leaving.iter().copied().chain(place.last()).max_by_key(|a| a.id);
        let goes_on = match self.mode {
            // It may have stopped for a version that was superseded by one that can't start yet.
            _ if self.waits => false,
            // The old version would be replaced at once.
            Mode::Roll | Mode::Switched { .. } => true,
            Mode::Keep => {
                gone.is_some_and(|gone| made_way(gone) || self.job.runs_current(gone.version))
            }
            // A replica beside the old version is placed in its turn, unless it can't be placed.
            Mode::Beside(count) => index < count && place.last_old.is_some_and(|old| old.gave_up),
        };
        if goes_on { current } else { back }
    }

    /// Whether the replica has to wait after failures, or gave up.
    fn delayed(&mut self, index: u32, place: &Place<'s>, current: bool) -> bool {
        if rests(self.pass, place.turned_down) {
            return true;
        }
        let last = if current { place.last_new } else { place.last_old };
        let Some(last) = last else { return false };
        // Failures from before the deployment don't count.
        if current && self.deployment.is_some_and(|latest| last.changed_at < latest.started_at) {
            return false;
        }
        match again(self.job, last) {
            Again::Now => false,
            Again::At(at) if at <= self.pass.inputs.now => false,
            Again::At(at) => {
                self.pass.plan.look_at(at);
                true
            }
            // A running allocation still gets another attempt at a replacement from time to time.
            Again::Never(_) if place.wanted().next().is_some() => {
                let policy = &self.job.policies_of(last.version).reschedule;
                let at = last.changed_at + policy.delay_max;
                let waits = at > self.pass.inputs.now;
                if waits {
                    self.pass.plan.look_at(at);
                }
                waits
            }
            Again::Never(why) => {
                if !last.gave_up {
                    tracing::debug!(job = %self.id, index, "gave up rescheduling");
                    self.pass.give_up(last.id, why);
                }
                true
            }
        }
    }

    fn ask(
        &mut self,
        index: u32,
        place: &Place<'s>,
        version: u64,
        previous: Option<&'s Allocation>,
    ) {
        let ask = self.ask_for(index, place, version, previous);
        self.pass.asks.push(ask);
    }

    fn ask_for(
        &self,
        index: u32,
        place: &Place<'s>,
        version: u64,
        previous: Option<&'s Allocation>,
    ) -> Ask<'s> {
        // Of versions with identical replicas, the newest is used.
        let current = self.job.current().version;
        let version = if self.job.runs_current(version) { current } else { version };
        let after = |last: &&Allocation| previous.is_some_and(|previous| last.id > previous.id);
        let failed = place.last().filter(|last| last.status == AllocStatus::Failed).filter(after);
        Ask {
            id: self.id,
            version,
            spec: self.job.spec_of(version),
            index,
            node: None,
            previous,
            failed,
            turned_down: place.turned_down,
            prepared: self.pass.prepared(self.id, index, version),
            now: self.pass.inputs.now,
            step: None,
        }
    }

    /// Takes the next steps of the deployment, as far as enough replicas stay ready.
    fn go_on(&mut self, places: &mut BTreeMap<u32, Place<'s>>) {
        let rolling = match self.mode {
            Mode::Keep => return,
            Mode::Beside(_) => false,
            Mode::Roll | Mode::Switched { .. } => true,
        };
        let mut turns: Vec<u32> = places
            .iter()
            .filter(|(_, place)| place.new.is_empty() && !place.old.is_empty())
            .map(|(index, _)| *index)
            .collect();
        if let Mode::Beside(count) = self.mode {
            turns.retain(|index| *index < count);
        }
        // Replicas that have to leave their node first, those last whose images can't be had.
        turns.sort_by_key(|index| {
            let leaves = |alloc: &Allocation| self.why_it_leaves(alloc).is_some();
            let place = &places[index];
            let waits = self.pass.waits_for_images(self.id, *index, self.job.current().version);
            (waits, !place.old.iter().any(|alloc| leaves(alloc)), *index)
        });
        // For other replicas of the job: no node can take them.
        let mut no_room = false;
        // So many have their images fetched while others are being replaced.
        let mut ahead = self.job.spec().update.max_parallel.saturating_mul(2);
        for index in turns {
            let Some(place) = places.get_mut(&index) else { continue };
            if self.delayed(index, place, true) {
                continue;
            }
            let Some(old) = place.old.iter().copied().max_by_key(|a| (a.available(), a.id)) else {
                continue;
            };
            let version = self.job.current().version;
            if !rolling {
                self.ask(index, place, version, Some(old));
                continue;
            }
            let order = match self.mode {
                // The old set is kept.
                Mode::Switched { old_until: None } => UpdateOrder::StartFirst,
                _ => self.job.spec().order(),
            };
            let room = self.room_for_more();
            if ahead == 0 || (!room && order == UpdateOrder::StartFirst) {
                break;
            }
            match order {
                UpdateOrder::StartFirst => {
                    self.in_flight += 1;
                    self.ask(index, place, version, Some(old));
                }
                UpdateOrder::StopFirst => {
                    if !self.has_way_on(index) || no_room {
                        continue;
                    }
                    let ask = self.ask_for(index, place, version, Some(old));
                    let way = self.pass.way_for(&ask);
                    no_room = way == Way::NoRoom && ask.is_like_others(self.pass.state);
                    ahead = ahead.saturating_sub(u32::from(!room || way != Way::Clear));
                    if room && way == Way::Clear && self.may_stop(place, old) {
                        self.in_flight += 1;
                        self.stop(place, old, StopReason::Updated);
                    }
                }
            }
        }
    }
}
