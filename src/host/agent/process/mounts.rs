//! Tells the mounts that a task has made in its volume from the operator's disks. Everything blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use super::files::TaskDir;
use super::runtime::read_job;
use super::writers::{all_processes, by_parent, descendants, has_link, task_dir_of};
use crate::agent::volume_check::MountEntry;

/// Whether a task may have made a mount in a volume. `tasks` has the directories of the tasks.
///
/// Only FUSE shows whose it is, since the process that serves it has its device open.
pub(super) fn may_be_of_task(mount: &MountEntry, tasks: &Path, volume: &Path) -> bool {
    if mount.is_stored_in(tasks) {
        return true;
    }
    let Ok(processes) = processes_with(tasks, volume) else { return true };
    processes.into_iter().any(|process| !mount.is_fuse() || may_serve_fuse(process))
}

/// The running processes of the tasks that have a volume.
fn processes_with(tasks: &Path, volume: &Path) -> io::Result<BTreeSet<i32>> {
    let all = all_processes()?;
    let mut by_task: BTreeMap<PathBuf, Vec<i32>> = BTreeMap::new();
    for process in &all {
        if let Some(dir) = task_dir_of(*process).or_else(|| inherited_task_dir(*process))
            && dir.0.parent() == Some(tasks)
        {
            by_task.entry(dir.0).or_default().push(*process);
        }
    }
    by_task.retain(|dir, _| has_volume(&TaskDir(dir.clone()), volume));
    let children = by_parent(&all);
    let mut found = BTreeSet::new();
    for process in by_task.into_values().flatten() {
        if found.insert(process) {
            found.extend(descendants(process, &children));
        }
    }
    Ok(found)
}

/// The task that a process's environment names. Those of `orch exec`, and those whose shim was
/// killed, are below no shim.
fn inherited_task_dir(process: i32) -> Option<TaskDir> {
    let environment = fs::read(format!("/proc/{process}/environ")).ok()?;
    let mut variables = environment.split(|byte| *byte == 0);
    let sandbox = variables.find_map(|variable| variable.strip_prefix(b"ORCH_SANDBOX="))?;
    Some(TaskDir(Path::new(OsStr::from_bytes(sandbox)).parent()?.to_owned()))
}

fn has_volume(dir: &TaskDir, volume: &Path) -> bool {
    match read_job(dir).and_then(|job| job.volumes) {
        Some(names) => names.iter().any(|name| volume.ends_with(name)),
        None => volume.canonicalize().is_ok_and(|volume| has_link(&dir.sandbox(), &volume)),
    }
}

/// Whether a process has the device of FUSE open, or hides its files from the agent.
fn may_serve_fuse(process: i32) -> bool {
    let is_hidden = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    match fs::read_dir(format!("/proc/{process}/fd")) {
        Ok(files) => files.flatten().any(|file| {
            fs::read_link(file.path()).map_or_else(is_hidden, |path| path == Path::new("/dev/fuse"))
        }),
        Err(error) => is_hidden(error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_task_has_its_volume_only_while_one_of_its_processes_runs() {
        let dir = tempfile::tempdir().unwrap();
        let tasks = dir.path().join("tasks");
        let sandbox = tasks.join("1-db/sandbox");
        let volume = dir.path().join("data");
        fs::create_dir_all(&sandbox).unwrap();
        fs::create_dir(&volume).unwrap();
        std::os::unix::fs::symlink(&volume, sandbox.join("db")).unwrap();
        let mut task = Command::new("sh")
            .args(["-c", "echo; read line"])
            .env("ORCH_SANDBOX", &sandbox)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        task.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let process = i32::try_from(task.id()).unwrap();
        assert_eq!(processes_with(&tasks, &volume).unwrap(), BTreeSet::from([process]));
        assert!(!may_serve_fuse(process));
        assert!(processes_with(&tasks, dir.path()).unwrap().is_empty());
        // This closes its input.
        task.wait().unwrap();
        assert!(processes_with(&tasks, &volume).unwrap().is_empty());
    }
}
