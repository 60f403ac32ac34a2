//! The operation of moves: proposes what `planner/volume_moves` decides, runs the moves whose turn
//! it is, and has agents remove discarded copies.

use std::collections::BTreeSet;
use std::time::Duration;

use super::inspection::id_of;
use super::listings::list;
use super::transfer::{TransferSession, request};
use crate::model::name::NodeName;
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::volumes::moves::InactiveStatus;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::operation::{Operation, OperationAttempt};
use crate::planner::volume_moves::{copying_moves, expired_copies, plan_moves};
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{TransferAction, VolumeAction, VolumeRequest};
use crate::state::volumes::{CopyId, ListedMark, MoveChange, MoveStep};
use crate::state::{Command, State};
use crate::{AgentCall, AgentCallError, OperationError, ServerHandle};

/// The engine may still be creating a discarded copy for the attempt that has just ended.
const DISCARD_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct VolumeMoves(pub(crate) ServerHandle);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MoveTask {
    Copy(u64),
    Expire(NodeName, VolumeId),
    /// With the copy's identity.
    Discard(NodeName, VolumeId, String),
}

impl Operation for VolumeMoves {
    const NAME: &'static str = "volume-moves";
    type Key = MoveTask;

    fn pending(state: &State, now: Timestamp) -> BTreeSet<MoveTask> {
        let discarded = state.volumes().inactive_copies().filter(|(node, _, copy)| {
            copy.status == InactiveStatus::Discarded
                && state.node(node).is_some_and(|node| node.state == NodeState::Ready)
        });
        discarded
            .map(|(node, id, copy)| {
                MoveTask::Discard(node.clone(), id.clone(), copy.identity.0.clone())
            })
            .chain(expired_copies(state, now).map(|(node, id)| MoveTask::Expire(node, id)))
            .chain(copying_moves(state).into_iter().map(|one| MoveTask::Copy(one.id)))
            .collect()
    }

    /// An attempt that has switched may still have staged copies to exchange.
    fn is_finishing(state: &State, task: &MoveTask) -> bool {
        let MoveTask::Copy(id) = task else { return false };
        state.volumes().get_move(*id).is_some_and(|one| one.has_switched())
    }

    fn fence(state: &State, task: &MoveTask) -> Option<u64> {
        let MoveTask::Copy(id) = task else { return Some(0) };
        state.volumes().get_move(*id).filter(|one| one.phase.is_open()).map(|one| one.epoch)
    }

    async fn attempt(
        &self,
        task: &MoveTask,
        attempt: &OperationAttempt,
    ) -> Result<(), OperationError> {
        match task.clone() {
            MoveTask::Copy(id) => super::attempt::run(&self.0, attempt, id).await,
            MoveTask::Expire(node, volume) => self.expire(attempt, node, volume).await,
            MoveTask::Discard(node, volume, identity) => {
                tokio::time::sleep(DISCARD_DELAY).await;
                let identity = VolumeIdentity(identity);
                if identity.0.is_empty() {
                    self.discard_unknown(attempt, &node, &volume).await?;
                } else {
                    let request = request(TransferAction::Discard, &volume, &identity);
                    TransferSession::open(&self.0, &node, request).await?;
                }
                attempt.propose(MoveChange::Removed { node, volume, identity }.into()).await
            }
        }
    }

    fn record_error(task: &MoveTask, epoch: u64, error: OperationError) -> Option<Command> {
        let MoveTask::Copy(id) = task else { return None };
        let step = match error {
            OperationError::Interrupted(why) => MoveStep::Interrupt(why),
            OperationError::Failed(why) => MoveStep::Fail(why),
        };
        Some(MoveChange::Step { id: *id, epoch, step }.into())
    }

    fn needs_rounds(state: &State) -> bool {
        let table = state.volumes();
        table.moves().any(|one| one.is_active())
            || table.inactive_copies().any(|(node, ..)| state.node(node).is_some())
            || state.draining_nodes().any(|node| table.on(&node.name).next().is_some())
            || state
                .draining_nodes()
                .flat_map(|node| &node.drain)
                .any(|it| !it.survey.volumes.is_empty())
    }

    /// Only periodic rounds include drains.
    fn plan(&self, state: &State, now: Timestamp, is_periodic: bool) -> Vec<Command> {
        plan_moves(state, now, is_periodic).into_iter().map(Command::from).collect()
    }
}

impl VolumeMoves {
    /// Removes what a failed operation has written under a name that was free. It has no known
    /// identity, without which agents refuse to discard it.
    async fn discard_unknown(
        &self,
        attempt: &OperationAttempt,
        node: &NodeName,
        volume: &VolumeId,
    ) -> Result<(), OperationError> {
        let name = volume.name.clone();
        let named = VolumeRequest { name, process: volume.is_process, ..VolumeRequest::default() };
        let failed = |error: AgentCallError| OperationError::of_call(&volume.name, &error);
        let listed = list(&self.0, node, named.clone()).await.map_err(failed)?;
        let is_discarded = attempt.state().volumes().inactive_copy(node, volume).is_some();
        if !is_discarded || listed.iter().all(|found| id_of(found) != *volume) {
            return Ok(());
        }
        let remove = Kind::Volume(VolumeRequest { action: VolumeAction::Remove.into(), ..named });
        let mut call = AgentCall::on_node(&self.0, node, remove).await.map_err(failed)?;
        call.next_frame().await.map(drop).map_err(failed)
    }

    /// The records may be minutes old, so the node with the current copy is asked first.
    async fn expire(
        &self,
        attempt: &OperationAttempt,
        node: NodeName,
        volume: VolumeId,
    ) -> Result<(), OperationError> {
        let state = attempt.state();
        let status = state.volumes().inactive_copy(&node, &volume).map(|copy| &copy.status);
        let Some(InactiveStatus::Outdated { node: new, volume: named, current, .. }) = status
        else {
            return Ok(());
        };
        // A listing by name reads the stamp.
        let name = named.name.clone();
        let request = VolumeRequest { name, process: named.is_process, ..VolumeRequest::default() };
        let listed = list(&self.0, new, request).await.map_err(|why| {
            OperationError::Interrupted(format!("can't list the volumes of {new}: {why}"))
        })?;
        let (id, copy) = CopyId::parse(named, new);
        let known = state.volumes().get(&id).and_then(|volume| volume.copies.get(&copy));
        // A copy only has the data of its move once its sealed copy is exchanged.
        let has_data = listed.iter().any(|found| {
            let marks = found.marks.as_ref();
            let mark = marks.and_then(|marks| state.compare_marks(&id, &copy, &marks.times));
            found.name == named.name
                && !found.unchecked
                && !known.is_some_and(|known| known.is_lacking_in(found.found_stamp().as_ref()))
                && mark != Some(ListedMark::RolledBack)
                && found.identity == current.0
                && found.staged.iter().all(|staged| !staged.sealed)
        });
        if !has_data {
            return Err(OperationError::Interrupted(format!(
                "volume {} is missing on {new}, or its disks can't be checked",
                named.name
            )));
        }
        attempt.propose(MoveChange::Expire { node, volume }.into()).await
    }
}
