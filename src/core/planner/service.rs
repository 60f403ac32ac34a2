//! Services: keeps the desired number of replicas on suitable nodes, and updates them. Never stops
//! so many that fewer stay ready than the job's update policy guarantees.

mod rollout;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::Pass;
use super::dependencies::waits_for;
use super::deployments::{DeploymentMode, mode};
use super::pass::follows_others;
use super::progress::{SettledReplicas, expendable_at, is_unpromoted};
use super::replacements::ReplacementReadiness;
use super::replicas::{RescheduleTime, is_backing_off, reschedule_time, was_stopped_for_update};
use super::restarts::outdated_replicas;
use super::scheduler::companions::Companions;
use super::scheduler::{PlacementRequest, refusal_when_empty};
use super::slots::{ReplicaSlot, group, slots, vacant_replicas};
use crate::model::deployments::deployment::{Deployment, DeploymentStatus};
use crate::model::jobs::allocation::{AllocStatus, Allocation, Health, StopReason};
use crate::model::jobs::job::UpdateOrder;
use crate::model::name::{AllocId, JobId};
use crate::model::nodes::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::state::Job;

/// How often a replica is looked at that proxies have not reached.
const PROXY_POLL_INTERVAL: Millis = Millis(50);
/// If two allocations run for the same replica, the time that the older one has to become ready
/// before the newer one, which is ready, is kept.
const RECONNECT_READY_TIMEOUT: Millis = Millis::from_secs(30);

/// The time that a node may lack a runtime before its allocations are replaced, so that an engine
/// can be upgraded.
const MISSING_RUNTIME_TIMEOUT: Millis = Millis::from_secs(300);

pub(super) fn plan<'s>(pass: &mut Pass<'s>, id: &'s JobId, job: &'s Job) {
    let deployment = pass.state.latest_deployment(job).map(|latest| &**latest);
    let mut turn = ServicePass::new(pass, id, job, deployment);
    if let Some(vacant) = turn.only_vacant() {
        return turn.fill_vacant(vacant);
    }
    let mut slots = slots(turn.pass.state, id, job);
    super::scale_down::plan(turn.pass, id, &turn.policy, &mut slots);
    for slot in slots.values_mut() {
        turn.resolve_duplicates(slot);
    }
    turn.count(&slots);
    for index in 0..turn.desired {
        turn.plan_replica(index, slots.entry(index).or_default());
    }
    turn.advance_deployment(&mut slots);
}

/// The planning of one service.
struct ServicePass<'p, 's> {
    pass: &'p mut Pass<'s>,
    id: &'s JobId,
    job: &'s Job,
    /// The job as it runs, while its current version has not started and may not.
    policy: Cow<'s, Job>,
    deployment: Option<&'s Deployment>,
    mode: DeploymentMode,
    settled: SettledReplicas<'s>,
    companions: Companions<'s>,
    /// The current version can't start yet.
    blocked: bool,
    /// See [`crate::state::State::fallback_version`].
    fallback: Option<u64>,
    /// The allocations to replace on their own version.
    outdated: BTreeSet<AllocId>,
    desired: u32,
    /// The number of replicas that receive traffic, without those that this pass stops.
    ready: u32,
    /// The number of replicas that are being changed, including those of this pass.
    in_flight: u32,
    /// The number of those with a replacement.
    replacements: u32,
}

impl<'s> ServicePass<'_, 's> {
    fn new<'p>(
        pass: &'p mut Pass<'s>,
        id: &'s JobId,
        job: &'s Job,
        deployment: Option<&'s Deployment>,
    ) -> ServicePass<'p, 's> {
        let mode = mode(pass.state, job, deployment);
        let waits = waits_for(pass.state, job).is_some();
        let fallback = pass.state.fallback_version(job, waits);
        let outdated = outdated_replicas(pass.state, job, waits);
        let running = if mode == DeploymentMode::Keep { pass.state.as_running(job) } else { None };
        let policy = running.map_or(Cow::Borrowed(job), Cow::Owned);
        let ready = 0;
        let in_flight = 0;
        let companions = Companions::of(pass.state, policy.spec());
        let settled = SettledReplicas::new(pass.state, pass.inputs.now, job);
        ServicePass {
            pass,
            id,
            job,
            deployment,
            mode,
            settled,
            companions,
            blocked: waits,
            fallback,
            outdated,
            desired: policy.replicas(),
            policy,
            ready,
            in_flight,
            replacements: 0,
        }
    }

    /// The missing replicas, if no other one has to stop, move or be updated. A pass over all jobs
    /// does not take this shortcut; tests compare the two.
    fn only_vacant(&self) -> Option<Vec<u32>> {
        let state = self.pass.state;
        if self.pass.covers_all
            || self.keeps_old()
            || matches!(self.policy, Cow::Owned(_))
            || !self.outdated.is_empty()
            || follows_others(state, self.job.spec())
        {
            return None;
        }
        let vacant = vacant_replicas(state, self.id, self.job)?;
        let may_leave = state.has_restricted_nodes()
            && state.live_of(self.id).any(|alloc| {
                state.is_restricted(&alloc.node)
                    && (self.move_reason(alloc).is_some() || self.runtime_deadline(alloc).is_some())
            });
        (!may_leave).then_some(vacant)
    }

    fn fill_vacant(&mut self, vacant: Vec<u32>) {
        let state = self.pass.state;
        let slots = group(state.leaving_of(self.id), self.job);
        let empty = ReplicaSlot::default();
        for index in vacant {
            self.fill(index, slots.get(&index).unwrap_or(&empty));
        }
        // With nothing to replace, only a deployment waits for `min_healthy`.
        if self.deployment.is_some_and(|latest| latest.status != DeploymentStatus::Successful)
            && state.totals_of(self.id).available > 0
        {
            state.live_of(self.id).for_each(|alloc| self.replan_when_settled(alloc));
        }
    }

    /// No event announces that an allocation has been ready for long enough, or that its agent
    /// answers again.
    fn replan_when_settled(&mut self, alloc: &Allocation) {
        // Reports of proxies are no events.
        if self.is_unreached(alloc) {
            self.pass.plan.schedule_replan(self.pass.inputs.now + PROXY_POLL_INTERVAL);
        }
        self.pass.is_suspect(alloc);
        let at = alloc.ready_since + self.job.spec().update.min_healthy;
        if alloc.available() && at > self.pass.inputs.now {
            self.pass.plan.schedule_replan(at);
        }
    }

    fn stop(&mut self, slot: &mut ReplicaSlot<'s>, alloc: &'s Allocation, reason: StopReason) {
        slot.mark_stopping(alloc);
        self.pass.stop(alloc.id, reason);
    }

    /// Whether an allocation may take the place of another. A silent agent would report no crash.
    fn is_settled(&self, alloc: &Allocation) -> bool {
        self.settled.contains(alloc)
            && !self.pass.inputs.suspect.contains(&alloc.node)
            && !self.is_unreached(alloc)
    }

    /// Whether proxies have yet to reach a replica that starts before its predecessor stops.
    fn is_unreached(&self, alloc: &Allocation) -> bool {
        self.pass.inputs.unreached.contains(&alloc.id)
            && self.pass.state.live_in(self.id, alloc.index).any(|other| other.id < alloc.id)
    }

    /// Whether an allocation receives traffic.
    fn serves(&self, alloc: &Allocation) -> bool {
        self.pass.state.serves(self.job, alloc)
    }

    fn max_parallel(&self) -> u32 {
        self.policy.max_parallel(self.desired)
    }

    fn can_update_more(&self) -> bool {
        self.in_flight < self.max_parallel()
    }

    /// Whether enough replicas stay ready if `alloc` stops; then it counts as stopped.
    fn may_stop(&mut self, slot: &ReplicaSlot<'s>, alloc: &Allocation) -> bool {
        let another = slot
            .desired()
            .any(|other| other.id != alloc.id && self.is_settled(other) && self.serves(other));
        if !self.serves(alloc) || another {
            return true;
        }
        let allowed = self.ready > self.policy.min_available();
        self.ready -= u32::from(allowed);
        allowed
    }

    /// Whether a replacement could be placed: the replica's data may be on a node that is not
    /// eligible for new work.
    fn can_place_replacement(&self, index: u32) -> bool {
        let spec = self.policy.spec();
        let Ok(home) = self.pass.state.data_node(self.id, spec, index) else { return false };
        home.is_none_or(|home| {
            let node = self.pass.state.node(home);
            node.is_some_and(|node| {
                (node.is_schedulable()
                    || self.pass.state.takes_for_data(node, self.id, spec, index))
                    && refusal_when_empty(self.pass.state, spec, node).is_none()
            })
        })
    }

    /// Handles two allocations of the same replica and version without a move: the node of the
    /// older one was lost and has reconnected. The older one is kept if it is healthy.
    fn resolve_duplicates(&mut self, slot: &mut ReplicaSlot<'s>) {
        for current in [true, false] {
            let mut these = if current { slot.new.clone() } else { slot.old.clone() };
            these.retain(|alloc| self.move_reason(alloc).is_none());
            let moved = |alloc: &Allocation| {
                let previous = alloc.previous;
                slot.desired()
                    .any(|other| previous == Some(other.id) && self.move_reason(other).is_some())
            };
            these.retain(|alloc| !moved(alloc));
            let versions_differ = these.iter().any(|alloc| !self.runs_alike(alloc, these[0]));
            if these.len() < 2 || versions_differ {
                continue;
            }
            let oldest = these[0];
            let newer_is_well = these[1..].iter().any(|alloc| alloc.available());
            let waited = self.pass.inputs.now.since(oldest.changed_at) >= RECONNECT_READY_TIMEOUT;
            // Otherwise it exited meanwhile, and was restarted after its replacement had started.
            let ran_on = these[1..].iter().filter(|newer| newer.available()).all(|newer| {
                newer.started_at().is_none_or(|began| oldest.started_at() <= Some(began))
            });
            if oldest.available() && ran_on {
                for newer in &these[1..] {
                    self.stop(slot, newer, StopReason::Reconnected);
                }
            } else if newer_is_well && (waited || oldest.available()) {
                self.stop(slot, oldest, StopReason::NodeLost);
            } else if !waited {
                self.pass.plan.schedule_replan(oldest.changed_at + RECONNECT_READY_TIMEOUT);
            }
        }
    }

    fn runs_alike(&self, one: &Allocation, other: &Allocation) -> bool {
        self.job.runs_alike(one.version, other.version)
    }

    /// Why an allocation has to move, or to be replaced on its own version; none if it does not.
    fn move_reason(&self, alloc: &Allocation) -> Option<StopReason> {
        let state = self.pass.state;
        let now = self.pass.inputs.now;
        let node = state.node(&alloc.node);
        // First, since `move_away` enforces a drain's deadline only for this reason.
        if node.is_some_and(|node| node.drain.is_some()) {
            return Some(StopReason::Drained);
        }
        if let Some(moving) = alloc.moving.as_ref().filter(|moving| !moving.has_expired(now)) {
            return Some(moving.reason);
        }
        let lacks_runtime = self.runtime_deadline(alloc).is_some_and(|from| from <= now);
        let exclusion = node.and_then(|node| state.projects().exclusion(&self.id.project, node));
        let is_apart = self.companions.is_separated(state, self.policy.spec(), alloc);
        if lacks_runtime || exclusion.is_some() || is_apart || self.has_lost_companion(alloc) {
            return Some(StopReason::NodeUnfit);
        }
        // Last, since a restart may stay on a node that the other reasons rule out.
        self.outdated.contains(&alloc.id).then_some(StopReason::Updated)
    }

    /// Whether it may no longer wait for a node on which it can follow a preempted job.
    fn has_lost_companion(&self, alloc: &Allocation) -> bool {
        let deadline = self.companions.stop_deadline(self.pass.state, self.policy.spec(), alloc);
        deadline.is_some_and(|at| at <= self.pass.inputs.now)
    }

    /// When to replace an allocation whose node lacks its runtime. None while its checks pass, or
    /// if two must never run: it may still be running.
    fn runtime_deadline(&self, alloc: &Allocation) -> Option<Timestamp> {
        let node = self.pass.state.node(&alloc.node)?;
        let mut tasks = self.job.spec_of(alloc.version).tasks.iter();
        let is_offered = tasks.all(|task| node.runtimes.contains(task.runtime.as_str()));
        let is_connected = node.state == NodeState::Ready;
        let is_well = alloc.health == Health::Healthy;
        if is_offered || !is_connected || is_well || !self.policy.allows_overlap() {
            return None;
        }
        Some(alloc.health_since.max(node.runtimes_since?) + MISSING_RUNTIME_TIMEOUT)
    }

    fn count(&mut self, slots: &BTreeMap<u32, ReplicaSlot<'s>>) {
        let rolling = matches!(self.mode, DeploymentMode::Roll);
        let start_first = self.policy.min_available() == self.desired;
        for index in 0..self.desired {
            let Some(slot) = slots.get(&index) else {
                self.in_flight += u32::from(!start_first);
                continue;
            };
            let unsettled = |alloc: &Allocation| !self.is_settled(alloc);
            let coming = match self.mode {
                // The second set is placed anyway.
                DeploymentMode::Beside(_) => {
                    slot.old.len() > 1 && slot.old.iter().any(|alloc| unsettled(alloc))
                }
                _ => slot.desired().count() > 1 && slot.desired().any(unsettled),
            };
            let fresh = rolling && slot.new.iter().any(|alloc| unsettled(alloc));
            let serves = slot.desired().any(|alloc| self.serves(alloc));
            // A replica that is only kept as a reserve is not in progress: it waits until its turn
            // comes.
            let stands_by =
                !serves && slot.new.is_empty() && slot.old.iter().any(|alloc| alloc.available());
            // Nor is one that can't be placed: continuing with the others does no harm.
            let waits_for_capacity = slot.is_vacant()
                && slot.last_new.is_none_or(|last| last.status != AllocStatus::Failed)
                && start_first;
            self.ready += u32::from(serves);
            self.replacements += u32::from(coming);
            let idle = serves || stands_by || waits_for_capacity;
            self.in_flight += u32::from(!idle || coming || fresh);
            slot.desired().for_each(|alloc| self.replan_when_settled(alloc));
        }
    }

    /// Plans a single replica, independently of the others.
    fn plan_replica(&mut self, index: u32, slot: &mut ReplicaSlot<'s>) {
        self.stop_replaced(index, slot);
        let apart = |a| self.companions.stop_deadline(self.pass.state, self.policy.spec(), a);
        let unfit = slot.desired().flat_map(|a| [self.runtime_deadline(a), apart(a)]).flatten();
        for at in unfit.filter(|at| *at > self.pass.inputs.now).collect::<Vec<_>>() {
            self.pass.plan.schedule_replan(at);
        }
        let leaving: Vec<_> =
            slot.desired().filter_map(|a| Some((a, self.move_reason(a)?))).collect();
        for (alloc, why) in leaving {
            self.move_away(index, slot, alloc, why);
        }
        if slot.desired().next().is_none() {
            self.fill(index, slot);
        } else if slot.old.is_empty() && self.keeps_old() {
            // The new version runs beside the old one, and does not replace it yet.
            self.fill_with_old(index, slot);
        }
    }

    /// Stops old allocations that have a replacement, or receive no traffic.
    fn stop_replaced(&mut self, index: u32, slot: &mut ReplicaSlot<'s>) {
        let why = match self.deployment.and_then(|deployment| deployment.reverts) {
            Some(_) => StopReason::Reverted,
            None => StopReason::Updated,
        };
        let serves_nobody =
            |alloc: &&Allocation| self.pass.state.was_never_promoted(self.job, alloc);
        for alloc in slot.old.iter().copied().filter(serves_nobody).collect::<Vec<_>>() {
            self.stop(slot, alloc, why);
        }
        let new_is_well = slot.new.iter().any(|alloc| self.is_settled(alloc));
        let over = match self.mode {
            DeploymentMode::Roll => true,
            DeploymentMode::Switched { old_until: Some(at) } if at <= self.pass.inputs.now => true,
            DeploymentMode::Switched { old_until } => {
                if !slot.old.is_empty()
                    && let Some(at) = old_until
                {
                    self.pass.plan.schedule_replan(at);
                }
                false
            }
            // With a second set, and while the deployment is paused or has failed, the newest
            // incomplete version is stopped, and the healthy one is kept.
            DeploymentMode::Beside(_) | DeploymentMode::Keep => {
                self.stop_leftovers(index, slot);
                false
            }
        };
        if !over {
            return;
        }
        self.stop_spare_versions(slot, why);
        for alloc in slot.old.clone() {
            // An allocation without traffic can be replaced at no cost.
            let spent = expendable_at(alloc);
            let is_spent = spent.is_some_and(|from| from <= self.pass.inputs.now);
            // The replacement was placed before a database was reported, and its agent holds it back.
            let is_awaited = !slot.new.is_empty() && self.job.must_stop_first();
            if new_is_well
                || (is_spent && self.can_place_replacement(index))
                || (is_awaited && self.may_stop(slot, alloc))
            {
                self.stop(slot, alloc, why);
            } else if let Some(from) = spent.filter(|from| *from > self.pass.inputs.now) {
                self.pass.plan.schedule_replan(from);
            }
        }
    }

    /// If unfinished deployments left several old versions, keeps only one until its replacement
    /// runs: the one to revert to, or else the oldest that serves. The others may hold capacity
    /// that the replacement needs.
    fn stop_spare_versions(&mut self, slot: &mut ReplicaSlot<'s>, why: StopReason) {
        let does = |alloc: &&&Allocation| {
            self.is_settled(alloc) && self.serves(alloc) && self.move_reason(alloc).is_none()
        };
        let proven = |alloc: &&&Allocation| (!self.runs_revert_target(alloc), alloc.id);
        let Some(stays) = slot.old.iter().filter(does).min_by_key(proven).copied() else {
            return;
        };
        let others = slot.old.iter().filter(|alloc| !self.runs_alike(alloc, stays));
        for alloc in others.copied().collect::<Vec<_>>() {
            self.stop(slot, alloc, why);
        }
    }

    /// Whether it is identical to the version to revert to.
    fn runs_revert_target(&self, alloc: &Allocation) -> bool {
        let from = self.deployment.and_then(|deployment| deployment.from);
        let both =
            from.and_then(|from| self.job.version(from)).zip(self.job.version(alloc.version));
        both.is_some_and(|(from, version)| version.runs_as == from.runs_as)
    }

    /// Of several old versions beside the new one, only the one to revert to is kept.
    fn stop_leftovers(&mut self, index: u32, slot: &mut ReplicaSlot<'s>) {
        if slot.old.len() < 2 {
            return;
        }
        if !slot.old.iter().any(|alloc| self.runs_revert_target(alloc) && alloc.available()) {
            return;
        }
        let strangers = slot.old.iter().filter(|alloc| !self.runs_revert_target(alloc));
        let strangers: Vec<_> = strangers.copied().collect();
        tracing::debug!(job = %self.id, index, "stopping leftovers of an earlier deployment");
        for alloc in strangers {
            self.stop(slot, alloc, StopReason::Updated);
        }
    }

    /// Starts the replacement of an allocation that has to move, or stops it.
    fn move_away(
        &mut self,
        index: u32,
        slot: &mut ReplicaSlot<'s>,
        alloc: &'s Allocation,
        why: StopReason,
    ) {
        let current = self.job.runs_current(alloc.version);
        if why == StopReason::Drained && self.is_drain_overdue(alloc) {
            self.ready -= u32::from(alloc.available() && self.ready > 0);
            self.stop(slot, alloc, why);
            return;
        }
        // Its data is on that node: it stays there, or until the drain's deadline.
        let state = self.pass.state;
        let is_restart = why == StopReason::Updated;
        let stays_on_node = state.replica_stays(self.id, self.policy.spec(), index)
            || state.stays_with_anonymous(alloc);
        if (stays_on_node && !is_restart)
            || state.node(&alloc.node).is_some_and(|node| state.resumes_on(self.id, index, node))
        {
            return;
        }
        let others: Vec<_> = slot
            .desired()
            .filter(|other| other.id != alloc.id && self.runs_alike(other, alloc))
            .collect();
        let stays = |other: &&&Allocation| self.move_reason(other).is_none();
        if let Some(other) = others.iter().find(stays) {
            // The replacement takes over when it counts.
            if self.is_settled(other) || !alloc.available() {
                self.stop(slot, alloc, why);
            }
            return;
        }
        // The allocation that it should have replaced still exists, and gets another replacement.
        if others.iter().any(|other| other.id < alloc.id && other.available()) {
            self.stop(slot, alloc, why);
            return;
        }
        if self.has_lost_companion(alloc) {
            self.ready -= u32::from(alloc.available() && self.ready > 0);
            self.stop(slot, alloc, StopReason::NodeUnfit);
            return;
        }
        // The new version replaces it soon, or it is only a reserve.
        let is_ending = matches!(
            self.mode,
            DeploymentMode::Roll | DeploymentMode::Switched { old_until: Some(_) }
        );
        let soon_gone = !current && is_ending;
        if (soon_gone && alloc.available()) || (is_restart && !self.can_restart(index, alloc)) {
            return;
        }
        if !alloc.available() {
            self.stop(slot, alloc, why);
            return;
        }
        let order = self.policy.order();
        let can_proceed = match order {
            // An unhealthy replica that is moved loses nothing.
            UpdateOrder::StartFirst => self.replacements < self.max_parallel(),
            UpdateOrder::StopFirst => self.can_update_more() && self.can_fill(),
        };
        if !can_proceed || self.is_delayed(index, slot, current) {
            return;
        }
        match order {
            UpdateOrder::StartFirst => {
                self.in_flight += 1;
                self.replacements += 1;
                self.request_placement(index, slot, alloc.version, Some(alloc));
            }
            UpdateOrder::StopFirst => {
                let ready = self.ready;
                if !self.may_stop(slot, alloc) {
                    return;
                }
                let request = self.placement_request(index, slot, alloc.version, Some(alloc));
                if self.pass.prepare_replacement(&request) == ReplacementReadiness::Ready {
                    self.in_flight += 1;
                    self.stop(slot, alloc, why);
                } else {
                    self.ready = ready;
                }
            }
        }
    }

    /// Whether a replica that stops is placed again.
    fn can_fill(&self) -> bool {
        !self.blocked || self.fallback.is_some()
    }

    /// The order may be that of another version, which the allocation's own may not allow.
    fn can_restart(&self, index: u32, alloc: &Allocation) -> bool {
        let is_possible = if alloc.available() && self.policy.order() == UpdateOrder::StartFirst {
            self.job.policies_of(alloc.version).asks_for_overlap()
        } else {
            self.can_fill()
        };
        is_possible && self.can_place_replacement(index)
    }

    fn is_drain_overdue(&mut self, alloc: &Allocation) -> bool {
        let drain = self.pass.state.node(&alloc.node).and_then(|node| node.drain.as_ref());
        let due = drain.and_then(|drain| Some(self.pass.postponed(drain.since) + drain.deadline?));
        let Some(due) = due else { return false };
        let overdue = due <= self.pass.inputs.now;
        if !overdue {
            self.pass.plan.schedule_replan(due);
        }
        overdue
    }

    /// Places a missing replica with the version that it should have now.
    fn fill(&mut self, index: u32, slot: &ReplicaSlot<'s>) {
        if (!slot.stopping.is_empty() && !self.policy.allows_overlap())
            || slot.stopping.iter().any(|alloc| self.pass.state.awaits_last_report(alloc))
        {
            return;
        }
        let version = self.version_for(index, slot);
        let current = self.job.runs_current(version);
        if (current && self.blocked) || self.is_delayed(index, slot, current) {
            return;
        }
        let same = if current { slot.last_new } else { slot.last_old };
        self.request_placement(index, slot, version, same.or(slot.last()));
    }

    /// Whether the old version is kept complete while the new one runs beside it.
    fn keeps_old(&self) -> bool {
        let unpromoted = self.deployment.is_some_and(|latest| is_unpromoted(self.job, latest));
        matches!(self.mode, DeploymentMode::Beside(_))
            || (self.mode == DeploymentMode::Keep && unpromoted)
    }

    fn fill_with_old(&mut self, index: u32, slot: &ReplicaSlot<'s>) {
        let Some(back) = self.fallback else { return };
        if !self.is_delayed(index, slot, false) {
            self.request_placement(index, slot, back, slot.last_old);
        }
    }

    /// The version for a missing replica: the previous one until the deployment reaches it.
    fn version_for(&self, index: u32, slot: &ReplicaSlot<'s>) -> u64 {
        let current = self.job.current().version;
        let Some(back) = self.fallback else { return current };
        let gone = slot.stopping.iter().copied().chain(slot.last()).max_by_key(|a| a.id);
        let goes_on = match self.mode {
            // It may have stopped for a version that was superseded by one that can't start yet.
            _ if self.blocked => false,
            // The old version would be replaced at once.
            DeploymentMode::Roll | DeploymentMode::Switched { .. } => true,
            DeploymentMode::Keep => gone.is_some_and(|gone| {
                was_stopped_for_update(gone) || self.job.runs_current(gone.version)
            }),
            // A replica beside the old version is placed in its turn, unless it can't be placed.
            DeploymentMode::Beside(count) => {
                index < count && slot.last_old.is_some_and(|old| old.gave_up)
            }
        };
        if goes_on { current } else { back }
    }

    /// Whether the replica has to wait after failures, or gave up.
    fn is_delayed(&mut self, index: u32, slot: &ReplicaSlot<'s>, current: bool) -> bool {
        if is_backing_off(self.pass, slot.refused) {
            return true;
        }
        let last = if current { slot.last_new } else { slot.last_old };
        let Some(last) = last else { return false };
        // Failures from before the deployment don't count.
        if current && self.deployment.is_some_and(|latest| last.changed_at < latest.started_at) {
            return false;
        }
        match reschedule_time(self.job, last) {
            RescheduleTime::Now => false,
            RescheduleTime::At(at) if at <= self.pass.inputs.now => false,
            RescheduleTime::At(at) => {
                self.pass.plan.schedule_replan(at);
                true
            }
            // A running allocation still gets another attempt at a replacement from time to time.
            RescheduleTime::Never(_) if slot.desired().next().is_some() => {
                let policy = &self.job.policies_of(last.version).reschedule;
                let at = last.changed_at + policy.delay_max;
                let waits = at > self.pass.inputs.now;
                if waits {
                    self.pass.plan.schedule_replan(at);
                }
                waits
            }
            RescheduleTime::Never(why) => {
                if !last.gave_up {
                    tracing::debug!(job = %self.id, index, "gave up rescheduling");
                    self.pass.give_up(last.id, why);
                }
                true
            }
        }
    }

    fn request_placement(
        &mut self,
        index: u32,
        slot: &ReplicaSlot<'s>,
        version: u64,
        previous: Option<&'s Allocation>,
    ) {
        let request = self.placement_request(index, slot, version, previous);
        self.pass.requests.push(request);
    }

    fn placement_request(
        &self,
        index: u32,
        slot: &ReplicaSlot<'s>,
        version: u64,
        previous: Option<&'s Allocation>,
    ) -> PlacementRequest<'s> {
        // Of versions with identical replicas, the newest is used.
        let current = self.job.current().version;
        let version = if self.job.runs_current(version) { current } else { version };
        let after = |last: &&Allocation| previous.is_some_and(|previous| last.id > previous.id);
        let failed = slot.last().filter(|last| last.status == AllocStatus::Failed).filter(after);
        let failed = slot.refused.filter(|tried| tried.node_fault().is_some()).or(failed);
        PlacementRequest {
            id: self.id,
            version,
            spec: self.job.spec_of(version),
            index,
            node: None,
            previous,
            failed,
            refused: slot.refused,
            prepared: self.pass.prepared_nodes(self.id, index, version),
            now: self.pass.inputs.now,
            step: None,
        }
    }
}
