//! Classifies clients' requests: answered at once, queued, or sent through the log.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::conn::ConnStage;
use super::pipeline::{PipelineItem, ReceivedBatch, ReleasedRequest};
use super::{Hub, ZkRequest};
use crate::connection::QueuePermit;
use crate::jute::op::{ErrorCode, Op, XID_PING};
use crate::jute::reply::{ConnectReply, ErrorReply, MultiReply, MultiResult};
use crate::jute::request::{
    AddWatchRequest, ConnectRequest, MultiRequest, PathRequest, RemoveWatchesRequest,
    RequestHeader, SetWatches2Request, SetWatchesRequest,
};
use crate::jute::txn::{begins_epoch, epoch_start};
use crate::jute::{Field, Reader};
use crate::limits::{ZK_WATCHED_BYTES_PER_CONNECTION_MAX, ZK_WATCHES_PER_CONNECTION_MAX};
use crate::reads::{self, ReadCaller, WatchesToSet};
use crate::watches::{ConnId, WatchMode, WatcherType};

/// How an operation is handled.
enum OpClass {
    /// Answered from the view.
    Read,
    /// Through the log.
    Write,
    /// Unknown, or not for clients.
    Unknown,
}

fn classify(op: Op) -> OpClass {
    match op {
        Op::Exists
        | Op::GetData
        | Op::GetAcl
        | Op::GetChildren
        | Op::GetChildren2
        | Op::MultiRead
        | Op::GetEphemerals
        | Op::GetAllChildrenNumber
        | Op::WhoAmI
        | Op::SetWatches
        | Op::SetWatches2
        | Op::AddWatch
        | Op::CheckWatches
        | Op::RemoveWatches => OpClass::Read,
        Op::Create
        | Op::Create2
        | Op::CreateContainer
        | Op::CreateTtl
        | Op::Delete
        | Op::SetData
        | Op::SetAcl
        | Op::Reconfig
        | Op::Multi => OpClass::Write,
        // Also `check`, which is only part of a multi.
        _ => OpClass::Unknown,
    }
}

/// ZooKeeper's response without extended types, if the request creates a znode with a TTL.
fn refusal_of_ttl(op: Op, body: &[u8]) -> Option<(ErrorCode, Vec<u8>)> {
    if op != Op::Multi {
        return (op == Op::CreateTtl).then(|| (ErrorCode::Unimplemented, Vec::new()));
    }
    let ops = MultiRequest::from_bytes(body).ok()?.ops;
    let refused = ops.iter().position(|one| one.op() == Op::CreateTtl)?;
    let results = (0..ops.len()).map(|index| match index.cmp(&refused) {
        Ordering::Less => ErrorCode::Ok,
        Ordering::Equal => ErrorCode::Unimplemented,
        Ordering::Greater => ErrorCode::RuntimeInconsistency,
    });
    let results = results.map(|code| MultiResult::Error(code.number())).collect();
    Some((ErrorCode::Ok, MultiReply { results }.to_bytes()))
}

impl Hub {
    /// Handles the first frame of a connection.
    pub(super) fn connect(&mut self, id: ConnId, request: &Bytes) {
        let newest = self.tree().zxid();
        let has_leader = self.has_leader();
        let may_only_read = self.context.config.read_only;
        let attachment = self.context.clock.random();
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let Ok(request) = ConnectRequest::from_bytes(request) else {
            tracing::debug!(peer = %conn.peer, "closed: invalid connect request");
            self.remove_conn(id);
            return;
        };
        // A client of an imported ensemble may have seen the start of an epoch without
        // transactions, which was never copied. This server has everything else that it can have
        // seen once its session has gone through the log.
        let may_be_elsewhere =
            has_leader && epoch_start(newest) > 0 && begins_epoch(request.last_zxid_seen);
        if request.last_zxid_seen > newest && !may_be_elsewhere {
            tracing::info!(
                peer = %conn.peer,
                "closed: the client has seen zxid 0x{:x}, this server only 0x{newest:x}",
                request.last_zxid_seen
            );
            self.remove_conn(id);
            return;
        }
        let timeout = self.context.config.timeout(request.timeout);
        conn.read_only = request.read_only;
        conn.attachment = attachment;
        conn.timeout = timeout;
        if !has_leader {
            if may_only_read && request.read_only == Some(true) {
                self.connect_locally(id, request.session_id, &request.password);
            } else {
                self.remove_conn(id);
            }
            return;
        }
        let request = if request.session_id == 0 {
            // While clients may return to the ensemble, sessions get the passwords that the
            // ensemble would give them.
            let back = self
                .view
                .state
                .zk_imports()
                .any(|(_, import)| import.status.live && import.is_open());
            let random = || {
                let halves = [self.context.clock.random(), self.context.clock.random()];
                let mut password = [0; 16];
                password[..8].copy_from_slice(&halves[0].to_be_bytes());
                password[8..].copy_from_slice(&halves[1].to_be_bytes());
                password
            };
            ZkRequest::Open { timeout, password: (!back).then(random), attachment }
        } else {
            let session = request.session_id;
            let password = request.password;
            ZkRequest::Attach { session, password, timeout, attachment }
        };
        self.enqueue_session(id, request);
    }

    /// Creates a session on this server only, for a read-only client without a leader. An existing
    /// session keeps its ID, and with it its ephemeral znodes when there is a leader again.
    fn connect_locally(&mut self, id: ConnId, known: i64, password: &[u8]) {
        let own = self.tree().session(known).map(|own| own.password);
        let own = own.filter(|own| own[..] == *password);
        let session = own.map_or_else(|| (self.context.clock.random() >> 2) as i64, |_| known);
        let password = own.unwrap_or_default();
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.stage = ConnStage::Open;
        conn.session = session;
        conn.is_local = true;
        conn.refresh_caller();
        let protocol_version = 0;
        let timeout = conn.timeout;
        let read_only = Some(true);
        let hello =
            ConnectReply { protocol_version, timeout, session_id: session, password, read_only };
        conn.reply_to_connect(&hello.to_bytes());
        self.touched.insert(id);
    }

    /// Handles the frames that arrived before the session was known.
    pub(super) fn handle_held_frames(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        for (frames, queue_permit) in std::mem::take(&mut conn.held) {
            self.handle_frames(id, frames, queue_permit);
        }
    }

    pub(super) fn handle_frames(
        &mut self,
        id: ConnId,
        frames: Vec<Bytes>,
        queue_permit: Arc<QueuePermit>,
    ) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match conn.stage {
            ConnStage::Connecting => {
                conn.held.push((frames, queue_permit));
                return;
            }
            ConnStage::Closing => return,
            ConnStage::Open => {}
        }
        if !conn.is_local {
            self.heartbeats.insert(conn.session);
        }
        conn.batch = ReceivedBatch { arrived: self.now, queue_permit: Some(queue_permit) };
        self.received += frames.len() as u64;
        self.touched.insert(id);
        for frame in frames {
            let Some(conn) = self.conns.get_mut(&id) else { return };
            if conn.stage != ConnStage::Open {
                return;
            }
            let mut reader = Reader::new(&frame);
            let Ok(header) = reader.field::<RequestHeader>() else {
                tracing::debug!(peer = %conn.peer, "closed: invalid request header");
                self.close(id);
                return;
            };
            let body = frame.slice_ref(reader.rest());
            self.handle_request(id, header, body);
        }
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.batch.queue_permit = None;
        }
    }

    fn handle_request(&mut self, id: ConnId, header: RequestHeader, body: Bytes) {
        let RequestHeader { xid, op } = header;
        let known = Op::of(op);
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.stats.record_request(xid, known);
        }
        if !matches!(known, Some(Op::Auth | Op::Sasl)) && !self.is_admitted(id, xid) {
            return;
        }
        let Some(op) = known else {
            self.refuse(id, xid);
            return;
        };
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match op {
            // Pings are answered at once: they check whether the server responds.
            Op::Ping => {
                let zxid = conn.pipeline.notified_zxid(self.view.state.zk().zxid());
                conn.stats.record_response(Duration::ZERO, zxid, self.now);
                conn.reply(XID_PING, zxid, ErrorCode::Ok, &[]);
            }
            Op::Auth => self.auth(id, xid, &body),
            Op::Sasl => self.sasl(id, xid, &body),
            Op::Reconfig if !self.context.config.reconfig => {
                let err = ErrorCode::ReconfigDisabled;
                let body = Vec::new();
                conn.push(PipelineItem::Ready { xid, err, body });
            }
            Op::Sync => {
                let path = PathRequest::from_bytes(&body).is_ok();
                if conn.is_local || !path {
                    let err =
                        if path { ErrorCode::NotReadOnly } else { ErrorCode::MarshallingError };
                    conn.push(PipelineItem::Ready { xid, err, body: Vec::new() });
                    return;
                }
                // The response is the path, as in the request.
                let number = self.sync(id, body.to_vec());
                if let Some(conn) = self.conns.get_mut(&id) {
                    conn.push(PipelineItem::Deferred { xid, number, zxid: None, answer: None });
                }
            }
            Op::CloseSession if conn.is_local => {
                // After the responses to earlier requests.
                conn.push(PipelineItem::Ready { xid, err: ErrorCode::Ok, body: Vec::new() });
                conn.stage = ConnStage::Closing;
            }
            Op::CloseSession => self.write(id, xid, op, body),
            op => match classify(op) {
                OpClass::Read => conn.push(PipelineItem::Read { xid, op, body }),
                OpClass::Write if conn.is_local => {
                    let err = ErrorCode::NotReadOnly;
                    let body = Vec::new();
                    conn.push(PipelineItem::Ready { xid, err, body });
                }
                OpClass::Write if self.context.config.extended_types => {
                    self.write(id, xid, op, body)
                }
                OpClass::Write => match refusal_of_ttl(op, &body) {
                    Some((err, body)) => conn.push(PipelineItem::Ready { xid, err, body }),
                    None => self.write(id, xid, op, body),
                },
                OpClass::Unknown => self.refuse(id, xid),
            },
        }
    }

    /// Sends a write to the log, or queues it after earlier reads.
    fn write(&mut self, id: ConnId, xid: i32, op: Op, body: Bytes) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let caller = conn.caller.clone();
        if conn.pipeline.may_write() {
            let queue_permit = conn.batch.queue_permit.clone();
            conn.push(PipelineItem::Logged { xid, op });
            self.enqueue_write(
                id,
                ReleasedRequest { op, body, caller, response_bytes: 0, queue_permit },
            );
        } else {
            conn.push(PipelineItem::Held { xid, op, body, caller });
        }
    }

    /// Refuses an unknown operation and closes the connection, like ZooKeeper.
    fn refuse(&mut self, id: ConnId, xid: i32) {
        let zxid = self.view.state.zk().zxid();
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.reply(xid, conn.pipeline.notified_zxid(zxid), ErrorCode::Unimplemented, &[]);
        conn.pipeline.clear();
        conn.stage = ConnStage::Closing;
    }

    /// Answers a read whose turn has come.
    pub(super) fn read(&mut self, id: ConnId, xid: i32, op: Op, body: &[u8]) {
        let view = self.view.state.clone();
        let tree = view.zk();
        let answer = match op {
            Op::SetWatches | Op::SetWatches2 => self.set_watches(id, op, body),
            Op::AddWatch => self.add_watch(id, body),
            Op::CheckWatches | Op::RemoveWatches => self.remove_watches(id, op, body),
            _ if reads::is_expensive(op) => {
                self.offload_read(id, xid, op, body);
                return;
            }
            _ => {
                let Some(conn) = self.conns.get(&id) else { return };
                let reconfig = self.context.config.reconfig;
                let caller = ReadCaller { client: &conn.caller, is_tls: conn.is_tls, reconfig };
                let mut armed = WatchesToSet::new();
                let answer = reads::answer(&view, caller, op, body, &mut armed);
                for (table, path) in armed {
                    self.watches.add(id, table, &path, WatchMode::Once);
                }
                answer
            }
        };
        let crowded = self.watches.count_of(id) > ZK_WATCHES_PER_CONNECTION_MAX
            || self.watches.bytes_of(id) > ZK_WATCHED_BYTES_PER_CONNECTION_MAX;
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match answer {
            Ok(body) => conn.reply(xid, tree.zxid(), ErrorCode::Ok, &body),
            Err(code) => conn.reply(xid, tree.zxid(), code, &[]),
        }
        if crowded {
            tracing::warn!(
                peer = %conn.peer,
                "closed: the client exceeds the maximum of {ZK_WATCHES_PER_CONNECTION_MAX} \
                 watches, or of {ZK_WATCHED_BYTES_PER_CONNECTION_MAX} bytes for their paths"
            );
            self.close(id);
        }
    }

    fn set_watches(&mut self, id: ConnId, op: Op, body: &[u8]) -> Result<Vec<u8>, ErrorCode> {
        let request = match op {
            Op::SetWatches2 => SetWatches2Request::from_bytes(body)?,
            _ => {
                let SetWatchesRequest { relative_zxid, data, exist, child } =
                    SetWatchesRequest::from_bytes(body)?;
                let persistent = Vec::new();
                let persistent_recursive = Vec::new();
                SetWatches2Request {
                    relative_zxid,
                    data,
                    exist,
                    child,
                    persistent,
                    persistent_recursive,
                }
            }
        };
        let SetWatches2Request { relative_zxid, data, exist, child, .. } = &request;
        let view = self.view.state.clone();
        let newest = view.zk().zxid();
        // The client saw the start of an epoch that was never copied: it knows none of orch's
        // transactions.
        let seen = if begins_epoch(*relative_zxid) && *relative_zxid > newest {
            epoch_start(newest)
        } else {
            *relative_zxid
        };
        let again = reads::restore_watches(view.zk(), seen, data, exist, child);
        for (table, path) in again.set {
            self.watches.add(id, table, &path, WatchMode::Once);
        }
        for path in &request.persistent {
            self.watches.add_persistent(id, path, WatchMode::Persistent);
        }
        for path in &request.persistent_recursive {
            self.watches.add_persistent(id, path, WatchMode::Recursive);
        }
        if let Some(conn) = self.conns.get_mut(&id) {
            for (kind, path) in again.fired {
                // Like ZooKeeper, without the zxid: a client that resumed from the first event's
                // zxid after losing the connection would miss the others.
                conn.event(kind, -1, &path);
            }
        }
        Ok(Vec::new())
    }

    fn add_watch(&mut self, id: ConnId, body: &[u8]) -> Result<Vec<u8>, ErrorCode> {
        let request = AddWatchRequest::from_bytes(body)?;
        let mode = reads::persistent_mode(request.mode).ok_or(ErrorCode::MarshallingError)?;
        self.watches.add_persistent(id, request.path, mode);
        Ok(ErrorReply { err: 0 }.to_bytes())
    }

    fn remove_watches(&mut self, id: ConnId, op: Op, body: &[u8]) -> Result<Vec<u8>, ErrorCode> {
        let request = RemoveWatchesRequest::from_bytes(body)?;
        let which = WatcherType::of(request.kind).ok_or(ErrorCode::MarshallingError)?;
        let had = match op {
            Op::CheckWatches => self.watches.has(id, request.path, which),
            _ => self.watches.remove(id, request.path, which),
        };
        if had { Ok(Vec::new()) } else { Err(ErrorCode::NoWatcher) }
    }
}
