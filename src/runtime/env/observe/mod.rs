//! Observability: the metrics that servers and agents export.

pub mod metrics;
