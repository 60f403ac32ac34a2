//! The replicated state machine: `State::apply` is the only place where the state changes. Pure:
//! the stamp carries the time, IDs are counters, maps are ordered. Never uses a clock, file, socket,
//! task or planner. Start at `command` for the changes, at `query` for the reads.

use crate as state;
use orch_jute as jute;
use orch_model::{self as model, limits};

pub mod access;
mod adoptions;
pub mod alerts;
mod allocations;
pub mod anomalies;
mod anonymous_volumes;
mod apply;
pub mod authors;
pub mod autoscale;
mod backlog;
pub mod backups;
pub mod budgets;
mod bulk;
pub mod certificates;
pub mod checks;
mod chunk_set;
pub mod cluster_limits;
pub mod codec;
pub mod command;
mod cost;
mod creation;
mod defaults;
pub mod dependencies;
mod deployments;
mod endpoints;
pub mod event;
mod eviction;
mod expose;
mod fields;
pub mod format;
pub mod frameworks;
pub mod history;
mod id_map;
pub mod images;
pub mod incidents;
mod job_stops;
mod jobs;
pub mod log_digest;
pub mod marathon;
pub mod mesos_masters;
pub mod migrations;
mod moves;
pub mod networks;
mod nodes;
pub mod notifications;
pub mod ownership;
mod parts;
mod placement_rules;
pub mod projects;
mod availability;
pub mod query;
pub mod recovery;
pub mod rejected;
pub mod releases;
mod replay;
mod replies;
mod resize;
mod restore;
pub mod restore_pause;
pub mod roles;
pub mod policies;
pub mod pools;
pub mod proxies;
pub mod runs;
pub mod secrets;
pub mod snapshot;
pub mod sources;
mod table;
#[doc(hidden)]
pub mod testing;
mod time;
mod time_gaps;
mod together;
pub mod topics;
pub mod totals;
pub mod traces;
pub mod value_changes;
pub mod variables;
pub mod volumes;
mod waiting;
pub mod znodes;

use self::apply::ApplyContext;
pub use self::apply::{ApplyOutcome, Stamp};
pub use self::command::{Adoption, AllocMove, Command, Placement, Placements, Request};
pub use self::event::{
    AccessEvent, AllocChange, DeploymentChange, Event, EventRecord, JobChange, NodeChange,
    PlanEvent, PolicyEvent, ProjectEvent, RunEvent,
};
pub use self::fields::State;
pub use self::images::{
    ImageBlob, ImageChange, ImageName, ProjectImages, PushedImages, StoredImage,
};
pub use self::jobs::{Job, JobOutcome, JobVersion};
pub use self::placement_rules::AvoidedNodes;
pub use self::query::NodeUse;
pub use self::rejected::{Rejected, RejectedCode};
pub use self::replies::{KeyOwner, Reply};
pub use self::restore::RestoreOptions;
pub use self::time::TimeSet;
pub use self::time_gaps::HeldGaps;

/// Passes the list of all [tables](table::Table) to a macro, in the order of a snapshot: the field
/// of [`State`], its type, and the name of its rows in a snapshot. New ones are added at the end.
macro_rules! with_tables {
    ($define:ident) => {
        $define! {
            access: crate::access::AccessTable => Access,
            certificates: crate::certificates::CertificateTable => Certificate,
            rules: crate::policies::PolicyTable => Rule,
            marathon: crate::marathon::MarathonTable => Marathon,
            secrets: crate::secrets::SecretTable => Secret,
            roles: crate::roles::Roles => Role,
            ownership: crate::ownership::OwnershipTable => Ownership,
            anomalies: crate::anomalies::AnomalyTable => Anomaly,
            backups: crate::backups::BackupTable => Backup,
            notifications: crate::notifications::NotificationTable => Notification,
            alerts: crate::alerts::AlertTable => Alert,
            pools: crate::pools::PoolTable => Pool,
            budgets: crate::budgets::BudgetTable => Budget,
            sources: crate::sources::SourceTable => Source,
            networks: crate::networks::NetworkTable => Network,
            topics: crate::topics::TopicTable => Topic,
            frameworks: crate::frameworks::FrameworkTable => Framework,
            mesos_masters: crate::mesos_masters::MesosMasterTable => MesosMaster,
            volumes: crate::volumes::VolumeTable => Volume,
            proxies: crate::proxies::ProxyTable => Proxy,
            history: crate::history::HistoryTable => History,
            backup_plans: crate::backups::BackupPlanTable => BackupPlan,
            time_gaps: crate::time_gaps::TimeGapTable => TimeGap,
            recovery: crate::recovery::RecoveryTable => Recovery,
            dropped_volumes: crate::volumes::DroppedVolumeTable => DroppedVolume,
            authors: crate::authors::AuthorTable => Author,
            restore_pause: crate::restore_pause::RestorePauseTable => RestorePause,
            releases: crate::releases::ReleaseTable => Release,
            pushed_images: crate::images::PushedImages => PushedImage,
        }
    };
}
use with_tables;
