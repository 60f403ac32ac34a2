//! A choice among copies as the API shows it, and the advice that leads to one.

use std::collections::BTreeSet;

use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::values::resources::ByteSize;
use crate::model::volumes::moves::{InactiveStatus, MoveOrder, MoveUndo, VolumeMove};
use crate::model::volumes::volume::VolumeId;
use crate::planner::volume_moves::has_failed_attempt;
use crate::state::State;
use crate::state::volumes::{CopyChoice, CopyId, VolumeCopy, job_in_words};
use crate::view::volumes::choice::{ComparedCopy, VolumeChoice};

fn is_connected(state: &State, node: &NodeName) -> bool {
    state.node(node).is_some_and(|node| node.state == NodeState::Ready)
}

fn data_of(copy: &VolumeCopy, reader: &ProjectName) -> String {
    let mut facts = Vec::from_iter(copy.size.map(|size| ByteSize(size).to_string()));
    let written = copy.last_write.as_ref().map(|last| last.in_words(reader));
    facts.push(written.unwrap_or_else(|| "last use unknown".to_owned()));
    facts.extend(copy.origin.as_ref().map(ToString::to_string));
    facts.join(", ")
}

/// What a choice does, by the state before it.
pub fn describe(state: &State, choice: &CopyChoice) -> VolumeChoice {
    let reader = &choice.project;
    let mut chosen = Vec::new();
    let mut left = Vec::new();
    let mut leaves_newer_writes = false;
    for named in &choice.copies {
        let (id, own) = CopyId::parse(named, &choice.node);
        let volume = state.volumes().get(&id);
        let known = volume.and_then(|volume| volume.copies.get(&own));
        let moved_at = state.volumes().outdated_copy(&choice.node, named).map(|(_, at)| at);
        let data = match (moved_at, known) {
            (Some(at), _) => format!("the data from before the move of {}", at.to_rfc3339()),
            (None, known) => known.map(|known| data_of(known, reader)).unwrap_or_default(),
        };
        chosen.push(ComparedCopy { name: named.name.clone(), node: choice.node.to_string(), data });
        // The target of a move that the records lack is not among the copies.
        leaves_newer_writes |= known.is_some_and(VolumeCopy::may_be_outdated);
        let Some(volume) = volume else { continue };
        let written_at = moved_at.or_else(|| Some(known?.last_write.as_ref()?.at));
        for (other, copy) in volume.kept_copies().filter(|(other, _)| **other != own) {
            if choice.spares(volume, other) {
                continue;
            }
            if state.is_gone(volume, other) {
                // It was in use, so what was written to it last is lost.
                leaves_newer_writes |= volume.is_assigned(other);
                continue;
            }
            leaves_newer_writes |= may_be_newer(state, &id, (other, copy), written_at);
            let name = id.copy_name(other.number);
            let data = data_of(copy, reader);
            left.push(ComparedCopy { name, node: other.node.to_string(), data });
        }
    }
    VolumeChoice {
        node: choice.node.to_string(),
        chosen,
        left,
        jobs: restarted_jobs(state, choice).map(|job| job_in_words(job, reader)).collect(),
        leaves_newer_writes,
        cut_off: super::held::cut_off_nodes(state, choice),
        warnings: lost_node_warnings(state, choice),
    }
}

/// The records only have the time at which a writer began, so a copy counts as older only if that
/// is known, and nothing may still write to it.
fn may_be_newer(
    state: &State,
    id: &VolumeId,
    (other, copy): (&CopyId, &VolumeCopy),
    written_at: Option<Timestamp>,
) -> bool {
    let is_older = copy.last_write.as_ref().zip(written_at).is_some_and(|(last, at)| last.at < at);
    let is_in_use = state.holders(id, other).any(|alloc| alloc.began_at.is_some());
    !is_older || is_in_use || !is_connected(state, &other.node)
}

/// The jobs that are stopped on another copy, and the services that have been waiting.
fn restarted_jobs<'s>(state: &'s State, choice: &'s CopyChoice) -> impl Iterator<Item = &'s JobId> {
    let stopped = state.displaced_allocs(choice).into_iter().filter(|alloc| alloc.is_active());
    let waiting = choice.jobs.iter().filter(|id| {
        let job = state.job(id).filter(|job| job.replicas() > 0);
        job.is_some_and(|job| matches!(job.spec().kind, JobKind::Service { .. }))
            && !state.live_of(id).any(|alloc| alloc.is_active() && alloc.node == choice.node)
    });
    BTreeSet::from_iter(stopped.map(|alloc| &alloc.job).chain(waiting)).into_iter()
}

fn lost_node_warnings(state: &State, choice: &CopyChoice) -> Vec<String> {
    let mut warnings = BTreeSet::new();
    for alloc in state.displaced_allocs(choice) {
        let node = &alloc.node;
        if state.node(node).is_none_or(|node| node.state != NodeState::Lost) {
            continue;
        }
        let job = job_in_words(&alloc.job, &choice.project);
        warnings.insert(format!(
            "{node} is lost, and may run {job} until it reconnects; what that writes stays on {node}"
        ));
        if alloc.disconnected_at.is_some() {
            warnings.insert(format!(
                "{job} waits for its disconnect.replace_after; if {node} is gone for good: orch \
                 node remove {node}"
            ));
        }
    }
    Vec::from_iter(warnings)
}

/// The replicas that have to come to the node of a choice.
pub fn arriving_replicas(state: &State, choice: &CopyChoice) -> BTreeSet<(JobId, u32)> {
    let mut replicas = BTreeSet::new();
    for id in &choice.jobs {
        let Some(job) = state.job(id) else { continue };
        let is_service = matches!(job.spec().kind, JobKind::Service { .. });
        let count = if is_service { job.replicas().max(1) } else { 1 };
        for index in (0..count).filter(|index| choice.includes(id, *index)) {
            let is_there = state.data_node(id, job.spec(), index) == Ok(Some(&choice.node))
                || state.live_in(id, index).any(|it| it.is_active() && it.node == choice.node);
            if !is_there {
                replicas.insert((id.clone(), index));
            }
        }
    }
    replicas
}

/// How the jobs of a volume return to an outdated copy.
pub(super) fn return_advice(state: &State, node: &NodeName, named: &VolumeId) -> Option<String> {
    let (copy, _) = state.volumes().outdated_copy(node, named)?;
    if copy.replica.is_some() {
        // An anonymous volume follows the named ones of its application.
        return None;
    }
    let command = state.use_command(named, node.as_str());
    let known = state.node(node)?;
    if known.eligible && known.drain.is_none() {
        Some(command)
    } else {
        Some(format!("orch node eligible {node}, then: {command}"))
    }
}

/// Names what a move has left of a copy that is lost or can't be reached.
pub(crate) fn fallback(state: &State, id: &VolumeId, lost: &CopyId) -> Option<String> {
    if is_connected(state, &lost.node) && !state.lost_copies(id).contains(lost) {
        return None;
    }
    let named = id.copy(lost.number);
    let copies = state.volumes().inactive_copies().filter(|(at, ..)| state.node(at).is_some());
    let older = copies.filter_map(|(at, own, copy)| match &copy.status {
        InactiveStatus::Outdated { since, node, volume, is_partial, .. }
            if *node == lost.node && *volume == named && copy.replica.is_none() =>
        {
            Some((!*is_partial, *since, at, own))
        }
        _ => None,
    });
    let (is_whole, since, node, own) = older.max()?;
    let name = &id.name;
    if !is_whole {
        return Some(format!(
            "{node} has an incomplete copy of volume {name}; see: orch help volumes"
        ));
    }
    let advice = return_advice(state, node, own);
    Some(format!(
        "{node} has an outdated copy of volume {name}, with the data of {}; to continue with that: {}",
        since.to_rfc3339(),
        advice.as_deref().unwrap_or("orch help volumes")
    ))
}

/// The old copy and the way back to it, while a service does not come up after a move.
pub(super) fn way_back(state: &State, one: &VolumeMove) -> Option<String> {
    let MoveOrder { volume, from, to, .. } = &one.order;
    if !state.keeps_old_copy(one)
        || state.node(from).is_none()
        || one.undo == MoveUndo::Stopping
        || (one.is_active() && !has_failed_attempt(state, one))
    {
        return None;
    }
    let moved = &one.copies.iter().find(|copy| copy.source == *volume)?.target;
    let project = state.volume_project(volume);
    let move_back = format!("orch volume move {} --node {to} --to {from} -p {project}", moved.name);
    let advice = match return_advice(state, from, volume) {
        Some(advice) => format!("{advice}; or, with what was written on {to}: {move_back}"),
        None => move_back,
    };
    Some(format!("{from} keeps the copy from before the move; to go back: {advice}"))
}
