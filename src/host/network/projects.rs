//! Finds the project behind a host name or an address, so that agents and proxies lead no project
//! to what belongs to another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::env::egress::{AddressFilter, EgressError};
use crate::model::name::JobId;
use crate::net::own_addresses;
use crate::rpc::v1::{self, PortScope};
use crate::services::{CatalogPort, Service, ServiceCatalog, Services, is_host_name};

impl ServiceCatalog {
    /// Whether a host name, or else its wildcard, is kept for others. `host` is normalized.
    pub(crate) fn is_foreign_host(&self, host: &str, project: &str) -> bool {
        let wildcard = || self.host_owners.get(&format!("*.{}", host.split_once('.')?.1));
        self.host_owners.get(host).or_else(wildcard).is_some_and(|all| !all.contains(project))
    }

    /// Replaces the host names of these projects.
    pub(crate) fn put_hosts(&mut self, rows: Vec<v1::ProjectHosts>) {
        if rows.is_empty() {
            return;
        }
        let projects: BTreeSet<&str> = rows.iter().map(|row| row.project.as_str()).collect();
        self.host_owners.retain(|_, owners| {
            owners.retain(|owner| !projects.contains(owner.as_str()));
            !owners.is_empty()
        });
        for v1::ProjectHosts { project, hosts } in rows {
            for host in hosts {
                self.host_owners.entry(host).or_default().insert(project.clone());
            }
        }
    }

    pub(crate) fn hosts_by_project(&self) -> Vec<v1::ProjectHosts> {
        let mut all = BTreeMap::<String, Vec<String>>::new();
        for (host, owners) in &self.host_owners {
            for project in owners {
                all.entry(project.clone()).or_default().push(host.clone());
            }
        }
        all.into_iter().map(|(project, hosts)| v1::ProjectHosts { project, hosts }).collect()
    }

    /// Whether any job of a project admits `caller` to one of these networks.
    fn admits(&self, project: &str, networks: &[v1::AdmittedJobs], caller: &str) -> bool {
        let jobs = self.all_services().filter(|(of, ..)| *of == project);
        let protected = jobs.filter_map(|(_, _, service)| service.protected.as_ref());
        protected.flat_map(|all| &all.networks).any(|list| {
            list.allow.iter().any(|job| job == caller)
                && networks.iter().any(|own| own.network == list.network)
        })
    }

    /// The address of a replica's port. There is none if its node's name has the address of another
    /// job's protected port, as when a second node has taken over the address since the lookup.
    pub(crate) fn replica_address(
        &self,
        service: &Arc<Service>,
        host: &str,
        port: &CatalogPort,
        number: u16,
    ) -> Option<SocketAddr> {
        let ip = *self.addresses(host).first()?;
        if is_host_name(host) && !port.udp {
            let others = self.all_services().filter(|(.., other)| !Arc::ptr_eq(other, service));
            let protected = others.filter_map(|(.., other)| other.protected.as_ref());
            let mut ports = protected.flat_map(|all| &all.ports);
            if ports.any(|it| it.number == u32::from(number) && it.host.parse() == Ok(ip)) {
                return None;
            }
        }
        Some(SocketAddr::new(ip, number))
    }

    /// Whether a ready replica publishes this port at the address that its node advertises.
    fn is_replica_port(&self, ip: IpAddr, port: u16) -> bool {
        let mut replicas = self.all_services().flat_map(|(.., service)| &service.replicas);
        replicas.any(|replica| {
            replica.ports.iter().any(|(_, number, host)| *number == port && host.is_none())
                && replica.host.parse() == Ok(ip)
        })
    }

    /// Whether an address leads to a node, whose published ports are open at all its addresses.
    fn leads_to(&self, ip: IpAddr, port: &v1::ProtectedPort) -> bool {
        let node = self.addresses(&port.host);
        if node.contains(&ip) {
            return true;
        }
        if port.scope() == PortScope::Address {
            return false;
        }
        let own = own_addresses();
        (ip.is_loopback() || own.contains(&ip)) && node.iter().any(|at| own.contains(at))
    }
}

impl Services {
    /// The filter for calls that this host makes for a job. It refuses the protected addresses of
    /// other projects, except for those of `shared` and on networks that admit the job.
    pub fn filter_for(
        &self,
        project: &str,
        job: &str,
        shared: Option<JobId>,
    ) -> Arc<AddressFilter> {
        let services = self.clone();
        let own_project = project.to_owned();
        let caller = format!("{project}/{job}");
        AddressFilter::new(move |to| {
            let known = services.read();
            let ip = to.ip().to_canonical();
            let mut outcome = Ok(());
            for (project, job, service) in known.all_services() {
                let Some(protected) = &service.protected else { continue };
                let is_shared =
                    |id: &JobId| id.project.as_str() == project && id.name.as_str() == job;
                if project == own_project || shared.as_ref().is_some_and(is_shared) {
                    continue;
                }
                if matches!(ip, IpAddr::V4(ip) if protected.members.contains(&u32::from(ip))) {
                    if known.admits(project, &protected.networks, &caller) {
                        continue;
                    }
                    return Err(EgressError::OtherProject);
                }
                for port in protected.ports.iter().filter(|it| it.number == u32::from(to.port())) {
                    if known.leads_to(ip, port) {
                        return Err(EgressError::OtherProject);
                    }
                    if port.scope() == PortScope::Everywhere || known.is_unresolved(&port.host) {
                        outcome = Err(EgressError::UnresolvedNode(port.host.clone()));
                    }
                }
            }
            if outcome.is_err() && known.is_replica_port(ip, to.port()) {
                return Ok(());
            }
            outcome
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn port_8000(host: &str) -> v1::ProtectedPort {
        v1::ProtectedPort { host: host.into(), number: 8000, ..Default::default() }
    }

    #[test]
    fn a_further_address_that_this_host_has_too_does_not_close_its_others() {
        for (scope, is_open) in [(PortScope::Host, false), (PortScope::Address, true)] {
            let ports = vec![v1::ProtectedPort { scope: scope.into(), ..port_8000("127.0.0.1") }];
            let protected = Some(v1::ProtectedAddresses { ports, ..Default::default() });
            let db = v1::Service { project: "bank".into(), protected, ..Default::default() };
            let services = Services::default();
            services.apply(v1::Services { services: vec![db], ..Default::default() });
            let filter = services.filter_for("blog", "web", None);
            assert!(filter.check("127.0.0.1:8000".parse().unwrap()).is_err());
            assert_eq!(filter.check("127.0.0.2:8000".parse().unwrap()).is_ok(), is_open);
        }
    }

    #[test]
    fn an_outdated_address_of_a_name_leads_to_no_protected_port() {
        let ports = vec![port_8000("203.0.113.7")];
        let protected = Some(v1::ProtectedAddresses { ports, ..Default::default() });
        let db = v1::Service { project: "bank".into(), protected, ..Default::default() };
        let web = v1::Service { project: "blog".into(), ..Default::default() };
        let services = Services::default();
        services.apply(v1::Services { services: vec![db, web], ..Default::default() });
        services.put_addresses("n1".into(), vec![Ipv4Addr::new(203, 0, 113, 7).into()]);
        let known = services.read();
        let port = CatalogPort { name: "http".into(), udp: false };
        let has_address = |project, number| {
            known
                .replica_address(known.service(project, "").unwrap(), "n1", &port, number)
                .is_some()
        };
        assert!(!has_address("blog", 8000));
        assert!(has_address("blog", 8001) && has_address("bank", 8000));
    }

    #[test]
    fn a_port_can_be_closed_at_the_addresses_that_its_host_gets_later() {
        let ports =
            vec![v1::ProtectedPort { scope: PortScope::Everywhere.into(), ..port_8000("n1") }];
        let protected = Some(v1::ProtectedAddresses { ports, ..Default::default() });
        let db = v1::Service { project: "bank".into(), protected, ..Default::default() };
        let services = Services::default();
        services.apply(v1::Services { services: vec![db], ..Default::default() });
        services.put_addresses("n1".into(), vec![Ipv4Addr::new(203, 0, 113, 7).into()]);
        let check = |project, to: &str| {
            services.filter_for(project, "web", None).check(to.parse().unwrap())
        };
        assert_eq!(
            check("blog", "203.0.113.2:8000"),
            Err(EgressError::UnresolvedNode("n1".into()))
        );
        assert_eq!(check("blog", "203.0.113.2:8001"), Ok(()));
        assert_eq!(check("bank", "203.0.113.2:8000"), Ok(()));

        // Another node's replica is known to have this address and number.
        let ports = vec![v1::ReplicaPort { number: 8000, ..Default::default() }];
        let replica =
            v1::ServiceReplica { host: "203.0.113.2".into(), ports, ..Default::default() };
        let auth =
            v1::Service { project: "blog".into(), replicas: vec![replica], ..Default::default() };
        services.apply(v1::Services { services: vec![auth], ..Default::default() });
        assert_eq!(check("blog", "203.0.113.2:8000"), Ok(()));
        assert!(check("blog", "203.0.113.3:8000").is_err());
    }

    #[test]
    fn protected_addresses_are_open_to_their_project_and_to_admitted_jobs() {
        let member = |job: &str, last: u8, network: &str, allow: &str| v1::Service {
            project: "bank".into(),
            job: job.into(),
            protected: Some(v1::ProtectedAddresses {
                members: vec![Ipv4Addr::new(10, 192, 0, last).into()],
                networks: vec![v1::AdmittedJobs {
                    network: network.into(),
                    allow: vec![allow.into()],
                }],
                ports: vec![port_8000(&format!("203.0.113.{last}"))],
            }),
            ..Default::default()
        };
        let all = vec![
            member("db", 7, "back", "shop/web"),
            member("api", 8, "back", "blog/copy"),
            member("cache", 9, "front", "blog/web"),
        ];
        let services = Services::default();
        services.apply(v1::Services { services: all, ..Default::default() });
        for (address, is_open, is_admitted) in [
            ("203.0.113.7:8000", false, false),
            ("[::ffff:203.0.113.7]:8000", false, false),
            ("10.192.0.7:5432", false, true),
            ("203.0.113.7:8001", true, true),
            ("203.0.113.2:8000", true, true),
        ] {
            let to: SocketAddr = address.parse().unwrap();
            let allows =
                |project, job, shared| services.filter_for(project, job, shared).check(to).is_ok();
            assert_eq!(allows("blog", "web", None), is_open, "{to}");
            assert_eq!(allows("blog", "copy", None), is_admitted, "{to}");
            assert!(allows("bank", "web", None));
            assert!(allows("blog", "web", "bank/db".parse().ok()));
        }
    }

    #[test]
    fn a_protected_port_is_closed_everywhere_while_its_host_has_no_known_address() {
        let ports = vec![port_8000("n1")];
        let protected = Some(v1::ProtectedAddresses { ports, ..Default::default() });
        let db = v1::Service { project: "bank".into(), protected, ..Default::default() };
        let services = Services::default();
        services.apply(v1::Services { services: vec![db], ..Default::default() });
        let filter = services.filter_for("blog", "web", None);
        let check = |to: &str| filter.check(to.parse().unwrap());
        let unresolved = Err(EgressError::UnresolvedNode("n1".into()));
        assert_eq!(check("203.0.113.7:8000"), unresolved);
        assert_eq!(check("203.0.113.7:8001"), Ok(()));

        // What a failed lookup leaves.
        services.put_addresses("n1".into(), Vec::new());
        assert_eq!(check("203.0.113.7:8000"), unresolved);
        assert_eq!(check("203.0.113.7:8001"), Ok(()));

        services.put_addresses("n1".into(), vec![Ipv4Addr::new(203, 0, 113, 7).into()]);
        assert_eq!(check("203.0.113.7:8000"), Err(EgressError::OtherProject));
        assert_eq!(check("203.0.113.2:8000"), Ok(()));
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
        assert_eq!(hosts.map(|host| known.is_foreign_host(host, "web")), [true, false, false]);
        assert_eq!(hosts.map(|host| known.is_foreign_host(host, "bank")), [false, true, false]);
    }
}
