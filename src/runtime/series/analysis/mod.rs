//! Pure functions over the values of series.

pub mod anomaly;
pub mod forecast;
pub mod sizing;
