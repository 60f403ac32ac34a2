//! Numeric codes of operations, errors, permissions and create flags on the wire.

use serde::{Deserialize, Serialize};

use super::codec;

/// Defines an enum of wire codes and the conversion in both directions.
macro_rules! numbers {
    ($(#[$meta:meta])* $name:ident { $( $(#[$variant_meta:meta])* $variant:ident = $number:literal, )* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $( $(#[$variant_meta])* $variant = $number, )*
        }

        impl $name {
            /// The code on the wire.
            pub fn number(self) -> i32 {
                self as i32
            }

            /// The variant with this code; none if it is unknown.
            pub fn of(number: i32) -> Option<Self> {
                match number {
                    $( $number => Some(Self::$variant), )*
                    _ => None,
                }
            }
        }
    };
}

numbers! {
    /// A client operation or a type of transaction.
    Op {
        /// Watch event sent by the server.
        Notification = 0,
        /// Create a znode; returns its path.
        Create = 1,
        /// Delete a znode.
        Delete = 2,
        /// Read a znode's metadata.
        Exists = 3,
        /// Read a znode's data and metadata.
        GetData = 4,
        /// Replace a znode's data.
        SetData = 5,
        /// Read a znode's ACL.
        GetAcl = 6,
        /// Replace a znode's ACL.
        SetAcl = 7,
        /// List a znode's children.
        GetChildren = 8,
        /// Catch up with the leader.
        Sync = 9,
        /// Keep the session alive.
        Ping = 11,
        /// List a znode's children, and read its metadata.
        GetChildren2 = 12,
        /// Check a znode's version within a multi.
        Check = 13,
        /// Apply several changes, or none of them.
        Multi = 14,
        /// Create a znode; returns its path and metadata.
        Create2 = 15,
        /// Change the members of the ensemble.
        Reconfig = 16,
        /// Check whether a watch exists.
        CheckWatches = 17,
        /// Remove watches.
        RemoveWatches = 18,
        /// Create a container znode.
        CreateContainer = 19,
        /// Delete an empty container or an expired znode (internal).
        DeleteContainer = 20,
        /// Create a znode with a TTL.
        CreateTtl = 21,
        /// Several reads.
        MultiRead = 22,
        /// Authenticate.
        Auth = 100,
        /// Restore watches after a reconnect.
        SetWatches = 101,
        /// One step of SASL authentication.
        Sasl = 102,
        /// List the session's ephemeral znodes.
        GetEphemerals = 103,
        /// Count a znode's descendants.
        GetAllChildrenNumber = 104,
        /// Like `SetWatches`, with persistent watches.
        SetWatches2 = 105,
        /// Add a persistent watch.
        AddWatch = 106,
        /// Read the identities of the connection.
        WhoAmI = 107,
        /// Start of a session.
        CreateSession = -10,
        /// End of a session.
        CloseSession = -11,
        /// A failed change, in transaction logs and replies to a multi.
        Error = -1,
    }
}

numbers! {
    /// Result codes of operations; `KeeperException.Code` in ZooKeeper.
    ErrorCode {
        /// Success.
        Ok = 0,
        /// Internal error of the server.
        SystemError = -1,
        /// Not executed because another operation of the multi failed.
        RuntimeInconsistency = -2,
        /// The data is damaged.
        DataInconsistency = -3,
        /// The connection was lost.
        ConnectionLoss = -4,
        /// The request is malformed.
        MarshallingError = -5,
        /// Unknown operation.
        Unimplemented = -6,
        /// The operation timed out.
        OperationTimeout = -7,
        /// Invalid arguments.
        BadArguments = -8,
        /// The session does not exist.
        UnknownSession = -12,
        /// The new members have no quorum.
        NewConfigNoQuorum = -13,
        /// Another change of the members is in progress.
        ReconfigInProgress = -14,
        /// First code of API errors.
        ApiError = -100,
        /// The znode does not exist.
        NoNode = -101,
        /// Permission denied.
        NoAuth = -102,
        /// The znode has another version.
        BadVersion = -103,
        /// Ephemeral znodes can't have children.
        NoChildrenForEphemerals = -108,
        /// The znode already exists.
        NodeExists = -110,
        /// The znode has children.
        NotEmpty = -111,
        /// The session has expired.
        SessionExpired = -112,
        /// Never sent.
        InvalidCallback = -113,
        /// Invalid ACL.
        InvalidAcl = -114,
        /// Authentication failed.
        AuthFailed = -115,
        /// The session has moved to another connection.
        SessionMoved = -118,
        /// The server is read-only.
        NotReadOnly = -119,
        /// A local session can't have ephemeral znodes.
        EphemeralOnLocalSession = -120,
        /// The watch does not exist.
        NoWatcher = -121,
        /// The request timed out.
        RequestTimeout = -122,
        /// Clients can't change the members.
        ReconfigDisabled = -123,
        /// The session requires SASL authentication.
        SessionClosedRequireSaslAuth = -124,
        /// Quota exceeded.
        QuotaExceeded = -125,
        /// The server is overloaded.
        ThrottledOp = -127,
    }
}

/// The type of a new znode; `CreateMode` in ZooKeeper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreateMode {
    /// Deleted at the end of its session.
    pub ephemeral: bool,
    /// A sequence number is appended to its name.
    pub sequential: bool,
    /// Deleted after its last child.
    pub container: bool,
    /// Has a TTL.
    pub ttl: bool,
}

impl CreateMode {
    /// Decodes the flags of a request; none if they are invalid.
    pub fn of(flags: i32) -> Option<Self> {
        let (ephemeral, sequential, container, ttl) = match flags {
            0 => (false, false, false, false),
            1 => (true, false, false, false),
            2 => (false, true, false, false),
            3 => (true, true, false, false),
            4 => (false, false, true, false),
            5 => (false, false, false, true),
            6 => (false, true, false, true),
            _ => return None,
        };
        Some(Self { ephemeral, sequential, container, ttl })
    }
}

/// `xid` of watch events.
pub const XID_NOTIFICATION: i32 = -1;
/// `xid` of pings.
pub const XID_PING: i32 = -2;
/// `xid` of `auth` requests.
pub const XID_AUTH: i32 = -4;
/// `xid` that some clients use for `setWatches`.
pub const XID_SET_WATCHES: i32 = -8;

/// Read data and list children.
pub const PERM_READ: i32 = 1;
/// Change data.
pub const PERM_WRITE: i32 = 2;
/// Create children.
pub const PERM_CREATE: i32 = 4;
/// Delete children.
pub const PERM_DELETE: i32 = 8;
/// Change the ACL.
pub const PERM_ADMIN: i32 = 16;
/// All permissions.
pub const PERM_ALL: i32 = 31;

/// `ephemeralOwner` of container znodes.
pub const CONTAINER_OWNER: i64 = i64::MIN;
/// Highest byte of `ephemeralOwner` for znodes with a TTL; the TTL is in the low 40 bits.
pub const TTL_OWNER_MASK: i64 = 0xff00_0000_0000_0000_u64 as i64;
/// Maximum TTL in milliseconds. Internal.
pub const TTL_MS_MAX: i64 = 0x00ff_ffff_ffff;

/// What a znode's lifetime depends on, decoded from `ephemeralOwner`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EphemeralOwner {
    /// Nothing; it must be deleted explicitly.
    Persistent,
    /// Deleted at the end of this session.
    Session(i64),
    /// Deleted after its last child.
    Container,
    /// Deleted after this many milliseconds without changes and without children.
    Ttl(i64),
}

impl EphemeralOwner {
    /// Decodes `ephemeralOwner`, given whether a session has that ID. Those of the servers 128 and
    /// 255 have the bits of a TTL for hours after their hosts have booted.
    pub fn among(number: i64, is_session: impl FnOnce(i64) -> bool) -> Self {
        match Self::of(number) {
            Self::Ttl(_) if is_session(number) => Self::Session(number),
            owner => owner,
        }
    }

    /// Decodes `ephemeralOwner` by its bits alone. ZooKeeper 3.5.3 marked a TTL only by the highest
    /// bit.
    pub fn of(number: i64) -> Self {
        match (number, number & !TTL_MS_MAX) {
            (0, _) => Self::Persistent,
            (CONTAINER_OWNER, _) => Self::Container,
            (ttl, TTL_OWNER_MASK | i64::MIN) => Self::Ttl(ttl & TTL_MS_MAX),
            (session, _) => Self::Session(session),
        }
    }

    /// Encodes `ephemeralOwner`.
    pub fn number(self) -> i64 {
        match self {
            Self::Persistent => 0,
            Self::Session(session) => session,
            Self::Container => CONTAINER_OWNER,
            Self::Ttl(ms) => TTL_OWNER_MASK | ms,
        }
    }
}

/// The code for malformed requests.
impl From<codec::Error> for ErrorCode {
    fn from(_: codec::Error) -> Self {
        Self::MarshallingError
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_of_any_server_are_distinguished_from_times_to_live() {
        // As a server makes them: its number, then its host's uptime of two hours.
        for server in [1_i64, 127, 128, 254, 255] {
            let session = server << 56 | 7_200_000 << 16 | 1;
            let owner = EphemeralOwner::among(session, |id| id == session);
            assert_eq!(owner, EphemeralOwner::Session(session), "{server}");
        }
        for ttl in [1, TTL_MS_MAX] {
            assert_eq!(
                EphemeralOwner::of(EphemeralOwner::Ttl(ttl).number()),
                EphemeralOwner::Ttl(ttl)
            );
            assert_eq!(
                EphemeralOwner::of(i64::MIN | ttl),
                EphemeralOwner::Ttl(ttl),
                "version 3.5.3"
            );
        }
        assert_eq!(EphemeralOwner::of(CONTAINER_OWNER), EphemeralOwner::Container);
        assert_eq!(EphemeralOwner::of(0), EphemeralOwner::Persistent);
    }
}
