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
    /// The branches that get one; `*` is any text.
    pub branches: String,
    /// The project that each is a copy of [default: that of the source].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub like: Option<String>,
    /// The quota of each [default: cpu=2,memory=4Gi,replicas=20,jobs=20, or the template's if lower].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<String>,
    /// How long each stays after its last commit [default: 3d].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<String>,
    /// How many exist at once [default: 10].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The domain of their host names [default: localhost].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Their workflows keep their schedules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub schedules: bool,
    /// They get the secrets of `like`, which must be another project than the source's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secrets: bool,
}

/// A matching branch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PreviewRow {
    /// Its name.
    pub branch: String,
    /// The project of its preview, which has a source of the same name as this one.
    pub project: String,
    /// The ID of its newest commit.
    pub commit: String,
    /// That of the preview's source; without one `waiting`, `refused` or `ended`.
    pub state: SourceRowState,
    /// The reason for the state.
    pub message: String,
    /// Its host names.
    pub hosts: Vec<String>,
    /// The end of its lifetime, while it exists.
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
