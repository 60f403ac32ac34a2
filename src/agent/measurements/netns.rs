//! The sockets of all network namespaces in which replicas run.
//!
//! To list those of one namespace, the kernel scans those of the whole host. So a namespace is only
//! listed again when its TCP counters have changed, and on a host with many sockets, the listings
//! are spread over several rounds.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::connections::{NamespaceSockets, SocketOwnership};
use super::open_files::SocketOwners;
use super::sockets::{DiagSocket, TcpSocketInfo};

/// Sockets that the kernel may scan in one round, which takes it less than 1 % of a core. Internal.
const SCANNED_SOCKETS_MAX: usize = 200_000;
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
}

#[derive(Debug)]
struct CachedNamespace {
    /// It stays open, so that it is entered only once.
    namespace: DiagSocket,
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
                None => DiagSocket::own(),
            };
            match namespace {
                Ok(namespace) => {
                    let known = CachedNamespace {
                        namespace,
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
        let owners = &mut self.on_host;
        let spaces = self.known.iter().filter_map(|(number, known)| {
            let owner = match networks.get(number)?.replica {
                Some(replica) => SocketOwnership::One(replica),
                None => SocketOwnership::Several(owners.find(&known.sockets, on_host)),
            };
            Some(NamespaceSockets { sockets: known.sockets.clone(), owner })
        });
        spaces.collect()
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
}
