//! What runs of workflows need from outside the cluster.

pub(crate) mod webhooks;
