//! The recovery of the missing volumes of a job, a project or the cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::open_enum::open_enum;
use crate::time::Time;
use crate::volume_operation::OperationRow;

/// A request to bring back missing volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoverVolumes {
    /// Only the volumes of this job of the project, and those that have to be with them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// Whether all projects are meant. Needs the permissions in the whole cluster.
    pub all_projects: bool,
    /// The node for all volumes [default: for each, one that fits its jobs].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether jobs may start without anonymous volumes that can't be recovered.
    pub allow_empty: bool,
    /// Whether what can be read of damaged snapshots is enough.
    pub allow_damaged: bool,
    /// Whether to only return the plan.
    pub dry_run: bool,
    /// The `volumes` of a dry run. With them, the request is refused if it would start anything else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shown: Option<Vec<RecoveredVolume>>,
    /// Whether to plan only the volumes of `shown`, such as one of the dry run's `batches`.
    pub only_shown: bool,
}

/// The plan of a recovery, and the operations that carry it out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRecovery {
    /// The missing volumes.
    pub volumes: Vec<RecoveredVolume>,
    /// How many of the `planned` volumes, in their order, each request can start. With several,
    /// send each as `shown`, with `only_shown`, once the operations of the one before have ended.
    pub batches: Vec<usize>,
    /// Whether the plan is known to bring back all of them.
    pub complete: bool,
    /// What to know before it starts.
    pub warnings: Vec<String>,
    /// The operations that it has started, and earlier ones that have volumes of the plan.
    pub operations: Vec<OperationRow>,
}

/// A missing volume in the plan of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveredVolume {
    /// The volume's name.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The node that had it.
    pub from: String,
    /// Which of the copies on that node it was, from 0.
    pub number: u32,
    /// What the plan does with it.
    pub status: RecoveredVolumeState,
    /// The node that gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The backup that it comes from, with its project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The ID of the snapshot in that backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The node of the outdated copy that it comes from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_on: Option<String>,
    /// The time of its data. Later writes are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_at: Option<Time>,
    /// Its source in words, or why it is left out, with the remedy.
    pub message: String,
}

open_enum! {
    /// What the plan of a recovery does with a volume.
    RecoveredVolumeState {
        Planned = "planned",
        /// An earlier recovery is bringing it back.
        Running = "running",
        /// All backups and nodes were read, and none has it.
        NoSource = "no_source",
        /// It may have a source, but something has to be repaired or decided first.
        Blocked = "blocked",
    }
}
