//! Which jobs need which.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One dependency in the graph of dependencies between jobs. The dependent job, in the field `job`,
/// depends on the needed job, in the field `needs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GraphRow {
    /// The project of the dependent job.
    pub project: String,
    /// The name of the dependent job.
    pub job: String,
    /// The project of the needed job.
    pub needs_project: String,
    /// The name of the needed job.
    pub needs: String,
    /// The state that the needed job must reach before the dependent job starts: `started`,
    /// `healthy` or `completed`. The value `with` instead means that the dependent job runs on the
    /// same nodes as the needed job.
    pub until: String,
    /// Whether the dependency is met.
    pub met: bool,
    /// The reason why the dependency is not met; empty if it is.
    pub message: String,
}
