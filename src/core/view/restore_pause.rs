//! What restores have paused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::open_enum::open_enum;

/// What restores have paused, until `POST /v1/snapshot/resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestorePauseStatus {
    /// Whether the cluster is a rehearsal, in which a new agent resumes nothing.
    pub rehearsal: bool,
    /// The paused work, by kind; empty if nothing is paused.
    pub items: Vec<PausedWork>,
    /// The reason for the pause, as a clause; empty if nothing is paused.
    pub message: String,
}

impl RestorePauseStatus {
    /// Whether nothing is paused.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

/// The paused work of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PausedWork {
    pub kind: PausedWorkKind,
    /// The names of the paused objects; empty for a kind without names.
    pub names: Vec<String>,
    /// The kind and its first names, in words.
    pub message: String,
}

open_enum! {
    /// A kind of work that acts on the outside.
    PausedWorkKind {
        /// Heartbeats too.
        Receivers = "receivers",
        Backups = "backups",
        Pools = "pools",
        /// With their previews and reports.
        Sources = "sources",
        /// Their schedules, steps and notifications.
        Workflows = "workflows",
        BatchJobs = "batch_jobs",
        ZkMigrations = "zk_migrations",
        /// Orders by ACME, with their DNS records.
        Certificates = "certificates",
        /// Of the audit log and of traces.
        Exports = "exports",
    }
}
