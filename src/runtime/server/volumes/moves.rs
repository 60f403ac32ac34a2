//! The leader's loop for moves: proposes what `planner/volume_moves` decides, runs the moves whose
//! turn it is, and has agents remove discarded copies. Without any of those, it waits for an event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::attempt;
use super::inspection::volumes_on;
use super::transfer::{MoveError, TransferSession, request};
use crate::ServerHandle;
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::retry::Backoff;
use crate::model::name::NodeName;
use crate::model::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::volume::{VolumeId, VolumeIdentity};
use crate::model::volume_move::InactiveStatus;
use crate::planner::volume_moves::{copying_moves, expired_copies, plan_moves};
use crate::rpc::v1::TransferAction;
use crate::state::volumes::{MoveChange, MoveStep};
use crate::state::{Command, State};

/// Events within this time cause one round.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Time between two rounds that include drains.
const FULL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

#[derive(Clone)]
pub(crate) struct VolumeMoves {
    pub(crate) consensus: Consensus,
    pub(crate) agents: ServerHandle,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum MoveTask {
    Copy(u64),
    Expire(NodeName, VolumeId),
    /// With the copy's identity.
    Discard(NodeName, VolumeId, String),
}

impl MoveTask {
    /// Whether it is an attempt that has switched, and may still have staged copies to exchange.
    fn has_switched(&self, state: &State) -> bool {
        let Self::Copy(id) = self else { return false };
        state.volumes().get_move(*id).is_some_and(|one| one.has_switched())
    }
}

fn wanted_tasks(state: &State, now: Timestamp) -> BTreeSet<MoveTask> {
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

fn has_work(state: &State) -> bool {
    let table = state.volumes();
    table.moves().any(|one| one.is_active())
        || table.inactive_copies().any(|(node, ..)| state.node(node).is_some())
        || state.draining_nodes().any(|node| table.on(&node.name).next().is_some())
        || state
            .draining_nodes()
            .flat_map(|node| &node.drain)
            .any(|it| !it.survey.volumes.is_empty())
}

impl Controller for VolumeMoves {
    const NAME: &'static str = "volume-moves";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut views = self.consensus.event_views();
            let mut tasks = BTreeMap::<MoveTask, AbortOnDropHandle<()>>::new();
            let mut full_at = Instant::now();
            loop {
                let state = self.state();
                let wanted = wanted_tasks(&state, self.consensus.state_time());
                tasks.retain(|task, handle| {
                    (wanted.contains(task) || task.has_switched(&state)) && !handle.is_finished()
                });
                for task in wanted {
                    tasks.entry(task.clone()).or_insert_with(|| {
                        AbortOnDropHandle::new(tokio::spawn(self.clone().repeat(task)))
                    });
                }
                let is_full = full_at <= Instant::now();
                let changes = plan_moves(&state, self.consensus.state_time(), is_full);
                let is_idle = !has_work(&state);
                drop(state);
                if is_full {
                    full_at = Instant::now() + FULL_INTERVAL;
                }
                for change in changes {
                    if let Err(error) = self.propose(change).await {
                        tracing::debug!(%error, "a step of a move was not applied");
                    }
                }
                sleep(BATCH_DELAY).await;
                let changed = views.changed();
                let changed =
                    if is_idle { Ok(changed.await) } else { timeout(FULL_INTERVAL, changed).await };
                if matches!(changed, Ok(Err(_))) {
                    return Ok(());
                }
            }
        })
    }
}

impl VolumeMoves {
    pub(super) fn state(&self) -> Arc<State> {
        self.consensus.views().borrow().state.clone()
    }

    /// Returns when this server has applied it.
    pub(super) async fn propose(&self, change: MoveChange) -> Result<(), MoveError> {
        let proposed = self.consensus.propose(Command::from(change).into()).await;
        let index = proposed.map_err(|error| MoveError::Interrupted(error.to_string()))?.index;
        let _ = self.consensus.views().wait_for(|view| view.applied_index >= index).await;
        Ok(())
    }

    async fn repeat(self, task: MoveTask) {
        let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
        loop {
            let began = Instant::now();
            let done = match task.clone() {
                MoveTask::Copy(id) => self.copy(id).await,
                MoveTask::Expire(node, id) => self.expire(node, id).await,
                MoveTask::Discard(node, id, text) => {
                    self.discard(node, id, VolumeIdentity(text)).await
                }
            };
            let Err(error) = done else { return };
            tracing::warn!(%error, "can't move or remove a volume");
            backoff.reset_after(began.elapsed());
            backoff.wait().await;
        }
    }

    async fn copy(&self, id: u64) -> Result<(), MoveError> {
        let one = self.state().volumes().get_move(id).filter(|one| one.phase.is_open()).cloned();
        let Some(mut one) = one else { return Ok(()) };
        let Err(error) = attempt::run(self, &mut one).await else { return Ok(()) };
        let step = match &error {
            MoveError::Interrupted(why) => MoveStep::Interrupt(why.clone()),
            MoveError::Failed(why) => MoveStep::Fail(why.clone()),
        };
        self.propose(step.of(&one)).await.and(Err(error))
    }

    /// The records may be minutes old, so the node with the current copy is asked first.
    async fn expire(&self, node: NodeName, volume: VolumeId) -> Result<(), MoveError> {
        let state = self.state();
        let status = state.volumes().inactive_copy(&node, &volume).map(|copy| &copy.status);
        let Some(InactiveStatus::Outdated { node: new, volume: named, current, .. }) = status
        else {
            return Ok(());
        };
        let listed = volumes_on(&self.agents, &state, new).await?;
        // A copy only has the data of its move once its sealed copy is exchanged.
        let has_data = listed.iter().any(|found| {
            found.name == named.name
                && found.identity == current.0
                && found.staged.iter().all(|staged| !staged.sealed)
        });
        if !has_data {
            return Err(MoveError::Interrupted(format!(
                "volume {} is missing on {new}",
                named.name
            )));
        }
        self.propose(MoveChange::Expire { node, volume }).await
    }

    async fn discard(
        &self,
        node: NodeName,
        volume: VolumeId,
        identity: VolumeIdentity,
    ) -> Result<(), MoveError> {
        // The engine may still be creating it for the attempt that has just ended.
        sleep(RETRY_DELAYS.0).await;
        let request = request(TransferAction::Discard, &volume, &identity);
        TransferSession::open(&self.agents, &node, request).await?;
        self.propose(MoveChange::Removed { node, volume, identity }).await
    }
}
