//! Has nodes list their volumes, and records what differs: after an upgrade or a restore, when a
//! node connects, when a replica with a volume starts, ends or misses it, and from time to time.
//!
//! Asks no node while the cluster has no volume, unless it may have forgotten one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::staging::{end_staged, ending_requests};
use crate::agents::hub::AgentPeers;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, ProposeError};
use crate::env::fault;
use crate::model::jobs::allocation::ReportKind;
use crate::model::name::{NodeName, ProjectName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::stamp::{FoundStamp, StampAction, StampOrder, mount_in};
use crate::model::volumes::volume::{VolumeEvent, VolumeId, VolumeIdentity};
use crate::rpc::pack;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{EngineVolume, EngineVolumes, VolumeRequest};
use crate::state::format::Rule;
use crate::state::volumes::{CopyId, FoundVolume, HandoverTarget, VolumeChange, VolumeListing};
use crate::state::{AllocChange, Command, Event, State};
use crate::{AgentCall, AgentCallError, OperationError, ServerHandle, SessionOpener};

/// Time between two listings of a node with copies, and of one that misses a copy.
const INTERVAL: Duration = Duration::from_secs(300);
/// The same while a task writes to a copy with a stamp, which then rises.
const STAMP_INTERVAL: Duration = Duration::from_secs(60);
const MISSING_INTERVAL_MS: u64 = 15_000;
/// Events within this time cause one listing.
const BATCH_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const NODES_IN_FLIGHT: usize = 16;
/// Bytes of an identity. Internal.
const IDENTITY_BYTES_MAX: usize = 64;
/// Bytes of a packed stamp. Internal.
const STAMP_BYTES_MAX: usize = 4096;

/// Why the volumes of a node were not recorded.
#[derive(Debug, thiserror::Error)]
enum VolumeListingError {
    #[error(transparent)]
    Agent(#[from] AgentCallError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Staged(#[from] OperationError),
}

/// The leader's loop.
pub(crate) struct VolumeListings {
    pub(crate) consensus: Consensus,
    pub(crate) agents: ServerHandle,
}

/// When each node is asked next.
#[derive(Default)]
struct ListingSchedule {
    due: BTreeMap<NodeName, Instant>,
    /// The last event that was read.
    cursor: Option<u64>,
    /// The last reconnection of an agent that was noticed.
    reconnection: Option<u64>,
}

impl ListingSchedule {
    fn add(&mut self, node: &NodeName, delay: Duration) {
        let at = Instant::now() + delay;
        self.due.entry(node.clone()).and_modify(|known| *known = at.min(*known)).or_insert(at);
    }

    fn follow(&mut self, state: &State, peers: &AgentPeers) {
        let table = state.volumes();
        // A move of anonymous volumes has no record of a volume, and may leave staged copies.
        let is_unused = table.is_empty()
            && table.moves().next().is_none()
            && !table.has_stamped_mounts()
            && !table.has_unlisted_ends();
        if is_unused && table.awaited().is_empty() && table.writes_lost_at().is_none() {
            *self = Self::default();
            return;
        }
        // An agent that returns before its node is lost causes no event. A new leader asks all nodes
        // once, so that their first connections don't count.
        let noticed = self.reconnection;
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.reconnection > noticed) {
            self.reconnection = self.reconnection.max(peer.reconnection);
            self.add(node, BATCH_DELAY);
        }
        let events =
            self.cursor.replace(state.last_event()).and_then(|at| state.events_after(at).ok());
        let events = events.filter(|all| all.iter().all(|record| record.event != Event::Restored));
        let Some(events) = events else {
            return state.nodes().for_each(|node| self.add(&node.name, BATCH_DELAY));
        };
        for record in events {
            match &record.event {
                Event::NodeChanged { node, state: NodeState::Ready, .. } => {
                    self.add(node, BATCH_DELAY)
                }
                // A purge may have removed the allocation by now.
                Event::AllocChanged { node, .. }
                    if table.unlisted_ends_on(node).next().is_some() =>
                {
                    self.add(node, BATCH_DELAY);
                }
                Event::AllocChanged { alloc, node, change, message, .. } => {
                    let is_due = matches!(change, AllocChange::Status | AllocChange::Restarted)
                        || message.report_kind() == Some(ReportKind::VolumeMissing);
                    let Some(alloc) = state.alloc(*alloc) else { continue };
                    // A task reports its host paths after its start.
                    if (is_due && !alloc.grant.volumes.is_empty())
                        || state
                            .stamped_mounts_of(alloc)
                            .any(|(_, it)| is_due || it.stamp.is_first())
                    {
                        self.add(node, BATCH_DELAY);
                    }
                }
                // An operator's confirmation makes all ready nodes awaited again.
                Event::VolumeChanged { change: VolumeEvent::Listed, .. } => {
                    table.awaited().iter().for_each(|node| self.add(node, BATCH_DELAY));
                }
                // A second copy makes the sizes of all worth knowing.
                Event::VolumeChanged { name, node, change, .. } => {
                    if matches!(
                        change,
                        VolumeEvent::Moved
                            | VolumeEvent::MoveFailed
                            | VolumeEvent::MoveCancelled
                            | VolumeEvent::Chosen
                            | VolumeEvent::Restored
                            | VolumeEvent::Reset
                            | VolumeEvent::OperationFailed
                            | VolumeEvent::OperationCancelled
                    ) {
                        // The node may have staged copies, whose outcome is now known, a volume
                        // whose listings were ignored, or one that is to get a stamp.
                        self.add(node, BATCH_DELAY);
                    }
                    let ids = [false, true].map(|is_process| VolumeId::of_copy(name, is_process).0);
                    let copies =
                        ids.iter().filter_map(|id| table.get(id)).flat_map(|one| &one.copies);
                    let unmeasured = copies.filter(|(_, copy)| copy.size.is_none());
                    unmeasured.for_each(|(id, _)| self.add(&id.node, BATCH_DELAY));
                }
                _ => {}
            }
        }
    }
}

impl Controller for VolumeListings {
    const NAME: &'static str = "volumes";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut views = self.consensus.views();
            let mut peers = self.agents.inner.peers.clone();
            let mut schedule = ListingSchedule::default();
            let mut asked = BTreeSet::new();
            let mut answers = FuturesUnordered::new();
            // An agent may first try each server that is switched off.
            let connected_at =
                Instant::now() + self.agents.inner.config.node_timeout.as_duration() * 2;
            loop {
                let state = views.borrow_and_update().state.clone();
                let connected = peers.borrow_and_update().clone();
                schedule.follow(&state, &connected);
                let now = Instant::now();
                let due =
                    schedule.due.extract_if(.., |node, at| *at <= now && !asked.contains(node));
                let due: Vec<_> = due.take(NODES_IN_FLIGHT - asked.len()).collect();
                for (name, _) in due {
                    // Replicas start when the last awaited node has answered. A node that joined in
                    // the writes that a recovery has undone is not awaited. It should be first, so
                    // that a job which a source submits again finds its volume there.
                    if now < connected_at
                        && state.recovery().is_some()
                        && state.volumes().awaited().contains(&name)
                    {
                        schedule.add(&name, connected_at - now);
                        continue;
                    }
                    let node = state
                        .node(&name)
                        .filter(|node| node.state == NodeState::Ready && !node.is_simulated());
                    if let Some(node) = node.cloned() {
                        asked.insert(name.clone());
                        let this = &*self;
                        answers.push(async move { (name, this.record(&node).await) });
                    }
                }
                drop(state);
                let next = if asked.len() < NODES_IN_FLIGHT {
                    let waiting = schedule.due.iter().filter(|(node, _)| !asked.contains(*node));
                    waiting.map(|(_, at)| *at).min()
                } else {
                    None
                };
                let changed = async {
                    // Reads the events of a while together.
                    let changed = tokio::select! {
                        biased;
                        changed = views.changed() => changed,
                        Ok(()) = peers.changed() => Ok(()),
                    };
                    tokio::time::sleep(BATCH_DELAY).await;
                    changed
                };
                tokio::select! {
                    biased;
                    Some((node, outcome)) = answers.next() => {
                        asked.remove(&node);
                        match outcome {
                            Ok(Some(delay)) => schedule.add(&node, delay),
                            Ok(None) => {}
                            Err(error) => {
                                let error = error.to_string();
                                tracing::debug!(%node, error, "can't list its volumes");
                                schedule.add(&node, RETRY_DELAY);
                            }
                        }
                    }
                    () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
                    changed = changed => if changed.is_err() { return Ok(()) },
                }
            }
        })
    }
}

impl VolumeListings {
    fn state(&self) -> Arc<State> {
        self.consensus.views().borrow().state.clone()
    }

    fn orders(&self, state: &State, node: &NodeName) -> Vec<StampOrder> {
        let now = self.consensus.state_time();
        [state.stamp_orders(node, now), state.mount_orders(node, now)].concat()
    }

    /// Returns the time until the node's next listing; none if it has no copy.
    async fn record(&self, node: &Node) -> Result<Option<Duration>, VolumeListingError> {
        let state = self.state();
        let since = state.stamp().index;
        let sizes = state.volumes().on(&node.name).any(|(_, volume)| {
            volume.kept_copies().nth(1).is_some()
                && volume.on(&node.name).any(|(_, copy)| copy.size.is_none())
        });
        // An agent that has started before its engine must not end the wait with half a listing.
        let is_engine_awaited =
            state.volumes().awaited().contains(&node.name) && node.engine_down_since().is_some();
        let orders = self.orders(&state, &node.name);
        drop(state);
        let has_containers = node.lists_volumes() && (node.has_engine() || is_engine_awaited);
        let has_processes = node.runtimes.contains("process");
        let mut volumes = Vec::new();
        if has_containers || has_processes {
            let request = VolumeRequest {
                sizes,
                mark: true,
                stamp_orders: orders
                    .iter()
                    .filter_map(|one| pack(one).ok())
                    .map(Into::into)
                    .collect(),
                process: !has_containers,
                ..VolumeRequest::default()
            };
            volumes = list(&self.agents, &node.name, request).await?;
        }
        let state = self.state();
        let ending = ending_requests(&state, &node.name, &volumes);
        let mounts = volumes
            .iter()
            .filter_map(|one| Some((mount_in(&one.name)?.to_owned(), stamp_of(&state, one)?)));
        let mounts = mounts.collect();
        let volumes = recorded(&state, &node.name, volumes);
        let listing = VolumeListing {
            node: node.name.clone(),
            agent_id: node.agent_id,
            since,
            has_containers,
            has_processes,
            volumes,
            mounts,
        };
        if state.is_changed_by(&listing) {
            let command = Command::from(VolumeChange::Listed(listing));
            self.consensus.propose(command.into()).await?;
        }
        end_staged(&self.agents, &node.name, ending).await?;
        let state = self.state();
        let copies = state.volumes().on(&node.name).flat_map(|(_, volume)| volume.on(&node.name));
        let missing =
            Duration::from_millis(fault::number("MISSING_VOLUME_MS", MISSING_INTERVAL_MS));
        let of_copies = copies.map(|(_, copy)| if copy.is_gone() { missing } else { INTERVAL });
        let next = self.orders(&state, &node.name);
        let of_stamps = next.iter().filter_map(|one| {
            // An agent that can't write a stamp is not asked at once again.
            let is_repeated = orders.iter().any(|old| is_repetition(old, one));
            match &one.action {
                StampAction::Follow { record, rise } if !record.is_due() => {
                    (rise.is_some() || record.mismatch().is_some()).then_some(STAMP_INTERVAL)
                }
                _ if state
                    .volumes()
                    .inactive_copy(&node.name, &one.id.copy(one.number))
                    .is_some() =>
                {
                    None
                }
                _ => Some(if is_repeated { STAMP_INTERVAL } else { BATCH_DELAY }),
            }
        });
        Ok(of_copies.chain(of_stamps).min())
    }
}

fn is_repetition(old: &StampOrder, new: &StampOrder) -> bool {
    let is_same = match (&old.action, &new.action) {
        (StampAction::Follow { record: old, .. }, StampAction::Follow { record, .. }) => {
            record.continues(old)
        }
        (old, new) => old == new,
    };
    is_same && old.id == new.id && old.number == new.number
}

pub(crate) async fn list(
    agents: &dyn SessionOpener,
    node: &NodeName,
    request: VolumeRequest,
) -> Result<Vec<EngineVolume>, AgentCallError> {
    Ok(request_listing(agents, node, request).await?.volumes)
}

pub(super) async fn request_listing(
    agents: &dyn SessionOpener,
    node: &NodeName,
    request: VolumeRequest,
) -> Result<EngineVolumes, AgentCallError> {
    let mut call = AgentCall::on_node(agents, node, Kind::Volume(request)).await?;
    match call.next_within(RESPONSE_TIMEOUT).await? {
        Frame::Volumes(list) => Ok(list),
        _ => Err(AgentCallError::NoResponse),
    }
}

/// A named volume of a node as the state records it. `project` is that of a new record.
pub(crate) fn found_volume(volume: EngineVolume, project: ProjectName) -> FoundVolume {
    let (id, number) = VolumeId::of_copy(&volume.name, volume.process);
    FoundVolume {
        id,
        number,
        project,
        identity: bounded_identity(volume.identity),
        size: volume.size,
        has_driver: volume.has_driver,
        sent_to: None,
        mark: None,
        stamp: None,
    }
}

/// What a node has found on a volume, if the log can have that.
pub(super) fn stamp_of(state: &State, volume: &EngineVolume) -> Option<FoundStamp> {
    let is_stored = state.has(Rule::DataStamps) && volume.stamp.len() <= STAMP_BYTES_MAX;
    is_stored.then(|| volume.found_stamp())?
}

/// The last mark that a node has given a volume.
pub(super) fn newest_mark(volume: &EngineVolume) -> Option<u64> {
    volume.marks.as_ref()?.times.last().copied()
}

fn bounded_identity(mut text: String) -> VolumeIdentity {
    text.truncate(text.floor_char_boundary(IDENTITY_BYTES_MAX));
    VolumeIdentity(text)
}

/// The target of a move whose outcome the state may lack.
fn unknown_move(state: &State, node: &NodeName, volume: &EngineVolume) -> Option<HandoverTarget> {
    let handover = volume.handover.as_ref()?;
    let (id, copy) =
        CopyId::parse(&VolumeId { name: volume.name.clone(), is_process: volume.process }, node);
    let record = state.volumes().get(&id).and_then(|volume| volume.copies.get(&copy));
    let is_later =
        record.is_some_and(|known| handover.number > known.last_move.unwrap_or_default());
    // Unless the servers were reverted, the state has the outcome of each move that it has ordered
    // since its last recovery.
    let is_own =
        handover.cluster_id == state.cluster_id() && handover.recovery == state.recovery_number();
    if is_own && !is_later {
        return None;
    }
    Some(HandoverTarget {
        node: handover.target_node.parse().ok()?,
        identity: bounded_identity(handover.target_identity.clone()),
        later_move: (is_later && state.has(Rule::DataStamps)).then_some(handover.number),
    })
}

/// The volumes of a node that are the cluster's: it has made them, or a job names them.
fn recorded(state: &State, node: &NodeName, volumes: Vec<EngineVolume>) -> Vec<FoundVolume> {
    let table = state.volumes();
    // Earlier releases set no labels, and their jobs left no records.
    let named = std::cell::LazyCell::new(|| {
        let mut named = BTreeMap::new();
        if table.awaited().contains(node) {
            for (id, job) in state.jobs() {
                named.extend(job.spec().named_volumes().map(|name| (name, &id.project)));
            }
        }
        named
    });
    let each = volumes.into_iter().filter_map(|mut volume| {
        let (id, number) = VolumeId::of_copy(&volume.name, volume.process);
        // An outdated copy whose disk is unmounted, so that it can expire, is not a further copy.
        if let Some(inactive) = table.inactive_copy(node, &id.copy(number))
            && !volume.emptied_from.is_empty()
            && inactive.identity.0 == volume.emptied_from
        {
            volume.identity = std::mem::take(&mut volume.emptied_from);
        }
        let record = table.get(&id);
        let is_known = record
            .is_some_and(|one| one.copies.contains_key(&CopyId { node: node.clone(), number }));
        let is_ours = volume.of_cluster || table.is_former_cluster(volume.cluster_id);
        // Several agents may share an engine.
        let is_elsewhere = is_ours
            && volume.node.parse().is_ok_and(|own| own != *node && state.node(&own).is_some());
        let is_wanted = is_ours || record.is_some() || named.contains_key(id.name.as_str());
        if !is_volume_name(&volume.name)
            || !volume.job.is_empty()
            || !(is_known || (is_wanted && !is_elsewhere))
        {
            return None;
        }
        let claim = state.ownership().get(&ClusterName::new(NameKind::Volume, &id.name));
        let project = if is_ours { volume.creator.parse().ok() } else { None };
        let project = project.or_else(|| claim.map(|claim| claim.owner.clone()));
        let project =
            project.or_else(|| named.get(id.name.as_str()).map(|project| (*project).clone()));
        let sent_to = unknown_move(state, node, &volume);
        let stamp = stamp_of(state, &volume);
        let copy = CopyId { node: node.clone(), number };
        let marks = volume.marks.as_ref();
        let mark = marks.and_then(|marks| state.compare_marks(&id, &copy, &marks.times));
        Some(FoundVolume {
            sent_to,
            mark,
            stamp,
            ..found_volume(volume, project.unwrap_or_default())
        })
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;
    use crate::agents::hub::{AgentPeer, LastHeartbeat};
    use crate::rpc::v1::VolumeHandover;

    #[tokio::test]
    async fn a_node_is_asked_once_for_each_reconnection_and_not_for_its_first_connection() {
        let mut state = State::newest();
        let spec = Node::example("n1").spec;
        let name = spec.name.clone();
        // Without a volume, no node is asked.
        let volume = EngineVolume { name: "data".into(), ..EngineVolume::default() };
        let listing = VolumeListing {
            node: name.clone(),
            agent_id: spec.agent_id,
            since: 1,
            has_containers: true,
            has_processes: false,
            mounts: Vec::new(),
            volumes: vec![found_volume(volume, ProjectName::default())],
        };
        crate::tests::apply(&mut state, Command::RegisterNode { spec });
        crate::tests::apply(&mut state, VolumeChange::Listed(listing).into());
        let mut schedule = ListingSchedule::default();
        schedule.follow(&state, &AgentPeers::new());
        for (reconnection, due) in [(None, 0), (Some(7), 1), (Some(7), 0), (Some(9), 1)] {
            schedule.due.clear();
            let (_, last_heartbeat) =
                watch::channel(LastHeartbeat { at: Instant::now(), sequence: 0, stats: None });
            let peer = AgentPeer { last_heartbeat, connected: true, reconnection };
            schedule.follow(&state, &AgentPeers::unit(name.clone(), peer));
            assert_eq!(schedule.due.len(), due, "{reconnection:?}");
        }
    }

    #[test]
    fn only_a_move_of_another_cluster_or_from_before_a_recovery_is_unknown() {
        let is_unknown = |cluster_id: u64, recovery: u64| {
            let mut state = State::newest();
            crate::tests::apply(&mut state, Command::FoundCluster { cluster_id: 9 });
            let target_node = "n2".to_owned();
            let handover =
                VolumeHandover { target_node, cluster_id, recovery, ..Default::default() };
            let volume = EngineVolume { handover: Some(handover), ..EngineVolume::default() };
            unknown_move(&state, &"n1".parse().unwrap(), &volume).is_some()
        };
        assert!(!is_unknown(9, 0), "a move that has failed must not block its volume");
        assert!(is_unknown(8, 0) && is_unknown(9, 1));
    }
}
