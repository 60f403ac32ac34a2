//! Recognizes the members of cluster networks by their source address, which they can't forge.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;

use super::{Dns, PORT, Shared, listener, lock};
use crate::model::agent::DnsListen;
use crate::model::cluster_network::AddressBlock;
use crate::model::cluster_network::topology::NodeTopology;

/// The names of this node's cluster networks.
#[derive(Debug, Default)]
pub(super) struct NetworkNames {
    topology: Option<Arc<NodeTopology>>,
    /// On the node's own address.
    listener: Option<(SocketAddr, AbortOnDropHandle<()>)>,
}

impl Dns {
    /// Answers members from this topology, at the node's own address on cluster networks.
    pub fn set_topology(&self, topology: Option<Arc<NodeTopology>>) {
        let has_wildcard = matches!(&self.0.choice, DnsListen::At(all)
            if all.iter().any(|at| at.ip().is_unspecified() && at.port() == PORT));
        let block = topology.as_ref().and_then(|known| known.own.block).filter(|_| !has_wildcard);
        let wanted = block.map(|block| SocketAddr::from((block.node_address(), PORT)));
        let mut names = lock(&self.0.members);
        names.topology = topology;
        if let Some((old, _)) = names.listener.take_if(|(at, _)| Some(*at) != wanted) {
            lock(&self.0.listeners).remove(&old);
        }
        if let Some(address) = wanted.filter(|_| names.listener.is_none()) {
            let task = tokio::spawn(listener::run(self.0.clone(), address, true));
            names.listener = Some((address, AbortOnDropHandle::new(task)));
        }
    }
}

impl Shared {
    /// The topology, if a query comes from this node's block.
    pub(super) fn member(&self, from: IpAddr) -> Option<(Arc<NodeTopology>, Ipv4Addr)> {
        let IpAddr::V4(from) = from.to_canonical() else { return None };
        let topology = lock(&self.members).topology.clone()?;
        (topology.own.block == Some(AddressBlock::of(from))).then_some((topology, from))
    }
}
