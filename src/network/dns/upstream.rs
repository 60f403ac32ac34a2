//! Forwards all other names to the host's resolvers. Queries and responses pass unchanged.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::Instant;

use super::lock;

/// The host's resolver configuration, and the one that systemd-resolved uses.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// The addresses of systemd-resolved, which may forward back to this server.
const SYSTEMD_ADDRESSES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)), IpAddr::V4(Ipv4Addr::new(127, 0, 0, 54))];
/// How long the settings are used before they are read again.
const RESOLV_CONF_TTL: Duration = Duration::from_secs(5);
/// How long one resolver may take.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Resolvers that are tried for one query. Internal.
const RESOLVERS_MAX: usize = 3;

/// The host's resolvers.
#[derive(Debug, Default)]
pub(super) struct Upstreams(Mutex<Option<(Instant, Vec<IpAddr>)>>);

impl Upstreams {
    /// Tries the resolvers in turn, skipping this server's own addresses. If none answers, returns
    /// an error response.
    pub(super) async fn forward(
        &self,
        question: &[u8],
        tcp: bool,
        is_own: &(dyn Fn(IpAddr) -> bool + Sync),
    ) -> Vec<u8> {
        let servers = self.servers();
        let others = servers.iter().filter(|server| !is_own(**server)).take(RESOLVERS_MAX);
        for server in others {
            let server = SocketAddr::new(*server, 53);
            let asked = async {
                if tcp {
                    query_tcp(server, question).await
                } else {
                    query_udp(server, question).await
                }
            };
            match tokio::time::timeout(QUERY_TIMEOUT, asked).await {
                Ok(Ok(answer)) => return answer,
                Ok(Err(error)) => tracing::debug!(%server, %error, "a resolver did not answer"),
                Err(_) => tracing::debug!(%server, "a resolver did not answer in time"),
            }
        }
        failure_response(question)
    }

    fn servers(&self) -> Vec<IpAddr> {
        let mut known = lock(&self.0);
        if let Some((_, servers)) = known.as_ref().filter(|(at, _)| at.elapsed() < RESOLV_CONF_TTL)
        {
            return servers.clone();
        }
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let servers = resolvers(&read(RESOLV_CONF), || read(SYSTEMD_RESOLV_CONF));
        *known = Some((Instant::now(), servers.clone()));
        servers
    }
}

/// The resolvers in the host's settings. For systemd-resolved, those that it uses.
fn resolvers(settings: &str, behind_systemd: impl FnOnce() -> String) -> Vec<IpAddr> {
    let servers = |text: &str| -> Vec<IpAddr> {
        let named = text.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
        let address = |text: &str| text.split(['%', '#', ';']).next()?.trim().parse().ok();
        named.filter_map(address).collect()
    };
    let mut found = servers(settings);
    if found.iter().any(|server| SYSTEMD_ADDRESSES.contains(server)) {
        found = servers(&behind_systemd());
    }
    found.retain(|server| !SYSTEMD_ADDRESSES.contains(server));
    found
}

/// This host's search domains, for containers that get an additional one.
pub fn search_domains() -> Vec<String> {
    parse_search_domains(&fs::read_to_string(RESOLV_CONF).unwrap_or_default())
}

/// Parses the search domains; of several lines, the last one counts.
fn parse_search_domains(settings: &str) -> Vec<String> {
    let words = settings.lines().rev().find_map(|line| {
        let mut words = line.split_whitespace();
        matches!(words.next(), Some("search" | "domain")).then_some(words)
    });
    words.into_iter().flatten().filter(|word| *word != ".").map(str::to_owned).collect()
}

/// The response when no resolver could be reached.
fn failure_response(question: &[u8]) -> Vec<u8> {
    // The header alone: a response, recursion available, server failure.
    let id = question.get(..2).unwrap_or(&[0, 0]);
    let recursion = question.get(2).map_or(0, |flags| flags & 1);
    [id, &[0x80 | recursion, 0x82], &[0; 8]].concat()
}

async fn query_udp(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // A new source port for each query, so that a forged answer has to guess it.
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut answer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut answer).await?;
        if length >= 12 && answer.get(..2) == question.get(..2) {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

async fn query_tcp(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_real_resolvers_are_asked() {
        let behind = || "nameserver 10.0.0.2\nnameserver 127.0.0.53\n".to_owned();
        let found = |text: &str| {
            let found = resolvers(text, behind);
            found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            found("# x\nnameserver 10.0.0.1 # a\n nameserver\tfd00::1%eth0\n"),
            "10.0.0.1 fd00::1"
        );
        assert_eq!(found("nameserver 127.0.0.53\noptions edns0\n"), "10.0.0.2");
        assert_eq!(found("nameservers 1.1.1.1\nnameserver x\n"), "");
    }

    #[test]
    fn the_last_line_says_where_names_are_searched() {
        let text = "search a.example\nnameserver 10.0.0.1\nsearch b.example c.example .\n";
        assert_eq!(parse_search_domains(text), ["b.example", "c.example"]);
        assert_eq!(parse_search_domains("domain d.example"), ["d.example"]);
        assert!(parse_search_domains("").is_empty());
    }
}
