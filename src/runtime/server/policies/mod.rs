//! What policies need from outside the cluster.

pub(crate) mod scans;
