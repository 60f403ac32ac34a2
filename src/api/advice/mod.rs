//! Advice from past use, and applying it. Computed for each request; nothing is stored.
//!
//! Start at `report`. The rules are in `series/analysis/sizing`.

mod capacity;
mod compare;
mod jobs;
mod report;
mod resize;
mod windows;

pub(crate) const RESOURCES: crate::http::routes::Resources =
    &[compare::ROUTES, report::ROUTES, resize::ROUTES];
