//! The copy of all services with their endpoints. Clones share it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use prost::Message as _;
use tokio::sync::Notify;

use crate::disk::replace;
use crate::limits::SERVICES_FILE_BYTES_MAX;
use crate::model::name::PortName;
use crate::model::proxies::expose::ExposeSpec;
use crate::rpc;
use crate::rpc::v1;

/// A copy that was saved in another format is used, but fetched again as a whole.
const SAVED_FORMAT: u32 = 4;

/// A service: a job with the replicas that receive traffic.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Service {
    pub ports: Vec<CatalogPort>,
    /// By replica number. Two may have the same one while a new version replaces the old one.
    pub replicas: Vec<ReadyReplica>,
    /// Whether `replicas` are those of lost nodes, since no other is ready. They may be gone.
    pub is_lost: bool,
    /// With `publish_not_ready`: those that receive no traffic. Only for their own DNS names.
    pub not_ready: Vec<ReadyReplica>,
    /// The name of its app in Mesos-DNS, for example `web.shop`; empty if it has none.
    pub legacy_name: String,
    /// How its ports are reached through proxies.
    pub exposed: BTreeMap<PortName, ExposeSpec>,
    /// The canaries' share of the requests through proxies, in thousandths; 0: the same as other
    /// replicas.
    pub canary_share: u16,
    /// Identifies the running check of its deployment; 0: none.
    pub check_round: u64,
    /// The addresses that other projects must not call.
    pub protected: Option<v1::ProtectedAddresses>,
}

/// A port of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogPort {
    /// Its name in the job.
    pub name: String,
    /// Whether it uses UDP instead of TCP.
    pub udp: bool,
}

/// A replica that receives traffic, unless it is in [`Service::not_ready`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadyReplica {
    /// The replica number.
    pub index: u32,
    /// The allocation.
    pub alloc: u64,
    /// The address or host name of its node; empty if it is only reached on cluster networks.
    pub host: String,
    /// For each published port: its index in the service's ports, its port number, and its host if
    /// that differs.
    pub ports: Vec<(usize, u16, Option<String>)>,
    /// Whether it runs a version that is not promoted yet.
    pub canary: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ServiceCatalog {
    pub(crate) cluster_id: u64,
    /// The number of the cluster's last recovery; 0: none.
    pub(crate) recovery: u64,
    /// The last event that is included; 0 if something is missing.
    pub(crate) position: u64,
    /// Host name or address of the leader.
    pub(crate) leader: String,
    /// gRPC addresses of all servers.
    pub(crate) servers: Vec<String>,
    /// By project, then by job.
    services: BTreeMap<String, BTreeMap<String, Arc<Service>>>,
    /// Project and job by their name in Mesos-DNS: several while a job is renamed.
    legacy: BTreeMap<String, BTreeSet<(String, String)>>,
    /// The same by the hyphenated name, if that differs.
    legacy_labels: BTreeMap<String, BTreeSet<(String, String)>>,
    /// The addresses of hosts that are known by name.
    hosts: BTreeMap<String, Vec<IpAddr>>,
    /// The names of nodes that servers have asked this proxy to look up.
    node_names: BTreeSet<String>,
    /// The projects for which each host name and wildcard is kept; with tokens, only one.
    pub(crate) host_owners: BTreeMap<String, BTreeSet<String>>,
}

impl ServiceCatalog {
    pub(crate) fn service(&self, project: &str, job: &str) -> Option<&Arc<Service>> {
        self.services.get(project)?.get(job)
    }

    /// All services, as project, job and service.
    pub(crate) fn all_services(&self) -> impl Iterator<Item = (&str, &str, &Arc<Service>)> {
        self.services.iter().flat_map(|(project, jobs)| {
            jobs.iter().map(move |(job, service)| (project.as_str(), job.as_str(), service))
        })
    }

    pub(crate) fn has_project(&self, project: &str) -> bool {
        self.services.contains_key(project)
    }

    /// Project and job of a Marathon app, by its name in Mesos-DNS; one with replicas, if there is one.
    pub(crate) fn legacy(&self, name: &str) -> Option<&(String, String)> {
        let has_replicas = |(project, job): &&(String, String)| {
            self.service(project, job).is_some_and(|service| !service.replicas.is_empty())
        };
        let owners = self.legacy.get(name).or_else(|| self.legacy_labels.get(name))?;
        owners.iter().find(has_replicas).or_else(|| owners.first())
    }

    /// Whether a name of Mesos-DNS is a group of Marathon's apps: `shop` for `web.shop`.
    pub(crate) fn has_legacy_group(&self, group: &str) -> bool {
        self.legacy
            .keys()
            .any(|name| name.strip_suffix(group).is_some_and(|app| app.ends_with('.')))
    }

    /// Whether any data has been received from a server.
    pub(crate) fn is_populated(&self) -> bool {
        self.cluster_id != 0 || !self.services.is_empty()
    }

    /// The addresses of a host.
    pub(crate) fn addresses(&self, host: &str) -> Vec<IpAddr> {
        match host.parse() {
            Ok(address) => vec![address],
            Err(_) => self.hosts.get(host).cloned().unwrap_or_default(),
        }
    }

    /// Whether this is a host name that was never looked up, successfully or not.
    pub(crate) fn needs_lookup(&self, host: &str) -> bool {
        is_host_name(host) && !self.hosts.contains_key(host)
    }

    /// Whether this is a host name with no known address: it was not looked up yet, or not found.
    pub(crate) fn is_unresolved(&self, host: &str) -> bool {
        is_host_name(host) && self.hosts.get(host).is_none_or(Vec::is_empty)
    }

    fn remove(&mut self, project: &str, job: &str) {
        let Some(jobs) = self.services.get_mut(project) else { return };
        let removed = jobs.remove(job);
        if jobs.is_empty() {
            self.services.remove(project);
        }
        let name = removed.map(|service| service.legacy_name.clone()).unwrap_or_default();
        for (index, name) in
            [(&mut self.legacy_labels, single_label(&name)), (&mut self.legacy, name)]
        {
            if let Some(owners) = index.get_mut(&name) {
                owners.remove(&(project.to_owned(), job.to_owned()));
                if owners.is_empty() {
                    index.remove(&name);
                }
            }
        }
    }

    fn put(&mut self, from: v1::Service) {
        self.remove(&from.project, &from.job);
        if from.gone {
            return;
        }
        let service = Service::from(&from);
        if !service.legacy_name.is_empty() {
            let owner = (from.project.clone(), from.job.clone());
            let label = single_label(&service.legacy_name);
            if label != service.legacy_name {
                self.legacy_labels.entry(label).or_default().insert(owner.clone());
            }
            self.legacy.entry(service.legacy_name.clone()).or_default().insert(owner);
        }
        self.services.entry(from.project).or_default().insert(from.job, Arc::new(service));
    }

    /// The nodes that have a replica with traffic.
    pub(crate) fn nodes(&self) -> BTreeSet<&str> {
        let services = self.services.values().flat_map(BTreeMap::values);
        services
            .flat_map(|service| &service.replicas)
            .map(|replica| replica.host.as_str())
            .filter(|host| !host.is_empty())
            .collect()
    }

    /// The hosts of the servers.
    pub(crate) fn server_hosts(&self) -> impl Iterator<Item = &str> {
        let hosts = self.servers.iter().filter_map(|address| Some(address.rsplit_once(':')?.0));
        hosts.map(|host| host.trim_matches(['[', ']']))
    }

    /// The protected ports of all services.
    pub(crate) fn protected_ports(&self) -> impl Iterator<Item = &v1::ProtectedPort> {
        let all = self.all_services().filter_map(|(_, _, service)| service.protected.as_ref());
        all.flat_map(|of_job| &of_job.ports)
    }

    fn named_hosts(&self) -> BTreeSet<String> {
        let hosts =
            self.nodes().into_iter().chain(self.server_hosts()).chain([self.leader.as_str()]);
        let not_ready = self.all_services().flat_map(|(_, _, service)| &service.not_ready);
        let hosts = hosts.chain(not_ready.map(|replica| replica.host.as_str()));
        let hosts = hosts.chain(self.protected_ports().map(|port| port.host.as_str()));
        let hosts = hosts.chain(self.node_names.iter().map(String::as_str));
        hosts.filter(|host| is_host_name(host)).map(str::to_owned).collect()
    }
}

pub(crate) fn is_host_name(host: &str) -> bool {
    !host.is_empty() && host.parse::<IpAddr>().is_err()
}

/// A name as Mesos-DNS made one label of it (RFC 1123): `web-shop` for `web.shop`.
fn single_label(name: &str) -> String {
    let label = name.replace(['.', '_'], "-");
    label[..label.floor_char_boundary(63)].trim_matches('-').to_owned()
}

impl From<&v1::Service> for Service {
    fn from(from: &v1::Service) -> Self {
        let port = |port: &v1::ServicePort| CatalogPort { name: port.name.clone(), udp: port.udp };
        let published = |port: &v1::ReplicaPort| {
            let host = Some(port.host.clone()).filter(|host| !host.is_empty());
            Some((usize::try_from(port.port).ok()?, u16::try_from(port.number).ok()?, host))
        };
        let replica = |replica: &v1::ServiceReplica| ReadyReplica {
            index: replica.index,
            alloc: replica.alloc,
            host: replica.host.clone(),
            ports: replica.ports.iter().filter_map(published).collect(),
            canary: replica.canary,
        };
        // What a newer server adds can't be read: then proxies leave the service alone.
        let parts = [&from.exposed, &from.restricted].into_iter().filter(|part| !part.is_empty());
        let exposed = parts
            .flat_map(|part| {
                rpc::unpack::<BTreeMap<PortName, ExposeSpec>>(part).unwrap_or_default()
            })
            .collect();
        let legacy_name = crate::model::mesos::marathon::dns_name(&from.marathon_id);
        Self {
            ports: from.ports.iter().map(port).collect(),
            replicas: from.replicas.iter().map(replica).collect(),
            is_lost: from.is_lost,
            not_ready: from.not_ready.iter().map(replica).collect(),
            legacy_name,
            exposed,
            check_round: from.check_round,
            protected: from.protected.clone(),
            canary_share: u16::try_from(from.canary_share).unwrap_or_default(),
        }
    }
}

/// All services, as last received from a server.
#[derive(Debug, Clone, Default)]
pub struct Services {
    known: Arc<RwLock<ServiceCatalog>>,
    /// The parts of a list that is not complete yet.
    parts: Arc<Mutex<Option<ServiceCatalog>>>,
    /// The subscriber to changes, if there is one.
    change_feed: Arc<OnceLock<Arc<ChangeFeed>>>,
    has_lost_servers: Arc<AtomicBool>,
    /// Notified when an exposed service or the address of a name has changed.
    exposed_changed: Arc<Notify>,
    /// Notified when there may be a name without an address.
    pub(crate) new_hosts: Arc<Notify>,
}

/// Services that have changed, as project and job.
#[derive(Debug, Default)]
pub(crate) struct ChangedServices {
    /// Any service may have changed.
    pub(crate) all: bool,
    pub(crate) jobs: BTreeSet<(String, String)>,
}

/// Accumulates changes until the subscriber takes them.
#[derive(Debug, Default)]
pub(crate) struct ChangeFeed {
    changed: Mutex<ChangedServices>,
    wakeup: Notify,
}

impl ChangeFeed {
    fn add(&self, new: ChangedServices) {
        let mut changed = self.changed.lock();
        changed.all |= new.all;
        changed.jobs.extend(new.jobs);
        drop(changed);
        self.wakeup.notify_one();
    }

    /// Waits until something has changed.
    pub(crate) async fn next(&self) -> ChangedServices {
        self.wakeup.notified().await;
        std::mem::take(&mut *self.changed.lock())
    }
}

impl Services {
    /// Whether the copy has data from a server.
    pub fn is_populated(&self) -> bool {
        self.read().is_populated()
    }

    /// Whether no server sends changes at the moment, so that the copy may be outdated.
    pub(crate) fn has_lost_servers(&self) -> bool {
        self.has_lost_servers.load(Relaxed)
    }

    /// Records whether the copy may be outdated.
    pub fn set_lost_servers(&self, is_lost: bool) {
        self.has_lost_servers.store(is_lost, Relaxed);
    }

    /// The last event that the copy includes.
    pub fn position(&self) -> u64 {
        self.read().position
    }

    /// Waits until an exposed service has changed since the last call.
    pub async fn wait_for_exposed_change(&self) {
        self.exposed_changed.notified().await;
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, ServiceCatalog> {
        self.known.read()
    }

    /// Discards the parts of an incomplete list.
    pub(crate) fn discard_partial(&self) {
        *self.parts.lock() = None;
    }

    /// Applies a message from a server. A list replaces everything once its last part has arrived.
    pub fn apply(&self, message: v1::Services) {
        let mut parts = self.parts.lock();
        if message.all {
            *parts = Some(ServiceCatalog::default());
        }
        let position = message.position;
        let cluster_id = message.cluster_id;
        let mut list = parts.take();
        let mut changed = ChangedServices { all: list.is_some(), ..ChangedServices::default() };
        if !changed.all && self.change_feed.get().is_some() {
            let id = |service: &v1::Service| (service.project.clone(), service.job.clone());
            changed.jobs.extend(message.services.iter().map(id));
        }
        let is_exposed = |one: &v1::Service| !one.exposed.is_empty() || !one.restricted.is_empty();
        let affects_proxies = changed.all || message.services.iter().any(is_exposed);
        let mut known = self.known.write();
        // A protected port may show that the address of a name is outdated.
        let mut protected = message.services.iter().filter_map(|one| one.protected.as_ref());
        if !known.node_names.is_empty() && protected.any(|all| !all.ports.is_empty()) {
            changed.all = true;
            self.new_hosts.notify_one();
        }
        // A replica on a named node may have the number of a protected port.
        let mut replicas = message.services.iter().flat_map(|one| &one.replicas);
        if replicas.any(|one| known.node_names.contains(&one.host)) {
            self.new_hosts.notify_one();
        }
        let into = list.as_mut().unwrap_or(&mut *known);
        message.services.into_iter().for_each(|service| into.put(service));
        into.put_hosts(message.hosts);
        if message.more {
            *parts = list;
            return;
        }
        if let Some(mut list) = list {
            list.hosts = std::mem::take(&mut known.hosts);
            list.node_names = std::mem::take(&mut known.node_names);
            *known = list;
        }
        *known = ServiceCatalog {
            position,
            cluster_id,
            recovery: message.recovery,
            leader: message.leader,
            servers: message.servers,
            ..std::mem::take(&mut *known)
        };
        drop(known);
        self.notify(changed);
        if affects_proxies {
            self.exposed_changed.notify_one();
        }
    }

    /// Notifies the proxy of changes.
    fn notify(&self, changed: ChangedServices) {
        if let Some(change_feed) = self.change_feed.get() {
            change_feed.add(changed);
        }
    }

    /// Subscribes to changes from now on. There is only one subscriber, the proxy.
    pub(crate) fn subscribe(&self) -> Arc<ChangeFeed> {
        self.change_feed.get_or_init(Arc::default).clone()
    }

    /// The services behind some of these addresses, each as `PROJECT/JOB`.
    pub fn by_address(&self, wanted: &BTreeSet<SocketAddr>) -> BTreeMap<SocketAddr, String> {
        let mut found = BTreeMap::new();
        if wanted.is_empty() {
            return found;
        }
        let known = self.read();
        for (project, jobs) in &known.services {
            for (job, service) in jobs {
                for replica in &service.replicas {
                    for (_, number, host) in &replica.ports {
                        let host = host.as_ref().unwrap_or(&replica.host);
                        let addresses = known.addresses(host).into_iter();
                        let addresses = addresses.map(|ip| SocketAddr::new(ip, *number));
                        for address in addresses.filter(|address| wanted.contains(address)) {
                            found.insert(address, format!("{project}/{job}"));
                        }
                    }
                }
            }
        }
        found
    }

    /// The number of services.
    pub fn len(&self) -> usize {
        self.read().services.values().map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.read().services.is_empty()
    }

    /// Hosts that are known by name alone.
    pub(crate) fn named_hosts(&self) -> BTreeSet<String> {
        self.read().named_hosts()
    }

    /// Stores the result of a lookup. A name that was not found keeps its earlier addresses.
    pub(crate) fn put_addresses(&self, host: String, found: Vec<IpAddr>) {
        let mut known = self.known.write();
        let addresses = known.hosts.entry(host).or_default();
        if !found.is_empty() && *addresses != found {
            *addresses = found;
            drop(known);
            self.notify(ChangedServices { all: true, ..ChangedServices::default() });
            self.exposed_changed.notify_one();
        }
    }

    /// Replaces the names that are looked up whether or not their nodes have replicas.
    pub(crate) fn set_node_names(&self, names: BTreeSet<String>) {
        let mut known = self.known.write();
        if !names.is_subset(&known.node_names) {
            self.new_hosts.notify_one();
        }
        known.node_names = names;
    }

    /// For those of these names that were looked up: whether they have an address.
    pub fn node_lookups(&self) -> BTreeMap<String, bool> {
        let known = self.read();
        let tried = known.node_names.iter().filter(|name| !known.needs_lookup(name));
        tried.map(|name| (name.clone(), !known.is_unresolved(name))).collect()
    }

    /// Discards the addresses of all other names.
    pub(crate) fn keep_addresses_of(&self, hosts: &BTreeSet<String>) {
        self.known.write().hosts.retain(|host, _| hosts.contains(host));
    }

    /// Loads the copy that an earlier process saved; an unreadable one is ignored.
    pub fn load(&self, path: &Path) {
        let size = std::fs::metadata(path).map_or(0, |of| of.len());
        if size == 0 || size > SERVICES_FILE_BYTES_MAX {
            return;
        }
        if let Ok(bytes) = std::fs::read(path) {
            self.load_bytes(&bytes);
        }
    }

    pub(crate) fn load_bytes(&self, bytes: &[u8]) {
        if let Ok(mut message) = v1::Services::decode(bytes) {
            if message.saved_format != SAVED_FORMAT {
                message.position = 0;
            }
            for saved in std::mem::take(&mut message.saved_addresses) {
                let addresses = saved.addresses.iter().filter_map(|address| address.parse().ok());
                self.put_addresses(saved.host, addresses.collect());
            }
            self.apply(message);
        }
    }

    /// Writes the copy, for the next process.
    ///
    /// # Errors
    /// It can't be written.
    pub fn save(&self, path: &Path) -> std::io::Result<()> {
        replace(path, &self.to_bytes())
    }

    /// The last event that is included, and the addresses of names, which change without one.
    pub(crate) fn revision(&self) -> (u64, BTreeMap<String, Vec<IpAddr>>) {
        let known = self.read();
        (known.position, known.hosts.clone())
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.as_message().encode_to_vec()
    }

    fn as_message(&self) -> v1::Services {
        let known = self.read();
        let mut services = Vec::new();
        for (project, jobs) in &known.services {
            services.extend(jobs.iter().map(|(job, service)| service.as_message(project, job)));
        }
        let saved = |(host, addresses): (&String, &Vec<IpAddr>)| v1::HostAddresses {
            host: host.clone(),
            addresses: addresses.iter().map(IpAddr::to_string).collect(),
        };
        v1::Services {
            all: true,
            more: false,
            services,
            hosts: known.hosts_by_project(),
            position: known.position,
            cluster_id: known.cluster_id,
            recovery: known.recovery,
            leader: known.leader.clone(),
            servers: known.servers.clone(),
            saved_format: SAVED_FORMAT,
            saved_addresses: known.hosts.iter().map(saved).collect(),
        }
    }
}

impl Service {
    fn as_message(&self, project: &str, job: &str) -> v1::Service {
        let port = |port: &CatalogPort| v1::ServicePort { name: port.name.clone(), udp: port.udp };
        let published = |(port, number, host): &(usize, u16, Option<String>)| v1::ReplicaPort {
            port: u32::try_from(*port).unwrap_or(u32::MAX),
            number: u32::from(*number),
            host: host.clone().unwrap_or_default(),
        };
        let replica = |replica: &ReadyReplica| v1::ServiceReplica {
            index: replica.index,
            alloc: replica.alloc,
            host: replica.host.clone(),
            ports: replica.ports.iter().map(published).collect(),
            canary: replica.canary,
        };
        let [exposed, restricted] = rpc::pack_exposed(&self.exposed);
        let id: Vec<&str> = self.legacy_name.split('.').rev().collect();
        v1::Service {
            project: project.to_owned(),
            job: job.to_owned(),
            gone: false,
            marathon_id: id.join("/"),
            ports: self.ports.iter().map(port).collect(),
            replicas: self.replicas.iter().map(replica).collect(),
            is_lost: self.is_lost,
            not_ready: self.not_ready.iter().map(replica).collect(),
            exposed,
            restricted,
            check_round: self.check_round,
            protected: self.protected.clone(),
            canary_share: u32::from(self.canary_share),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(job: &str, host: &str, marathon_id: &str) -> v1::Service {
        let ports = vec![v1::ReplicaPort { port: 0, number: 25_000, host: String::new() }];
        let replica =
            v1::ServiceReplica { alloc: 7, host: host.into(), ports, ..Default::default() };
        v1::Service {
            project: "default".into(),
            job: job.into(),
            marathon_id: marathon_id.into(),
            ports: vec![v1::ServicePort { name: "http".into(), udp: false }],
            replicas: vec![replica],
            ..v1::Service::default()
        }
    }

    #[test]
    fn a_copy_follows_and_outlives_the_process() {
        let services = Services::default();
        let first = vec![service("web", "10.0.0.1", "/shop/Web"), service("db", "n1", "")];
        let all = v1::Services { all: true, services: first, position: 5, ..Default::default() };
        services.apply(all);
        assert_eq!(services.read().legacy("web.shop").unwrap().1, "web");
        assert_eq!(services.named_hosts(), BTreeSet::from(["n1".to_owned()]));

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services");
        services.save(&path).unwrap();
        let next = Services::default();
        next.load(&path);
        assert_eq!(next.as_message(), services.as_message());
        assert_eq!(next.read().position, 5);
        let older = v1::Services { saved_format: 0, ..services.as_message() };
        std::fs::write(&path, older.encode_to_vec()).unwrap();
        next.load(&path);
        assert_eq!((next.len(), next.read().position), (2, 0));
        std::fs::write(&path, "damaged").unwrap();
        Services::default().load(&path);

        let gone = v1::Service { gone: true, ..service("web", "", "") };
        let change = v1::Services { services: vec![gone], position: 6, ..Default::default() };
        next.apply(change);
        assert!(next.read().legacy("web.shop").is_none());
        assert_eq!(next.len(), 1);
        // A list that is cut off changes nothing.
        let list = |more| v1::Services { all: true, more, position: 9, ..Default::default() };
        next.apply(list(true));
        next.discard_partial();
        assert_eq!((next.len(), next.read().position), (1, 6));
        next.apply(list(false));
        assert_eq!((next.len(), next.read().position), (0, 9));
    }

    #[test]
    fn the_next_process_has_the_addresses_of_host_names() {
        let services = Services::default();
        let all = vec![service("web", "n1", ""), service("db", "n2", "")];
        services.apply(v1::Services { all: true, services: all, ..Default::default() });
        let found: Vec<IpAddr> = ["fd00::1", "10.0.0.1"].map(|ip| ip.parse().unwrap()).into();
        services.put_addresses("n1".into(), found.clone());
        services.put_addresses("n2".into(), Vec::new());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services");
        services.save(&path).unwrap();

        let next = Services::default();
        next.load(&path);
        assert_eq!(next.read().addresses("n1"), found);
        assert!(next.read().addresses("n2").is_empty());
    }

    #[test]
    fn a_renamed_job_keeps_the_name_of_its_app() {
        let services = Services::default();
        let old = service("shop-web", "10.0.0.1", "/shop/web");
        let both = vec![old.clone(), service("web", "10.0.0.2", "/shop/web")];
        services.apply(v1::Services { all: true, services: both, ..Default::default() });
        let stopped = v1::Service { replicas: Vec::new(), ..old.clone() };
        services.apply(v1::Services { services: vec![stopped], ..Default::default() });
        assert_eq!(services.read().legacy("web.shop").unwrap().1, "web");
        let gone = v1::Service { gone: true, ..old };
        services.apply(v1::Services { services: vec![gone], ..Default::default() });
        assert_eq!(services.read().legacy("web.shop").unwrap().1, "web");
    }
}
