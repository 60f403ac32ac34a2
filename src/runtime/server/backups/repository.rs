//! Runs a backup worker on this server or on a node. For a directory elsewhere, it runs a second one
//! there, and relays between the two; that one gets only encrypted files, and no key.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::limits::SESSION_QUEUE_MAX;
use crate::model::backup::{BackupPlan, BackupTarget};
use crate::model::capability::Capability;
use crate::model::name::NodeName;
use crate::model::node::NodeState;
use crate::rpc;
use crate::rpc::AgentErrorCode;
use crate::rpc::backup::{
    AgentBackupJob, RepositoryCredentials, RepositoryLocation, VolumeStep, WORKER_REPLY_BYTES_MAX,
    WorkerJob, WorkerReply, WorkerTask, run_worker,
};
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{SessionFrame, SessionRequest};
use crate::secrets::vault::Vault;
use crate::{SessionChannels, SessionError, SessionOpener};

/// Time for an agent to connect to a new leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const READ_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub struct BackupRepository<'r> {
    pub agents: &'r dyn SessionOpener,
    pub vault: &'r Vault,
    pub target: &'r BackupTarget,
    pub credentials: RepositoryCredentials,
}

/// Waits for an agent, unless its node is lost.
impl SessionOpener for BackupRepository<'_> {
    fn open(
        &self,
        request: SessionRequest,
    ) -> futures::future::BoxFuture<'_, Result<SessionChannels, SessionError>> {
        Box::pin(async move {
            let began = Instant::now();
            loop {
                self.check_node(&request.node).map_err(SessionError::Unavailable)?;
                match self.agents.open(request.clone()).await {
                    Err(error)
                        if error.code() == AgentErrorCode::Unreachable
                            && began.elapsed() < CONNECT_TIMEOUT =>
                    {
                        sleep(RETRY_DELAY).await;
                    }
                    opened => return opened,
                }
            }
        })
    }
}

impl<'r> BackupRepository<'r> {
    pub async fn of(
        plan: &'r BackupPlan,
        agents: &'r dyn SessionOpener,
        vault: &'r Vault,
    ) -> Result<Self, String> {
        let lost = |why: String| {
            format!("can't open its credentials: {why}; put the backup again with its password")
        };
        let keyring = vault.keyring_with(&[plan.sealed_by()]).await;
        let keyring = keyring.map_err(|error| lost(error.to_string()))?;
        let plain = keyring.open(&plan.id.purpose(), &plan.sealed.0);
        let plain = plain.map_err(|error| lost(error.to_string()))?;
        let credentials = rpc::unpack(&plain).map_err(|error| lost(error.to_string()))?;
        Ok(Self { agents, vault, target: &plan.spec.target, credentials })
    }

    fn check_node(&self, name: &str) -> Result<(), String> {
        let state = self.vault.consensus().views().borrow().state.clone();
        let why = match name.parse().ok().and_then(|name| state.node(&name)) {
            None => "not found",
            Some(node) if node.state == NodeState::Lost => "is lost",
            Some(node) if !node.can(Capability::ChecksVolumes) => "needs a newer agent for backups",
            Some(_) => return Ok(()),
        };
        Err(format!("node {name} {why}; see: orch node ls"))
    }

    /// Runs a short task here, for a request.
    pub async fn read(&self, task: WorkerTask) -> Result<WorkerReply, String> {
        let done = tokio::time::timeout(READ_TIMEOUT, self.run(task, None)).await;
        done.map_err(|_| format!("timed out after {READ_TIMEOUT:?}; check the target"))?
    }

    /// Runs a task on a node, or else here. Dropping the future ends it.
    pub async fn run(
        &self,
        task: WorkerTask,
        on: Option<(&NodeName, VolumeStep)>,
    ) -> Result<WorkerReply, String> {
        let (location, remote) = match self.target {
            BackupTarget::S3(location) => (RepositoryLocation::S3(location.clone()), None),
            BackupTarget::Directory { node, path } => {
                let directory = RepositoryLocation::Directory(path.into());
                if on.as_ref().is_some_and(|(own, _)| *own == node) {
                    (directory, None)
                } else {
                    (RepositoryLocation::Relayed, Some((node, directory)))
                }
            }
        };
        let requests = mpsc::channel(SESSION_QUEUE_MAX);
        let replies = mpsc::channel(SESSION_QUEUE_MAX);
        // So neither worker sees an end before the other's result is known.
        let _open = (requests.0.clone(), replies.0.clone());
        let serve = async {
            let Some((node, location)) = remote else { return std::future::pending().await };
            let job = WorkerJob {
                location,
                credentials: RepositoryCredentials::default(),
                task: WorkerTask::Serve,
            };
            let job = AgentBackupJob { job, volumes: VolumeStep::None };
            let ended = self.on_node(node, job, requests.1, replies.0).await;
            format!("the target on {node}: {}", ended.err().as_deref().unwrap_or("has closed"))
        };
        let job = WorkerJob { location, credentials: self.credentials.clone(), task };
        let work = async {
            match on {
                Some((node, volumes)) => {
                    self.on_node(node, AgentBackupJob { job, volumes }, replies.1, requests.0).await
                }
                None => run_worker(job, replies.1, requests.0).await,
            }
        };
        tokio::select! {
            done = work => done,
            why = serve => Err(why),
        }
    }

    async fn on_node(
        &self,
        node: &NodeName,
        job: AgentBackupJob,
        mut input: mpsc::Receiver<Bytes>,
        output: mpsc::Sender<Bytes>,
    ) -> Result<WorkerReply, String> {
        let kind = Some(Kind::Backup(rpc::pack(&job).map_err(|error| error.to_string())?.into()));
        let request = SessionRequest { node: node.to_string(), kind, ..SessionRequest::default() };
        let SessionChannels { to, mut from } =
            self.open(request).await.map_err(|error| error.to_string())?;
        let send = async {
            while let Some(chunk) = input.recv().await {
                // If it has ended, its own frames say why.
                let _ = to.send(SessionFrame { frame: Some(Frame::Stdin(chunk)) }).await;
            }
            Err("cancelled".to_owned())
        };
        let receive = async {
            let mut reply = Vec::new();
            loop {
                match from.recv().await.and_then(|frame| frame.frame) {
                    Some(Frame::Stdout(chunk)) => drop(output.send(chunk).await),
                    Some(Frame::Stderr(chunk)) if reply.len() < WORKER_REPLY_BYTES_MAX => {
                        reply.extend(chunk)
                    }
                    Some(Frame::Exit(_)) => {
                        return rpc::unpack(&reply).map_err(|error| error.to_string());
                    }
                    Some(Frame::Error(error)) => return Err(error.message),
                    _ => return Err(format!("the connection to {node} was lost")),
                }
            }
        };
        tokio::select! {
            ended = send => ended,
            ended = receive => ended,
        }
    }
}
