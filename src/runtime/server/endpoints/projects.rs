//! Finds the host names and addresses that agents and proxies keep from other projects.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::allocation::{AllocStatus, Allocation};
use crate::model::job::{JobSpec, Protocol};
use crate::model::name::{JobId, ProjectName};
use crate::model::node::NodeState;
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
    let job = state.job(id)?;
    let mut all = v1::ProtectedAddresses::default();
    let mut routes = job.versions.iter().flat_map(|version| version.spec.expose.values());
    if routes.any(|route| route.rules.restricts_access()) {
        let running = state.running_spec(job);
        let lost = state.leaving_of(id).filter(|alloc| alloc.status == AllocStatus::Lost);
        for alloc in state.live_of(id).chain(lost) {
            all.ports.extend(protected_ports(state, running, alloc));
        }
    }
    let mut networks = BTreeMap::<_, BTreeSet<&JobId>>::new();
    if !state.networks().hosts().is_empty() {
        for alloc in state.live_of(id) {
            all.members.extend(alloc.grant.address.map(u32::from));
            let tasks = state.spec_of(alloc).into_iter().flat_map(|spec| &spec.tasks);
            for (name, network) in tasks.flat_map(|task| task.cluster_networks()) {
                networks.entry(name).or_default().extend(&network.allow);
            }
        }
    }
    for (name, jobs) in networks {
        let allow = jobs.iter().map(|job| format!("{}/{}", job.project, job.name)).collect();
        all.networks.push(v1::AdmittedJobs { network: name.to_string(), allow });
    }
    (!all.members.is_empty() || !all.ports.is_empty()).then_some(all)
}

/// The published ports of an allocation that its own version restricts, or the running one. A lost
/// allocation may still run, unless its agent has left.
fn protected_ports(state: &State, running: &JobSpec, alloc: &Allocation) -> Vec<v1::ProtectedPort> {
    let mut ports = Vec::new();
    let node = state.node(&alloc.node).filter(|node| node.state != NodeState::Left);
    let Some((spec, node)) = state.spec_of(alloc).zip(node) else { return ports };
    let has_unknown_addresses = node.state == NodeState::Lost || node.has_unknown_addresses();
    for port in spec.ports() {
        let Some(number) = alloc.grant.ports.get(&port.name) else { continue };
        let routes = [running.expose.get(&port.name), spec.expose.get(&port.name)];
        let is_restricted = routes.iter().flatten().any(|route| route.rules.restricts_access());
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
        let scope = if has_unknown_addresses && (first..=last).contains(number) {
            PortScope::Everywhere
        } else {
            PortScope::Host
        };
        for (host, scope) in addresses.chain([(node.advertised_address().to_owned(), scope)]) {
            ports.push(v1::ProtectedPort { host, number: u32::from(*number), scope: scope.into() });
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::convert::add_affected;
    use crate::model::node::Node;
    use crate::model::reason::Reason;
    use crate::state::{Command, Placement, Placements};
    use crate::tests::apply;

    fn submit(state: &mut State, port_name: &str, port: u16) {
        let file = format!(
            "{{ job: web, image: a, replicas: 1, ports: {{ {port_name}: '{port}:80' }}, \
             expose: {{ {port_name}: {{ host: a.example, allow: 10.0.0.0/8 }} }} }}"
        );
        let spec = orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0);
        apply(state, Command::SubmitJob { spec: spec.into(), if_version: None });
    }

    /// A cluster whose only replica has this protected host port.
    fn cluster(address: &str, attributes: &[(&str, &str)], port: u16) -> State {
        let mut node = Node::example("n1").spec;
        node.address = address.into();
        node.attributes.extend(attributes.iter().map(|&(key, value)| (key.into(), value.into())));
        let mut rows = Placements::default();
        rows.push(Placement {
            job: "default/web".parse().unwrap(),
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
        submit(&mut state, "http", port);
        apply(&mut state, Command::Place(Box::new(rows)));
        state
    }

    /// The hosts of the protected ports, with their scopes.
    fn protected(state: &State) -> Vec<String> {
        let all = protected_addresses(state, &"default/web".parse().unwrap()).unwrap_or_default();
        all.ports.iter().map(|port| format!("{} {:?}", port.host, port.scope())).collect()
    }

    const ONE_ADDRESS: &[(&str, &str)] = &[("ip.all", "192.0.2.1")];

    #[test]
    fn a_port_is_protected_at_all_addresses_of_its_node() {
        let attributes =
            [("ip.all", "192.0.2.1,fd00::1"), ("ip.extra", "203.0.113.1, 203.0.113.2")];
        assert_eq!(
            protected(&cluster("192.0.2.1", &attributes, 25_000)),
            ["fd00::1 Address", "203.0.113.1 Address", "203.0.113.2 Address", "192.0.2.1 Host"]
        );
    }

    #[test]
    fn a_port_of_the_range_is_protected_everywhere_unless_all_addresses_are_known() {
        for (address, attributes) in [
            ("192.0.2.1", &[][..]),
            ("192.0.2.1", &[("ip.all", "192.0.2.1,more")]),
            ("192.0.2.1", &[("ip.all", "192.0.2.1"), ("ip.extra", "203.0.113")]),
            ("n1.example", &[]),
        ] {
            let scopes = [25_000, 443].map(|port| protected(&cluster(address, attributes, port)));
            assert_eq!(scopes, [[format!("{address} Everywhere")], [format!("{address} Host")]]);
        }
    }

    #[test]
    fn a_port_stays_protected_while_its_lost_replica_may_run() {
        let mut state = cluster("192.0.2.1", ONE_ADDRESS, 25_000);
        let spec = state.nodes().next().unwrap().spec.clone();
        let set_state = |state| Command::SetNodeState {
            node: spec.name.clone(),
            agent_id: spec.agent_id,
            state,
            reason: Reason::NONE,
        };
        let job: JobId = "default/web".parse().unwrap();
        for (command, expected) in [
            (set_state(NodeState::Lost), &["192.0.2.1 Everywhere"][..]),
            (Command::StopJob { job: job.clone(), purge: false }, &["192.0.2.1 Everywhere"]),
            // Its agent has yet to stop the replica.
            (Command::RegisterNode { spec: spec.clone() }, &["192.0.2.1 Host"]),
            (set_state(NodeState::Left), &[]),
        ] {
            let since = state.last_event();
            apply(&mut state, command);
            assert_eq!(protected(&state), expected);
            let mut affected = BTreeSet::new();
            for record in state.events_after(since).unwrap() {
                add_affected(&state, &record.event, &mut affected);
            }
            assert!(affected.contains(&job));
        }
    }

    #[test]
    fn an_old_replica_stays_protected_during_an_update_that_renames_its_port() {
        let mut state = cluster("192.0.2.1", ONE_ADDRESS, 443);
        submit(&mut state, "web", 443);
        assert_eq!(protected(&state), ["192.0.2.1 Host"]);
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
