//! Which optional features are in use.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The use of optional features.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Features {
    /// The features that are known to be unused, of `images`, `networks`, `policies`, `pools`,
    /// `projects`, `proxies`, `runs`, `secrets`, `sources`, `topics`, `variables`, `volumes` and
    /// `zookeeper`. One that the caller may not read is never listed.
    pub unused: Vec<String>,
}
