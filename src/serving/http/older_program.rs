//! Recognizes the command line of an older release by its `User-Agent`, where the same request
//! means something else to it.
//!
//! Never decide about access by this: a client can send any header.

use std::fmt;

use axum::http::{HeaderMap, header};

/// The command line of an older release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OlderProgram {
    /// Release 0.1.0 or 0.2.0, which may report the same version.
    UpTo020,
    /// Release 0.3.0.
    Release030,
    /// Release 0.4.0.
    Release040,
}

impl OlderProgram {
    /// The sender of a request; none for later releases and for all other clients.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        match headers.get(header::USER_AGENT)?.as_bytes() {
            b"orch/0.1.0" | b"orch/0.2.0" => Some(Self::UpTo020),
            b"orch/0.3.0" => Some(Self::Release030),
            b"orch/0.4.0" => Some(Self::Release040),
            _ => None,
        }
    }

    /// The newest format that it can know.
    pub fn format(self) -> u32 {
        match self {
            Self::UpTo020 => 2,
            Self::Release030 => 3,
            Self::Release040 => 4,
        }
    }
}

impl fmt::Display for OlderProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UpTo020 => "orch 0.2.0 or older",
            Self::Release030 => "orch 0.3.0",
            Self::Release040 => "orch 0.4.0",
        })
    }
}
