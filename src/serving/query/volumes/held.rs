//! What the data on a node keeps from happening: an empty drain, a second writer beside a host that
//! is only cut off, and writes to a running database.

use std::collections::BTreeSet;

use crate::model::backups::name_in_command;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::volumes::data::DataMount;
use crate::model::volumes::survey::{SurveyedVolume, VolumeContents, VolumeLifetime, VolumeSurvey};
use crate::model::volumes::volume::VolumeId;
use crate::planner::volume_moves::DrainedVolume;
use crate::state::volumes::{CopyChoice, CopyId, GuardedMount, Volume, job_in_words};
use crate::state::{Job, State};
use crate::view::volumes::moves::DrainVolume;

/// Volumes that one purge names.
const PURGED_SHOWN: usize = 10;
/// Warnings of one drain, and jobs in one message.
const SHOWN: usize = 20;

fn is_lost(state: &State, node: &NodeName) -> bool {
    state.node(node).is_some_and(|node| node.state == NodeState::Lost)
}

/// Whether a job that writes to a volume has this copy as its own.
fn is_written(volume: &Volume, copy: &CopyId) -> bool {
    volume.copies.get(copy).is_some_and(|known| !known.is_disposable && !known.is_gone())
        && volume.users.values().any(|user| user.writes && user.has(copy))
}

/// The replicas with a host directory or a driver's volume on a node.
fn homes_on<'s>(state: &'s State, node: &'s NodeName) -> impl Iterator<Item = (&'s JobId, u32)> {
    let jobs = state
        .jobs()
        .filter(|(_, job)| !job.purged && !job.homes.is_empty() && state.has_home(job.spec()));
    jobs.flat_map(move |(id, job)| {
        job.homes.iter().filter(move |(_, home)| *home == node).map(move |(index, _)| (id, *index))
    })
}

/// Why a node is only removed once its host is known to be off.
pub fn removal_risk(state: &State, node: &NodeName) -> Option<String> {
    if !is_lost(state, node) {
        return None;
    }
    let unrecorded = state.data_homes_on(node).map(|(id, index, _)| (id, index));
    let replicas = BTreeSet::from_iter(unrecorded.chain(homes_on(state, node)));
    let what = if !replicas.is_empty() {
        let named = replicas.iter().take(SHOWN).map(|(id, index)| format!("{id}.{index}"));
        let named = Vec::from_iter(named).join(", ");
        match replicas.len() {
            1 => format!("the data of {named}, which then starts elsewhere without it"),
            count => format!(
                "the data of {count} replicas, which then start elsewhere without it ({named})"
            ),
        }
    } else {
        let mut volumes = state.volumes().on(node);
        let (id, _) =
            volumes.find(|(_, one)| one.on(node).any(|(copy, _)| is_written(one, copy)))?;
        format!("volume {}", id.name)
    };
    Some(format!(
        "node {node} has {what}; if its host is only cut off, its jobs still write there, and \
         could run twice"
    ))
}

/// The lost nodes on which the jobs of a choice may still write.
pub(super) fn cut_off_nodes(state: &State, choice: &CopyChoice) -> Vec<String> {
    let mut nodes = BTreeSet::new();
    for named in &choice.copies {
        let Some(volume) = state.volumes().get(&CopyId::parse(named, &choice.node).0) else {
            continue;
        };
        let left = volume.copies.keys().filter(|copy| !choice.spares(volume, copy));
        nodes.extend(left.filter(|copy| is_written(volume, copy)).map(|copy| &copy.node));
    }
    nodes.into_iter().filter(|node| is_lost(state, node)).map(ToString::to_string).collect()
}

/// The data of a node that its drain leaves there. `moving` is what it tries to move, and
/// `is_surveyed` whether that covers anonymous volumes.
pub fn left_by_drain(
    state: &State,
    node: &NodeName,
    moving: &[DrainedVolume<'_>],
    is_surveyed: bool,
) -> Vec<DrainVolume> {
    let row = |name: String, project: &ProjectName, message: String| DrainVolume {
        name,
        project: project.to_string(),
        to: None,
        message,
        plan: None,
    };
    let mut rows = Vec::new();
    for (id, volume) in state.volumes().on(node) {
        let here = volume.kept_copies().filter(|(at, copy)| at.node == *node && !copy.is_gone());
        for named in here.map(|(copy, _)| id.copy(copy.number)) {
            if moving.iter().all(|one| one.volume != named && !one.members.volumes.contains(&named))
            {
                let project = state.volume_project(&named);
                let name = named.name;
                let message = format!(
                    "volume {name} stays on {node}; to move it: orch volume move {name} --node \
                     {node} --to NODE -p {project}"
                );
                rows.push(row(name, &project, message));
            }
        }
    }
    for (volume, id) in state.system_volumes_on(node) {
        let VolumeId { name, .. } = volume;
        let message = format!(
            "volume {name} of the system job {id} stays on {node}; if it is a cache, add {} to its \
             mount",
            disposable_key(state, id)
        );
        rows.push(row(name, &id.project, message));
    }
    for (_, id, mount) in state.system_data().filter(|(at, ..)| *at == node) {
        let (DataMount::Anonymous(path) | DataMount::HostPath(path)) = mount;
        let message = format!(
            "{mount} of the system job {id} stays on {node}; if that is a cache, {}",
            cache_remedy(state, id, mount)
        );
        rows.push(row(format!("{id}:{path}"), &id.project, message));
    }
    for (id, index, mount) in state.purged_data_on(node) {
        let (DataMount::Anonymous(path) | DataMount::HostPath(path)) = mount;
        let remedy = purged_remedy(id, node, mount);
        let message = format!("{mount} of the purged {id}.{index} stays on {node}; {remedy}");
        rows.push(row(format!("{id}.{index}:{path}"), &id.project, message));
    }
    let mut named = BTreeSet::new();
    for (id, index, mount) in state.data_homes_on(node) {
        let (path, remedy) = match mount {
            DataMount::HostPath(path) => {
                (path, "host paths don't move, so copy it yourself".into())
            }
            DataMount::Anonymous(_) if is_surveyed => continue,
            DataMount::Anonymous(path) => (path, format!("to move it: orch node drain {node}")),
        };
        named.insert((id, index));
        let message = format!("{mount} of {id}.{index} stays on {node}; {remedy}");
        rows.push(row(format!("{id}.{index}:{path}"), &id.project, message));
    }
    for (id, index) in homes_on(state, node).filter(|replica| !named.contains(replica)) {
        // No agent has looked at its paths yet. A driver's data may be elsewhere.
        let tasks = state.job(id).into_iter().flat_map(|job| &job.spec().tasks);
        let mut reports = state.allocs_of(id).flat_map(|alloc| alloc.tasks.values());
        if let Some(path) = tasks.flat_map(|task| task.host_data_paths()).next()
            && reports.all(|task| task.data.is_none())
        {
            let message = format!(
                "the host path {path} of {id}.{index} stays on {node}; host paths don't move, so \
                 copy it yourself"
            );
            rows.push(row(format!("{id}.{index}:{path}"), &id.project, message));
        }
    }
    rows
}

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
        let is_known_empty = || {
            let last = state.newest_of(id).find(|it| it.node == *name && it.began_at.is_some());
            last.is_some_and(|alloc| !state.has_unchecked_anonymous(alloc))
        };
        if job.volumes_left_on.as_ref() == Some(name) {
            all.push(format!(
                "{id} has left {name} without its anonymous volumes, which stay there; see: orch \
                 volume ls"
            ));
        } else if !stays && !is_known_empty() {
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

fn disposable_key(state: &State, id: &JobId) -> &'static str {
    let is_compose =
        state.job(id).is_some_and(|job| job.spec().all_tasks().any(|it| it.is_compose()));
    if is_compose { "x-orch: { disposable: true }" } else { "disposable: true" }
}

/// What makes a mount disposable.
fn cache_remedy(state: &State, id: &JobId, mount: &DataMount) -> String {
    let key = disposable_key(state, id);
    match mount {
        DataMount::HostPath(_) => format!("add {key} to its mount"),
        DataMount::Anonymous(path) => {
            format!("add this to its volumes: {{ type: volume, target: {path}, {key} }}")
        }
    }
}

fn purged_remedy(id: &JobId, node: &NodeName, mount: &DataMount) -> String {
    let project = &id.project;
    match mount {
        DataMount::Anonymous(_) => format!("to find it: orch volume ls --node {node} -p {project}"),
        DataMount::HostPath(path) => format!(
            "if no job needs it any more: orch volume reset {} --node {node} -p {project}",
            name_in_command(path)
        ),
    }
}

/// The mounts with data that the purge of a job has left.
pub fn left_by_purge(state: &State, id: &JobId) -> Vec<String> {
    let homes = state.purged_homes().filter(|(job, ..)| *job == id);
    let texts = homes.flat_map(|(_, index, home)| {
        home.mounts.iter().map(move |(_, mount)| {
            let remedy = purged_remedy(id, &home.node, mount);
            format!("{mount} of {id}.{index} has data, and stays on {}; {remedy}", home.node)
        })
    });
    texts.take(PURGED_SHOWN).collect()
}

/// The way to release a replica whose host path or anonymous volume keeps it on a node that is out of
/// service.
pub(crate) fn home_warning(state: &State, id: &JobId, job: &Job) -> Option<String> {
    let is_out = |node| state.node(node).is_some_and(|node| !node.is_in_service());
    let (index, home) = state.data_homes(job).find(|(_, home)| is_out(&home.node))?;
    let mount = home.mounts(job.spec()).next()?;
    let remedy = cache_remedy(state, id, mount);
    Some(format!(
        "{id}.{index} runs only on {}, since {mount} has its data; if that is a cache, {remedy}",
        home.node
    ))
}

/// The sentence for a mount that is read-only, for a reader in a project.
pub fn read_only_text(guarded: &GuardedMount<'_>, reader: &ProjectName) -> String {
    let GuardedMount { mount, database, service } = guarded;
    format!(
        "{} is read-only, since {} runs on {} in volume {}",
        mount.target,
        job_in_words(service, reader),
        database.in_words(),
        mount.directory.volume.name
    )
}

/// The warnings for the mounts that the runs of a job get read-only now.
pub(crate) fn read_only_warnings(state: &State, spec: &JobSpec) -> BTreeSet<String> {
    let guarded = spec.parts().flat_map(|part| state.guarded_for_run(part, None));
    let texts = guarded.map(|one| read_only_text(&one, &spec.project));
    texts.map(|text| format!("{text}; if writing there is safe, set writers: many")).collect()
}
