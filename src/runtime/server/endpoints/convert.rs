//! Converts jobs to services: their ports, and the endpoints of the replicas that receive traffic.

use std::collections::{BTreeMap, BTreeSet};

use super::projects::{all_projects, project_hosts, protected_addresses};
use crate::limits::SERVICES_BYTES;
use crate::model::jobs::allocation::AllocStatus;
use crate::model::jobs::job::Protocol;
use crate::model::mesos::marathon::LABEL_ID;
use crate::model::name::{AllocId, JobId, NodeName, PortName};
use crate::model::nodes::node::NodeState;
use crate::model::proxies::expose::ExposeSpec;
use crate::rpc;
use crate::rpc::v1;
use crate::state::{AccessEvent, Event, Job, NodeChange, ProjectEvent, State};

/// The approximate size of a replica in a message, in bytes.
const REPLICA_BYTES: usize = 48;

/// Adds the jobs whose services an event may change. False if it may change all.
pub(crate) fn add_affected(state: &State, event: &Event, jobs: &mut BTreeSet<JobId>) -> bool {
    match event {
        Event::Restored => return false,
        Event::JobChanged { job, .. }
        | Event::JobScaled { job, .. }
        | Event::AllocChanged { job, .. }
        | Event::DeploymentChanged { job, .. } => {
            if !jobs.contains(job) {
                jobs.insert(job.clone());
            }
        }
        Event::NodeChanged { node, change, .. } => {
            add_jobs_on(state, node, jobs);
            // It may have taken over the address of a lost node.
            if matches!(change, NodeChange::Joined | NodeChange::Registered | NodeChange::State)
                && let Some(node) = state.node(node).filter(|it| it.state == NodeState::Ready)
            {
                let address = node.advertised_address();
                let lost = state.nodes().filter(|other| other.state == NodeState::Lost);
                for other in lost.filter(|other| other.advertised_address() == address) {
                    add_jobs_on(state, &other.name, jobs);
                }
            }
        }
        // A node that is already lost has no event of its own.
        Event::AccessChanged { change: AccessEvent::MemberRevoked, .. } => {
            let lost = state.nodes().filter(|node| node.state == NodeState::Lost);
            for node in lost.filter(|node| state.is_node_revoked(&node.name)) {
                add_jobs_on(state, &node.name, jobs);
            }
        }
        // Nor have the lost replicas of a project.
        Event::ProjectChanged {
            project,
            change: ProjectEvent::Paused | ProjectEvent::Started,
            ..
        } => jobs.extend(state.jobs_of(project).map(|(id, _)| id.clone())),
        // With `own_ids`, names of Mesos-DNS pass between its apps and those of other projects.
        Event::ProjectChanged {
            project,
            change: ProjectEvent::Changed | ProjectEvent::Restored,
            ..
        } => {
            let apps =
                state.jobs_of(project).filter_map(|(_, job)| job.spec().labels.get(LABEL_ID));
            jobs.extend(apps.flat_map(|app| state.ownership().apps(app)).cloned());
        }
        Event::VariableChanged { .. }
        | Event::AnomalyChanged { .. }
        | crate::state::row_event!()
        | Event::TimeSet { .. }
        | Event::RunChanged { .. }
        | Event::ProjectChanged { .. }
        | Event::PlanChanged { .. }
        | Event::LayerChanged { .. } => {}
    }
    true
}

fn add_jobs_on(state: &State, node: &NodeName, jobs: &mut BTreeSet<JobId>) {
    let allocs = state.allocs_on(node);
    let running = allocs.filter(|alloc| !alloc.ended() || alloc.status == AllocStatus::Lost);
    jobs.extend(running.map(|alloc| alloc.job.clone()));
}

/// The size of a service in a message.
pub(super) fn approximate_bytes(service: &v1::Service) -> usize {
    let replicas = 1 + service.replicas.len() + service.not_ready.len();
    let protected = service.protected.as_ref().map_or(0, |all| {
        let admitted: usize = all.networks.iter().map(|network| 1 + network.allow.len()).sum();
        size_of_val(all.members.as_slice()) + (all.ports.len() + admitted) * REPLICA_BYTES
    });
    replicas * REPLICA_BYTES + protected + service.exposed.len() + service.restricted.len()
}

/// All services, in messages of limited size.
pub(crate) fn all_services(state: &State, leader: &str) -> Vec<v1::Services> {
    let mut messages = vec![v1::Services::default()];
    let mut bytes = 0;
    for (id, _) in state.jobs() {
        let service = service(state, id);
        if service.gone {
            continue;
        }
        if bytes > SERVICES_BYTES {
            messages.push(v1::Services::default());
            bytes = 0;
        }
        bytes += approximate_bytes(&service);
        if let Some(last) = messages.last_mut() {
            last.services.push(service);
        }
    }
    for project in all_projects(state) {
        let hosts = project_hosts(state, &project);
        if hosts.hosts.is_empty() {
            continue;
        }
        if bytes > SERVICES_BYTES {
            messages.push(v1::Services::default());
            bytes = 0;
        }
        bytes += hosts.hosts.iter().map(String::len).sum::<usize>();
        if let Some(last) = messages.last_mut() {
            last.hosts.push(hosts);
        }
    }
    let last = messages.len() - 1;
    for (at, message) in messages.iter_mut().enumerate() {
        message.all = at == 0;
        message.more = at < last;
        message.cluster_id = state.cluster_id();
        message.recovery = state.recovery_number();
        message.position = state.last_event();
        if at == last {
            leader.clone_into(&mut message.leader);
        }
    }
    messages
}

/// A job as a service.
pub(crate) fn service(state: &State, id: &JobId) -> v1::Service {
    let project = id.project.to_string();
    let name = id.name.to_string();
    let protected = protected_addresses(state, id);
    // Other projects must not call these addresses, also while the job is no service.
    let is_gone = protected.is_none();
    let gone = v1::Service { project, job: name, gone: is_gone, protected, ..Default::default() };
    let Some(job) = state.job(id) else { return gone };
    // A framework's tasks are unrelated programs, not replicas behind one name.
    if state.frameworks().of_job(id).is_some() {
        return gone;
    }
    let mut ports = ServicePorts::default();
    let mut replicas: Vec<_> = state
        .endpoints(id, job)
        .filter_map(|alloc| replica(state, job, alloc, &mut ports))
        .collect();
    if !job.active() && replicas.is_empty() {
        return gone;
    }
    let spec = state.running_spec(job);
    for port in spec.ports() {
        ports.index(&port.name, port.protocol);
    }
    let mut not_ready = Vec::new();
    if spec.publish_not_ready {
        let others = state.live_of(id).filter(|alloc| {
            alloc.is_active()
                && !state.serves(job, alloc)
                && state.node(&alloc.node).is_some_and(|node| node.state == NodeState::Ready)
        });
        not_ready.extend(others.filter_map(|alloc| replica(state, job, alloc, &mut ports)));
    }
    let has_ready = !replicas.is_empty();
    if !has_ready {
        // A replacement may need the name of its replica to become ready.
        let named: BTreeMap<_, _> = not_ready.iter().map(|one| (one.index, one.alloc)).collect();
        let mut lost = state.lost_endpoints(id, job);
        lost.retain(|alloc| named.get(&alloc.index).is_none_or(|newest| *newest == alloc.id.0));
        replicas.extend(lost.into_iter().filter_map(|one| replica(state, job, one, &mut ports)));
    }
    let is_lost = !has_ready && !replicas.is_empty();
    let marathon_id = state.shared_app_id(id, job).cloned().unwrap_or_default();
    let canaries = canaries(state, job);
    if let Some((version, _)) = canaries {
        let runs = |alloc: u64| {
            let alloc = state.alloc(AllocId(alloc));
            alloc.is_some_and(|alloc| job.runs_alike(alloc.version, version))
        };
        replicas.iter_mut().for_each(|replica| replica.canary = runs(replica.alloc));
    }
    let steps = state.latest_deployment(job).and_then(|latest| latest.judged_steps());
    let check_round = steps.filter(|steps| steps.is_checking()).map_or(0, |steps| steps.round);
    let canary_share = canaries.map_or(0, |(_, share)| u32::from(share));
    let [exposed, restricted] = rpc::pack_exposed(&expose(state, id, job));
    v1::Service {
        gone: false,
        marathon_id,
        ports: ports.0,
        replicas,
        not_ready,
        exposed,
        restricted,
        check_round,
        canary_share,
        is_lost,
        ..gone
    }
}

/// How proxies reach a job.
fn expose(state: &State, id: &JobId, job: &Job) -> BTreeMap<PortName, ExposeSpec> {
    let mut all = state.running_spec(job).expose.clone();
    for exposed in all.values_mut() {
        (exposed.autoscaled, exposed.on_demand) = (job.scaling.is_some(), job.starts_on_demand());
    }
    for exposed in all.values_mut().filter(|exposed| exposed.hosts.is_empty()) {
        exposed.confined = state.confines_routes(id);
    }
    all
}

/// The version that runs as canaries, and their share of the requests in thousandths: until they
/// are promoted, or gone after a failure.
fn canaries(state: &State, job: &Job) -> Option<(u64, u16)> {
    let own = state.canary_deployment(job)?;
    let share = match &own.steps {
        Some(steps) if own.active() => steps.share().unwrap_or(0),
        // After a failure, a canary is only left as an endpoint if its old allocation is not ready.
        Some(_) => 1,
        None => job.spec_of(own.version).update.traffic?,
    };
    // While canaries are missing, each one gets no more than a replica does.
    let ready = state.available_now(&own.job, job);
    let is_short = own.active() && ready < state.set_size(job);
    let fair = (1000 * ready).div_ceil(job.replicas().max(1)).clamp(1, 1000) as u16;
    Some((own.version, if is_short { share.min(fair) } else { share }))
}

/// The ports of all versions that run.
#[derive(Default)]
struct ServicePorts(Vec<v1::ServicePort>);

impl ServicePorts {
    fn index(&mut self, name: &PortName, protocol: Protocol) -> u32 {
        let udp = protocol == Protocol::Udp;
        let is_known = |port: &v1::ServicePort| port.name == name.as_str() && port.udp == udp;
        let at = self.0.iter().position(is_known).unwrap_or_else(|| {
            self.0.push(v1::ServicePort { name: name.to_string(), udp });
            self.0.len() - 1
        });
        at as u32
    }
}

fn replica(
    state: &State,
    job: &Job,
    alloc: &crate::model::jobs::allocation::Allocation,
    ports: &mut ServicePorts,
) -> Option<v1::ServiceReplica> {
    if state.is_of_original(alloc) {
        return None;
    }
    let node = state.node(&alloc.node)?;
    let spec = job.spec_of(alloc.version);
    // At the node's address, the callers of such a replica could only reach other jobs.
    let is_private = alloc.grant.address.is_some()
        && spec.tasks.iter().all(|task| spec.is_on_cluster_networks(task))
        && spec.ports().all(|port| spec.is_cluster_port(port));
    let host = if is_private { String::new() } else { node.advertised_address().to_owned() };
    let port = |port: &crate::model::jobs::job::PortSpec| {
        let number = *alloc.grant.ports.get(&port.name)?;
        if let Some(address) = alloc.grant.address
            && spec.is_cluster_port(port)
        {
            return Some(v1::ReplicaPort {
                port: ports.index(&port.name, port.protocol),
                number: u32::from(port.container.unwrap_or(number)),
                host: address.to_string(),
            });
        }
        let own = spec.tasks.iter().find_map(|task| task.options.addresses.get(&port.name));
        Some(v1::ReplicaPort {
            port: ports.index(&port.name, port.protocol),
            number: u32::from(number),
            host: own.map(ToString::to_string).unwrap_or_default(),
        })
    };
    Some(v1::ServiceReplica {
        index: alloc.index,
        alloc: alloc.id.0,
        ports: spec.ports().filter_map(port).collect(),
        host,
        canary: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::jobs::job::{JobKind, JobSpec, TaskRuntime, TaskSpec};
    use crate::model::nodes::node::Node;
    use crate::model::projects::project::SettingsPatch;
    use crate::model::time::Timestamp;
    use crate::state::projects::ProjectChange;
    use crate::state::{Command, Placement, Placements, Stamp};
    use crate::tests::apply;

    #[test]
    fn an_app_leaves_mesos_dns_when_its_project_gets_its_own_ids() {
        let mut state = State::newest();
        for project in ["staging", "default"] {
            let file = format!(
                "{{ job: web, project: {project}, image: a, replicas: 1, \
                 labels: {{ marathon.id: /web }} }}"
            );
            let spec = orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0);
            apply(&mut state, Command::SubmitJob { spec: spec.into(), if_version: None });
        }
        let since = state.last_event();
        let edit = SettingsPatch { own_ids: Some(true), ..SettingsPatch::default() };
        let change = ProjectChange::Set(edit.into());
        apply(&mut state, Command::ChangeProject { project: "staging".parse().unwrap(), change });
        let mut jobs = BTreeSet::new();
        for record in state.events_after(since).unwrap() {
            add_affected(&state, &record.event, &mut jobs);
        }
        let sent: Vec<_> = jobs.iter().map(|job| service(&state, job).marathon_id).collect();
        assert_eq!(sent, ["/web", ""]);
    }

    #[test]
    fn a_replica_that_is_not_ready_is_published_on_request_and_never_as_ready() {
        for publish_not_ready in [false, true] {
            let task = TaskSpec {
                command: vec!["db".to_owned()],
                ..TaskSpec::new("db".parse().unwrap(), TaskRuntime::Process)
            };
            let kind = JobKind::Service { replicas: 1 };
            let spec = JobSpec::new("db".parse().unwrap(), kind, vec![task]);
            let id = spec.id();
            let spec = JobSpec { publish_not_ready, ..spec };
            let mut rows = Placements::default();
            rows.push(Placement {
                job: id.clone(),
                version: 1,
                index: 0,
                node: "n1".parse().unwrap(),
                ports: Vec::new(),
                gpus: Vec::new(),
                previous: None,
                step: None,
            });
            let commands = [
                Command::RegisterNode { spec: Node::example("n1").spec },
                Command::SubmitJob { spec: spec.into(), if_version: None },
                Command::Place(Box::new(rows)),
            ];
            let mut state = State::newest();
            for (index, command) in (1..).zip(commands) {
                let _ = state.apply(Stamp { index, at: Timestamp(index) }, &command.into());
            }
            let sent = service(&state, &id);
            assert!(sent.replicas.is_empty());
            assert_eq!(sent.not_ready.len(), usize::from(publish_not_ready));
        }
    }

    #[test]
    fn routes_change_when_their_version_starts() {
        let id: JobId = "web".parse().unwrap();
        let submit = |host: &str, more: &str| {
            let text = format!(
                "job: web\nimage: {host}\nreplicas: 1\nports: {{ http: 80 }}\n\
                 expose: {{ http: {{ host: {host}.example }} }}\n{more}"
            );
            let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
            Command::SubmitJob { spec: spec.into(), if_version: None }
        };
        let place = |version: u16| {
            let mut rows = Placements::default();
            rows.push(Placement {
                job: id.clone(),
                version: version.into(),
                index: 0,
                node: "n1".parse().unwrap(),
                ports: vec![20_000 + version],
                gpus: Vec::new(),
                previous: None,
                step: None,
            });
            Command::Place(Box::new(rows))
        };
        let steps = [
            (Command::RegisterNode { spec: Node::example("n1").spec }, None),
            (submit("a", ""), None),
            (place(1), Some("a.example")),
            (submit("b", "depends_on: { migrate: completed }"), Some("a.example")),
            (place(2), Some("b.example")),
        ];
        let mut state = State::newest();
        for (index, (command, expected)) in (1..).zip(steps) {
            state.apply(Stamp { index, at: Timestamp(index) }, &command.into()).reply.unwrap();
            let Some(expected) = expected else { continue };
            let routes = expose(&state, &id, state.job(&id).unwrap());
            let hosts = routes.values().flat_map(|route| route.all_hosts());
            assert_eq!(Vec::from_iter(hosts.map(|host| host.as_str())), [expected], "{index}");
        }
    }
}
