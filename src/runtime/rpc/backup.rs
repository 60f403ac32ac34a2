//! The messages of the backup worker, and how it is run. It is a child process of a server, an agent
//! or the command line, since its library can neither be cancelled nor survive damaged data.
//!
//! Its standard input begins with the job, and its standard error has its progress and its result.
//! If the repository is a directory of another host, the rest of its input and its output are
//! connected to a worker there. It stops when its input ends, so also when its parent is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use orch_env::workers::{WorkerProcess, Workers};
use orch_model::backups::{
    BackupItem, BackupSnapshot, ChangedFiles, ExpiryOutcome, ExpiryQuery, S3Location,
    SnapshotLineage, VolumeLoss,
};
use orch_model::time::{Millis, Timestamp};
use orch_model::volumes::stamp::StampRecord;
use orch_model::volumes::volume::VolumeIdentity;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::SESSION_CHUNK_BYTES;
use crate::{pack, unpack};

/// The argument that makes the program a worker.
pub const WORKER_COMMAND: &str = "backup-worker";
/// The files of a cluster's backup.
pub const CLUSTER_FILES: [&str; 2] = ["cluster.snap", "keyring"];
/// The directory of [`WorkerJob::cache`] in a data directory.
pub const CACHE_DIRECTORY: &str = "backup-cache";
/// A worker's result. Internal.
pub const WORKER_REPLY_BYTES_MAX: usize = 256 << 20;
/// A worker that neither advances nor waits for the network for this time hangs. Internal.
pub const WORKER_SILENCE_MAX: Millis = Millis::from_secs(600);

/// What the cluster keeps sealed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct RepositoryCredentials {
    /// restic's master key, as JSON. Unlike the password, it opens no other repository.
    pub key: String,
    /// S3's access key ID and secret access key.
    pub s3: Option<(String, String)>,
    /// The token of a temporary access key. An agent without `KeepsSnapshots` ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum RepositoryLocation {
    S3(S3Location),
    Directory(PathBuf),
    /// Behind standard input and output.
    Relayed,
}

#[derive(Serialize, Deserialize)]
pub struct WorkerJob {
    pub location: RepositoryLocation,
    pub credentials: RepositoryCredentials,
    pub task: WorkerTask,
    /// Where the worker may keep copies of a bucket's files. The host that starts it sets this.
    #[serde(default)]
    pub cache: Option<PathBuf>,
}

/// The directory of a repository's copies in [`WorkerJob::cache`]. Two that had the same would only
/// remove each other's copies.
pub fn cache_name(S3Location { endpoint, bucket, prefix, .. }: &S3Location) -> String {
    format!("{:016x}", xxh3_64(format!("{endpoint}/{bucket}/{prefix}").as_bytes()))
}

#[derive(Serialize, Deserialize)]
pub enum WorkerTask {
    /// Answers the requests of another worker for a directory.
    Serve,
    /// Like `List`, without the key.
    Open { password: String, may_create: bool },
    /// Returns the key and the snapshots.
    List,
    /// Checks that a snapshot can be written.
    Check { read_data: bool },
    /// Checks after saves that all packs exist, and waits as a save does. Only servers run it.
    Verify,
    /// Saves a directory for each item.
    SaveVolumes(BackupSnapshot, Vec<PathBuf>),
    /// Saves the [`CLUSTER_FILES`].
    SaveCluster(BackupSnapshot, [Bytes; 2]),
    /// Restores an item, under its name, into an empty directory.
    Restore {
        snapshot: String,
        item: BackupItem,
        into: PathBuf,
        /// Leaves out what can't be read.
        #[serde(default)]
        allow_damaged: bool,
    },
    /// Removes the expired snapshots of a backup, and the data that only they have.
    Expire(Box<ExpiryQuery>),
    /// The same for one snapshot, with the IDs that the server has listed and found complete.
    /// Only servers run it.
    Forget(String, BTreeSet<String>),
    /// Compares the snapshots of each volume. Only servers run it.
    FindLosses(LossQuery),
    /// Returns all snapshots before an expiry, and warns of those whose trees are gone. It fails if
    /// the listing omits one of these IDs that exists. Only servers run it.
    Inventory(BTreeSet<String>),
}

/// The snapshots that are compared to find losses.
#[derive(Default, Serialize, Deserialize)]
pub struct LossQuery {
    /// The backup that has made them.
    pub backup: String,
    /// The time before which snapshots are left out, by series.
    pub accepted: BTreeMap<String, Timestamp>,
    /// The time of the snapshot that a copy was just restored from, by series.
    pub restored: BTreeMap<String, Timestamp>,
    pub now: Timestamp,
    /// Only the snapshots of its history are compared.
    pub lineage: SnapshotLineage,
}

/// The result of comparing snapshots.
#[derive(Default, Serialize, Deserialize)]
pub struct LossFindings {
    pub open: Vec<VolumeLoss>,
    /// The losses whose data is back in the newest snapshot.
    pub repaired: Vec<VolumeLoss>,
    /// The IDs of the snapshots that must not expire.
    pub kept: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct WorkerReply {
    pub key: String,
    /// Those that orch has made, newest first; or the new one.
    pub snapshots: Vec<BackupSnapshot>,
    /// Snapshots that can't be read.
    pub damaged: u64,
    pub uploaded_bytes: u64,
    pub pause: Millis,
    /// The items that changed while they were read; none from an agent that does not check that.
    #[serde(default)]
    pub changed: Option<Vec<ChangedFiles>>,
    pub warning: Option<String>,
    #[serde(default)]
    pub losses: LossFindings,
    #[serde(default)]
    pub expiry: ExpiryOutcome,
    #[serde(default)]
    pub unread: UnreadPaths,
}

/// What a restore has left out. A directory ends in `/`, and stands for all that is in it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct UnreadPaths {
    /// The first ones, relative to the volume.
    pub paths: Vec<String>,
    /// The number of all.
    pub count: u64,
}

/// How far a worker is with the contents of the files that it saves or restores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerProgress {
    /// In bytes.
    pub done: u64,
    /// 0 if it is not known.
    pub total: u64,
    /// A sentence with S3's last error, while a request is being retried.
    pub waiting: Option<String>,
}

/// What a worker writes to its standard error, each after its length.
#[derive(Serialize, Deserialize)]
pub enum WorkerMessage {
    /// The worker hangs if no message follows within this time.
    Progress { progress: WorkerProgress, next_within: Millis },
    /// The last one.
    Ended(Box<Result<WorkerReply, BackupWorkerError>>),
}

impl WorkerReply {
    /// Fails if no snapshot is chosen, and the last one is not known.
    pub fn check_last(&self, is_chosen: bool, now: Timestamp) -> Result<(), String> {
        let why = match self.snapshots.first() {
            _ if is_chosen => return Ok(()),
            _ if self.damaged > 0 => "a snapshot is damaged, and may be the last one",
            Some(first) if first.is_ahead_of(now) => "a snapshot's time is in the future",
            _ => return Ok(()),
        };
        Err(format!("{why}; choose one with --snapshot"))
    }
}

/// Why a worker has no reply. A worker is always the same program as its parent, so this type is
/// never read by another release.
#[derive(Debug, Clone, Serialize, Deserialize, thiserror::Error)]
pub enum BackupWorkerError {
    /// Data of the repository is missing or can't be decrypted. New snapshots would refer to it.
    #[error("{0}")]
    DamagedData(String),
    /// The task has failed with this message.
    #[error("{0}")]
    Failed(String),
    /// With the error of the operating system.
    #[error("can't run the backup worker: {0}")]
    Process(String),
    #[error("the backup worker has ended without a result ({status}); check the host's memory")]
    NoResult { status: String },
    #[error("the backup worker has hung for {0}; check the disks of the volume and of the target")]
    Hung(Millis),
}

/// The request of a session. The agent adds the directories of volumes to the task.
#[derive(Serialize, Deserialize)]
pub struct AgentBackupJob {
    pub job: WorkerJob,
    pub volumes: VolumeStep,
    /// Asks for `backup_progress` frames. Without it, agents of 0.5.0 send none.
    #[serde(default)]
    pub reports_progress: bool,
}

#[derive(Serialize, Deserialize)]
pub enum VolumeStep {
    None,
    /// With the identity of each item; without a pause, there is no copy.
    Save {
        identities: Vec<VolumeIdentity>,
        max_pause: Option<Millis>,
        /// The records of the stamps that the items may not be behind, by their names.
        #[serde(default)]
        stamps: BTreeMap<String, StampRecord>,
    },
    Restore {
        name: String,
        project: String,
        may_replace: bool,
    },
}

/// None at the end of the pipe, or if the worker has crashed and written something else.
async fn next_message(stderr: &mut (impl AsyncRead + Unpin)) -> Option<WorkerMessage> {
    let length = stderr.read_u64().await.ok()?;
    let mut bytes = Vec::new();
    let mut message = stderr.take(length.min(WORKER_REPLY_BYTES_MAX as u64));
    message.read_to_end(&mut bytes).await.ok()?;
    unpack(&bytes).ok()
}

/// Returns when the worker has exited, or was killed since it hung; the end of `input` makes it exit.
pub async fn run_worker(
    workers: &dyn Workers,
    job: WorkerJob,
    mut input: mpsc::Receiver<Bytes>,
    output: mpsc::Sender<Bytes>,
    progress: watch::Sender<WorkerProgress>,
) -> Result<WorkerReply, BackupWorkerError> {
    let packed = pack(&job).map_err(|error| BackupWorkerError::Failed(error.to_string()))?;
    drop(job);
    let failed = |error: std::io::Error| BackupWorkerError::Process(error.to_string());
    let WorkerProcess { mut stdin, mut stdout, mut stderr, mut child } =
        workers.start(WORKER_COMMAND).map_err(failed)?;
    let write = async move {
        stdin.write_u64(packed.len() as u64).await?;
        stdin.write_all(&packed).await?;
        drop(packed);
        while let Some(chunk) = input.recv().await {
            stdin.write_all(&chunk).await?;
        }
        std::io::Result::Ok(())
    };
    let read = async move {
        let mut chunk = BytesMut::with_capacity(SESSION_CHUNK_BYTES);
        while stdout.read_buf(&mut chunk).await.is_ok_and(|length| length > 0)
            && output.send(chunk.split().freeze()).await.is_ok()
        {
            chunk.reserve(SESSION_CHUNK_BYTES);
        }
    };
    let relay = async {
        // The worker's result says why a pipe was closed.
        let _ = tokio::join!(write, read);
        std::future::pending().await
    };
    let follow = async move {
        let mut limit = WORKER_SILENCE_MAX;
        loop {
            match timeout(limit.as_duration(), next_message(&mut stderr)).await {
                Ok(Some(WorkerMessage::Progress { progress: now, next_within })) => {
                    progress.send_replace(now);
                    limit = next_within;
                }
                Ok(Some(WorkerMessage::Ended(result))) => return Some(*result),
                Ok(None) => return None,
                Err(_) => return Some(Err(BackupWorkerError::Hung(limit))),
            }
        }
    };
    let result = tokio::select! {
        result = follow => result,
        never = relay => never,
    };
    if let Some(Err(hung @ BackupWorkerError::Hung(_))) = result {
        // A process that waits for a disk exits only when that answers.
        child.abort().map_err(failed)?;
        return Err(hung);
    }
    let status = child.exit().await.map_err(failed)?;
    result.unwrap_or_else(|| Err(BackupWorkerError::NoResult { status: status.to_string() }))
}
