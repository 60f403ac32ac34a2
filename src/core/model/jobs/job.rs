//! Job specifications: a job, its tasks, and its placement and update policies.
//!
//! These types are validated and complete; `jobfile` reads what users write.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::autoscale::AutoscalePolicy;
pub use super::container::{ConfigFile, Logging, MountOptions, SharedNetwork, Subnet};
use super::dependency::Dependency;
pub use super::health::{CheckPort, HealthCheck, Probe};
pub use super::lifecycle::{
    CountOrPercent, DisconnectPolicy, Promotion, ReschedulePolicy, RestartPolicy, UpdateLimits,
    UpdateOrder, UpdatePolicy, UpdateStrategy,
};
pub use super::options::{Device, LogRetention, MetricsSource, NetworkMode, TaskOptions, Ulimit};
use super::placement::AvoidRule;
use crate::configuration::secret::SecretName;
use crate::configuration::{OnChange, runs_the_same};
use crate::images::image::ImageUpdate;
use crate::name::{GroupName, JobId, JobName, PortName, ProjectName, TaskName};
use crate::nodes::constraint::{Constraint, NodeProperty};
use crate::proxies::expose::ExposeSpec;
use crate::proxies::route_rules::RouteRules;
use crate::runs::workflow::{StepAction, WebhookTarget, Workflow};
use crate::time::Millis;
use crate::values::resources::{ResourceRequest, Resources};

/// The `replicas_owner` of a Compose service whose file names no number: whatever scales it.
pub const SCALE_OWNER: &str = "scale";

/// The specification of a job, in one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The owning project.
    #[serde(default)]
    pub project: ProjectName,
    /// The job's name in its project.
    pub name: JobName,
    /// The job type, with its number of replicas or runs.
    pub kind: JobKind,
    /// The job's priority, from 1 (lowest) to 100; jobs with a higher one are placed first.
    #[serde(default = "JobSpec::priority_default")]
    pub priority: u8,
    /// Labels of the job.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The tasks, which run together on one node; none in a workflow.
    pub tasks: Vec<TaskSpec>,
    /// Constraints and preferences for nodes.
    #[serde(default)]
    pub placement: Placement,
    /// Restarts on the node after a task has exited.
    #[serde(default)]
    pub restart: RestartPolicy,
    /// New placements after the restart attempts are used up.
    #[serde(default)]
    pub reschedule: ReschedulePolicy,
    /// How a new version replaces the old one.
    #[serde(default)]
    pub update: UpdatePolicy,
    /// What happens while a node has no contact with the servers.
    #[serde(default)]
    pub disconnect: DisconnectPolicy,
    /// The time from leaving the endpoints to the stop signal, so that clients notice.
    #[serde(default = "JobSpec::shutdown_delay_default")]
    pub shutdown_delay: Millis,
    /// Whether the DNS names of single replicas resolve while they are not ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub publish_not_ready: bool,
    /// What the job's name resolves to on cluster networks; the default depends on
    /// `has_replica_addresses`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint_mode: Option<crate::networks::EndpointMode>,
    /// The system that sets the number of replicas, for example an autoscaler: submissions don't
    /// change it then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas_owner: Option<String>,
    /// The autoscaling policy. With one, `kind` has only the number of replicas to start with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Arc<AutoscalePolicy>>,
    /// Jobs that have to be ready before a new version starts, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<Dependency>,
    /// How its ports are reached through proxies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expose: BTreeMap<PortName, ExposeSpec>,
    /// The steps of a workflow, which has no tasks of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Arc<Workflow>>,
    /// Whether the submission's sender may use volumes and networks that exist already. Only set in
    /// a submission, never stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopts_existing: bool,
    /// The changes to the job's images. Only set in a submission, never stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_update: Option<Box<ImageUpdate>>,
}

impl JobSpec {
    /// A job with default settings.
    pub fn new(name: JobName, kind: JobKind, tasks: Vec<TaskSpec>) -> Self {
        Self {
            project: ProjectName::default(),
            name,
            kind,
            priority: Self::priority_default(),
            labels: BTreeMap::new(),
            tasks,
            placement: Placement::default(),
            restart: RestartPolicy::default(),
            reschedule: kind.reschedule_default(),
            update: UpdatePolicy::default(),
            disconnect: DisconnectPolicy::default(),
            shutdown_delay: Self::shutdown_delay_default(),
            publish_not_ready: false,
            endpoint_mode: None,
            replicas_owner: None,
            autoscale: None,
            depends_on: Vec::new(),
            expose: BTreeMap::new(),
            workflow: None,
            adopts_existing: false,
            image_update: None,
        }
    }

    /// The default of `shutdown_delay`: 2 seconds.
    pub const fn shutdown_delay_default() -> Millis {
        Millis::from_secs(2)
    }

    /// Whether it has data that stays on the node: in named volumes, or in directories of the host
    /// that were made for it.
    pub fn has_local_data(&self) -> bool {
        self.tasks.iter().any(|task| task.volumes.iter().any(|mount| task.has_local_data_at(mount)))
    }

    /// Whether it is a service of a Compose file.
    pub fn is_compose(&self) -> bool {
        self.tasks.iter().any(TaskSpec::is_compose)
    }

    /// Whether it has an address of its own in a network.
    fn has_fixed_address(&self) -> bool {
        let mut networks = self.tasks.iter().flat_map(|task| task.options.networks.values());
        networks.any(|network| network.address.is_some())
    }

    /// Whether a replacement starts before or after the old replica stops. By default before,
    /// except for replicas that can't run twice: with a fixed host port, data on the node, or one
    /// per node.
    pub fn order(&self) -> UpdateOrder {
        let unique = self.has_local_data()
            || self.ports().any(|port| port.host.is_some())
            || self.kind == JobKind::System
            || self.has_fixed_address();
        match (self.update.limits, self.update.order) {
            (Some(limits), _) if limits.max_surge.is_zero() => UpdateOrder::StopFirst,
            (None, Some(order)) => order,
            (None, None) if unique => UpdateOrder::StopFirst,
            _ => UpdateOrder::StartFirst,
        }
    }

    /// Whether it has data in a path of the host, and states neither an order nor a strategy that
    /// lets two replicas use that at once.
    pub fn stops_first_for_host_data(&self) -> bool {
        let UpdatePolicy { strategy, order, limits, .. } = self.update;
        matches!(self.kind, JobKind::Service { .. })
            && (strategy, order, limits) == (UpdateStrategy::Rolling, None, None)
            && self.tasks.iter().any(TaskSpec::has_host_data)
    }

    /// How many of `replicas` may be unavailable during a planned change, and how many more may
    /// run.
    pub fn unavailable_and_surge(&self, replicas: u32) -> (u32, u32) {
        match (self.update.limits, self.order()) {
            (Some(limits), _) => limits.of(replicas),
            (None, UpdateOrder::StartFirst) => (0, self.update.max_parallel),
            (None, UpdateOrder::StopFirst) => (self.update.max_parallel, 0),
        }
    }

    /// How many of `replicas` are replaced at a time in the job's [order](Self::order).
    pub fn max_parallel(&self, replicas: u32) -> u32 {
        match self.unavailable_and_surge(replicas) {
            (unavailable, 0) => unavailable,
            (_, surge) => surge,
        }
    }

    /// Whether it came from Marathon or through its API.
    pub fn is_from_marathon(&self) -> bool {
        self.tasks.iter().any(TaskSpec::is_from_marathon)
    }

    /// The webhook that is notified of a failed run.
    pub fn on_failure(&self) -> Option<&WebhookTarget> {
        self.workflow.as_ref()?.on_failure.as_ref()
    }

    /// The jobs without which it can't start: those that it depends on, and those that it runs
    /// with.
    pub fn needs(&self) -> impl Iterator<Item = &JobId> {
        self.depends_on.iter().map(|needed| &needed.job).chain(&self.placement.with)
    }

    /// The default priority.
    pub const fn priority_default() -> u8 {
        50
    }

    /// The default of `min_healthy`. Without a check, a container that exits at once counts as
    /// ready until it does. One second is enough to detect that, before an old replica is stopped
    /// for it.
    pub fn min_healthy_default(&self) -> Millis {
        let checked = |task: &TaskSpec| task.healthcheck.is_some() || task.readiness.is_some();
        let runs_on = !matches!(self.kind, JobKind::Batch { .. } | JobKind::Workflow);
        if runs_on && !self.tasks.iter().any(checked) { Millis::from_secs(1) } else { Millis(0) }
    }

    /// The ports of a task that get a TCP check since they have a route, and the task has no check of
    /// its own. Marathon runs an app without checks whether it listens or not.
    pub fn unchecked_routes<'t>(&self, task: &'t TaskSpec) -> Vec<&'t PortSpec> {
        if task.checks().next().is_some()
            || self.labels.contains_key(crate::mesos::marathon::LABEL_ID)
        {
            return Vec::new();
        }
        let is_routed = |port: &&PortSpec| {
            port.protocol == Protocol::Tcp && self.expose.contains_key(&port.name)
        };
        task.ports.iter().filter(is_routed).collect()
    }

    /// The ID of the job.
    pub fn id(&self) -> JobId {
        JobId { project: self.project.clone(), name: self.name.clone() }
    }

    /// The resources that an allocation reserves: the sum of its tasks.
    pub fn reserved(&self) -> Resources {
        self.tasks
            .iter()
            .fold(Resources::default(), |sum, task| sum.plus(task.resources.reserved()))
    }

    /// The most CPU that an allocation can use, in thousandths of a core; none if a task has no limit.
    pub fn cpu_limit(&self) -> Option<u64> {
        self.tasks.iter().map(|task| task.resources.cpu_milli).sum()
    }

    /// The job itself, and the batch jobs of its steps.
    pub fn parts(&self) -> impl Iterator<Item = &JobSpec> {
        let steps = self.workflow.iter().flat_map(|workflow| workflow.tasks());
        std::iter::once(self).chain(steps.map(|step| &**step))
    }

    /// Changes each of its [parts](Self::parts).
    pub fn each_part(&mut self, mut change: impl FnMut(&mut JobSpec)) {
        change(self);
        for step in self.workflow.iter_mut().flat_map(|workflow| &mut Arc::make_mut(workflow).steps)
        {
            if let StepAction::Task(task) = &mut step.action {
                change(Arc::make_mut(&mut task.spec));
            }
        }
    }

    /// The job's own tasks, and those of its steps.
    pub fn all_tasks(&self) -> impl Iterator<Item = &TaskSpec> {
        self.parts().flat_map(|part| &part.tasks)
    }

    /// The names of the images that a workflow's version can pin for its runs.
    pub fn pinnable_images(&self) -> impl Iterator<Item = &str> {
        let images = self.all_tasks().filter_map(TaskSpec::image);
        images.filter(|(_, pull)| *pull != PullPolicy::Always).map(|(name, _)| name)
    }

    /// The named volumes of all tasks.
    pub fn named_volumes(&self) -> impl Iterator<Item = &str> {
        self.all_tasks().flat_map(|task| &task.volumes).filter_map(|mount| match &mount.source {
            VolumeSource::Named(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Whether a task has templates that read variables.
    pub fn has_templates(&self) -> bool {
        self.all_tasks().any(|task| !task.options.templates.is_empty())
    }

    /// The secrets that its tasks, its webhook and its routes use, with duplicates.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        let webhook = self.on_failure().and_then(|notice| notice.secret.as_ref());
        self.all_tasks()
            .flat_map(|task| task.options.secrets.names())
            .chain(webhook)
            .chain(self.password_secrets())
    }

    /// The rules of the ports that have some.
    pub fn route_rules(&self) -> impl Iterator<Item = (&PortName, &RouteRules)> {
        self.expose
            .iter()
            .map(|(port, exposed)| (port, &exposed.rules))
            .filter(|(_, rules)| !rules.is_empty())
    }

    /// The secrets with the passwords for its routes.
    pub fn password_secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.expose.values().filter_map(|exposed| exposed.rules.password_secret())
    }

    /// The most disruptive effect on its running replicas when a secret changes.
    pub fn on_change_of(&self, secret: &SecretName) -> Option<&OnChange> {
        let uses = self.tasks.iter().flat_map(|task| task.options.secrets.uses());
        let ways = uses.filter(|one| one.name == *secret).map(|one| &one.on_change);
        ways.max_by_key(|way| (**way == OnChange::Restart, **way != OnChange::None))
    }

    /// Whether a task gets a token with the job's identity.
    pub fn has_identity(&self) -> bool {
        self.all_tasks().any(|task| task.options.secrets.identity)
    }

    /// The ports of all tasks, in order.
    pub fn ports(&self) -> impl Iterator<Item = &PortSpec> {
        self.tasks.iter().flat_map(|task| &task.ports)
    }

    /// Whether replicas of both specifications are identical. Ignores the number of replicas,
    /// labels of the job, priority, and policies that only affect replacements.
    pub fn runs_the_same_as(&self, other: &JobSpec) -> bool {
        self.tasks.len() == other.tasks.len()
            && self.tasks.iter().zip(&other.tasks).all(|(one, other)| runs_the_same(one, other))
            && self.workflow == other.workflow
            && self.restart == other.restart
            && self.placement.require == other.placement.require
            && std::mem::discriminant(&self.kind) == std::mem::discriminant(&other.kind)
    }
}

/// The type of a job.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::Display,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum JobKind {
    /// Keeps a number of replicas running.
    Service {
        /// The desired number of replicas.
        replicas: u32,
    },
    /// Runs to completion.
    Batch {
        /// A run that takes longer is stopped; counted from the first start of its tasks.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timeout: Option<Millis>,
        /// The number of runs that have to succeed.
        #[serde(default = "JobKind::one")]
        completions: u32,
        /// The maximum number of runs at the same time.
        #[serde(default = "JobKind::one")]
        parallelism: u32,
        /// How often failed runs are rescheduled before the job fails.
        #[serde(default)]
        retries: u32,
    },
    /// Runs one replica on every node that fits.
    System,
    /// Runs steps that depend on each other, once for each run.
    Workflow,
    /// Has the tasks that a Mesos framework launches.
    Framework,
}

impl JobKind {
    const fn one() -> u32 {
        1
    }

    /// A batch job with a single run.
    pub const fn once(timeout: Option<Millis>) -> Self {
        Self::Batch { timeout, completions: 1, parallelism: 1, retries: 0 }
    }

    /// The reschedule policy of a job file that sets none: what runs until it is stopped never gives
    /// up. Other jobs read only the delays.
    pub fn reschedule_default(self) -> ReschedulePolicy {
        match self {
            Self::Service { .. } | Self::System => {
                ReschedulePolicy { attempts: None, ..ReschedulePolicy::default() }
            }
            Self::Batch { .. } | Self::Workflow | Self::Framework => ReschedulePolicy::default(),
        }
    }

    /// The restart policy of a job file that sets none: a run of a batch job is not repeated.
    pub fn restart_default(self) -> RestartPolicy {
        match self {
            Self::Batch { .. } => RestartPolicy { attempts: 0, ..RestartPolicy::default() },
            _ => RestartPolicy::default(),
        }
    }

    /// The type in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The specification of a task: a container or a process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The task's name in the job; that of the job if it is the only task.
    pub name: TaskName,
    /// The task's runtime: container or process.
    pub runtime: TaskRuntime,
    /// The entry point that replaces the image's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// The command: arguments of the entry point for a container, the program itself for a process.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Environment variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// The ports that the task listens on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortSpec>,
    /// The task's resource requests and limits.
    #[serde(default)]
    pub resources: ResourceRequest,
    /// The volumes that the task mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeMount>,
    /// The user: `name`, `uid` or `uid:gid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The working directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// The stop signal, for example `SIGTERM` [default: the runtime's].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// The time from the stop signal to SIGKILL.
    #[serde(default = "TaskSpec::stop_grace_default")]
    pub stop_grace: Millis,
    /// Linux capabilities added to the runtime's default set, without `CAP_`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cap_add: Vec<String>,
    /// Linux capabilities to remove; `ALL` removes all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cap_drop: Vec<String>,
    /// Whether the root file system is read-only.
    #[serde(default)]
    pub read_only: bool,
    /// The liveness check: on failure, the task is restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthCheck>,
    /// The readiness check: on failure, the replica receives no traffic. Without one, it is ready
    /// when healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness: Option<HealthCheck>,
    /// Labels of the task, which are also set on the container.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The other scheduler whose environment variables are set too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub legacy_environment: Option<LegacyEnvironment>,
    /// Options that few tasks need.
    #[serde(default, skip_serializing_if = "TaskOptions::is_empty")]
    pub options: TaskOptions,
}

impl TaskSpec {
    /// A task with default settings.
    pub fn new(name: TaskName, runtime: TaskRuntime) -> Self {
        Self {
            name,
            runtime,
            entrypoint: None,
            command: Vec::new(),
            environment: BTreeMap::new(),
            ports: Vec::new(),
            resources: ResourceRequest::default(),
            volumes: Vec::new(),
            user: None,
            working_dir: None,
            stop_signal: None,
            stop_grace: Self::stop_grace_default(),
            cap_add: Vec::new(),
            cap_drop: Vec::new(),
            read_only: false,
            healthcheck: None,
            readiness: None,
            labels: BTreeMap::new(),
            legacy_environment: None,
            options: TaskOptions::default(),
        }
    }

    /// All the task's checks, of liveness and readiness.
    pub fn checks(&self) -> impl Iterator<Item = &HealthCheck> {
        let further = self.options.healthchecks.iter().chain(&self.options.readiness);
        self.healthcheck.iter().chain(&self.readiness).chain(further)
    }

    /// Whether it expects what Marathon gave its tasks.
    pub fn is_from_marathon(&self) -> bool {
        self.legacy_environment == Some(LegacyEnvironment::Marathon)
    }

    /// Whether it is the container of a Compose service.
    pub fn is_compose(&self) -> bool {
        self.legacy_environment == Some(LegacyEnvironment::Compose) && self.image().is_some()
    }

    /// The name of its image, and when that is pulled; none for a process.
    pub fn image(&self) -> Option<(&str, PullPolicy)> {
        match &self.runtime {
            TaskRuntime::Docker { image, pull, .. } => Some((image, *pull)),
            TaskRuntime::Process => None,
        }
    }

    /// The volumes declared by its image at which it mounts nothing.
    pub fn unmounted<'t>(&'t self, declared: &'t [String]) -> impl Iterator<Item = &'t str> {
        let is_free = |path: &&str| {
            self.volumes.iter().all(|mount| mount.target.trim_end_matches('/') != *path)
        };
        declared.iter().map(String::as_str).filter(is_free)
    }

    /// The paths of its volumes without a name: its own, and those that its image declares.
    pub fn anonymous_volumes<'t>(
        &'t self,
        declared: &'t [String],
    ) -> impl Iterator<Item = &'t str> {
        let own = self.volumes.iter().filter(|mount| mount.source == VolumeSource::Own);
        own.map(|mount| mount.target.trim_end_matches('/')).chain(self.unmounted(declared))
    }

    /// Whether its ports are those of the host.
    pub fn is_on_host_network(&self) -> bool {
        self.runtime == TaskRuntime::Process || self.options.network == NetworkMode::Host
    }

    /// The default of `stop_grace`: 10 seconds, like Docker.
    pub const fn stop_grace_default() -> Millis {
        Millis::from_secs(10)
    }
}

/// The runtime of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum TaskRuntime {
    /// A container.
    Docker {
        /// The image with its tag or digest.
        image: String,
        /// When the image is pulled.
        #[serde(default)]
        pull: PullPolicy,
        /// Credentials for its registry [default: those of the node].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        registry: Option<RegistryAuth>,
    },
    /// A process on the host.
    Process,
}

impl TaskRuntime {
    /// The runtime's name in the list of nodes.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}

/// Another scheduler whose environment variables a task expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LegacyEnvironment {
    /// Marathon's variables: `PORT0`, `PORTS` and `PORT_<NAME>` with host ports, and
    /// `MESOS_TASK_ID`.
    Marathon,
    /// Compose, which sets no variables. orch sets no `PORT` either, which programs would mistake
    /// for their own setting.
    Compose,
    /// The variables of a framework's task: `MESOS_TASK_ID` and `MESOS_SANDBOX`, and no `PORT`.
    Mesos,
}

/// When an image is pulled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum PullPolicy {
    /// If the node does not have it.
    #[default]
    Missing,
    /// Before every start.
    Always,
    /// Never; the node must have it.
    Never,
}

/// Credentials for a registry.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryAuth {
    /// User name.
    pub username: String,
    /// Password or token; never shown again.
    pub password: String,
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryAuth({}, …)", self.username)
    }
}

/// A port that a task listens on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSpec {
    /// The port's name, unique in the job.
    pub name: PortName,
    /// The port in the container; absent: the same number as on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<u16>,
    /// A fixed host port; absent: chosen from the node's range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<u16>,
    /// The port's protocol: `tcp` or `udp`.
    #[serde(default)]
    pub protocol: Protocol,
}

/// The protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP
    #[default]
    Tcp,
    /// UDP
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// A volume of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMount {
    /// The source.
    pub source: VolumeSource,
    /// The absolute path in the task.
    pub target: String,
    /// Whether it is read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// Files of the host that only reveal its time zone.
pub const PUBLIC_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// Whether a host path has the host's time zone, or is part of its time zone database.
pub fn is_time_zone_path(path: &str) -> bool {
    PUBLIC_FILES.contains(&path)
        || (std::path::Path::new(path).starts_with("/usr/share/zoneinfo") && !path.contains(".."))
}

impl VolumeMount {
    /// Whether it only reads time zones, which needs no permission.
    pub fn is_time_zone(&self) -> bool {
        self.read_only
            && matches!(&self.source, VolumeSource::Path(path) if is_time_zone_path(path))
    }

    /// Whether agents of all releases and `host_paths` of policies allow it. `apply` depends on it.
    pub fn is_public(&self) -> bool {
        let VolumeSource::Path(path) = &self.source else { return false };
        self.read_only && PUBLIC_FILES.contains(&path.as_str())
    }
}

/// The source of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeSource {
    /// A file or directory of the host, below one of the node's allowed roots.
    Path(String),
    /// A named volume on the node.
    Named(String),
    /// A tmpfs.
    Tmpfs,
    /// A new volume of the engine, which is removed with the task; that of a Compose service with
    /// its job.
    Own,
}

/// The constraints and preferences of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct Placement {
    /// Constraints that a node has to meet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<Constraint>,
    /// Weighted preferences; a negative weight avoids nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prefer: Vec<Preference>,
    /// The node properties over whose values replicas are spread evenly.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<NodeProperty>,
    /// The maximum number of replicas on one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_per_node: Option<u32>,
    /// The maximum number of replicas on all nodes with the same value of a subject.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub max_per: BTreeMap<NodeProperty, u32>,
    /// The node properties that have the same value on the nodes of all replicas.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub same: Vec<NodeProperty>,
    /// The jobs that it runs with: only nodes with a replica of each of them are used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<JobId>,
    /// The group of the project's jobs whose replicas all run on one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub together: Option<GroupName>,
    /// The jobs whose replicas it is kept away from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub avoid: Vec<AvoidRule>,
    /// Whether the runs of a batch job are placed all at once, or not at all.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gang: bool,
}

impl Placement {
    /// Whether the nodes of other replicas decide which values of a subject a node may have.
    pub fn limits_values(&self) -> bool {
        !self.max_per.is_empty() || !self.same.is_empty()
    }

    /// Whether the job has to run beside other jobs.
    pub fn has_companions(&self) -> bool {
        !self.with.is_empty() || self.together.is_some()
    }

    /// Whether a constraint has a regular expression.
    pub fn has_patterns(&self) -> bool {
        let preferred = self.prefer.iter().map(|preference| &preference.rule);
        self.require.iter().chain(preferred).any(Constraint::has_pattern)
    }
}

/// A constraint with a weight from -100 to 100.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preference {
    /// The constraint.
    pub rule: Constraint,
    /// The weight.
    pub weight: i8,
}
