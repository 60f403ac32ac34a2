//! The Git commit from which a client deploys or builds.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::values::checkout::{Checkout, InvalidCommit};

/// The Git commit that was checked out when a release was submitted, or an image was built. The
/// client states it, and the cluster does not verify it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckoutCommit {
    /// The commit's full ID.
    pub id: String,
    /// The first line of the commit's message.
    #[serde(default)]
    pub subject: String,
    /// Whether the checkout also had changes that were not committed.
    #[serde(default)]
    pub modified: bool,
}

impl From<&Checkout> for CheckoutCommit {
    fn from(checkout: &Checkout) -> Self {
        let Checkout { commit, subject, is_modified } = checkout.clone();
        Self { id: commit, subject, modified: is_modified }
    }
}

impl TryFrom<&CheckoutCommit> for Checkout {
    type Error = InvalidCommit;

    fn try_from(commit: &CheckoutCommit) -> Result<Self, InvalidCommit> {
        Self::new(&commit.id, &commit.subject, commit.modified)
    }
}

impl std::fmt::Display for CheckoutCommit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { id, subject, modified } = self.clone();
        Checkout { commit: id, subject, is_modified: modified }.fmt(f)
    }
}
