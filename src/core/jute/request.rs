//! Requests of clients. A frame is a [`RequestHeader`] and the record of its operation; the first
//! frame of a connection is a [`ConnectRequest`] alone.

use super::codec::{Error, Field, Reader, records};
use super::data::Acl;
use super::op::Op;

/// The first frame: opens a session or resumes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectRequest {
    /// Always 0.
    pub protocol_version: i32,
    /// Last transaction seen by the client.
    pub last_zxid_seen: i64,
    /// The requested session timeout in milliseconds.
    pub timeout: i32,
    /// Session id; 0 for a new session.
    pub session_id: i64,
    /// The session's password; 16 bytes.
    pub password: Vec<u8>,
    /// Whether the client accepts a read-only server. Clients before 3.4 don't send this field.
    pub read_only: Option<bool>,
}

impl Field<'_> for ConnectRequest {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self {
            protocol_version: reader.field()?,
            last_zxid_seen: reader.field()?,
            timeout: reader.field()?,
            session_id: reader.field()?,
            password: reader.field::<Option<&[u8]>>()?.unwrap_or_default().to_vec(),
            read_only: if reader.rest().is_empty() { None } else { Some(reader.field()?) },
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.protocol_version.write(out);
        self.last_zxid_seen.write(out);
        self.timeout.write(out);
        self.session_id.write(out);
        Some(self.password.as_slice()).write(out);
        if let Some(read_only) = self.read_only {
            read_only.write(out);
        }
    }
}

records! {
    /// Header of every request but the first.
    #[derive(Copy)]
    RequestHeader {
        /// The client's number for the request, repeated in the reply.
        xid: i32,
        /// See [`Op`].
        op: i32,
    }

    /// Request `create`, `create2` or `createContainer`.
    CreateRequest<'a> {
        /// The new path; with a sequential flag, the number is appended to it.
        path: &'a str,
        /// The data.
        data: Option<&'a [u8]>,
        /// The ACL.
        acl: Vec<Acl>,
        /// See [`super::op::CreateMode`].
        flags: i32,
    }

    /// Request `createTTL`.
    CreateTtlRequest<'a> {
        /// As in [`CreateRequest`].
        path: &'a str,
        /// As in [`CreateRequest`].
        data: Option<&'a [u8]>,
        /// As in [`CreateRequest`].
        acl: Vec<Acl>,
        /// As in [`CreateRequest`].
        flags: i32,
        /// TTL in milliseconds.
        ttl: i64,
    }

    /// Request `delete` or `check`.
    VersionRequest<'a> {
        /// Path of the znode.
        path: &'a str,
        /// Required version; -1 for any.
        version: i32,
    }

    /// Request `setData`.
    SetDataRequest<'a> {
        /// Path of the znode.
        path: &'a str,
        /// The data.
        data: Option<&'a [u8]>,
        /// Required version; -1 for any.
        version: i32,
    }

    /// Request `setACL`.
    SetAclRequest<'a> {
        /// Path of the znode.
        path: &'a str,
        /// The ACL.
        acl: Vec<Acl>,
        /// Required `aversion`; -1 for any.
        version: i32,
    }

    /// Request `exists`, `getData`, `getChildren` or `getChildren2`.
    WatchRequest<'a> {
        /// Path of the znode.
        path: &'a str,
        /// Whether to set a watch, which is triggered once.
        watch: bool,
    }

    /// Request `getACL`, `sync`, `getEphemerals`, `getAllChildrenNumber` or `deleteContainer`.
    PathRequest<'a> {
        /// Path of the znode, or a path prefix.
        path: &'a str,
    }

    /// Request `setWatches`.
    SetWatchesRequest<'a> {
        /// Last transaction seen by the client.
        relative_zxid: i64,
        /// Paths with a data watch.
        data: Vec<&'a str>,
        /// Paths of missing znodes with a watch.
        exist: Vec<&'a str>,
        /// Paths with a child watch.
        child: Vec<&'a str>,
    }

    /// Request `setWatches2`.
    SetWatches2Request<'a> {
        /// As in [`SetWatchesRequest`].
        relative_zxid: i64,
        /// As in [`SetWatchesRequest`].
        data: Vec<&'a str>,
        /// As in [`SetWatchesRequest`].
        exist: Vec<&'a str>,
        /// As in [`SetWatchesRequest`].
        child: Vec<&'a str>,
        /// Paths with a persistent watch.
        persistent: Vec<&'a str>,
        /// Paths with a recursive persistent watch.
        persistent_recursive: Vec<&'a str>,
    }

    /// Request `addWatch`.
    AddWatchRequest<'a> {
        /// Path of the znode.
        path: &'a str,
        /// 0 for persistent, 1 for persistent and recursive.
        mode: i32,
    }

    /// Request `reconfig`.
    ReconfigRequest<'a> {
        /// Servers to add as `server.N=…`, separated by commas.
        joining: &'a str,
        /// Ids of servers to remove, separated by commas.
        leaving: &'a str,
        /// All servers of the new configuration.
        new_members: &'a str,
        /// Required version of the configuration; -1 for any.
        config_id: i64,
    }

    /// Request `checkWatches` or `removeWatches`.
    RemoveWatchesRequest<'a> {
        /// Path of the znode.
        path: &'a str,
        /// 1 for child, 2 for data, 3 for any, 4 for persistent, 5 for persistent and recursive
        /// watches.
        kind: i32,
    }

    /// Request `auth`.
    AuthPacket<'a> {
        /// Always 0.
        kind: i32,
        /// Authentication scheme.
        scheme: &'a str,
        /// The credentials.
        auth: Option<&'a [u8]>,
    }

    /// Request `sasl`.
    SaslRequest<'a> {
        /// Authentication token.
        token: Option<&'a [u8]>,
    }

    /// Header of each operation of a `multi`; another one marks the end.
    #[derive(Copy)]
    MultiHeader {
        /// See [`Op`]; -1 at the end.
        op: i32,
        /// Whether this header marks the end.
        done: bool,
        /// The error code in replies, otherwise -1.
        err: i32,
    }
}

impl MultiHeader {
    /// The header of an operation.
    pub fn before(op: Op) -> Self {
        Self { op: op.number(), done: false, err: -1 }
    }

    /// The header that marks the end.
    pub const END: Self = Self { op: -1, done: true, err: -1 };
}

/// One operation of a `multi`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MultiOp<'a> {
    /// Create a znode.
    Create(CreateRequest<'a>),
    /// Create a znode; returns its metadata too.
    Create2(CreateRequest<'a>),
    /// Create a container znode.
    CreateContainer(CreateRequest<'a>),
    /// Create a znode with a TTL.
    CreateTtl(CreateTtlRequest<'a>),
    /// Delete a znode.
    Delete(VersionRequest<'a>),
    /// Replace data.
    SetData(SetDataRequest<'a>),
    /// Check a version.
    Check(VersionRequest<'a>),
}

impl MultiOp<'_> {
    /// The operation's code.
    pub fn op(&self) -> Op {
        match self {
            Self::Create(_) => Op::Create,
            Self::Create2(_) => Op::Create2,
            Self::CreateContainer(_) => Op::CreateContainer,
            Self::CreateTtl(_) => Op::CreateTtl,
            Self::Delete(_) => Op::Delete,
            Self::SetData(_) => Op::SetData,
            Self::Check(_) => Op::Check,
        }
    }
}

/// Request `multi`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MultiRequest<'a> {
    /// The operations in the order of execution.
    pub ops: Vec<MultiOp<'a>>,
}

impl<'a> Field<'a> for MultiRequest<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        let mut ops = Vec::new();
        loop {
            let header: MultiHeader = reader.field()?;
            if header.done {
                return Ok(Self { ops });
            }
            ops.push(match Op::of(header.op) {
                Some(Op::Create) => MultiOp::Create(reader.field()?),
                Some(Op::Create2) => MultiOp::Create2(reader.field()?),
                Some(Op::CreateContainer) => MultiOp::CreateContainer(reader.field()?),
                Some(Op::CreateTtl) => MultiOp::CreateTtl(reader.field()?),
                Some(Op::Delete) => MultiOp::Delete(reader.field()?),
                Some(Op::SetData) => MultiOp::SetData(reader.field()?),
                Some(Op::Check) => MultiOp::Check(reader.field()?),
                _ => return Err(Error::Kind(header.op)),
            });
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        for op in &self.ops {
            MultiHeader::before(op.op()).write(out);
            match op {
                MultiOp::Create(create)
                | MultiOp::Create2(create)
                | MultiOp::CreateContainer(create) => create.write(out),
                MultiOp::CreateTtl(create) => create.write(out),
                MultiOp::Delete(request) | MultiOp::Check(request) => request.write(out),
                MultiOp::SetData(request) => request.write(out),
            }
        }
        MultiHeader::END.write(out);
    }
}

/// Request `multiRead`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MultiReadRequest<'a> {
    /// `getData` or `getChildren` operations, in order.
    pub ops: Vec<(Op, WatchRequest<'a>)>,
}

impl<'a> Field<'a> for MultiReadRequest<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        let mut ops = Vec::new();
        loop {
            let header: MultiHeader = reader.field()?;
            if header.done {
                return Ok(Self { ops });
            }
            match Op::of(header.op) {
                Some(op @ (Op::GetData | Op::GetChildren)) => ops.push((op, reader.field()?)),
                _ => return Err(Error::Kind(header.op)),
            }
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        for (op, request) in &self.ops {
            MultiHeader::before(*op).write(out);
            request.write(out);
        }
        MultiHeader::END.write(out);
    }
}
