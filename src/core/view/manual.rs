//! The manual's pages.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A list of pages.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListManual {
    /// Only sections with all of these words.
    pub search: Option<String>,
}

/// A page, or with `search` a section that was found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ManualRow {
    /// The page's name, as `orch help` takes it.
    pub page: String,
    /// The part of the manual that has the page.
    #[serde(default)]
    pub part: String,
    /// Other names of the page.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// The page's title.
    pub title: String,
    /// The page's one-sentence summary.
    pub summary: String,
    /// The section's heading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub section: Option<String>,
}
