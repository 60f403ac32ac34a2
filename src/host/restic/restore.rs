//! Restores an item into an empty directory. Anybody with the password can write a snapshot, so its
//! names are checked before root creates them.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orch_model::backup::{BackupItem, BackupItemKind};
use rustic_core::repofile::{Node, NodeType, SnapshotFile};
use rustic_core::{LocalDestination, LsOptions, RestoreOptions};

use crate::outcome::{self, CHECK, library_error};
use crate::save::{GO_SETGID, GO_SETUID};
use crate::tasks::OpenRepository;

const SPACE_INTERVAL: Duration = Duration::from_millis(50);

/// Whether it is a new name in its directory, after `previous`. So no path leads through a link.
fn is_safe(previous: &Path, path: &Path, node: &Node) -> bool {
    let name = node.name();
    Path::new(&name).file_name() == Some(&name)
        && previous < path
        && node.is_dir() == node.subtree.is_some()
}

/// A process runs on the host, where these would give it the rights of others.
fn drop_privileges(node: &mut Node) -> bool {
    if !node.is_dir() {
        node.meta.mode = node.meta.mode.map(|mode| mode & !(GO_SETUID | GO_SETGID));
    }
    let kept = ["user.", "system.posix_acl_"];
    node.meta.extended_attributes.retain(|one| kept.iter().any(|it| one.name.starts_with(it)));
    !matches!(node.node_type, NodeType::Dev { .. } | NodeType::Chardev { .. })
}

pub(crate) fn run(
    repository: OpenRepository,
    snapshot: &str,
    item: &BackupItem,
    into: &Path,
) -> io::Result<()> {
    let id = snapshot.parse().map_err(library_error)?;
    let tree = repository.get_file::<SnapshotFile>(&id).map_err(library_error)?.tree;
    let repository = repository.to_indexed().map_err(library_error)?;
    let top = PathBuf::from(&item.name);
    let root = repository.node_from_path(tree, &top).map_err(library_error)?;
    let mut nodes = vec![(top.clone(), root.clone())];
    let invalid =
        |path: &Path| io::Error::other(format!("{path:?} is not valid in a snapshot; {CHECK}"));
    if !root.is_dir() {
        return Err(invalid(&top));
    }
    for found in repository.ls(&root, &LsOptions::default()).map_err(library_error)? {
        let (path, node) = found.map_err(library_error)?;
        let path = top.join(path);
        if !nodes.last().is_some_and(|(previous, _)| is_safe(previous, &path, &node)) {
            return Err(invalid(&path));
        }
        nodes.push((path, node));
    }
    if item.kind != BackupItemKind::Volume {
        nodes.retain_mut(|(_, node)| drop_privileges(node));
    }
    // The size of a snapshot includes holes, so it does not tell whether it fits.
    let directory = File::open(into)?;
    let disk = File::open(into)?;
    std::thread::spawn(move || {
        while orch_copier::usable_bytes(&disk).is_ok_and(|bytes| bytes > 0) {
            std::thread::sleep(SPACE_INTERVAL);
        }
        outcome::fail("not enough free disk space; free some, or choose another node");
    });
    let mut options = RestoreOptions::default().numeric_id(true);
    options.no_ownership = item.kind == BackupItemKind::Cluster;
    options.sparse = serde_json::from_value("ByContent".into())?;
    let path = into.to_str().ok_or_else(|| invalid(into))?;
    let destination = LocalDestination::new(path, false, false).map_err(library_error)?;
    let plan =
        repository.prepare_restore(&options, nodes.iter().cloned().map(Ok), &destination, false);
    let plan = plan.map_err(library_error)?;
    repository
        .restore(plan, &options, nodes.into_iter().map(Ok), &destination)
        .map_err(library_error)?;
    Ok(rustix::fs::syncfs(directory)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leads_out_of_the_directory() {
        let accepts = |name: &str, kind: NodeType, has_files: bool| {
            let mut node = Node::new_node(name.as_ref(), kind, Default::default());
            node.subtree = has_files.then(Default::default);
            is_safe("v/link".as_ref(), &Path::new("v").join(name), &node)
        };
        assert!(accepts("next", NodeType::Dir, true) && accepts("x\n..", NodeType::File, false));
        for name in ["", ".", "..", "/z", "z/", "z/../..", "link/z", "link", "before"] {
            assert!(!accepts(name, NodeType::Dir, true), "{name}");
        }
        assert!(!accepts("next", NodeType::from_link("/".as_ref()), true));
    }
}
