//! Reports all addresses of this host in the attribute `ip.others`. Published ports are open at
//! each of them, so other hosts have to know them to keep a project from another's protected port.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use super::process::register_fd;
use crate::env::Offload;
use crate::limits::{NODE_ATTRIBUTES_MAX, NODE_TEXT_CHARS_MAX};
use crate::model::node::NodeSpec;

/// `RTMGRP_IPV4_IFADDR` and `RTMGRP_IPV6_IFADDR`.
const ADDRESS_GROUPS: u32 = 0x10 | 0x100;
/// The beginnings of the names of bridges for containers and virtual machines.
const CONTAINER_DEVICES: [&str; 9] =
    ["docker", "podman", "cni", "kube-", "orch-", "orch6", "virbr", "lxcbr", "lxdbr"];
/// The minimum time between two readings: each container that starts adds a link-local address.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Sets the attribute at once, and returns the future that keeps it current.
pub(super) fn report(spec: watch::Sender<NodeSpec>) -> impl Future<Output = ()> {
    let changes = subscribe();
    update(&spec, read());
    async move {
        if let Err(error) = follow(changes, &spec).await {
            tracing::warn!(%error, "can't follow this host's addresses; restart the agent if they change");
        }
    }
}

/// A socket to which the kernel sends each change of an address.
fn subscribe() -> io::Result<AsyncFd<OwnedFd>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
    bind(&socket, &SocketAddrNetlink::new(0, ADDRESS_GROUPS))?;
    register_fd(socket)
}

async fn follow(
    changes: io::Result<AsyncFd<OwnedFd>>,
    spec: &watch::Sender<NodeSpec>,
) -> io::Result<()> {
    let changes = changes?;
    loop {
        changes.readable().await?.clear_ready();
        // Only their arrival matters. An overflow is reported once, in place of a message.
        while let Ok(_) | Err(rustix::io::Errno::NOBUFS) =
            recv(&changes, &mut [0], RecvFlags::empty())
        {}
        update(spec, Offload::Threads.run(read).await?);
        tokio::time::sleep(READ_INTERVAL).await;
    }
}

/// Whether a device is for the containers of this host. Other hosts don't reach its addresses, and
/// may have the same ones.
fn is_for_containers(device: &str) -> bool {
    let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    device.strip_prefix("br-").is_some_and(is_network_id)
        || CONTAINER_DEVICES.iter().any(|prefix| device.starts_with(prefix))
}

fn read() -> io::Result<BTreeSet<IpAddr>> {
    let address = |one: InterfaceAddress| {
        let address = one.address?;
        let v4 = address.as_sockaddr_in().map(|it| it.ip()).filter(|ip| !ip.is_link_local());
        let v6 = address.as_sockaddr_in6().map(|it| it.ip());
        let v6 = v6.filter(|ip| !ip.is_unicast_link_local());
        v4.map(IpAddr::from).or(v6.map(IpAddr::from)).filter(|ip| !ip.is_loopback())
    };
    let of_host = getifaddrs()?.filter(|one| !is_for_containers(&one.interface_name));
    Ok(of_host.filter_map(address).collect())
}

fn update(spec: &watch::Sender<NodeSpec>, found: io::Result<BTreeSet<IpAddr>>) {
    match found {
        Ok(found) => drop(spec.send_if_modified(|spec| set_attribute(spec, &found))),
        Err(error) => tracing::warn!(%error, "can't read this host's addresses"),
    }
}

/// Returns whether the attribute has changed.
fn set_attribute(spec: &mut NodeSpec, found: &BTreeSet<IpAddr>) -> bool {
    let advertised = spec.advertised_address().parse().ok();
    let others = found.iter().filter(|ip| Some(**ip) != advertised).map(IpAddr::to_string);
    let mut text = Vec::from_iter(others).join(",");
    let before = spec.attributes.remove(NodeSpec::OTHER_IPS).unwrap_or_default();
    if text.len() > NODE_TEXT_CHARS_MAX {
        let fitting = &text[..NODE_TEXT_CHARS_MAX - NodeSpec::MORE_IPS.len()];
        text.truncate(fitting.rfind(',').map_or(0, |last| last + 1));
        text += NodeSpec::MORE_IPS;
    }
    // Servers would refuse the node.
    if spec.attributes.len() >= NODE_ATTRIBUTES_MAX {
        text.clear();
    }
    let has_changed = text != before;
    if !text.is_empty() {
        spec.attributes.insert(NodeSpec::OTHER_IPS.to_owned(), text);
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::node::Node;

    #[test]
    fn the_attribute_has_the_other_addresses_as_far_as_they_fit() {
        let mut spec = Node::example("n1").spec;
        spec.address = "192.0.2.1".into();
        let first = |count: u8| (1..=count).map(|last| IpAddr::from([192, 0, 2, last])).collect();
        assert!(!set_attribute(&mut spec, &first(1)));
        assert!(set_attribute(&mut spec, &first(3)));
        assert!(!set_attribute(&mut spec, &first(3)));
        assert_eq!(spec.attributes[NodeSpec::OTHER_IPS], "192.0.2.2,192.0.2.3");

        assert!(set_attribute(&mut spec, &first(200)));
        assert!(spec.attributes[NodeSpec::OTHER_IPS].len() <= NODE_TEXT_CHARS_MAX);
        assert_eq!(spec.other_addresses().last(), Some([192, 0, 2, 94].into()));
        assert!(spec.has_unknown_addresses());

        assert!(set_attribute(&mut spec, &first(1)));
        assert!(!spec.attributes.contains_key(NodeSpec::OTHER_IPS));
    }
}
