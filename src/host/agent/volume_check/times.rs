//! Notices old files by their times, on a host whose mounts can't be read.
//!
//! A file's time rises with each write, and its directory's when it is removed or replaced. So if a
//! file and its directory are both older than that file once was, they are not the ones last used.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// After this time a change is on disk, so that a power failure does not undo it.
const WRITEBACK_SECONDS: u64 = 60;
/// Each costs a request to the engine at every probe.
const PATHS_KEPT: usize = 16;

/// The last changes of relative paths, in seconds since 1970.
pub(crate) type PathTimes = BTreeMap<PathBuf, u64>;

/// The newest changes that probes have found in a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileTimes {
    /// Those that are on disk.
    pub(crate) durable: PathTimes,
    recent: PathTimes,
    /// When the last probe began.
    seen_at: u64,
}

impl FileTimes {
    /// Whether a probe could find more changes on disk, although the volume is still in use.
    pub(super) fn is_due(&self, now: u64) -> bool {
        now.abs_diff(self.seen_at) >= WRITEBACK_SECONDS
    }

    /// Adds what a probe has found that began at `now`.
    pub(crate) fn with(self, found: PathTimes, now: u64, is_mounted: bool) -> Self {
        let limit = if is_mounted { now.saturating_sub(WRITEBACK_SECONDS) } else { now };
        // A new time outside of this range was set by a program, such as `cp -a` from an image,
        // which may also set it back.
        let since_last_probe = self.seen_at..=now;
        let found = found.into_iter().filter(|(_, at)| since_last_probe.contains(at));
        let all = self.durable.into_iter().chain(self.recent).chain(found);
        let (durable, recent): (Vec<_>, Vec<_>) = all.partition(|(_, at)| *at <= limit);
        Self { durable: newest(durable), recent: newest(recent), seen_at: now }
    }
}

/// The newest change at or below each name of the top directory, since each may be a disk.
fn newest(mut changes: Vec<(PathBuf, u64)>) -> PathTimes {
    changes.sort_by_key(|(_, at)| *at);
    let mut kept = PathTimes::new();
    for (path, at) in changes.into_iter().rev() {
        let is_new = kept.keys().all(|known| known.iter().next() != path.iter().next());
        if is_new && kept.len() < PATHS_KEPT {
            kept.insert(path, at);
        }
    }
    kept
}

/// Whether a volume lacks the change of a path at the time `at`. `found` has the times of that path
/// and of the directories above it, as far as they exist.
pub(crate) fn lacks_change(path: &Path, at: u64, found: &PathTimes) -> bool {
    let directory = path.ancestors().skip(1).find_map(|above| found.get(above));
    // Some engines round the times in their archives.
    found.get(path).into_iter().chain(directory).all(|time| time + 1 < at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(all: &[(&str, u64)]) -> PathTimes {
        all.iter().map(|&(path, at)| (PathBuf::from(path), at)).collect()
    }

    #[test]
    fn only_an_older_file_in_an_older_directory_lacks_a_change() {
        let lacks = |found: &[(&str, u64)]| lacks_change(Path::new("pg/rows"), 50, &times(found));
        assert!(!lacks(&[("", 1), ("pg", 1), ("pg/rows", 50)]));
        // The program has replaced it, removed it, or removed its directory.
        assert!(!lacks(&[("", 1), ("pg", 60), ("pg/rows", 1)]));
        assert!(!lacks(&[("", 1), ("pg", 60)]));
        assert!(!lacks(&[("", 60)]));
        assert!(lacks(&[("", 60), ("pg", 1), ("pg/rows", 1)]));
        assert!(lacks(&[("", 60), ("pg", 1)]));
        assert!(lacks(&[("", 1)]));
    }

    #[test]
    fn a_change_counts_once_a_power_failure_cannot_undo_it() {
        let found = |at| times(&[("pg/a", 1), ("pg/b", at), ("log", 2), ("future", 9999)]);
        let first = FileTimes::default().with(found(99), 100, true);
        assert_eq!(first.durable, times(&[("pg/a", 1), ("log", 2)]));
        let second = first.with(found(399), 400, true);
        assert_eq!(second.durable, times(&[("pg/b", 99), ("log", 2)]));
        let stopped = second.with(found(401), 402, false);
        assert_eq!(stopped.durable, times(&[("pg/b", 401), ("log", 2)]));
    }

    #[test]
    fn a_time_that_a_program_has_copied_is_no_change() {
        let first = FileTimes::default().with(times(&[("app.js", 10)]), 100, false);
        let updated = first.with(times(&[("app.js", 50)]), 200, false);
        assert_eq!(updated.durable, times(&[("app.js", 10)]));
    }
}
