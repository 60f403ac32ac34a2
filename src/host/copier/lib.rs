//! Makes one directory equal to another that is in use, in passes that send only changed blocks.
//!
//! The receiver keeps an index of its directory: each entry, and a hash of each block. In a pass, the
//! sender compares its directory with that index, and sends the differences. The receiver applies
//! and syncs them, and reads its directory again for the next index. Both return a digest of all
//! they have read: if the two are equal, the pass is verified.
//!
//! The sender writes nothing, since its disk may be full. Neither side follows a link, or keeps the
//! tree in memory. Everything blocks. Start at `scan`.

mod changes;
mod clone;
mod local;
mod metadata;
mod read;
mod receive;
mod record;
mod scan;
mod send;
mod walk;

#[cfg(test)]
mod tests;

pub use bytes::Bytes;

pub use self::changes::{TreeChanges, TreeVersions};
pub use self::clone::{clone_tree, has_reflinks};
pub use self::local::LocalCopy;
pub use self::read::{TreeFile, read_tree};
pub use self::receive::{TreeReceiver, usable_bytes};
pub use self::record::CopyChannel;
pub use self::scan::{TreeUsage, measure};
pub use self::send::TreeSender;
