//! The commands that start a move, and take it from phase to phase.

use serde::{Deserialize, Serialize};

use crate::limits::{MESSAGE_BYTES_MAX, MOVE_STOPS_MAX, PROJECT_MOVES_KEPT};
use crate::model::jobs::allocation::StopReason;
use crate::model::name::NodeName;
use crate::model::nodes::node::NodeState;
use crate::model::reason::Reason;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::moves::{
    InactiveStatus, MoveOrder, MovePhase, MoveProgress, MoveSource, MoveUndo, VolumeMove,
};
use crate::model::volumes::stamp::DataStamp;
use crate::model::volumes::survey::VolumeSurvey;
use crate::model::volumes::volume::{VolumeEvent, VolumeId, VolumeIdentity};
use crate::state::allocations::truncate;
use crate::state::machine::cost;
use crate::state::volumes::{CopyChoice, CopyId, ListedMark, VolumeChange, job_in_words};
use crate::state::{ApplyContext, Command, Event, Rejected, RejectedCode, Reply};

const CHANGED: &str = "its jobs or their volumes have changed";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveChange {
    /// The reply has the move's ID.
    Start(MoveOrder),
    Cancel {
        id: u64,
    },
    Step {
        id: u64,
        epoch: u64,
        step: MoveStep,
    },
    /// A drain that all volumes of the node follow.
    Drain {
        node: NodeName,
        deadline: Option<Millis>,
    },
    /// Discards an outdated copy whose time is over.
    Expire {
        node: NodeName,
        volume: VolumeId,
    },
    /// An agent no longer has a discarded copy.
    Removed {
        node: NodeName,
        volume: VolumeId,
        identity: VolumeIdentity,
    },
    /// What an agent has found during the drain that began at `since`.
    Survey {
        node: NodeName,
        since: Timestamp,
        survey: VolumeSurvey,
    },
}

/// What the leader has done or found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveStep {
    /// An attempt begins, with these volumes of the old node. Its epoch is the next one.
    Prepare(Vec<MoveSource>),
    Progress(MoveProgress),
    Stop,
    /// The replicas have ended.
    Verify,
    /// The new node has synced what the old one has had since then.
    Switch(MoveProgress),
    /// The attempt has ended, and another follows.
    Interrupt(String),
    Fail(String),
    /// The replicas are ready again, or their time for that is over.
    Settle,
    /// A start on the new node has failed for this reason, so that the replicas stop there.
    Undo(String),
    /// Those have ended without a start, and the old copies become the current ones again.
    SwitchBack,
    /// Like `Switch`, with the marks that the new node has then given its copies.
    MarkedSwitch(MoveProgress, Vec<(VolumeId, u64)>),
    /// Like `Switch`, with the stamps that the new node has given its copies.
    StampedSwitch(MoveProgress, Vec<(VolumeId, DataStamp)>),
}

impl MoveStep {
    /// As a step of a move in its current epoch.
    pub fn of(self, one: &VolumeMove) -> MoveChange {
        MoveChange::Step { id: one.id, epoch: one.epoch, step: self }
    }
}

impl From<MoveChange> for Command {
    fn from(change: MoveChange) -> Self {
        VolumeChange::Move(change).into()
    }
}

fn conflict(why: String) -> Rejected {
    Rejected::new(RejectedCode::Conflict, why)
}

impl ApplyContext<'_> {
    pub(in crate::volumes) fn change_move(
        &mut self,
        change: &MoveChange,
    ) -> Result<Reply, Rejected> {
        match change {
            MoveChange::Start(order) => return self.start_move(order),
            MoveChange::Cancel { id } => {
                let one = self.require_move(*id)?;
                let MoveOrder { volume: VolumeId { name, .. }, from, to, .. } = &one.order;
                if one.phase == MovePhase::Switched {
                    // Replicas may have written to the new copy, which the old one lacks.
                    return Err(conflict(format!(
                        "volume {name} is on {to} already; to go back: orch volume move {name} --to {from}"
                    )));
                }
                if one.phase.is_open() {
                    // The records still name the old copy, which a move only reads.
                    self.enter_phase(one, MovePhase::Cancelled, None);
                }
            }
            MoveChange::Step { id, epoch, step } => {
                let one = self.require_move(*id)?;
                if one.epoch != *epoch {
                    // The step is from an earlier attempt, after which a replica may have run.
                    return Err(conflict("the move was interrupted".to_owned()));
                }
                self.advance_move(one, step).map_err(conflict)?;
            }
            MoveChange::Drain { node, deadline } => return self.drain_node(node, *deadline, true),
            MoveChange::Survey { node, since, survey } => {
                return self.record_survey(node, *since, survey);
            }
            MoveChange::Expire { node, volume } => {
                let known = self.state.volumes.inactive_copy(node, volume);
                // This is checked again, since the new copy may have been lost after the proposal.
                let until = known.and_then(|known| self.state.outdated_until(known));
                if until.is_some_and(|until| until <= self.stamp.at) {
                    let known =
                        self.state.volumes.inactive.get_mut(&(node.clone(), volume.clone()));
                    known.into_iter().for_each(|known| known.status = InactiveStatus::Discarded);
                }
            }
            MoveChange::Removed { node, volume, identity } => {
                let table = &mut self.state.volumes;
                // A later move may have made another copy of that name.
                if table.inactive_copy(node, volume).is_some_and(|it| it.identity == *identity) {
                    table.inactive.remove(&(node.clone(), volume.clone()));
                    table.changed = self.stamp.index;
                }
            }
        }
        Ok(Reply::Done)
    }

    fn require_move(&self, id: u64) -> Result<VolumeMove, Rejected> {
        self.state.volumes.get_move(id).cloned().ok_or_else(|| Rejected::not_found("move", id))
    }

    /// Counts the work of finding the members of a move.
    fn count_members(&self, one: &VolumeMove) {
        let state = &*self.state;
        let node = &one.order.from;
        let rows = state.volumes.on(node).count() + state.allocs_on(node).count();
        let links =
            one.members.volumes.len() * (one.members.replicas.len() + state.volumes.moves.len());
        self.work.add_each(rows + links, 4 * cost::LOOKUP);
    }

    fn start_move(&mut self, order: &MoveOrder) -> Result<Reply, Rejected> {
        let members = self.state.check_move(order, None).map_err(conflict)?;
        // A drain tries no node twice.
        let ended = self.state.volumes.moves().filter(|one| {
            one.order.project == order.project
                && !one.is_active()
                && !self.state.keeps_old_copy(one)
                && (one.phase == MovePhase::Switched
                    || !one.order.is_for_drain
                    || !self.state.draining.contains(&one.order.from))
        });
        for id in Vec::from_iter(ended.rev().skip(PROJECT_MOVES_KEPT - 1).map(|one| one.id)) {
            self.state.volumes.moves.remove(&id);
        }
        self.state.volumes.last_move += 1;
        let id = self.state.volumes.last_move;
        let one = VolumeMove {
            id,
            order: order.clone(),
            members,
            copies: Vec::new(),
            phase: MovePhase::Copying,
            epoch: 0,
            progress: MoveProgress::default(),
            error: None,
            started_at: self.stamp.at,
            changed_at: self.stamp.at,
            stopped_at: None,
            stops: 0,
            pause: None,
            undo: MoveUndo::Impossible,
            unready: Default::default(),
        };
        self.count_members(&one);
        self.enter_phase(one, MovePhase::Copying, None);
        Ok(Reply::Move { id })
    }

    fn advance_move(&mut self, mut one: VolumeMove, step: &MoveStep) -> Result<(), String> {
        match (step, one.phase) {
            (MoveStep::Prepare(sources), MovePhase::Copying) if one.stopped_at.is_none() => {
                self.count_members(&one);
                one.members = self.state.check_move(&one.order, Some(one.id))?;
                let has_source = |id: &VolumeId| sources.iter().any(|source| source.volume == *id);
                if !one.members.volumes.iter().all(has_source) {
                    // The switch would leave a volume behind.
                    return Err(CHANGED.to_owned());
                }
                self.reserve_targets(&mut one, sources)?;
                for named in &one.members.volumes {
                    let (id, copy) = CopyId::parse(named, &one.order.from);
                    self.number_move(&id, &copy);
                }
                one.epoch += 1;
                self.state.volumes.put_move(one);
            }
            (MoveStep::Progress(progress), phase) if phase.is_open() => {
                (one.progress, one.changed_at, one.error) = (*progress, self.stamp.at, None);
                self.state.volumes.put_move(one);
            }
            (MoveStep::Stop, MovePhase::Copying) if !one.copies.is_empty() => {
                self.stop_members(one)?
            }
            // The last pass only gets all data if nothing writes during it.
            (MoveStep::Verify, MovePhase::Stopping) => {
                self.require_stopped(&one)?;
                self.enter_phase(one, MovePhase::Verifying, None);
            }
            // The stop is checked again, since a node may have been lost during the pass.
            (
                MoveStep::Switch(progress)
                | MoveStep::MarkedSwitch(progress, _)
                | MoveStep::StampedSwitch(progress, _),
                MovePhase::Verifying,
            ) => {
                self.require_stopped(&one)?;
                self.switch_copies(&one)?;
                if let MoveStep::MarkedSwitch(_, marks) = step {
                    for (named, at) in marks {
                        let (id, copy) = CopyId::parse(named, &one.order.to);
                        self.replace_mark(&id, &copy, Some(ListedMark::Newest(*at)));
                    }
                }
                let stamps =
                    if let MoveStep::StampedSwitch(_, all) = step { &all[..] } else { &[] };
                for moved in &one.copies {
                    let (id, copy) = CopyId::parse(&moved.target, &one.order.to);
                    let known = self.state.volumes.get(&id).and_then(|it| it.copies.get(&copy));
                    let parent = known.and_then(|known| known.recorded_stamp()).cloned();
                    let found = stamps.iter().find(|(named, _)| *named == moved.target);
                    self.begin_branch(&id, &copy, parent.as_ref(), found.map(|(_, stamp)| stamp));
                }
                self.record_switch(&one);
                one.progress = *progress;
                self.state.await_services(&mut one);
                self.enter_phase(one, MovePhase::Switched, None);
            }
            (MoveStep::Interrupt(why), phase) if phase.is_open() => self.interrupt_move(one, why),
            (MoveStep::Fail(why), phase) if phase.is_open() => {
                self.enter_phase(one, MovePhase::Failed, Some(why));
            }
            (MoveStep::Settle, phase) if !phase.is_paused() => self.settle_move(one),
            (MoveStep::Undo(why), MovePhase::Switched)
                if one.undo == MoveUndo::Possible && self.state.can_undo(&one) =>
            {
                self.begin_undo(one, why);
            }
            (MoveStep::SwitchBack, MovePhase::Switched) if self.state.is_undo_due(&one) => {
                self.end_undo(one);
            }
            _ => return Err("the move is in another phase".to_owned()),
        }
        Ok(())
    }

    fn stop_members(&mut self, mut one: VolumeMove) -> Result<(), String> {
        self.count_members(&one);
        if self.state.check_move(&one.order, Some(one.id))? != one.members {
            // The attempt was prepared for other volumes or replicas.
            return Err(CHANGED.to_owned());
        }
        if let Some(what) = self.state.move_stop_wait(&one) {
            return Err(format!("waiting for {what}"));
        }
        let earlier = self.state.stopping_moves();
        let earlier = earlier.filter(|it| !it.members.volumes.is_disjoint(&one.members.volumes));
        let earlier = earlier.filter(|it| !it.phase.is_open() && *it.data_node() == one.order.from);
        Vec::from_iter(earlier.cloned()).into_iter().for_each(|earlier| self.settle_move(earlier));
        let why = Reason::VolumeMoving { to: one.order.to.as_str().into() };
        for alloc in Vec::from_iter(self.state.move_holders(&one).map(|alloc| alloc.id)) {
            self.request_stop_with_message(alloc, StopReason::Moved, &why);
        }
        one.stopped_at = Some(self.stamp.at);
        one.stops += 1;
        self.enter_phase(one, MovePhase::Stopping, None);
        Ok(())
    }

    /// An allocation of a node that was lost counts as ended, and may still run.
    fn require_stopped(&self, one: &VolumeMove) -> Result<(), String> {
        self.count_members(one);
        for name in [&one.order.from, &one.order.to] {
            let has_stayed_ready = self.state.node(name).is_some_and(|node| {
                node.state == NodeState::Ready && Some(node.state_since) <= one.stopped_at
            });
            if !has_stayed_ready {
                return Err(format!("node {name} was lost"));
            }
        }
        let holder = self.state.move_holders(one).next();
        holder.map_or(Ok(()), |alloc| Err(format!("allocation {} has not ended", alloc.id)))
    }

    fn interrupt_move(&mut self, mut one: VolumeMove, why: &str) {
        // The new epoch refuses the remaining steps of the attempt, above all its switch.
        one.epoch += 1;
        if !one.phase.is_paused() {
            one.error = Some(truncate(why, MESSAGE_BYTES_MAX));
            self.state.volumes.put_move(one);
        } else if one.stops < MOVE_STOPS_MAX {
            // The replicas run on the old copy again, and a later pass gets what they write.
            self.enter_phase(one, MovePhase::Copying, Some(why));
        } else {
            let why = format!("interrupted {MOVE_STOPS_MAX} times after stopping its jobs: {why}");
            self.enter_phase(one, MovePhase::Failed, Some(&why));
        }
    }

    fn settle_move(&mut self, mut one: VolumeMove) {
        let recovered = self.state.recovered_jobs(&one, self.stamp.at);
        one.unready.retain(|job| !recovered.contains(job));
        if one.undo.is_open() {
            one.undo = MoveUndo::Impossible;
        }
        let Some(since) = one.stopped_at.take() else {
            // The move has ended already, and only keeps its old copies for the other services.
            return self.state.volumes.put_move(one);
        };
        let unready =
            self.state.unready_member(&one).map(|id| job_in_words(id, &one.order.project));
        let last =
            if unready.is_none() { self.state.ready_members(&one).into_iter().max() } else { None };
        one.pause = last.map(|(at, _)| at.since(since));
        let error = unready.map(|job| format!("{job} did not become ready on {}", one.data_node()));
        one.error = one.error.or(error);
        self.announce_move(one, VolumeEvent::MoveSettled);
    }

    /// Ends the moves that would replace the contents of a chosen copy, or keep replicas from its node.
    pub(in crate::volumes) fn end_moves_for(&mut self, choice: &CopyChoice) {
        let all = self.state.volumes.moves();
        let back = all.filter(|one| choice.copies.iter().any(|it| one.replaces(&choice.node, it)));
        for one in Vec::from_iter(back.cloned()) {
            let why = format!("the outdated copy on {} was chosen", choice.node);
            self.enter_phase(one, MovePhase::Cancelled, Some(&why));
        }
        let chosen = choice.by_volume();
        let waiting = self.state.stopping_moves().filter(|one| {
            let mut volumes = one.members.volumes.iter();
            !one.phase.is_open()
                && *one.data_node() != choice.node
                && one.members.replicas.iter().any(|(job, index)| choice.includes(job, *index))
                && volumes.any(|named| chosen.contains_key(&CopyId::parse(named, &choice.node).0))
        });
        for one in Vec::from_iter(waiting.cloned()) {
            self.settle_move(one);
        }
    }

    pub(super) fn enter_phase(
        &mut self,
        mut one: VolumeMove,
        phase: MovePhase,
        error: Option<&str>,
    ) {
        (one.phase, one.changed_at) = (phase, self.stamp.at);
        one.error = error.map(|why| truncate(why, MESSAGE_BYTES_MAX));
        if !phase.is_open() {
            // This spares the copies of a switch, which are no longer inactive.
            self.state.volumes.discard_targets(&one, &[]);
        }
        let change = match phase {
            MovePhase::Copying => VolumeEvent::MoveCopying,
            MovePhase::Stopping => VolumeEvent::MoveStopping,
            MovePhase::Verifying => VolumeEvent::MoveVerifying,
            MovePhase::Switched => VolumeEvent::Moved,
            MovePhase::Failed => VolumeEvent::MoveFailed,
            MovePhase::Cancelled => VolumeEvent::MoveCancelled,
        };
        self.announce_move(one, change);
    }

    pub(super) fn announce_move(&mut self, one: VolumeMove, change: VolumeEvent) {
        let MoveOrder { project, volume, to: node, .. } = one.order.clone();
        self.emit(Event::VolumeChanged { project: Some(project), name: volume.name, node, change });
        self.state.volumes.put_move(one);
    }

    /// A replica gets a copy, whoever has placed it: a move that has stopped the others can't switch.
    pub(in crate::volumes) fn interrupt_reader(&mut self, node: &NodeName, copy: &VolumeId) {
        let found = self.state.stopping_moves().find(|one| one.reads(node, copy)).cloned();
        if let Some(one) = found.filter(|one| one.phase.is_paused()) {
            self.interrupt_move(one, &format!("a further job has mounted volume {}", copy.name));
        }
    }

    pub(in crate::volumes) fn fail_moves(
        &mut self,
        which: &dyn Fn(&VolumeMove) -> bool,
        why: &str,
    ) {
        self.work.add_each(self.state.volumes.moves.len(), cost::SCAN);
        // After a restore or a recovery, the allocations no longer show whether a task has started.
        self.rule_out_undos(which);
        let open = self.state.volumes.moves().filter(|one| one.phase.is_open() && which(one));
        for one in Vec::from_iter(open.cloned()) {
            self.enter_phase(one, MovePhase::Failed, Some(why));
        }
    }

    /// An operator has restored or removed a volume of a node.
    pub(in crate::volumes) fn release_copy(&mut self, node: &NodeName, copy: VolumeId) {
        let why = format!("volume {} was restored or removed on {node}", copy.name);
        self.fail_moves(&|one| one.reads(node, &copy), &why);
        self.rule_out_undos(&|one| {
            one.order.to == *node && one.copies.iter().any(|moved| moved.target == copy)
        });
        self.state.volumes.inactive.remove(&(node.clone(), copy));
    }
}
