//! Transactions, as in log files and in the stream to a learner: a header, the record of the
//! change, and since 3.6 the digest of the tree after it.

use super::codec::{Error, Field, Reader, records};
use super::data::Acl;
use super::op::Op;
use super::path::quote;

records! {
    /// Header of every transaction.
    #[derive(Copy)]
    TxnHeader {
        /// Session that sent the request.
        client_id: i64,
        /// The session's number for the request.
        cxid: i32,
        /// Transaction id.
        zxid: i64,
        /// Time in milliseconds since 1970.
        time: i64,
        /// See [`Op`].
        op: i32,
    }

    /// Digest of the tree after the transaction.
    #[derive(Copy)]
    TxnDigest {
        /// Version of the digest's algorithm; only 2 is known.
        version: i32,
        /// The digest.
        digest: i64,
    }

    /// Record of `setData` and `reconfig`.
    SetDataTxn<'a> {
        /// Path of the znode.
        path: &'a str,
        /// The data.
        data: Option<&'a [u8]>,
        /// The new version.
        version: i32,
    }

    /// Record of `setACL`.
    SetAclTxn<'a> {
        /// Path of the znode.
        path: &'a str,
        /// The ACL.
        acl: Vec<Acl>,
        /// The new `aversion`.
        version: i32,
    }

    /// Record of `check`.
    #[derive(Copy)]
    CheckTxn<'a> {
        /// Path of the znode.
        path: &'a str,
        /// The required version.
        version: i32,
    }

    /// One change of a `multi`.
    SubTxn<'a> {
        /// See [`Op`].
        op: i32,
        /// Its encoded record.
        data: Option<&'a [u8]>,
    }
}

/// Record of a created znode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTxn<'a> {
    /// Path of the znode, including its sequence number.
    pub path: &'a str,
    /// The data.
    pub data: Option<&'a [u8]>,
    /// The ACL.
    pub acl: Vec<Acl>,
    /// What the znode's lifetime depends on.
    pub kind: CreateKind,
    /// The parent's new `cversion`; -1, also for old logs without this field, if it increases by
    /// one.
    pub parent_cversion: i32,
}

/// What the lifetime of a new znode depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateKind {
    /// Nothing; it must be deleted explicitly.
    Persistent,
    /// Deleted at the end of the session in the transaction's header.
    Ephemeral,
    /// A container, deleted after its last child.
    Container,
    /// Has a TTL in milliseconds.
    Ttl(i64),
}

/// The record of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Txn<'a> {
    /// A znode was created.
    Create(CreateTxn<'a>),
    /// A znode was deleted.
    Delete(&'a str),
    /// A znode's data was replaced.
    SetData(SetDataTxn<'a>),
    /// A znode's ACL was replaced.
    SetAcl(SetAclTxn<'a>),
    /// A session was opened with this timeout in milliseconds.
    CreateSession(i32),
    /// A session ended; with its ephemeral znodes if they are listed.
    CloseSession(Option<Vec<&'a str>>),
    /// A request failed with this code.
    Error(i32),
    /// A version was checked.
    Check(CheckTxn<'a>),
    /// Several changes; if one of them is an error, none was applied.
    Multi(Vec<SubTxn<'a>>),
}

impl<'a> Txn<'a> {
    /// Reads a record of type `op`. Other data may only follow an old `create`, or a `closeSession`
    /// without a list.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn read(op: i32, reader: &mut Reader<'a>) -> Result<Self, Error> {
        Ok(match Op::of(op) {
            Some(Op::Create | Op::Create2) => {
                let path = reader.field()?;
                let data = reader.field()?;
                let acl = reader.field()?;
                let ephemeral: bool = reader.field()?;
                let kind = if ephemeral { CreateKind::Ephemeral } else { CreateKind::Persistent };
                // Logs written before 3.4 end here.
                let parent_cversion = if reader.rest().len() < 4 { -1 } else { reader.field()? };
                Self::Create(CreateTxn { path, data, acl, kind, parent_cversion })
            }
            Some(Op::CreateContainer) => {
                let path = reader.field()?;
                let data = reader.field()?;
                let acl = reader.field()?;
                let kind = CreateKind::Container;
                let parent_cversion = reader.field()?;
                Self::Create(CreateTxn { path, data, acl, kind, parent_cversion })
            }
            Some(Op::CreateTtl) => {
                let path = reader.field()?;
                let data = reader.field()?;
                let acl = reader.field()?;
                let parent_cversion = reader.field()?;
                let kind = CreateKind::Ttl(reader.field()?);
                Self::Create(CreateTxn { path, data, acl, kind, parent_cversion })
            }
            Some(Op::Delete | Op::DeleteContainer) => Self::Delete(reader.field()?),
            Some(Op::SetData | Op::Reconfig) => Self::SetData(reader.field()?),
            Some(Op::SetAcl) => Self::SetAcl(reader.field()?),
            Some(Op::CreateSession) => Self::CreateSession(reader.field()?),
            Some(Op::CloseSession) if reader.rest().len() < 4 => Self::CloseSession(None),
            Some(Op::CloseSession) => {
                // Without a list, the digest follows directly. Its 12 bytes begin with the version
                // 2, which looks like a list of two paths; but these would take more space, because
                // each has at least one character.
                let mut ahead = reader.clone();
                match ahead.field::<Vec<&str>>() {
                    Ok(paths)
                        if matches!(ahead.rest().len(), 0 | DIGEST_BYTES)
                            && paths.iter().all(|path| !path.is_empty()) =>
                    {
                        *reader = ahead;
                        Self::CloseSession(Some(paths))
                    }
                    _ => Self::CloseSession(None),
                }
            }
            Some(Op::Error) => Self::Error(reader.field()?),
            Some(Op::Check) => Self::Check(reader.field()?),
            Some(Op::Multi) => Self::Multi(reader.field()?),
            _ => return Err(Error::Kind(op)),
        })
    }

    /// Appends the encoded record to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create(create) => {
                create.path.write(out);
                create.data.write(out);
                create.acl.write(out);
                match create.kind {
                    CreateKind::Persistent | CreateKind::Ephemeral => {
                        (create.kind == CreateKind::Ephemeral).write(out);
                        create.parent_cversion.write(out);
                    }
                    CreateKind::Container => create.parent_cversion.write(out),
                    CreateKind::Ttl(ttl) => {
                        create.parent_cversion.write(out);
                        ttl.write(out);
                    }
                }
            }
            Self::Delete(path) => path.write(out),
            Self::SetData(set) => set.write(out),
            Self::SetAcl(set) => set.write(out),
            Self::CreateSession(timeout) => timeout.write(out),
            Self::CloseSession(paths) => {
                if let Some(paths) = paths {
                    paths.write(out);
                }
            }
            Self::Error(code) => code.write(out),
            Self::Check(check) => check.write(out),
            Self::Multi(changes) => changes.write(out),
        }
    }
}

const DIGEST_BYTES: usize = 12;

/// A transaction with its header and digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction<'a> {
    pub header: TxnHeader,
    pub txn: Txn<'a>,
    /// Digest of the tree after the transaction, if it was written.
    pub digest: Option<TxnDigest>,
}

impl<'a> Field<'a> for Transaction<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        let header: TxnHeader = reader.field()?;
        let txn = Txn::read(header.op, reader)?;
        let digest = match reader.rest().len() {
            0 => None,
            _ => Some(reader.field()?),
        };
        Ok(Self { header, txn, digest })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.header.write(out);
        self.txn.write(out);
        if let Some(digest) = &self.digest {
            digest.write(out);
        }
    }
}

/// Whether `next` directly follows `last`: the next number, or the first one of a later epoch.
/// Transactions missing at the end of an epoch can't be detected from the numbers.
pub fn follows(last: i64, next: i64) -> bool {
    next == last.wrapping_add(1) || (next >> 32 > last >> 32 && next & 0xffff_ffff == 1)
}

/// The first zxid of an epoch. It belongs to no transaction, but a leader reports it to clients
/// until its first write.
pub fn epoch_start(zxid: i64) -> i64 {
    zxid & !0xffff_ffff
}

/// Whether this is the first zxid of an epoch.
pub fn begins_epoch(zxid: i64) -> bool {
    zxid == epoch_start(zxid)
}

/// Names the transaction `zxid` in messages, with its znode if that can be read. The text gets into
/// refusals that servers replicate: it must be the same in all releases.
pub fn describe(zxid: i64, bytes: &[u8]) -> String {
    let mut reader = Reader::new(bytes);
    let op = TxnHeader::read(&mut reader).ok().and_then(|header| Op::of(header.op));
    let path = match op {
        Some(Op::Multi) => first_malformed_path(&mut reader),
        op => op.and_then(|op| path_of(op, reader.rest())),
    };
    match path {
        Some(path) => format!("the transaction {zxid:#x} (node {})", quote(&path)),
        None => format!("the transaction {zxid:#x}"),
    }
}

/// The path at the beginning of a record of this type.
fn path_of(op: Op, record: &[u8]) -> Option<String> {
    let has_one = matches!(
        op,
        Op::Create
            | Op::Create2
            | Op::CreateContainer
            | Op::CreateTtl
            | Op::Delete
            | Op::DeleteContainer
            | Op::SetData
            | Op::Reconfig
            | Op::SetAcl
            | Op::Check
    );
    if !has_one {
        return None;
    }
    let path: Result<&str, _> = Reader::new(record).field();
    path.ok().map(str::to_owned)
}

/// The path of the first malformed change, otherwise the first path found.
fn first_malformed_path(reader: &mut Reader<'_>) -> Option<String> {
    let changes: Vec<SubTxn<'_>> = reader.field().ok()?;
    let odd = changes.iter().find(|change| {
        Txn::read(change.op, &mut Reader::new(change.data.unwrap_or_default())).is_err()
    });
    odd.into_iter().chain(&changes).find_map(|change| {
        Op::of(change.op).and_then(|op| path_of(op, change.data.unwrap_or_default()))
    })
}
