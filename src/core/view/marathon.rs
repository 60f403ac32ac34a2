//! The types of orch's own API that concern Marathon's API.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::time::Time;

/// Warnings about the use of Marathon's API.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct MarathonStatus {
    /// Callers without a token in the last day, the latest first; needs `read:server`.
    pub anonymous: Vec<AnonymousCaller>,
    /// Jobs with fields of their app or pod that are not honoured, as `orch status` takes them.
    pub unmet: Vec<String>,
}

/// A caller without a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AnonymousCaller {
    /// The caller's IP address.
    pub from: String,
    /// The time of the caller's last recorded request; one is recorded every ten minutes.
    pub at: Time,
    /// The method and path of the caller's last recorded request.
    pub request: String,
    /// The role that the caller had; absent: it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

/// The Marathon definition of a migrated job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclareRequest {
    /// The app or pod, as Marathon's API has it.
    #[schema(value_type = Object)]
    pub definition: Map<String, Value>,
}
