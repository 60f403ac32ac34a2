//! Variables: rows of the list, revisions, and where a value comes from.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::time::Time;

/// A variable in a list, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VariableRow {
    /// The owning project; empty for the cluster.
    pub project: String,
    /// The job, if it is the variable of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// Its path in it.
    pub path: String,
    /// The size of its value in bytes.
    pub size: u64,
    /// The index of its last write, for `?if_index=`.
    pub modified_index: u64,
    /// When it was last written.
    pub modified_at: Time,
    /// The number of its revision.
    #[serde(default)]
    pub revision: u64,
    /// Whether its value is JSON.
    #[serde(default)]
    pub json: bool,
    /// Whether lower layers can't change it.
    #[serde(default)]
    pub locked: bool,
}

/// The result of writing a variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VariableWritten {
    /// The index of this write, for the next `?if_index=`.
    pub index: u64,
    /// Set if a source owns the variable, and will undo the write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A revision of a variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Revision {
    /// Numbered from 1.
    pub revision: u64,
    /// When it was written.
    pub at: Time,
    /// The index of that write.
    pub index: u64,
    /// The value as text; absent if the variable was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Whether the value is JSON.
    pub json: bool,
    /// Whether lower layers can't change it.
    pub locked: bool,
}

/// The value of a key, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The key.
    pub path: String,
    /// Its value; `null` if a layer has removed it.
    #[schema(value_type = Object)]
    pub value: Value,
    /// The lowest layer that contributes to it: `cluster`, `project` or `job`.
    pub layer: String,
    /// The variables that define it, the cluster's first.
    pub sources: Vec<Source>,
}

/// A variable that defines a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Source {
    /// `cluster`, `project` or `job`.
    pub layer: String,
    /// The project or the job; empty for the cluster.
    pub name: String,
    /// The variable.
    pub path: String,
    /// Its revision.
    pub revision: u64,
    /// Its value for the key.
    #[schema(value_type = Object)]
    pub value: Value,
    /// Whether lower layers can't change it.
    pub locked: bool,
    /// `used`, `partly used`, `overridden` by a lower layer, or `ignored` because of a lock.
    pub effect: String,
}
