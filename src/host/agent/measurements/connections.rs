//! The outgoing connections of replicas, counted by destination service or address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::series::SampleGroup;
use super::series::names::{CLOSED, CONNECTION_SOURCE, CONNECTIONS, UNANSWERED};
use super::sockets::{TcpSocketInfo, TcpState};
use crate::limits::CONNECTION_PEERS_TRACKED;
use crate::network::Services;

/// The destination under which connections beyond the limit are counted.
const OTHER_DESTINATIONS: &str = "(others)";

/// The sockets of a network namespace.
#[derive(Debug, Default)]
pub(super) struct NamespaceSockets {
    pub(super) sockets: Vec<TcpSocketInfo>,
    /// Their owners: one replica for all, or by inode.
    pub(super) owner: SocketOwnership,
    /// The local addresses of its sockets so far, without loopback.
    pub(super) addresses: BTreeSet<IpAddr>,
}

/// The replicas that own sockets, by index.
#[derive(Debug)]
pub(super) enum SocketOwnership {
    /// Of a replica with a network of its own.
    One(usize),
    /// Of processes on the host's network.
    Several(BTreeMap<u32, usize>),
}

impl Default for SocketOwnership {
    fn default() -> Self {
        Self::Several(BTreeMap::new())
    }
}

impl SocketOwnership {
    fn of(&self, socket: &TcpSocketInfo) -> Option<usize> {
        match self {
            Self::One(replica) => Some(*replica),
            Self::Several(sockets) => sockets.get(&socket.inode).copied(),
        }
    }
}

/// Connections to the same destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ConnectionCount {
    pub(super) open: u32,
    /// In SYN_SENT: the peer has not answered yet.
    pub(super) connecting: u32,
    /// Since the last round.
    pub(super) closed: u32,
    /// For a destination that is no job, and so may be a proxy: the address from which it sees these
    /// connections come, and whether others share that address.
    pub(super) source: Option<(IpAddr, bool)>,
}

impl ConnectionCount {
    /// Adds its samples to those of its replica.
    pub(super) fn add_to(&self, group: &mut SampleGroup, to: &str) {
        group.add_with(CONNECTIONS, [("to", to)], f64::from(self.open));
        for (name, count) in [(UNANSWERED, self.connecting), (CLOSED, self.closed)] {
            if count > 0 {
                group.add_with(name, [("to", to)], f64::from(count));
            }
        }
        if let Some((source, shared)) = self.source {
            let source = source.to_string();
            let shared = shared.to_string();
            let labels = [("to", to), ("source", source.as_str()), ("shared", shared.as_str())];
            group.add_with(CONNECTION_SOURCE, labels, 1.0);
        }
    }
}

/// The outgoing connections of each replica. `jobs` are the replicas' jobs, `own` is the address at
/// which others reach this host, `host` are all of its addresses.
pub(super) fn connections(
    spaces: &[NamespaceSockets],
    jobs: &[String],
    services: Option<&Services>,
    own: Option<IpAddr>,
    host: &BTreeSet<IpAddr>,
) -> BTreeMap<usize, BTreeMap<String, ConnectionCount>> {
    // Each with whether it is on the host's network.
    let mut made: Vec<(usize, &TcpSocketInfo, bool)> = Vec::new();
    // Connections that a replica on this host has taken, by both ends.
    let mut taken: BTreeMap<(SocketAddr, SocketAddr), usize> = BTreeMap::new();
    // Where replicas on this host listen: the other end of a closed connection may be unreported.
    let mut listeners: BTreeMap<SocketAddr, usize> = BTreeMap::new();
    for space in spaces {
        let is_host = matches!(space.owner, SocketOwnership::Several(_));
        let mut listening = BTreeSet::new();
        // Also those that are closed by now.
        for socket in space.sockets.iter().filter(|socket| socket.remote.ip().is_unspecified()) {
            let bound = socket.local.ip();
            let port = socket.local.port();
            listening.insert(port);
            let Some(replica) = space.owner.of(socket) else { continue };
            let addresses = if is_host { host } else { &space.addresses };
            let addresses = addresses.iter().filter(|ip| bound.is_unspecified() || **ip == bound);
            listeners.extend(addresses.map(|ip| (SocketAddr::new(*ip, port), replica)));
        }
        for socket in space.sockets.iter().filter(|socket| socket.remote.port() != 0) {
            let Some(replica) = space.owner.of(socket) else { continue };
            // Such as those of health checks.
            let is_internal = !is_host
                && (socket.remote.ip().is_loopback() || socket.remote.ip() == socket.local.ip());
            if listening.contains(&socket.local.port()) {
                taken.insert((socket.remote, socket.local), replica);
            } else if !(is_internal && socket.phase == TcpState::Closed) {
                made.push((replica, socket, is_host));
            }
        }
    }
    // A port of this host has a service behind it under each of the host's addresses.
    let on_host = |to: SocketAddr| {
        let is_this_host = to.ip().is_loopback() || host.contains(&to.ip());
        if is_this_host { own.map(|own| SocketAddr::new(own, to.port())) } else { None }
    };
    let wanted =
        made.iter().flat_map(|(_, socket, _)| [Some(socket.remote), on_host(socket.remote)]);
    let wanted: BTreeSet<SocketAddr> = wanted.flatten().collect();
    let known = services.map(|services| services.by_address(&wanted)).unwrap_or_default();

    let mut counts: BTreeMap<usize, BTreeMap<String, ConnectionCount>> = BTreeMap::new();
    for (replica, socket, is_host) in made {
        let to = socket.remote;
        let job = taken.get(&(socket.local, to)).or_else(|| listeners.get(&to));
        let service = || known.get(&to).or_else(|| known.get(&on_host(to)?));
        let job = job.and_then(|replica| jobs.get(*replica)).or_else(service);
        let name = job.cloned().unwrap_or_else(|| to.to_string());
        let known = counts.entry(replica).or_default();
        let is_tracked = known.contains_key(&name) || known.len() < CONNECTION_PEERS_TRACKED;
        let name = if is_tracked { name } else { OTHER_DESTINATIONS.to_owned() };
        let count = known.entry(name).or_default();
        match socket.phase {
            TcpState::Connecting => count.connecting += 1,
            TcpState::Closed => count.closed += 1,
            TcpState::Open | TcpState::Listening => count.open += 1,
        }
        if is_tracked && job.is_none() {
            // What leaves the host is masqueraded.
            count.source = if is_host || host.contains(&to.ip()) {
                Some((socket.local.ip(), is_host))
            } else {
                own.map(|own| (own, true))
            };
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::v1;

    fn socket(phase: TcpState, local: &str, remote: &str, inode: u32) -> TcpSocketInfo {
        TcpSocketInfo {
            phase,
            local: local.parse().unwrap(),
            remote: remote.parse().unwrap(),
            inode,
        }
    }

    #[test]
    fn connections_are_counted_by_where_they_lead() {
        let services = Services::default();
        let ports = vec![v1::ReplicaPort { port: 0, number: 25_000, host: String::new() }];
        let replica =
            v1::ServiceReplica { alloc: 1, host: "10.0.0.9".into(), ports, ..Default::default() };
        services.apply(v1::Services {
            all: true,
            services: vec![v1::Service {
                project: "shop".into(),
                job: "cart".into(),
                ports: vec![v1::ServicePort { name: "http".into(), udp: false }],
                replicas: vec![replica],
                ..v1::Service::default()
            }],
            ..v1::Services::default()
        });
        let web = NamespaceSockets {
            addresses: BTreeSet::new(),
            owner: SocketOwnership::One(0),
            sockets: vec![
                socket(TcpState::Listening, "0.0.0.0:80", "0.0.0.0:0", 0),
                // A caller, which is no connection of its own.
                socket(TcpState::Open, "172.17.0.2:80", "10.0.0.4:5000", 1),
                socket(TcpState::Open, "172.17.0.2:40000", "10.0.0.9:25000", 2),
                socket(TcpState::Open, "172.17.0.2:40001", "10.0.0.9:25000", 3),
                socket(TcpState::Connecting, "172.17.0.2:40002", "192.0.2.7:5432", 4),
                socket(TcpState::Open, "172.17.0.2:40003", "172.17.0.3:5432", 5),
            ],
        };
        let db = NamespaceSockets {
            addresses: BTreeSet::new(),
            owner: SocketOwnership::One(1),
            sockets: vec![
                socket(TcpState::Listening, "0.0.0.0:5432", "0.0.0.0:0", 0),
                socket(TcpState::Open, "172.17.0.3:5432", "172.17.0.2:40003", 6),
            ],
        };
        let host = NamespaceSockets {
            addresses: BTreeSet::new(),
            owner: SocketOwnership::Several([(8, 2)].into()),
            sockets: vec![
                socket(TcpState::Open, "127.0.0.1:40000", "127.0.0.1:25000", 8),
                // A socket of a process that is not measured.
                socket(TcpState::Open, "127.0.0.1:40001", "127.0.0.1:25000", 9),
            ],
        };
        let jobs = ["shop/web", "shop/db", "shop/batch"].map(str::to_owned);
        let own = Some("10.0.0.9".parse().unwrap());
        let found = connections(&[web, db, host], &jobs, Some(&services), own, &BTreeSet::new());
        let count =
            |open, asking| ConnectionCount { open, connecting: asking, ..Default::default() };
        let web = [
            (
                "192.0.2.7:5432".to_owned(),
                ConnectionCount { source: own.map(|own| (own, true)), ..count(0, 1) },
            ),
            ("shop/cart".to_owned(), count(2, 0)),
            ("shop/db".to_owned(), count(1, 0)),
        ];
        let batch = [("shop/cart".to_owned(), count(1, 0))];
        assert_eq!(found, [(0, web.into()), (2, batch.into())].into());
    }

    #[test]
    fn a_replica_that_talks_to_everybody_has_few_series() {
        let to = |port: usize| {
            socket(TcpState::Open, "10.0.0.1:1000", &format!("192.0.2.1:{}", port + 1), 1)
        };
        let sockets: Vec<_> = (0..CONNECTION_PEERS_TRACKED + 10).map(to).collect();
        let space = NamespaceSockets {
            addresses: BTreeSet::new(),
            owner: SocketOwnership::One(0),
            sockets,
        };
        let found = connections(&[space], &["a/b".to_owned()], None, None, &BTreeSet::new());
        assert_eq!(found[&0].len(), CONNECTION_PEERS_TRACKED + 1);
        assert_eq!(
            found[&0][OTHER_DESTINATIONS],
            ConnectionCount { open: 10, ..Default::default() }
        );
    }

    #[test]
    fn closed_connections_lead_to_those_that_listen() {
        let ip = |last: u8| IpAddr::from([172, 17, 0, last]);
        let closed = |local: &str, remote: &str| socket(TcpState::Closed, local, remote, 0);
        let front = NamespaceSockets {
            owner: SocketOwnership::One(0),
            addresses: [ip(2)].into(),
            sockets: vec![
                closed("172.17.0.2:40000", "172.17.0.3:8080"),
                closed("172.17.0.2:40001", "172.17.0.3:8080"),
                closed("172.17.0.2:40002", "172.17.0.1:9000"),
                closed("172.17.0.2:40003", "172.17.0.1:80"),
                // A health check, an aborted connection, and the caller of a listener that is gone.
                closed("127.0.0.1:40004", "127.0.0.1:9000"),
                closed("0.0.0.0:40005", "172.17.0.3:0"),
                closed("0.0.0.0:81", "0.0.0.0:0"),
                closed("172.17.0.2:81", "172.17.0.9:50000"),
            ],
        };
        let search = NamespaceSockets {
            owner: SocketOwnership::One(1),
            addresses: [ip(3)].into(),
            sockets: vec![socket(TcpState::Listening, "[::]:8080", "[::]:0", 1)],
        };
        let host = NamespaceSockets {
            owner: SocketOwnership::Several([(2, 2)].into()),
            addresses: BTreeSet::new(),
            sockets: vec![socket(TcpState::Listening, "0.0.0.0:9000", "0.0.0.0:0", 2)],
        };
        let jobs = ["a/front", "a/search", "a/process"].map(str::to_owned);
        let found = connections(&[front, search, host], &jobs, None, None, &[ip(1)].into());
        let found: Vec<_> =
            found[&0].iter().map(|(to, count)| (to.as_str(), count.closed, count.source)).collect();
        assert_eq!(
            found,
            [
                ("172.17.0.1:80", 1, Some((ip(2), false))),
                ("a/process", 1, None),
                ("a/search", 2, None)
            ]
        );
    }
}
