//! The endpoints of services, streamed to agents and proxies.

pub(crate) mod convert;
pub(crate) mod service;
