//! Responses of a server. A frame is a [`ReplyHeader`] and, on success, the record of the
//! operation; the response to the first frame is a [`ConnectReply`] alone.

use super::codec::{Error, Field, Reader, records};
use super::data::{Acl, Id, Stat};
use super::op::Op;
use super::request::MultiHeader;

/// The reply to the first frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectReply {
    /// Always 0.
    pub protocol_version: i32,
    /// The negotiated session timeout in milliseconds; 0 if the session has expired.
    pub timeout: i32,
    /// Session id.
    pub session_id: i64,
    /// Its password.
    pub password: [u8; 16],
    /// Whether the server is read-only; left out if the client did not send this field.
    pub read_only: Option<bool>,
}

impl ConnectReply {
    /// The reply for a session that has expired or never existed.
    pub fn expired(read_only: Option<bool>) -> Self {
        Self { protocol_version: 0, timeout: 0, session_id: 0, password: [0; 16], read_only }
    }
}

impl Field<'_> for ConnectReply {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let protocol_version = reader.field()?;
        let timeout = reader.field()?;
        let session_id = reader.field()?;
        let password: Option<&[u8]> = reader.field()?;
        let password = password.unwrap_or_default();
        let password = password
            .try_into()
            .map_err(|_| Error::Length(i32::try_from(password.len()).unwrap_or(i32::MAX)))?;
        let read_only = if reader.rest().is_empty() { None } else { Some(reader.field()?) };
        Ok(Self { protocol_version, timeout, session_id, password, read_only })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.protocol_version.write(out);
        self.timeout.write(out);
        self.session_id.write(out);
        Some(self.password.as_slice()).write(out);
        if let Some(read_only) = self.read_only {
            read_only.write(out);
        }
    }
}

records! {
    /// Header of every reply but the first.
    #[derive(Copy)]
    ReplyHeader {
        /// The request's `xid`.
        xid: i32,
        /// The server's last applied transaction.
        zxid: i64,
        /// See [`super::op::ErrorCode`].
        err: i32,
    }

    /// Event for a change of a znode or of the connection's state.
    WatcherEvent<'a> {
        /// 1 created, 2 deleted, 3 data changed, 4 children changed, -1 none, 5 to 7 a watch was
        /// removed.
        kind: i32,
        /// 3: connected.
        state: i32,
        /// Path of the znode.
        path: &'a str,
    }

    /// Reply to `create` and `sync`.
    PathReply<'a> {
        /// Path of the znode.
        path: &'a str,
    }

    /// Reply to `create2` and its variants.
    CreateReply<'a> {
        /// Path of the znode.
        path: &'a str,
        /// Its metadata.
        stat: Stat,
    }

    /// Reply to `exists`, `setData` and `setACL`.
    StatReply {
        /// The znode's metadata.
        stat: Stat,
    }

    /// Reply to `getData`.
    DataReply<'a> {
        /// The data.
        data: Option<&'a [u8]>,
        /// The znode's metadata.
        stat: Stat,
    }

    /// Reply to `getACL`.
    AclReply {
        /// The ACL.
        acl: Vec<Acl>,
        /// The znode's metadata.
        stat: Stat,
    }

    /// Reply to `getChildren` and `getEphemerals`.
    NamesReply<'a> {
        /// Names or paths.
        names: Vec<&'a str>,
    }

    /// Reply to `getChildren2`.
    ChildrenReply<'a> {
        /// Names of the children.
        names: Vec<&'a str>,
        /// The znode's metadata.
        stat: Stat,
    }

    /// Reply to `getAllChildrenNumber`.
    NumberReply {
        /// Number of descendants.
        number: i32,
    }

    /// Reply to `whoAmI`.
    WhoAmIReply {
        /// Scheme and user of each identity.
        clients: Vec<Id>,
    }

    /// Reply to `addWatch`, and the error of an operation in a multi.
    ErrorReply {
        /// See [`super::op::ErrorCode`].
        err: i32,
    }

    /// Reply to `sasl`.
    SaslReply<'a> {
        /// Authentication token.
        token: Option<&'a [u8]>,
    }
}

/// The result of one operation of a `multi` or `multiRead`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MultiResult<'a> {
    /// Not executed, with the error code.
    Error(i32),
    /// Result of `create`.
    Create(PathReply<'a>),
    /// Result of `create2` and its variants.
    Create2(CreateReply<'a>),
    /// Result of `delete`.
    Delete,
    /// Result of `setData`.
    SetData(StatReply),
    /// Result of `check`.
    Check,
    /// Result of `getData`.
    GetData(DataReply<'a>),
    /// Result of `getChildren`.
    GetChildren(NamesReply<'a>),
}

/// Reply to `multi` and `multiRead`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MultiReply<'a> {
    /// One result per operation.
    pub results: Vec<MultiResult<'a>>,
}

impl<'a> Field<'a> for MultiReply<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        let mut results = Vec::new();
        loop {
            let header: MultiHeader = reader.field()?;
            if header.done {
                return Ok(Self { results });
            }
            results.push(match Op::of(header.op) {
                Some(Op::Error) => MultiResult::Error(reader.field::<ErrorReply>()?.err),
                Some(Op::Create) => MultiResult::Create(reader.field()?),
                Some(Op::Create2) => MultiResult::Create2(reader.field()?),
                Some(Op::Delete) => MultiResult::Delete,
                Some(Op::SetData) => MultiResult::SetData(reader.field()?),
                Some(Op::Check) => MultiResult::Check,
                Some(Op::GetData) => MultiResult::GetData(reader.field()?),
                Some(Op::GetChildren) => MultiResult::GetChildren(reader.field()?),
                _ => return Err(Error::Kind(header.op)),
            });
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let head = |op: Op, out: &mut Vec<u8>| {
            MultiHeader { op: op.number(), done: false, err: 0 }.write(out);
        };
        for result in &self.results {
            match result {
                MultiResult::Error(err) => {
                    MultiHeader { op: Op::Error.number(), done: false, err: *err }.write(out);
                    err.write(out);
                }
                MultiResult::Create(reply) => {
                    head(Op::Create, out);
                    reply.write(out);
                }
                MultiResult::Create2(reply) => {
                    head(Op::Create2, out);
                    reply.write(out);
                }
                MultiResult::Delete => head(Op::Delete, out),
                MultiResult::SetData(reply) => {
                    head(Op::SetData, out);
                    reply.write(out);
                }
                MultiResult::Check => head(Op::Check, out),
                MultiResult::GetData(reply) => {
                    head(Op::GetData, out);
                    reply.write(out);
                }
                MultiResult::GetChildren(reply) => {
                    head(Op::GetChildren, out);
                    reply.write(out);
                }
            }
        }
        MultiHeader::END.write(out);
    }
}
