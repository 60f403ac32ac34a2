//! Warnings for a job whose constraints exclude the node that has its volume: it waits, or gets a
//! second, empty copy.

use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName};
use crate::model::time::Millis;
use crate::model::volumes::volume::VolumeUse;
use crate::state::State;
use crate::state::volumes::CopyOriginKind;

/// The time for which the status of a job warns that its copy began empty beside another.
const SECOND_COPY_SHOWN: Millis = Millis::from_secs(24 * 3600);

/// The warnings at the submission of a job, together with the other jobs of its `file`.
pub(crate) fn warnings(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
    let id = spec.id();
    each_mount(state, spec, &|spec, mount| {
        waits_for_data(state, &id, spec, mount).or_else(|| {
            let other = beside_copy(state, &id, spec, mount, file)?;
            Some(format!(
                "it gets a new, empty copy of volume {}, since its constraints exclude {other}, where \
                 another job has that volume; the two copies share no data",
                mount.id.name
            ))
        })
    })
}

/// The warnings in the status of a job.
pub(crate) fn of_job(state: &State, id: &JobId, spec: &JobSpec) -> Vec<String> {
    each_mount(state, spec, &|spec, mount| {
        waits_for_data(state, id, spec, mount).or_else(|| began_empty(state, id, spec, mount))
    })
}

fn each_mount(
    state: &State,
    spec: &JobSpec,
    warn: &dyn Fn(&JobSpec, &VolumeUse) -> Option<String>,
) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for spec in spec.parts() {
        if spec.placement.require.is_empty() || spec.kind == JobKind::System {
            continue;
        }
        for mount in state.volume_uses(spec).iter().filter(|mount| !mount.is_disposable) {
            let warning = warn(spec, mount).filter(|text| !all.contains(text));
            all.extend(warning);
        }
    }
    all
}

fn waits_for_data(state: &State, id: &JobId, spec: &JobSpec, mount: &VolumeUse) -> Option<String> {
    let node = state.data_node(id, spec, 0).ok()??;
    let volume = state.volumes().get(&mount.id)?;
    if !state.excludes_node(spec, node) || volume.on(node).next().is_none() {
        return None;
    }
    let name = &mount.id.name;
    // A move does not overwrite the copy of a node that the job may run on.
    let allowed = volume.kept_copies().map(|(copy, _)| copy).find(|copy| {
        !state.excludes_node(spec, &copy.node)
            && !state.is_gone(volume, copy)
            && !volume.is_assigned(copy)
    });
    let choice = allowed.map(|copy| {
        let command = state.use_command(&mount.id.copy(copy.number), copy.node.as_str());
        format!("continue with the copy on {}: {command}", copy.node)
    });
    let remedy = choice.unwrap_or_else(|| {
        let project = state.volume_project(&mount.id);
        format!("move the data: orch volume move {name} --to NODE -p {project} --node {node}")
    });
    Some(format!(
        "its constraints exclude {node}, which has the data of volume {name}; allow that node, give \
         the volume another name to start empty, or {remedy}"
    ))
}

/// The node of the copy beside which a job that is submitted gets its own.
fn beside_copy<'s>(
    state: &'s State,
    id: &JobId,
    spec: &JobSpec,
    mount: &VolumeUse,
    file: &[JobSpec],
) -> Option<&'s NodeName> {
    // A job with several replicas has another warning of its empty copies.
    if !mount.writes || !spec.runs_alone() {
        return None;
    }
    let volume = state.volumes().get(&mount.id);
    let kept = volume.into_iter().flat_map(|volume| volume.kept_copies());
    let nodes: Vec<_> = kept.map(|(copy, _)| &copy.node).collect();
    if let Some(first) = nodes.first().copied() {
        let is_excluded = nodes.iter().all(|node| state.excludes_node(spec, node));
        let is_placed = state.data_node(id, spec, 0).is_ok();
        return (is_excluded && is_placed).then_some(first);
    }
    let own = state.pinned_writer_node(spec, &mount.id)?;
    let others = file.iter().filter(|other| other.id() != *id).flat_map(JobSpec::parts);
    others.filter_map(|other| state.pinned_writer_node(other, &mount.id)).find(|node| *node != own)
}

fn began_empty(state: &State, id: &JobId, spec: &JobSpec, mount: &VolumeUse) -> Option<String> {
    let volume = state.volumes().get(&mount.id)?;
    let user = volume.users.get(id)?;
    let own = user.replicas.get(&0)?;
    let origin = volume.copies.get(own)?.origin.as_ref()?;
    let is_recent = state.stamp().at.since(origin.at) < SECOND_COPY_SHOWN;
    if !spec.runs_alone() || origin.kind != CopyOriginKind::Created || !is_recent {
        return None;
    }
    let (other, _) = volume.kept_copies().find(|(copy, _)| {
        !user.has(copy) && volume.is_assigned(copy) && state.excludes_node(spec, &copy.node)
    })?;
    Some(format!(
        "volume {} on {} began empty, and shares no data with another job's copy on {}, which its \
         constraints exclude",
        mount.id.name, own.node, other.node
    ))
}
