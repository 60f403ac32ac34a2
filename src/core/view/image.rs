//! Images that are pushed to a project.
//!
//! A push asks which layers are missing, uploads those, and then points a name at the images.
//!
//! | route | query | request | reply |
//! |---|---|---|---|
//! | `GET /v1/images` | `ListJobs` | | a `Page` of [`ImageView`] |
//! | `GET /v1/images/targets` | `ProjectWrite` | | [`ImageTargets`] |
//! | `POST /v1/images/missing` | `ProjectWrite` | [`BlobList`] | [`BlobList`] |
//! | `PUT /v1/images/blobs/{digest}` | `ProjectWrite` | gzip | |
//! | `POST /v1/images` | `ProjectWrite` | [`ImagePush`] | [`PushedImageView`] |
//! | `DELETE /v1/images` | [`RemoveImage`] | | |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::time::Time;

/// A pushed image of one platform, or a name whose image has expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageView {
    /// The owning project.
    pub project: String,
    /// The name under which it was pushed.
    pub name: String,
    /// The digest of its config; empty if it has expired.
    pub digest: String,
    /// Its platform, for example `linux/amd64`; empty if it has expired.
    pub platform: String,
    /// Its compressed size, with the layers that it shares with other images.
    pub bytes: u64,
    /// The time of the push.
    pub pushed_at: Time,
    /// Whether the name still stands for it.
    pub is_current: bool,
    /// The jobs whose kept versions or runs use it, as far as the caller may read them.
    pub jobs: Vec<String>,
    /// The number of servers that are known to have it.
    pub copies: u64,
    /// The number of servers that should have it.
    pub copies_wanted: u64,
    /// What is wrong with it and the remedy, as the rest of a sentence that begins with its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl ImageView {
    /// Whether a name stands for it or a job uses it.
    pub fn is_needed(&self) -> bool {
        self.is_current || !self.jobs.is_empty()
    }
}

/// What a client has to know before it builds an image for a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageTargets {
    /// The platforms of the nodes that have an engine, for example `linux/amd64`.
    pub platforms: Vec<String>,
    /// Whether the server is `orch dev`.
    pub is_dev: bool,
    /// Why the caller can't push, or the nodes can't load pushed images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The names that were pushed to the project, with their tags.
    pub names: Vec<String>,
}

/// Layers of images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BlobList {
    /// The digests of their uncompressed contents (diff IDs), each `sha256:` and 64 digits.
    pub digests: Vec<String>,
}

/// A name and the images that it is to stand for. The project must have their layers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImagePush {
    /// The name, with an optional tag.
    pub name: String,
    /// The exact JSON text of each image's config; one for each platform.
    pub configs: Vec<String>,
}

/// The result of a push.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PushedImageView {
    /// The owning project.
    pub project: String,
    /// The name, with its tag.
    pub name: String,
    /// The digest of the config for each platform.
    pub digests: BTreeMap<String, String>,
    /// Whether the name stood for other images before, or for none.
    pub is_changed: bool,
    /// The jobs that use the name.
    pub jobs: Vec<String>,
    /// Warnings, as sentences.
    pub warnings: Vec<String>,
}

/// Parameters for removing a pushed name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RemoveImage {
    /// The project [default: default].
    pub project: Option<String>,
    /// The name, with an optional tag.
    pub name: String,
    /// Whether to remove it even if earlier versions of jobs need it for a rollback.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}
