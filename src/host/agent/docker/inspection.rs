//! The parts of a container's inspection that the agent reads.
//!
//! bollard's types refuse the whole response for one value that they don't know. A field that is
//! not listed here can't be read by mistake either.

use std::collections::BTreeMap;

use bollard::models::{EndpointSettings, HostConfigLogConfig};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerInspection {
    pub(super) state: Option<ContainerState>,
    pub(super) config: Option<ContainerConfig>,
    pub(super) host_config: Option<HostSettings>,
    pub(super) log_path: Option<String>,
    pub(super) network_settings: Option<NetworkSettings>,
    /// All that is mounted, also the volumes of its image.
    pub(super) mounts: Option<Vec<MountPoint>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerState {
    pub(super) running: Option<bool>,
    pub(super) pid: Option<i64>,
    #[serde(rename = "OOMKilled")]
    pub(super) oom_killed: Option<bool>,
    pub(super) exit_code: Option<i64>,
    pub(super) error: Option<String>,
    pub(super) started_at: Option<String>,
    pub(super) finished_at: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerConfig {
    pub(super) env: Option<Vec<String>>,
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) user: Option<String>,
    pub(super) working_dir: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HostSettings {
    pub(super) log_config: Option<HostConfigLogConfig>,
    /// As they were requested.
    pub(super) mounts: Option<Vec<RequestedMount>>,
    pub(super) network_mode: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RequestedMount {
    pub(super) source: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    pub(super) networks: Option<BTreeMap<String, EndpointSettings>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MountPoint {
    pub(super) destination: Option<String>,
    #[serde(rename = "RW")]
    pub(super) rw: Option<bool>,
}
