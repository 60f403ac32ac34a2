//! Patterns for relative paths: `*`, `?` and `[a-z]` within a name, `**` for any number of
//! directories. They also match names that start with a dot, and a name that is written exactly
//! like them.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{ArchiveError, at};

#[derive(Debug, Clone)]
pub struct PathPattern {
    text: String,
    parts: Vec<PatternPart>,
}

#[derive(Debug, Clone)]
enum PatternPart {
    Literal(String),
    Wildcard(glob::Pattern),
    AnyDirectories,
}

impl PatternPart {
    fn new(text: &str) -> Self {
        match glob::Pattern::new(text) {
            _ if text == "**" => Self::AnyDirectories,
            Ok(pattern) if text.contains(['*', '?', '[']) => Self::Wildcard(pattern),
            _ => Self::Literal(text.to_owned()),
        }
    }

    fn matches(&self, name: &OsStr) -> bool {
        match self {
            Self::Literal(text) => name == text.as_str(),
            Self::Wildcard(pattern) => {
                name == pattern.as_str() || pattern.matches(&name.to_string_lossy())
            }
            Self::AnyDirectories => true,
        }
    }
}

/// How a path relates to a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Match {
    /// It matches, or is in a directory that does.
    Selected,
    /// Something below it may match.
    Ancestor,
    /// Neither.
    Excluded,
}

impl PathPattern {
    /// A part that is not a valid pattern is a name.
    pub fn new(text: &str) -> Self {
        let mut parts: Vec<_> = text.split('/').map(PatternPart::new).collect();
        // An empty directory is no match for `directory/**`.
        if let Some(last @ PatternPart::AnyDirectories) = parts.last_mut() {
            *last = PatternPart::new("*");
        }
        Self { text: text.to_owned(), parts }
    }

    /// The pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it has no wildcards.
    pub fn is_literal(&self) -> bool {
        self.parts.iter().all(|part| matches!(part, PatternPart::Literal(_)))
    }

    /// The path before the first wildcard.
    pub fn base(&self) -> PathBuf {
        let names = self.parts.iter().map_while(|part| match part {
            PatternPart::Literal(name) => Some(name),
            PatternPart::Wildcard(_) | PatternPart::AnyDirectories => None,
        });
        names.collect()
    }

    /// Compares a relative path with it.
    pub fn compare(&self, path: &Path) -> Match {
        // The parts that can match the next name.
        let mut positions = BTreeSet::from([0]);
        for name in path {
            let mut next = BTreeSet::new();
            for (position, part) in self.parts.iter().enumerate() {
                if !positions.contains(&position) {
                    continue;
                }
                if matches!(part, PatternPart::AnyDirectories) {
                    positions.insert(position + 1);
                    next.insert(position);
                } else if part.matches(name) {
                    next.insert(position + 1);
                }
            }
            if next.contains(&self.parts.len()) {
                return Match::Selected;
            }
            positions = next;
        }
        if positions.is_empty() { Match::Excluded } else { Match::Ancestor }
    }

    /// The matches below `base`, which is where [`Self::base`] is on this host. Follows no links.
    ///
    /// # Errors
    /// A directory that may have a match can't be read.
    #[expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]
    pub fn find(&self, base: &Path) -> Result<Vec<PathBuf>, ArchiveError> {
        let mut found = Vec::new();
        let mut directories = vec![(base.to_owned(), self.base())];
        while let Some((directory, relative)) = directories.pop() {
            let entries = match fs::read_dir(&directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries.map_err(at(&directory))?,
            };
            for entry in entries {
                let entry = entry.map_err(at(&directory))?;
                let path = relative.join(entry.file_name());
                match self.compare(&path) {
                    Match::Selected => found.push(path),
                    Match::Ancestor if entry.file_type().map_err(at(&path))?.is_dir() => {
                        directories.push((entry.path(), path));
                    }
                    Match::Ancestor | Match::Excluded => {}
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::Match::{Ancestor, Excluded, Selected};
    use super::*;

    #[test]
    fn paths_are_compared_name_by_name() {
        for (pattern, path, expected) in [
            ("*.whl", "a.whl", Selected),
            ("*.whl", ".a.whl", Selected),
            ("*.whl", "dist/a.whl", Excluded),
            ("dist/*.tar.gz", "dist", Ancestor),
            ("dist/*", "dist/deep/a", Selected),
            ("dist/**", "dist", Ancestor),
            ("dist/**", "dist/deep/a", Selected),
            ("reports/**/*.xml", "reports/a.xml", Selected),
            ("reports/**/*.xml", "reports/a/b/c.xml", Selected),
            ("reports/**/*.xml", "reports/a/b.txt", Ancestor),
            ("**/**/a", "a", Selected),
            ("?[a-c]", "xb", Selected),
            ("?[!a-c]", "xb", Excluded),
            ("pages/[id]/*.js", "pages/[id]/a.js", Selected),
            ("a[[]1", "a[1", Selected),
            ("a[1", "a[1", Selected),
        ] {
            let found = PathPattern::new(pattern).compare(Path::new(path));
            assert_eq!(found, expected, "{pattern} {path}");
        }
        assert_eq!(PathPattern::new("a/b/*/c").base(), Path::new("a/b"));
        assert!(PathPattern::new("a/b[1").is_literal());
    }

    #[test]
    fn a_search_follows_no_links() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b")).unwrap();
        fs::write(dir.path().join("a/b/c.xml"), "").unwrap();
        std::os::unix::fs::symlink("..", dir.path().join("a/loop")).unwrap();
        let found = PathPattern::new("a/**/*.xml").find(&dir.path().join("a")).unwrap();
        assert_eq!(found, [PathBuf::from("a/b/c.xml")]);
    }
}
