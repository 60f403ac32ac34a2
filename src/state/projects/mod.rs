//! Projects: their life from inactive to completed, their quotas, and what they accept.
//!
//! Start at `life` for the commands, at `shares` for what may be placed and preempted, at `accept` for
//! what happens to a job when it is submitted.

mod accept;
mod life;
mod saved;
mod shares;
mod table;

use serde::{Deserialize, Serialize};

pub(crate) use self::accept::Origin;
pub use self::shares::{Cover, Hindrance};
pub(crate) use self::table::ProjectRow;
pub use self::table::{Barred, Memberships, Projects};
use super::ownership::NameAction;
use crate::model::ownership::ClusterName;
use crate::model::project::Edit;

/// A change of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProjectChange {
    /// Creates it.
    Create {
        /// Its settings.
        edit: Box<Edit>,
        /// Whether it waits for its start.
        inactive: bool,
        /// Who creates it.
        by: String,
    },
    /// Changes its settings.
    Set(Box<Edit>),
    /// Makes it active.
    Start,
    /// Places nothing new.
    Pause {
        /// Whether what runs is stopped.
        stop: bool,
    },
    /// Stops its jobs, and makes it read-only.
    Complete,
    /// Removes it.
    Delete {
        /// With everything that it has.
        cascade: bool,
    },
    /// Replaces it with what the uploaded snapshot has of it.
    Restore {
        /// The total size in bytes.
        length: u64,
        /// The `xxh3` checksum.
        checksum: u64,
    },
    /// Claims, releases or shares one of its names.
    Name {
        /// The name.
        name: ClusterName,
        /// What is done.
        action: NameAction,
    },
}
