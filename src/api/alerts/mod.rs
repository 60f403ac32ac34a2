//! Alerts and their rules, also in the shape of Prometheus' API.

mod change;
mod prometheus;
pub(super) mod read;

pub(crate) const RESOURCES: crate::permissions::Resources =
    &[change::ROUTES, prometheus::ROUTES, read::ROUTES];
