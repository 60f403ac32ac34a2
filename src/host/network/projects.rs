//! Finds the project behind a host name or an address, so that agents and proxies lead no project
//! to what belongs to another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::env::egress::AddressFilter;
use crate::model::name::JobId;
use crate::net::own_addresses;
use crate::rpc::v1;
use crate::services::{Service, ServiceCatalog, Services};

impl ServiceCatalog {
    /// The project that owns a host name, or else its wildcard. `host` is normalized.
    pub(crate) fn host_owner(&self, host: &str) -> Option<&str> {
        let wildcard = || self.host_owners.get(&format!("*.{}", host.split_once('.')?.1));
        self.host_owners.get(host).or_else(wildcard).map(String::as_str)
    }

    /// Replaces the host names of these projects.
    pub(crate) fn put_hosts(&mut self, rows: Vec<v1::ProjectHosts>) {
        if rows.is_empty() {
            return;
        }
        let projects: BTreeSet<&str> = rows.iter().map(|row| row.project.as_str()).collect();
        self.host_owners.retain(|_, owner| !projects.contains(owner.as_str()));
        for v1::ProjectHosts { project, hosts } in rows {
            self.host_owners.extend(hosts.into_iter().map(|host| (host, project.clone())));
        }
    }

    pub(crate) fn hosts_by_project(&self) -> Vec<v1::ProjectHosts> {
        let mut all = BTreeMap::<String, Vec<String>>::new();
        for (host, project) in &self.host_owners {
            all.entry(project.clone()).or_default().push(host.clone());
        }
        all.into_iter().map(|(project, hosts)| v1::ProjectHosts { project, hosts }).collect()
    }

    /// Whether a connection to an address would go past a service's rules: into its cluster
    /// networks, or to a port whose route has `allow` or `auth`.
    fn is_protected(&self, service: &Service, to: SocketAddr) -> bool {
        let ip = to.ip().to_canonical();
        if matches!(ip, IpAddr::V4(ip) if service.cluster_addresses.contains(&ip)) {
            return true;
        }
        // A published port is open at all addresses of its node.
        let is_on_this_node = |node: &str| {
            let own = own_addresses();
            own.contains(&ip) && self.addresses(node).iter().any(|at| own.contains(at))
        };
        let mut restricted = service.exposed.iter().filter(|(_, how)| how.rules.restricts_access());
        restricted.any(|(name, _)| {
            let is_port = |at: usize| {
                service.ports.get(at).is_some_and(|port| !port.udp && port.name == name.as_str())
            };
            service.replicas.iter().chain(&service.not_ready).any(|replica| {
                replica.ports.iter().any(|(at, number, host)| {
                    *number == to.port()
                        && is_port(*at)
                        && (self.addresses(host.as_ref().unwrap_or(&replica.host)).contains(&ip)
                            || (host.is_none() && is_on_this_node(&replica.host)))
                })
            })
        })
    }
}

impl Services {
    /// The filter for calls that this host makes for a project. It refuses the protected addresses
    /// of other projects' jobs, except for those of `shared`.
    pub fn filter_for(&self, project: &str, shared: Option<JobId>) -> Arc<AddressFilter> {
        let services = self.clone();
        let caller = project.to_owned();
        AddressFilter::new(move |to| {
            let known = services.read();
            let mut all = known.all_services();
            all.all(|(project, job, service)| {
                let is_shared =
                    |id: &JobId| id.project.as_str() == project && id.name.as_str() == job;
                project == caller
                    || shared.as_ref().is_some_and(is_shared)
                    || !known.is_protected(service, to)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::rpc;

    #[test]
    fn only_a_job_s_project_may_call_its_protected_addresses() {
        let file = "{ job: db, image: a, replicas: 1, ports: { admin: 1, open: 2 }, expose: \
                    { admin: { host: a.example, allow: 198.51.100.0/24 }, open: { host: b.example } } }";
        let job = orch_jobfile::read(file, orch_jobfile::Format::Yaml).unwrap().remove(0);
        let [exposed, restricted] = rpc::pack_exposed(&job.expose);
        let port = |port| v1::ReplicaPort { port, number: 8000 + port, host: String::new() };
        let ports = vec![port(0), port(1)];
        let service = v1::Service {
            project: "bank".into(),
            job: "db".into(),
            ports: ["admin", "open"]
                .map(|name| v1::ServicePort { name: name.into(), udp: false })
                .into(),
            replicas: vec![v1::ServiceReplica {
                host: "203.0.113.1".into(),
                ports,
                ..Default::default()
            }],
            exposed,
            restricted,
            cluster_addresses: vec![Ipv4Addr::new(10, 192, 0, 7).into()],
            ..Default::default()
        };
        let services = Services::default();
        services.apply(v1::Services { services: vec![service], ..Default::default() });
        for (address, is_open) in [
            ("203.0.113.1:8000", false),
            ("[::ffff:203.0.113.1]:8000", false),
            ("10.192.0.7:5432", false),
            ("203.0.113.1:8001", true),
            ("203.0.113.2:8000", true),
        ] {
            let to: SocketAddr = address.parse().unwrap();
            assert_eq!(services.filter_for("blog", None).allows(to), is_open, "{address}");
            assert!(services.filter_for("bank", None).allows(to));
            assert!(services.filter_for("blog", "bank/db".parse().ok()).allows(to));
        }
    }

    #[test]
    fn the_owners_of_host_names_follow_changes_and_outlive_the_process() {
        let services = Services::default();
        let put = |project: &str, hosts: &[&str]| {
            let hosts = hosts.iter().map(ToString::to_string).collect();
            let hosts = vec![v1::ProjectHosts { project: project.into(), hosts }];
            services.apply(v1::Services { hosts, ..Default::default() });
        };
        put("web", &["*.apps.example", "old.example"]);
        put("bank", &["bank.apps.example"]);
        put("web", &["*.apps.example"]);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services");
        services.save(&path).unwrap();
        let next = Services::default();
        next.load(&path);
        let known = next.read();
        let hosts = ["bank.apps.example", "a.apps.example", "old.example"];
        assert_eq!(hosts.map(|host| known.host_owner(host)), [Some("bank"), Some("web"), None]);
    }
}
