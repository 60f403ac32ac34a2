//! Parses the SOURCE of an import: an ensemble's client ports, its quorum ports, or a data
//! directory.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use orch_zookeeper::client::{Ensemble, EnsembleError};

const OBSERVER: &str = "observer://";
const CLIENT: &str = "zk://";
const QUORUM_PORT: u16 = 2888;

/// The source of a tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportSource {
    /// An ensemble read as a client.
    Ensemble(Ensemble),
    /// An ensemble read as an observer: `host:port` of its quorum ports.
    Observer(Vec<String>),
    /// A server's data directory.
    Directory(PathBuf),
}

/// Why an address is not a valid source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// Invalid client ports.
    #[error(transparent)]
    Ensemble(#[from] EnsembleError),
    /// Invalid quorum ports.
    #[error("{0:?} is not a valid source; use observer://HOST:2888, several servers with commas")]
    Observer(String),
    /// Unknown scheme.
    #[error(
        "{0:?} is not a valid source; use zk://HOST:2181,… (client ports), observer://HOST:2888,… \
         (quorum ports), or the path of a data directory"
    )]
    Unknown(String),
}

impl FromStr for ImportSource {
    type Err = SourceError;

    fn from_str(text: &str) -> Result<Self, SourceError> {
        if text.starts_with(CLIENT) {
            return Ok(Self::Ensemble(text.parse()?));
        }
        if let Some(servers) = text.strip_prefix(OBSERVER) {
            let wrong = || SourceError::Observer(text.to_owned());
            if servers.contains('/') {
                return Err(wrong());
            }
            let with_ports = servers.split(',').map(str::trim).map(|server| {
                let bare = match server.rfind(']') {
                    Some(at) => !server[at..].contains(':'),
                    None => !server.contains(':'),
                };
                if bare { format!("{server}:{QUORUM_PORT}") } else { server.to_owned() }
            });
            // Quorum ports have the same syntax as client ports.
            let ensemble: Ensemble =
                with_ports.collect::<Vec<_>>().join(",").parse().map_err(|_| wrong())?;
            return Ok(Self::Observer(ensemble.servers));
        }
        if text.is_empty() || text.contains("://") {
            return Err(SourceError::Unknown(text.to_owned()));
        }
        Ok(Self::Directory(PathBuf::from(text)))
    }
}

impl fmt::Display for ImportSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ensemble(ensemble) => ensemble.fmt(f),
            Self::Observer(servers) => write!(f, "{OBSERVER}{}", servers.join(",")),
            Self::Directory(path) => path.display().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_distinguished() {
        let read = |text: &str| text.parse::<ImportSource>().map(|source| source.to_string());
        for (text, meant) in [
            ("zk://a,b:2/c", "zk://a:2181,b:2/c"),
            ("observer://a,b:4,[::1],[::2]:5", "observer://a:2888,b:4,[::1]:2888,[::2]:5"),
            ("/var/lib/zookeeper", "/var/lib/zookeeper"),
            ("data", "data"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(meant));
        }
        for bad in ["zk://", "observer://", "observer://a/b", "observer://a:x", "", "http://a"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
