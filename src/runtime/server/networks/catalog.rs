//! Derives the members and nodes of each network from the state, again only for changed jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::service_addresses;
use crate::endpoints::convert::add_affected;
use crate::model::jobs::allocation::AllocStatus;
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::networks::topology::{
    NetworkContents, NetworkMember, NetworkPeer, NetworkService,
};
use crate::model::networks::{
    AddressBlock, EndpointMode, NetworkId, PROXY_ATTRIBUTE, VIP_ATTRIBUTE,
};
use crate::model::nodes::node::NodeState;
use crate::state::State;

/// What the allocations of one job add to one network.
#[derive(Debug, Default, PartialEq)]
struct JobMembers {
    members: Vec<(Ipv4Addr, Arc<NetworkMember>)>,
    allow: BTreeSet<JobId>,
    services: Vec<(Ipv4Addr, Arc<NetworkService>)>,
}

/// One network.
#[derive(Debug, Default)]
pub struct NetworkLayout {
    /// Without a digest.
    pub contents: NetworkContents,
    /// The jobs that any member admits.
    pub allow: BTreeSet<JobId>,
    /// The blocks of its nodes, also of those that are no peers for lack of a key.
    pub blocks: BTreeSet<AddressBlock>,
}

/// What a step of the catalog has changed.
#[derive(Debug, Default)]
pub(super) struct CatalogChanges {
    pub(super) networks: BTreeSet<NetworkId>,
    pub(super) jobs: BTreeSet<JobId>,
    pub(super) peers: BTreeSet<AddressBlock>,
    pub(super) proxies: bool,
}

/// All cluster networks.
#[derive(Debug, Default)]
pub struct NetworkCatalog {
    last_event: Option<u64>,
    jobs: BTreeMap<JobId, BTreeMap<NetworkId, JobMembers>>,
    networks: BTreeMap<NetworkId, BTreeSet<JobId>>,
    peers: BTreeMap<AddressBlock, Arc<NetworkPeer>>,
    proxies: BTreeSet<AddressBlock>,
    /// For each job with `auth.forward`, the jobs that proxies ask for it.
    auth_jobs: BTreeMap<JobId, BTreeSet<JobId>>,
    /// The service addresses that `jobs` has; their changes have no events.
    services: imbl::OrdMap<(JobId, u32), Ipv4Addr>,
    /// The commands that `jobs` has; their changes have no events either.
    commands: BTreeMap<JobId, Vec<(AllocId, Ipv4Addr)>>,
    /// The numbers of the service addresses that each job's members lack.
    pub(super) without_address: BTreeMap<JobId, BTreeSet<u32>>,
}

/// Whether a node needs the networks that have exposed members.
pub(super) fn hosts_proxy(state: &State, node: &NodeName) -> bool {
    state.node(node).is_some_and(|node| {
        node.state == NodeState::Ready
            && node.attributes.contains_key(PROXY_ATTRIBUTE)
            && node.network_support().is_ok()
    })
}

fn job_members(state: &State, id: &JobId, is_auth_job: bool) -> BTreeMap<NetworkId, JobMembers> {
    let mut networks = BTreeMap::<NetworkId, JobMembers>::new();
    let Some(job) = state.job(id) else { return networks };
    let running = state.running_spec(job);
    // If only their agent has stopped, they still answer.
    let has_ready = state.endpoints(id, job).next().is_some();
    let lost = if has_ready { Vec::new() } else { state.lost_endpoints(id, job) };
    let lost_ids: BTreeSet<AllocId> = lost.iter().map(|alloc| alloc.id).collect();
    for alloc in state.live_of(id).chain(lost.into_iter().filter(|alloc| alloc.ended())) {
        let Some(address) = alloc.grant.address else { continue };
        if state.is_of_original(alloc) {
            continue;
        }
        let Some(spec) = state.spec_of(alloc) else { continue };
        let Some(task) = spec.cluster_task() else { continue };
        let ready = state.serves(job, alloc) && !alloc.has_exited();
        let is_starting = spec.is_compose()
            && alloc.is_active()
            && alloc.status == AllocStatus::Running
            && !alloc.ready
            && alloc.disconnected_at.is_none()
            && !state.was_never_promoted(job, alloc);
        let exposed = spec.ports().any(|port| {
            (is_auth_job || running.expose.contains_key(&port.name)) && spec.is_cluster_port(port)
        });
        for (name, network) in task.cluster_networks() {
            let member = NetworkMember {
                alloc: alloc.id,
                job: id.clone(),
                index: alloc.index,
                aliases: network.aliases.iter().map(|alias| alias.to_ascii_lowercase()).collect(),
                ready,
                is_fallback: is_starting || lost_ids.contains(&alloc.id),
                exposed,
                is_caller: false,
            };
            let key = NetworkId { project: id.project.clone(), name: name.clone() };
            let entry = networks.entry(key).or_default();
            entry.members.push((address, Arc::new(member)));
            entry.allow.extend(network.allow.iter().cloned());
        }
    }
    let spec = running;
    if !job.stopped
        && let Some(task) = spec.cluster_task()
    {
        let is_single = spec.is_single_service();
        let is_shared = is_single || spec.endpoint_mode == Some(EndpointMode::Vip);
        let is_per_replica = spec.has_replica_addresses();
        let replicas = state.running_replicas(job);
        let active: BTreeSet<u32> =
            state.live_of(id).filter(|alloc| alloc.is_active()).map(|alloc| alloc.index).collect();
        // Programs that have learned an address depend on it, whatever the job is scaled to.
        let addresses = state.networks().services().range((id.clone(), 0)..=(id.clone(), u32::MAX));
        for ((_, number), address) in addresses {
            let has_replica = *number < replicas || active.contains(number);
            for (name, network) in task.cluster_networks() {
                let aliases = network.aliases.iter().map(|alias| alias.to_ascii_lowercase());
                let names = aliases.chain([id.name.to_string()]);
                let mut service = NetworkService {
                    job: id.clone(),
                    names: Vec::new(),
                    is_single,
                    replica: is_per_replica.then_some(*number),
                    replica_names: Vec::new(),
                };
                if is_shared && *number == 0 {
                    service.names.extend(names);
                } else if !is_shared && is_per_replica && has_replica {
                    service.replica_names.extend(names);
                }
                let key = NetworkId { project: id.project.clone(), name: name.clone() };
                networks.entry(key).or_default().services.push((*address, Arc::new(service)));
            }
        }
    }
    networks
}

/// Adds the container of a command to the networks of its job. As a caller, it has no name and
/// gets no connections.
fn add_command(
    networks: &mut BTreeMap<NetworkId, JobMembers>,
    state: &State,
    job: &JobId,
    (id, address): (AllocId, Ipv4Addr),
) {
    let Some(task) = state.job(job).and_then(|job| job.spec().cluster_task()) else { return };
    let member = Arc::new(NetworkMember {
        alloc: id,
        job: job.clone(),
        index: 0,
        aliases: Vec::new(),
        ready: false,
        is_fallback: false,
        exposed: false,
        is_caller: true,
    });
    for (name, _) in task.cluster_networks() {
        let key = NetworkId { project: job.project.clone(), name: name.clone() };
        networks.entry(key).or_default().members.push((address, member.clone()));
    }
}

impl NetworkCatalog {
    pub fn of(state: &State) -> Self {
        let mut catalog = Self::default();
        catalog.advance(state);
        catalog
    }

    /// The networks, by project and name.
    pub fn ids(&self) -> impl Iterator<Item = &NetworkId> {
        let has_members = |id: &NetworkId, job| {
            self.jobs.get(job).and_then(|of| of.get(id)).is_some_and(|of| !of.members.is_empty())
        };
        let used = self.networks.iter();
        used.filter(move |(id, jobs)| jobs.iter().any(|job| has_members(id, job))).map(|row| row.0)
    }

    /// Empty for a network without members.
    pub fn layout(&self, id: &NetworkId) -> NetworkLayout {
        let NetworkLayout { mut contents, mut allow, mut blocks } = NetworkLayout::default();
        let jobs = self.networks.get(id).into_iter().flatten();
        for part in jobs.filter_map(|job| self.jobs.get(job)?.get(id)) {
            contents.members.extend(part.members.iter().cloned());
            contents.services.extend(part.services.iter().cloned());
            allow.extend(part.allow.iter().cloned());
        }
        let admitted = allow.iter().filter_map(|job| self.jobs.get(job)).flat_map(BTreeMap::values);
        for (address, member) in admitted.flat_map(|part| &part.members) {
            contents.members.entry(*address).or_insert_with(|| {
                Arc::new(NetworkMember {
                    aliases: Vec::new(),
                    ready: false,
                    is_fallback: false,
                    exposed: false,
                    is_caller: true,
                    ..(**member).clone()
                })
            });
        }
        blocks.extend(contents.members.keys().copied().map(AddressBlock::of));
        if contents.members.values().any(|member| member.exposed) {
            blocks.extend(self.proxies.iter().copied());
        }
        contents.peers =
            blocks.iter().filter_map(|at| Some((*at, self.peers.get(at)?.clone()))).collect();
        NetworkLayout { contents, allow, blocks }
    }

    pub(super) fn peer(&self, block: AddressBlock) -> Option<&Arc<NetworkPeer>> {
        self.peers.get(&block)
    }

    pub(super) fn advance(&mut self, state: &State) -> CatalogChanges {
        let mut changes = CatalogChanges::default();
        let mut affected = self.affected_jobs(state);
        self.update_auth_jobs(state, &mut affected);
        self.update_commands(state, &mut affected);
        let old = &self.services;
        let new = state.networks().services();
        if !old.ptr_eq(new) {
            let all = old.keys().chain(new.keys());
            let changed = all.filter(|key| old.get(*key) != new.get(*key));
            affected.extend(changed.map(|(job, _)| job.clone()));
            self.services = new.clone();
        }
        for id in affected {
            let is_auth_job = self.auth_jobs.values().any(|asked| asked.contains(&id));
            let old = self.jobs.remove(&id).unwrap_or_default();
            let mut new = job_members(state, &id, is_auth_job);
            for command in self.commands.get(&id).into_iter().flatten() {
                add_command(&mut new, state, &id, *command);
            }
            if old != new {
                for network in old.keys().filter(|key| !new.contains_key(*key)) {
                    self.networks.entry(network.clone()).or_default().remove(&id);
                }
                for network in new.keys() {
                    self.networks.entry(network.clone()).or_default().insert(id.clone());
                }
                changes.networks.extend(old.keys().chain(new.keys()).cloned());
                changes.jobs.insert(id.clone());
            }
            let missing = service_addresses::missing(state, &id);
            if missing.is_empty() {
                self.without_address.remove(&id);
            } else {
                self.without_address.insert(id.clone(), missing);
            }
            if !new.is_empty() {
                self.jobs.insert(id, new);
            }
        }
        self.networks.retain(|_, jobs| !jobs.is_empty());
        self.last_event = (!state.networks().hosts().is_empty()).then(|| state.last_event());
        self.update_peers(state, &mut changes);
        changes
    }

    fn affected_jobs(&self, state: &State) -> BTreeSet<JobId> {
        let hosts = state.networks().hosts();
        let mut jobs = BTreeSet::new();
        let since = if hosts.is_empty() { None } else { self.last_event };
        let events = since.and_then(|since| state.events_after(since).ok());
        let is_complete = events.is_some_and(|events| {
            events.iter().all(|record| add_affected(state, &record.event, &mut jobs))
        });
        if !is_complete {
            let leases = hosts.values().flat_map(|host| host.leases.values());
            jobs.extend(leases.filter_map(|id| Some(state.alloc(*id)?.job.clone())));
            jobs.extend(self.jobs.keys().chain(self.auth_jobs.keys()).cloned());
            if !hosts.is_empty() {
                jobs.extend(self.services.keys().map(|(job, _)| job.clone()));
                let exposing =
                    state.jobs().filter(|(_, job)| !state.running_spec(job).expose.is_empty());
                jobs.extend(exposing.map(|(id, _)| id.clone()));
            }
        }
        jobs
    }

    /// Also adds the jobs to `affected` that proxies begin or cease to ask.
    fn update_auth_jobs(&mut self, state: &State, affected: &mut BTreeSet<JobId>) {
        let mut changed = Vec::new();
        for id in affected.iter() {
            let spec = state.job(id).map(|job| state.running_spec(job));
            let routes = spec.into_iter().flat_map(|spec| spec.expose.values());
            let new: BTreeSet<JobId> = routes.filter_map(|route| route.rules.auth_job()).collect();
            let old = self.auth_jobs.remove(id).unwrap_or_default();
            changed.extend(old.symmetric_difference(&new).cloned());
            if !new.is_empty() {
                self.auth_jobs.insert(id.clone(), new);
            }
        }
        affected.extend(changed);
    }

    /// Also adds the jobs to `affected` that have or had a command.
    fn update_commands(&mut self, state: &State, affected: &mut BTreeSet<JobId>) {
        affected.extend(std::mem::take(&mut self.commands).into_keys());
        for host in state.networks().hosts().values() {
            for (id, job) in &host.commands {
                let leased = host.address_of(*id).map(|address| (*id, address));
                self.commands.entry(job.clone()).or_default().extend(leased);
                affected.insert(job.clone());
            }
        }
    }

    fn update_peers(&mut self, state: &State, changes: &mut CatalogChanges) {
        let mut old = std::mem::take(&mut self.peers);
        let mut proxies = BTreeSet::new();
        for (name, row) in state.networks().hosts() {
            let proxy = hosts_proxy(state, name);
            proxies.extend(proxy.then_some(row.block));
            let host = state.node(name).and_then(|node| node.advertised_address().parse().ok());
            let Some((host, tunnel)) = host.zip(state.tunnel(name)) else { continue };
            let probe =
                state.node(name).is_some_and(|node| node.attributes.contains_key(VIP_ATTRIBUTE));
            let misses = state.node(name).and_then(|node| node.unreachable_peer());
            let peer = NetworkPeer { node: name.clone(), host, tunnel, proxy, probe, misses };
            let same = old.remove(&row.block).filter(|old| **old == peer);
            changes.peers.extend(same.is_none().then_some(row.block));
            self.peers.insert(row.block, same.unwrap_or_else(|| Arc::new(peer)));
        }
        changes.peers.extend(old.into_keys());
        changes.proxies = proxies != self.proxies;
        self.proxies = proxies;
    }
}
