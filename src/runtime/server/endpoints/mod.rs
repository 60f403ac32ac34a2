//! The endpoints of services, streamed to agents and proxies.

pub(crate) mod convert;
mod projects;
pub(crate) mod service;
