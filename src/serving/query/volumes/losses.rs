//! The sentences about data that a job would not get, or no longer gets. `state/volumes/losses` finds
//! most of it.

use std::collections::BTreeSet;

use crate::jobfile::compose::normalize_name;
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::JobId;
use crate::model::volumes::directory::SEND_FILES_LABEL;
use crate::model::volumes::volume::{VolumeId, VolumeUse};
use crate::state::volumes::{DataLoss, MountStorage, VolumeUser, VolumeWait, nodes_in_words};
use crate::state::{Job, State};

/// Number of sentences for a job.
const SENTENCES_SHOWN: usize = 10;
/// Volumes in one message.
const VOLUMES_LISTED: usize = 3;

/// The remedy for a [respelled](is_respelled) volume.
pub(super) const TWO_APPLICATIONS: &str =
    "if these are two applications, give one another project with --project";

/// Compose's projects `a_b` and `a-b` are one project here, but have different volumes.
pub(super) fn is_respelled(old: &str, new: &str) -> bool {
    old != new && normalize_name(old) == normalize_name(new)
}

/// What the `jobs` of one submission would start without, each with its job. See
/// [`State::data_left_with`] for the other arguments.
pub fn of_submission(
    state: &State,
    jobs: &[&JobSpec],
    removes: &BTreeSet<JobId>,
    absent: &BTreeSet<JobId>,
) -> Vec<(JobId, String)> {
    let mut all = Vec::new();
    for spec in jobs {
        // What holds for the stored version too is in the job's status.
        let stored = state.job(&spec.id()).filter(|job| !job.purged);
        let known = stored.map(|job| older_copies(state, job.spec())).unwrap_or_default();
        let mut others = older_copies(state, spec);
        others.retain(|text| !known.contains(text));
        others.extend(changed_data_directories(state, spec));
        let others = others.into_iter().map(|text| format!("job {}: {text}", spec.id()));
        let own = state.data_left_by(spec).into_iter().map(|loss| with_cause(spec, &loss));
        all.extend(own.chain(others).take(SENTENCES_SHOWN).map(|text| (spec.id(), text)));
    }
    let orphaned = state.data_left_with(jobs, removes, absent).into_iter().take(SENTENCES_SHOWN);
    all.extend(orphaned.map(|loss| (loss.job.clone(), loss.to_string())));
    all
}

/// Adds the causes that a Compose file does not show.
fn with_cause(spec: &JobSpec, loss: &DataLoss) -> String {
    match (&loss.old, &loss.new) {
        (MountStorage::Named(old), Some(MountStorage::Named(new)))
            if spec.is_compose() && is_respelled(&old.name, &new.name) =>
        {
            format!("{loss}; {TWO_APPLICATIONS}")
        }
        (MountStorage::HostPath(_), Some(MountStorage::HostPath(_)))
            if spec.is_compose() && !spec.labels.contains_key(SEND_FILES_LABEL) =>
        {
            format!(
                "{loss}; a relative path differs between checkouts, unless you use --send-files"
            )
        }
        _ => loss.to_string(),
    }
}

/// The data that a job would not get with this stored version.
pub(super) fn of_version(state: &State, spec: &JobSpec) -> Vec<String> {
    let own = state.data_left_by(spec).into_iter().map(|loss| loss.to_string());
    let all = own.chain(changed_data_directories(state, spec)).chain(older_copies(state, spec));
    all.take(SENTENCES_SHOWN).collect()
}

/// The warnings for the status of a job.
pub(crate) fn of_job(state: &State, id: &JobId, job: &Job) -> Vec<String> {
    // Spares most jobs the scan of all volumes.
    let has_volumes = job.versions.iter().any(|it| it.spec.named_volumes().next().is_some());
    let unmounted = if has_volumes { state.unmounted_data(|own| own == id) } else { Vec::new() };
    let unmounted = unmounted.into_iter().map(|(_, volume, words)| {
        let mut arguments = format!("{} -p {}", volume.name, id.project);
        let other = VolumeId { is_process: !volume.is_process, ..volume.clone() };
        if state.volumes().get(&other).is_some() {
            arguments += if volume.is_process { " --runtime process" } else { " --runtime docker" };
        }
        format!("{words}; mount it again, or delete it: orch volume rm {arguments}")
    });
    let all = unmounted.chain(older_copies(state, job.spec()));
    all.chain(unconfirmed_warning(state, job.spec())).take(SENTENCES_SHOWN).collect()
}

/// The warning for a job that gets a new volume while its project has data that only stopped or purged
/// jobs have had, since it may be one of those under another name.
pub fn unused_in_project(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Option<String> {
    let new = new_volumes(state, spec).into_iter().next()?;
    let unused = state.volumes().all().filter(|(id, volume)| {
        let writers = volume.past_writers();
        volume.project == spec.project
            && !(writers.is_empty() || writers.contains(&spec.id()))
            && state.mounting_jobs(id).all(|job| job.stopped)
            && file.iter().chain([spec]).all(|job| state.mounts_of(job, id).is_empty())
    });
    let unused = unused.filter_map(|(id, _)| state.volume_in_words(id, &spec.project));
    let unused = Vec::from_iter(unused.take(VOLUMES_LISTED)).join(", or in ");
    (!unused.is_empty()).then(|| {
        format!(
            "volume {new} starts empty, and no job uses the data in {unused}; if this job has had \
             that data under another name, mount that volume instead"
        )
    })
}

/// The warning for a job whose next start may wait for `orch volume confirm`.
pub(super) fn unconfirmed_warning(state: &State, spec: &JobSpec) -> Option<String> {
    let may_wait = state.may_await_confirmation(spec);
    may_wait.then(|| format!("a start may have to wait, since {}", VolumeWait::Unconfirmed))
}

/// The named volumes of a job that the cluster does not have yet, and that an agent would create.
pub fn new_volumes(state: &State, spec: &JobSpec) -> Vec<String> {
    let is_created = |id: &VolumeId| {
        let mut mounts = state.mounts_of(spec, id).into_iter();
        state.volumes().get(id).is_none() && mounts.any(|how| how.is_none_or(|how| !how.external))
    };
    let uses = spec.parts().flat_map(|part| state.volume_uses(part));
    let names = uses.filter(|one| is_created(&one.id)).map(|one| one.id.name);
    BTreeSet::from_iter(names).into_iter().collect()
}

/// The warning that a new volume may exist on a node that has been down since an upgrade or a restore.
/// A job does not wait for such a node, since that may be gone for good.
pub(super) fn unlisted_nodes(state: &State, spec: &JobSpec) -> Option<String> {
    let table = state.volumes();
    if table.awaited().is_empty() && table.writes_lost_at().is_none() {
        return None;
    }
    let mut uses = spec.parts().flat_map(|part| state.volume_uses(part));
    let new = uses.find(|one| !one.is_disposable && table.get(&one.id).is_none())?;
    let unlisted = state.nodes().filter(|node| {
        let was_down = table.writes_lost_at().is_some_and(|at| node.state_since <= at);
        state.outage_since(node).is_some()
            && (table.awaited().contains(&node.name) || (was_down && node.lists_volumes()))
    });
    let nodes = nodes_in_words(&unlisted.map(|node| &node.name).collect())?;
    Some(format!(
        "volume {} starts empty, but may have data on {nodes}, whose volumes were not listed since \
         the upgrade or restore; to use that data, start the agent and its engine there first",
        new.id.name
    ))
}

/// A database's server that is given another directory creates an empty database there.
fn changed_data_directories(state: &State, spec: &JobSpec) -> BTreeSet<String> {
    let Some(job) = state.job(&spec.id()) else { return BTreeSet::new() };
    let before = job.spec().write_mounts(None);
    let each = before.iter().filter_map(|mount| {
        let database = job.database_in(mount)?.in_words();
        let task = spec.tasks.iter().find(|task| task.name == mount.task.name)?;
        let old = data_directory(mount.task);
        let new = data_directory(task);
        if old == new {
            return None;
        }
        Some(format!(
            "volume {} has {database}, but the data directory is {} instead of {}, so the program \
             may start without it; set it as before, unless the database is there",
            mount.directory.volume.name,
            new.unwrap_or("the default"),
            old.unwrap_or("the default")
        ))
    });
    each.collect()
}

/// The value of `--datadir` or `--dbpath`, also in a shell's command line, or else that of `PGDATA`.
fn data_directory(task: &TaskSpec) -> Option<&str> {
    let arguments = task.entrypoint.iter().flatten().chain(&task.command);
    let words = arguments.flat_map(|argument| argument.split([' ', '\t', '\n', '=', '"', '\'']));
    let mut from_flag = words
        .filter(|word| !word.is_empty())
        .skip_while(|word| !matches!(*word, "--datadir" | "--dbpath"));
    let path = from_flag.nth(1).or_else(|| task.environment.get("PGDATA").map(String::as_str))?;
    Some(path.trim_end_matches('/'))
}

/// A job whose copy was removed gets the one that is left.
fn older_copies(state: &State, spec: &JobSpec) -> Vec<String> {
    let id = spec.id();
    let parts = spec.parts().filter(|part| part.runs_alone() && part.kind != JobKind::Workflow);
    let each = parts.flat_map(|part| {
        let uses = state.volume_uses(part);
        uses.iter().filter_map(|mount| older_copy(state, &id, part, mount)).collect::<Vec<_>>()
    });
    each.collect::<BTreeSet<_>>().into_iter().collect()
}

fn older_copy(state: &State, id: &JobId, spec: &JobSpec, mount: &VolumeUse) -> Option<String> {
    let volume = state.volumes().get(&mount.id)?;
    let has_no_copy = |user: &VolumeUser| !user.is_disposable && user.replicas.is_empty();
    let was_removed = match volume.users.get(id) {
        Some(user) => has_no_copy(user),
        // The job may continue a service under another name.
        None => volume.users.values().any(|user| user.is_service && has_no_copy(user)),
    };
    if !was_removed {
        return None;
    }
    let node = state.data_node(id, spec, 0).ok()??;
    let (copy, _) = volume.kept_copies().find(|(copy, _)| copy.node == *node)?;
    if volume.users.values().any(|user| user.is_service && user.writes && user.has(copy)) {
        // A service has continued on this copy.
        return None;
    }
    let name = &mount.id.name;
    Some(format!(
        "the copy of volume {name} that was last used is gone, so the job gets the one on {node}, \
         which may be older; see: orch volume status {name}"
    ))
}
