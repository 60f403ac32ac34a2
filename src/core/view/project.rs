//! Projects: their settings, quota, waiting jobs and usage.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::budget::Spending;
use super::time::Time;
use crate::model::ownership::NameKind;
use crate::model::project::ProjectState;
use crate::open_enum::open_enum;

/// The name that stands for all projects where a name is shared.
pub const ALL_PROJECTS: &str = "*";

/// A project: a namespace that owns jobs, secrets, variables and volumes, and has its own quota and
/// members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProjectRow {
    /// The project's name.
    pub name: String,
    /// The project's state.
    pub state: ProjectRowState,
    /// The time since which the project has its state.
    pub state_since: Time,
    /// The project's purpose; may be empty.
    pub description: String,
    /// The project's labels.
    pub labels: BTreeMap<String, String>,
    /// The tokens that are members of the project, with their role in it.
    pub members: BTreeMap<String, String>,
    /// The highest priority that the project's jobs may have.
    pub max_priority: u8,
    /// The resources that a task reserves if its job file does not set them, by resource. CPU is in
    /// cores, and memory and disk are in bytes.
    pub defaults: BTreeMap<String, f64>,
    /// Placement constraints for all jobs of the project, for example `node.class == gpu`. The jobs
    /// run only on nodes that match all of them.
    pub nodes: Vec<String>,
    /// Whether the nodes that match the project's constraints (in `nodes`) are reserved for it, so
    /// that jobs of other projects don't run there.
    pub exclusive: bool,
    /// Whether the project is isolated on its nodes: tasks that are host processes run as a Unix
    /// user of its own, and its named volumes get a prefix that separates them from other
    /// projects'.
    pub isolate: bool,
    /// Whether the project has its own namespace of app and job IDs in the APIs that are compatible
    /// with Marathon and Chronos. If so, its tokens see only that namespace, and not the one that
    /// other projects share.
    #[serde(default)]
    pub own_ids: bool,
    /// The project's weight when projects compete for capacity beyond their guaranteed resources. A
    /// higher weight gives the project a larger share.
    pub weight: u32,
    /// The project's dominant share: the largest fraction of any of the cluster's resources that it
    /// reserves, divided by its `weight`. Among replicas of equal priority, those of the project
    /// with the lowest share are placed first.
    pub share: f64,
    /// The amounts that the project reserves and may reserve: `cpu`, `memory`, `disk`, `gpu`,
    /// `replicas`, `jobs`, `volumes`, `messages`, `images`.
    pub quota: BTreeMap<String, QuotaRow>,
    /// The number of replicas that are not placed.
    pub waiting: u32,
    /// The problem that needs attention; may be empty.
    pub message: String,
    /// The time when the project was created.
    pub created_at: Time,
    /// The name of the token that created the project. Empty if the project was created implicitly,
    /// because a job, a variable or a token referred to it before it existed.
    pub created_by: String,
}

open_enum! {
    /// The state of a project. `inactive`: submitted jobs wait until the project is started.
    /// `active`: jobs run. `paused`: no new replica or workflow run starts. `completed`: its jobs
    /// are stopped, and it is read-only. `deleting`: it disappears when its last replica has
    /// stopped.
    ProjectRowState {
        Inactive = "inactive",
        Active = "active",
        Paused = "paused",
        Completed = "completed",
        Deleting = "deleting",
    }
}

impl From<ProjectState> for ProjectRowState {
    fn from(state: ProjectState) -> Self {
        match state {
            ProjectState::Inactive => Self::Inactive,
            ProjectState::Active => Self::Active,
            ProjectState::Paused => Self::Paused,
            ProjectState::Completed => Self::Completed,
            ProjectState::Deleting => Self::Deleting,
        }
    }
}

/// A project's quota for one resource, and how much of it the project reserves. Amounts are in
/// cores for CPU, in bytes for sizes, and otherwise counts.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct QuotaRow {
    /// The amount that is reserved now.
    pub reserved: f64,
    /// The part of the reserved amount that the project's guarantee does not cover. Replicas that
    /// use it can be preempted. Reported only for `cpu`, `memory`, `disk` and `gpu`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub borrowed: Option<f64>,
    /// The amount that the project is configured to get, whatever other projects run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guaranteed: Option<f64>,
    /// The amount that is actually guaranteed at present. Guarantees shrink in proportion when the
    /// cluster lacks capacity, for example while nodes are lost or draining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guaranteed_now: Option<f64>,
    /// The most that the project may reserve of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
}

/// A project, with its jobs that have unplaced replicas.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProjectStatus {
    /// The project.
    #[serde(flatten)]
    pub row: ProjectRow,
    /// Jobs with replicas that are not placed, by priority and age.
    pub waiting_jobs: Vec<WaitingJob>,
    /// The project's budget, which limits what the runs of its workflows may spend, with the
    /// spending in the current period. Not set if the project has no budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<Spending>,
    /// The policies that apply to the project's jobs.
    pub policies: Vec<String>,
    /// Host names, URL paths, volumes and networks with the projects that own them. First come
    /// those that this project shares with others or that others share with it, then some of the
    /// rest that it owns.
    #[serde(default)]
    pub names: Vec<NameRow>,
    /// The number of further host names, paths, volumes and networks that the project owns, but
    /// that are left out of the list `names`.
    #[serde(default)]
    pub more_names: u64,
    /// What the project's existing jobs may keep although new jobs would be refused it, because
    /// they already had it when the cluster began to check tokens and to separate projects.
    #[serde(default)]
    pub exceptions: Vec<ExceptionRow>,
}

/// A name that only one project can own: a host name, a URL path, a volume or a network, or a job
/// that is shared. Other projects can use the name only if its owner shares it with them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NameRow {
    /// The kind of the name.
    pub kind: OwnedNameKind,
    /// The name.
    pub name: String,
    /// The project that owns the name. Empty if the owner has released the name, so that no project
    /// owns it.
    pub owner: String,
    /// The other projects that may use the name, or `*` for all projects. Only the owner sees this
    /// list: it is empty in the status of any other project.
    pub shared_with: Vec<String>,
}

open_enum! {
    /// The kind of a name that a project can own or share with other projects: a host name
    /// (`host`), a URL path that is exposed without a host name (`path`), a named volume, a
    /// network, or a job.
    OwnedNameKind {
        Host = "host",
        Path = "path",
        Volume = "volume",
        Network = "network",
        Job = "job",
    }
}

impl From<NameKind> for OwnedNameKind {
    fn from(kind: NameKind) -> Self {
        match kind {
            NameKind::Host => Self::Host,
            NameKind::Path => Self::Path,
            NameKind::Volume => Self::Volume,
            NameKind::Network => Self::Network,
            NameKind::Job => Self::Job,
        }
    }
}

/// A request to change which project owns, or may use, a host name, URL path, volume, network or
/// job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NameRequest {
    /// The change: `claim` makes the project the name's owner, `release` ends its ownership,
    /// `share` lets another project use the name, and `unshare` ends that.
    pub action: String,
    /// The kind of the name.
    pub kind: OwnedNameKind,
    /// The name.
    pub name: String,
    /// The project with which to share the name or to stop sharing it, or `*` for all projects. It
    /// applies only to the actions `share` and `unshare`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<String>,
}

/// Something that an existing job may keep although a new job would be refused it, such as a host
/// name that another project owns. The job already had it when the cluster began to check tokens
/// and to separate projects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExceptionRow {
    /// The job's project.
    pub project: String,
    /// The job.
    pub job: String,
    /// What the job may keep, in words. The text is written to follow the job's name, with which it
    /// forms a sentence.
    pub keeps: String,
    /// The permission that would be needed to submit a new job with the same setting. Empty if the
    /// exception is the use of a name, such as a host name, that another project owns.
    pub permission: String,
}

/// A job with replicas that are not placed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WaitingJob {
    /// The job's name in the project.
    pub job: String,
    /// The number of the job's replicas that have no node. For a workflow, the number of its steps
    /// that wait for a node.
    pub replicas: u32,
    /// The job's priority.
    pub priority: u8,
    /// The time when the job's version was submitted.
    pub since: Time,
    /// The reason why the replicas wait.
    pub reason: String,
}

/// Cores, bytes or a count: a number, or a text as in job files, for example `8Gi`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Amount {
    /// A number.
    Number(f64),
    /// A text.
    Text(String),
}

/// The settings with which to create or change a project. A field that is absent is not changed. In
/// a field that is a map, a `null` value removes that key.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectRequest {
    /// The project's name. It applies only when the project is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether to create the project inactive, so that its jobs wait until the project is started.
    /// It applies only when the project is created.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inactive: bool,
    /// An existing project to use as a template: the new project gets a copy of its settings,
    /// budget, variables and policies, but not of its secrets. It applies only when the project is
    /// created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub like: Option<String>,
    /// The project's purpose.
    pub description: Option<String>,
    /// The project's labels.
    pub labels: BTreeMap<String, Option<String>>,
    /// The project's members. Each key is the name of a token, and its value is the token's role in
    /// the project: `viewer`, `operator`, `developer` or `admin`.
    pub members: BTreeMap<String, Option<String>>,
    /// The highest priority that the project's jobs may have, 1 to 100.
    pub max_priority: Option<u8>,
    /// The resources that a task reserves if its job file does not set them. The keys are `cpu`,
    /// `memory` and `disk`.
    #[schema(value_type = BTreeMap<String, Amount>)]
    pub defaults: BTreeMap<String, Option<Amount>>,
    /// Placement constraints for all jobs of the project, for example `node.class == gpu`. The jobs
    /// run only on nodes that match all of them.
    pub nodes: Option<Vec<String>>,
    /// Whether the nodes that match the project's constraints (in `nodes`) are reserved for it, so
    /// that jobs of other projects don't run there.
    pub exclusive: Option<bool>,
    /// Whether the project is isolated on its nodes: tasks that are host processes run as a Unix
    /// user of its own, and its named volumes get a prefix that separates them from other
    /// projects'.
    pub isolate: Option<bool>,
    /// Whether the project has its own namespace of app and job IDs in the APIs that are compatible
    /// with Marathon and Chronos. If so, its tokens see only that namespace, and not the one that
    /// other projects share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_ids: Option<bool>,
    /// The project's guaranteed resources: `cpu`, `memory`, `disk`, `gpu`.
    #[schema(value_type = BTreeMap<String, Amount>)]
    pub guaranteed: BTreeMap<String, Option<Amount>>,
    /// The upper limits of the project's quota. The keys are `cpu`, `memory`, `disk`, `gpu`,
    /// `replicas`, `jobs`, `volumes`, `messages` (bytes stored in topics) and `images` (bytes of
    /// pushed images).
    #[schema(value_type = BTreeMap<String, Amount>)]
    pub max: BTreeMap<String, Option<Amount>>,
    /// The project's weight when projects compete for capacity beyond their guaranteed resources. A
    /// higher weight gives the project a larger share.
    pub weight: Option<u32>,
}

/// The pause of a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct PauseProject {
    /// Whether to also stop the project's running replicas [default: false].
    pub stop: bool,
}

/// The deletion of a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct DeleteProject {
    /// Whether to also delete the project's jobs, variables, policies and tokens [default: false].
    pub cascade: bool,
}

/// The usage of a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ProjectUsageQuery {
    /// The start of the reported time (RFC 3339) [default: 30 days before `until`].
    pub since: Option<String>,
    /// The end of the reported time [default: now].
    pub until: Option<String>,
    /// Whether to return CSV instead of JSON [default: false].
    pub csv: bool,
}

/// What a project has reserved and used.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProjectUsage {
    /// The project.
    pub project: String,
    /// The start of the reported time.
    pub since: Time,
    /// The end of the reported time.
    pub until: Time,
    /// The usage of each job, including deleted jobs.
    pub jobs: BTreeMap<String, Hours>,
    /// The sum of the usage of all jobs.
    pub total: Hours,
    /// The prices in the cluster's variable `orch/prices`, if that exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prices: Option<Prices>,
    /// The reasons why data is missing.
    pub gaps: Vec<String>,
}

/// The resources that were reserved and used over a period, as amounts multiplied by hours: 2 cores
/// for 3 hours are 6 core hours.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Hours {
    /// Reserved core hours.
    pub core_hours: f64,
    /// Used core hours.
    pub core_hours_used: f64,
    /// Reserved GiB hours of memory.
    pub memory_gib_hours: f64,
    /// Used GiB hours of memory.
    pub memory_gib_hours_used: f64,
    /// GPU hours.
    pub gpu_hours: f64,
    /// The price of what was reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<f64>,
}

/// Prices per hour.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Prices {
    /// The price of a core per hour.
    pub cpu: f64,
    /// The price of a GiB of memory per hour.
    pub memory: f64,
    /// The price of a GPU per hour.
    pub gpu: f64,
    /// The unit of the prices, for example `EUR`.
    pub currency: String,
}

impl ProjectUsage {
    /// A header, and a line for each job.
    pub fn csv(&self) -> String {
        let mut text = "project,job,since,until,core_hours,core_hours_used,memory_gib_hours,\
                        memory_gib_hours_used,gpu_hours,cost\n"
            .to_owned();
        let Self { project, since, until, .. } = self;
        for (job, one) in &self.jobs {
            let numbers = [
                Some(one.core_hours),
                Some(one.core_hours_used),
                Some(one.memory_gib_hours),
                Some(one.memory_gib_hours_used),
                Some(one.gpu_hours),
                one.cost,
            ];
            let numbers = numbers.map(|one| one.map(|one| format!("{one:.6}")).unwrap_or_default());
            text.push_str(&format!("{project},{job},{since},{until},{}\n", numbers.join(",")));
        }
        text
    }
}
