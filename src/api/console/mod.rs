//! The pages of the console, and of the manual.

pub(super) mod manual;
pub(super) mod pages;

pub(crate) const RESOURCES: crate::permissions::Resources = &[manual::ROUTES, pages::ROUTES];
