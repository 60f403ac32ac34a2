//! The replicated state machine: `State::apply` is the only place where the state changes. Pure:
//! the stamp carries the time, IDs are counters, maps are ordered. Never uses a clock, file, socket,
//! task or planner. Start at `machine/command` for the changes, at `machine/query` for the reads.

use crate as state;
use orch_jute as jute;
use orch_model::{self as model, limits};

pub mod access;
pub mod alerts;
pub mod allocations;
pub mod authors;
pub mod backups;
mod collections;
pub mod configuration;
pub mod deployments;
pub mod format;
pub mod images;
pub mod jobs;
pub mod machine;
pub mod mesos;
pub mod networks;
pub mod nodes;
pub mod projects;
pub mod proxies;
mod replay;
pub mod runs;
pub mod snapshots;
pub mod sources;
#[doc(hidden)]
pub mod testing;
pub mod topics;
pub mod volumes;
pub mod zk;

pub use self::allocations::placement_rules::AvoidedNodes;
pub use self::images::{
    ImageBlob, ImageChange, ImageName, ProjectImages, PushedImages, StoredImage,
};
pub use self::jobs::{Job, JobOutcome, JobVersion};
use self::machine::apply::ApplyContext;
pub use self::machine::apply::{ApplyOutcome, Stamp};
pub use self::machine::command::{Adoption, AllocMove, Command, Placement, Placements, Request};
pub use self::machine::event::{
    AccessEvent, AllocChange, DeploymentChange, Event, EventRecord, JobChange, NodeChange,
    PlanEvent, PolicyEvent, ProjectEvent, RunEvent,
};
pub use self::machine::fields::State;
pub use self::machine::query::NodeUse;
pub use self::machine::rejected::{Rejected, RejectedCode};
pub use self::machine::replies::{KeyOwner, Reply};
pub use self::machine::time::TimeSet;
pub use self::machine::time_gaps::HeldGaps;
pub use self::snapshots::restore::RestoreOptions;

/// Passes the list of all [tables](table::Table) to a macro, in the order of a snapshot: the field
/// of [`State`], its type, and the name of its rows in a snapshot. New ones are added at the end.
macro_rules! with_tables {
    ($define:ident) => {
        $define! {
            access: crate::access::AccessTable => Access,
            certificates: crate::proxies::certificates::CertificateTable => Certificate,
            rules: crate::projects::policies::PolicyTable => Rule,
            marathon: crate::mesos::marathon::MarathonTable => Marathon,
            secrets: crate::configuration::secrets::SecretTable => Secret,
            roles: crate::access::roles::Roles => Role,
            ownership: crate::projects::ownership::OwnershipTable => Ownership,
            anomalies: crate::alerts::anomalies::AnomalyTable => Anomaly,
            backups: crate::backups::BackupTable => Backup,
            notifications: crate::alerts::notifications::NotificationTable => Notification,
            alerts: crate::alerts::AlertTable => Alert,
            pools: crate::nodes::pools::PoolTable => Pool,
            budgets: crate::runs::budgets::BudgetTable => Budget,
            sources: crate::sources::SourceTable => Source,
            networks: crate::networks::NetworkTable => Network,
            topics: crate::topics::TopicTable => Topic,
            frameworks: crate::mesos::frameworks::FrameworkTable => Framework,
            mesos_masters: crate::mesos::masters::MesosMasterTable => MesosMaster,
            volumes: crate::volumes::VolumeTable => Volume,
            proxies: crate::proxies::ProxyTable => Proxy,
            history: crate::machine::event_history::HistoryTable => History,
            backup_plans: crate::backups::BackupPlanTable => BackupPlan,
            time_gaps: crate::machine::time_gaps::TimeGapTable => TimeGap,
            recovery: crate::snapshots::recovery::RecoveryTable => Recovery,
            dropped_volumes: crate::replay::DroppedVolumeTable => DroppedVolume,
            authors: crate::authors::AuthorTable => Author,
            restore_pause: crate::snapshots::restore_pause::RestorePauseTable => RestorePause,
            releases: crate::deployments::releases::ReleaseTable => Release,
            pushed_images: crate::images::PushedImages => PushedImage,
            purged_data: crate::volumes::PurgedDataTable => PurgedData,
        }
    };
}
use with_tables;
