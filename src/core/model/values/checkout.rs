//! The Git checkout from which a client has deployed or built.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::COMMIT_SUBJECT_CHARS_MAX;

/// The lengths of SHA-1 and SHA-256 in hexadecimal digits.
const ID_LENGTHS: [usize; 2] = [40, 64];
const SHORT_ID_LENGTH: usize = 8;

/// A checkout, as its client states it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkout {
    pub commit: String,
    pub subject: String,
    /// Whether it had changes that were not committed.
    pub is_modified: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("commit: must be 40 or 64 hexadecimal digits; use the output of git rev-parse HEAD")]
pub struct InvalidCommit;

impl Checkout {
    /// A long subject is cut.
    ///
    /// # Errors
    /// `commit` is not the ID of one.
    pub fn new(commit: &str, subject: &str, is_modified: bool) -> Result<Self, InvalidCommit> {
        if !ID_LENGTHS.contains(&commit.len()) || !commit.bytes().all(|it| it.is_ascii_hexdigit()) {
            return Err(InvalidCommit);
        }
        let subject = subject.chars().take(COMMIT_SUBJECT_CHARS_MAX).collect();
        Ok(Self { commit: commit.to_owned(), subject, is_modified })
    }
}

/// For example `commit 4f9c01ab "Add coupons"`.
impl fmt::Display for Checkout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let changes = if self.is_modified { " with uncommitted changes" } else { "" };
        write!(f, "commit {:.SHORT_ID_LENGTH$} \"{}\"{changes}", self.commit, self.subject)
    }
}
