//! How the user wants Compose files to be read.

use std::collections::BTreeMap;

use crate::model::name::ProjectName;

/// The user's options for reading the files.
#[derive(Debug, Clone, Default)]
pub struct ComposeOptions {
    /// The project [default: as Compose names it].
    pub project: Option<ProjectName>,
    /// The active profiles; `*` is all.
    pub profiles: Vec<String>,
    /// The services to run, with those that they depend on [default: all].
    pub only: Vec<String>,
    /// Whether all images are built, and not only those that the cluster lacks.
    pub build: bool,
    /// Whether networks span hosts [default: as `x-orch.spread` says, or else `cluster`].
    pub spread: Option<bool>,
    /// Whether relative paths become files and volumes [default: as `x-orch.files` says, or else
    /// `cluster`].
    pub send_files: Option<bool>,
    /// None if no cluster is asked. Then only flags and files decide.
    pub cluster: Option<ClusterFacts>,
    /// With `project`: the application keeps its own name, and begins those of its jobs, volumes and
    /// networks with it.
    pub separate: bool,
    /// Variables that take precedence over the `.env` beside the first file.
    pub variables: BTreeMap<String, String>,
    /// The contents of more files of variables, with their paths. No sent directory may have a copy.
    pub variable_files: BTreeMap<Vec<u8>, String>,
}

/// What a cluster has of an application, and what its nodes offer to a new one.
#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// Whether its stored services send their files; none if they have no relative paths.
    pub sends_files: Option<bool>,
    /// Whether its stored services are spread; none if it has none.
    pub is_spread: Option<bool>,
    /// Whether all nodes with an engine take part in cluster networks.
    pub can_spread: bool,
    /// The directories below which some node allows host paths.
    pub volume_roots: Vec<String>,
    pub can_push: bool,
    /// The normalized names of its pushed images.
    pub pushed: Vec<String>,
    /// By job, the names of the images that nodes have found for it.
    pub images_in_use: BTreeMap<String, Vec<String>>,
}
