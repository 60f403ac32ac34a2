//! The endpoints of services, streamed to agents and proxies.

pub(crate) mod convert;
#[cfg(test)]
mod lost_tests;
mod projects;
pub(crate) mod service;
