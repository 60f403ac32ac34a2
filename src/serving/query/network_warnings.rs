//! Warnings at submission about networks that will not connect what they seem to.

use std::collections::BTreeSet;

use crate::model::cluster_network::{IPV6_ATTRIBUTE, takes_ipv6_clients};
use crate::model::job::{JobSpec, TaskSpec};
use crate::model::workflow::StepAction;
use crate::state::State;

/// Number of warnings for a job.
const WARNINGS_SHOWN: usize = 10;

/// Those of its steps too.
fn tasks(spec: &JobSpec) -> impl Iterator<Item = &TaskSpec> {
    let steps = spec.workflow.iter().flat_map(|workflow| workflow.steps.iter());
    let of_steps = steps.filter_map(|step| match &step.action {
        StepAction::Task(task) => Some(&task.spec.tasks),
        StepAction::Job(_) | StepAction::Gate(_) | StepAction::Publish(_) => None,
    });
    spec.tasks.iter().chain(of_steps.flatten())
}

/// The warnings about a job's networks.
pub fn warnings(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
    let mut found = local_networks(state, spec, file);
    if forgoes_ipv6(spec) && state.nodes().any(|node| node.attributes.contains_key(IPV6_ATTRIBUTE))
    {
        found.push(format!(
            "job {}: it gets no outgoing IPv6, so that IPv6 clients reach its published port; to \
             have both, publish on one IPv4 address or through a proxy",
            spec.id()
        ));
    }
    found
}

/// Whether it is only on cluster networks, and publishes a port to IPv6 clients.
fn forgoes_ipv6(spec: &JobSpec) -> bool {
    let Some(owner) = spec.cluster_task() else { return false };
    let publishes = |task: &TaskSpec| {
        task.ports.iter().filter(|port| !spec.is_cluster_port(port)).any(|port| {
            !task.options.addresses.contains_key(&port.name)
                || task.options.addresses_of(&port.name).any(takes_ipv6_clients)
        })
    };
    owner.options.networks.values().all(|network| network.cluster)
        && spec.tasks.iter().any(|task| spec.is_on_cluster_networks(task) && publishes(task))
}

/// Names a job's networks of one node that have the name of a cluster network of its project. The
/// jobs of its `file` count as submitted.
fn local_networks(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
    let mut local: BTreeSet<_> = tasks(spec)
        .flat_map(|task| &task.options.networks)
        .filter(|(_, network)| !network.cluster && network.external.is_none())
        .map(|(name, _)| name)
        .collect();
    if local.is_empty() {
        return Vec::new();
    }
    let submitted = file.iter().filter(|job| job.project == spec.project);
    let replaced: BTreeSet<_> = submitted.clone().map(|job| &job.name).collect();
    let stored = state
        .jobs_of(&spec.project)
        .filter(|(id, job)| !job.stopped && !job.purged && !replaced.contains(&id.name))
        .map(|(_, job)| &**job.spec());
    let mut found = Vec::new();
    for other in submitted.chain(stored) {
        for (name, _) in tasks(other).flat_map(TaskSpec::cluster_networks) {
            if found.len() < WARNINGS_SHOWN && local.remove(name) {
                found.push(format!(
                    "job {}: network {name} stays within a node, and is not the cluster network \
                     {name} of {}; add scope: cluster to join that",
                    spec.id(),
                    other.name
                ));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::job::{JobKind, PortSpec, Protocol, SharedNetwork, TaskRuntime};

    #[test]
    fn only_a_port_that_ipv6_clients_reach_costs_outgoing_ipv6() {
        for (host, address, expected) in [
            (None, None, false),
            (Some(80), None, true),
            (Some(80), Some("0.0.0.0"), true),
            (Some(80), Some("2001:db8::1"), true),
            (Some(80), Some("192.0.2.1"), false),
        ] {
            let mut task = TaskSpec::new("web".parse().unwrap(), TaskRuntime::Process);
            let network = SharedNetwork { cluster: true, ..SharedNetwork::default() };
            task.options.networks.insert("shop".parse().unwrap(), network);
            let name = "http".parse().unwrap();
            let port = PortSpec { name, container: Some(80), host, protocol: Protocol::Tcp };
            if let Some(address) = address {
                task.options.addresses.insert(port.name.clone(), address.parse().unwrap());
            }
            task.ports.push(port);
            let kind = JobKind::Service { replicas: 1 };
            let spec = JobSpec::new("web".parse().unwrap(), kind, vec![task]);
            assert_eq!(forgoes_ipv6(&spec), expected, "{host:?} {address:?}");
        }
    }
}
