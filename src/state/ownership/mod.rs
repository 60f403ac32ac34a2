//! Separates the projects of a cluster with tokens: which one owns a name, and which powers of a job
//! need a permission.
//!
//! It begins when a cluster has both an authority and format 3. The jobs of that moment keep what
//! they have. Start at `jobs` for what happens to a job, at `change` for what administrators do.

mod change;
mod jobs;
mod table;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::change::{NameAction, Sharing};
pub use self::table::Ownership;
pub(crate) use self::table::OwnershipRow;
use crate::model::ownership::ClusterName;
use crate::model::powers::Power;

/// What a job had when projects were separated, and may have in all later versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exceptions {
    /// Powers that it has without their permission.
    pub powers: BTreeSet<Power>,
    /// Names that it uses although they overlap with another project's.
    pub names: BTreeSet<ClusterName>,
    /// Whether its routes without a host name also answer for the hosts of other projects.
    pub any_host: bool,
}
