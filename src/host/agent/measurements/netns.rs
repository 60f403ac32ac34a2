//! The sockets of all network namespaces in which replicas run.
//!
//! To list those of one namespace, the kernel scans those of the whole host. So a namespace is only
//! listed again when its TCP counters have changed, and on a host with many sockets, the listings
//! are spread over several rounds.
//!
//! The kernel reports closed sockets without their owner. In a replica's namespace they are the
//! replica's; in the host's, only those are known that were listed while they were open.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::connections::{NamespaceSockets, SocketOwnership};
use super::open_files::SocketOwners;
use super::sockets::{DiagSocket, TcpSocketInfo, TcpState};

/// Sockets that the kernel may scan in one round, which takes it less than 1 % of a core. Internal.
const SCANNED_SOCKETS_MAX: usize = 200_000;
/// Closed sockets that are read in one round, in equal shares for all namespaces. Internal.
const CLOSED_SOCKETS_MAX: usize = 20_000;
/// Addresses of a namespace that are remembered. Internal.
const NAMESPACE_ADDRESSES_MAX: usize = 16;
/// These change with every connection that begins or ends.
const COUNTERS: [&str; 5] =
    ["ActiveOpens", "PassiveOpens", "AttemptFails", "EstabResets", "CurrEstab"];

/// TCP's counters of a network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(super) struct TcpCounters([Option<f64>; COUNTERS.len()]);

impl TcpCounters {
    /// From `/proc/PID/net/snmp`: a line has the names of TCP's counters, the next one their values.
    pub(super) fn read(text: &str) -> Self {
        let mut lines = text.lines().filter_map(|line| line.strip_prefix("Tcp: "));
        let (Some(names), Some(values)) = (lines.next(), lines.next()) else {
            return Self::default();
        };
        Self(COUNTERS.map(|name| {
            let at = names.split(' ').position(|found| found == name)?;
            values.split(' ').nth(at)?.parse().ok()
        }))
    }

    /// Connection attempts that were refused or abandoned.
    pub(super) fn failed(&self) -> Option<f64> {
        self.0[2]
    }
}

/// A network namespace with replicas.
#[derive(Debug)]
pub(super) struct ReplicaNetwork {
    /// A process in the namespace.
    pub(super) process: u32,
    /// The replica that owns it; none for the host's namespace.
    pub(super) replica: Option<usize>,
    pub(super) counters: TcpCounters,
}

/// The cached sockets of this host's network namespaces.
#[derive(Debug, Default)]
pub(super) struct NamespaceCache {
    known: BTreeMap<u64, CachedNamespace>,
    on_host: SocketOwners,
    /// The connections of replicas on the host's network in the last round, each with a process of
    /// its replica: the replicas' indexes change between rounds.
    open_on_host: Vec<(TcpSocketInfo, u32)>,
}

#[derive(Debug)]
struct CachedNamespace {
    /// It stays open, so that it is entered only once.
    namespace: DiagSocket,
    notifications: Option<DiagSocket>,
    addresses: BTreeSet<IpAddr>,
    sockets: Vec<TcpSocketInfo>,
    /// The counters when its sockets were last read.
    counters: Option<TcpCounters>,
    /// Rounds since it has changed.
    waits: u32,
}

impl NamespaceCache {
    /// The sockets of these networks, by their numbers. `on_host` are the replicas' processes on the host's
    /// own network.
    pub(super) fn read(
        &mut self,
        networks: &BTreeMap<u64, ReplicaNetwork>,
        on_host: &BTreeMap<u32, usize>,
    ) -> Vec<NamespaceSockets> {
        self.known.retain(|number, _| networks.contains_key(number));
        for (number, network) in networks {
            if self.known.contains_key(number) {
                continue;
            }
            let namespace = match network.replica {
                Some(_) => DiagSocket::of(network.process),
                None => DiagSocket::own().map(|own| (own, None)),
            };
            match namespace {
                Ok((namespace, notifications)) => {
                    let known = CachedNamespace {
                        namespace,
                        notifications,
                        addresses: BTreeSet::new(),
                        sockets: Vec::new(),
                        counters: None,
                        waits: 0,
                    };
                    self.known.insert(*number, known);
                }
                Err(error) => {
                    let process = network.process;
                    tracing::debug!(process, %error, "can't enter a network namespace");
                }
            }
        }
        let all = self.known.values().map(|known| known.sockets.len()).sum::<usize>();
        let changed = self.known.iter_mut().filter_map(|(number, known)| {
            let counters = networks.get(number)?.counters;
            (known.counters != Some(counters)).then_some((counters, known))
        });
        let mut changed: Vec<_> = changed.collect();
        // New ones first, then those that have waited longest.
        changed.sort_by_key(|(_, known)| (known.counters.is_some(), Reverse(known.waits)));
        for (place, (counters, known)) in changed.into_iter().enumerate() {
            known.waits += 1;
            if (place == 0 || place * all < SCANNED_SOCKETS_MAX)
                && let Ok(sockets) = known.namespace.sockets()
            {
                (known.sockets, known.counters, known.waits) = (sockets, Some(counters), 0);
            }
        }
        let share = CLOSED_SOCKETS_MAX / self.known.len().max(1);
        let mut spaces = Vec::new();
        // Without a list, the direction of a closed connection is unknown.
        for (number, known) in self.known.iter_mut().filter(|(_, known)| known.counters.is_some()) {
            let Some(network) = networks.get(number) else { continue };
            let mut sockets = known.sockets.clone();
            sockets.extend(known.notifications.iter().flat_map(|from| from.closed(share)));
            for ip in sockets.iter().map(|socket| socket.local.ip()) {
                if !ip.is_loopback()
                    && !ip.is_unspecified()
                    && known.addresses.len() < NAMESPACE_ADDRESSES_MAX
                {
                    known.addresses.insert(ip);
                }
            }
            let owner = if let Some(replica) = network.replica {
                SocketOwnership::One(replica)
            } else {
                let mut owners = self.on_host.find(&sockets, on_host);
                add_closed(&mut self.open_on_host, &mut sockets, &mut owners, on_host);
                SocketOwnership::Several(owners)
            };
            spaces.push(NamespaceSockets { sockets, owner, addresses: known.addresses.clone() });
        }
        spaces
    }
}

/// Adds those of `last` that are gone to the sockets and their owners, and replaces `last`.
fn add_closed(
    last: &mut Vec<(TcpSocketInfo, u32)>,
    sockets: &mut Vec<TcpSocketInfo>,
    owners: &mut BTreeMap<u32, usize>,
    processes: &BTreeMap<u32, usize>,
) {
    // The lowest process ID of a replica is likely to live longest.
    let lowest: BTreeMap<usize, u32> =
        processes.iter().rev().map(|(process, replica)| (*replica, *process)).collect();
    let open = sockets
        .iter()
        .filter_map(|socket| Some((*socket, *lowest.get(owners.get(&socket.inode)?)?)));
    let before = std::mem::replace(last, open.collect());
    let listed: BTreeSet<u32> = sockets.iter().map(|socket| socket.inode).collect();
    for (socket, process) in before {
        if !listed.contains(&socket.inode)
            && let Some(replica) = processes.get(&process)
        {
            owners.insert(socket.inode, *replica);
            sockets.push(TcpSocketInfo { phase: TcpState::Closed, ..socket });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_found_by_name() {
        let text = "Ip: Forwarding\nIp: 1\nTcp: ActiveOpens AttemptFails CurrEstab\nTcp: 5 3 1\n";
        let counters = TcpCounters::read(text);
        assert_eq!(counters.0, [Some(5.0), None, Some(3.0), None, Some(1.0)]);
        assert_eq!(counters.failed(), Some(3.0));
        assert_eq!(TcpCounters::read(""), TcpCounters::default());
        let own = std::fs::read_to_string("/proc/self/net/snmp").unwrap();
        assert!(TcpCounters::read(&own).0.iter().all(Option::is_some), "{own}");
    }

    #[test]
    fn a_connection_on_the_host_s_network_is_closed_once() {
        let address = "127.0.0.1:1".parse().unwrap();
        let open =
            TcpSocketInfo { phase: TcpState::Open, local: address, remote: address, inode: 9 };
        let mut last = Vec::new();
        add_closed(&mut last, &mut vec![open], &mut [(9, 0)].into(), &[(70, 0), (71, 0)].into());
        let mut sockets = Vec::new();
        let mut owners = BTreeMap::new();
        add_closed(&mut last, &mut sockets, &mut owners, &[(70, 3)].into());
        assert_eq!(sockets, [TcpSocketInfo { phase: TcpState::Closed, ..open }]);
        assert_eq!((owners[&9], last.len()), (3, 0));
    }
}
