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

use super::encoding::checkout::CheckoutCommit;
use super::encoding::time::Time;

/// A row in the list of the container images that were [pushed](/ui/manual/terms#words) to a
/// project. There is one row for each platform of an image. A pushed image expires when no stored
/// job version or workflow run needs the image. The name of an expired or removed image can stay in
/// the list, as a row with an empty digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageView {
    /// The owning project.
    pub project: String,
    /// The name under which the image was pushed.
    pub name: String,
    /// The digest of the image's configuration (its OCI config). Empty if the image has expired.
    pub digest: String,
    /// The image's platform, for example `linux/amd64`. Empty if the image has expired.
    pub platform: String,
    /// The image's compressed size in bytes, including the layers that it shares with other images.
    pub bytes: u64,
    /// The time of the push.
    pub pushed_at: Time,
    /// Whether the image's name still refers to this image. False, for example, after another image
    /// was pushed under the same name.
    pub is_current: bool,
    /// The jobs that use the image. A job is listed if one of its stored versions or stored
    /// workflow runs uses the image. Jobs that the caller may not read are left out.
    pub jobs: Vec<String>,
    /// The number of servers that are known to store the image.
    pub copies: u64,
    /// The number of servers that should store the image.
    pub copies_wanted: u64,
    /// What is wrong with the image, and how to fix the problem. The text is a sentence without its
    /// subject, such as `has expired or was removed …`. Put the image's name before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl ImageView {
    /// Whether a name stands for it or a job uses it.
    pub fn is_needed(&self) -> bool {
        self.is_current || !self.jobs.is_empty()
    }
}

/// What a client needs to know before it translates a Compose file for a project, builds its images
/// and [pushes](/ui/manual/terms#words) them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageTargets {
    /// The platforms of the cluster's nodes, for example `linux/amd64`. Only nodes with a container
    /// engine, such as Docker, are considered.
    pub platforms: Vec<String>,
    /// Whether the server is the local development cluster that `orch dev` starts.
    pub is_dev: bool,
    /// The reason why the caller can't push images, or why the nodes can't load pushed images. Not
    /// set if there is no such obstacle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The names of the images that were pushed to the project and have not expired, with their
    /// tags. Empty for a caller that may not submit jobs.
    pub names: Vec<String>,
    /// For those of the names whose image `orch run` has built: the commit from which it was built.
    #[serde(default)]
    pub commits: BTreeMap<String, CheckoutCommit>,
    /// For each job of the project, the names of its images that are not pushed, and that a node has
    /// found.
    #[serde(default)]
    pub in_use: BTreeMap<String, Vec<String>>,
    /// Whether the project's Compose services send their files. Absent if none has relative paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sends_files: Option<bool>,
    /// Whether the project's Compose services are on cluster networks. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<bool>,
    /// Whether a new application can be spread, since all nodes with a container engine take part in
    /// cluster networks. False for `orch dev`.
    #[serde(default)]
    pub can_spread: bool,
    /// The directories below which at least one node allows host paths.
    #[serde(default)]
    pub volume_roots: Vec<String>,
}

/// A list of container image layers, used while an image is pushed to a project. The request lists
/// the layers of the image. The response lists the layers that still have to be uploaded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobList {
    /// The digest of each layer's uncompressed contents (its diff ID): `sha256:` and 64 hexadecimal
    /// digits.
    pub digests: Vec<String>,
}

/// The request that completes the push of a container image to a project. The request gives one
/// name to a set of images. The set has one image for each platform, such as `linux/amd64`. The
/// layers of these images must already be uploaded to the project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImagePush {
    /// The name, with an optional tag.
    pub name: String,
    /// The exact JSON text of each image's config; one for each platform.
    pub configs: Vec<String>,
}

/// The response to a [push](/ui/manual/terms#words) of a container image to a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PushedImageView {
    /// The owning project.
    pub project: String,
    /// The name, with its tag.
    pub name: String,
    /// The digest of the image's configuration (its OCI config), by platform.
    pub digests: BTreeMap<String, String>,
    /// Whether the push has changed anything. True if the image name is new, or if the name
    /// referred to other images before the push.
    pub is_changed: bool,
    /// The jobs that use an image of this name.
    pub jobs: Vec<String>,
    /// Warnings, as sentences.
    pub warnings: Vec<String>,
}

/// Parameters for removing a container image that was pushed to a project. The request removes the
/// name under which the image was pushed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RemoveImage {
    /// The project [default: default].
    pub project: Option<String>,
    /// The name, with an optional tag.
    pub name: String,
    /// Whether to remove the name even if a stopped job needs the image, or a job would need it for
    /// a rollback to an earlier version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}
