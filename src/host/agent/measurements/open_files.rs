//! Counts the open files of processes, and finds the owners of sockets on the host's network.
//!
//! The kernel lists sockets without their processes. Only the links in `/proc/PID/fd` show those,
//! and reading one takes as long as listing ten sockets, so they are read only for new sockets, and
//! spread over several rounds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::{Dir, readlinkat_raw};

use super::sockets::TcpSocketInfo;

/// A round reads no further process after this many links, which take 0.3 % of a core. Internal.
const LINKS_MAX: usize = 5_000;

/// How many files a process has open; none if that can't be read.
pub(super) fn count(process: u32) -> Option<usize> {
    let path = format!("/proc/{process}/fd");
    match fs::metadata(&path).map(|directory| directory.size()) {
        // Before Linux 6.2, the directory has no size.
        Ok(0) => fs::read_dir(path).ok().map(Iterator::count),
        Ok(files) => usize::try_from(files).ok(),
        Err(_) => None,
    }
}

/// Calls `socket` with each socket inode of a process, and counts its files. Reads relative to the
/// directory, since full paths take the kernel twice as long.
fn sockets_of(process: u32, mut socket: impl FnMut(u32)) -> usize {
    let Ok(directory) = File::open(format!("/proc/{process}/fd")) else { return 0 };
    let Ok(files) = Dir::read_from(&directory) else { return 0 };
    let mut count = 0;
    let mut target = [0; 32];
    for file in files.flatten().filter(|file| !file.file_name().to_bytes().starts_with(b".")) {
        count += 1;
        let Ok(length) = readlinkat_raw(&directory, file.file_name(), &mut target[..]) else {
            continue;
        };
        let to = target.get(..length).and_then(|to| str::from_utf8(to).ok());
        let inode = to.and_then(|to| to.strip_prefix("socket:[")?.strip_suffix(']'));
        if let Some(inode) = inode.and_then(|inode| inode.parse().ok()) {
            socket(inode);
        }
    }
    count
}

/// The owners of the sockets on the host's network.
#[derive(Debug, Default)]
pub(super) struct SocketOwners {
    /// By inode.
    sockets: BTreeMap<u32, SocketOwner>,
    /// The round in which a process was last read.
    read: BTreeMap<u32, u64>,
    round: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SocketOwner {
    Process(u32),
    /// Belongs to no task: all of their processes were read.
    NoTask,
    /// Not known since this round.
    Unknown(u64),
}

impl SocketOwners {
    /// The replicas of sockets, by inode, as far as they are known. `processes` are those of all replicas on
    /// the host's network.
    pub(super) fn find(
        &mut self,
        sockets: &[TcpSocketInfo],
        processes: &BTreeMap<u32, usize>,
    ) -> BTreeMap<u32, usize> {
        self.round += 1;
        self.read.retain(|process, _| processes.contains_key(process));
        let mut before = std::mem::take(&mut self.sockets);
        // A connection that is not accepted yet has no inode.
        for inode in sockets.iter().map(|socket| socket.inode).filter(|inode| *inode != 0) {
            let owner = before.remove(&inode).filter(
                |owner| !matches!(owner, SocketOwner::Process(process) if !processes.contains_key(process)),
            );
            self.sockets.insert(inode, owner.unwrap_or(SocketOwner::Unknown(self.round)));
        }
        self.scan_processes(processes);
        let replica = |(inode, owner): (&u32, &SocketOwner)| match owner {
            SocketOwner::Process(process) => Some((*inode, *processes.get(process)?)),
            SocketOwner::NoTask | SocketOwner::Unknown(_) => None,
        };
        self.sockets.iter().filter_map(replica).collect()
    }

    /// Reads the open files of processes, least recently read first.
    fn scan_processes(&mut self, processes: &BTreeMap<u32, usize>) {
        let is_unknown = |owner: &&SocketOwner| matches!(owner, SocketOwner::Unknown(_));
        let mut unknown = self.sockets.values().filter(is_unknown).count();
        let last = |process: &u32| self.read.get(process).copied().unwrap_or_default();
        let mut order: Vec<u32> = processes.keys().copied().collect();
        order.sort_by_key(last);
        let mut links = 0;
        for process in order {
            if unknown == 0 || links >= LINKS_MAX {
                break;
            }
            links += sockets_of(process, |inode| {
                if let Some(owner @ SocketOwner::Unknown(_)) = self.sockets.get_mut(&inode) {
                    *owner = SocketOwner::Process(process);
                    unknown -= 1;
                }
            });
            self.read.insert(process, self.round);
        }
        let all_since = if self.read.len() < processes.len() {
            0
        } else {
            self.read.values().min().copied().unwrap_or_default()
        };
        for owner in self.sockets.values_mut() {
            if matches!(owner, SocketOwner::Unknown(since) if *since <= all_since) {
                *owner = SocketOwner::NoTask;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::sockets::DiagSocket;
    use super::*;

    #[test]
    fn the_open_files_of_a_process_are_counted() {
        let process = std::process::id();
        let before = count(process).unwrap();
        let listeners: Vec<_> = (0..100).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
        // Other tests open and close files too.
        assert!(count(process).unwrap() > before + 50);
        let mut sockets = 0;
        assert!(sockets_of(process, |_| sockets += 1) >= sockets && sockets >= listeners.len());
        assert_eq!(count(u32::MAX), None);
        assert_eq!(sockets_of(u32::MAX, |_| {}), 0);
    }

    #[test]
    fn sockets_are_those_of_the_processes_that_have_them_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let sockets = DiagSocket::own().unwrap().sockets().unwrap();
        let own = sockets.iter().find(|socket| socket.local.port() == port).unwrap();
        let mut owners = SocketOwners::default();
        let processes = [(std::process::id(), 7)].into();
        assert_eq!(owners.find(&[*own], &processes).get(&own.inode), Some(&7));

        // Of a process that is no longer measured, and of one that belongs to no task.
        let others = [(1, 3)].into();
        assert_eq!(owners.find(&[*own], &others), BTreeMap::new());
        assert_eq!(owners.sockets[&own.inode], SocketOwner::NoTask);
        let unaccepted = TcpSocketInfo { inode: 0, ..*own };
        assert_eq!(owners.find(&[unaccepted], &processes), BTreeMap::new());
        assert!(owners.sockets.is_empty());
    }
}
