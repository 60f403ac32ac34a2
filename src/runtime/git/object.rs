//! Git's objects: their IDs, and the fields of a commit.

use std::fmt;

use sha1::{Digest as _, Sha1};

use crate::error::{GitError, short_text};
use crate::model::time::Timestamp;

/// The start of the year 9999: later times can't be printed.
const LATEST_SECOND: u64 = 253_370_764_800;

/// The SHA-1 of an object; as text, 40 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId(pub [u8; 20]);

/// With its number in a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Commit = 1,
    Tree = 2,
    Blob = 3,
    Tag = 4,
}

impl ObjectId {
    /// The ID of an object with these contents.
    pub fn of(kind: ObjectKind, data: &[u8]) -> Self {
        let name = match kind {
            ObjectKind::Commit => "commit",
            ObjectKind::Tree => "tree",
            ObjectKind::Blob => "blob",
            ObjectKind::Tag => "tag",
        };
        let mut hash = Sha1::new();
        hash.update(format!("{name} {}\0", data.len()));
        hash.update(data);
        Self(hash.finalize().into())
    }

    pub(crate) fn from_hex(digits: &[u8]) -> Result<Self, GitError> {
        let mut id = [0; 20];
        hex::decode_to_slice(digits, &mut id).map_err(|_| GitError::Invalid("malformed ID"))?;
        Ok(Self(id))
    }
}

impl std::str::FromStr for ObjectId {
    type Err = GitError;
    fn from_str(text: &str) -> Result<Self, GitError> {
        Self::from_hex(text.as_bytes()).map_err(|_| {
            GitError::Settings(format!("{text:?} is not a valid commit ID; use all 40 digits"))
        })
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex::encode(self.0))
    }
}

impl fmt::Debug for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What a commit states about itself. The texts are shortened, and have no control characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    pub id: ObjectId,
    pub author: String,
    pub email: String,
    /// The first line of its message.
    pub subject: String,
    /// By the committer's clock.
    pub time: Timestamp,
}

impl Commit {
    /// Also returns the ID of its tree. Malformed authors and dates, which imported histories have,
    /// are left empty.
    pub(crate) fn parse(id: ObjectId, data: &[u8]) -> Result<(Self, ObjectId), GitError> {
        let lines = || data.split(|byte| *byte == b'\n');
        let header = |name: &str| {
            let mut headers = lines().take_while(|line| !line.is_empty());
            headers.find_map(|line| line.strip_prefix(name.as_bytes())).unwrap_or_default()
        };
        let (author, rest) = split_at_byte(header("author "), b'<');
        let date = short_text(split_at_byte(header("committer "), b'>').1);
        let seconds = date.split(' ').next().and_then(|text| text.parse::<u64>().ok());
        let subject = lines().skip_while(|line| !line.is_empty()).find(|line| !line.is_empty());
        let commit = Self {
            id,
            author: short_text(author),
            email: short_text(split_at_byte(rest, b'>').0),
            subject: short_text(subject.unwrap_or_default()),
            time: Timestamp(seconds.unwrap_or(0).min(LATEST_SECOND) * 1000),
        };
        Ok((commit, ObjectId::from_hex(header("tree "))?))
    }
}

/// What is before and after the first `separator`; without one, everything is before it.
pub(crate) fn split_at_byte(bytes: &[u8], separator: u8) -> (&[u8], &[u8]) {
    let mut parts = bytes.splitn(2, move |byte| *byte == separator);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}
