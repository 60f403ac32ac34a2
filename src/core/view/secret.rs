//! Secrets, without their values.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::query::ConsistencyChoice;
use super::time::Time;
use super::value_change::ValueDeployments;

/// A version of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretRow {
    /// The secret's project.
    pub project: String,
    /// The secret's name.
    pub name: String,
    /// The version's number, from 1.
    pub version: u64,
    /// The time when the version was written.
    pub written_at: Time,
    /// The caller that wrote the version.
    pub written_by: String,
    /// The key of the keyring that has sealed the version.
    pub key: String,
    /// Whether the cluster lacks the key that has sealed the version.
    pub lost: bool,
    /// The jobs that use the secret; only for the newest version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<String>,
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretWritten {
    /// The version that has the value.
    pub version: u64,
    /// Whether the write has created a new version.
    pub changed: bool,
    /// The jobs whose replicas are replaced.
    pub restarted: Vec<String>,
    /// The jobs whose replicas get a signal.
    pub signalled: Vec<String>,
    /// The deployments that bring the value to jobs; absent if there are none.
    #[serde(default, skip_serializing_if = "ValueDeployments::is_empty")]
    pub deployments: ValueDeployments,
}

/// The result of replacing the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rekeyed {
    /// The new key.
    pub key: String,
    /// The number of versions that the new key has sealed.
    pub versions: u64,
    /// The secrets that no key opens.
    pub lost: Vec<String>,
}

/// Parameters of a list of secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListSecrets {
    /// Only the secrets of this project.
    pub project: Option<String>,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Parameters of a request about one secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct OfSecret {
    /// The secret's project [default: default].
    pub project: Option<String>,
}

/// Parameters of a write of a secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct WriteSecret {
    /// The secret's project [default: default].
    pub project: Option<String>,
    /// Whether the response must have all `deployments`; 503 while they are not known yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deployments: bool,
}

/// The value of a secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadSecret {
    /// The secret's project [default: default].
    pub project: Option<String>,
    /// The version [default: the newest].
    pub version: Option<u64>,
}

/// Parameters of replacing the key that seals secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct Rekey {
    /// Whether to discard the keys that no server has, and with them their secrets.
    pub without_keyring: bool,
}
