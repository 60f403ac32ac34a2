//! Reads Marathon's apps, groups, pods and running tasks. Never changes the source.
//!
//! Every source gives the same [`MarathonState`]: the tree that Marathon keeps in ZooKeeper, in any of
//! its layouts (`tree`, read through [`NodeSource`]; `zookeeper` is an ensemble or a data
//! directory), its tar backup (`backup`, which is loaded into such a tree), a saved response of its
//! REST API (`saved`), and a live Marathon (`rest`).
//!
//! Start at [`from_ensemble`], [`from_directory`], [`from_file`] and [`from_rest`].

mod backup;
mod error;
mod instances;
mod nodes;
mod rest;
mod saved;
mod storage;
mod tree;
mod gzip;
mod zookeeper;

#[cfg(test)]
mod tests;

pub use error::SourceError;
pub use nodes::{MemoryTree, NodeFuture, NodeSource};
pub use rest::from_rest;
pub(crate) use rest::get;
pub use saved::from_file;
pub use storage::{MarathonState, MesosTask};
pub use tree::from_nodes;
pub(crate) use zookeeper::connect;
pub use zookeeper::{ROOT, from_directory, from_ensemble};
