//! Copies a ZooKeeper tree into orch: from a data directory, as an observer, or as a client.
//!
//! Only the observer protocol can follow an ensemble. The client protocol has no order of
//! transactions, no sessions and no digests, so that a live migration without the quorum port is
//! refused. An import falls back to the client protocol by itself, and lists what was lost.
//!
//! Start at `source` for the kinds of sources, at `inventory` for the counts and warnings, at
//! `files` for reading a data directory, at `driver` for the live migration.

pub mod chunks;
mod driver;
pub mod files;
pub mod inventory;
pub mod link;
pub mod uploader;
pub mod reference_copy;
pub mod servers;
pub mod source;
pub mod survey;
mod verify;
pub mod walk;

pub use self::driver::LiveMigration;
