//! The pages of the console, and of the manual.

pub(super) mod manual;
pub(super) mod pages;

pub(crate) const RESOURCES: crate::http::routes::Resources = &[manual::ROUTES, pages::ROUTES];
