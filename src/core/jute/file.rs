//! Records of snapshot files, transaction logs and the stream to a learner.

use super::codec::records;
use super::data::{Acl, StatPersisted};

/// Magic number of a snapshot file.
pub const SNAPSHOT_MAGIC: i32 = 0x5a4b_534e;
/// Magic number of a log file.
pub const LOG_MAGIC: i32 = 0x5a4b_4c47;
/// Version of both formats.
pub const FORMAT_VERSION: i32 = 2;
/// Key of the ACL that grants everything to everyone; the table of ACLs does not contain it.
pub const OPEN_ACL_KEY: i64 = -1;

records! {
    /// Header of both file formats.
    #[derive(Copy)]
    FileHeader {
        /// See the constants.
        magic: i32,
        /// See the constants.
        version: i32,
        /// -1 in snapshots, 0 in logs.
        dbid: i64,
    }

    /// A session.
    #[derive(Copy)]
    SessionRow {
        /// Its id.
        id: i64,
        /// Its timeout in milliseconds.
        timeout: i32,
    }

    /// An ACL with its key.
    AclRow {
        /// The key.
        key: i64,
        /// The ACL.
        acl: Vec<Acl>,
    }

    /// A znode. Parents come before their children.
    NodeRow<'a> {
        /// Its path; empty for the root.
        path: &'a str,
        /// The data.
        data: Option<&'a [u8]>,
        /// Key of its ACL.
        acl: i64,
        /// Its metadata.
        stat: StatPersisted,
    }
}

/// The path that marks the end of the znodes.
pub const NODES_END: &str = "/";
