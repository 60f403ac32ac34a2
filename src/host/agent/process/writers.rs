//! Searches the volumes of processes for databases, and finds the tasks of former nodes on them.
//!
//! Such a task may belong to another data directory, from which its volume was moved. So the search
//! starts at the shims of the whole host. What is not async blocks.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::files::TaskDir;
use super::pid;
use super::runtime::{ProcessRuntime, SHIM_COMMAND, read_job};
use crate::agent::tasks::launch_spec::{LaunchSpec, TaskOwner};
use crate::agent::tasks::runtime::RuntimeFuture;
use crate::agent::volumes::database_files;
use crate::agent::volumes::store::blocking;
use crate::agent::volumes::writer_probe::{
    CopyContents, ForeignWriter, MountedDirectory, WriterProbe,
};
use crate::model::jobs::job::JobSpec;
use crate::model::volumes::writers::{CopyDirectory, WriteMount};

/// Entries of a sandbox that are searched for the link to a volume. Internal.
const SANDBOX_ENTRIES_MAX: usize = 4096;

impl WriterProbe for ProcessRuntime {
    fn scan<'a>(
        &'a self,
        directory: &'a CopyDirectory,
        _: Option<&'a MountedDirectory>,
    ) -> RuntimeFuture<'a, CopyContents> {
        let root = self.volumes.path(&directory.volume.name);
        let subpath = directory.subpath.clone();
        Box::pin(blocking(move || {
            if root.try_exists()? {
                database_files::search(&root, &subpath)
            } else {
                Ok(CopyContents::Empty)
            }
        }))
    }

    fn foreign_writer<'a>(
        &'a self,
        order: &'a LaunchSpec,
        _: &'a JobSpec,
        mount: &'a WriteMount<'a>,
    ) -> RuntimeFuture<'a, Option<ForeignWriter>> {
        let tasks = self.dir.clone();
        let owner = order.owner.clone();
        let volume = self.volumes.path(&mount.directory.volume.name);
        Box::pin(blocking(move || find_foreign(&tasks, &owner, &volume)))
    }
}

/// `tasks` is the directory with the tasks of this agent.
fn find_foreign(
    tasks: &Path,
    owner: &TaskOwner,
    volume: &Path,
) -> io::Result<Option<ForeignWriter>> {
    if !volume.try_exists()? {
        return Ok(None);
    }
    let volume = volume.canonicalize()?;
    let all = all_processes()?;
    let mut children = None;
    for shim in &all {
        let Some(dir) = task_dir_of(*shim) else { continue };
        let of_task = read_job(&dir).map(|job| job.owner);
        let is_in_tasks = dir.0.starts_with(tasks);
        if is_in_tasks && of_task.as_ref() == Some(owner) {
            continue;
        }
        let processes = descendants(*shim, children.get_or_insert_with(|| by_parent(&all)));
        let Some(first) = processes.first() else { continue };
        if processes.iter().any(|process| has_open_file(*process, &volume))
            || (is_in_tasks && has_link(&dir.sandbox(), &volume))
        {
            let node = of_task.map(|owner| owner.node.to_string());
            return Ok(Some(ForeignWriter { node, stop_command: format!("kill {first}") }));
        }
    }
    Ok(None)
}

fn all_processes() -> io::Result<Vec<i32>> {
    let entries = fs::read_dir("/proc")?.flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// The directory of a process's task, if the process is a shim.
fn task_dir_of(process: i32) -> Option<TaskDir> {
    let command = fs::read(format!("/proc/{process}/cmdline")).ok()?;
    let mut words = command.split(|byte| *byte == 0).skip(1);
    if words.next()? != SHIM_COMMAND.as_bytes() {
        return None;
    }
    Some(TaskDir(OsStr::from_bytes(words.next()?).into()))
}

fn by_parent(processes: &[i32]) -> BTreeMap<i32, Vec<i32>> {
    let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for stat in processes.iter().filter_map(|process| pid::stat(*process)) {
        children.entry(stat.ppid).or_default().push(stat.pid);
    }
    children
}

/// The processes below a shim, its oldest child first.
fn descendants(shim: i32, children: &BTreeMap<i32, Vec<i32>>) -> Vec<i32> {
    let mut found = children.get(&shim).cloned().unwrap_or_default();
    let mut next = 0;
    while let Some(parent) = found.get(next).copied() {
        // A PID that was used again during the listing could close a circle.
        found.extend(children.get(&parent).into_iter().flatten().filter(|child| **child != shim));
        next += 1;
    }
    found
}

/// Whether a process has its working directory or an open file in a volume.
fn has_open_file(process: i32, volume: &Path) -> bool {
    let dir = Path::new("/proc").join(process.to_string());
    let files = fs::read_dir(dir.join("fd")).into_iter().flatten().flatten();
    let mut links = files.map(|entry| entry.path()).chain([dir.join("cwd")]);
    links.any(|link| fs::read_link(link).is_ok_and(|path| path.starts_with(volume)))
}

/// Whether a task has the volume, even if it has none of its files open now.
fn has_link(sandbox: &Path, volume: &Path) -> bool {
    let mut pending = VecDeque::from([sandbox.to_owned()]);
    let mut left = SANDBOX_ENTRIES_MAX;
    while let Some(dir) = pending.pop_front() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten().take(left) {
            left -= 1;
            let Ok(kind) = entry.file_type() else { continue };
            if kind.is_dir() {
                pending.push_back(entry.path());
            } else if kind.is_symlink() && entry.path().canonicalize().is_ok_and(|to| to == volume)
            {
                return true;
            }
        }
    }
    false
}
