//! What a caller may see of a job, and the authors of standing orders.
//!
//! May use only what the package shares.

pub mod diff;
pub mod values;
pub mod standing_order;
