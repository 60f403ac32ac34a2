//! Converges the data path, the saved file and the node's attribute on the last topology. Blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use orch_overlay::{Backend, DetachedTunnel, Network, Overlay, Peer, Topology};
use tokio::sync::watch;

use super::handle::{ClusterNetwork, DataPath};
use super::saved::{self, NodeKeys};
use crate::clock::SharedClock;
use crate::limits::NODE_TEXT_CHARS_MAX;
use crate::model::networks::topology::{NetworkMember, NetworkPeer, NodeTopology};
use crate::model::networks::{
    AddressBlock, COLLISION_ATTRIBUTE, NetworkRange, NetworkSettings, SUPPORT_ATTRIBUTE, Tunnel,
};
use crate::model::nodes::node::NodeSpec;
use crate::model::time::{Millis, Timestamp};
use crate::network::dns::Dns;
use crate::rpc::{self, v1};

/// How long a node whose data path did not start takes no members.
pub(super) const FAILURE_HOLD: Millis = Millis::from_secs(300);

/// Tells the scheduler whether this node takes members.
pub(super) fn set_support(
    spec: &watch::Sender<NodeSpec>,
    handle: &ClusterNetwork,
    support: Result<Backend, &str>,
) {
    let engine_problem = *handle.engine_problem.borrow();
    let mut value = match engine_problem.map_or(support, Err) {
        Ok(Backend::Kernel) => "kernel".to_owned(),
        Ok(Backend::Userspace) => "userspace".to_owned(),
        Err(why) => format!("no: {}", why.replace(char::is_control, " ")),
    };
    value.truncate(value.floor_char_boundary(NODE_TEXT_CHARS_MAX));
    spec.send_if_modified(|spec| {
        spec.attributes.insert(SUPPORT_ATTRIBUTE.to_owned(), value.clone()) != Some(value)
    });
}

pub(super) fn set_attribute(spec: &watch::Sender<NodeSpec>, name: &str, why: Option<&str>) {
    spec.send_if_modified(|spec| match why {
        Some(why) => {
            let mut value = why.replace(char::is_control, " ");
            value.truncate(value.floor_char_boundary(NODE_TEXT_CHARS_MAX));
            spec.attributes.insert(name.to_owned(), value.clone()) != Some(value)
        }
        None => spec.attributes.remove(name).is_some(),
    });
}

/// Runs the tunnel of an agent that has stopped. None if its key was discarded.
pub(crate) fn open_saved_tunnel(dir: &Path, port: u16) -> io::Result<Option<DetachedTunnel>> {
    let Some((keys, topology)) = saved::load(&dir.join(saved::FILE)) else { return Ok(None) };
    let Some(block) = topology.own.block else { return Ok(None) };
    let config = orch_overlay::Config {
        range: topology.own.range.net(),
        block: block.net(),
        port,
        key: keys.private(),
        backend: Backend::Userspace,
    };
    DetachedTunnel::open(&config, &data_path_topology(&topology)).map(Some)
}

/// Who may reach whom.
fn data_path_topology(topology: &NodeTopology) -> Topology {
    let to_peer = |block: AddressBlock, peer: &NetworkPeer| Peer {
        key: peer.tunnel.key,
        next_key: peer.tunnel.next_key,
        endpoint: SocketAddr::new(peer.host, peer.tunnel.port),
        block: block.net(),
    };
    let peers = topology.peers().into_iter().map(|(block, peer)| to_peer(block, peer));
    let ready_jobs = topology.ready_jobs();
    let mut networks = Vec::new();
    for contents in topology.networks.values() {
        let addresses = |keep: fn(&NetworkMember) -> bool| -> BTreeSet<Ipv4Addr> {
            contents.members.iter().filter(|(_, one)| keep(one)).map(|(at, _)| *at).collect()
        };
        networks.push(Network {
            members: addresses(|one| !one.is_caller),
            callers: addresses(|one| one.is_caller),
            services: contents.service_targets(&ready_jobs),
        });
        let members = addresses(|one| one.exposed);
        if !members.is_empty() {
            let proxies = contents.peers.iter().filter(|(_, peer)| peer.proxy);
            networks.push(Network {
                members,
                callers: proxies.map(|(block, _)| block.node_address()).collect(),
                services: BTreeMap::new(),
            });
        }
    }
    let lost = topology
        .lost
        .iter()
        .map(|(block, last)| (block.net(), last.as_ref().map(|peer| to_peer(*block, peer))));
    Topology { peers: peers.collect(), networks, lost: lost.collect() }
}

/// What does not change while the agent runs.
pub(super) struct NodeParts {
    pub(super) settings: NetworkSettings,
    pub(super) backend: Backend,
    pub(super) file: PathBuf,
    pub(super) clock: SharedClock,
    pub(super) spec: watch::Sender<NodeSpec>,
    pub(super) dns: Option<Dns>,
    pub(super) handle: ClusterNetwork,
    /// What to announce; none until the data path works, so that no peer waits for this node.
    pub(super) tunnel: watch::Sender<Option<Tunnel>>,
}

impl NodeParts {
    fn set_problem(&self, why: Option<&str>) {
        set_support(&self.spec, &self.handle, why.map_or(Ok(self.backend), Err));
    }
}

/// The node's keys, topology and data path.
pub(super) struct NodeNetwork {
    parts: NodeParts,
    keys: Option<NodeKeys>,
    /// The keys of a revoked node are not used again.
    is_revoked: bool,
    /// None until it was loaded or received.
    pub(super) topology: Option<Arc<NodeTopology>>,
    overlay: Option<Arc<Overlay>>,
    /// Whether the host may have devices and rules of this agent.
    is_installed: bool,
    /// The topology is not applied and saved yet.
    is_dirty: bool,
    /// The last start that failed.
    failed: Option<(Timestamp, NetworkRange)>,
    last_error: Option<String>,
}

impl NodeNetwork {
    pub(super) fn load(parts: NodeParts) -> Self {
        let (keys, topology) = saved::load(&parts.file).unzip();
        Self {
            is_installed: parts.file.exists(),
            parts,
            keys,
            is_revoked: false,
            topology: topology.map(Arc::new),
            overlay: None,
            is_dirty: true,
            failed: None,
            last_error: None,
        }
    }

    /// Whether [`Self::maintain`] has anything to do.
    pub(super) fn is_used(&self) -> bool {
        self.is_installed || self.failed.is_some()
    }

    /// Keeps members off a node without a data path while the range collides with a route. A node
    /// that has one only reports it. `range` counts until there is a topology.
    pub(super) fn check_range(&self, range: Option<NetworkRange>) -> io::Result<()> {
        let range = self.topology.as_ref().map(|known| known.own.range).or(range);
        let checked = range.map_or(Ok(()), |range| orch_overlay::check_range(range.net()));
        let why = checked.as_ref().err().map(ToString::to_string);
        let collision = if self.overlay.is_some() { why.as_deref() } else { None };
        set_attribute(&self.parts.spec, COLLISION_ATTRIBUTE, collision);
        if !self.is_used() {
            self.parts.set_problem(why.as_deref());
        } else if self.overlay.is_some() {
            // The engine may have changed.
            self.parts.set_problem(None);
        }
        checked
    }

    /// Makes a revoked node that joins again announce a new key, also after a restart.
    pub(super) fn discard_keys(&mut self) -> io::Result<()> {
        self.is_revoked = true;
        self.parts.tunnel.send_replace(None);
        // An empty file still shows the next process that there are devices.
        std::fs::File::options().write(true).truncate(true).open(&self.parts.file).map(drop)
    }

    /// Succeeds once the update is in effect, and would be after a restart.
    pub(super) fn update(&mut self, update: &v1::NetworkUpdate) -> io::Result<()> {
        let mut topology = self.topology.as_deref().cloned().unwrap_or_default();
        topology.own = rpc::unpack(&update.own).map_err(io::Error::other)?;
        topology.set_lost(update.lost_blocks.iter().copied().map(AddressBlock));
        for delta in &update.deltas {
            if !topology.apply(rpc::unpack(delta).map_err(io::Error::other)?) {
                return Err(io::Error::other("digest mismatch in an update"));
            }
        }
        if std::mem::take(&mut self.is_revoked) {
            self.keys = None;
        }
        let has_block = topology.own.block.is_some();
        (self.topology, self.is_dirty) = (Some(Arc::new(topology)), true);
        self.maintain()?;
        if !has_block {
            // The range may be new. A collision shows in the node's attribute.
            let _ = self.check_range(None);
        }
        Ok(())
    }

    /// Retries what has failed, repairs the host, and rotates the key.
    pub(super) fn maintain(&mut self) -> io::Result<()> {
        let Some(topology) = self.topology.clone() else { return Ok(()) };
        self.parts.handle.released.store(topology.own.block.is_none(), Ordering::SeqCst);
        let result = match topology.own.block {
            Some(block) => self.converge(block, &topology),
            None => self.uninstall().and_then(|()| self.expire_failure(topology.own.range)),
        };
        let error = result.as_ref().err().map(ToString::to_string);
        if error != self.last_error
            && let Some(error) = &error
        {
            tracing::warn!("can't configure cluster networks, and will keep trying: {error}");
        }
        self.last_error = error;
        result
    }

    fn converge(&mut self, block: AddressBlock, topology: &Arc<NodeTopology>) -> io::Result<()> {
        let own = topology.own;
        let settings = self.parts.settings;
        let now = self.parts.clock.now();
        let keys = match &self.keys {
            Some(keys) => keys.advanced(settings.rotate_every, own.confirmed_key, now)?,
            None => NodeKeys::generate(now)?,
        };
        let addresses = (own.range.net(), block.net());
        if self.overlay.as_ref().is_some_and(|old| (old.range(), old.block()) != addresses) {
            self.uninstall()?;
        }
        self.is_dirty |= self.keys.as_ref() != Some(&keys);
        let overlay = match self.overlay.clone() {
            Some(overlay) if !self.is_dirty => return overlay.repair(),
            Some(overlay) => {
                overlay.apply(&data_path_topology(topology))?;
                overlay
            }
            None => self.start(block, topology, &keys)?,
        };
        self.parts.dns.iter().for_each(|dns| dns.set_topology(Some(topology.clone())));
        self.parts.handle.path.send_replace(DataPath::Running(overlay.clone(), topology.clone()));
        if let Err(error) = saved::save(&self.parts.file, &keys, topology) {
            // A full disk must not stop repairs.
            return overlay.repair().and(Err(error));
        }
        let tunnel = keys.tunnel(settings.port);
        if self.keys.as_ref().map(|old| old.private().public()) != Some(tunnel.key) {
            overlay.rotate(keys.private())?;
        }
        (self.keys, self.is_dirty) = (Some(keys), false);
        self.parts.tunnel.send_if_modified(|known| known.replace(tunnel) != Some(tunnel));
        Ok(())
    }

    fn start(
        &mut self,
        block: AddressBlock,
        topology: &NodeTopology,
        keys: &NodeKeys,
    ) -> io::Result<Arc<Overlay>> {
        let parts = &self.parts;
        let range = topology.own.range;
        let config = orch_overlay::Config {
            range: range.net(),
            block: block.net(),
            port: parts.settings.port,
            key: keys.private(),
            backend: parts.backend,
        };
        match Overlay::start(config, &data_path_topology(topology)) {
            Ok(overlay) => {
                parts.set_problem(None);
                parts.dns.iter().for_each(|dns| dns.set_service_users(overlay.service_users()));
                (self.is_installed, self.failed, self.keys) = (true, None, Some(keys.clone()));
                Ok(self.overlay.insert(Arc::new(overlay)).clone())
            }
            Err(error) => {
                if !self.is_installed {
                    // Fails if the host's devices are another agent's.
                    let _ = orch_overlay::remove();
                }
                let why = error.to_string();
                parts.set_problem(Some(&why));
                parts.handle.path.send_replace(DataPath::Failed(why));
                self.failed = Some((parts.clock.now(), range));
                Err(error)
            }
        }
    }

    fn expire_failure(&mut self, range: NetworkRange) -> io::Result<()> {
        if let Some((at, tried)) = self.failed
            && (tried != range || self.parts.clock.now().since(at) >= FAILURE_HOLD)
            && orch_overlay::route_collisions(range.net())?.is_empty()
        {
            self.failed = None;
            self.parts.handle.path.send_replace(DataPath::Unused);
            self.parts.set_problem(None);
        }
        Ok(())
    }

    /// Takes a cloned host off the networks until its next update. Peers answer to the last address
    /// that has used a key, so its tunnel would get the traffic of the original.
    pub(super) fn withdraw(&mut self) -> io::Result<()> {
        self.topology = None;
        self.uninstall()
    }

    /// Removes the data path and the file.
    pub(super) fn uninstall(&mut self) -> io::Result<()> {
        if self.overlay.take().is_some() {
            self.parts.handle.path.send_replace(DataPath::Unused);
            self.parts.dns.iter().for_each(|dns| dns.set_topology(None));
        }
        if self.is_installed {
            orch_overlay::remove()?;
            if self.parts.file.exists() {
                std::fs::remove_file(&self.parts.file)?;
            }
            self.is_installed = false;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use orch_overlay::testbed::TestHost;

    use super::*;
    use crate::clock::SystemClock;
    use crate::model::nodes::node::Node;

    #[test]
    fn a_collision_is_reported_without_a_replica_until_the_range_changes() {
        let [host, _peer] = TestHost::pair(Backend::Userspace).expect("namespaces need root");
        let dir = tempfile::tempdir().unwrap();
        let spec = watch::Sender::new(NodeSpec::clone(&Node::example("n1")));
        let mut node = NodeNetwork::load(NodeParts {
            settings: NetworkSettings::default(),
            backend: Backend::Userspace,
            file: dir.path().join(saved::FILE),
            clock: SystemClock::shared(),
            spec: spec.clone(),
            dns: None,
            handle: ClusterNetwork::default(),
            tunnel: watch::Sender::new(None),
        });
        host.namespace.enter(|| node.check_range("10.77.4.0/22".parse().ok())).unwrap_err();
        assert!(spec.borrow().network_support().unwrap_err().contains("10.77.0.0/16 dev eth0"));
        host.namespace.enter(|| node.check_range(Some(NetworkRange::default()))).unwrap();
        assert_eq!(spec.borrow().network_support(), Ok("userspace"));

        let mut own = NodeTopology::default().own;
        own.range = "10.77.4.0/22".parse().unwrap();
        let update =
            v1::NetworkUpdate { own: rpc::pack(&own).unwrap().into(), ..Default::default() };
        assert!(!node.parts.handle.is_released());
        host.namespace.enter(|| node.update(&update)).unwrap();
        assert!(spec.borrow().network_support().is_err() && node.parts.handle.is_released());
    }
}
