//! Parses connect strings: the addresses of an ensemble's servers and a chroot, for example
//! `zk://one:2181,two:2181/path`.

use std::fmt;
use std::str::FromStr;

use crate::jute::path::{self, PathError};
use crate::limits::ZK_SERVERS_MAX;

const DEFAULT_PORT: u16 = 2181;
const SCHEME: &str = "zk://";

/// The address of an ensemble.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ensemble {
    /// `host:port` of each server, in the order in which they are tried.
    pub servers: Vec<String>,
    /// The chroot of the client; empty: none.
    pub chroot: String,
}

/// A text that is not a valid connect string.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnsembleError {
    /// It has no server.
    #[error("{0:?} has no server; use HOST:PORT, several servers with commas")]
    NoServer(String),
    /// It has too many servers.
    #[error("{0} servers exceed the maximum of {ZK_SERVERS_MAX}")]
    TooMany(usize),
    /// A port is not valid.
    #[error("{0:?} has no valid port; use HOST:PORT with a port from 1 to 65535")]
    Port(String),
    /// The chroot is not a valid path.
    #[error("invalid path {chroot:?} after the servers: {why}")]
    Chroot { chroot: String, why: PathError },
}

impl FromStr for Ensemble {
    type Err = EnsembleError;

    /// Parses `HOST[:PORT][,HOST[:PORT]…][/PATH]`, with or without `zk://`. IPv6 addresses are in
    /// brackets.
    fn from_str(text: &str) -> Result<Self, EnsembleError> {
        let rest = text.strip_prefix(SCHEME).unwrap_or(text);
        let (servers, chroot) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        let chroot = if chroot == "/" { "" } else { chroot };
        if !chroot.is_empty() {
            path::check(chroot)
                .map_err(|why| EnsembleError::Chroot { chroot: chroot.to_owned(), why })?;
        }
        let names = servers.split(',').map(str::trim).filter(|name| !name.is_empty());
        let servers = names.map(with_port).collect::<Result<Vec<_>, _>>()?;
        match servers.len() {
            0 => Err(EnsembleError::NoServer(text.to_owned())),
            count if count > ZK_SERVERS_MAX => Err(EnsembleError::TooMany(count)),
            _ => Ok(Self { servers, chroot: chroot.to_owned() }),
        }
    }
}

fn with_port(name: &str) -> Result<String, EnsembleError> {
    // After the bracket of an IPv6 address, or after the host name.
    let host_end = name.rfind(']').map_or(0, |at| at + 1);
    let Some(at) = name[host_end..].rfind(':').map(|at| host_end + at) else {
        return Ok(format!("{name}:{DEFAULT_PORT}"));
    };
    let port = name[at + 1..].parse().unwrap_or(0_u16);
    let plain_ipv6 = host_end == 0 && name[..at].contains(':');
    if at == 0 || port == 0 || plain_ipv6 {
        Err(EnsembleError::Port(name.to_owned()))
    } else {
        Ok(name.to_owned())
    }
}

impl fmt::Display for Ensemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}{}", self.servers.join(","), self.chroot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_strings_are_read() {
        let read = |text: &str| text.parse::<Ensemble>().map(|ensemble| ensemble.to_string());
        for (text, meant) in [
            ("a:1", "zk://a:1"),
            ("a", "zk://a:2181"),
            ("zk://a:1,b:2/c/d", "zk://a:1,b:2/c/d"),
            ("a:1, b:2,/", "zk://a:1,b:2"),
            ("[::1]:5,[fe80::1]", "zk://[::1]:5,[fe80::1]:2181"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(meant), "{text}");
        }
    }

    #[test]
    fn what_is_no_connect_string_is_refused() {
        let read = |text: &str| text.parse::<Ensemble>().unwrap_err();
        assert_eq!(read(""), EnsembleError::NoServer(String::new()));
        assert_eq!(read("zk:///a"), EnsembleError::NoServer("zk:///a".into()));
        for port in ["a:", "a:0", "a:70000", "a:x", ":5", "fe80::1", "::1:5"] {
            assert_eq!(read(port), EnsembleError::Port(port.into()));
        }
        let many = vec!["a"; ZK_SERVERS_MAX + 1].join(",");
        assert_eq!(read(&many), EnsembleError::TooMany(ZK_SERVERS_MAX + 1));
        let why = PathError::EmptyPart;
        assert_eq!(read("a/b//c"), EnsembleError::Chroot { chroot: "/b//c".into(), why });
    }
}
