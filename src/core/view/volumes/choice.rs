//! The choice among the copies of a volume.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to choose the [copy](/ui/manual/terms#words) of a volume that jobs use. There can be
/// several copies, for example after the volume was moved or restored. The jobs then run on the
/// node of the chosen copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UseVolume {
    /// The node that has the copy to use.
    pub node: String,
    /// Selects the [volume for host processes](/ui/manual/terms#words); needed only if the node
    /// also has one for containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether the jobs may start although the chosen node lacks some of their other data:
    /// anonymous (unnamed) volumes, host directories, or volumes that use a volume driver. That
    /// data stays on its node. If false, the request is refused in this case.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
    /// Which data to keep after a move with an unknown result. Required only in this case: the
    /// volume was being moved back to the chosen node, and the cluster has lost the record of how
    /// that move ended. The node then has two versions of the volume: the outdated data from
    /// before, and the data that the move has brought.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_move: Option<LostMoveEnd>,
    /// The nodes whose hosts are known to be switched off. The request is refused unless this
    /// includes each node in `cut_off` of its dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub switched_off: Vec<String>,
    /// Whether to only check the request and return what it would do, without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// Which data to keep, in a request that chooses the data for a volume's jobs. This choice is
/// needed if the volume was being moved back to an earlier node, and the cluster has lost the
/// outcome of that move. That node then has both its outdated data and the moved data. `finish`
/// replaces the outdated data with the moved data. `cancel` keeps the outdated data, and deletes
/// the moved data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LostMoveEnd {
    /// Keeps the data that was moved to the node. The moved data replaces the node's outdated data.
    Finish,
    /// Keeps the node's outdated data, and deletes the data that was moved to the node.
    Cancel,
}

/// The response to a request to choose the [copy](/ui/manual/terms#words) of a volume that jobs
/// use. In a dry run, the response says what would happen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeChoice {
    /// The node on which the jobs run from now on.
    pub node: String,
    /// The copies that the jobs use from now on: first the copy of the volume that the request
    /// names, then the copies of the jobs' other volumes.
    pub chosen: Vec<ComparedCopy>,
    /// The copies that were not chosen. Each stays on its node until someone removes the copy.
    pub left: Vec<ComparedCopy>,
    /// The jobs that start or restart on the chosen copies now.
    pub jobs: Vec<String>,
    /// Whether a copy that was not chosen has, or may have, newer writes than the chosen copy.
    pub leaves_newer_writes: bool,
    /// The lost nodes that have the copies which the jobs have used until now. If such a host is
    /// only cut off from the servers, the jobs still run there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<String>,
    /// Warnings about the consequences of the choice. For example, a warning can say that the jobs
    /// will start without some of their data, or that the jobs may still be running on a lost node.
    pub warnings: Vec<String>,
}

/// One [copy](/ui/manual/terms#words) of a volume, in the response to a request to choose which
/// copy the volume's jobs use. This copy was either chosen or left unused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComparedCopy {
    /// The volume's name in the container engine, such as Docker.
    pub name: String,
    /// The copy's node.
    pub node: String,
    /// A description of the data in this copy, for comparing it with the other copies.
    pub data: String,
}
