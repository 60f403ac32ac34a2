//! The sockets of all network namespaces in which replicas run.
//!
//! To list those of one namespace, the kernel looks at those of the whole host. So a namespace is only
//! asked again when TCP's counters say that something has changed there, and where the host has many
//! sockets, not all are asked in one round.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::files::Owners;
use super::sockets::{Namespace, Socket};
use super::talk::{Owner, Space};

/// Sockets that the kernel may look at in one round, which takes it less than 1 % of a core.
/// Internal.
const LOOKS_MAX: usize = 200_000;
/// These change with every connection that begins or ends.
const COUNTERS: [&str; 5] =
    ["ActiveOpens", "PassiveOpens", "AttemptFails", "EstabResets", "CurrEstab"];

/// TCP's counters of a network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(super) struct Counters([Option<f64>; COUNTERS.len()]);

impl Counters {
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

    /// Connections that were refused, or given up.
    pub(super) fn failed(&self) -> Option<f64> {
        self.0[2]
    }
}

/// A network namespace with replicas.
#[derive(Debug)]
pub(super) struct Network {
    /// One that is in it.
    pub(super) process: u32,
    /// Whose it is; none for the host's own.
    pub(super) replica: Option<usize>,
    pub(super) counters: Counters,
}

/// What is known of the network namespaces of this host.
#[derive(Debug, Default)]
pub(super) struct Spaces {
    known: BTreeMap<u64, Known>,
    on_host: Owners,
}

#[derive(Debug)]
struct Known {
    /// It stays open, so that it is entered only once.
    namespace: Namespace,
    sockets: Vec<Socket>,
    /// When its sockets were read.
    counters: Option<Counters>,
    /// Rounds since it has changed.
    waits: u32,
}

impl Spaces {
    /// The sockets of these networks, by their numbers. `on_host` are the replicas' processes on the host's
    /// own network.
    pub(super) fn read(
        &mut self,
        networks: &BTreeMap<u64, Network>,
        on_host: &BTreeMap<u32, usize>,
    ) -> Vec<Space> {
        self.known.retain(|number, _| networks.contains_key(number));
        for (number, network) in networks {
            if self.known.contains_key(number) {
                continue;
            }
            let namespace = match network.replica {
                Some(_) => Namespace::of(network.process),
                None => Namespace::own(),
            };
            match namespace {
                Ok(namespace) => {
                    let known = Known { namespace, sockets: Vec::new(), counters: None, waits: 0 };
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
            if (place == 0 || place * all < LOOKS_MAX)
                && let Ok(sockets) = known.namespace.sockets()
            {
                (known.sockets, known.counters, known.waits) = (sockets, Some(counters), 0);
            }
        }
        let owners = &mut self.on_host;
        let spaces = self.known.iter().filter_map(|(number, known)| {
            let owner = match networks.get(number)?.replica {
                Some(replica) => Owner::One(replica),
                None => Owner::Several(owners.find(&known.sockets, on_host)),
            };
            Some(Space { sockets: known.sockets.clone(), owner })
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
        let counters = Counters::read(text);
        assert_eq!(counters.0, [Some(5.0), None, Some(3.0), None, Some(1.0)]);
        assert_eq!(counters.failed(), Some(3.0));
        assert_eq!(Counters::read(""), Counters::default());
        let own = std::fs::read_to_string("/proc/self/net/snmp").unwrap();
        assert!(Counters::read(&own).0.iter().all(Option::is_some), "{own}");
    }
}
