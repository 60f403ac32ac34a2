//! Pure functions over the values of series.

pub mod anomaly;
