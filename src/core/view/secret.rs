//! Secrets, without their values.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::query::ConsistencyChoice;
use super::time::Time;

/// A version of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretRow {
    /// Its project.
    pub project: String,
    /// Its name.
    pub name: String,
    /// Numbered from 1.
    pub version: u64,
    /// When it was written.
    pub written_at: Time,
    /// The caller that wrote it.
    pub written_by: String,
    /// The key of the keyring that has sealed it.
    pub key: String,
    /// Whether the cluster lacks that key.
    pub lost: bool,
    /// Of the newest version: the jobs that use the secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<String>,
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretWritten {
    /// The version that has the value.
    pub version: u64,
    /// Whether it is a new one.
    pub changed: bool,
    /// The jobs whose replicas are replaced.
    pub restarted: Vec<String>,
    /// The jobs whose replicas get a signal.
    pub signalled: Vec<String>,
}

/// The result of replacing the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rekeyed {
    /// The new key.
    pub key: String,
    /// The number of versions that it has sealed.
    pub versions: u64,
    /// The secrets that no key opens.
    pub lost: Vec<String>,
}

/// Secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListSecrets {
    /// Only of this project.
    pub project: Option<String>,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// `next_cursor` of the page before.
    pub cursor: Option<String>,
    /// `linearizable` or `stale` [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// One secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct OfSecret {
    /// Its project [default: default].
    pub project: Option<String>,
}

/// The value of a secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadSecret {
    /// Its project [default: default].
    pub project: Option<String>,
    /// The version [default: the newest].
    pub version: Option<u64>,
}

/// A new key.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Rekey {
    /// Discard the keys that no server has, and with them their secrets.
    pub without_keyring: bool,
}
