//! Artifacts: the files that the steps of a run have stored.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::query::ConsistencyChoice;

/// The header of a downloaded archive with its SHA-256 checksum, in hexadecimal digits.
pub const CHECKSUM_HEADER: &str = "orch-sha256";

/// The files that one step has stored in one run of a workflow. Such files are called artifacts. A
/// step can have a `matrix`, which holds lists of values. The step then runs once for each
/// combination of these values. Each combination is called a cell, and has its own set of
/// artifacts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArtifactSet {
    /// The step.
    pub step: String,
    /// The number of the cell that stored the files, from 0. A cell is one combination of the
    /// step's `matrix` values. Absent if the step has no matrix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<u32>,
    /// The stored files and symbolic links, ordered by path.
    pub files: Vec<ArtifactFile>,
    /// Whether this entry lists only some of the step's files. To get all files, download the
    /// artifacts as a tar archive.
    pub truncated: bool,
    /// The reason why the files can't be listed. Either the files are lost, or the servers that
    /// store them are unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// One file in the list of the artifacts of a workflow's run. Artifacts are the files that a step
/// has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArtifactFile {
    /// The file's path, relative to the step's working directory.
    pub path: String,
    /// The file's size in bytes.
    pub size: u64,
    /// The target of a symbolic link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_target: Option<String>,
}

/// Parameters for listing the artifacts of one run of a workflow. Artifacts are the files that a
/// step has stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListArtifacts {
    /// The workflow's project [default: the project `default`].
    pub project: Option<String>,
    /// Only the artifacts of this step.
    pub step: Option<String>,
    /// The maximum number of rows on a page. A row has the artifacts of one step. A step with a
    /// `matrix` runs once for each combination of values, and has one row for each combination.
    /// More pages can follow even if a page has fewer rows than this maximum.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// How up to date the returned data must be. `linearizable` includes every write acknowledged
    /// before the request; `stale` may lack the latest writes [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters for downloading the artifacts of one step of a workflow's run. Artifacts are the
/// files that a step has stored.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DownloadArtifacts {
    /// The workflow's project [default: the project `default`].
    pub project: Option<String>,
    /// The step.
    pub step: String,
    /// The number of the cell whose files to download, from 0. A cell is one combination of the
    /// step's `matrix` values. This applies only to a step with a matrix.
    pub cell: Option<u32>,
    /// The path of one file to download; without it, all files as a tar archive.
    pub path: Option<String>,
    /// How up to date the returned data must be. `linearizable` includes every write acknowledged
    /// before the request; `stale` may lack the latest writes [default: linearizable].
    #[serde(default)]
    #[param(required = false)]
    pub consistency: ConsistencyChoice,
}
