//! One attempt at a move, from its inspection to the switch. It can be dropped at any point: the next
//! one lets the replicas run again, and continues with what the new node has.
//!
//! Its progress goes into the log every few seconds, so that each server can show it.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::Instant;

use super::images::require_images;
use super::inspection::{
    check_containers, empty_leftovers, id_of, inspect_move, is_anonymous_member, marked_volumes_on,
    volumes_on,
};
use super::listings::{newest_mark, stamp_of};
use super::staging::{end_staged, ending_requests, exchange_staged, staged_by};
use super::transfer::{TransferCounts, TransferSession, request, run_pass};
use crate::limits::MOVE_STALL_MS;
use crate::model::time::Millis;
use crate::model::volumes::moves::{
    MoveOrder, MovePhase, MoveProgress, OutdatedTarget, VolumeMove,
};
use crate::model::volumes::volume::VolumeIdentity;
use crate::operation::OperationAttempt;
use crate::planner::NodeImages;
use crate::planner::volume_moves::{check_fit, check_still_free, is_caught_up};
use crate::rpc::v1::{TransferAction, TransferRequest, VolumeHandover};
use crate::state::volumes::CopyId;
use crate::state::volumes::{MoveChange, MoveStep, job_in_words};
use crate::state::{Command, State};
use crate::{OperationError, ServerHandle};

struct MoveAttempt<'a> {
    agents: &'a ServerHandle,
    attempt: &'a OperationAttempt,
    /// As it was prepared.
    one: VolumeMove,
    size: u64,
    pass: AtomicU32,
    /// Of the source and the target.
    counts: [TransferCounts; 2],
}

fn current<'s>(
    attempt: &OperationAttempt,
    state: &'s State,
    id: u64,
) -> Result<&'s VolumeMove, OperationError> {
    let one = state.volumes().get_move(id).filter(|one| one.epoch == attempt.fence());
    one.ok_or_else(|| OperationError::Interrupted("the move was interrupted".to_owned()))
}

pub(super) async fn run(
    agents: &ServerHandle,
    attempt: &OperationAttempt,
    id: u64,
) -> Result<(), OperationError> {
    let state = attempt.state();
    let one = current(attempt, &state, id)?.clone();
    if one.phase != MovePhase::Copying {
        return Err(OperationError::Interrupted("the leader has changed".to_owned()));
    }
    let members = state.check_move(&one.order, Some(one.id)).map_err(OperationError::Failed)?;
    let to = one.order.to.clone();
    let listed = volumes_on(agents, &state, &to).await?;
    // This frees the space of earlier moves. A receiver refuses a volume for which it has failed.
    let _ = end_staged(agents, &to, ending_requests(&state, &to, &listed)).await;
    for empty in empty_leftovers(agents, &state, &members, &to, &listed).await? {
        let identity = VolumeIdentity(empty.identity.clone());
        let discard = request(TransferAction::Discard, &id_of(&empty), &identity);
        TransferSession::open(agents, &to, discard).await?;
    }
    let found = inspect_move(agents, &state, (&one.order, &members, Some(one.id)), true).await?;
    let mut kept = state.outdated_targets(&one.order, &members);
    kept.retain(|(_, how)| *how == OutdatedTarget::Kept);
    // An outdated copy that somebody has removed can't be kept, or made again with its creation time.
    for (node, volume, copy) in Vec::from_iter(state.volumes().inactive_copies()) {
        let is_gone = || listed.iter().all(|found| id_of(found) != *volume);
        let is_listed = *node == to
            && (volume.is_process || state.node(node).is_some_and(|it| it.has_engine()));
        let is_needed = !copy.identity.is_assigned() || kept.iter().any(|(id, _)| id == volume);
        if is_listed && is_needed && is_gone() {
            let node = node.clone();
            let volume = volume.clone();
            let identity = copy.identity.clone();
            attempt.propose(MoveChange::Removed { node, volume, identity }.into()).await?;
        }
    }
    drop(state);
    let size = found.iter().map(|source| source.facts.bytes).fold(0, u64::saturating_add);
    let sources = found.iter().map(|found| found.source.clone()).collect();
    attempt.raise_fence(MoveStep::Prepare(sources).of(&one).into()).await?;
    let one = current(attempt, &attempt.state(), id)?.clone();
    let pass = one.progress.pass.into();
    let prepared = MoveAttempt { agents, attempt, one, size, pass, counts: Default::default() };
    tokio::select! {
        biased;
        done = prepared.copy_and_switch() => done?,
        failed = prepared.report() => return failed,
    }
    let staged = staged_by(&attempt.state(), &prepared.one);
    exchange_staged(agents, &prepared.one, staged).await;
    Ok(())
}

impl MoveAttempt<'_> {
    async fn copy_and_switch(&self) -> Result<(), OperationError> {
        let VolumeMove { order, members, .. } = &self.one;
        let mut fetched = Vec::new();
        self.fetch_images(&mut fetched).await?;
        let mut sessions = self.open_sessions().await?;
        // The receivers hold their locks now. If the epoch still holds, they get no switched copy.
        self.step(MoveStep::Progress(self.progress())).await?;
        let mut passes = Vec::new();
        while !is_caught_up(&passes) {
            let began = Instant::now();
            self.run_passes(&mut sessions, false).await?;
            passes.push(Millis(began.elapsed().as_millis() as u64));
            let has_waited = self.wait_for(|state, one| state.move_stop_wait(one).is_none()).await;
            if self.fetch_images(&mut fetched).await? || has_waited {
                passes.clear();
            }
        }
        check_containers(self.agents, &self.attempt.state(), order, members, None).await?;
        require_images(self.agents, &self.attempt.state(), order, members).await?;
        self.require_target()?;
        check_fit(&self.attempt.state(), order, members).map_err(|error| {
            OperationError::Failed(error.explained(&self.attempt.state(), order))
        })?;
        self.step(MoveStep::Stop).await?;
        self.wait_for(|state, one| state.move_holders(one).next().is_none()).await;
        self.step(MoveStep::Verify).await?;
        futures::future::try_join(self.run_passes(&mut sessions, true), self.check_anonymous())
            .await?;
        let switch = self.switch_step().await?;
        check_still_free(&self.attempt.state(), order, members)
            .map_err(|error| OperationError::Failed(error.to_string()))?;
        self.step(switch).await
    }

    /// Has the new node stamp its copies, so that no older state of it passes for the moved data.
    async fn switch_step(&self) -> Result<MoveStep, OperationError> {
        let state = self.attempt.state();
        let named = self.one.copies.iter().filter(|copy| copy.replica.is_none());
        let named: Vec<_> = named.map(|copy| copy.target.clone()).collect();
        let changed = named.iter().map(|id| id.name.clone()).collect();
        let listed = marked_volumes_on(self.agents, &state, &self.one.order.to, changed).await?;
        let moved = || listed.iter().filter(|found| named.contains(&id_of(found)));
        let stamps = moved()
            .filter_map(|found| Some((id_of(found), stamp_of(&state, found)?.stamp()?.clone())));
        let stamps = Vec::from_iter(stamps);
        if !stamps.is_empty() {
            return Ok(MoveStep::StampedSwitch(self.progress(), stamps));
        }
        // An agent of 0.5.0 has only marks.
        let marks = moved().filter_map(|found| Some((id_of(found), newest_mark(found)?)));
        Ok(MoveStep::MarkedSwitch(self.progress(), marks.collect()))
    }

    /// A node that was lost during the move may be on probation.
    fn require_target(&self) -> Result<(), OperationError> {
        let state = self.attempt.state();
        let to = &self.one.order.to;
        match state.node(to).and_then(|node| node.probation_until) {
            Some(_) => Err(OperationError::Interrupted(format!(
                "{to} is on probation; to end that: orch node eligible {to}"
            ))),
            None => Ok(()),
        }
    }

    async fn step(&self, step: MoveStep) -> Result<(), OperationError> {
        self.attempt.propose(step.of(&self.one).into()).await
    }

    /// Returns whether it had to wait.
    async fn wait_for(&self, holds: fn(&State, &VolumeMove) -> bool) -> bool {
        let id = self.one.id;
        self.attempt
            .wait_for(|state| state.volumes().get_move(id).is_some_and(|one| holds(state, one)))
            .await
    }

    /// Has the new node fetch the images of the services. Returns whether any were not in `done`.
    async fn fetch_images(&self, done: &mut Vec<NodeImages>) -> Result<bool, OperationError> {
        let state = self.attempt.state();
        let before = done.len();
        let MoveOrder { to, project, .. } = &self.one.order;
        for (job, ..) in Vec::from_iter(state.moved_services(&self.one.members)) {
            let version = state.job(job).map_or(0, |job| job.current().version);
            let images = NodeImages { job: job.clone(), version, node: to.clone() };
            if !done.contains(&images) {
                self.agents.fetch_images(&images).await.map_err(|why| {
                    OperationError::Failed(format!(
                        "{} can't start on {to}: {why}",
                        job_in_words(job, project)
                    ))
                })?;
                done.push(images);
            }
        }
        Ok(done.len() > before)
    }

    async fn open_sessions(&self) -> Result<Vec<[TransferSession; 2]>, OperationError> {
        let agents = self.agents;
        let order = &self.one.order;
        let cluster_id = self.attempt.state().cluster_id();
        let recovery = self.attempt.state().recovery_number();
        let staged = staged_by(&self.attempt.state(), &self.one);
        let mut all = Vec::new();
        for copy in &self.one.copies {
            let (id, source) = CopyId::parse(&copy.source, &order.from);
            let state = self.attempt.state();
            let known = state.volumes().get(&id).and_then(|volume| volume.copies.get(&source));
            let number = known.and_then(|known| known.last_move);
            let stamp = known.and_then(|known| crate::rpc::pack(known.stamp_record()?).ok());
            drop(state);
            let handover = VolumeHandover {
                number: number.unwrap_or_default(),
                source_identity: copy.source_identity.0.clone(),
                target_identity: copy.target_identity.0.clone(),
                target_node: order.to.to_string(),
                cluster_id,
                recovery,
            };
            let send = TransferRequest {
                handover: Some(handover),
                stamp: stamp.unwrap_or_default().into(),
                ..request(TransferAction::Send, &copy.source, &copy.source_identity)
            };
            let (source, facts) = TransferSession::open(agents, &order.from, send).await?;
            let action =
                if copy.is_staged { TransferAction::Stage } else { TransferAction::Receive };
            let receive = TransferRequest {
                staged: copy.is_staged.then_some(staged),
                labels: facts.labels,
                project: order.project.to_string(),
                ..request(action, &copy.target, &copy.target_identity)
            };
            all.push([source, TransferSession::open(agents, &order.to, receive).await?.0]);
        }
        Ok(all)
    }

    async fn run_passes(
        &self,
        all: &mut [[TransferSession; 2]],
        is_last: bool,
    ) -> Result<(), OperationError> {
        self.pass.fetch_add(1, Relaxed);
        self.counts[0].compared.store(0, Relaxed);
        for sessions in all {
            run_pass(sessions, is_last, self.one.order.bandwidth, &self.counts).await?;
        }
        Ok(())
    }

    /// A new image may have brought a further anonymous volume, and a task may have written its
    /// files only when it stopped.
    async fn check_anonymous(&self) -> Result<(), OperationError> {
        let state = self.attempt.state();
        let VolumeMove { order, members, stopped_at, .. } =
            current(self.attempt, &state, self.one.id)?;
        check_containers(self.agents, &state, order, members, *stopped_at).await?;
        let from = &self.one.order.from;
        let listed = volumes_on(self.agents, &state, from).await?;
        let new = listed.iter().find(|volume| {
            is_anonymous_member(&state, &self.one.members, from, volume)
                && !self.one.reads(from, &id_of(volume))
        });
        new.map_or(Ok(()), |new| {
            Err(OperationError::Interrupted(format!("volume {} is new", new.name)))
        })
    }

    fn progress(&self) -> MoveProgress {
        MoveProgress {
            pass: self.pass.load(Relaxed),
            size: self.size,
            compared: self.counts[0].compared.load(Relaxed).min(self.size),
            sent: self.one.progress.sent + self.counts[0].sent.load(Relaxed),
        }
    }

    /// Publishes the progress, until the last pass stalls.
    async fn report(&self) -> Result<(), OperationError> {
        let progress =
            || (self.progress(), self.counts.each_ref().map(|it| it.compared.load(Relaxed)));
        let record = |(now, _): (MoveProgress, [u64; 2])| {
            Command::from(MoveStep::Progress(now).of(&self.one))
        };
        let on_stall = |time: Duration| {
            let limit = Millis(MOVE_STALL_MS);
            let phase = self.attempt.state().volumes().get_move(self.one.id).map(|one| one.phase);
            if phase == Some(MovePhase::Verifying) && time > limit.as_duration() {
                let why = format!("the last pass made no progress for {limit}");
                return Err(OperationError::Interrupted(why));
            }
            Ok(())
        };
        self.attempt.report(progress, record, on_stall).await
    }
}
