//! Keeps the directories of Compose services with their data, with and without `--send-files`. A
//! client only knows the files; which volumes exist, and what has run, is in the state.

use std::collections::BTreeSet;

use crate::control::Problem;
use crate::limits::VOLUMES_MAX;
use crate::model::jobs::job::{JobSpec, MountOptions, TaskSpec, VolumeMount, VolumeSource};
use crate::model::name::{JobId, ProjectName};
use crate::model::projects::project::ISOLATED_VOLUME;
use crate::model::volumes::directory::{Directory, SEND_FILES_LABEL, below};
use crate::state::{Job, State};

/// The mode bit of a file that was mounted without `:ro`.
const OWNER_WRITES: u32 = 0o200;

fn sends_files(spec: &JobSpec) -> bool {
    spec.labels.contains_key(SEND_FILES_LABEL)
}

fn mounts(spec: &JobSpec) -> impl Iterator<Item = (&TaskSpec, &VolumeMount)> {
    spec.all_tasks().flat_map(|task| task.volumes.iter().map(move |mount| (task, mount)))
}

/// The directory whose volume a mount has.
fn directory_of(mount: &VolumeMount) -> Option<Directory> {
    let VolumeSource::Named(name) = &mount.source else { return None };
    Directory::of_volume(name)
}

/// The innermost mount that contains a path of the container.
fn mount_at<'t>(task: &'t TaskSpec, path: &str) -> Option<&'t VolumeMount> {
    let around = task.volumes.iter().filter(|mount| below(path, &mount.target).is_some());
    around.max_by_key(|mount| mount.target.len())
}

/// The directories of a project that have a volume, or get one from a stored job.
fn known_directories(state: &State, project: &ProjectName) -> BTreeSet<Directory> {
    let isolated = format!("{ISOLATED_VOLUME}{project}.");
    let records = state.volumes().all().filter(|(_, volume)| volume.project == *project);
    let names = records.map(|(id, _)| id.name.strip_prefix(&isolated).unwrap_or(&id.name));
    let stored = state.jobs_of(project).flat_map(|(_, job)| mounts(job.spec()));
    let planned = stored.filter_map(|(_, mount)| directory_of(mount));
    names.filter_map(Directory::of_volume).chain(planned).collect()
}

/// Whether the Compose services of a project send their files; none if they have no relative paths.
pub fn sends_files_in(state: &State, project: &ProjectName) -> Option<bool> {
    let stored = state.jobs_of(project).filter(|(_, job)| !job.purged);
    let specs = Vec::from_iter(stored.map(|(_, job)| job.spec()));
    let is_relative = |(task, mount): (&TaskSpec, &VolumeMount)| {
        let created = task.options.mounts.get(&mount.target).and_then(|how| how.create.as_deref());
        task.is_compose() && created.is_some_and(|outer| outer != "/")
    };
    if specs.iter().any(|spec| sends_files(spec)) {
        Some(true)
    } else if specs.iter().any(|spec| mounts(spec).any(is_relative)) {
        Some(false)
    } else {
        // The volumes outlast their services.
        (!known_directories(state, project).is_empty()).then_some(true)
    }
}

/// Mounts each directory from the volume that has its data. That is another one than the files give
/// after the mount of a parent was added or removed.
pub fn keep_directory_volumes(state: &State, jobs: &mut [JobSpec]) {
    for job in jobs.iter_mut().filter(|job| sends_files(job)) {
        let known = known_directories(state, &job.project);
        job.each_part(|part| {
            for task in &mut part.tasks {
                for index in 0..task.volumes.len() {
                    keep_volume(task, index, &known);
                }
            }
        });
    }
}

fn keep_volume(task: &mut TaskSpec, index: usize, known: &BTreeSet<Directory>) {
    let VolumeMount { target, read_only, .. } = task.volumes[index].clone();
    let Some(mut directory) = directory_of(&task.volumes[index]) else { return };
    let mut how = task.options.mounts.remove(&target).unwrap_or_default();
    if let Some(subpath) = &how.subpath {
        directory.path = format!("{}/{subpath}", directory.path);
    }
    let outer = known.iter().rev().find_map(|outer| Some((outer, directory.below(outer)?)));
    if let Some((outer, subpath)) = outer {
        task.volumes[index].source = VolumeSource::Named(outer.volume_name());
        how.subpath = (!subpath.is_empty()).then(|| subpath.to_owned());
    }
    let of_nested = MountOptions { no_copy: how.no_copy, ..MountOptions::default() };
    if how != MountOptions::default() {
        task.options.mounts.insert(target.clone(), how);
    }
    // Innermost first, so that none hides another from the check below.
    for inner in known.iter().rev() {
        let Some(rest) = inner.below(&directory).filter(|rest| !rest.is_empty()) else { continue };
        let nested = format!("{target}/{rest}");
        if mount_at(task, &nested).is_some_and(|mount| mount.target == target) {
            let source = VolumeSource::Named(inner.volume_name());
            if of_nested.no_copy {
                task.options.mounts.insert(nested.clone(), of_nested.clone());
            }
            task.volumes.push(VolumeMount { source, target: nested, read_only });
        }
    }
}

/// Refuses services that would start without their files, because `--send-files` was added or left
/// out, or a checkout lacks a file.
pub fn check_directories(state: &State, jobs: &[JobSpec]) -> Result<(), Problem> {
    for job in jobs.iter().filter(|job| job.is_compose()) {
        if sends_files(job) {
            check_host_paths(state, job)?;
            check_volumes(state, job)?;
        } else {
            check_flag(state, job)?;
        }
    }
    Ok(())
}

/// A relative path of a Compose file is created below the directory of that file.
fn file_directory<'t>(task: &'t TaskSpec, mount: &VolumeMount) -> Option<&'t str> {
    let VolumeSource::Path(path) = &mount.source else { return None };
    let outer = task.options.mounts.get(&mount.target)?.create.as_deref()?;
    (outer != "/" && outer != path).then_some(outer)
}

fn check_flag(state: &State, spec: &JobSpec) -> Result<(), Problem> {
    let id = spec.id();
    for (task, mount) in mounts(spec) {
        let VolumeSource::Path(path) = &mount.source else { continue };
        let has_it = |job: &Job| mounts(job.spec()).any(|(_, old)| old.source == mount.source);
        if state.job(&id).is_some_and(|job| has_it(job)) {
            continue;
        }
        let is_relative = file_directory(task, mount).is_some();
        let sender = state.jobs_of(&spec.project).find(|(other, job)| {
            (is_relative || **other == id) && job.active() && sends_files(job.spec())
        });
        if let Some((sender, _)) = sender {
            return Err(Problem::invalid(format!(
                "{sender} sends its files, and without that job {id} would mount the host path \
                 {path}; add x-orch: {{ files: send }}, or stop the services first"
            )));
        }
    }
    Ok(())
}

/// Whether a job has run with a writable host path at a target.
fn has_written(state: &State, id: &JobId, job: &Job, target: &str) -> bool {
    let writes = |version: u64| {
        mounts(job.spec_of(version)).any(|(_, mount)| {
            matches!(mount.source, VolumeSource::Path(_))
                && !mount.read_only
                && mount.target == target
        })
    };
    // The allocations of a stopped job expire.
    let is_unknown = state.allocs_of(id).next().is_none() && !job.homes.is_empty();
    let started = state.allocs_of(id).filter(|alloc| alloc.began_at.is_some());
    is_unknown || started.map(|alloc| alloc.version).chain(job.stable).any(writes)
}

/// Refuses to replace a host path that this service, or another one of the project, writes to.
fn check_host_paths(state: &State, spec: &JobSpec) -> Result<(), Problem> {
    let known = known_directories(state, &spec.project);
    let mut new: Vec<_> = mounts(spec).filter_map(|(_, mount)| directory_of(mount)).collect();
    new.retain(|directory| !known.contains(directory));
    for (id, job) in state.jobs_of(&spec.project).filter(|(_, job)| !job.purged) {
        for (task, old) in mounts(job.spec()).filter(|(_, old)| !old.read_only) {
            let VolumeSource::Path(path) = &old.source else { continue };
            let replaces = |task: &TaskSpec| match task.options.config.get(&old.target) {
                Some(file) => file.mode & OWNER_WRITES != 0,
                None => mount_at(task, &old.target).and_then(directory_of).is_some(),
            };
            let relative = file_directory(task, old).and_then(|outer| below(path, outer));
            let overlaps = |new: &Directory| {
                relative
                    .is_some_and(|old| below(old, &new.path).or(below(&new.path, old)).is_some())
            };
            let is_converted = (id.name == spec.name && spec.tasks.iter().any(replaces))
                || new.iter().any(overlaps);
            if is_converted && has_written(state, id, job, &old.target) {
                return Err(Problem::invalid(format!(
                    "job {id} writes to the host path {path}, which is not converted, since its \
                     data would stay behind; write that absolute path in the file, add :ro to send \
                     it, or mount a named volume and fill that on the node: orch volume restore \
                     NAME {path}; if it has no data: orch stop --purge {id}"
                )));
            }
        }
    }
    Ok(())
}

fn check_volumes(state: &State, spec: &JobSpec) -> Result<(), Problem> {
    let id = spec.id();
    if spec.tasks.iter().any(|task| task.volumes.len() > VOLUMES_MAX) {
        return Err(Problem::invalid(format!(
            "job {id} has more than {VOLUMES_MAX} volumes with those below its directories; mount \
             fewer directories"
        )));
    }
    let Some(stored) = state.job(&id).filter(|job| !job.purged) else { return Ok(()) };
    for (_, mount) in mounts(spec).filter(|(_, mount)| directory_of(mount).is_some()) {
        let target = &mount.target;
        if stored.spec().tasks.iter().any(|task| task.options.config.contains_key(target)) {
            return Err(Problem::invalid(format!(
                "job {id} has a file at {target}, which this checkout lacks, so that it would \
                 become an empty directory; add the file, or remove its mount"
            )));
        }
    }
    Ok(())
}
