//! Which jobs need which.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A job that needs another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GraphRow {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The project of the needed job.
    pub needs_project: String,
    /// The name of the needed job.
    pub needs: String,
    /// The state that the needed job must reach before this one starts: `started`, `healthy` or
    /// `completed`; `with` if this one runs on its nodes.
    pub until: String,
    /// Whether the dependency is met.
    pub met: bool,
    /// The reason why the dependency is not met; empty if it is.
    pub message: String,
}
