//! Previews of a source: their settings and states.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::Time;
use crate::model::preview::PreviewSpec;
use crate::source::SourceRowState;

/// The settings of previews. They need write:project.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewSettings {
    /// The pattern of the branches that get a preview; `*` is any text.
    pub branches: String,
    /// The project that each preview is a copy of [default: that of the source].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub like: Option<String>,
    /// The quota of each preview [default: cpu=2,memory=4Gi,replicas=20,jobs=20, or the template's
    /// if lower].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<String>,
    /// How long each preview stays after its last commit [default: 3d].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<String>,
    /// The maximum number of previews that exist at once [default: 10].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The domain of the previews' host names [default: localhost].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Whether the workflows of previews keep their schedules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub schedules: bool,
    /// Whether previews get the secrets of `like`, which must be another project than the source's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secrets: bool,
}

/// A branch that matches a source's pattern of previews.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PreviewRow {
    /// The branch's name.
    pub branch: String,
    /// The project of the branch's preview, which has a source of the same name as this one.
    pub project: String,
    /// The ID of the branch's newest commit.
    pub commit: String,
    /// The state of the preview's source; without a source `waiting`, `refused` or `ended`.
    pub state: SourceRowState,
    /// The reason for the state.
    pub message: String,
    /// The preview's host names.
    pub hosts: Vec<String>,
    /// The end of the preview's lifetime, while it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}

impl From<&PreviewSpec> for PreviewSettings {
    fn from(spec: &PreviewSpec) -> Self {
        Self {
            branches: spec.branches.clone(),
            like: Some(spec.like.to_string()),
            max: (!spec.max.is_empty()).then(|| spec.max.to_string()),
            lifetime: Some(spec.lifetime.to_string()),
            limit: Some(spec.limit),
            domain: Some(spec.domain.clone()),
            schedules: spec.schedules,
            secrets: spec.secrets,
        }
    }
}
