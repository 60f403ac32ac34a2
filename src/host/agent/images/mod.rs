//! Finds out which image a task runs, and gets it onto the node.
//!
//! Never chooses between the images of different nodes; that is `state/images`. Start at `resolve`.

mod fetch;
mod resolve;

pub(super) use fetch::ImagePrefetch;
pub(super) use resolve::{ImageResolver, lookup};
