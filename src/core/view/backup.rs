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
    /// Save the cluster's state and keyring, and no volumes.
    pub cluster: bool,
    /// Save the volumes of all projects.
    pub all_projects: bool,
    /// Only these volumes [default: all that are not disposable].
    pub volumes: Vec<String>,
    /// The time between runs [default: 1h for the cluster, 24h for volumes].
    pub every: Option<String>,
    /// Or their times, as a pattern of cron.
    pub cron: Option<String>,
    /// The time zone of the schedule [default: UTC].
    pub zone: Option<String>,
    /// How long snapshots are kept [default: 14d].
    pub keep: Option<String>,
    /// How many of the last snapshots are kept at any age [default: 3].
    pub keep_last: Option<u32>,
    /// By job, a shell command that runs first in each of its replicas.
    pub before: BTreeMap<String, String>,
    /// Read volumes while they are in use, without a local copy or a pause.
    pub live: bool,
    /// The longest pause of a job [default: 30s].
    pub max_pause: Option<String>,
    /// The longest duration of a run [default: 24h].
    pub timeout: Option<String>,
}

/// Adding or replacing a backup. For the same target, secrets that are left out stay.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutBackup {
    /// Its settings.
    pub settings: BackupSettings,
    /// The repository's password. The cluster does not keep it.
    pub password: Option<String>,
    /// S3's access key ID.
    pub access_key_id: Option<String>,
    /// S3's secret access key.
    pub secret_access_key: Option<String>,
}

/// A backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRow {
    /// Its name.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its settings, with all defaults.
    pub settings: BackupSettings,
    /// What it saves, in words.
    pub saves: String,
    /// Its schedule, in words.
    pub schedule: String,
    /// `running`, `paused`, `failed`, `late`, `succeeded`, or `pending` before its first run.
    pub status: BackupState,
    /// What is wrong; may be empty.
    pub message: String,
    /// The start of its last successful run.
    pub last_success_at: Option<Time>,
    /// The start of its next run.
    pub next_run_at: Option<Time>,
    /// Its last runs, newest first.
    pub runs: Vec<BackupRunRow>,
    /// The copies of volumes that it saves, the one with the oldest backup first.
    pub volumes: Vec<BackupVolumeRow>,
    /// What it does not protect.
    pub warnings: Vec<String>,
}

open_enum! {
    /// The state of a backup.
    BackupState {
        /// It has not run yet.
        Pending = "pending",
        Running = "running",
        Paused = "paused",
        Failed = "failed",
        /// A run is overdue.
        Late = "late",
        Succeeded = "succeeded",
    }
}

/// A run of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRunRow {
    /// Its ID.
    pub id: u64,
    /// `running`, `succeeded` or `failed`.
    pub status: BackupRunState,
    /// Its start.
    pub started_at: Time,
    /// Its end.
    pub ended_at: Option<Time>,
    /// The copies of volumes that it has saved, or 1 for the cluster.
    pub saved: u64,
    /// Their size.
    pub bytes: u64,
    /// What it has written to the target for them.
    pub uploaded_bytes: u64,
    /// The longest pause of a job.
    pub pause_ms: u64,
    /// Its first errors.
    pub errors: Vec<String>,
    /// What it has left for a later run.
    pub warning: Option<String>,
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
    /// Its name in the engine.
    pub name: String,
    /// Its node.
    pub node: String,
    /// When any backup last saved it.
    pub last_backup_at: Option<Time>,
    /// That backup, if it is another.
    pub saved_by: Option<String>,
    /// As in the list of volumes.
    pub status: VolumeCopyState,
}

/// The outcome of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupWritten {
    /// The ID of the run that has begun.
    pub run: Option<u64>,
}

/// The snapshots in a backup's repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSnapshots {
    /// Newest first.
    pub items: Vec<BackupSnapshotRow>,
    /// The number of those that can't be read.
    pub damaged: u64,
}

/// A snapshot of restic's: the cluster, or volumes of one node at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSnapshotRow {
    /// The first digits of its ID, as restic shows them.
    pub id: String,
    /// It has all that was written before this time.
    pub at: Time,
    /// The node or server that it comes from.
    pub host: String,
    /// The names of its volumes, or `cluster`.
    pub contents: Vec<String>,
    /// Their size.
    pub bytes: u64,
    /// It is of a copy that was reset or removed, or of another cluster.
    pub earlier: bool,
}

/// Restoring a volume from a backup.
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
    /// Replace the contents of a volume that exists.
    #[serde(default)]
    pub replace: bool,
}

/// The outcome of that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupRestored {
    /// The volume.
    pub volume: crate::volume::VolumeRestored,
    /// Where its contents come from.
    pub snapshot: BackupSnapshotRow,
}

/// The project of backups.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct BackupProject {
    /// The project [default: default; for the list: all].
    pub project: Option<String>,
}

/// Removing a snapshot.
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
            bytes: snapshot.bytes,
            earlier: false,
        }
    }
}
