//! The outgoing connections of replicas, counted by destination service or address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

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
}

/// The outgoing connections of each replica. `jobs` are the replicas' jobs, `own` is this host's
/// address.
pub(super) fn connections(
    spaces: &[NamespaceSockets],
    jobs: &[String],
    services: Option<&Services>,
    own: Option<IpAddr>,
) -> BTreeMap<usize, BTreeMap<String, ConnectionCount>> {
    let mut made: Vec<(usize, &TcpSocketInfo)> = Vec::new();
    // Connections that a replica on this host has taken, by both ends.
    let mut taken: BTreeMap<(SocketAddr, SocketAddr), usize> = BTreeMap::new();
    for space in spaces {
        let listening = space.sockets.iter().filter(|socket| socket.phase == TcpState::Listening);
        let listening: BTreeSet<u16> = listening.map(|socket| socket.local.port()).collect();
        for socket in space.sockets.iter().filter(|socket| socket.phase != TcpState::Listening) {
            let Some(replica) = space.owner.of(socket) else { continue };
            if listening.contains(&socket.local.port()) {
                taken.insert((socket.remote, socket.local), replica);
            } else {
                made.push((replica, socket));
            }
        }
    }
    // A port of this host has a service behind it also where it is called localhost.
    let on_host = |to: SocketAddr| {
        let own = own.filter(|_| to.ip().is_loopback())?;
        Some(SocketAddr::new(own, to.port()))
    };
    let wanted = made.iter().flat_map(|(_, socket)| [Some(socket.remote), on_host(socket.remote)]);
    let wanted: BTreeSet<SocketAddr> = wanted.flatten().collect();
    let known = services.map(|services| services.by_address(&wanted)).unwrap_or_default();

    let mut counts: BTreeMap<usize, BTreeMap<String, ConnectionCount>> = BTreeMap::new();
    for (replica, socket) in made {
        let to = socket.remote;
        let job = taken.get(&(socket.local, to)).and_then(|replica| jobs.get(*replica));
        let service = || known.get(&to).or_else(|| known.get(&on_host(to)?));
        let name = job.or_else(service).cloned().unwrap_or_else(|| to.to_string());
        let known = counts.entry(replica).or_default();
        let is_new = !known.contains_key(&name);
        let name = if is_new && known.len() >= CONNECTION_PEERS_TRACKED {
            OTHER_DESTINATIONS.to_owned()
        } else {
            name
        };
        let count = known.entry(name).or_default();
        match socket.phase {
            TcpState::Connecting => count.connecting += 1,
            TcpState::Open | TcpState::Listening => count.open += 1,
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
            owner: SocketOwnership::One(1),
            sockets: vec![
                socket(TcpState::Listening, "0.0.0.0:5432", "0.0.0.0:0", 0),
                socket(TcpState::Open, "172.17.0.3:5432", "172.17.0.2:40003", 6),
            ],
        };
        let host = NamespaceSockets {
            owner: SocketOwnership::Several([(8, 2)].into()),
            sockets: vec![
                socket(TcpState::Open, "127.0.0.1:40000", "127.0.0.1:25000", 8),
                // A socket of a process that is not measured.
                socket(TcpState::Open, "127.0.0.1:40001", "127.0.0.1:25000", 9),
            ],
        };
        let jobs = ["shop/web", "shop/db", "shop/batch"].map(str::to_owned);
        let own = Some("10.0.0.9".parse().unwrap());
        let found = connections(&[web, db, host], &jobs, Some(&services), own);
        let count = |open, asking| ConnectionCount { open, connecting: asking };
        let web = [
            ("192.0.2.7:5432".to_owned(), count(0, 1)),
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
        let space = NamespaceSockets { owner: SocketOwnership::One(0), sockets };
        let found = connections(&[space], &["a/b".to_owned()], None, None);
        assert_eq!(found[&0].len(), CONNECTION_PEERS_TRACKED + 1);
        assert_eq!(found[&0][OTHER_DESTINATIONS], ConnectionCount { open: 10, connecting: 0 });
    }
}
