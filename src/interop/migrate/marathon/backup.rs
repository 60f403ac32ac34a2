//! Reads Marathon's tar backup: it has the same values as the tree in ZooKeeper, under other names.

use std::io::Read;

use bytes::Bytes;

use super::error::SourceError;
use super::nodes::MemoryTree;
use crate::limits::{MARATHON_VALUE_BYTES_MAX, MARATHON_VALUES_MAX};

/// Root path of a backup's tree.
pub(super) const ROOT: &str = "/backup";

/// Reads a backup as the tree that Marathon keeps in ZooKeeper.
///
/// # Errors
/// Not a tar file, or a value exceeds Marathon's limits.
pub(super) fn tree(bytes: &[u8], place: &str) -> Result<MemoryTree, SourceError> {
    let mut tree = MemoryTree::default();
    let mut archive = tar::Archive::new(bytes);
    let malformed = |error: std::io::Error| SourceError::malformed(place, error);
    for (count, entry) in archive.entries().map_err(malformed)?.enumerate() {
        let mut entry = entry.map_err(malformed)?;
        if count >= MARATHON_VALUES_MAX {
            let max = MARATHON_VALUES_MAX as u64;
            return Err(SourceError::TooLarge { place: place.to_owned(), max, unit: "entries" });
        }
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let Some(path) = path_of(&name) else { continue };
        let max = MARATHON_VALUE_BYTES_MAX as u64;
        if entry.size() > max {
            return Err(SourceError::TooLarge {
                place: format!("{place}: {name}"),
                max,
                unit: "bytes",
            });
        }
        let mut data = Vec::new();
        entry.by_ref().take(max).read_to_end(&mut data).map_err(malformed)?;
        tree.put(&path, Bytes::from(data));
    }
    Ok(tree)
}

/// The tree's path for `apps/items/a_b` or `apps/versions/a_b/2018-…`; none for other names.
fn path_of(name: &str) -> Option<String> {
    let name = name.strip_prefix("./").unwrap_or(name);
    let mut parts = name.splitn(3, '/');
    let category = parts.next()?;
    let kind = parts.next()?;
    let rest = parts.next()?;
    let plain = |part: &str| !part.is_empty() && part != "." && part != "..";
    if !plain(category) || !rest.split('/').all(plain) {
        return None;
    }
    match kind {
        // Not a value of a category in the tree.
        "items" if category == rest => Some(format!("{ROOT}/state/{category}")),
        // Any bucket will do, because readers search all of them.
        "items" | "versions" => Some(format!("{ROOT}/state/{category}/0/{rest}")),
        _ => None,
    }
}
