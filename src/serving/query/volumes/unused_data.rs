//! Warnings that a job does not get the data that it had, each with the way to keep that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::jobfile::compose::normalize_name;
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec, VolumeSource};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::volumes::directory::SEND_FILES_LABEL;
use crate::model::volumes::volume::{VolumeId, VolumeUse};
use crate::state::volumes::{MountStorage, UnusedData, VolumeUser, VolumeWait};
use crate::state::{Job, State};

/// Number of warnings for a job.
const WARNINGS_SHOWN: usize = 10;
/// Nodes in one message.
const NODES_LISTED: usize = 5;

/// The remedy for a [respelled](is_respelled) volume.
pub(super) const TWO_APPLICATIONS: &str =
    "if these are two applications, give one another project with --project";

/// Compose's projects `a_b` and `a-b` are one project here, but have different volumes.
pub(super) fn is_respelled(old: &str, new: &str) -> bool {
    old != new && normalize_name(old) == normalize_name(new)
}

/// The data that a job would no longer get with its next version, each with the job's name.
pub fn of_change(state: &State, spec: &JobSpec) -> Vec<String> {
    let id = spec.id();
    let stored = state.job(&id).filter(|job| !job.purged);
    // What holds for the stored version too is in the job's status.
    let known = stored.map(|job| older_copies(state, job.spec())).into_iter().flatten();
    let known = Vec::from_iter(known);
    let new = left_by(state, spec).into_iter().filter(|text| !known.contains(text));
    new.map(|text| format!("job {id}: {text}")).collect()
}

/// The warnings for a new job that seems to continue another, with the other jobs of its `file`.
/// `may_read` limits the other projects that they name.
pub fn of_new_job(
    state: &State,
    spec: &JobSpec,
    file: &[JobSpec],
    may_read: &dyn Fn(&ProjectName) -> bool,
) -> Vec<String> {
    let id = spec.id();
    let left = state.data_left_by_rename(spec, file, may_read).into_iter().take(WARNINGS_SHOWN);
    left.map(|data| format!("job {id}: {}", with_remedy(&id, &data))).collect()
}

/// The data that the jobs of a source's commit would no longer get. `is_owned` tells the jobs that
/// the source has now, since only those leave with a commit.
pub fn of_commit(
    state: &State,
    jobs: &[&JobSpec],
    is_owned: &dyn Fn(&JobId) -> bool,
) -> Vec<(JobId, String)> {
    let mut all = Vec::new();
    for spec in jobs {
        all.extend(of_change(state, spec).into_iter().map(|text| (spec.id(), text)));
    }
    for (id, data) in renamed_by_commit(state, jobs, is_owned) {
        let text = format!("job {id}: {}", with_remedy(&id, &data));
        all.push((id, text));
    }
    all
}

/// The data of the jobs that those which a commit adds seem to continue, also if they have left with
/// an earlier commit.
fn renamed_by_commit(
    state: &State,
    jobs: &[&JobSpec],
    is_owned: &dyn Fn(&JobId) -> bool,
) -> Vec<(JobId, UnusedData)> {
    let mut added = jobs.iter().filter(|spec| !is_owned(&spec.id())).peekable();
    let Some(project) = added.peek().map(|spec| spec.project.clone()) else { return Vec::new() };
    let others =
        state.jobs().filter(|(id, job)| id.project == project && job.active() && !is_owned(id));
    let mut remaining: Vec<JobSpec> = others.map(|(_, job)| JobSpec::clone(job.spec())).collect();
    remaining.extend(jobs.iter().copied().cloned());
    let mut all = Vec::new();
    for spec in added {
        let left = state.data_left_by_rename(spec, &remaining, &|_| false);
        all.extend(left.into_iter().take(WARNINGS_SHOWN).map(|data| (spec.id(), data)));
    }
    all
}

/// The volumes with data that no job uses `after` a sync, each with one of the `pruned` jobs that
/// has written to it.
pub fn left_by_pruning(
    before: &State,
    after: &State,
    pruned: &[JobId],
) -> BTreeMap<VolumeId, JobId> {
    let mut left = BTreeMap::new();
    for id in pruned {
        let Some(job) = before.job(id) else { continue };
        for one in before.volume_uses(job.spec()) {
            if one.writes && !one.is_disposable && before.has_volume_data(&one.id) {
                left.insert(one.id, id.clone());
            }
        }
    }
    if !left.is_empty() {
        for (_, job) in after.jobs().filter(|(id, job)| !job.stopped && !pruned.contains(*id)) {
            for mount in named_mounts(after, job.spec()) {
                left.remove(&mount.id);
            }
        }
    }
    left
}

/// Those of a commit's `jobs` that get an empty volume in place of one with data, each with that in
/// words. The data is its own, or is at the same path in one of the `owned` jobs that leaves.
pub fn replaced_by_commit(
    state: &State,
    jobs: &[&JobSpec],
    owned: &BTreeSet<JobId>,
) -> Vec<(JobId, String)> {
    let mut gone = owned.clone();
    let mut kept = BTreeSet::new();
    for spec in jobs {
        let is_new = !gone.remove(&spec.id());
        if is_new || spec.is_long_running() {
            kept.extend(state.volume_uses(spec).into_iter().filter(|it| it.writes).map(|it| it.id));
        }
    }
    let mut left = BTreeMap::<&str, BTreeSet<String>>::new();
    let mut with_anonymous = BTreeMap::new();
    for job in gone.iter().filter_map(|id| state.job(id)) {
        let uses = state.volume_uses(job.spec());
        for mount in named_mounts(state, job.spec()) {
            let is_lasting = uses.iter().any(|one| one.id == mount.id && !one.is_disposable);
            if mount.writes
                && is_lasting
                && !kept.contains(&mount.id)
                && state.has_volume_data(&mount.id)
            {
                left.entry(mount.target).or_default().insert(mount.id.name);
            }
        }
        if let Some(service) = job.spec().labels.get(COMPOSE_SERVICE_LABEL)
            && !job.volume_nodes.is_empty()
        {
            with_anonymous.insert(service, &job.spec().name);
        }
    }
    let replaced = |spec: &JobSpec| {
        if let Some(data) = state.data_left_by(spec).first() {
            return Some(data.to_string());
        }
        if owned.contains(&spec.id()) {
            return None;
        }
        for new in named_mounts(state, spec) {
            if let Some(old) = left.get(new.target)
                && !state.has_volume_data(&new.id)
            {
                let old = Vec::from_iter(old.iter().map(String::as_str)).join(" or ");
                let new = &new.id.name;
                return Some(format!("volume {old} has data, but is replaced by volume {new}"));
            }
        }
        let former = with_anonymous.get(spec.labels.get(COMPOSE_SERVICE_LABEL)?)?;
        let has_own = state.job(&spec.id()).is_some_and(|job| !job.volume_nodes.is_empty());
        (!has_own).then(|| format!("the anonymous volumes of job {former} are left behind"))
    };
    jobs.iter().copied().filter_map(|spec| Some((spec.id(), replaced(spec)?))).collect()
}

/// The data that a job would not get with this as its next version.
pub(super) fn left_by(state: &State, spec: &JobSpec) -> Vec<String> {
    let id = spec.id();
    let dropped = state.data_left_by(spec).into_iter().map(|data| {
        let text = with_remedy(&id, &data);
        match (&data.volume.old, &data.volume.new) {
            (MountStorage::Named(old), MountStorage::Named(new))
                if spec.is_compose() && is_respelled(&old.name, &new.name) =>
            {
                format!("{text}; {TWO_APPLICATIONS}")
            }
            _ => text,
        }
    });
    let all = dropped
        .chain(replaced_host_paths(state, spec))
        .chain(changed_paths(state, spec))
        .chain(changed_data_directories(state, spec))
        .chain(older_copies(state, spec));
    all.take(WARNINGS_SHOWN).collect()
}

/// The warnings for the status of a job.
pub(crate) fn of_job(state: &State, id: &JobId, job: &Job) -> Vec<String> {
    let dropped = state.unused_data(id).into_iter().map(|data| with_remedy(id, &data));
    let all = dropped.chain(older_copies(state, job.spec()));
    all.chain(unconfirmed_warning(state, job.spec())).take(WARNINGS_SHOWN).collect()
}

/// The warning for a job whose next start may wait for `orch volume confirm`.
pub(super) fn unconfirmed_warning(state: &State, spec: &JobSpec) -> Option<String> {
    let may_wait = state.may_await_confirmation(spec);
    may_wait.then(|| format!("a start may have to wait, since {}", VolumeWait::Unconfirmed))
}

/// The named volumes of a job that the cluster does not have yet, and that an agent would create.
pub fn new_volumes(state: &State, spec: &JobSpec) -> Vec<String> {
    let mounts = named_mounts(state, spec).into_iter();
    let created: BTreeSet<_> =
        mounts.filter(|mount| !mount.is_external).map(|mount| mount.id).collect();
    let uses = spec.parts().flat_map(|part| state.volume_uses(part));
    let new =
        uses.filter(|one| created.contains(&one.id) && state.volumes().get(&one.id).is_none());
    let names: BTreeSet<_> = new.map(|one| one.id.name).collect();
    names.into_iter().collect()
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
    let nodes = nodes_in_words(unlisted.map(|node| &node.name).collect())?;
    Some(format!(
        "volume {} starts empty, but may have data on {nodes}, whose volumes were not listed since \
         the upgrade or restore; to use that data, start the agent and its engine there first",
        new.id.name
    ))
}

fn nodes_in_words(nodes: BTreeSet<&NodeName>) -> Option<String> {
    let shown: Vec<_> = nodes.iter().take(NODES_LISTED).map(|node| node.as_str()).collect();
    match nodes.len() {
        0 => None,
        1..=NODES_LISTED => Some(shown.join(", ")),
        count => Some(format!("{} and {} more", shown.join(", "), count - NODES_LISTED)),
    }
}

/// The host paths that a job writes to, and in whose place it gets another one, or a volume without
/// data. The cluster does not see the removal of a host path, so nothing could end a lasting warning.
fn replaced_host_paths(state: &State, spec: &JobSpec) -> BTreeSet<String> {
    let id = spec.id();
    let Some(job) = state.job(&id).filter(|job| !job.purged) else { return BTreeSet::new() };
    let mounts = || spec.all_tasks().flat_map(|task| &task.volumes);
    let before = || job.spec().all_tasks().flat_map(|task| &task.volumes);
    let each = before().filter_map(|old| {
        let VolumeSource::Path(path) = &old.source else { return None };
        if old.read_only || mounts().any(|mount| mount.source == old.source) {
            return None;
        }
        let covering = mounts().filter(|mount| Path::new(&old.target).starts_with(&mount.target));
        let new = covering.max_by_key(|mount| mount.target.len())?;
        let has_data = |mount: &NamedMount<'_>| {
            Path::new(mount.target) == Path::new(&new.target) && state.has_volume_data(&mount.id)
        };
        let started = state.allocs_of(&id).filter(|alloc| alloc.began_at.is_some());
        let nodes =
            nodes_in_words(started.map(|one| &one.node).chain(job.homes.values()).collect());
        let has_run = nodes.is_some() || job.stable.is_some();
        let mut hint = "";
        let replacement = match &new.source {
            VolumeSource::Named(_) if named_mounts(state, spec).iter().any(has_data) => {
                return None;
            }
            VolumeSource::Named(name) => format!("volume {name}"),
            VolumeSource::Own => format!("the anonymous volume at {}", new.target),
            VolumeSource::Path(other) if has_run && !new.read_only => {
                let inner = Path::new(&old.target).strip_prefix(&new.target).ok()?;
                if Path::new(other).join(inner) == Path::new(path) {
                    return None;
                }
                if spec.is_compose() && !spec.labels.contains_key(SEND_FILES_LABEL) {
                    hint =
                        "; a relative path differs between checkouts, unless you use --send-files";
                }
                format!("the host path {other}")
            }
            VolumeSource::Path(_) | VolumeSource::Tmpfs => return None,
        };
        let on = nodes.map(|nodes| format!(" on {nodes}")).unwrap_or_default();
        Some(format!(
            "the host path {path}{on} may have data, but is replaced by {replacement}, which may \
             start empty; to keep the data, mount {path} again, or copy its files there{hint}"
        ))
    });
    each.collect()
}

fn with_remedy(id: &JobId, data: &UnusedData) -> String {
    if !data.alternatives.is_empty() {
        return format!(
            "{data}; if this job had one of them under another name, mount that one again; see: \
             orch volume ls -p {}",
            id.project
        );
    }
    let former = data.volume.former_job.as_ref();
    if let Some(former) = former.filter(|former| former.project != id.project) {
        return format!(
            "{data}; if this is {former} in a renamed project, keep its data: run the file with \
             --project {}",
            former.project
        );
    }
    let project = if id.project == ProjectName::default() {
        String::new()
    } else {
        format!(" -p {}", id.project)
    };
    let arguments = |storage: &MountStorage| match storage {
        MountStorage::Named(volume) if data.is_name_shared() => {
            let runtime = if volume.is_process { "process" } else { "docker" };
            format!("{} --runtime {runtime}{project}", volume.name)
        }
        MountStorage::Named(volume) => format!("{}{project}", volume.name),
        _ => format!("NAME{project}"),
    };
    let old = arguments(&data.volume.old);
    let save = format!(", or stop the new version and copy it: orch volume save {old} FILE, then");
    let copy = match &data.volume.new {
        MountStorage::Named(_) | MountStorage::Anonymous(_) => {
            format!("{save}: orch volume restore {} FILE", arguments(&data.volume.new))
        }
        MountStorage::Driver(_) | MountStorage::HostPath(_) => {
            format!("{save} unpack FILE with tar")
        }
        MountStorage::Temporary(_) => String::new(),
    };
    let is_anonymous = |storage: &MountStorage| matches!(storage, MountStorage::Anonymous(_));
    let has_placeholder = is_anonymous(&data.volume.old) || is_anonymous(&data.volume.new);
    let names = if has_placeholder { "; orch volume ls shows NAME" } else { "" };
    let cause = former.map(|job| format!("this job may be {job} under a new name; "));
    let cause = cause.unwrap_or_default();
    let node = match data.nodes.as_slice() {
        [only] => only.as_str(),
        _ => "NODE",
    };
    format!(
        "{data}; {cause}to keep the data, mount the old volume again{copy}; if the data is no \
         longer needed there: orch volume rm {old} --node {node}{names}"
    )
}

/// A mount of a named volume.
struct NamedMount<'s> {
    id: VolumeId,
    target: &'s str,
    subpath: Option<&'s str>,
    writes: bool,
    is_external: bool,
}

impl NamedMount<'_> {
    fn path_in_words(&self) -> String {
        match self.subpath {
            Some(subpath) => format!("{} (subpath {subpath})", self.target),
            None => self.target.to_owned(),
        }
    }
}

fn named_mounts<'s>(state: &State, spec: &'s JobSpec) -> Vec<NamedMount<'s>> {
    let project = state.projects().get(&spec.project);
    let isolated = project.and_then(|project| project.isolated_as()).map(|_| &spec.project);
    let mut mounts = Vec::new();
    for task in spec.all_tasks() {
        for mount in &task.volumes {
            let Some(id) = task.volume_of(mount, isolated) else { continue };
            let how = task.options.mounts.get(&mount.target);
            mounts.push(NamedMount {
                id,
                target: mount.target.trim_end_matches('/'),
                subpath: how.and_then(|how| how.subpath.as_deref()),
                writes: !mount.read_only,
                is_external: how.is_some_and(|how| how.external),
            });
        }
    }
    mounts
}

/// A program that keeps writing to its old path, or gets another `subpath`, does not find its data.
/// The volume stays in use, so nothing could end a lasting warning.
fn changed_paths(state: &State, spec: &JobSpec) -> Vec<String> {
    let Some(job) = state.job(&spec.id()) else { return Vec::new() };
    let paths = |spec: &JobSpec| {
        let mut paths = BTreeMap::<VolumeId, BTreeSet<String>>::new();
        for mount in named_mounts(state, spec).iter().filter(|mount| mount.writes) {
            paths.entry(mount.id.clone()).or_default().insert(mount.path_in_words());
        }
        paths
    };
    let before = paths(job.spec());
    let each = paths(spec).into_iter().filter_map(|(id, new)| {
        let old = before.get(&id).filter(|old| old.is_disjoint(&new))?;
        state.volumes().get(&id)?.kept_copies().next()?;
        Some(format!(
            "volume {} has data, but is mounted at {} instead of {}, so the program may start \
             without it; mount it as before, unless the program expects it there",
            id.name,
            new.first()?,
            old.first()?
        ))
    });
    each.collect()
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
