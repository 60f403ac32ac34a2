//! Finds an ensemble's leader and joins it as an observer.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::source::{ImportSource, SourceError};
use crate::limits::ZK_JOIN_TIMEOUT_MS;
use crate::net::SharedNet;
use orch_zookeeper::client::Ensemble;
use orch_zookeeper::observer::{self, FindError, Observer, Options, find_leader};

/// How long a server may take to report whether it leads.
const FIND_LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// An ensemble to follow, with its quorum ports, client ports or both.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LiveSource {
    /// Quorum ports as `host:port`; if empty, they are found through the client ports.
    pub quorum: Vec<String>,
    /// The client ports.
    pub clients: Option<Ensemble>,
}

/// Why an address is not a valid source to follow.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LiveSourceError {
    /// A part of the address is invalid.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A directory, an address with a chroot, or empty.
    #[error(
        "{0:?} is not a valid source to follow; use observer://HOST:2888,… (quorum ports), \
         zk://HOST:2181,… (client ports, without a path), or both with a space between them"
    )]
    Unsupported(String),
}

impl FromStr for LiveSource {
    type Err = LiveSourceError;

    fn from_str(text: &str) -> Result<Self, LiveSourceError> {
        let unfit = || LiveSourceError::Unsupported(text.to_owned());
        let mut found = Self { quorum: Vec::new(), clients: None };
        for part in text.split_whitespace() {
            match part.parse()? {
                ImportSource::Observer(servers) if found.quorum.is_empty() => {
                    found.quorum = servers
                }
                ImportSource::Ensemble(ensemble)
                    if found.clients.is_none() && ensemble.chroot.is_empty() =>
                {
                    found.clients = Some(ensemble);
                }
                _ => return Err(unfit()),
            }
        }
        if found.quorum.is_empty() && found.clients.is_none() { Err(unfit()) } else { Ok(found) }
    }
}

impl fmt::Display for LiveSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let observer = ImportSource::Observer(self.quorum.clone());
        match (&self.clients, self.quorum.is_empty()) {
            (None, _) => observer.fmt(f),
            (Some(clients), true) => clients.fmt(f),
            (Some(clients), false) => write!(f, "{observer} {clients}"),
        }
    }
}

/// No server accepted the observer.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// Errors of the quorum ports.
    #[error("{}", .0.join("; "))]
    Refused(Vec<String>),
    /// The leader could not be found through the client ports.
    #[error(transparent)]
    Find(#[from] FindError),
}

impl LiveSource {
    /// The longest time that joining may take if no server answers.
    pub fn join_timeout(&self) -> Duration {
        let one = Duration::from_millis(ZK_JOIN_TIMEOUT_MS);
        let servers = |count: usize| u32::try_from(count).unwrap_or(u32::MAX).max(1);
        match &self.clients {
            Some(clients) if self.quorum.is_empty() => {
                // Time to find the leader, the quorum ports and the configuration.
                FIND_LEADER_TIMEOUT.saturating_mul(servers(clients.servers.len()).saturating_add(2))
                    + one
            }
            _ => one.saturating_mul(servers(self.quorum.len())),
        }
    }

    /// Joins the leader as an observer with this server id, which already has all transactions up
    /// to `last_zxid`; without one, it receives the whole tree.
    ///
    /// # Errors
    /// The reasons of all servers.
    pub async fn join(
        &self,
        net: &SharedNet,
        server_id: i64,
        last_zxid: Option<i64>,
    ) -> Result<Observer, LinkError> {
        let options = Options { server_id, last_zxid, ..Options::default() };
        let mut refused = Vec::new();
        // Only the leader listens on its quorum port.
        for address in &self.quorum {
            match observer::join(net, address, &options).await {
                Ok(observer) => return Ok(observer),
                Err(error) => refused.push(error.to_string()),
            }
        }
        match &self.clients {
            Some(clients) if self.quorum.is_empty() => {
                let leader = find_leader(net, &clients.servers, None, FIND_LEADER_TIMEOUT).await?;
                observer::join(net, &leader.quorum, &options)
                    .await
                    .map_err(|error| LinkError::Refused(vec![error.to_string()]))
            }
            _ => Err(LinkError::Refused(refused)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_can_be_followed_is_read() {
        let read = |text: &str| text.parse::<LiveSource>().map(|source| source.to_string());
        for (text, meant) in [
            ("observer://a,b", "observer://a:2888,b:2888"),
            ("zk://a", "zk://a:2181"),
            ("zk://a observer://b:1", "observer://b:1 zk://a:2181"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(meant));
        }
        for bad in ["", "/var/lib", "zk://a/b", "zk://a zk://b", "observer://"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
