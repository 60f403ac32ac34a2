//! The anonymous volumes that a drain can't take along, or leaves behind.

use std::collections::BTreeSet;

use crate::model::jobs::job::JobKind;
use crate::model::name::NodeName;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::volumes::survey::{SurveyedVolume, VolumeContents, VolumeLifetime, VolumeSurvey};
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::view::volumes::moves::DrainVolume;

/// Warnings of one drain, and jobs in one message.
const SHOWN: usize = 20;

/// The end of each refusal that is about anonymous volumes.
pub(super) fn drain_without(node: &NodeName) -> String {
    format!(
        "; to leave it on {node}: orch node eligible {node} && orch node drain {node} --no-move-volumes"
    )
}

/// The anonymous volumes that keep a drain which moves volumes from being complete, and that no
/// move can take along.
pub fn unmoved_volumes(state: &State, node: &Node, survey: &VolumeSurvey) -> Vec<DrainVolume> {
    let unmoved = survey.volumes.iter().filter_map(|one| unmoved(state, &node.name, one));
    unmoved.chain(unchecked(state, node, survey)).collect()
}

fn unmoved(state: &State, node: &NodeName, one: &SurveyedVolume) -> Option<DrainVolume> {
    let SurveyedVolume { job, index, path, .. } = one;
    let known = state.job(job).filter(|known| !known.purged)?;
    let project = job.project.to_string();
    let VolumeLifetime::Replica { name } = &one.lifetime else {
        let message = one.refusal(node)? + &drain_without(node);
        let name = format!("{job}.{index}:{path}");
        return Some(DrainVolume { name, project, to: None, message, plan: None });
    };
    let has = match one.contents {
        VolumeContents::Empty => return None,
        VolumeContents::Unknown => "may have",
        VolumeContents::Files => "has",
    };
    let id = VolumeId { name: name.clone(), is_process: false };
    if state.has_anonymous_on(job, *index, node)
        || state.volumes().inactive_copy(node, &id).is_some()
    {
        // A move takes it along, or has done so.
        return None;
    }
    let without = if known.spec().is_compose() {
        format!("orch restart {job}")
    } else {
        format!("orch volume rm {name} --node {node} --project {project}")
    };
    let message = format!(
        "{job}.{index} has left {node} without its anonymous volume at {path}, which {has} files; \
         save them with: orch volume save {name} saved.tar.gz --node {node} --project {project}; \
         to go on without them: {without}"
    );
    Some(DrainVolume { name: id.name, project, to: None, message, plan: None })
}

/// One row for the jobs whose volumes the agent has yet to check, or to check again after their
/// replicas have ended.
fn unchecked(state: &State, node: &Node, survey: &VolumeSurvey) -> Option<DrainVolume> {
    let name = &node.name;
    let ended = survey.volumes.iter().filter(|one| {
        one.contents == VolumeContents::Empty
            && state.live_in(&one.job, one.index).all(|alloc| alloc.node != *name)
    });
    let mut jobs: BTreeSet<_> = ended.map(|one| &one.job).collect();
    if !survey.is_complete {
        jobs.extend(state.anonymous_jobs(name, node.drain.as_ref().map(|drain| drain.since)));
    }
    let project = jobs.first()?.project.to_string();
    let jobs = Vec::from_iter(jobs.iter().take(SHOWN).map(ToString::to_string)).join(", ");
    let can_answer = node.state == NodeState::Ready && node.has_engine();
    let message = if can_answer {
        format!("waiting for the agent of {name} to check the anonymous volumes of {jobs}")
    } else {
        format!(
            "the anonymous volumes of {jobs} can't be checked; start the agent and its engine \
             on {name}{}",
            drain_without(name)
        )
    };
    let to = can_answer.then(|| name.to_string());
    Some(DrainVolume { name: "(anonymous)".to_owned(), project, to, message, plan: None })
}

/// The anonymous volumes that a drain which moves no volumes leaves behind.
pub(crate) fn drain_warnings(state: &State, node: &Node) -> Vec<String> {
    let name = &node.name;
    if node.drain.is_none() || state.drain_survey(name).is_some() {
        return Vec::new();
    }
    let since = node.drain.as_ref().map(|drain| drain.since);
    let mut all = Vec::new();
    for id in state.anonymous_jobs(name, since) {
        let Some(job) = state.job(id) else { continue };
        let spec = job.spec();
        if !spec.is_compose() || !matches!(spec.kind, JobKind::Service { .. }) {
            continue;
        }
        let mut moves = state.volumes().moves();
        let mut group = spec.placement.together.iter().flat_map(|it| state.group(&id.project, it));
        let stays = state.stays_with_data(id, spec)
            || state.data_homes(job).next().is_some()
            || group.any(|(member, job)| state.stays_with_data(member, job.spec()))
            || moves.any(|one| one.phase.is_open() && one.members.jobs().contains(id));
        if job.volumes_left_on.as_ref() == Some(name) {
            all.push(format!(
                "{id} has left {name} without its anonymous volumes, which stay there; see: orch \
                 volume ls"
            ));
        } else if !stays {
            all.push(format!(
                "{id} starts on another node with empty anonymous volumes; to take them along, drain \
                 without --no-move-volumes"
            ));
        }
    }
    if all.len() > SHOWN {
        let more = all.split_off(SHOWN).len();
        all.push(format!("and {more} more warnings about anonymous volumes"));
    }
    all
}
