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
    /// Whether images are built.
    pub build: bool,
    /// Whether networks span hosts, also without `x-orch: { spread: true }`.
    pub spread: bool,
    /// Whether relative paths become files and volumes [default: as `x-orch.files` says].
    pub send_files: Option<bool>,
    /// With `project`: the application keeps its own name, and begins those of its jobs, volumes and
    /// networks with it.
    pub separate: bool,
    /// Variables that take precedence over the `.env` beside the first file.
    pub variables: BTreeMap<String, String>,
    /// The contents of more files of variables, with their paths. No sent directory may have a copy.
    pub variable_files: BTreeMap<Vec<u8>, String>,
}
