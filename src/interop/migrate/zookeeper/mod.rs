//! Copies a ZooKeeper tree into orch: from a data directory, as an observer, or as a client.
//!
//! Only the observer protocol can follow an ensemble. The client protocol has no order of
//! transactions, no sessions and no digests, so that a live migration without the quorum port is
//! refused. An import falls back to the client protocol by itself, and lists what was lost.
//!
//! Start at `source` for the kinds of sources, at `inventory` for the counts and warnings, at
//! `files` for reading a data directory. The live migration is in the package `zkserver`.

pub mod chunks;
pub mod files;
pub mod inventory;
pub mod link;
pub mod servers;
pub mod source;
pub mod survey;
pub mod tree_builder;
pub mod walk;
