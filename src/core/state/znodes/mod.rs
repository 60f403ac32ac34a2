//! ZooKeeper's tree: znodes, sessions and ACLs, with exactly ZooKeeper's semantics.
//!
//! A znode takes 130 to 160 bytes beside its path and data, including the overhead of the allocator
//! and of the map's half-full leaves (`orch bench tree`). Most of it belongs to the map and the
//! path; the numbers take some 30 bytes.
//!
//! Start at `tree` for the data (in a `sorted_map`), at `requests` for clients' requests, at
//! `import` and `import_step` for imported trees.

mod acl;
mod compare;
mod import;
mod import_step;
mod key;
mod merge;
mod node;
mod ops;
mod origin;
mod quota;
mod reads;
mod reconfig;
mod replay;
mod requests;
mod restore;
mod revoked;
mod rows;
mod session;
mod siblings;
mod sorted_map;
pub(crate) mod testing;
mod tree;

pub use self::acl::Requester;
pub use self::compare::TreeComparison;
pub use self::import::ZkImport;
pub use self::import_step::{
    ROW_ACL, ROW_NODE, ROW_SESSION, ZkExisting, ZkImportPhase, ZkImportStatus, ZkImportStep,
    ZkOpenPort,
};
pub use self::node::Znode;
pub use self::origin::{ExpiredSession, TreeOrigin};
pub use self::reconfig::{CONFIG, ZkMember, without_client_addresses};
pub use self::requests::{ZkBatch, ZkCaller, ZkReply, ZkRequest};
pub use self::revoked::RevokedSessions;
pub(super) use self::rows::{RowReader, ZkRow, write_all};
pub use self::session::{Session, imported_password};
pub use self::tree::{FIRST_ZXID, TreeWalk, ZnodeChange, ZnodeChangeKind, ZnodeTree};

use crate::jute::digest;
