//! The data path of cluster networks.
