//! Asks the two agents of a move what there is to copy, and whether they can. Changes nothing.

use std::collections::BTreeSet;

use super::listings::{found_volume, list};
use super::staging::MoveSpace;
use super::survey::{container_volumes, list_with_contents};
use super::transfer::{TransferSession, request};
use crate::model::jobs::job::VolumeSource;
use crate::model::name::{JobId, NodeName};
use crate::model::time::Timestamp;
use crate::model::volumes::moves::{MoveMembers, MoveOrder, MoveSource};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::rpc::v1::{EngineVolume, TransferAction, TransferRequest, VolumeFacts, VolumeRequest};
use crate::state::State;
use crate::state::volumes::{CopyId, job_in_words};
use crate::{OperationError, SessionOpener};

/// A volume on the old node.
#[derive(Debug)]
pub struct MoveInspection {
    pub source: MoveSource,
    pub facts: VolumeFacts,
}

pub(super) fn id_of(volume: &EngineVolume) -> VolumeId {
    VolumeId { name: volume.name.clone(), is_process: volume.process }
}

pub(super) async fn volumes_on(
    agents: &dyn SessionOpener,
    state: &State,
    node: &NodeName,
) -> Result<Vec<EngineVolume>, OperationError> {
    marked_volumes_on(agents, state, node, Vec::new()).await
}

/// The volumes of a node, after it has given those with the names in `changed` a new stamp.
pub(super) async fn marked_volumes_on(
    agents: &dyn SessionOpener,
    state: &State,
    node: &NodeName,
    changed: Vec<String>,
) -> Result<Vec<EngineVolume>, OperationError> {
    let process = state.node(node).is_none_or(|node| !node.has_engine());
    let request = VolumeRequest { process, changed, ..VolumeRequest::default() };
    let listed = list(agents, node, request).await;
    listed.map_err(|why| {
        OperationError::Interrupted(format!("can't list the volumes of {node}: {why}"))
    })
}

/// Whether it is a current anonymous volume of one of the replicas.
pub(super) fn is_anonymous_member(
    state: &State,
    members: &MoveMembers,
    node: &NodeName,
    volume: &EngineVolume,
) -> bool {
    let replica = volume.job.parse::<JobId>().ok().zip(volume.replica);
    replica.is_some_and(|replica| members.replicas.contains(&replica))
        && volume.of_cluster
        && volume.node == node.as_str()
        && state.volumes().inactive_copy(node, &id_of(volume)).is_none()
}

/// The empty anonymous volumes that the replicas have left on the new node of a move, among those
/// that it has `listed`. A replica could get one of them in place of the one that it brings along.
pub(super) async fn empty_leftovers(
    agents: &dyn SessionOpener,
    state: &State,
    members: &MoveMembers,
    node: &NodeName,
    listed: &[EngineVolume],
) -> Result<Vec<EngineVolume>, OperationError> {
    let mut own = listed.to_vec();
    own.retain(|one| !one.mounted && is_anonymous_member(state, members, node, one));
    if !own.is_empty() {
        let checked = list_with_contents(agents, node, &[]).await?.anonymous.unwrap_or_default();
        own.retain(|one| {
            checked.volumes.iter().any(|it| it.name == one.name && it.has_files == Some(false))
        });
    }
    Ok(own)
}

/// Refuses a move that would replace a container with files in an anonymous volume of its own.
/// Containers that were stopped `since` count too.
pub(super) async fn check_containers(
    agents: &dyn SessionOpener,
    state: &State,
    order: &MoveOrder,
    members: &MoveMembers,
    since: Option<Timestamp>,
) -> Result<(), OperationError> {
    let MoveOrder { project, from, .. } = order;
    let mut allocs = state.container_volume_allocs(from, since);
    allocs.retain(|alloc| members.replicas.contains(&(alloc.job.clone(), alloc.index)));
    if allocs.is_empty() {
        return Ok(());
    }
    let listed = list_with_contents(agents, from, &allocs).await?;
    let mut refusals = Vec::new();
    for volume in container_volumes(state, &allocs, &listed) {
        let Some(refusal) = volume.refusal(from) else { continue };
        refusals.push(if volume.job.project == *project {
            refusal
        } else {
            let job = job_in_words(&volume.job, project);
            format!(
                "{job} may have files in an anonymous volume, which can't move; give that a name"
            )
        });
    }
    if refusals.is_empty() { Ok(()) } else { Err(OperationError::Failed(refusals.join("; "))) }
}

/// The named and anonymous volumes of a move; `own` is its ID, if it has begun. With `sizes`, it
/// walks their directories, and checks that they fit.
pub async fn inspect_move(
    agents: &dyn SessionOpener,
    state: &State,
    (order, members, own): (&MoveOrder, &MoveMembers, Option<u64>),
    sizes: bool,
) -> Result<Vec<MoveInspection>, OperationError> {
    let MoveOrder { from, to, .. } = order;
    let mut sources = volumes_on(agents, state, from).await?;
    sources.retain(|one| {
        members.volumes.contains(&id_of(one)) || is_anonymous_member(state, members, from, one)
    });
    sources.sort_by_key(id_of);
    check_sources(state, order, members, &sources)?;
    check_containers(agents, state, order, members, None).await?;
    let mut existing = volumes_on(agents, state, to).await?;
    if own.is_none() {
        // The move removes those when it begins.
        let empty = empty_leftovers(agents, state, members, to, &existing).await?;
        existing.retain(|one| !empty.contains(one));
    }
    let inspect = async |node: &NodeName, id: &VolumeId, host_paths: Vec<String>| {
        let request = request(TransferAction::Inspect, id, &VolumeIdentity::default());
        let request = TransferRequest { sizes, host_paths, ..request };
        TransferSession::open(agents, node, request).await.map(|(_, facts)| facts)
    };
    let mut all = Vec::new();
    let mut space = MoveSpace::default();
    for source in sources {
        let volume = id_of(&source);
        let target = state.move_target(&volume, order, own, &[]).map_err(OperationError::Failed)?;
        let in_the_way = existing.iter().find(|other| {
            (id_of(other) == target && state.volumes().inactive_copy(to, &target).is_none())
                || is_anonymous_member(state, members, to, other)
        });
        if let Some(EngineVolume { name, .. }) = in_the_way {
            return Err(OperationError::Failed(format!(
                "{to} has its own volume {name}, or shares the engine of {from}; choose another node, \
                 or see what it is: orch volume status {name}{}",
                state.why_volume_moves(order, &volume)
            )));
        }
        let facts = inspect(from, &volume, Vec::new()).await?;
        let there = inspect(to, &target, host_paths(state, members)).await?;
        space.add(state, order, &target, [&facts, &there])?;
        let replica = source.job.parse().ok().zip(source.replica);
        let identity = found_volume(source, order.project.clone()).identity;
        let source = MoveSource { volume, identity, replica };
        all.push(MoveInspection { source, facts });
    }
    Ok(all)
}

fn check_sources(
    state: &State,
    order: &MoveOrder,
    members: &MoveMembers,
    sources: &[EngineVolume],
) -> Result<(), OperationError> {
    let node = &order.from;
    if order.replica.is_some() && sources.iter().all(|found| id_of(found) != order.volume) {
        return Err(OperationError::Failed(format!(
            "volume {} is no longer on {node}; see: orch volume ls",
            order.volume.name
        )));
    }
    let max = crate::limits::MOVE_VOLUMES_MAX;
    if sources.len() > max {
        return Err(OperationError::Failed(format!(
            "more than {max} volumes would have to move together, with anonymous ones"
        )));
    }
    let lost = members.volumes.iter().find(|named| {
        let (id, copy) = CopyId::parse(named, node);
        let known = state.volumes().get(&id).and_then(|volume| volume.copies.get(&copy));
        let found = sources.iter().find(|found| id_of(found) == **named);
        known.zip(found).is_none_or(|(known, found)| {
            known.is_replaced_by(&VolumeIdentity(found.identity.clone()))
        })
    });
    lost.map_or(Ok(()), |lost| {
        Err(OperationError::Failed(format!(
            "volume {0} on {node} has lost its data; see: orch volume status {0}{1}",
            lost.name,
            state.why_volume_moves(order, lost)
        )))
    })
}

/// The paths of the host that the jobs mount, and can't start without.
fn host_paths(state: &State, members: &MoveMembers) -> Vec<String> {
    let jobs = members.jobs().into_iter().filter_map(|id| state.job(id));
    let mounts = jobs.flat_map(|job| job.spec().all_tasks()).flat_map(|task| &task.volumes);
    let paths = mounts.filter_map(|mount| match &mount.source {
        VolumeSource::Path(path) if !mount.is_public() => Some(path.clone()),
        _ => None,
    });
    Vec::from_iter(BTreeSet::from_iter(paths))
}
