//! Finds the leader of an ensemble and its quorum port.

use std::fmt;
use std::io;
use std::time::Duration;

use futures::future::join_all;

use super::config::read_config;
use crate::jute::path::CONFIG;
use crate::net::SharedNet;
use crate::zookeeper::client::{Client, Ensemble, Options, four_letter};

/// The default quorum port.
pub const QUORUM_PORT: u16 = 2888;

/// The leader of an ensemble.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnsembleLeader {
    /// `host:port` for clients, if the server itself reported that it is the leader.
    pub client: Option<String>,
    /// `host:port` of its quorum port.
    pub quorum: String,
}

/// The mode that a server reports.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ServerMode {
    Leader,
    Follower,
    Standalone,
    /// The mode is unknown, with the reason.
    Unknown(String),
}

/// Why no leader was found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    /// The server is standalone.
    #[error(
        "{0} is a standalone server and has no quorum port; \
         copy from its data directory or its client port (zk://{0})"
    )]
    Standalone(String),
    /// None of the servers is the leader, or the leader's quorum port can't be reached.
    #[error(
        "can't connect to the leader's quorum port: {}; name all servers, open the leader's quorum \
         port ({QUORUM_PORT} by default), or copy from the data directory or the client port \
         (zk://…)", list(.0)
    )]
    NoLeader(Vec<ServerResponse>),
}

/// The result for one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerResponse {
    /// Its address.
    pub address: String,
    /// Its response, or the error.
    pub answer: String,
}

impl fmt::Display for ServerResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.address, self.answer)
    }
}

fn list(asked: &[ServerResponse]) -> String {
    asked.iter().map(ServerResponse::to_string).collect::<Vec<_>>().join("; ")
}

/// Finds the leader among an ensemble's servers (`host:port` of their client ports). Tries the
/// quorum port `quorum_port`, or without it the default one and then the one in the ensemble's own
/// configuration. Only a leader listens on its quorum port, so that servers with an unknown mode
/// are tried too.
///
/// # Errors
/// If none is the leader, or it can't be reached.
pub async fn find_leader(
    net: &SharedNet,
    servers: &[String],
    quorum_port: Option<u16>,
    wait: Duration,
) -> Result<EnsembleLeader, FindError> {
    let modes = join_all(servers.iter().map(|server| mode(net, server, wait))).await;
    if let [ServerMode::Standalone] = modes.as_slice() {
        return Err(FindError::Standalone(servers[0].clone()));
    }
    let mut asked: Vec<ServerResponse> = servers
        .iter()
        .zip(&modes)
        .map(|(server, mode)| ServerResponse { address: server.clone(), answer: mode.to_string() })
        .collect();
    // The leader first, then servers with an unknown mode.
    let leads = servers.iter().zip(&modes).filter(|(_, mode)| **mode == ServerMode::Leader);
    let unknown =
        servers.iter().zip(&modes).filter(|(_, mode)| matches!(mode, ServerMode::Unknown(_)));
    let port = quorum_port.unwrap_or(QUORUM_PORT);
    for (server, mode) in leads.chain(unknown) {
        let quorum = format!("{}:{port}", host(server));
        match listens(net, &quorum, wait).await {
            Ok(()) => {
                let client = (*mode == ServerMode::Leader).then(|| server.clone());
                return Ok(EnsembleLeader { client, quorum });
            }
            Err(error) => asked.push(unreachable_port(quorum, &error)),
        }
    }
    if quorum_port.is_none() {
        for quorum in configured_quorum_ports(net, servers, wait).await {
            match listens(net, &quorum, wait).await {
                Ok(()) => return Ok(EnsembleLeader { client: None, quorum }),
                Err(error) => asked.push(unreachable_port(quorum, &error)),
            }
        }
    }
    Err(FindError::NoLeader(asked))
}

impl fmt::Display for ServerMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("is the leader"),
            Self::Follower => f.write_str("is not the leader"),
            Self::Standalone => f.write_str("is standalone"),
            Self::Unknown(why) => f.write_str(why),
        }
    }
}

async fn mode(net: &SharedNet, server: &str, wait: Duration) -> ServerMode {
    let answer = match four_letter(net, server, "srvr", wait).await {
        Ok(answer) => answer,
        Err(error) => return ServerMode::Unknown(format!("does not respond ({error})")),
    };
    match answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::trim) {
        Some("leader") => ServerMode::Leader,
        Some("standalone") => ServerMode::Standalone,
        Some("follower" | "observer" | "read-only") => ServerMode::Follower,
        _ => ServerMode::Unknown("does not report its mode".to_owned()),
    }
}

/// Checks whether a port accepts connections.
async fn listens(net: &SharedNet, address: &str, wait: Duration) -> io::Result<()> {
    net.connect(address.to_owned(), wait).await.map(drop)
}

fn unreachable_port(address: String, error: &io::Error) -> ServerResponse {
    ServerResponse { address, answer: format!("can't be reached ({error})") }
}

/// The quorum ports in the ensemble's own configuration.
async fn configured_quorum_ports(
    net: &SharedNet,
    servers: &[String],
    wait: Duration,
) -> Vec<String> {
    let ensemble = Ensemble { servers: servers.to_vec(), chroot: String::new() };
    let options = Options { connect_timeout: wait, net: net.clone(), ..Options::default() };
    let Ok((client, _events)) = Client::connect(&ensemble, options).await else {
        return Vec::new();
    };
    let data = client.get_data(CONFIG, false).await.ok().and_then(|(data, _)| data);
    let text = String::from_utf8_lossy(&data.unwrap_or_default()).into_owned();
    // If closing the session fails, it expires by itself.
    let _ = client.close().await;
    let servers = read_config(&text).into_iter();
    servers
        .flat_map(|server| std::iter::once(server.quorum).chain(server.other_addresses))
        .collect()
}

fn host(server: &str) -> &str {
    server.rsplit_once(':').map_or(server, |(host, _)| host)
}
