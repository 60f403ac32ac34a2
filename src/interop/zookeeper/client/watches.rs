//! The watches of a session that have not fired; they are set again after a reconnect.

use std::collections::BTreeSet;

use super::event::EventKind;
use crate::jute::request::SetWatches2Request;
use crate::limits::ZK_WATCHES_BYTES_MAX;

/// The kind of watch that a successful request sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchKind {
    /// On data; if `exists` finds no znode, on its creation.
    Exists,
    /// On data.
    Data,
    /// On children.
    Children,
    /// Persistent.
    Persistent,
    /// Persistent and recursive.
    Recursive,
}

/// The watched paths of each kind, with the chroot.
#[derive(Debug, Default)]
pub(super) struct SessionWatches {
    data: BTreeSet<String>,
    exist: BTreeSet<String>,
    child: BTreeSet<String>,
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
}

impl SessionWatches {
    /// Records the watch of a successful request; `found` is whether the znode exists.
    pub(super) fn set(&mut self, kind: WatchKind, path: String, found: bool) {
        let set = match kind {
            WatchKind::Exists if !found => &mut self.exist,
            // Only `exists` can watch a znode that does not exist.
            WatchKind::Data | WatchKind::Children if !found => return,
            WatchKind::Exists | WatchKind::Data => &mut self.data,
            WatchKind::Children => &mut self.child,
            WatchKind::Persistent => &mut self.persistent,
            WatchKind::Recursive => &mut self.recursive,
        };
        set.insert(path);
    }

    /// Removes the watch that an event has used up.
    pub(super) fn fired(&mut self, kind: EventKind, path: &str) {
        match kind {
            EventKind::Created | EventKind::DataChanged => {
                self.data.remove(path);
                self.exist.remove(path);
            }
            EventKind::Deleted => {
                self.data.remove(path);
                self.exist.remove(path);
                self.child.remove(path);
            }
            EventKind::ChildrenChanged => {
                self.child.remove(path);
            }
            EventKind::DataWatchRemoved => {
                self.data.remove(path);
                self.exist.remove(path);
            }
            EventKind::ChildWatchRemoved => {
                self.child.remove(path);
            }
            EventKind::PersistentWatchRemoved => {
                self.persistent.remove(path);
                self.recursive.remove(path);
            }
            EventKind::None | EventKind::Unknown(_) => {}
        }
    }

    /// Removes watches; `kind` as in `removeWatches`.
    pub(super) fn removed(&mut self, kind: i32, path: &str) {
        let all = kind == 3;
        if all || kind == 1 {
            self.child.remove(path);
        }
        if all || kind == 2 {
            self.data.remove(path);
            self.exist.remove(path);
        }
        if all || kind == 4 {
            self.persistent.remove(path);
        }
        if all || kind == 5 {
            self.recursive.remove(path);
        }
    }

    /// The requests that set all watches again, each within the maximum length.
    pub(super) fn restore_requests(&self, relative_zxid: i64) -> Vec<SetWatches2Request<'_>> {
        let empty = || SetWatches2Request {
            relative_zxid,
            data: Vec::new(),
            exist: Vec::new(),
            child: Vec::new(),
            persistent: Vec::new(),
            persistent_recursive: Vec::new(),
        };
        let mut done = Vec::new();
        let mut next = empty();
        let mut bytes = 0;
        let kinds = [&self.data, &self.exist, &self.child, &self.persistent, &self.recursive];
        for (kind, paths) in kinds.into_iter().enumerate() {
            for path in paths {
                if bytes + path.len() > ZK_WATCHES_BYTES_MAX && bytes > 0 {
                    done.push(std::mem::replace(&mut next, empty()));
                    bytes = 0;
                }
                bytes += path.len();
                let list = match kind {
                    0 => &mut next.data,
                    1 => &mut next.exist,
                    2 => &mut next.child,
                    3 => &mut next.persistent,
                    _ => &mut next.persistent_recursive,
                };
                list.push(path);
            }
        }
        if bytes > 0 {
            done.push(next);
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_fired_is_not_set_again() {
        let mut watches = SessionWatches::default();
        assert!(watches.restore_requests(7).is_empty());
        watches.set(WatchKind::Exists, "/missing".into(), false);
        watches.set(WatchKind::Exists, "/there".into(), true);
        watches.set(WatchKind::Data, "/none".into(), false);
        watches.set(WatchKind::Children, "/there".into(), true);
        watches.set(WatchKind::Persistent, "/p".into(), true);
        watches.set(WatchKind::Recursive, "/r".into(), true);
        let again = watches.restore_requests(7);
        assert_eq!(again.len(), 1);
        assert_eq!((again[0].relative_zxid, &again[0].data), (7, &vec!["/there"]));
        assert_eq!((&again[0].exist, &again[0].child), (&vec!["/missing"], &vec!["/there"]));
        assert_eq!(again[0].persistent, ["/p"]);
        assert_eq!(again[0].persistent_recursive, ["/r"]);

        watches.fired(EventKind::Created, "/missing");
        watches.fired(EventKind::Deleted, "/there");
        watches.fired(EventKind::DataChanged, "/p");
        watches.fired(EventKind::Deleted, "/r");
        let again = watches.restore_requests(8);
        assert_eq!(again[0].data.len() + again[0].exist.len() + again[0].child.len(), 0);
        assert_eq!(again[0].persistent.len() + again[0].persistent_recursive.len(), 2);
        watches.removed(3, "/p");
        watches.removed(5, "/r");
        assert!(watches.restore_requests(9).is_empty());
    }

    #[test]
    fn many_watches_are_set_by_several_requests() {
        let mut watches = SessionWatches::default();
        let long = "x".repeat(1000);
        for i in 0..300 {
            watches.set(WatchKind::Data, format!("/{i}{long}"), true);
            watches.set(WatchKind::Recursive, format!("/{i}{long}"), true);
        }
        let again = watches.restore_requests(1);
        assert!(again.len() > 4);
        assert_eq!(again.iter().map(|a| a.data.len()).sum::<usize>(), 300);
        assert_eq!(again.iter().map(|a| a.persistent_recursive.len()).sum::<usize>(), 300);
        for request in again {
            use crate::jute::Field as _;
            assert!(request.to_bytes().len() < ZK_WATCHES_BYTES_MAX + 1024);
        }
    }
}
