//! NAT within each container: from service addresses to members, and from the engine's DNS server
//! to the node's.
//!
//! So hosts only see the addresses of members, and `filter` applies as it is. NAT on the host would
//! not do: with `br_netfilter`, it bridges packets for a local member, past routing and isolation.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use parking_lot::Mutex;

use crate::conntrack;
use crate::filter::{DADDR, DPORT, L4PROTO, OUTPUT, POSTROUTING, SADDR, TCP, UDP};
use crate::links::{self, Binding};
use crate::namespace::Namespace;
use crate::nftables::{NFPROTO_IPV4, Nat, Transaction, rule, table_handle};
use crate::types::{Config, ContainerProcess, Network, Services, node_address};

/// For other containers of the node it has their address on the outside network, which is closed.
const ENGINE_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const LOOPBACK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);
/// Before the engine's own rules.
const PRIORITY: i32 = -110;

/// The rules that the node's containers have.
#[derive(Default)]
pub(crate) struct ContainerNat {
    /// By port. Without services, the last attempt has failed.
    installed: BTreeMap<String, (Binding, Option<Services>)>,
    /// The containers that have got rules.
    pub(crate) users: Arc<Mutex<BTreeSet<Ipv4Addr>>>,
}

impl ContainerNat {
    /// Makes the next update restore the rules that a container has flushed.
    pub(crate) fn forget_removed(&mut self) {
        self.installed.retain(|_, (binding, _)| {
            let namespace = binding.process.and_then(|one| Namespace::of_process(one.pid).ok());
            namespace
                .is_none_or(|one| !matches!(one.enter(|| table_handle(NFPROTO_IPV4)), Ok(None)))
        });
    }

    /// A container that can't be entered is tried again, and holds up no other.
    pub(crate) fn update(&mut self, config: &Config, networks: &[Network], bindings: &[Binding]) {
        let mut earlier = std::mem::take(&mut self.installed);
        for binding in bindings {
            let Some(process) = binding.process else { continue };
            let address = binding.address;
            let wanted = services_of(networks, binding.address);
            let old = earlier.remove(&binding.port).filter(|(old, _)| old == binding);
            let has_failed = matches!(old, Some((_, None)));
            let mut installed = old.and_then(|(_, services)| services).filter(|old| *old == wanted);
            if installed.is_none() {
                match install(config, binding, process, &wanted) {
                    Ok(()) => installed = Some(wanted),
                    // It has just ended.
                    Err(error) if has_failed || error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => {
                        tracing::warn!(%address, %error, "a container gets no service addresses");
                    }
                }
            }
            self.installed.insert(binding.port.clone(), (binding.clone(), installed));
        }
        let done = self.installed.values().filter(|(_, services)| services.is_some());
        *self.users.lock() = done.map(|(binding, _)| binding.address).collect();
    }
}

fn services_of(networks: &[Network], address: Ipv4Addr) -> Services {
    let mut all = Services::new();
    for network in networks {
        if network.members.contains(&address) || network.callers.contains(&address) {
            for (service, members) in &network.services {
                all.entry(*service).or_default().extend(members);
            }
        }
    }
    all
}

fn install(
    config: &Config,
    binding: &Binding,
    process: ContainerProcess,
    services: &Services,
) -> io::Result<()> {
    let mut members = Vec::new();
    let mut output = Vec::new();
    let mut postrouting = Vec::new();
    // Without a member, the host refuses the packet.
    for (address, ready) in services.iter().filter(|(_, ready)| !ready.is_empty()) {
        let first = members.len() as u32;
        let count = ready.len() as u32;
        let to_service = rule().is(DADDR, &address.octets());
        output.push(to_service.random_address("members", first, count).nat(Nat::Destination));
        members.extend(ready);
    }
    if process.redirects_dns {
        let node = node_address(config.block);
        for protocol in [UDP, TCP] {
            let query = rule().is(DADDR, &ENGINE_DNS.octets()).is(L4PROTO, &[protocol]);
            output.push(query.is(DPORT, &[0, 53]).address(node).nat(Nat::Destination));
        }
        let redirected = rule().within(SADDR, LOOPBACK).is(DADDR, &node.octets());
        postrouting.push(redirected.address(binding.address).nat(Nat::Source));
    }
    let mut change = Transaction::default();
    change.table(NFPROTO_IPV4);
    change.address_map("members", &members);
    change.typed_chain("output", "nat", Some((OUTPUT, PRIORITY)), output);
    change.typed_chain("postrouting", "nat", Some((POSTROUTING, PRIORITY)), postrouting);
    Namespace::of_process(process.pid)?.enter(|| {
        // Also shows that the process ID is still, and here, that of the container.
        let device = links::with_mac(binding.mac)?;
        if process.redirects_dns {
            links::route_loopback(device)?;
        }
        change.commit()?;
        if !services.is_empty()
            && let Err(error) = end_outdated_flows(services)
        {
            tracing::debug!(%error, "UDP flows may keep a member that has left its service");
        }
        Ok(())
    })
}

/// A UDP socket that keeps sending would stay with its first member for ever.
fn end_outdated_flows(services: &Services) -> io::Result<()> {
    for flow in conntrack::flows()? {
        let ready = services.get(flow.ends[1].ip());
        if flow.protocol != TCP && ready.is_some_and(|ready| !ready.contains(&flow.responder)) {
            flow.delete()?;
        }
    }
    Ok(())
}
