//! Backups, their runs and their snapshots.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::model::backup::BackupSnapshot;
use crate::open_enum::open_enum;
use crate::time::Time;
use crate::volume::VolumeCopyState;

/// The settings of a backup. Those that are left out get their defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupSettings {
    /// The repository: `s3:https://HOST/BUCKET/PATH`, or `NODE:/DIRECTORY`.
    pub to: String,
    /// S3's region [default: the one in a host name of Amazon, or us-east-1].
    pub region: Option<String>,
    /// Whether to save the cluster's state and keyring, and no volumes.
    pub cluster: bool,
    /// Whether to save the volumes of all projects.
    pub all_projects: bool,
    /// The volumes to save [default: all that are not disposable].
    pub volumes: Vec<String>,
    /// The time between runs [default: 1h for the cluster, 24h for volumes].
    pub every: Option<String>,
    /// The times of runs as a cron pattern, instead of `every`.
    pub cron: Option<String>,
    /// The time zone of the schedule [default: UTC].
    pub zone: Option<String>,
    /// How long snapshots are kept [default: 14d].
    pub keep: Option<String>,
    /// How many of the last snapshots are kept at any age [default: 3].
    pub keep_last: Option<u32>,
    /// For how many weeks with snapshots the last one of each is kept; needs format 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_weekly: Option<u32>,
    /// For how many months with snapshots the last one of each is kept; needs format 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_monthly: Option<u32>,
    /// For how many years with snapshots the last one of each is kept; needs format 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_yearly: Option<u32>,
    /// A shell command for each job, which runs first in each of the job's replicas.
    pub before: BTreeMap<String, String>,
    /// Whether to read volumes while they are in use, without a local copy or a pause.
    pub live: bool,
    /// The volumes that are read in that way, each into a snapshot of its own. With
    /// `all_projects`, a name can be `PROJECT/NAME`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub live_volumes: Vec<String>,
    /// The volumes that are left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude_volumes: Vec<String>,
    /// The longest duration of a job's command in `before` [default: `timeout`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before_timeout: Option<String>,
    /// The longest pause of a job [default: 30s].
    pub max_pause: Option<String>,
    /// The longest duration of a run [default: 24h].
    pub timeout: Option<String>,
}

/// A request to add or replace a backup. For the same target, secrets that are left out stay.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutBackup {
    /// The backup's settings.
    pub settings: BackupSettings,
    /// The repository's password. The cluster does not keep it.
    pub password: Option<String>,
    /// S3's access key ID.
    pub access_key_id: Option<String>,
    /// S3's secret access key.
    pub secret_access_key: Option<String>,
    /// The session token of a temporary access key. Runs fail once it has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
}

/// A backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRow {
    /// The backup's name.
    pub name: String,
    /// The backup's project.
    pub project: String,
    /// The backup's settings, with all defaults.
    pub settings: BackupSettings,
    /// The caller that has last put the backup with its password; none if that is not known.
    #[serde(default)]
    pub author: Option<String>,
    /// What the backup saves, in words.
    pub saves: String,
    /// The backup's schedule, in words.
    pub schedule: String,
    /// The backup's state; `pending` before its first run.
    pub status: BackupState,
    /// The backup's current problem; may be empty.
    pub message: String,
    /// The start of the backup's last successful run.
    pub last_success_at: Option<Time>,
    /// The start of the backup's next run.
    pub next_run_at: Option<Time>,
    /// The backup's last runs, newest first.
    pub runs: Vec<BackupRunRow>,
    /// The copies of volumes that the backup saves, the one with the oldest backup first.
    pub volumes: Vec<BackupVolumeRow>,
    /// Warnings about what the backup does not protect.
    pub warnings: Vec<String>,
    /// The volumes that have lost most of their data; each is in `warnings` too.
    #[serde(default)]
    pub losses: Vec<BackupLossRow>,
    /// The warnings about other clusters and held snapshots; each is in `warnings` too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiry_warnings: Vec<String>,
}

/// A volume that has lost most of its data. Its last full snapshot does not expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupLossRow {
    /// The volume's name in the engine.
    pub volume: String,
    /// The node that last saved the volume.
    pub node: String,
    /// The ID of the volume's last full snapshot.
    pub snapshot: String,
    /// The time of that snapshot.
    pub snapshot_at: Time,
    /// The volume's size in that snapshot, in bytes.
    pub bytes_before: u64,
    /// The volume's size in the first snapshot that shows the loss, in bytes.
    pub bytes_after: u64,
}

open_enum! {
    /// The state of a backup.
    BackupState {
        /// It has not run yet.
        Pending = "pending",
        Running = "running",
        Paused = "paused",
        /// Its author has lost the token or a permission.
        Suspended = "suspended",
        Failed = "failed",
        /// A run is overdue.
        Late = "late",
        Succeeded = "succeeded",
    }
}

/// A run of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRunRow {
    /// The run's ID.
    pub id: u64,
    /// The run's state.
    pub status: BackupRunState,
    /// The time when the run started.
    pub started_at: Time,
    /// The time when the run ended.
    pub ended_at: Option<Time>,
    /// The number of copies of volumes that the run has saved, or 1 for the cluster.
    pub saved: u64,
    /// The size of the saved data, in bytes.
    pub bytes: u64,
    /// The bytes that the run has written to the target for the saved data.
    pub uploaded_bytes: u64,
    /// The longest pause of a job, in milliseconds.
    pub pause_ms: u64,
    /// The run's first errors.
    pub errors: Vec<String>,
    /// The first of the live volumes whose snapshots may be torn.
    #[serde(default)]
    pub changed: Vec<BackupChangedRow>,
    /// A warning about a loss of data, or about what the run has left for a later one.
    pub warning: Option<String>,
    /// The snapshots that the run has removed, if any. Below format 5, `warning` names them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<BackupRemovedRow>,
}

/// The expired snapshots that a run has removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRemovedRow {
    /// The number of snapshots.
    pub count: u64,
    /// The time of the oldest one.
    pub oldest_at: Time,
    /// The time of the newest one.
    pub newest_at: Time,
}

/// A volume that was read while it was in use, and whose snapshot may be torn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupChangedRow {
    /// The volume's name in the engine.
    pub volume: String,
    /// The volume's node.
    pub node: String,
    /// The number of files that changed, appeared or vanished; null if the agent can't check that.
    pub count: Option<u64>,
    /// The first of their paths.
    pub paths: Vec<String>,
}

open_enum! {
    /// The state of one run of a backup.
    BackupRunState {
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
    }
}

/// The copy of a volume that a backup saves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupVolumeRow {
    /// The volume's name in the engine.
    pub name: String,
    /// The copy's node.
    pub node: String,
    /// The time when any backup last saved the copy.
    pub last_backup_at: Option<Time>,
    /// The backup that last saved the copy, if it is not this one.
    pub saved_by: Option<String>,
    /// The copy's state, as in the list of volumes.
    pub status: VolumeCopyState,
}

/// The outcome of a write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupWritten {
    /// The ID of the run that has begun.
    pub run: Option<u64>,
    /// After a `PUT`, the number of snapshots that a run would expire now, and that stay until
    /// `accept_expiry`; absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_snapshots: Option<u64>,
    /// After a `PUT`, the warnings about its retention.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The snapshots in a backup's repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSnapshots {
    /// The snapshots, newest first.
    pub items: Vec<BackupSnapshotRow>,
    /// The number of snapshots that can't be read.
    pub damaged: u64,
}

/// A snapshot of restic's: the cluster, or volumes of one node at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSnapshotRow {
    /// The first digits of the snapshot's ID, as restic shows them.
    pub id: String,
    /// The snapshot's time: it has all that was written before then.
    pub at: Time,
    /// The node or server that the snapshot comes from.
    pub host: String,
    /// The names of the snapshot's volumes, or `cluster`.
    pub contents: Vec<String>,
    /// Whether files changed while a live run read them. Agents before 0.5.0 don't record that.
    #[serde(default)]
    pub may_be_torn: bool,
    /// The size of the snapshot's contents, in bytes.
    pub bytes: u64,
    /// Whether the snapshot is of a copy that was reset or removed, or of another cluster.
    pub earlier: bool,
    /// The ID of the cluster that has made the snapshot; absent if an agent before 0.5.0 has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// In a backup's list, whether that is this cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own: bool,
}

/// A request to restore a volume from a backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBackup {
    /// The volume's name in the engine, or in a job's file.
    pub volume: String,
    /// The snapshot [default: the last one of the volume].
    pub snapshot: Option<String>,
    /// The node [default: the one that has or had the volume].
    pub node: Option<String>,
    /// Another name for the restored volume.
    pub name: Option<String>,
    /// Whether to replace the contents of a volume that exists.
    #[serde(default)]
    pub replace: bool,
    /// Whether to restore what can be read of a damaged snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_damaged: bool,
}

/// Parameters for restoring a volume from a backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RestoreBackupQuery {
    /// The backup's project [default: default].
    pub project: Option<String>,
    /// Whether to answer with 202 as soon as the restore is recorded. Ignored below format 5;
    /// servers up to 0.4.0 refuse it with 400.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detach: bool,
}

/// The outcome of restoring a volume from a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRestored {
    /// The volume.
    pub volume: crate::volume::VolumeRestored,
    /// The snapshot that the volume's contents come from.
    pub snapshot: BackupSnapshotRow,
    /// The first of the paths that could not be read from a damaged snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
    /// The number of all those paths; absent if the volume is whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread_count: Option<u64>,
}

/// A restore from a backup that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRestoreStarted {
    /// The restore's record.
    #[serde(flatten)]
    pub operation: crate::volume_operation::OperationRow,
    /// The volume, as it is if the restore succeeds.
    pub volume: crate::volume::VolumeRestored,
    /// The snapshot that the volume's contents come from.
    pub snapshot: BackupSnapshotRow,
}

/// The project of backups.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct BackupProject {
    /// The project [default: default; for the list: all].
    pub project: Option<String>,
}

/// Parameters for beginning a run.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RunBackup {
    /// The backup's project [default: default].
    pub project: Option<String>,
    /// A volume in `losses` whose loss is intended, so that its earlier snapshots can expire.
    pub accept_loss: Option<String>,
    /// Whether to let all existing snapshots expire by the retention, also those of other clusters,
    /// and to accept that the snapshots which were reported as missing are gone.
    #[serde(default)]
    pub accept_expiry: bool,
}

/// Parameters for removing a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveBackupSnapshot {
    /// The backup's project [default: default].
    pub project: Option<String>,
    /// The snapshot's ID.
    pub id: String,
}

impl From<&BackupSnapshot> for BackupSnapshotRow {
    fn from(snapshot: &BackupSnapshot) -> Self {
        Self {
            id: snapshot.short_id().to_owned(),
            at: Time(snapshot.at),
            host: snapshot.host.clone(),
            contents: snapshot.items.iter().map(|item| item.name.clone()).collect(),
            may_be_torn: snapshot.may_be_torn,
            bytes: snapshot.bytes,
            earlier: false,
            cluster_id: snapshot.writer().map(|id| format!("{id:016x}")),
            own: false,
        }
    }
}
