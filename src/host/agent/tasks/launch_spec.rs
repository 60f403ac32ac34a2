//! The launch spec that a runtime gets: a task with its assigned ports and GPUs, and its
//! environment.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::runtime::RuntimeError;
use crate::model::images::image::ImageChoice;
use crate::model::jobs::allocation::Assignment;
use crate::model::jobs::job::{JobKind, LegacyEnvironment, Protocol, TaskRuntime, TaskSpec};
use crate::model::mesos::marathon::{LABEL_ID, LABEL_SERVICE_PORTS, instance_id, task_id};
use crate::model::name::{AllocId, JobId, NodeName, PortName, ProjectName, TaskName};
use crate::model::projects::ownership::ClusterName;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::stamp::ExpectedData;
use crate::model::volumes::volume::{VolumeGrant, VolumeId, VolumeIdentity, VolumeUse};
use crate::sandbox::SandboxPaths;
use crate::secrets::TaskSecretInputs;

/// The owner of tasks: an agent only touches its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOwner {
    pub cluster_id: u64,
    pub node: NodeName,
}

impl TaskOwner {
    /// A name in the engine: readable, and unique for each cluster and node, since several may share
    /// an engine.
    pub(crate) fn engine_name(&self, name: &str) -> String {
        let whose = format!("{:x} {}", self.cluster_id, self.node);
        let mark = xxhash_rust::xxh3::xxh3_64(whose.as_bytes()) as u32;
        format!("{name}-{mark:08x}")
    }

    /// The cluster ID as a label value.
    pub(crate) fn cluster_label(&self) -> String {
        format!("{:016x}", self.cluster_id)
    }
}

/// Identifies a task of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskKey {
    pub alloc: AllocId,
    /// The task's name in the job.
    pub task: TaskName,
}

impl std::fmt::Display for TaskKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.alloc, self.task)
    }
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedPort {
    /// Its name in the job.
    pub name: PortName,
    /// The port on which the task listens.
    pub inside: u16,
    /// The port on the host.
    pub host: u16,
    /// The scheduler chose the host port, so that another one can replace it.
    pub chosen: bool,
    /// `tcp` or `udp`.
    pub protocol: Protocol,
    /// The address of the host on which it is published; none: that of the agent.
    pub address: Option<IpAddr>,
    /// The allocation's address, if the port is reached only there, and not on the host.
    pub cluster_address: Option<Ipv4Addr>,
}

impl PublishedPort {
    /// The number that callers connect to.
    fn reached_at(&self) -> u16 {
        if self.cluster_address.is_some() { self.inside } else { self.host }
    }

    /// The address on which it is published by an agent that uses `own`.
    pub(crate) fn address_on(&self, own: IpAddr) -> IpAddr {
        self.address.unwrap_or(own)
    }
}

/// Checks that the agent may publish on each port's address: with `--bind-address`, the operator
/// has restricted where ports are reachable.
///
/// # Errors
/// If it may not.
pub(crate) fn check_addresses(order: &LaunchSpec) -> Result<(), RuntimeError> {
    let own = order.bind_address;
    let allowed = |address: IpAddr| own.is_unspecified() || address == own || address.is_loopback();
    let refused = order.opened_ports().find_map(|port| {
        let mut addresses = port.address.into_iter().chain(order.further_addresses(port));
        Some((&port.name, addresses.find(|address| !allowed(*address))?))
    });
    match refused {
        Some((port, address)) => Err(RuntimeError::Failed(format!(
            "port {port} can't be published on {address}: this node publishes on {own} only (--bind-address)"
        ))),
        None => Ok(()),
    }
}

/// A task with everything that is needed to start it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaunchSpec {
    pub key: TaskKey,
    pub owner: TaskOwner,
    /// The generation of the order.
    pub generation: u64,
    pub job: JobId,
    /// The replica.
    pub index: u32,
    pub spec: TaskSpec,
    /// Its complete environment.
    pub environment: BTreeMap<String, String>,
    pub ports: Vec<PublishedPort>,
    /// The address on which they are published.
    pub bind_address: IpAddr,
    /// The address of its container on cluster networks.
    pub cluster_address: Option<Ipv4Addr>,
    /// The numbers of its GPUs.
    pub gpus: Vec<u32>,
    /// The resolver of its container; none: the engine's.
    pub resolver: Option<ContainerResolver>,
    /// Additional inputs if it is a step of a run.
    pub step: Option<StepInputs>,
    /// Where its secrets are.
    pub secrets: TaskSecretInputs,
    /// Where its directories are.
    pub sandbox: SandboxPaths,
    /// The ports of the tasks that use its network, which its container publishes too.
    pub shared_ports: Vec<PublishedPort>,
    /// The volumes and networks that must have been created for their owning project.
    pub owners: Vec<(ClusterName, ProjectName)>,
    /// The cluster's choice of its image.
    pub image_choice: Option<ImageChoice>,
    /// The ID of its image; none: the image that the name resolves to.
    pub image_id: Option<String>,
    /// What its anonymous volumes belong to.
    pub volumes_of: VolumeScope,
    /// The anonymous volumes of allocations up to this one were purged.
    pub purged_up_to: Option<AllocId>,
    /// It gets only those anonymous volumes of earlier allocations that have data.
    pub renews_anonymous: bool,
    /// The named volumes that have to exist, with their identities.
    pub expected_volumes: BTreeMap<String, VolumeIdentity>,
    /// The grants of its allocation, with what else those volumes must have, by their names here.
    pub grants: BTreeMap<VolumeId, VolumeGrant>,
    /// What the host paths and anonymous volumes of its allocation must have.
    pub expected: ExpectedData,
}

/// What the anonymous volumes of a task belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeScope {
    /// They end with its container.
    Container,
    /// The next container of the replica gets them.
    Replica,
    /// The job's next container on this node gets them, whatever its replica number.
    Node,
}

/// The additional inputs of a step of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepInputs {
    /// The host directory that it shares with the agent: outputs, checkpoint, heartbeat.
    pub shared: PathBuf,
    /// A tar file with the artifacts of earlier steps, for its working directory.
    pub files: Option<PathBuf>,
}

impl StepInputs {
    /// The mount point of the shared directory in containers.
    pub const TARGET: &str = "/run/orch";
}

/// The DNS settings of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerResolver {
    /// The address of the DNS server.
    pub address: IpAddr,
    /// The domains in which it searches names.
    pub search: Vec<String>,
    /// Its options; none: those of the host.
    pub options: Vec<String>,
}

impl LaunchSpec {
    /// The paths of the anonymous volumes that outlast its container, given those of its image.
    pub(crate) fn lasting_volumes<'o>(&'o self, declared: &'o [String]) -> Vec<&'o str> {
        let lasts = |target: &&str| {
            // The command of `orch exec --new` would be a second writer.
            let has_data = !self.key.alloc.is_of_command() && self.spec.keeps_anonymous(target);
            self.volumes_of != VolumeScope::Container && (self.spec.is_compose() || has_data)
        };
        let mut all = Vec::from_iter(self.spec.anonymous_volumes(declared));
        // A new image may no longer declare the volume that has the data.
        for (task, mount) in &self.expected.anonymous {
            if let DataMount::Anonymous(target) = mount
                && *task == self.key.task
                && self.spec.keeps_anonymous(target)
                && !all.contains(&target.as_str())
            {
                all.push(target);
            }
        }
        all.into_iter().filter(lasts).collect()
    }

    /// The host name and address of a task on cluster networks.
    pub(crate) fn cluster_host(&self) -> Option<(String, Ipv4Addr)> {
        let name = crate::model::networks::host_name(&self.job.name, self.key.alloc);
        Some((name, self.cluster_address?))
    }

    /// The launch spec for the task with that name; none if the assignment has no such task.
    pub(crate) fn new(
        assignment: &Assignment,
        task: &TaskName,
        owner: &TaskOwner,
        address: &str,
        bind_address: IpAddr,
    ) -> Option<Self> {
        let spec = assignment.spec.tasks.iter().find(|spec| spec.name == *task)?.clone();
        // GPUs are distributed in the order of the tasks. Shares are all of the only device.
        let before: u32 = assignment
            .spec
            .tasks
            .iter()
            .take_while(|other| other.name != *task)
            .map(|other| other.resources.gpu)
            .sum();
        let gpus = assignment
            .grant
            .gpus
            .iter()
            .copied()
            .skip(before as usize)
            .take(spec.resources.reserved().gpu_devices() as usize)
            .collect::<Vec<_>>();
        let ports = published_ports(assignment, &spec);
        let others = assignment.spec.tasks.iter();
        let others = others.filter(|other| other.options.network_of.as_ref() == Some(task));
        let shared_ports = others.flat_map(|other| published_ports(assignment, other)).collect();
        let volumes_of = match assignment.spec.kind {
            _ if !assignment.spec.passes_on_anonymous() || assignment.grant.attempt.is_some() => {
                VolumeScope::Container
            }
            JobKind::System => VolumeScope::Node,
            _ => VolumeScope::Replica,
        };
        let expected_volumes = spec.volumes.iter().filter_map(|mount| {
            let id = spec.volume_of(mount, None)?;
            let mut grants = assignment.grant.volumes.iter();
            let grant = grants.find(|grant| {
                grant.id.is_process == id.is_process && grant.id.copy_name(grant.number) == id.name
            })?;
            Some((id.name, grant.expected.clone()?))
        });
        let expected_volumes = expected_volumes.collect();
        let grants = assignment.grant.volumes.iter();
        let grants = grants.map(|grant| (grant.id.copy(grant.number), grant.clone()));
        let mut order = Self {
            expected_volumes,
            grants: grants.collect(),
            expected: assignment.expected.clone(),
            key: TaskKey { alloc: assignment.id, task: task.clone() },
            owner: owner.clone(),
            generation: assignment.grant.generation,
            job: assignment.spec.id(),
            index: assignment.index,
            cluster_address: if spec.has_cluster_network() {
                assignment.grant.address
            } else {
                None
            },
            // Compose passes on all of them.
            renews_anonymous: assignment.grant.renews_anonymous || !spec.is_compose(),
            spec,
            environment: BTreeMap::new(),
            ports,
            bind_address,
            gpus,
            resolver: None,
            step: None,
            secrets: TaskSecretInputs::default(),
            sandbox: SandboxPaths::default(),
            shared_ports,
            owners: assignment.owners.clone(),
            image_choice: assignment.grant.images.get(task).cloned(),
            image_id: None,
            volumes_of,
            purged_up_to: *assignment.grant.purged_up_to,
        };
        order.environment = environment(&order, assignment, address);
        Some(order)
    }

    /// Expects the volumes on which a task of the allocation has started. The cluster does so only
    /// once it has the report of that start, and has listed the node's volumes.
    pub(crate) fn expect_mounted_volumes(
        &mut self,
        assignment: &Assignment,
        has_started: impl Fn(&TaskName) -> bool,
    ) {
        // The copies of a system job are disposable.
        if assignment.spec.kind == JobKind::System {
            return;
        }
        let mounts = |task: &TaskSpec, id: &VolumeId| {
            task.volumes.iter().any(|mount| task.volume_of(mount, None).as_ref() == Some(id))
        };
        for VolumeUse { id, is_disposable, .. } in assignment.spec.volume_uses(false) {
            let has_record =
                assignment.grant.volumes.iter().any(|grant| grant.id.copy(grant.number) == id);
            let was_mounted =
                assignment.spec.tasks.iter().any(|it| has_started(&it.name) && mounts(it, &id));
            if has_record && was_mounted && !is_disposable && mounts(&self.spec, &id) {
                self.expected_volumes.entry(id.name).or_default();
            }
        }
    }

    /// Sets the Mesos task ID, for the start after that many restarts.
    pub(crate) fn set_mesos_task_id(&mut self, assignment: &Assignment, restarts: u32) {
        let id = mesos_task_id(&self.key, assignment, restarts);
        if !self.spec.environment.contains_key(MESOS_TASK_ID) {
            self.environment.insert(MESOS_TASK_ID.to_owned(), id.clone());
        }
        self.spec.labels.entry(MESOS_TASK_ID.to_owned()).or_insert(id);
    }

    /// The addresses on which a port is published beside its first.
    pub(crate) fn further_addresses(&self, port: &PublishedPort) -> impl Iterator<Item = IpAddr> {
        self.spec.options.addresses_of(&port.name).skip(1)
    }

    /// The container's name.
    pub(crate) fn container_name(&self) -> String {
        self.container_name_of(&self.key.task)
    }

    /// The name of the container of a task of the same allocation.
    pub(crate) fn container_name_of(&self, task: &TaskName) -> String {
        let Self { job, index, key, owner, .. } = self;
        owner.engine_name(&format!("orch-{}-{index}-{task}-{}", job.name, key.alloc))
    }

    /// The ports that its start opens on the host: none in the network of another task.
    pub(crate) fn opened_ports(&self) -> impl Iterator<Item = &PublishedPort> {
        let all = self.ports.iter().chain(&self.shared_ports);
        all.filter(|port| self.spec.options.network_of.is_none() && port.cluster_address.is_none())
    }
}

/// A task's ports with their assigned host ports.
pub(crate) fn published_ports(assignment: &Assignment, spec: &TaskSpec) -> Vec<PublishedPort> {
    spec.ports
        .iter()
        .filter_map(|port| {
            let host = *assignment.grant.ports.get(&port.name)?;
            Some(PublishedPort {
                name: port.name.clone(),
                inside: port.container.unwrap_or(host),
                host,
                chosen: port.host.is_none(),
                protocol: port.protocol,
                address: spec.options.addresses.get(&port.name).copied(),
                cluster_address: if assignment.spec.is_cluster_port(port) {
                    assignment.grant.address
                } else {
                    None
                },
            })
        })
        .collect()
}

fn environment(
    order: &LaunchSpec,
    assignment: &Assignment,
    address: &str,
) -> BTreeMap<String, String> {
    let mut environment = BTreeMap::new();
    let mut set = |key: &str, value: String| environment.insert(key.to_owned(), value);
    set("ORCH_JOB", order.job.name.to_string());
    set("ORCH_PROJECT", order.job.project.to_string());
    set("ORCH_TASK", order.key.task.to_string());
    set("ORCH_ALLOC_ID", order.key.alloc.to_string());
    set("ORCH_INDEX", order.index.to_string());
    set("ORCH_NODE", order.owner.node.to_string());
    set("ORCH_VERSION", assignment.version.to_string());
    set("ORCH_HOST", address.to_owned());
    if let Some(address) = assignment.grant.address {
        set("ORCH_CLUSTER_ADDRESS", address.to_string());
    }
    if let Some(attempt) = &assignment.grant.attempt {
        set("ORCH_RUN", format!("{}.{}", order.job.name, order.index));
        set("ORCH_STEP", attempt.name.clone());
        set("ORCH_CELL", attempt.cell.to_string());
        set("ORCH_ATTEMPT", attempt.number.to_string());
        if let Some(span) = attempt.span {
            set("TRACEPARENT", span.to_string());
        }
    }
    let services = assignment.spec.tasks.iter().filter(|task| task.options.step.service);
    let of_services = services.flat_map(|task| published_ports(assignment, task));
    for port in of_services.filter(|port| port.cluster_address.is_none()) {
        let name = port.name.as_str().to_ascii_uppercase().replace('-', "_");
        set(&format!("HOST_PORT_{name}"), port.host.to_string());
    }
    let on_host = order.spec.is_on_host_network();
    let is_compose = order.spec.legacy_environment == Some(LegacyEnvironment::Compose);
    if !is_compose && !order.spec.is_from_framework() {
        for (i, port) in order.ports.iter().enumerate() {
            let name = port.name.as_str().to_ascii_uppercase().replace('-', "_");
            let inside = if on_host { port.host } else { port.inside };
            if i == 0 {
                set("PORT", inside.to_string());
            }
            set(&format!("PORT_{name}"), inside.to_string());
            if port.cluster_address.is_none() {
                set(&format!("HOST_PORT_{name}"), port.host.to_string());
            }
        }
    }
    if order.spec.legacy_environment == Some(LegacyEnvironment::Marathon) {
        // Many programs take HOST as the address to listen on, so only tasks from Marathon get it.
        set("HOST", address.to_owned());
        marathon(order, assignment, &mut set);
    }
    if order.spec.is_from_framework() {
        set(MESOS_TASK_ID, mesos_task_id(&order.key, assignment, 0));
    }
    if !order.gpus.is_empty() {
        let list = order.gpus.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        set("NVIDIA_VISIBLE_DEVICES", list.clone());
        if order.spec.resources.gpu_milli > 0 {
            set("ORCH_GPU_SHARE", order.spec.resources.reserved().gpu_amount().to_string());
        }
        if order.spec.runtime == TaskRuntime::Process {
            // A process can access all GPUs; CUDA itself respects this variable.
            set("CUDA_VISIBLE_DEVICES", list);
            set("CUDA_DEVICE_ORDER", "PCI_BUS_ID".to_owned());
        }
    }
    environment.extend(order.spec.environment.clone());
    environment
}

/// Marathon's variables: its ports are host ports if they are published, and also have numbers.
fn marathon(
    order: &LaunchSpec,
    assignment: &Assignment,
    set: &mut impl FnMut(&str, String) -> Option<String>,
) {
    // Containers of a pod got the endpoints of the others.
    let tasks = assignment.spec.tasks.iter();
    for port in tasks.flat_map(|task| published_ports(assignment, task)) {
        let name = port.name.as_str().to_ascii_uppercase().replace('-', "_");
        set(&format!("ENDPOINT_{name}"), port.inside.to_string());
        if port.cluster_address.is_none() {
            set(&format!("EP_HOST_{name}"), port.host.to_string());
        }
        set(&format!("EP_CONTAINER_{name}"), port.inside.to_string());
    }
    let hosts: Vec<String> = order.ports.iter().map(|port| port.reached_at().to_string()).collect();
    for (i, port) in order.ports.iter().enumerate() {
        let name = port.name.as_str().to_ascii_uppercase().replace('-', "_");
        if i == 0 {
            set("PORT", port.reached_at().to_string());
        }
        set(&format!("PORT{i}"), port.reached_at().to_string());
        set(&format!("PORT_{}", port.inside), port.reached_at().to_string());
        set(&format!("PORT_{name}"), port.reached_at().to_string());
    }
    // On the host's network, the number in a port's definition is its service port.
    if order.spec.is_on_host_network()
        && let Some(defined) = assignment.spec.labels.get(LABEL_SERVICE_PORTS)
    {
        for (number, host) in defined.split(',').zip(&hosts) {
            if let Ok(number @ 1..) = number.parse::<u16>() {
                set(&format!("PORT_{number}"), host.clone());
            }
        }
    }
    if !hosts.is_empty() {
        set("PORTS", hosts.join(","));
    }
    set(MESOS_TASK_ID, mesos_task_id(&order.key, assignment, 0));
}

/// The variable, and the label of containers, by which tasks find themselves in Marathon's API.
pub(crate) const MESOS_TASK_ID: &str = "MESOS_TASK_ID";

fn mesos_task_id(key: &TaskKey, assignment: &Assignment, restarts: u32) -> String {
    let spec = &assignment.spec;
    if let Some(id) = assignment.grant.mesos_task.as_deref()
        && spec.tasks.iter().any(TaskSpec::is_from_framework)
    {
        return id.to_owned();
    }
    let instance = spec.labels.get(LABEL_ID).map(|id| instance_id(id, assignment.id));
    let id = instance.map(|instance| task_id(&instance, &spec.name, &key.task, restarts));
    id.unwrap_or_else(|| key.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};
    use crate::model::jobs::allocation::Grant;
    use crate::model::volumes::volume::VolumeGrant;

    #[test]
    fn a_restart_expects_the_volumes_of_the_first_start_before_the_cluster_does() {
        let file = "job: db\nreplicas: 1\nimage: a:1\n\
                    volumes: ['data:/d', 'untracked:/u', { source: cache, target: /c, disposable: true }]";
        let spec = read(file, Format::Yaml).unwrap().remove(0);
        let volumes = ["data", "cache"].map(|name| VolumeGrant {
            id: VolumeId { name: name.to_owned(), is_process: false },
            number: 0,
            writes: true,
            expected: None,
            shares_with: Vec::new(),
            mark: None,
            stamp: None,
            last_move: None,
            read_only: Vec::new(),
        });
        let assignment = Assignment {
            id: AllocId(7),
            version: 1,
            index: 0,
            grant: Grant { volumes: volumes.to_vec().into(), ..Grant::default() },
            spec: spec.into(),
            owners: Vec::new(),
            is_canary: false,
            expected: Default::default(),
        };
        let owner = TaskOwner { cluster_id: 1, node: "n1".parse().unwrap() };
        let task = "db".parse().unwrap();
        let bind = Ipv4Addr::LOCALHOST.into();
        let mut order = LaunchSpec::new(&assignment, &task, &owner, "10.0.0.1", bind).unwrap();
        order.expect_mounted_volumes(&assignment, |_| false);
        assert!(order.expected_volumes.is_empty());
        order.expect_mounted_volumes(&assignment, |_| true);
        assert_eq!(Vec::from_iter(order.expected_volumes.into_keys()), ["data"]);
    }

    #[test]
    fn a_task_of_a_framework_has_its_id_and_no_port_variables() {
        let mut spec =
            read("job: web\nimage: a:1\nports: { http: 80 }", Format::Yaml).unwrap().remove(0);
        spec.tasks[0].legacy_environment = Some(LegacyEnvironment::Mesos);
        let ports = [("http".parse().unwrap(), 31_000)].into();
        let grant = Grant { ports, mesos_task: Some("t.1".to_owned()).into(), ..Grant::default() };
        let id = AllocId(7);
        let spec = spec.into();
        let owners = Vec::new();
        let assignment = Assignment {
            id,
            version: 1,
            index: 0,
            grant,
            spec,
            owners,
            is_canary: false,
            expected: Default::default(),
        };
        let owner = TaskOwner { cluster_id: 1, node: "n1".parse().unwrap() };
        let task = "web".parse().unwrap();
        let bind = Ipv4Addr::LOCALHOST.into();
        let mut order = LaunchSpec::new(&assignment, &task, &owner, "10.0.0.1", bind).unwrap();
        order.environment.retain(|name, _| !name.starts_with("ORCH_"));
        assert_eq!(order.environment, BTreeMap::from([(MESOS_TASK_ID.into(), "t.1".into())]));
        assert!(order.spec.needs_sandbox());
        assert_eq!(order.spec.sandbox_path(), "/mnt/mesos/sandbox");
    }

    #[test]
    fn a_task_that_asks_for_it_finds_what_marathon_set() {
        let file = "job: web\nreplicas: 1\nimage: a:1\nenvironment: { PORT1: mine }\n\
                    ports: { http: 80, admin-api: auto }\n";
        let of = |text: &str| {
            let spec = read(text, Format::Yaml).unwrap().remove(0);
            let ports = [("http", 31_000), ("admin-api", 31_001)];
            let ports = ports.map(|(name, port)| (name.parse().unwrap(), port)).into();
            let address = spec.cluster_task().map(|_| Ipv4Addr::new(10, 192, 0, 2));
            let assignment = Assignment {
                is_canary: false,
                expected: Default::default(),
                id: AllocId(7),
                version: 1,
                index: 0,
                grant: Grant { ports, address, ..Grant::default() },
                spec: spec.into(),
                owners: Vec::new(),
            };
            let owner = TaskOwner { cluster_id: 1, node: "n1".parse().unwrap() };
            let task = "web".parse().unwrap();
            let address = "10.0.0.1";
            let bind = "0.0.0.0".parse().unwrap();
            LaunchSpec::new(&assignment, &task, &owner, address, bind).unwrap().environment
        };
        let plain = of(file);
        assert_eq!((plain["PORT"].as_str(), plain["PORT_HTTP"].as_str()), ("80", "80"));
        assert!(!plain.contains_key("PORT0") && !plain.contains_key("MESOS_TASK_ID"));
        let compose = of(&format!("{file}legacy_environment: compose\n"));
        assert!(compose.keys().all(|key| key == "PORT1" || key.starts_with("ORCH_")));
        assert_eq!((plain.get("HOST"), plain["ORCH_HOST"].as_str()), (None, "10.0.0.1"));
        let network = "networks: { n: { scope: cluster } }";
        let member = of(&format!("{file}legacy_environment: marathon\n{network}"));
        assert_eq!((member["PORTS"].as_str(), member["PORT_80"].as_str()), ("80,31001", "80"));
        assert!(member.values().all(|value| !value.contains("31000")), "{member:?}");
        let legacy = of(&format!("{file}legacy_environment: marathon\n"));
        for (key, value) in [
            ("PORT", "31000"),
            ("PORT0", "31000"),
            ("PORT_HTTP", "31000"),
            ("PORT_80", "31000"),
            ("PORT1", "mine"),
            ("PORT_ADMIN_API", "31001"),
            ("PORT_31001", "31001"),
            ("PORTS", "31000,31001"),
            ("HOST", "10.0.0.1"),
            ("HOST_PORT_HTTP", "31000"),
            ("MESOS_TASK_ID", "a7-web"),
            ("ENDPOINT_HTTP", "80"),
            ("EP_HOST_HTTP", "31000"),
            ("EP_CONTAINER_ADMIN_API", "31001"),
        ] {
            assert_eq!(legacy.get(key).map(String::as_str), Some(value), "{key}");
        }
    }
}
