//! ZooKeeper's serialization format, Jute, and its records, as used on the wire and in files. Pure.
//!
//! Jute has no tags: a record is its fields one after another, big-endian. Start at `codec` for how
//! a field is encoded, at `request`, `reply` and `txn` for the records.

pub mod limits;
pub mod codec;
pub mod data;
pub mod digest;
pub mod file;
pub mod op;
pub mod path;
pub mod quorum;
pub mod reply;
pub mod request;
pub mod rows;
pub mod txn;

pub use self::codec::{Error, Field, Reader};
pub use self::data::{Acl, Id, Stat, StatPersisted};
pub use self::op::{ErrorCode, Op};

#[cfg(test)]
mod tests;
