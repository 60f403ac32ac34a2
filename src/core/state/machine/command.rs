//! Every command that changes the state. Variants and fields are only ever added, so that this
//! release can apply a log written by an older one.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::codec::{self, CodecError};
use super::table::Change;
use crate::access::AccessChange;
use crate::access::roles::RoleChange;
use crate::alerts::AlertChange;
use crate::alerts::anomalies::AnomalyChange;
use crate::alerts::notifications::NotificationChange;
use crate::configuration::secrets::SecretChange;
use crate::configuration::variables::VariableChange;
use crate::deployments::checks::StepChange;
use crate::jobs::autoscale::ScalingChange;
use crate::limits::{LARGE_REQUEST_BYTES_MAX, REQUEST_BYTES_MAX};
use crate::mesos::frameworks::FrameworkChange;
use crate::mesos::marathon::MarathonChange;
use crate::mesos::masters::MesosMasterChange;
use crate::model::configuration::variable::{Layer, VariablePath};
use crate::model::deployments::deployment::DeploymentId;
use crate::model::jobs::allocation::{AllocReport, StopReason};
use crate::model::jobs::job::JobSpec;
use crate::model::name::{AllocId, JobId, NodeName, ProjectName, ServerName, TaskName};
use crate::model::nodes::capability::Capabilities;
use crate::model::nodes::node::{NodeSpec, NodeState};
use crate::model::reason::Reason;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::trace::SpanContext;
use crate::networks::NetworkChange;
use crate::nodes::pools::PoolChange;
use crate::projects::ProjectChange;
use crate::projects::policies::PolicyChange;
use crate::proxies::certificates::CertificateChange;
use crate::runs::RunChange;
use crate::runs::budgets::BudgetChange;
use crate::sources::SourceChange;
use crate::state::zk::{ZkBatch, ZkImportStep};
use crate::topics::TopicChange;

/// A command with its idempotency key. A log entry contains a batch of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Retries with the same key get the first reply and change nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// Distinguishes requests with the same key; 0 without a key. Computed by the server that
    /// receives the request, since other releases may encode the same command differently.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub fingerprint: u64,
    /// The fingerprint without the caller's name, if the command has that; ignored below format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub callerless_fingerprint: Option<u64>,
    /// Whose key it is; ignored below format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_owner: Option<Arc<crate::KeyOwner>>,
    /// The span of the API request, if its server sends traces; ignored below format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<SpanContext>,
    /// The caller, if the cluster has sources and the command may cause drift.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The caller, if the command writes a standing order; ignored below format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Arc<crate::authors::RequestAuthor>>,
    /// The versions that it submits are held, since their migration may follow in another request;
    /// ignored below format 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_versions: bool,
    /// It is refused if it would replace something; ignored below format 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_new: bool,
    pub command: Command,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Self {
            idempotency_key: None,
            fingerprint: 0,
            callerless_fingerprint: None,
            key_owner: None,
            trace: None,
            by: None,
            author: None,
            holds_versions: false,
            only_new: false,
            command,
        }
    }
}

impl Request {
    /// A request that may be retried with `key`.
    ///
    /// # Errors
    /// If the command can't be encoded.
    pub fn idempotent(key: String, command: Command) -> Result<Self, CodecError> {
        let bytes = match &command {
            // A retry is checked against the variables of its own time.
            Command::ChangeVariable(change) => codec::to_bytes(&Command::from(VariableChange {
                checked: None,
                reservation: None,
                ..(**change).clone()
            }))?,
            // And against the images of its own time.
            Command::SubmitJob { spec, if_version } if spec.image_update.is_some() => {
                let spec = Arc::new(JobSpec { image_update: None, ..(**spec).clone() });
                codec::to_bytes(&Command::SubmitJob { spec, if_version: *if_version })?
            }
            Command::ChangeRelease(change) => {
                codec::to_bytes(&Command::from(change.without_image_updates()))?
            }
            Command::ChangeRuns(change) => {
                codec::to_bytes(&Command::ChangeRuns(Box::new(change.without_time())))?
            }
            // And against the revision that its first attempt has made.
            Command::ChangeSource(change) => {
                codec::to_bytes(&change.action.clone().on(&change.id))?
            }
            _ => codec::to_bytes(&command)?,
        };
        let fingerprint = xxh3_64(&bytes);
        Ok(Self { idempotency_key: Some(key), fingerprint, ..command.into() })
    }
}

/// A change of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the ID of a new cluster; has no effect if repeated.
    FoundCluster {
        /// A random ID.
        cluster_id: u64,
    },
    /// Creates a job, or a new version of it.
    SubmitJob {
        /// The complete job.
        spec: Arc<JobSpec>,
        /// Only if this is the current version; 0: only if the job does not exist.
        if_version: Option<u64>,
    },
    /// Stops a job.
    StopJob {
        job: JobId,
        /// Also delete it when its allocations have ended.
        purge: bool,
    },
    /// Changes the number of replicas of a service.
    ScaleJob {
        job: JobId,
        /// The new number.
        replicas: u32,
    },
    /// Registers a node whose agent has connected.
    RegisterNode {
        /// The agent's description of its host.
        spec: NodeSpec,
    },
    /// Sets the state of a node whose agent is unreachable or has shut down.
    SetNodeState {
        node: NodeName,
        /// Only if this agent is still registered for the node.
        agent_id: u64,
        /// The new state.
        state: NodeState,
        /// The reason.
        reason: Reason,
    },
    /// Sets whether a node is eligible for new work.
    SetEligibility {
        node: NodeName,
        /// Whether it is.
        eligible: bool,
    },
    /// Drains a node.
    DrainNode {
        node: NodeName,
        /// After this time, everything left is stopped.
        deadline: Option<Millis>,
    },
    /// Removes a node that is not connected.
    RemoveNode { node: NodeName },
    /// Places allocations.
    Place(Box<Placements>),
    /// Stops allocations.
    StopAllocs {
        /// The allocations with the reason.
        stops: Vec<(AllocId, StopReason)>,
    },
    /// Reports of an agent about its allocations.
    ReportAllocs {
        /// The agent's node.
        node: NodeName,
        /// The ID of the agent.
        agent_id: u64,
        reports: Vec<AllocReport>,
    },
    /// Deletes expired objects.
    CollectGarbage {
        /// Ended allocations; others are ignored.
        allocs: Vec<AllocId>,
        /// Purged jobs and finished batch jobs; those with running allocations are ignored.
        jobs: Vec<JobId>,
        /// Deletes the replies to idempotent requests from before this time.
        replies_before: Timestamp,
    },
    /// Writes a variable.
    PutVariable {
        project: ProjectName,
        path: VariablePath,
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// Only if the last write had this index; 0: only if the variable does not exist.
        if_index: Option<u64>,
    },
    /// Deletes a variable.
    DeleteVariable {
        project: ProjectName,
        path: VariablePath,
        /// Only if the last write had this index.
        if_index: Option<u64>,
    },
    /// Uploads a chunk of a snapshot to restore. Chunks arrive in order; the first one discards
    /// earlier uploads.
    RestoreChunk {
        /// The offset of its first byte.
        offset: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Replaces the state with the uploaded snapshot.
    RestoreCommit {
        /// The total size in bytes.
        length: u64,
        /// The `xxh3` checksum.
        checksum: u64,
        /// Leave ZooKeeper's tree, sessions and imports as they are.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keep_zk: bool,
    },
    /// Retires a server that is being removed: its ID can't rejoin.
    RetireServer {
        /// Its ID.
        id: u64,
        /// Its name.
        name: ServerName,
    },
    /// Promotes a canary or blue-green deployment.
    PromoteDeployment { deployment: DeploymentId },
    /// Pauses or resumes a deployment.
    PauseDeployment {
        deployment: DeploymentId,
        /// Whether to pause it.
        paused: bool,
    },
    /// Completes a deployment: all replicas run the version and are ready.
    CompleteDeployment { deployment: DeploymentId },
    /// Fails or aborts a deployment.
    FailDeployment {
        deployment: DeploymentId,
        /// The reason.
        reason: Reason,
        /// Whether to revert to the last healthy version, if there is one.
        revert: bool,
    },
    /// Submits an earlier version again.
    RollbackJob {
        job: JobId,
        /// The version; none: the last healthy one that differs from the current one.
        to: Option<u64>,
    },
    /// Restarts a job: a deployment replaces all replicas with new ones of the same version.
    RestartJob { job: JobId },
    /// Moves allocations to other nodes; each stops when its replacement is ready.
    MoveAllocs { moves: Vec<AllocMove> },
    /// Preempts allocations of lower priority, or borrowed ones for a guarantee.
    PreemptAllocs {
        victims: Vec<AllocId>,
        /// The job that needs their capacity.
        by: JobId,
    },
    /// Marks disconnected allocations as lost, when `disconnect.replace_after` has passed.
    LoseAllocs { allocs: Vec<AllocId> },
    /// Gives up rescheduling failed allocations.
    GiveUpAllocs {
        /// The allocations with the reason.
        allocs: Vec<(AllocId, Reason)>,
    },
    /// Ends the probation of a node.
    EndProbation { node: NodeName },
    /// Requests of ZooKeeper clients.
    Zk(Box<ZkBatch>),
    /// Expires sessions of ZooKeeper clients.
    ExpireZkSessions {
        /// The sessions, with the connection that each had then.
        sessions: Vec<(i64, u64)>,
    },
    /// A step of an import from ZooKeeper.
    ImportZk {
        /// The name of the import.
        name: String,
        step: Box<ZkImportStep>,
    },
    /// Creates a job and adopts containers of another scheduler as its first replicas.
    AdoptJob {
        /// The complete job, whose name must not exist yet.
        spec: Arc<JobSpec>,
        /// The containers. If one can't be adopted, nothing changes.
        adoptions: Vec<Adoption>,
    },
    /// Raises the cluster's format, since all servers support a newer one; see `format`.
    RaiseFormat {
        /// The new format.
        format: u32,
    },
    /// Uploads a part of a request that is too large for one entry; see `parts`.
    RequestPart {
        /// A random ID of the request.
        id: u64,
        /// The number of the part, from 0. Parts may arrive in any order, and more than once.
        number: u32,
        /// A part of the encoded request.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Applies a request whose parts have all arrived.
    WholeRequest {
        /// The ID of the request.
        id: u64,
        /// The number of its parts.
        parts: u32,
    },
    /// Drops the parts of requests that were abandoned.
    DropParts {
        /// The IDs of the requests.
        ids: Vec<u64>,
    },
    /// Changes authorities, members or tokens.
    ChangeAccess(Box<AccessChange>),
    /// Changes the certificates of services.
    ChangeCertificates(Box<CertificateChange>),
    /// Starts and changes runs of workflows.
    ChangeRuns(Box<RunChange>),
    /// Creates, changes or deletes a project.
    ChangeProject { project: ProjectName, change: ProjectChange },
    /// Changes policies, or requests scans.
    ChangeRules(Box<PolicyChange>),
    /// Changes a variable of any layer.
    ChangeVariable(Box<VariableChange>),
    /// A change through Marathon's API.
    ChangeMarathon(Box<MarathonChange>),
    /// Changes a secret, or the keys of all.
    ChangeSecrets(Box<SecretChange>),
    /// Changes a custom role, a binding or an issuer.
    ChangeRoles(Box<RoleChange>),
    /// Continues a request that was too much for one entry; see `backlog`.
    Continue,
    /// Makes later writes of variables wait for one in this layer.
    ReserveLayer {
        /// A random ID of the reservation.
        id: u64,
        layer: Layer,
    },
    /// Ends the reservation of a write that was not made.
    ReleaseLayer {
        /// The ID of the reservation.
        id: u64,
    },
    /// Sets cluster time, and moves all deadlines with it.
    SetTime {
        /// The cluster time at which the clocks were read.
        from: Timestamp,
        /// The time that the clocks showed.
        to: Timestamp,
    },
    /// Starts and ends anomalies.
    ChangeAnomalies(Box<AnomalyChange>),
    /// Changes CPU and memory of a running service or system job.
    ResizeJob {
        /// The stored specification of `if_version`, with the new resources.
        spec: Arc<JobSpec>,
        /// The version that has to be the current one.
        if_version: u64,
        /// The JSON of its declaration as an app or pod, with the new resources.
        marathon: Option<Arc<str>>,
    },
    /// Records that a snapshot of the whole cluster was saved.
    RecordBackup,
    /// Changes a receiver or a silence, or records a delivery.
    ChangeNotifications(Box<NotificationChange>),
    /// Changes rule files or alerts.
    ChangeAlerts(Box<AlertChange>),
    /// Scales or pins an autoscaled service.
    ChangeScaling(Box<ScalingChange>),
    /// Decides on the current step of a deployment.
    ChangeStep(Box<StepChange>),
    /// Changes a pool of nodes.
    ChangePools(Box<PoolChange>),
    /// Changes a budget, or counts what running steps have spent.
    ChangeBudgets(Box<BudgetChange>),
    /// Changes a source, or makes a step of its sync.
    ChangeSource(Box<SourceChange>),
    /// Changes addresses and keys of cluster networks.
    ChangeNetworks(Box<NetworkChange>),
    /// Changes a topic, or publishes and consumes messages.
    ChangeTopics(Box<TopicChange>),
    /// Changes a Mesos framework, or its tasks.
    ChangeFramework(Box<FrameworkChange>),
    /// Changes how Mesos' clients find the leader.
    ChangeMesosMasters(Box<MesosMasterChange>),
    /// Changes the records of volumes.
    ChangeVolumes(Box<crate::volumes::VolumeChange>),
    /// Changes which proxies are expected to report.
    ChangeProxies(Box<crate::proxies::ProxyChange>),
    /// Records what an agent reports to be wrong with its host.
    SetNodeFault {
        node: NodeName,
        /// None: it is over.
        fault: Option<String>,
    },
    /// Like `RestoreCommit`, with the options that older formats lack.
    Restore { length: u64, checksum: u64, options: crate::RestoreOptions },
    /// Changes a backup, or one of its runs.
    ChangeBackup(Box<crate::backups::BackupChange>),
    /// Adds the capabilities that were left out when a node registered below format 5.
    SetNodeCapabilities {
        node: NodeName,
        /// That of the agent which sent them. If the node has another by now, nothing changes.
        version: String,
        capabilities: Capabilities,
    },
    /// Records that the cluster runs, so that a long time without an entry is a gap.
    MarkTime {
        /// The end of the last gap, if the clocks have confirmed it.
        confirms: Option<Timestamp>,
        /// When the leader began with its own clock, if all servers were down before.
        started_at: Option<Timestamp>,
    },
    /// Resumes all that restores have paused, and ends a rehearsal.
    ResumeRestore,
    /// Submits, ends or undoes a release.
    ChangeRelease(Box<crate::deployments::releases::ReleaseChange>),
    /// Changes the pushed images of a project.
    ChangeImages(crate::images::ImageChange),
    /// Starts the services and system jobs of a rehearsal, which continues.
    ResumeServices,
}

/// A `match` on a command, with one expression for all commands whose contents implement `Change`,
/// followed by the arms for the others. This is the only list of those commands.
#[macro_export]
macro_rules! match_command {
    ($command:expr, |$change:ident| $each:expr, { $($others:tt)* }) => {
        match $command {
            $crate::Command::ChangeAccess($change) => $each,
            $crate::Command::ChangeCertificates($change) => $each,
            $crate::Command::ChangeRuns($change) => $each,
            $crate::Command::ChangeRules($change) => $each,
            $crate::Command::ChangeVariable($change) => $each,
            $crate::Command::ChangeMarathon($change) => $each,
            $crate::Command::ChangeSecrets($change) => $each,
            $crate::Command::ChangeRoles($change) => $each,
            $crate::Command::ChangeAnomalies($change) => $each,
            $crate::Command::ChangeBudgets($change) => $each,
            $crate::Command::ChangeScaling($change) => $each,
            $crate::Command::ChangeStep($change) => $each,
            $crate::Command::ChangeNotifications($change) => $each,
            $crate::Command::ChangeAlerts($change) => $each,
            $crate::Command::ChangePools($change) => $each,
            $crate::Command::ChangeSource($change) => $each,
            $crate::Command::ChangeNetworks($change) => $each,
            $crate::Command::ChangeTopics($change) => $each,
            $crate::Command::ChangeFramework($change) => $each,
            $crate::Command::ChangeMesosMasters($change) => $each,
            $crate::Command::ChangeVolumes($change) => $each,
            $crate::Command::ChangeProxies($change) => $each,
            $crate::Command::ChangeBackup($change) => $each,
            $crate::Command::ChangeRelease($change) => $each,
            $crate::Command::ChangeImages($change) => $each,
            $($others)*
        }
    };
}

impl From<MarathonChange> for Command {
    fn from(change: MarathonChange) -> Self {
        Self::ChangeMarathon(Box::new(change))
    }
}

impl Command {
    /// The name of the command, for logs and metrics.
    pub fn as_str(&self) -> &'static str {
        match_command!(self, |change| change.name(), {
            Self::FoundCluster { .. } => "found_cluster",
            Self::SubmitJob { .. } => "submit_job",
            Self::StopJob { .. } => "stop_job",
            Self::ScaleJob { .. } => "scale_job",
            Self::RegisterNode { .. } => "register_node",
            Self::SetNodeState { .. } => "set_node_state",
            Self::SetEligibility { .. } => "set_eligibility",
            Self::DrainNode { .. } => "drain_node",
            Self::RemoveNode { .. } => "remove_node",
            Self::Place(_) => "place",
            Self::StopAllocs { .. } => "stop_allocs",
            Self::ReportAllocs { .. } => "report_allocs",
            Self::CollectGarbage { .. } => "collect_garbage",
            Self::PutVariable { .. } => "put_variable",
            Self::DeleteVariable { .. } => "delete_variable",
            Self::RestoreChunk { .. } => "restore_chunk",
            Self::RestoreCommit { .. } | Self::Restore { .. } => "restore_commit",
            Self::RetireServer { .. } => "retire_server",
            Self::PromoteDeployment { .. } => "promote_deployment",
            Self::PauseDeployment { .. } => "pause_deployment",
            Self::CompleteDeployment { .. } => "complete_deployment",
            Self::FailDeployment { .. } => "fail_deployment",
            Self::RollbackJob { .. } => "rollback_job",
            Self::ResizeJob { .. } => "resize_job",
            Self::RestartJob { .. } => "restart_job",
            Self::MoveAllocs { .. } => "move_allocs",
            Self::PreemptAllocs { .. } => "preempt_allocs",
            Self::LoseAllocs { .. } => "lose_allocs",
            Self::GiveUpAllocs { .. } => "give_up_allocs",
            Self::EndProbation { .. } => "end_probation",
            Self::Zk(_) => "zk",
            Self::ExpireZkSessions { .. } => "expire_zk_sessions",
            Self::ImportZk { .. } => "import_zk",
            Self::AdoptJob { .. } => "adopt_job",
            Self::RaiseFormat { .. } => "raise_format",
            Self::RequestPart { .. } => "request_part",
            Self::WholeRequest { .. } => "whole_request",
            Self::DropParts { .. } => "drop_parts",
            Self::ChangeProject { .. } => "change_project",
            Self::Continue => "continue",
            Self::ReserveLayer { .. } => "reserve_layer",
            Self::ReleaseLayer { .. } => "release_layer",
            Self::SetTime { .. } => "set_time",
            Self::ResumeRestore => "resume_restore",
            Self::ResumeServices => "resume_services",
            Self::RecordBackup => "record_backup",
            Self::SetNodeFault { .. } => "set_node_fault",
            Self::SetNodeCapabilities { .. } => "set_node_capabilities",
            Self::MarkTime { .. } => "mark_time",
        })
    }

    /// The maximum size of an encoded request with this command. One that is too large for an entry
    /// is sent in parts.
    pub fn bytes_max(&self) -> usize {
        match_command!(self, |change| change.bytes_max(), {
            Self::Zk(_) => LARGE_REQUEST_BYTES_MAX,
            Self::ImportZk { step, .. } if step.has_data() => LARGE_REQUEST_BYTES_MAX,
            _ => REQUEST_BYTES_MAX,
        })
    }
}

/// Running containers that become one replica of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    /// The replica number.
    pub index: u32,
    /// Their node.
    pub node: NodeName,
    /// Their host ports, in the order of the job's ports.
    pub ports: Vec<u16>,
    /// The container ID of each task.
    pub containers: BTreeMap<TaskName, String>,
    /// Their previous identity, for messages.
    #[serde(default)]
    pub origin: String,
}

impl Adoption {
    /// The prefix of `origin` before the ID of a Mesos task.
    pub const MESOS_ORIGIN_PREFIX: &str = "MESOS_TASK_ID ";
}

/// A move of an allocation to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocMove {
    pub alloc: AllocId,
    /// The reason.
    pub reason: StopReason,
    /// The new node, if it was already chosen.
    pub to: Option<NodeName>,
}

/// Placements in columns: row *i* of each column is one allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct Placements {
    /// The jobs, with the version that was planned; `job` has indexes into this list. May repeat.
    pub jobs: Vec<(JobId, u64)>,
    /// The nodes; `node` has indexes into this list. May repeat.
    pub nodes: Vec<NodeName>,
    /// The index into `jobs`.
    pub job: Vec<u32>,
    /// The replica number.
    pub index: Vec<u32>,
    /// The index into `nodes`.
    pub node: Vec<u32>,
    /// Host ports, in the order of the job's ports.
    pub ports: Vec<Vec<u16>>,
    /// GPU numbers.
    pub gpus: Vec<Vec<u32>>,
    /// The allocation that it replaces.
    pub previous: Vec<Option<AllocId>>,
    /// Workflows: step and cell of the run; empty if no row has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub step: Vec<Option<(u16, u32)>>,
}

/// One row of [`Placements`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    pub job: JobId,
    /// The version that was planned.
    pub version: u64,
    /// The replica number.
    pub index: u32,
    pub node: NodeName,
    /// Host ports, in the order of the job's ports.
    pub ports: Vec<u16>,
    /// GPU numbers.
    pub gpus: Vec<u32>,
    /// The allocation that it replaces.
    pub previous: Option<AllocId>,
    /// Workflows: step and cell of the run, whose number is `index`.
    pub step: Option<(u16, u32)>,
}

/// The position of an item among the last few of a list, to which it is added otherwise. Searching
/// the whole list would take longer than planning the row.
fn recent_or_new<T: PartialEq>(list: &mut Vec<T>, item: T) -> u32 {
    const RECENT: usize = 16;
    let back = list.iter().rev().take(RECENT).position(|known| *known == item);
    if back.is_none() {
        list.push(item);
    }
    (list.len() - 1 - back.unwrap_or(0)) as u32
}

impl Placements {
    /// Adds a row.
    pub fn push(&mut self, row: Placement) {
        self.job.push(recent_or_new(&mut self.jobs, (row.job, row.version)));
        self.index.push(row.index);
        self.node.push(recent_or_new(&mut self.nodes, row.node));
        self.ports.push(row.ports);
        self.gpus.push(row.gpus);
        self.previous.push(row.previous);
        if row.step.is_some() || !self.step.is_empty() {
            self.step.resize(self.previous.len() - 1, None);
            self.step.push(row.step);
        }
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.job.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.job.is_empty()
    }

    /// The rows. A row with inconsistent columns is left out.
    pub fn rows(&self) -> impl Iterator<Item = Placement> + '_ {
        (0..self.len()).filter_map(|i| {
            let (job, version) = self.jobs.get(*self.job.get(i)? as usize)?.clone();
            Some(Placement {
                job,
                version,
                index: *self.index.get(i)?,
                node: self.nodes.get(*self.node.get(i)? as usize)?.clone(),
                ports: self.ports.get(i)?.clone(),
                gpus: self.gpus.get(i)?.clone(),
                previous: *self.previous.get(i)?,
                step: self.step.get(i).copied().flatten(),
            })
        })
    }
}
