//! The choice among the copies of a volume.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to give the jobs of a volume its copy on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UseVolume {
    /// The node of the copy.
    pub node: String,
    /// Whether the volume of processes is meant, if containers have one of the same name on the
    /// node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether the jobs may start without the anonymous volumes, host directories and volumes with
    /// a driver that they have on another node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
    /// What to keep, if the node has both an outdated copy and the data of a move back whose outcome
    /// the cluster has lost. Without this, the choice of such a copy is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_move: Option<LostMoveEnd>,
    /// Whether to only check the choice, and describe it.
    #[serde(default)]
    pub dry_run: bool,
}

/// How a move back ends whose outcome the cluster has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LostMoveEnd {
    /// The data of the move replaces the outdated contents.
    Finish,
    /// The outdated contents stay, and the data of the move is deleted.
    Cancel,
}

/// The outcome of a choice, or of its dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeChoice {
    /// The node on which the jobs run from now on.
    pub node: String,
    /// The copies that the jobs get; the first one was requested.
    pub chosen: Vec<ComparedCopy>,
    /// The other copies of those volumes, which stay until they are removed.
    pub left: Vec<ComparedCopy>,
    /// The jobs that start or restart on the chosen copies now.
    pub jobs: Vec<String>,
    /// Whether a copy that is left has newer writes than the chosen one, or may have.
    pub leaves_newer_writes: bool,
    /// Warnings about data that the jobs don't get, and about nodes that may still run them.
    pub warnings: Vec<String>,
}

/// A copy in a choice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComparedCopy {
    /// The volume's name in the engine.
    pub name: String,
    /// The copy's node.
    pub node: String,
    /// The data that the copy has, in words.
    pub data: String,
}
