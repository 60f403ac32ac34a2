//! What runs of workflows need from outside the cluster.

pub(crate) mod cache;
pub(crate) mod webhooks;
