//! Finds the host names and addresses that agents and proxies keep from other projects.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::job::Protocol;
use crate::model::name::{JobId, ProjectName};
use crate::model::ownership::NameKind;
use crate::rpc::v1::{self, PortScope};
use crate::state::{Event, State};

/// The host names that a project owns, whether or not they have a route. Where names have no
/// owners, those of its stopped jobs.
pub(super) fn project_hosts(state: &State, project: &ProjectName) -> v1::ProjectHosts {
    let hosts = if state.ownership().is_active() {
        let names = state.ownership().owned_by(project).map(|(name, _)| name);
        names.filter(|name| name.kind == NameKind::Host).map(|name| name.text.clone()).collect()
    } else {
        let stopped = state.jobs_of(project).filter(|(_, job)| job.stopped && !job.purged);
        let routes = stopped.flat_map(|(_, job)| job.spec().expose.values());
        routes.flat_map(|route| route.all_hosts()).map(|host| host.as_str().to_owned()).collect()
    };
    v1::ProjectHosts { project: project.to_string(), hosts }
}

/// The projects that may have host names.
pub(super) fn all_projects(state: &State) -> BTreeSet<ProjectName> {
    let all = state.projects().all().map(|project| &project.name);
    all.chain(state.ownership().owners()).cloned().chain([ProjectName::default()]).collect()
}

/// The projects whose host names may have changed since an event.
pub(super) fn changed_projects(state: &State, since: u64) -> BTreeSet<ProjectName> {
    let Ok(events) = state.events_after(since) else { return all_projects(state) };
    let may_have_hosts = |id: &JobId| {
        state.job(id).is_none_or(|job| job.versions.iter().any(|it| !it.spec.expose.is_empty()))
    };
    let changed = events.iter().filter_map(|record| match &record.event {
        Event::JobChanged { job, .. } if may_have_hosts(job) => Some(job.project.clone()),
        Event::ProjectChanged { project, .. } => Some(project.clone()),
        _ => None,
    });
    changed.collect()
}

/// The addresses of a job that other projects must not call.
pub(super) fn protected_addresses(state: &State, id: &JobId) -> Option<v1::ProtectedAddresses> {
    let routes = &state.running_spec(state.job(id)?).expose;
    let has_restrictions = routes.values().any(|route| route.rules.restricts_access());
    if !has_restrictions && state.networks().hosts().is_empty() {
        return None;
    }
    let mut all = v1::ProtectedAddresses::default();
    let mut networks = BTreeMap::<_, BTreeSet<&JobId>>::new();
    for alloc in state.live_of(id) {
        let Some((spec, node)) = state.spec_of(alloc).zip(state.node(&alloc.node)) else {
            continue;
        };
        all.members.extend(alloc.grant.address.map(u32::from));
        for (name, network) in spec.tasks.iter().flat_map(|task| task.cluster_networks()) {
            networks.entry(name).or_default().extend(&network.allow);
        }
        for port in spec.ports() {
            let Some(number) = alloc.grant.ports.get(&port.name) else { continue };
            let is_restricted =
                routes.get(&port.name).is_some_and(|route| route.rules.restricts_access());
            if !is_restricted || port.protocol == Protocol::Udp || spec.is_cluster_port(port) {
                continue;
            }
            let own = spec.tasks.iter().flat_map(|task| {
                let further = task.options.further_addresses.get(&port.name).into_iter().flatten();
                task.options.addresses.get(&port.name).into_iter().chain(further)
            });
            // Every host has loopback addresses; the node's entry covers its own.
            let own = own.copied().filter(|ip| !ip.is_loopback());
            let addresses = own.chain(node.other_addresses());
            let addresses = addresses.map(|ip| (ip.to_string(), PortScope::Address));
            // Not with a number such as 443, which calls to other hosts have too.
            let (first, last) = node.port_range;
            let scope = if node.has_unknown_addresses() && (first..=last).contains(number) {
                PortScope::Everywhere
            } else {
                PortScope::Host
            };
            for (host, scope) in addresses.chain([(node.advertised_address().to_owned(), scope)]) {
                let number = u32::from(*number);
                all.ports.push(v1::ProtectedPort { host, number, scope: scope.into() });
            }
        }
    }
    for (name, jobs) in networks {
        let allow = jobs.iter().map(|job| format!("{}/{}", job.project, job.name)).collect();
        all.networks.push(v1::AdmittedJobs { network: name.to_string(), allow });
    }
    (!all.members.is_empty() || !all.ports.is_empty()).then_some(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::node::{Node, NodeSpec};
    use crate::state::{Command, Placement, Placements};
    use crate::tests::apply;

    /// The protected addresses of a replica with this host port, and their scopes.
    fn protected_on(address: &str, others: &str, port: u16) -> Vec<String> {
        let file = format!(
            "{{ job: web, image: a, replicas: 1, ports: {{ http: '{port}:80' }}, \
             expose: {{ http: {{ host: a.example, allow: 10.0.0.0/8 }} }} }}"
        );
        let spec = orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0);
        let job = spec.id();
        let mut node = Node::example("n1").spec;
        node.address = address.into();
        node.attributes.insert(NodeSpec::OTHER_IPS.into(), others.into());
        let mut rows = Placements::default();
        rows.push(Placement {
            job: job.clone(),
            version: 1,
            index: 0,
            node: node.name.clone(),
            ports: vec![port],
            gpus: Vec::new(),
            previous: None,
            step: None,
        });
        let mut state = State::default();
        apply(&mut state, Command::RaiseFormat { format: 4 });
        apply(&mut state, Command::RegisterNode { spec: node });
        apply(&mut state, Command::SubmitJob { spec: spec.into(), if_version: None });
        apply(&mut state, Command::Place(Box::new(rows)));
        let text = |port: v1::ProtectedPort| format!("{} {:?}", port.host, port.scope());
        protected_addresses(&state, &job).unwrap().ports.into_iter().map(text).collect()
    }

    #[test]
    fn a_port_is_protected_at_all_addresses_that_its_node_may_have() {
        let all = protected_on("192.0.2.1", "192.0.2.2,fd00::1", 25_000);
        assert_eq!(all, ["192.0.2.2 Address", "fd00::1 Address", "192.0.2.1 Host"]);
        assert_eq!(protected_on("n1.example", "", 25_000), ["n1.example Everywhere"]);
        assert_eq!(protected_on("n1.example", "", 443), ["n1.example Host"]);
        assert_eq!(protected_on("192.0.2.1", "more", 25_000), ["192.0.2.1 Everywhere"]);
    }

    #[test]
    fn without_tokens_a_host_name_is_kept_from_the_stop_of_its_job_to_the_purge() {
        let file = "{ job: web, image: a, replicas: 0, ports: { http: 80 }, \
                    expose: { http: { host: a.example } } }";
        let spec = orch_jobfile::read(file, orch_jobfile::Format::Yaml).unwrap().remove(0);
        let job = spec.id();
        let mut state = State::default();
        apply(&mut state, Command::RaiseFormat { format: 4 });
        for (command, count) in [
            (Command::SubmitJob { spec: spec.into(), if_version: None }, 0),
            (Command::StopJob { job: job.clone(), purge: false }, 1),
            (Command::StopJob { job: job.clone(), purge: true }, 0),
        ] {
            let since = state.last_event();
            apply(&mut state, command);
            assert!(changed_projects(&state, since).contains(&job.project));
            assert_eq!(project_hosts(&state, &job.project).hosts.len(), count);
        }
    }
}
