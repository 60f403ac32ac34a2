//! What restores have paused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::encoding::open_enum::open_enum;

/// A response that lists the work that is paused because a snapshot of the cluster's state was
/// restored. Restoring pauses work that affects outside systems, such as notifications and backups,
/// since another cluster may still do that work. `POST /v1/snapshot/resume` resumes the work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestorePauseStatus {
    /// Whether the snapshot was restored only for practice, on a test cluster. If true, alert
    /// notifications stay paused until you resume them. If false, paused alert notifications also
    /// resume automatically when a new agent joins the cluster.
    pub rehearsal: bool,
    /// The paused work, by kind; empty if nothing is paused.
    pub items: Vec<PausedWork>,
    /// The reason for the pause, as a phrase to show to the user. Empty if nothing is paused.
    pub message: String,
}

impl RestorePauseStatus {
    /// Whether nothing is paused.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The part that can be resumed while a rehearsal continues.
    #[must_use]
    pub fn only_services(mut self) -> Self {
        self.items.retain(|item| item.kind == PausedWorkKind::Services);
        self
    }
}

/// One kind of paused work, such as backups, in a response. Restoring a snapshot of the cluster's
/// state pauses work that affects outside systems.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PausedWork {
    pub kind: PausedWorkKind,
    /// The names of what is paused, for example the names of workflows. Empty for two kinds of work
    /// that have no names: requesting TLS certificates, and exporting the audit log and traces.
    pub names: Vec<String>,
    /// A line for display that names the kind of work and the first few paused objects.
    pub message: String,
}

open_enum! {
    /// A kind of work that restoring a snapshot can pause, because the work affects systems outside
    /// the cluster. `receivers` means sending alert notifications. `pools` means growing and
    /// shrinking node pools. `sources` means deploying from Git repositories. `certificates` means
    /// ordering TLS certificates through ACME. `exports` means sending out the audit log and
    /// traces.
    PausedWorkKind {
        /// Sending to the receivers of alerts. This covers alert notifications, and the regular
        /// heartbeat requests that orch sends to outside monitoring services.
        Receivers = "receivers",
        Backups = "backups",
        Pools = "pools",
        /// Deploying from Git repositories, including temporary deployments of branches (previews).
        /// Notifications about the results of these deployments are paused too.
        Sources = "sources",
        /// The schedules, steps and notifications of workflows.
        Workflows = "workflows",
        BatchJobs = "batch_jobs",
        /// The services and system jobs of the snapshot.
        Services = "services",
        ZkMigrations = "zk_migrations",
        /// Requests for TLS certificates to an ACME certificate authority, and the DNS records for
        /// these requests.
        Certificates = "certificates",
        /// Exports of the audit log and of traces.
        Exports = "exports",
    }
}
