//! This node's DNS, and its part in cluster networks.
//!
//! May use `host`.

pub mod stand_in;
pub(crate) mod overlay;
pub(crate) mod service_dns;
