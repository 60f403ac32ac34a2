//! Forwards all other names to the host's resolvers. Queries and responses pass unchanged.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Message, MessageType, Metadata, OpCode, ResponseCode};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, sleep, timeout};

use super::PORT;

/// The host's resolver configuration, and the one that systemd-resolved uses.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// The addresses of systemd-resolved, which may forward back to this server.
const SYSTEMD_ADDRESSES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)), IpAddr::V4(Ipv4Addr::new(127, 0, 0, 54))];
/// How long the settings are used before they are read again.
const RESOLV_CONF_TTL: Duration = Duration::from_secs(5);
/// How long one resolver may take: as long as the C libraries wait.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a response after which the next resolver is asked too.
const NEXT_RESOLVER_DELAY: Duration = Duration::from_secs(2);
/// Resolvers that are tried for one query. Internal.
const RESOLVERS_MAX: usize = 3;

/// The host's resolvers.
#[derive(Debug, Default)]
pub(super) struct Upstreams(Mutex<Option<(Instant, Vec<SocketAddr>)>>);

impl Upstreams {
    /// Tries the resolvers in turn, skipping this server's own addresses. If none answers, returns
    /// an error response.
    pub(super) async fn forward(
        &self,
        question: &[u8],
        tcp: bool,
        is_own: &(dyn Fn(IpAddr) -> bool + Sync),
    ) -> Vec<u8> {
        let mut servers = self.servers();
        servers.retain(|server| !is_own(server.ip()));
        servers.truncate(RESOLVERS_MAX);
        query_in_turn(&servers, question, tcp).await
    }

    fn servers(&self) -> Vec<SocketAddr> {
        let mut known = self.0.lock();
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

/// Asks the next resolver when one fails or is late. A late response still counts.
async fn query_in_turn(servers: &[SocketAddr], question: &[u8], tcp: bool) -> Vec<u8> {
    let mut servers = servers.iter();
    let mut queries = FuturesUnordered::new();
    let mut failure = None;
    loop {
        queries.extend(servers.next().map(|server| query(*server, question, tcp)));
        tokio::select! {
            response = queries.next() => match response {
                Some(Some(response)) if !is_resolver_failure(&response) => return response,
                Some(response) => failure = response.or(failure),
                None => return failure.unwrap_or_else(|| failure_response(question)),
            },
            () = sleep(NEXT_RESOLVER_DELAY) => {}
        }
    }
}

async fn query(server: SocketAddr, question: &[u8], tcp: bool) -> Option<Vec<u8>> {
    let response = async {
        if tcp { query_tcp(server, question).await } else { query_udp(server, question).await }
    };
    let response = timeout(QUERY_TIMEOUT, response).await.unwrap_or_else(|late| Err(late.into()));
    response.inspect_err(|error| tracing::debug!(%server, %error, "a resolver did not answer")).ok()
}

/// Whether a response says nothing about the name, so that another resolver may know it.
fn is_resolver_failure(response: &[u8]) -> bool {
    let code = response.get(3).map(|flags| ResponseCode::from_low(*flags));
    matches!(
        code,
        None | Some(ResponseCode::ServFail | ResponseCode::NotImp | ResponseCode::Refused)
    )
}

/// The resolvers in the host's settings. For systemd-resolved, those that it uses.
fn resolvers(settings: &str, behind_systemd: impl FnOnce() -> String) -> Vec<SocketAddr> {
    let servers = |text: &str| -> Vec<SocketAddr> {
        let named = text.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
        named.filter_map(parse_resolver).collect()
    };
    let mut found = servers(settings);
    if found.iter().any(|server| SYSTEMD_ADDRESSES.contains(&server.ip())) {
        found = servers(&behind_systemd());
    }
    found.retain(|server| !SYSTEMD_ADDRESSES.contains(&server.ip()));
    found
}

/// Parses an address; a link-local one has the name or number of its interface after `%`.
fn parse_resolver(text: &str) -> Option<SocketAddr> {
    let word = text.split(['#', ';']).next()?.split_whitespace().next()?;
    let (address, interface) = word.split_once('%').unwrap_or((word, "0"));
    Some(match address.parse().ok()? {
        IpAddr::V4(address) => (address, PORT).into(),
        IpAddr::V6(address) => {
            let scope = interface.parse().or_else(|_| nix::net::if_::if_nametoindex(interface));
            SocketAddrV6::new(address, PORT, 0, scope.unwrap_or(0)).into()
        }
    })
}

/// This host's search domains, for containers that get an additional one.
pub fn search_domains() -> Vec<String> {
    parse_search_domains(&fs::read_to_string(RESOLV_CONF).unwrap_or_default())
}

/// This host's resolver options.
pub fn resolver_options() -> Vec<String> {
    let settings = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    let lines = settings.lines().filter_map(|line| line.strip_prefix("options"));
    lines.flat_map(str::split_whitespace).map(str::to_owned).collect()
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
    let Ok(query) = Message::from_vec(question) else { return Vec::new() };
    let mut response = Message::new(query.metadata.id, MessageType::Response, OpCode::Query);
    response.metadata = Metadata::response_from_request(&query.metadata);
    response.metadata.recursion_available = true;
    response.metadata.response_code = ResponseCode::ServFail;
    // c-ares discards a response without the question.
    response.add_queries(query.queries);
    response.to_vec().unwrap_or_default()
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

    const QUESTION: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x04shop\x04test\0\0\x01\0\x01";

    /// The response to a query of resolvers that each send a code after a delay.
    async fn response_of(resolvers: &[(ResponseCode, Duration)]) -> Message {
        let mut addresses = Vec::new();
        for (code, delay) in resolvers.iter().copied() {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            addresses.push(socket.local_addr().unwrap());
            tokio::spawn(async move {
                let mut bytes = [0; 512];
                let (length, from) = socket.recv_from(&mut bytes).await.unwrap();
                (bytes[2], bytes[3]) = (0x81, code.low());
                sleep(delay).await;
                socket.send_to(&bytes[..length], from).await.unwrap();
            });
        }
        Message::from_vec(&query_in_turn(&addresses, QUESTION, false).await).unwrap()
    }

    #[tokio::test]
    async fn a_name_that_one_resolver_knows_is_resolved() {
        use ResponseCode::{NXDomain, NoError, NotImp, Refused, ServFail};
        let now = Duration::ZERO;
        let late = Duration::from_millis(2500);
        let never = Duration::MAX;
        let cases: [(&[_], _); 8] = [
            (&[(Refused, now), (ServFail, now), (NoError, now)], NoError),
            (&[(NotImp, now), (NoError, now)], NoError),
            (&[(NXDomain, now), (NoError, now)], NXDomain),
            (&[(NoError, late)], NoError),
            (&[(NoError, late), (Refused, now)], NoError),
            (&[(NXDomain, never), (NoError, now)], NoError),
            (&[(Refused, now)], Refused),
            (&[], ServFail),
        ];
        let check = async |(resolvers, code)| {
            let response = response_of(resolvers).await;
            assert_eq!(response.metadata.response_code, code, "{resolvers:?}");
            assert_eq!((response.metadata.id, response.queries.len()), (7, 1));
        };
        futures::future::join_all(cases.map(check)).await;
    }

    #[test]
    fn the_real_resolvers_are_asked() {
        let behind = || "nameserver 10.0.0.2\nnameserver 127.0.0.53\n".to_owned();
        let found = |text: &str| {
            let found = resolvers(text, behind);
            found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            found(
                "# x\nnameserver 10.0.0.1 # a\n nameserver\tfe80::1%lo\nnameserver fe80::2%7 x\n"
            ),
            "10.0.0.1:53 [fe80::1%1]:53 [fe80::2%7]:53"
        );
        assert_eq!(found("nameserver 127.0.0.53\noptions edns0\n"), "10.0.0.2:53");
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
