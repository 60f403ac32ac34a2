//! Queries an ensemble's servers with the four-letter commands `srvr` and `mntr`: mode, version,
//! zxid, counts.

use std::time::Duration;

use serde::Serialize;

use crate::net::OsNet;
use orch_zookeeper::client::{WireError, four_letter};

/// How long a server may take to report its status.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a server answers that its `4lw.commands.whitelist` lacks the command.
pub(super) fn is_not_allowed(answer: &str) -> bool {
    answer.contains("not in the whitelist")
}

/// Whether a server answers that it is not part of a working ensemble.
pub(super) fn is_not_serving(answer: &str) -> bool {
    answer.contains("not currently serving")
}

/// What a server reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ServerStatus {
    /// Its client address.
    pub address: String,
    /// `leader`, `follower`, `observer` or `standalone`.
    pub mode: Option<String>,
    /// ZooKeeper's version.
    pub version: Option<String>,
    /// Whether it is an endpoint of orch.
    #[serde(skip)]
    pub is_orch: bool,
    /// Newest transaction that it has applied.
    pub zxid: Option<i64>,
    /// Number of znodes.
    pub nodes: Option<u64>,
    /// Number of connections.
    pub connections: Option<u64>,
    /// Number of local sessions, which only this server knows; none if `mntr` is not allowed.
    pub local_sessions: Option<u64>,
    /// Why it reported nothing.
    pub problem: Option<String>,
}

/// Queries a server at its client port.
pub async fn query_status(address: &str) -> ServerStatus {
    let net = OsNet::shared();
    let word = |word| four_letter(&net, address, word, STATUS_TIMEOUT);
    let (status, figures) = tokio::join!(word("srvr"), word("mntr"));
    match status {
        Ok(answer) => {
            let local_sessions = figures.ok().and_then(|figures| local_sessions_in(&figures));
            ServerStatus { local_sessions, ..parse_status(address, &answer) }
        }
        Err(error) => {
            let problem = Some(reason(&error));
            ServerStatus { address: address.to_owned(), problem, ..ServerStatus::default() }
        }
    }
}

fn local_sessions_in(figures: &str) -> Option<u64> {
    let line = figures.lines().find_map(|line| line.strip_prefix("zk_local_sessions"))?;
    line.trim().parse().ok()
}

/// A remark if clients have local sessions, which no copy can include.
pub fn local_sessions(servers: &[ServerStatus]) -> Option<String> {
    let count: u64 = servers.iter().filter_map(|server| server.local_sessions).sum();
    (count > 0).then(|| {
        format!(
            "{count} sessions are local (localSessionsEnabled=true) and can't be copied: their \
             clients get new ones from orch"
        )
    })
}

fn reason(error: &WireError) -> String {
    error.to_string()
}

fn parse_status(address: &str, answer: &str) -> ServerStatus {
    let field = |name: &str| {
        let line = answer.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().to_owned())
    };
    let number = |name| field(name).and_then(|text| text.parse().ok());
    let zxid = field("Zxid:").and_then(|text| {
        u64::from_str_radix(text.trim_start_matches("0x"), 16).ok().map(u64::cast_signed)
    });
    let mode = field("Mode:");
    let problem = match mode {
        Some(_) => None,
        None if is_not_allowed(answer) => Some(
            "srvr is not in its 4lw.commands.whitelist; add it to see the server's state"
                .to_owned(),
        ),
        None if answer.trim().is_empty() => Some("empty response to srvr".to_owned()),
        None => Some(answer.lines().next().unwrap_or_default().chars().take(200).collect()),
    };
    ServerStatus {
        address: address.to_owned(),
        // For example "3.8.0-5a02a05…, built on …".
        version: field("Zookeeper version:")
            .map(|text| text.split([',', '-']).next().unwrap_or_default().to_owned()),
        is_orch: field("Zookeeper version:").is_some_and(|text| text.contains("-orch,")),
        mode,
        zxid,
        nodes: number("Node count:"),
        connections: number("Connections:"),
        local_sessions: None,
        problem,
    }
}

/// Queries all servers in parallel.
pub async fn query_all(addresses: &[String]) -> Vec<ServerStatus> {
    futures::future::join_all(addresses.iter().map(|address| query_status(address))).await
}

/// Whether this version writes digests into transactions.
pub fn has_digests(version: &str) -> bool {
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let major = parts.next().unwrap_or(0);
    let minor = parts.next().unwrap_or(0);
    (major, minor) >= (3, 6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_server_says_is_read() {
        let answer = "Zookeeper version: 3.8.0-5a02a05eddb59aee6ac762f7ea82e92a68eb9c0f, built on \
                      2022-02-25 08:49 UTC\nLatency min/avg/max: 0/0.0/0\nReceived: 1\nSent: 0\n\
                      Connections: 2\nOutstanding: 0\nZxid: 0x20000001f\nMode: leader\n\
                      Node count: 7\n";
        let status = parse_status("a:1", answer);
        assert_eq!(status.version.as_deref(), Some("3.8.0"));
        assert_eq!(status.mode.as_deref(), Some("leader"));
        assert_eq!((status.zxid, status.nodes), (Some(0x2_0000_001f), Some(7)));
        assert_eq!((status.connections, status.problem), (Some(2), None));
        let refused =
            parse_status("a:1", "srvr is not executed because it is not in the whitelist.\n");
        assert!(refused.problem.unwrap().contains("4lw.commands.whitelist"));
        let starting =
            parse_status("a:1", "This ZooKeeper instance is not currently serving requests\n");
        assert!(starting.problem.unwrap().contains("not currently serving"));
    }

    #[test]
    fn sessions_that_no_copy_has_are_counted() {
        let figures = "zk_version\t3.8.0\nzk_global_sessions\t4\nzk_local_sessions\t2\n";
        let server = |figures| ServerStatus {
            local_sessions: local_sessions_in(figures),
            ..ServerStatus::default()
        };
        let remark = local_sessions(&[server(figures), server("mntr is not executed")]).unwrap();
        assert!(remark.starts_with("2 sessions are local"), "{remark}");
        assert_eq!(local_sessions(&[server("zk_local_sessions\t0"), server("")]), None);
    }

    #[test]
    fn digests_came_with_3_6() {
        for (version, has) in [("3.4.14", false), ("3.5.9", false), ("3.6.0", true), ("4.0", true)]
        {
            assert_eq!(has_digests(version), has, "{version}");
        }
    }
}
