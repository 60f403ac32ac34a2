//! Identifies processes reliably: a PID alone may have been reused.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;

use procfs::FromRead as _;
use procfs::process::Stat;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};
use tokio::io::unix::AsyncFd;

/// Identifies a process by its PID, its start time, and the boot ID of the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessIdentity {
    pub(super) pid: i32,
    /// Start time in clock ticks since boot.
    start: u64,
    boot: String,
}

impl ProcessIdentity {
    /// The process that has this PID now.
    pub(super) fn of(pid: i32) -> Option<Self> {
        // From its first thread: under qemu, a process reads an imitation of its own `stat`.
        let stat = Stat::from_file(format!("/proc/{pid}/task/{pid}/stat")).ok()?;
        Some(Self { pid, start: stat.starttime, boot: boot_id() })
    }

    /// Its PID, if it still exists and is not a zombie.
    pub(super) fn alive(&self) -> Option<Pid> {
        let stat = stat(self.pid)?;
        let same = stat.starttime == self.start && stat.state != 'Z' && boot_id() == self.boot;
        if same { Pid::from_raw(self.pid) } else { None }
    }
}

pub(super) fn stat(pid: i32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

/// The boot ID of the host.
pub(crate) fn boot_id() -> String {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

/// Registers a file descriptor with tokio.
///
/// # Errors
/// If tokio can't watch it.
#[allow(
    deprecated,
    reason = "an owned descriptor keeps the promise that the newer, unsafe form asks for"
)]
pub(crate) fn register_fd(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::new(fd)
}

/// The child processes of `parent`.
pub(super) fn children(parent: i32) -> Vec<Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| stat(*pid).is_some_and(|stat| stat.ppid == parent))
        .filter_map(Pid::from_raw)
        .collect()
}

/// All processes below `top`, each with its state.
pub(super) fn descendants(top: Pid) -> Vec<(Pid, char)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all: Vec<_> =
        entries.filter_map(|entry| stat(entry.file_name().to_str()?.parse().ok()?)).collect();
    let mut found = Vec::new();
    let mut parents = vec![top.as_raw_pid()];
    while let Some(parent) = parents.pop() {
        for child in all.iter().filter(|child| child.ppid == parent) {
            parents.push(child.pid);
            found.extend(Pid::from_raw(child.pid).map(|pid| (pid, child.state)));
        }
    }
    found
}

/// Kills a shim that does not respond, with everything it has started.
pub(super) fn kill_shim(shim: &mut tokio::process::Child) {
    let Some(id) = shim.id().and_then(|id| i32::try_from(id).ok()) else { return };
    // Stopped first, so that it neither exits nor starts another process while its children are
    // listed.
    if let Some(shim) = Pid::from_raw(id) {
        let _ = rustix::process::kill_process(shim, Signal::STOP);
    }
    for child in children(id) {
        let _ = rustix::process::kill_process_group(child, Signal::KILL);
    }
    let _ = shim.start_kill();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_distinguished_from_another_of_the_same_number() {
        let own = i32::try_from(std::process::id()).unwrap();
        let ident = ProcessIdentity::of(own).unwrap();
        assert!(ident.alive().is_some());
        assert!(ProcessIdentity { start: ident.start + 1, ..ident.clone() }.alive().is_none());
        assert!(ProcessIdentity { boot: "another".to_owned(), ..ident }.alive().is_none());
    }
}
