//! Certificates of members: admits them, and follows the cluster's authority.

pub(crate) mod admission;
pub mod secret_files;
pub mod trust;
