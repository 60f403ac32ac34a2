//! Backups: what is saved to which restic repository and when, and how the last runs have ended.
//!
//! May use `values`, `access` and `volumes`.
//!
//! What always holds:
//! - A backup writes no snapshot after any error (`restic/outcome`), and after a run with one
//!   removes only those of saved volumes. Those of other clusters and of an earlier retention wait
//!   for an operator (`model/backups/expiry`), and a restore takes the cluster's own
//!   (`model/backups/lineage`). Only the repository lists snapshots; the state has the last one of
//!   each copy.
//! - No copy is saved that is behind its stamp's record, and without a named snapshot a restore takes
//!   only one on that record's line (`SnapshotPlace`).

mod census;
mod exceptions;
mod expiry;
mod lineage;
mod losses;
mod mounts;
mod retries;
mod snapshots;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::census::{CENSUS_IDS_MAX, SnapshotCensus};
pub use self::exceptions::{ChangedFiles, VolumeException};
pub use self::expiry::{
    ExpiryDecision, ExpiryGuard, ExpiryOutcome, ExpiryQuery, OtherWriter, RemovedSnapshots,
};
pub use self::lineage::SnapshotLineage;
pub use self::losses::{BackupLosses, SavedSize, VolumeLoss};
pub use self::mounts::{MountName, is_mount_name, name_in_command, saved_directory};
pub use self::snapshots::{
    BackupItem, BackupItemKind, BackupRetention, BackupSnapshot, KeptPeriods, SnapshotPlace,
};
pub use self::target::{BackupTarget, S3Location};
use super::access::KeyId;
use super::name::{BackupName, JobId, ProjectName};
use super::time::{Millis, Timestamp};
use super::values::raw_bytes::RawBytes;
use super::values::schedule::{Recurrence, Schedule};
use super::volumes::stamp::DataStamp;
use crate::limits::{BACKUP_RETRIES_MAX, BACKUP_RETRY_MS};

/// The time after its scheduled start within which a run has to end, or else it is late. Twice the
/// duration of the last successful run applies if that is longer.
const LATE_AFTER: Millis = Millis::from_secs(3600);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupId {
    pub project: ProjectName,
    pub name: BackupName,
}

impl BackupId {
    /// The purpose for which the backup's credentials are sealed.
    pub fn purpose(&self) -> String {
        format!("backup {self}")
    }

    /// The `orch backup` command that applies `verb` to this backup.
    pub fn command(&self, verb: &str) -> String {
        let Self { project, name } = self;
        let flag = (*project != ProjectName::default()).then(|| format!(" -p {project}"));
        format!("orch backup {verb} {name}{}", flag.unwrap_or_default())
    }

    /// The command that accepts its retention and missing snapshots, and takes its repository over.
    pub fn accept_expiry_command(&self) -> String {
        format!("{} --accept-expiry", self.command("run"))
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.project, self.name)
    }
}

/// What a backup saves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupScope {
    /// The volumes of the backup's project.
    Project,
    AllProjects,
    /// The state and the keyring.
    Cluster,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSpec {
    pub scope: BackupScope,
    /// The volumes to save, by their names in the engine or as a [`MountName`]; empty: all
    /// that are not disposable.
    pub volumes: BTreeSet<String>,
    pub target: BackupTarget,
    pub schedule: Schedule,
    pub retention: BackupRetention,
    /// The shell command that runs first in each replica of a job, by job.
    pub before: BTreeMap<JobId, String>,
    /// The longest pause of a job; none: volumes are read while they are in use.
    pub max_pause: Option<Millis>,
    pub timeout: Millis,
    /// The settings of single volumes, by their names in the engine; empty below format 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exceptions: BTreeMap<String, VolumeException>,
    /// The longest duration of a job's command; none: that of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_timeout: Option<Millis>,
}

impl BackupSpec {
    /// A daily backup of a project, for tests of all packages.
    pub fn example() -> Self {
        let day = Millis::from_secs(24 * 3600);
        Self {
            scope: BackupScope::Project,
            volumes: BTreeSet::new(),
            target: "n1:/srv/backup".parse().expect("a valid target"),
            schedule: Schedule::new(Recurrence::Every { period: day, from: Timestamp(0) }),
            retention: BackupRetention::new(day, 1),
            before: BTreeMap::new(),
            max_pause: None,
            timeout: day,
            exceptions: BTreeMap::new(),
            before_timeout: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPlan {
    pub id: BackupId,
    pub spec: BackupSpec,
    /// The repository's key and the target's credentials. The password is not kept.
    pub sealed: RawBytes,
    /// When the backup got its current target and volumes.
    pub created_at: Timestamp,
    /// Whether scheduled runs are paused. A backup is paused if it comes from a snapshot of the
    /// state, or has found earlier snapshots of its name, since another cluster may still write to
    /// its target.
    pub is_paused: bool,
    /// The log index at which a restore found damaged data. Runs read all data until one succeeds.
    pub damaged_at: Option<u64>,
    /// The last runs, newest first.
    pub runs: Vec<BackupRun>,
    /// The start and the duration of the last run without an error.
    pub last_success: Option<(Timestamp, Millis)>,
    /// The volumes that have lost most of their data; empty below format 5.
    #[serde(default, skip_serializing_if = "BackupLosses::is_empty")]
    pub losses: BackupLosses,
    /// What may not expire yet; empty below format 5.
    #[serde(default, skip_serializing_if = "ExpiryGuard::is_empty")]
    pub expiry: ExpiryGuard,
    /// The last backup of each host path and anonymous volume, by series; empty below format 6.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mounts: BTreeMap<String, CopyBackup>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRun {
    /// The run's ID: the index of the log entry that began it.
    pub id: u64,
    /// The number of failed runs before this one, since the last scheduled time.
    pub retry: u32,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    pub report: BackupReport,
}

/// What a run has done so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    /// The number of saved copies of volumes, or 1 for the cluster.
    pub saved: u64,
    pub bytes: u64,
    pub uploaded_bytes: u64,
    pub longest_pause: Millis,
    /// The run's errors; a run with any error has failed.
    pub errors: Vec<String>,
    /// The first of the live volumes whose snapshots may be torn; empty below format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<ChangedFiles>,
    pub warning: Option<String>,
    /// None before the run's expiry, and below format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Box<ExpiryOutcome>>,
}

/// Why a copy is not saved on which a stamp was `found` that is behind its `record`.
pub fn unsaved_text(name: &str, found: &DataStamp, record: &DataStamp) -> String {
    format!(
        "not saved, since it has the data of {}, and its jobs last had that of {}; its host is a \
         clone, or its disk was reverted; see: orch volume status {name}",
        found.at.to_rfc3339(),
        record.at.to_rfc3339()
    )
}

/// The last backup of a volume's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyBackup {
    pub backup: BackupId,
    /// The series of the copy's snapshots; see [`BackupItem::series`].
    pub series: String,
    pub at: Timestamp,
    /// Whether the copy was restored from this backup.
    pub is_restored: bool,
}

impl CopyBackup {
    /// Whether orch removes its snapshot only once a later one exists.
    pub fn is_kept(&self, now: Timestamp) -> bool {
        !self.is_restored && self.at <= now
    }

    /// The sentence for a restore that takes older data, which follows the volume's name.
    pub fn describe_unlisted(&self) -> String {
        let at = self.at.to_rfc3339();
        format!("its last snapshot, of {at} in backup {}, was not found", self.backup)
    }

    /// Whether a snapshot is from the copy's last run or a later one, or is later than its source.
    pub fn is_followed_by(&self, snapshot: &BackupSnapshot) -> bool {
        self.at < snapshot.at || (self.at == snapshot.at && !self.is_restored)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum BackupEvent {
    Written,
    Removed,
    Started,
    Succeeded,
    Failed,
    /// A run has removed snapshots.
    Expired,
}

impl BackupPlan {
    pub fn sealed_by(&self) -> KeyId {
        self.sealed.0.first_chunk().copied().unwrap_or_default()
    }

    pub fn running(&self) -> Option<&BackupRun> {
        self.runs.first().filter(|run| run.ended_at.is_none())
    }

    /// The first error of the last run that has ended.
    pub fn failure(&self) -> Option<&String> {
        self.runs.iter().find(|run| run.ended_at.is_some())?.report.errors.first()
    }

    /// The time of its next run, and which retry that is. One run makes up for all missed times.
    pub fn next_run(&self) -> Option<(Timestamp, u32)> {
        if self.is_paused || self.running().is_some() {
            return None;
        }
        let last = self.runs.first();
        let ended = last.and_then(|run| run.ended_at).unwrap_or(self.created_at);
        let failed = last.filter(|run| self.failure().is_some() && run.retry < BACKUP_RETRIES_MAX);
        let retry = failed.map(|run| (ended + Millis(BACKUP_RETRY_MS), run.retry + 1));
        self.spec.schedule.next(ended).map(|at| (at, 0)).into_iter().chain(retry).min()
    }

    /// The first time of its schedule that has had no successful run, if that is long past.
    pub fn late_since(&self, now: Timestamp) -> Option<Timestamp> {
        let (started, took) = self.last_success.unwrap_or((self.created_at, Millis(0)));
        let due = self.spec.schedule.next(started + took)?;
        (now.since(due) > LATE_AFTER.max(Millis(took.0.saturating_mul(2)))).then_some(due)
    }

    /// Whether its users may see and restore an item; others may share its repository.
    pub fn includes(&self, item: &BackupItem) -> bool {
        match (self.spec.scope, item.kind == BackupItemKind::Cluster) {
            (BackupScope::Project, false) => item.project == self.id.project,
            (scope, is_cluster) => (scope == BackupScope::Cluster) == is_cluster,
        }
    }
}
