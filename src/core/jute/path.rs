//! Validates, splits and joins paths of znodes.

/// The znode with the server list.
pub const CONFIG: &str = "/zookeeper/config";

/// Maximum number of characters of a path in messages.
const DISPLAY_CHARS: usize = 200;

/// Why a path is not valid. The texts get into refusals that servers replicate: they must be the
/// same in all releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path is empty.
    #[error("a path can't be empty")]
    Empty,
    /// The path does not begin with a slash.
    #[error("a path begins with /")]
    Relative,
    /// The path ends with a slash.
    #[error("a path does not end with /")]
    TrailingSlash,
    /// The path contains two consecutive slashes.
    #[error("a path has no empty part (//)")]
    EmptyPart,
    /// The path contains `.` or `..`.
    #[error("a path has no part . or ..")]
    Dots,
    /// The path contains an invalid character.
    #[error("a path can't hold the character {0:?}")]
    Character(char),
}

/// A path for messages: quoted, and cut if it is too long. Must be the same in all releases, as the
/// texts of [`PathError`].
pub fn quote(path: &str) -> String {
    match path.char_indices().nth(DISPLAY_CHARS) {
        Some((end, _)) => format!("{:?}…", &path[..end]),
        None => format!("{path:?}"),
    }
}

/// The beginning of a path, if it is too long for a list.
pub fn truncate(path: &str) -> std::borrow::Cow<'_, str> {
    match path.char_indices().nth(DISPLAY_CHARS) {
        Some((end, _)) => format!("{}…", &path[..end]).into(),
        None => path.into(),
    }
}

/// Checks a path by the rules of ZooKeeper's `PathUtils`.
///
/// # Errors
/// Why the path is invalid.
pub fn check(path: &str) -> Result<(), PathError> {
    if check_parts(path)? {
        return Ok(());
    }
    let forbidden = |c: char| matches!(c as u32, 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..=0xffff | 0x1_0000..);
    match path.chars().find(|c| forbidden(*c)) {
        Some(c) => Err(PathError::Character(c)),
        None => Ok(()),
    }
}

/// Checks the path of a znode that exists already. ZooKeeper 3.4 accepted some characters that later
/// releases refuse in new names, for example U+007F, and no server checks what it loads.
///
/// # Errors
/// Why no znode can have this path.
pub fn check_existing(path: &str) -> Result<(), PathError> {
    if check_parts(path)? || !path.contains('\0') {
        Ok(())
    } else {
        Err(PathError::Character('\0'))
    }
}

/// Checks everything but unusual characters. Returns whether there are none.
fn check_parts(path: &str) -> Result<bool, PathError> {
    if path.is_empty() {
        return Err(PathError::Empty);
    }
    let Some(inner) = path.strip_prefix('/') else { return Err(PathError::Relative) };
    if inner.is_empty() {
        return Ok(true);
    }
    if inner.ends_with('/') {
        return Err(PathError::TrailingSlash);
    }
    let check_part = |part: &[u8]| match part {
        b"" => Err(PathError::EmptyPart),
        b"." | b".." => Err(PathError::Dots),
        _ => Ok(()),
    };
    // Optimized for ASCII, because many paths are checked: reads each byte once.
    let bytes = inner.as_bytes();
    let mut begin = 0;
    let mut is_plain = true;
    for (at, byte) in bytes.iter().enumerate() {
        if *byte == b'/' {
            check_part(&bytes[begin..at])?;
            begin = at + 1;
        }
        is_plain &= (0x20..0x7f).contains(byte);
    }
    check_part(&bytes[begin..])?;
    Ok(is_plain)
}

/// The parent's path and the znode's name; none for the root.
pub fn split(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = path.rsplit_once('/')?;
    match (parent, name) {
        (_, "") => None,
        ("", name) => Some(("/", name)),
        split => Some(split),
    }
}

/// The path of the child `name` of `parent`.
pub fn join(parent: &str, name: &str) -> String {
    if parent == "/" { format!("/{name}") } else { format!("{parent}/{name}") }
}

/// Whether `path` is `top` or a path below it.
pub fn is_within(path: &str, top: &str) -> bool {
    top == "/"
        || path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_checked_as_zookeeper_does() {
        for good in ["/", "/a", "/a/b", "/ä/é", "/a b", "/a.", "/..a", "/zookeeper/quota"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (bad, why) in [
            ("", PathError::Empty),
            ("a", PathError::Relative),
            ("/a/", PathError::TrailingSlash),
            ("//a", PathError::EmptyPart),
            ("/a//b", PathError::EmptyPart),
            ("/a/.", PathError::Dots),
            ("/../b", PathError::Dots),
            ("/a\0", PathError::Character('\0')),
            ("/a\u{1f}", PathError::Character('\u{1f}')),
            ("/a\u{85}", PathError::Character('\u{85}')),
            ("/\u{e000}", PathError::Character('\u{e000}')),
            ("/\u{1f600}", PathError::Character('\u{1f600}')),
        ] {
            assert_eq!(check(bad), Err(why), "{bad:?}");
        }
    }

    #[test]
    fn names_that_exist_may_have_what_new_ones_may_not() {
        for held in ["/", "/a", "/ä", "/del\u{7f}", "/a\u{1f}/b", "/\u{9f}", "/\u{f8ff}"] {
            assert_eq!(check_existing(held), Ok(()), "{held:?}");
        }
        assert!(check("/del\u{7f}").is_err());
        for bad in ["", "a", "/a/", "/a//b", "/a/..", "/a\0", "/é\0"] {
            assert_eq!(check_existing(bad), check(bad), "{bad:?}");
            assert!(check(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_path_splits_into_parent_and_name() {
        assert_eq!(split("/"), None);
        assert_eq!(split("/a"), Some(("/", "a")));
        assert_eq!(split("/a/b"), Some(("/a", "b")));
        assert_eq!(join("/", "a"), "/a");
        assert_eq!(join("/a", "b"), "/a/b");
        assert!(is_within("/a/b", "/a") && is_within("/a", "/a") && is_within("/a", "/"));
        assert!(!is_within("/ab", "/a") && !is_within("/", "/a"));
    }
}
