//! Volumes on nodes, and the queries of their routes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::model::project::ISOLATED_VOLUME;

/// A volume on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRow {
    /// Its name in the engine.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its node.
    pub node: String,
    /// Bytes of its files; null if they were not measured.
    pub size: Option<u64>,
    /// The jobs that have it on this node, also stopped ones.
    pub used_by: Vec<String>,
    /// Whether a container mounts it, or a job that is not stopped needs it.
    pub in_use: bool,
    /// Of an anonymous volume: the number of its replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
    /// Of an anonymous volume: its path in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

/// A node whose volumes are missing from a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnansweredNode {
    /// The node.
    pub node: String,
    /// Why it did not answer.
    pub reason: String,
    /// Whether jobs are known to have volumes there that belong in the list.
    pub has_data: bool,
}

/// The volumes of some nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumePage {
    /// The volumes. A page without any need not be the last.
    pub items: Vec<VolumeRow>,
    /// The nodes of this page that did not answer.
    pub unanswered: Vec<UnansweredNode>,
    /// The `?cursor=` of the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The outcome of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRestored {
    /// The volume's name in the engine.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its node.
    pub node: String,
    /// Whether the node had the volume before.
    pub replaced: bool,
    /// Set if jobs will continue to use the volume of this name on another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Listing volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVolumes {
    /// Only those of this project.
    pub project: Option<String>,
    /// Only those on this node.
    pub node: Option<String>,
    /// Only those with this name in the engine, in a job file or in a Compose file.
    pub name: Option<String>,
    /// Measure their sizes, which can take seconds.
    pub sizes: bool,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Removing a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// Its node.
    pub node: String,
}

/// Saving a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SaveVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// Its node.
    pub node: String,
    /// Don't pause the containers that use it.
    #[serde(default)]
    pub live: bool,
}

/// Restoring a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RestoreVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// Its node.
    pub node: String,
    /// Only check that it can be restored there; needs no body.
    #[serde(default)]
    pub dry_run: bool,
}

/// The project of a volume of an isolated project, and its name in job files.
pub fn isolated_parts(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(ISOLATED_VOLUME)?.split_once('.')
}

/// Whether `typed` is the name of a project's volume: in the engine, in a job file, or in a Compose
/// file, where it lacks the project.
pub fn matches_name(name: &str, project: &str, typed: &str) -> bool {
    let in_job = isolated_parts(name).map_or(name, |(_, name)| name);
    let prefix = in_job.strip_suffix(typed).and_then(|rest| rest.strip_suffix('_'));
    name == typed || in_job == typed || prefix.is_some_and(|it| it.replace('_', "-") == project)
}
