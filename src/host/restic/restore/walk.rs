//! Lists an item, and keeps account of what is left out. Anybody with the password can write a
//! snapshot, so its names are checked before root creates them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use orch_model::limits::{UNREAD_PATH_BYTES_MAX, UNREAD_PATHS_KEPT};
use orch_rpc::backup::{BackupWorkerError, UnreadPaths};
use parking_lot::Mutex;
use rustic_core::TreeId;
use rustic_core::repofile::{Node, Tree};

use super::blobs::BlobReader;
use crate::outcome::CHECK;

/// Linux takes no longer path. Internal.
pub(crate) const PATH_BYTES_MAX: usize = 4095;
const ALLOW: &str = "to restore the rest, add --allow-damaged";

/// The paths of its nodes begin with the item's name.
pub(super) struct ItemRestore<'r> {
    pub(super) reader: &'r BlobReader,
    pub(super) into: &'r Path,
    allow_damaged: bool,
    unread: Mutex<BTreeSet<PathBuf>>,
    /// The first path of each file with several names, by device and inode.
    pub(super) first_names: Mutex<BTreeMap<(u64, u64), PathBuf>>,
}

/// How far an item has been listed.
pub(super) struct ItemWalk {
    /// The next node is the last one.
    pending: Vec<(PathBuf, Node)>,
    previous: PathBuf,
}

impl ItemWalk {
    pub(super) fn has_ended(&self) -> bool {
        self.pending.is_empty()
    }
}

/// Whether it is a new name in its directory, after `previous`. So no path leads through a link.
pub(super) fn is_safe(previous: &Path, path: &Path, node: &Node) -> bool {
    let name = node.name();
    Path::new(&name).file_name() == Some(&name)
        && previous < path
        && node.is_dir() == node.subtree.is_some()
}

/// Without the item's name, and fit for a terminal.
fn shown(path: &Path) -> String {
    let text = path.to_string_lossy().replace(char::is_control, "?");
    let text = text.split_once('/').unwrap_or_default().1;
    text[..text.floor_char_boundary(UNREAD_PATH_BYTES_MAX)].to_owned()
}

impl<'r> ItemRestore<'r> {
    pub(super) fn new(reader: &'r BlobReader, into: &'r Path, allow_damaged: bool) -> Self {
        Self {
            reader,
            into,
            allow_damaged,
            unread: Mutex::default(),
            first_names: Mutex::default(),
        }
    }

    /// The error for data that can't be read, unless the repository has changed meanwhile.
    pub(super) fn damaged(&self, what: &str, remedy: &str) -> io::Error {
        let why = format!("damaged data: {what} can't be read; {remedy}; {CHECK}");
        let changed = self.reader.check_unchanged().err();
        changed.unwrap_or_else(|| io::Error::other(BackupWorkerError::DamagedData(why)))
    }

    fn leave_out(&self, path: &Path, node: &Node) {
        self.unread.lock().insert(if node.is_dir() { path.join("") } else { path.to_owned() });
    }

    pub(super) fn leave_out_damaged(&self, path: &Path, node: &Node) -> io::Result<()> {
        if !self.allow_damaged {
            return Err(self.damaged(&shown(path), ALLOW));
        }
        self.leave_out(path, node);
        Ok(())
    }

    pub(super) fn is_left_out(&self, file: &Path) -> bool {
        self.unread.lock().contains(file)
    }

    pub(super) fn unread(self) -> io::Result<UnreadPaths> {
        let all = self.unread.into_inner();
        if !all.is_empty() {
            self.reader.check_unchanged()?;
        }
        let paths = all.iter().take(UNREAD_PATHS_KEPT).map(|path| shown(path)).collect();
        Ok(UnreadPaths { paths, count: all.len() as u64 })
    }

    fn children(&self, tree: TreeId) -> io::Result<Option<Vec<Node>>> {
        let plain = self.reader.read(self.reader.find(*tree))?;
        Ok(plain.and_then(|it| serde_json::from_slice::<Tree>(&it).ok()).map(|tree| tree.nodes))
    }

    fn all_lost(&self) -> io::Error {
        self.damaged("the volume's top directory", "use another --snapshot")
    }

    pub(super) fn walk(&self, root: TreeId, name: &str) -> io::Result<ItemWalk> {
        let items = self.children(root)?.ok_or_else(|| self.all_lost())?;
        let top = items.into_iter().find(|node| node.is_dir() && *node.name() == *name);
        let top = top.ok_or_else(|| io::Error::other(format!("the snapshot lacks {name}")))?;
        Ok(ItemWalk { pending: vec![(PathBuf::from(name), top)], previous: PathBuf::new() })
    }

    /// The next nodes, up to `count`. Each directory precedes its contents. One that can't be listed
    /// is left out, since it would look empty.
    pub(super) fn next_nodes(
        &self,
        ItemWalk { pending, previous }: &mut ItemWalk,
        count: usize,
    ) -> io::Result<Vec<(PathBuf, Node)>> {
        let mut nodes = Vec::new();
        while nodes.len() < count
            && let Some((path, node)) = pending.pop()
        {
            let is_top = previous.as_os_str().is_empty();
            if !is_safe(previous, &path, &node) {
                return Err(io::Error::other(format!(
                    "{path:?} is not valid in a snapshot; {CHECK}"
                )));
            }
            previous.clone_from(&path);
            if self.into.join(&path).as_os_str().len() > PATH_BYTES_MAX {
                if !self.allow_damaged {
                    let why = format!("path {}… is too long; {ALLOW}", shown(&path));
                    return Err(io::Error::other(why));
                }
                self.leave_out(&path, &node);
                continue;
            }
            if let Some(tree) = node.subtree {
                let Some(children) = self.children(tree)? else {
                    if is_top {
                        return Err(self.all_lost());
                    }
                    self.leave_out_damaged(&path, &node)?;
                    continue;
                };
                for child in children.into_iter().rev() {
                    let below = path.join(child.name());
                    pending.push((below, child));
                }
            }
            nodes.push((path, node));
        }
        Ok(nodes)
    }
}
