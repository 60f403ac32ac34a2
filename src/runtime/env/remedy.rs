//! The wording of every remedy that takes files out of a data directory. The same directory may have
//! the only copy of volumes and of the keyring, so a remedy names single entries and deletes nothing.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

/// The entries that make a server a member: log, snapshots, its authority, and its promise to found.
pub const SERVER_MEMBERSHIP: &[&str] = &["raft", "snapshots", "signer", "founding"];
/// The entries that make an agent a certain node.
pub const AGENT_MEMBERSHIP: &[&str] = &["identity.json", "member.pem"];

/// The volumes of an agent, and those of the agent within a server.
const VOLUME_DIRS: [&str; 2] = ["volumes", "agent/volumes"];
/// Further volumes of a directory are only counted. Internal.
const NAMED_VOLUMES_MAX: usize = 10;

/// Advises to move `entries` out of the data directory `dir`, and names what has to stay. `dir` is
/// none in a message for another process, whose directory is unknown.
pub fn move_aside(entries: &[&str], dir: Option<&Path>) -> String {
    let Some(dir) = dir else {
        return format!(
            "move aside only {} (where present) from its data directory, which may also have \
             volumes and the keyring",
            entries.join(", ")
        );
    };
    let mut present = entries.to_vec();
    present.retain(|entry| may_exist(&dir.join(entry)));
    let named = if present.is_empty() { entries.join(", ") } else { present.join(", ") };
    let mut kept: Vec<String> =
        VOLUME_DIRS.iter().filter_map(|name| describe_volumes(&dir.join(name))).collect();
    if may_exist(&dir.join("keyring")) {
        kept.push("the keyring".to_owned());
    }
    let advice = format!("move aside only {named} from {}", dir.display());
    if kept.is_empty() { advice } else { format!("{advice} (keep {})", kept.join(", and ")) }
}

/// [`move_aside`] for a single entry of a data directory.
pub fn move_entry_aside(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    move_aside(&[&*name], path.parent().filter(|dir| !dir.as_os_str().is_empty()))
}

#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// None only if `dir` is known to have no volume.
#[expect(clippy::disallowed_methods, reason = "the names are sorted, and only for a message")]
fn describe_volumes(dir: &Path) -> Option<String> {
    let shown = dir.display();
    let listed = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = match listed {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(_) => return Some(format!("{shown}, which can't be listed and may have volumes")),
    };
    let mut names: Vec<String> =
        entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    // A hidden entry is the agent's record of a volume.
    names.retain(|name| !name.starts_with('.'));
    if names.is_empty() {
        return None;
    }
    names.sort();
    let more = names.len().saturating_sub(NAMED_VOLUMES_MAX);
    names.truncate(NAMED_VOLUMES_MAX);
    let rest = if more == 0 { String::new() } else { format!(" and {more} more") };
    Some(format!("the volumes {}{rest} in {shown}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_names_single_entries_and_what_has_to_stay() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let shown = dir.display();
        let advice = || move_aside(SERVER_MEMBERSHIP, Some(dir));
        fs::create_dir(dir.join("raft")).unwrap();
        assert_eq!(advice(), format!("move aside only raft from {shown}"));
        assert_eq!(move_entry_aside(&dir.join("raft")), advice());

        for name in ["b", "a", ".a"] {
            fs::create_dir_all(dir.join("agent/volumes").join(name)).unwrap();
        }
        fs::write(dir.join("keyring"), "").unwrap();
        let kept = format!("(keep the volumes a, b in {shown}/agent/volumes, and the keyring)");
        assert!(advice().ends_with(&kept), "{}", advice());

        fs::write(dir.join("volumes"), "").unwrap();
        assert!(advice().contains("can't be listed and may have volumes"), "{}", advice());
        assert!(move_aside(SERVER_MEMBERSHIP, None).ends_with("volumes and the keyring"));
    }
}
