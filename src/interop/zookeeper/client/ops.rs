//! The operations of a client. All paths are relative to its chroot.

use std::time::Duration;

use super::error::ClientError;
use super::handle::{Client, Reply};
use super::session::SessionEffect;
use super::watches::WatchKind;
use crate::jute::path::{check, join};
use crate::jute::reply::{
    AclReply, ChildrenReply, CreateReply, DataReply, MultiReply, MultiResult, NamesReply,
    NumberReply, PathReply, StatReply, WhoAmIReply,
};
use crate::jute::request::{
    AddWatchRequest, AuthPacket, CreateRequest, CreateTtlRequest, MultiOp, MultiReadRequest,
    MultiRequest, PathRequest, RemoveWatchesRequest, SetAclRequest, SetDataRequest, VersionRequest,
    WatchRequest,
};
use crate::jute::{Acl, ErrorCode, Field, Id, Op, Stat};

/// The type of a new znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZnodeMode {
    /// Persistent.
    Persistent,
    /// Deleted when the session ends.
    Ephemeral,
    /// Like `Persistent`, with a number appended to its name.
    PersistentSequential,
    /// Like `Ephemeral`, with a number appended to its name.
    EphemeralSequential,
    /// Deleted some time after its last child.
    Container,
    /// Deleted when it has no children and has not changed for this time.
    Ttl(Duration),
    /// Like `Ttl`, with a number appended to its name.
    TtlSequential(Duration),
}

/// The result of creating a znode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedZnode {
    /// Its path, including the number of a sequential one.
    pub path: String,
    /// Its stat.
    pub stat: Stat,
}

/// The result of one operation of a `multi` or `multiRead`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MultiAnswer {
    /// The operation failed. `Ok` means that another one did, which cancelled this one.
    Refused(ErrorCode),
    /// A znode was created; with its stat, unless the operation was `create`.
    Created(String, Option<Stat>),
    /// A znode was deleted.
    Deleted,
    /// The data of a znode was replaced.
    Set(Stat),
    /// The version matched.
    Checked,
    /// The data of a znode.
    Data(Option<Vec<u8>>, Stat),
    /// The names of a znode's children.
    Children(Vec<String>),
}

impl Client {
    /// Creates a znode; the path of a sequential one may end with a slash.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn create(
        &self,
        path: &str,
        data: &[u8],
        acl: Vec<Acl>,
        mode: ZnodeMode,
    ) -> Result<CreatedZnode, ClientError> {
        let (op, flags, ttl) = match mode {
            ZnodeMode::Persistent => (Op::Create2, 0, None),
            ZnodeMode::Ephemeral => (Op::Create2, 1, None),
            ZnodeMode::PersistentSequential => (Op::Create2, 2, None),
            ZnodeMode::EphemeralSequential => (Op::Create2, 3, None),
            ZnodeMode::Container => (Op::CreateContainer, 4, None),
            ZnodeMode::Ttl(ttl) => (Op::CreateTtl, 5, Some(ttl)),
            ZnodeMode::TtlSequential(ttl) => (Op::CreateTtl, 6, Some(ttl)),
        };
        let path = if matches!(flags, 2 | 3 | 6) && path.ends_with('/') {
            // The number will be the last part of the path.
            self.with_chroot(&format!("{path}0")).map(|mut path| {
                path.pop();
                path
            })?
        } else {
            self.with_chroot(path)?
        };
        let path = path.as_str();
        let data = Some(data);
        let reply = match ttl {
            Some(ttl) => {
                let ttl = i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX);
                self.call(op, &CreateTtlRequest { path, data, acl, flags, ttl }).await?
            }
            None => self.call(op, &CreateRequest { path, data, acl, flags }).await?,
        };
        let CreateReply { path, stat } = reply.read()?;
        Ok(CreatedZnode { path: self.strip_chroot(path), stat })
    }

    /// Deletes a znode without children, if it has this version; -1: any.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn delete(&self, path: &str, version: i32) -> Result<(), ClientError> {
        let path = &self.with_chroot(path)?;
        self.call(Op::Delete, &VersionRequest { path, version }).await?.done()
    }

    /// The stat of a znode; none if it does not exist. `watch` requests an event for its next
    /// change, or for its creation.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        let reply =
            self.call_with_watch(Op::Exists, path, watch.then_some(WatchKind::Exists)).await?;
        match reply.read::<StatReply>() {
            Ok(reply) => Ok(Some(reply.stat)),
            Err(ClientError::Refused(ErrorCode::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The data and stat of a znode. It may have no data, which differs from empty data.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get_data(
        &self,
        path: &str,
        watch: bool,
    ) -> Result<(Option<Vec<u8>>, Stat), ClientError> {
        let reply =
            self.call_with_watch(Op::GetData, path, watch.then_some(WatchKind::Data)).await?;
        let DataReply { data, stat } = reply.read()?;
        Ok((data.map(<[u8]>::to_vec), stat))
    }

    /// Replaces the data of a znode, if it has this version; -1: any.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set_data(
        &self,
        path: &str,
        data: &[u8],
        version: i32,
    ) -> Result<Stat, ClientError> {
        let path = &self.with_chroot(path)?;
        let data = Some(data);
        let reply = self.call(Op::SetData, &SetDataRequest { path, data, version }).await?;
        Ok(reply.read::<StatReply>()?.stat)
    }

    /// The ACL and stat of a znode.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get_acl(&self, path: &str) -> Result<(Vec<Acl>, Stat), ClientError> {
        let reply = self.call(Op::GetAcl, &PathRequest { path: &self.with_chroot(path)? }).await?;
        let AclReply { acl, stat } = reply.read()?;
        Ok((acl, stat))
    }

    /// Replaces the ACL of a znode, if it has this `aversion`; -1: any.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set_acl(
        &self,
        path: &str,
        acl: Vec<Acl>,
        version: i32,
    ) -> Result<Stat, ClientError> {
        let path = &self.with_chroot(path)?;
        let reply = self.call(Op::SetAcl, &SetAclRequest { path, acl, version }).await?;
        Ok(reply.read::<StatReply>()?.stat)
    }

    /// The names of a znode's children, unordered, and its stat.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get_children(
        &self,
        path: &str,
        watch: bool,
    ) -> Result<(Vec<String>, Stat), ClientError> {
        let watch = watch.then_some(WatchKind::Children);
        let reply = self.call_with_watch(Op::GetChildren2, path, watch).await?;
        let ChildrenReply { names, stat } = reply.read()?;
        Ok((names.into_iter().map(str::to_owned).collect(), stat))
    }

    /// Waits until the server has everything that the leader had when it received this request.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn sync(&self, path: &str) -> Result<(), ClientError> {
        let reply = self.call(Op::Sync, &PathRequest { path: &self.with_chroot(path)? }).await?;
        reply.read::<PathReply<'_>>().map(|_| ())
    }

    /// Applies all of `ops` or none. In the second case every result is `Refused`, with the reason
    /// in the one that failed.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn multi(&self, ops: Vec<MultiOp<'_>>) -> Result<Vec<MultiAnswer>, ClientError> {
        let path = |op: &MultiOp<'_>| match op {
            MultiOp::Create(r) | MultiOp::Create2(r) | MultiOp::CreateContainer(r) => {
                self.with_chroot(r.path)
            }
            MultiOp::CreateTtl(r) => self.with_chroot(r.path),
            MultiOp::Delete(r) | MultiOp::Check(r) => self.with_chroot(r.path),
            MultiOp::SetData(r) => self.with_chroot(r.path),
        };
        let paths = ops.iter().map(path).collect::<Result<Vec<_>, _>>()?;
        let mut request = MultiRequest { ops };
        let bytes = {
            for (op, path) in request.ops.iter_mut().zip(&paths) {
                match op {
                    MultiOp::Create(r) | MultiOp::Create2(r) | MultiOp::CreateContainer(r) => {
                        r.path = path;
                    }
                    MultiOp::CreateTtl(r) => r.path = path,
                    MultiOp::Delete(r) | MultiOp::Check(r) => r.path = path,
                    MultiOp::SetData(r) => r.path = path,
                }
            }
            request.to_bytes()
        };
        let reply = self.send(Op::Multi.number(), bytes, SessionEffect::None).await?.await?;
        self.answers(&reply)
    }

    /// Reads the data ([`Op::GetData`]) or children ([`Op::GetChildren`]) of several znodes at
    /// once.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn multi_read(&self, ops: &[(Op, &str)]) -> Result<Vec<MultiAnswer>, ClientError> {
        let paths =
            ops.iter().map(|(_, path)| self.with_chroot(path)).collect::<Result<Vec<_>, _>>()?;
        let ops = ops.iter().zip(&paths);
        let ops = ops.map(|((op, _), path)| (*op, WatchRequest { path, watch: false })).collect();
        let reply = self.call(Op::MultiRead, &MultiReadRequest { ops }).await?;
        self.answers(&reply)
    }

    fn answers(&self, reply: &Reply) -> Result<Vec<MultiAnswer>, ClientError> {
        let answer = |result| {
            Ok(match result {
                MultiResult::Error(err) => match ErrorCode::of(err) {
                    Some(code) => MultiAnswer::Refused(code),
                    None => return Err(ClientError::UnknownCode(err)),
                },
                MultiResult::Create(reply) => {
                    MultiAnswer::Created(self.strip_chroot(reply.path), None)
                }
                MultiResult::Create2(reply) => {
                    MultiAnswer::Created(self.strip_chroot(reply.path), Some(reply.stat))
                }
                MultiResult::Delete => MultiAnswer::Deleted,
                MultiResult::SetData(reply) => MultiAnswer::Set(reply.stat),
                MultiResult::Check => MultiAnswer::Checked,
                MultiResult::GetData(reply) => {
                    MultiAnswer::Data(reply.data.map(<[u8]>::to_vec), reply.stat)
                }
                MultiResult::GetChildren(reply) => {
                    MultiAnswer::Children(reply.names.into_iter().map(str::to_owned).collect())
                }
            })
        };
        reply.read::<MultiReply<'_>>()?.results.into_iter().map(answer).collect()
    }

    /// Authenticates this connection and all later ones. If the server refuses, the client ends.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn auth(&self, scheme: &str, auth: &[u8]) -> Result<(), ClientError> {
        let body = AuthPacket { kind: 0, scheme, auth: Some(auth) }.to_bytes();
        self.send(Op::Auth.number(), body, SessionEffect::Auth).await?.await?.done()
    }

    /// Sets a persistent watch; `recursive` includes all znodes below.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn add_watch(&self, path: &str, recursive: bool) -> Result<(), ClientError> {
        let path = self.with_chroot(path)?;
        let body = AddWatchRequest { path: &path, mode: i32::from(recursive) }.to_bytes();
        let kind = if recursive { WatchKind::Recursive } else { WatchKind::Persistent };
        self.send(Op::AddWatch.number(), body, SessionEffect::Watch(kind, path))
            .await?
            .await?
            .done()
    }

    /// Removes watches: 1 children, 2 data, 3 any, 4 persistent, 5 persistent and recursive.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn remove_watches(&self, path: &str, kind: i32) -> Result<(), ClientError> {
        let path = self.with_chroot(path)?;
        let body = RemoveWatchesRequest { path: &path, kind }.to_bytes();
        let effect = SessionEffect::Unwatch(kind, path);
        self.send(Op::RemoveWatches.number(), body, effect).await?.await?.done()
    }

    /// Whether the session has such a watch; kinds as in [`Self::remove_watches`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn check_watches(&self, path: &str, kind: i32) -> Result<bool, ClientError> {
        let path = &self.with_chroot(path)?;
        let reply = self.call(Op::CheckWatches, &RemoveWatchesRequest { path, kind }).await?;
        match reply.done() {
            Ok(()) => Ok(true),
            Err(ClientError::Refused(ErrorCode::NoWatcher)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The paths of the session's ephemeral znodes with this prefix.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get_ephemerals(&self, prefix: &str) -> Result<Vec<String>, ClientError> {
        let reply =
            self.call(Op::GetEphemerals, &PathRequest { path: &self.with_chroot(prefix)? }).await?;
        let NamesReply { names } = reply.read()?;
        Ok(names.into_iter().map(|path| self.strip_chroot(path)).collect())
    }

    /// The number of znodes below a path.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get_all_children_number(&self, path: &str) -> Result<i32, ClientError> {
        let path = &self.with_chroot(path)?;
        let reply = self.call(Op::GetAllChildrenNumber, &PathRequest { path }).await?;
        Ok(reply.read::<NumberReply>()?.number)
    }

    /// The identities of the connection, as scheme and user.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn who_am_i(&self) -> Result<Vec<Id>, ClientError> {
        let reply = self.send(Op::WhoAmI.number(), Vec::new(), SessionEffect::None).await?.await?;
        Ok(reply.read::<WhoAmIReply>()?.clients)
    }

    async fn call<'a>(&self, op: Op, record: &impl Field<'a>) -> Result<Reply, ClientError> {
        self.send(op.number(), record.to_bytes(), SessionEffect::None).await?.await
    }

    async fn call_with_watch(
        &self,
        op: Op,
        path: &str,
        watch: Option<WatchKind>,
    ) -> Result<Reply, ClientError> {
        let path = self.with_chroot(path)?;
        let body = WatchRequest { path: &path, watch: watch.is_some() }.to_bytes();
        let effect = watch.map_or(SessionEffect::None, |kind| SessionEffect::Watch(kind, path));
        self.send(op.number(), body, effect).await?.await
    }

    /// Adds the chroot to a path.
    fn with_chroot(&self, path: &str) -> Result<String, ClientError> {
        check(path).map_err(|why| ClientError::Path { path: path.to_owned(), why })?;
        Ok(match (&*self.chroot, path) {
            ("", path) => path.to_owned(),
            (chroot, "/") => chroot.to_owned(),
            (chroot, path) => join(chroot, &path[1..]),
        })
    }

    /// Removes the chroot from a path.
    fn strip_chroot(&self, path: &str) -> String {
        match path.strip_prefix(&*self.chroot) {
            Some("") => "/".to_owned(),
            Some(rest) if rest.starts_with('/') => rest.to_owned(),
            _ => path.to_owned(),
        }
    }
}
