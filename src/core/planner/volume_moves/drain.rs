//! The volumes that follow a drain, and where to.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::fit::{check_fit, check_suitable};
use crate::limits::DRAIN_MOVE_ATTEMPTS_MAX;
use crate::model::name::ProjectName;
use crate::model::node::Node;
use crate::model::volume::VolumeId;
use crate::model::volume_move::{MoveMembers, MoveOrder, MovePhase, VolumeMove};
use crate::state::State;

/// Suitable nodes on which the replicas are placed on trial. Internal.
const TRIALS_MAX: usize = 16;

/// A volume that has to leave a node, with all that goes with it.
#[derive(Debug)]
pub struct DrainedVolume<'s> {
    pub volume: VolumeId,
    pub project: &'s ProjectName,
    pub members: MoveMembers,
    /// Its move, if that has begun.
    pub current: Option<&'s VolumeMove>,
    /// Where it goes, or why it can't.
    pub order: Result<MoveOrder, String>,
}

/// Those that are moving, and those with `move: auto`; with `all`, each one that has data.
pub fn drained_volumes<'s>(
    state: &'s State,
    node: &'s Node,
    all: bool,
) -> impl Iterator<Item = DrainedVolume<'s>> {
    let moving = state.volumes().moves().filter(|one| {
        let is_down = || {
            node.drain.as_ref().is_some_and(|drain| drain.since <= one.started_at)
                && one.error.is_some()
                && state.unready_member(one).is_some()
        };
        one.order.from == node.name
            && (one.phase.is_open()
                || (one.phase == MovePhase::Switched && (one.is_active() || is_down())))
    });
    let moving = Vec::from_iter(moving.map(|one| DrainedVolume {
        volume: one.order.volume.clone(),
        project: &one.order.project,
        members: one.members.clone(),
        current: Some(one),
        order: match &one.error {
            Some(error) if !one.is_active() => Err(error.clone()),
            _ => Ok(one.order.clone()),
        },
    }));
    let mut seen: BTreeSet<_> = moving.iter().flat_map(|one| one.members.volumes.clone()).collect();
    let following = state.volumes().on(&node.name).filter(move |(id, volume)| {
        let jobs = volume.users.keys().filter_map(|job| state.job(job));
        all || jobs
            .flat_map(|job| state.mounts_of(job.spec(), id))
            .flatten()
            .any(|how| how.auto_move)
    });
    let copies = following.flat_map(|(id, volume)| {
        let here =
            volume.kept_copies().filter(|(at, copy)| at.node == node.name && !copy.is_gone());
        here.map(move |(copy, _)| (id.copy(copy.number), &volume.project))
    });
    moving.into_iter().chain(copies.filter_map(move |(volume, project)| {
        if seen.contains(&volume) {
            return None;
        }
        let (order, members) = match state.move_members(&volume, &node.name, project) {
            Ok(members) => (choose_node(state, node, &volume, project, &members), members),
            Err(why) => (Err(why), MoveMembers::default()),
        };
        seen.extend(members.volumes.clone());
        Some(DrainedVolume { volume, project, members, current: None, order })
    }))
}

/// The state does not know how full disks are, so that a failed move is followed by another node.
fn choose_node(
    state: &State,
    from: &Node,
    volume: &VolumeId,
    project: &ProjectName,
    members: &MoveMembers,
) -> Result<MoveOrder, String> {
    let ended = state.volumes().moves().filter(|one| {
        one.order.from == from.name
            && one.order.is_for_drain
            && one.members.volumes.contains(volume)
            && from.drain.as_ref().is_some_and(|drain| drain.since <= one.started_at)
    });
    let ended: Vec<_> = ended.collect();
    let mut why = ended.last().map(|last| {
        let outcome =
            last.error.as_ref().map_or("was cancelled".into(), |why| format!("failed: {why}"));
        format!("its move to {} {outcome}", last.order.to)
    });
    let goes_on = ended.len() < DRAIN_MOVE_ATTEMPTS_MAX
        && ended.iter().all(|one| one.phase != MovePhase::Cancelled);
    let mut nodes = Vec::from_iter(state.nodes().filter(|node| {
        goes_on
            && node.is_schedulable()
            && node.name != from.name
            && ended.iter().all(|one| one.order.to != node.name)
    }));
    // Replicas of a job have their own copies to survive the loss of a node.
    let jobs = members.jobs().into_iter();
    let taken: BTreeSet<_> = jobs.flat_map(|id| state.live_of(id)).map(|one| &one.node).collect();
    nodes.sort_by_cached_key(|node| {
        let free = node.resources.minus(state.node_use(&node.name).resources);
        (taken.contains(&node.name), Reverse((free.memory, free.cpu_milli)))
    });
    let mut trials = 0;
    for node in nodes {
        let order = MoveOrder {
            project: project.clone(),
            volume: volume.clone(),
            from: from.name.clone(),
            to: node.name.clone(),
            bandwidth: None,
            is_for_drain: true,
            overwrite: false,
        };
        let suitable = check_suitable(state, &order, members).map_err(|error| error.to_string());
        let checked = suitable.and_then(|()| {
            state.check_move(&order, None)?;
            trials += 1;
            check_fit(state, &order, members).map_err(|error| error.to_string())
        });
        match checked {
            Ok(()) => return Ok(order),
            Err(error) => why = why.or(Some(error)),
        }
        if trials == TRIALS_MAX {
            break;
        }
    }
    Err(why.unwrap_or_else(|| "no other node is eligible for new work".to_owned()))
}
