//! Records that are parts of others: identities, ACLs, stats.

use serde::{Deserialize, Serialize};

use super::codec::{Error, Field, Reader, records};

/// An identity: `digest` with `user:hash`, `ip` with an address, or `world` with `anyone`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Id {
    /// Authentication scheme.
    pub scheme: String,
    /// The user, host or group in this scheme.
    pub id: String,
}

impl<'a> Field<'a> for Id {
    /// Replaces invalid UTF-8, as ZooKeeper does. Java encodes characters above U+FFFF differently,
    /// and a snapshot that contains one must remain readable.
    fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        let mut text = || -> Result<String, Error> {
            let bytes: Option<&'a [u8]> = reader.field()?;
            Ok(String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned())
        };
        Ok(Self { scheme: text()?, id: text()? })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.scheme.write(out);
        self.id.write(out);
    }
}

/// Permissions of an identity for a znode.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// A combination of `op::PERM_*`.
    pub perms: i32,
    /// The identity.
    pub id: Id,
}

impl Acl {
    /// Grants all permissions to everyone.
    pub fn open() -> Self {
        let id = Id { scheme: "world".to_owned(), id: "anyone".to_owned() };
        Self { perms: super::op::PERM_ALL, id }
    }
}

impl Field<'_> for Acl {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self { perms: reader.field()?, id: reader.field()? })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.perms.write(out);
        self.id.write(out);
    }
}

records! {
    /// Metadata of a znode, as clients see it.
    #[derive(Copy, Default, Serialize, Deserialize)]
    Stat {
        /// Transaction that created the znode.
        czxid: i64,
        /// Transaction that last changed the data.
        mzxid: i64,
        /// Creation time in milliseconds since 1970.
        ctime: i64,
        /// Time of the last change of the data, in milliseconds since 1970.
        mtime: i64,
        /// Number of changes of the data.
        version: i32,
        /// Number of children created and deleted.
        cversion: i32,
        /// Number of changes of the ACL.
        aversion: i32,
        /// Session that owns the ephemeral znode, or 0.
        ephemeral_owner: i64,
        /// Size of the data in bytes.
        data_length: i32,
        /// Number of children.
        num_children: i32,
        /// Transaction that last created or deleted a child.
        pzxid: i64,
    }

    /// Metadata of a znode in files and in the stream to observers.
    #[derive(Copy, Default, Serialize, Deserialize)]
    StatPersisted {
        /// As in [`Stat`].
        czxid: i64,
        /// As in [`Stat`].
        mzxid: i64,
        /// As in [`Stat`].
        ctime: i64,
        /// As in [`Stat`].
        mtime: i64,
        /// As in [`Stat`].
        version: i32,
        /// Number of children created; deletions don't count here.
        cversion: i32,
        /// As in [`Stat`].
        aversion: i32,
        /// The raw value; see [`super::op::EphemeralOwner`].
        ephemeral_owner: i64,
        /// As in [`Stat`].
        pzxid: i64,
    }
}
