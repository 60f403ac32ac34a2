//! Why a repository can't be read.

use crate::env::egress::EgressError;
use crate::env::tls::CertificateRefusal;
use crate::limits::GIT_TEXT_CHARS_MAX;
use crate::model::time::Millis;

/// Never has credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GitError {
    /// The URL, the credentials, the authority or the signers can't be used.
    #[error("{0}")]
    Settings(String),
    #[error("the connection to the Git server failed: {0}")]
    Connection(String),
    #[error("timed out after {0} waiting for the Git server")]
    Timeout(Millis),
    #[error("the Git server refused the request: {0}")]
    Refused(String),
    /// The status, and the same in words with the remedy.
    #[error("the Git server refused the request: HTTP {1}")]
    Status(u16, String),
    #[error("the Git server sent invalid data: {0}")]
    Invalid(&'static str),
    #[error("the repository has more than {0} {1}; move the files to a smaller one")]
    TooLarge(usize, &'static str),
    #[error("the memory for repositories is in use by other fetches; try again later")]
    Busy,
    /// A path can't be followed or read.
    #[error("{0}")]
    Path(String),
    #[error("{0}")]
    Signature(String),
}

impl GitError {
    /// Whether the server refuses to send a commit by its ID, in the words of Git or of JGit.
    pub fn is_unavailable_commit(&self) -> bool {
        let Self::Refused(why) = self else { return false };
        why.contains("not our ref") || why.ends_with("not valid")
    }
}

impl From<EgressError> for GitError {
    fn from(error: EgressError) -> Self {
        match error {
            EgressError::TooLarge(max) => Self::TooLarge(max, "bytes to download"),
            EgressError::Forbidden | EgressError::LeadsToForbidden => Self::Settings(
                "the Git server has an address that only this host can reach; use another one"
                    .to_owned(),
            ),
            EgressError::Certificate(CertificateRefusal::Untrusted) => Self::Connection(
                "its certificate is not trusted; pass it, or that of its authority, as --ca"
                    .to_owned(),
            ),
            other => Self::Connection(other.to_string()),
        }
    }
}

/// A text from the outside as one short line.
pub(crate) fn short_text(bytes: &[u8]) -> String {
    let bytes = bytes.trim_ascii();
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * GIT_TEXT_CHARS_MAX)]);
    text.chars().take(GIT_TEXT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
