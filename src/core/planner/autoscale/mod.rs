//! Decides how many replicas an autoscaled service has. Start at `service`.

pub mod rule;
mod service;
mod signals;

pub use self::service::{ServiceScaler, pace_limit};
pub use self::signals::ScalingInputs;
