//! What a node knows of its cluster networks, and the differences that keep it up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{AddressBlock, NetworkId, NetworkRange, Tunnel, TunnelKey, host_name};
use crate::name::{AllocId, JobId, NodeName};

/// The members that share the traffic of an absent replica. Without a limit, the rules of each
/// container would grow with the square of a job's replicas. Internal.
const SUBSTITUTES_MAX: usize = 16;

/// An allocation with an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkMember {
    pub alloc: AllocId,
    pub job: JobId,
    pub index: u32,
    /// The member's further names, in lower case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Whether it receives traffic.
    pub ready: bool,
    /// Whether it receives traffic only while its job has no ready member: it is not ready yet, and
    /// its health check may need the others, or it was ready until its node was lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fallback: bool,
    /// Whether proxies may connect to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exposed: bool,
    /// Whether the member only connects to members, and has no name: it is admitted by `allow`, or
    /// is the container of a command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_caller: bool,
}

/// A service address, which leads to the ready members of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkService {
    pub job: JobId,
    /// The names that resolve to the service address, in lower case, in place of all members.
    /// Without any names, the address only serves the programs that have learned it earlier.
    pub names: Vec<String>,
    /// Whether the job is a single service, whose replica resolves `names` to its own address,
    /// since it may listen on them.
    pub is_single: bool,
    /// The replica that the address prefers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
    /// The names that resolve to the address in place of that replica, except for the job's own
    /// members. They are not in `names`, of which release 0.4.0 gives one address for each job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replica_names: Vec<String>,
}

/// A node on a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkPeer {
    pub node: NodeName,
    /// The address of its host.
    pub host: IpAddr,
    pub tunnel: Tunnel,
    /// Whether its host runs a proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
    /// Whether it answers tests of forwarding.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub probe: bool,
    /// The node that it reports as unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub misses: Option<NodeName>,
}

/// The contents of one network, which are the same for all its nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkContents {
    /// The digest that identifies these contents, also to another leader; 0 if they are empty.
    pub digest: u64,
    pub members: BTreeMap<Ipv4Addr, Arc<NetworkMember>>,
    pub peers: BTreeMap<AddressBlock, Arc<NetworkPeer>>,
    pub services: BTreeMap<Ipv4Addr, Arc<NetworkService>>,
}

impl NetworkContents {
    /// The members that each service address leads to. `ready_jobs` are those of all networks,
    /// since a container uses the members of all its networks.
    pub fn service_targets(
        &self,
        ready_jobs: &BTreeSet<&JobId>,
    ) -> BTreeMap<Ipv4Addr, BTreeSet<Ipv4Addr>> {
        let mut of_job = BTreeMap::<&JobId, Vec<Ipv4Addr>>::new();
        let mut of_replica = BTreeMap::<(&JobId, u32), BTreeSet<Ipv4Addr>>::new();
        for (address, one) in &self.members {
            if one.ready || (one.is_fallback && !ready_jobs.contains(&one.job)) {
                of_job.entry(&one.job).or_default().push(*address);
                of_replica.entry((&one.job, one.index)).or_default().insert(*address);
            }
        }
        let mut targets = BTreeMap::new();
        for (address, service) in &self.services {
            let all = of_job.get(&service.job).map(Vec::as_slice).unwrap_or_default();
            let members: BTreeSet<Ipv4Addr> = match service.replica {
                None => all.iter().copied().collect(),
                Some(index) => of_replica.remove(&(&service.job, index)).unwrap_or_else(|| {
                    let steps = 0..all.len().min(SUBSTITUTES_MAX);
                    steps.map(|step| all[(index as usize + step) % all.len()]).collect()
                }),
            };
            targets.insert(*address, members);
        }
        targets
    }
}

/// A change of one network. A row without a value is removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkDelta {
    pub network: NetworkId,
    /// The digest that it applies to; 0: it replaces the contents.
    pub from: u64,
    /// The digest afterwards; 0: the node is no longer on the network.
    pub to: u64,
    pub members: Vec<(Ipv4Addr, Option<Arc<NetworkMember>>)>,
    pub peers: Vec<(AddressBlock, Option<Arc<NetworkPeer>>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<(Ipv4Addr, Option<Arc<NetworkService>>)>,
}

fn changed_rows<K: Ord + Copy, V: Clone + PartialEq>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let removed = old.keys().filter(|key| !new.contains_key(*key)).map(|key| (*key, None));
    let changed = new.iter().filter(|(key, value)| old.get(*key) != Some(*value));
    removed.chain(changed.map(|(key, value)| (*key, Some(value.clone())))).collect()
}

fn put_rows<K: Ord, V>(map: &mut BTreeMap<K, V>, rows: Vec<(K, Option<V>)>) {
    for (key, value) in rows {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

impl NetworkDelta {
    pub fn between(network: &NetworkId, old: &NetworkContents, new: &NetworkContents) -> Self {
        Self {
            network: network.clone(),
            from: old.digest,
            to: new.digest,
            members: changed_rows(&old.members, &new.members),
            peers: changed_rows(&old.peers, &new.peers),
            services: changed_rows(&old.services, &new.services),
        }
    }

    /// A change that replaces whatever a node has of the network.
    pub fn whole(network: &NetworkId, contents: &NetworkContents) -> Self {
        Self::between(network, &NetworkContents::default(), contents)
    }
}

/// The part of an update that is about the receiving node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddressing {
    pub range: NetworkRange,
    /// The node's block of addresses; none while it needs none.
    pub block: Option<AddressBlock>,
    /// The node's next key, once all its peers have applied it.
    pub confirmed_key: Option<TunnelKey>,
}

/// The first message of an agent's stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkHello {
    pub node: NodeName,
    pub agent_id: u64,
    /// The newest term in which it has received an update.
    pub term: u64,
    /// The digests of the networks that it has.
    pub known: Vec<(NetworkId, u64)>,
}

/// The cluster networks and the addressing that one node has received.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeTopology {
    pub own: NodeAddressing,
    pub networks: BTreeMap<NetworkId, Arc<NetworkContents>>,
    /// The blocks of the nodes that are lost and not revoked, each with its last row as a peer.
    pub lost: BTreeMap<AddressBlock, Option<NetworkPeer>>,
}

impl NodeTopology {
    /// Applies a change; false, and nothing is changed, if it was made for other contents.
    #[must_use]
    pub fn apply(&mut self, delta: NetworkDelta) -> bool {
        let known = self.networks.get(&delta.network).map(|contents| contents.digest);
        if delta.from != 0 && known != Some(delta.from) {
            return false;
        }
        let removed = self.networks.remove(&delta.network);
        let old = if delta.from == 0 { None } else { removed };
        if delta.to != 0 {
            let mut contents = Arc::unwrap_or_clone(old.unwrap_or_default());
            contents.digest = delta.to;
            put_rows(&mut contents.members, delta.members);
            put_rows(&mut contents.peers, delta.peers);
            put_rows(&mut contents.services, delta.services);
            self.networks.insert(delta.network, Arc::new(contents));
        }
        true
    }

    /// Must come before the changes of the same update, which may remove these peers.
    pub fn set_lost(&mut self, blocks: impl Iterator<Item = AddressBlock>) {
        let peers = self.peers();
        let last = |block: AddressBlock| {
            peers.get(&block).copied().or_else(|| self.lost.get(&block)?.as_ref()).cloned()
        };
        self.lost = blocks.map(|block| (block, last(block))).collect();
    }

    /// The digest of each network, for [`NetworkHello::known`].
    pub fn digests(&self) -> Vec<(NetworkId, u64)> {
        self.networks.iter().map(|(id, contents)| (id.clone(), contents.digest)).collect()
    }

    /// The other nodes that it shares a network with.
    pub fn peers(&self) -> BTreeMap<AddressBlock, &NetworkPeer> {
        let all = self.networks.values().flat_map(|contents| &contents.peers);
        let others = all.filter(|(block, _)| Some(**block) != self.own.block);
        others.map(|(block, peer)| (*block, &**peer)).collect()
    }

    /// Whether an address is this allocation's, and its node's key is published.
    pub fn routes(&self, address: Ipv4Addr, alloc: AllocId) -> bool {
        self.networks.values().any(|contents| {
            contents.members.get(&address).is_some_and(|member| member.alloc == alloc)
                && contents.peers.contains_key(&AddressBlock::of(address))
        })
    }

    /// The blocks with a ready member, to which traffic goes.
    pub fn serving_blocks(&self) -> BTreeSet<AddressBlock> {
        let all = self.networks.values().flat_map(|contents| &contents.members);
        all.filter(|(_, one)| one.ready).map(|(address, _)| AddressBlock::of(*address)).collect()
    }

    /// The jobs with a ready member.
    pub fn ready_jobs(&self) -> BTreeSet<&JobId> {
        let all = self.networks.values().flat_map(|contents| contents.members.values());
        all.filter(|one| one.ready).map(|one| &one.job).collect()
    }

    /// The full name of an address, for the allocation at `from`.
    pub fn name_of(&self, from: Ipv4Addr, address: Ipv4Addr) -> Option<String> {
        let mut visible = self.networks.values().filter(|one| one.members.contains_key(&from));
        visible.find_map(|contents| {
            if let Some(service) = contents.services.get(&address) {
                return Some(format!("{}.{}.orch", service.job.name, service.job.project));
            }
            let one = contents.members.get(&address).filter(|one| !one.is_caller)?;
            Some(format!("{}.{}.orch", host_name(&one.job.name, one.alloc), one.job.project))
        })
    }

    /// The addresses of a name for the allocation at `from`: `db`, an alias, `0.db`, `a17.db` or
    /// `db-a17`, each also followed by `.PROJECT.orch`. None if its networks don't have the name.
    /// `with_services`: whether it can use service addresses.
    pub fn resolve(
        &self,
        from: Ipv4Addr,
        name: &str,
        with_services: bool,
    ) -> Option<Vec<Ipv4Addr>> {
        let (name, project) = match name.strip_suffix(".orch").and_then(|n| n.rsplit_once('.')) {
            Some((name, project)) => (name, Some(project)),
            None => (name, None),
        };
        let visible = self.networks.iter().filter(|(id, contents)| {
            contents.members.get(&from).is_some_and(|own| {
                id.project.as_str() == project.unwrap_or(own.job.project.as_str())
            })
        });
        let members = || {
            let all = visible.clone().flat_map(|(_, contents)| &contents.members);
            all.filter(|(_, one)| !one.is_caller).map(|(address, one)| (*address, &**one))
        };
        let named = |name: &str| -> BTreeMap<Ipv4Addr, &NetworkMember> {
            members()
                .filter(|(_, one)| {
                    one.job.name.as_str() == name || one.aliases.iter().any(|alias| alias == name)
                })
                .collect()
        };
        // By job, and by replica if an address stands for only one.
        let mut stable = BTreeMap::new();
        if with_services {
            for (_, contents) in visible.clone() {
                for (address, service) in &contents.services {
                    let own = &contents.members[&from];
                    // The container of a command has its job's ID, but is no replica.
                    let is_own = own.job == service.job && !own.is_caller;
                    if service.names.iter().any(|known| known == name) {
                        let address = if is_own && service.is_single { from } else { *address };
                        stable.insert((&service.job, None), address);
                    } else if !is_own && service.replica_names.iter().any(|known| known == name) {
                        stable.insert((&service.job, service.replica), *address);
                    }
                }
            }
        }
        let all = named(name);
        if !all.is_empty() || !stable.is_empty() {
            let mut ready_jobs: BTreeSet<&JobId> =
                all.values().filter(|one| one.ready).map(|one| &one.job).collect();
            // A replica may need all its peers to become ready.
            if let Some(own) = all.get(&from)
                && !own.ready
            {
                ready_jobs.remove(&own.job);
            }
            let others = all.iter().filter(|(_, one)| {
                (one.ready || (one.is_fallback && !ready_jobs.contains(&one.job)))
                    && !stable.contains_key(&(&one.job, None))
                    && !stable.contains_key(&(&one.job, Some(one.index)))
            });
            return Some(others.map(|(at, _)| *at).chain(stable.values().copied()).collect());
        }
        // Swarm's name for the replicas of a service.
        if let Some(tasks) = name.strip_prefix("tasks.").map(named)
            && !tasks.is_empty()
        {
            return Some(tasks.iter().filter(|(_, one)| one.ready).map(|(at, _)| *at).collect());
        }
        if let Some(alloc) = name.rsplit_once('-').and_then(|(_, id)| id.parse::<AllocId>().ok())
            && let Some((address, one)) = members().find(|(_, one)| one.alloc == alloc)
            && host_name(&one.job.name, alloc) == name
        {
            return Some(vec![address]);
        }
        // Also while it is not ready: replicas of a database find each other to become ready.
        let (replica, name) = name.split_once('.')?;
        let index = replica.parse::<u32>().ok();
        let alloc = replica.parse::<AllocId>().ok();
        let (address, _) = named(name)
            .into_iter()
            .filter(|(_, one)| Some(one.index) == index || Some(one.alloc) == alloc)
            .max_by_key(|(_, one)| (one.ready, one.alloc))?;
        Some(vec![address])
    }
}

/// The result of testing the path to one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathResult {
    pub to: NodeName,
    /// The round-trip time in microseconds; none without a response.
    pub round_trip_micros: Option<u64>,
    /// What is wrong, and the likely cause.
    pub problem: Option<String>,
}
