//! The task behind a client: sends requests, matches replies, keeps the session alive, and
//! reconnects to another server when the connection is lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::ensemble::Ensemble;
use super::error::{ClientError, WireError};
use super::event::{ConnectionInfo, Event, EventKind, WatchEvent};
use super::handle::{Options, Reply, Shared};
use super::watches::{SessionWatches, WatchKind};
use super::wire::{FrameReader, FrameWriter, Wire, split};
use crate::jute::op::{XID_AUTH, XID_NOTIFICATION, XID_PING};
use crate::jute::reply::{ReplyHeader, WatcherEvent};
use crate::jute::request::{ConnectRequest, RequestHeader, SetWatchesRequest};
use crate::jute::{ErrorCode, Field as _, Op};
use crate::limits::ZK_REQUESTS_TOGETHER_MAX;
use crate::net::Connection;

/// Maximum time to wait for one server if there are others. Internal.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// A request from a client to the task.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) op: i32,
    /// The encoded record.
    pub(super) body: Vec<u8>,
    pub(super) effect: SessionEffect,
    pub(super) answer: ReplySender,
}

type ReplySender = oneshot::Sender<Result<Reply, ClientError>>;

/// The effect of a successful request on the session.
#[derive(Debug)]
pub(super) enum SessionEffect {
    None,
    /// Sets a watch on a path, which includes the chroot.
    Watch(WatchKind, String),
    /// Removes watches.
    Unwatch(i32, String),
    /// Adds an identity, which has to be sent on every later connection too.
    Auth,
    /// Closes the session.
    Close,
}

/// A request in flight.
#[derive(Debug)]
struct InFlightRequest {
    xid: i32,
    op: i32,
    effect: SessionEffect,
    /// None for the task's own requests.
    answer: Option<ReplySender>,
}

#[derive(Debug, Default)]
struct InFlightRequests {
    /// In the order in which they were sent, which is also that of their replies.
    ordered: VecDeque<InFlightRequest>,
    /// Authentications, which servers answer at once, before other requests.
    auth: VecDeque<(Vec<u8>, Option<ReplySender>)>,
}

/// Why a connection is no longer used.
enum DisconnectReason {
    /// It was lost; the session continues.
    Broken(WireError),
    /// The session has ended.
    SessionEnded(ClientError),
}

impl<E: Into<WireError>> From<E> for DisconnectReason {
    fn from(error: E) -> Self {
        Self::Broken(error.into())
    }
}

/// The task behind a client.
#[derive(Debug)]
pub(super) struct SessionTask {
    ensemble: Ensemble,
    options: Options,
    requests: mpsc::Receiver<Request>,
    shared: Arc<Shared>,
    /// Signals the first connection.
    first_connected: Option<oneshot::Sender<()>>,
    next_server: usize,
    state: SessionState,
}

/// The state that survives a reconnect.
#[derive(Debug)]
struct SessionState {
    events: mpsc::Sender<Event>,
    chroot: String,
    xid: i32,
    position: u64,
    watches: SessionWatches,
    /// Accepted identities, as records.
    identities: Vec<Vec<u8>>,
}

impl SessionTask {
    pub(super) fn new(
        ensemble: Ensemble,
        options: Options,
        requests: mpsc::Receiver<Request>,
        events: mpsc::Sender<Event>,
        shared: Arc<Shared>,
        first_connected: oneshot::Sender<()>,
    ) -> Self {
        let state = SessionState {
            events,
            chroot: ensemble.chroot.clone(),
            xid: 0,
            position: 0,
            watches: SessionWatches::default(),
            identities: Vec::new(),
        };
        let first_connected = Some(first_connected);
        Self { ensemble, options, requests, shared, first_connected, next_server: 0, state }
    }

    /// Runs until the session has ended or all clones of the client are dropped.
    pub(super) async fn run(mut self) {
        let end = self.run_session().await;
        let event = match &end {
            ClientError::Expired => Some(Event::Expired),
            ClientError::AuthFailed => Some(Event::AuthFailed),
            ClientError::Closed => None,
            error => Some(Event::Disconnected(error.to_string())),
        };
        // Set first, so that callers whose requests were not answered find the reason.
        let _ = self.shared.end.set(end.clone());
        self.requests.close();
        while let Ok(request) = self.requests.try_recv() {
            let _ = request.answer.send(Err(end.clone()));
        }
        if let Some(event) = event {
            self.state.emit(event).await;
        }
    }

    async fn run_session(&mut self) -> ClientError {
        if let Some(session) = self.options.session {
            let _ = self.shared.session.set((session.id, session.password));
            self.shared.last_zxid.store(session.last_zxid, Ordering::Relaxed);
        }
        loop {
            let (wire, connected) = match self.connect().await {
                Ok(first_connected) => first_connected,
                Err(error) => return error,
            };
            let timeout = Duration::from_millis(connected.timeout_ms.unsigned_abs().into());
            self.state.emit(Event::Connected(connected)).await;
            if let Some(first_connected) = self.first_connected.take() {
                let _ = first_connected.send(());
            }
            match self.serve(wire, timeout).await {
                DisconnectReason::Broken(why) => {
                    self.state.emit(Event::Disconnected(why.to_string())).await;
                }
                DisconnectReason::SessionEnded(error) => return error,
            }
        }
    }

    /// Connects to a server that accepts the session.
    async fn connect(&mut self) -> Result<(Wire, ConnectionInfo), ClientError> {
        let began = Instant::now();
        let servers = self.ensemble.servers.len();
        let mut tried = 0;
        // Set while all servers refuse connections: since when, and how many have.
        let mut refused: Option<(Instant, usize)> = None;
        loop {
            let server = self.ensemble.servers[self.next_server % servers].clone();
            self.next_server = (self.next_server + 1) % servers;
            let last = match self.connect_to(&server).await {
                Ok(first_connected) => return first_connected.ok_or(ClientError::Expired),
                Err(error) => error,
            };
            tried += 1;
            refused = if last.refused() {
                let (since, count) = refused.unwrap_or_else(|| (Instant::now(), 0));
                Some((since, count + 1))
            } else {
                None
            };
            let nobody = refused.is_some_and(|(since, count)| {
                count >= servers && since.elapsed() >= self.options.refused_timeout
            });
            if nobody || began.elapsed() >= self.options.connect_timeout {
                let last = format!("{server}: {last}");
                let servers = self.ensemble.servers.join(",");
                let waited_ms = began.elapsed().as_millis();
                return Err(ClientError::Unreachable { servers, waited_ms, last });
            }
            if self.requests.is_closed() && self.requests.is_empty() {
                return Err(ClientError::Closed);
            }
            if tried % servers == 0 {
                tokio::time::sleep(self.options.retry_delay).await;
            }
        }
    }

    /// Connects to one server; none if the session has expired.
    async fn connect_to(&self, server: &str) -> Result<Option<(Wire, ConnectionInfo)>, WireError> {
        let servers = u32::try_from(self.ensemble.servers.len()).unwrap_or(u32::MAX);
        let wait = match servers {
            1 => self.options.connect_timeout.min(self.options.timeout),
            servers => (self.options.timeout / servers).min(HANDSHAKE_MAX),
        };
        let mut wire = Wire::connect(&self.options.net, server, wait).await?;
        let (session_id, password) = self.shared.session.get().copied().unwrap_or_default();
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.shared.last_zxid.load(Ordering::Relaxed),
            timeout: i32::try_from(self.options.timeout.as_millis()).unwrap_or(i32::MAX),
            session_id,
            password: password.to_vec(),
            read_only: Some(self.options.read_only),
        };
        let reply = wire.handshake(&request, wait).await?;
        if reply.timeout <= 0 {
            return Ok(None);
        }
        let _ = self.shared.session.set((reply.session_id, reply.password));
        let connected = ConnectionInfo {
            server: server.to_owned(),
            session_id: reply.session_id,
            timeout_ms: reply.timeout,
            read_only: reply.read_only.unwrap_or_default(),
        };
        Ok(Some((wire, connected)))
    }

    async fn serve(&mut self, wire: Wire, timeout: Duration) -> DisconnectReason {
        let Wire { mut from, mut to } = wire;
        let in_flight = Mutex::new(InFlightRequests::default());
        self.state.restore(&mut to, &in_flight, self.shared.last_zxid.load(Ordering::Relaxed));
        let mut xid = self.state.xid;
        let ended = tokio::select! {
            ended = send(&mut self.requests, &mut to, &in_flight, &mut xid, timeout / 3) => ended,
            ended = self.state.receive(&mut from, &in_flight, &self.shared, timeout * 2 / 3) => ended,
        };
        self.state.xid = xid;
        let left = in_flight.into_inner();
        let ordered = left.ordered.into_iter().filter_map(|open| open.answer);
        for answer in ordered.chain(left.auth.into_iter().filter_map(|(_, answer)| answer)) {
            let _ = answer.send(Err(match &ended {
                DisconnectReason::Broken(_) => ClientError::Lost,
                DisconnectReason::SessionEnded(error) => error.clone(),
            }));
        }
        ended
    }
}

/// Sends requests as they arrive, several at once, and pings when there are none.
async fn send(
    requests: &mut mpsc::Receiver<Request>,
    to: &mut FrameWriter<WriteHalf<Connection>>,
    in_flight: &Mutex<InFlightRequests>,
    xid: &mut i32,
    ping: Duration,
) -> DisconnectReason {
    if let Err(error) = to.flush().await {
        return error.into();
    }
    let mut batch = Vec::with_capacity(ZK_REQUESTS_TOGETHER_MAX);
    loop {
        let more = requests.recv_many(&mut batch, ZK_REQUESTS_TOGETHER_MAX);
        match tokio::time::timeout(ping, more).await {
            Ok(0) => return DisconnectReason::SessionEnded(ClientError::Closed),
            Ok(_) => {
                let mut in_flight = in_flight.lock();
                for request in batch.drain(..) {
                    in_flight.add(request, to, xid);
                }
            }
            Err(_) => to.add(|out| {
                RequestHeader { xid: XID_PING, op: Op::Ping.number() }.write(out);
            }),
        }
        if let Err(error) = to.flush().await {
            return error.into();
        }
    }
}

impl InFlightRequests {
    fn add(
        &mut self,
        request: Request,
        to: &mut FrameWriter<WriteHalf<Connection>>,
        xid: &mut i32,
    ) {
        let Request { op, body, effect, answer } = request;
        if matches!(effect, SessionEffect::Auth) {
            add_frame(to, XID_AUTH, op, &body);
            self.auth.push_back((body, Some(answer)));
            return;
        }
        let xid = next(xid);
        add_frame(to, xid, op, &body);
        self.ordered.push_back(InFlightRequest { xid, op, effect, answer: Some(answer) });
    }

    /// The request that a reply belongs to.
    fn take(&mut self, xid: i32) -> Result<InFlightRequest, WireError> {
        let expected = self.ordered.front().map_or(0, |open| open.xid);
        // Servers answer SASL steps at once, before earlier requests.
        let sasl = |open: &InFlightRequest| open.xid == xid && open.op == Op::Sasl.number();
        let at = if expected == xid { Some(0) } else { self.ordered.iter().position(sasl) };
        let open = at.and_then(|at| self.ordered.remove(at));
        open.ok_or(WireError::OutOfOrder { got: xid, expected })
    }
}

/// The next request ID: positive, since other numbers have special meanings.
fn next(xid: &mut i32) -> i32 {
    *xid = if *xid == i32::MAX { 1 } else { *xid + 1 };
    *xid
}

fn add_frame(to: &mut FrameWriter<WriteHalf<Connection>>, xid: i32, op: i32, body: &[u8]) {
    to.add(|out| {
        RequestHeader { xid, op }.write(out);
        out.extend_from_slice(body);
    });
}

impl SessionState {
    async fn emit(&self, event: Event) {
        // The receiver of events is optional.
        let _ = self.events.send(event).await;
    }

    /// Restores the session's state on a new connection: identities and watches.
    fn restore(
        &mut self,
        to: &mut FrameWriter<WriteHalf<Connection>>,
        in_flight: &Mutex<InFlightRequests>,
        last_zxid: i64,
    ) {
        let mut in_flight = in_flight.lock();
        for identity in &self.identities {
            add_frame(to, XID_AUTH, Op::Auth.number(), identity);
            in_flight.auth.push_back((identity.clone(), None));
        }
        for watches in self.watches.restore_requests(last_zxid) {
            let (op, body) =
                if watches.persistent.is_empty() && watches.persistent_recursive.is_empty() {
                    // Servers before 3.6 only support this one.
                    let relative_zxid = watches.relative_zxid;
                    let data = watches.data;
                    let exist = watches.exist;
                    let child = watches.child;
                    let old = SetWatchesRequest { relative_zxid, data, exist, child };
                    (Op::SetWatches.number(), old.to_bytes())
                } else {
                    (Op::SetWatches2.number(), watches.to_bytes())
                };
            let xid = next(&mut self.xid);
            add_frame(to, xid, op, &body);
            in_flight.ordered.push_back(InFlightRequest {
                xid,
                op,
                effect: SessionEffect::None,
                answer: None,
            });
        }
    }

    /// Receives frames until the connection is lost or the session has ended.
    async fn receive(
        &mut self,
        from: &mut FrameReader<ReadHalf<Connection>>,
        in_flight: &Mutex<InFlightRequests>,
        shared: &Shared,
        silence: Duration,
    ) -> DisconnectReason {
        loop {
            let frame = match tokio::time::timeout(silence, from.next()).await {
                Ok(Ok(frame)) => frame,
                Ok(Err(error)) => return error.into(),
                Err(_) => return WireError::Timeout(silence.as_millis()).into(),
            };
            self.position += 1;
            let (header, body) = match split(frame) {
                Ok(split) => split,
                Err(error) => return error.into(),
            };
            if header.zxid > 0 {
                shared.last_zxid.store(header.zxid, Ordering::Relaxed);
            }
            let handled = match header.xid {
                XID_NOTIFICATION => self.event(&header, &body).await,
                XID_PING => Ok(()),
                XID_AUTH => self.auth(&header, in_flight),
                _ => self.reply(&header, body, in_flight),
            };
            if let Err(ended) = handled {
                return ended;
            }
        }
    }

    async fn event(&mut self, header: &ReplyHeader, body: &[u8]) -> Result<(), DisconnectReason> {
        let event = WatcherEvent::from_bytes(body)?;
        self.watches.fired(EventKind::of(event.kind), event.path);
        let path = match event.path.strip_prefix(self.chroot.as_str()) {
            Some("") if !self.chroot.is_empty() => "/",
            Some(rest) if rest.starts_with('/') => rest,
            _ => event.path,
        };
        let event = WatchEvent::of(&event, path, header.zxid, self.position);
        self.emit(Event::Watch(event)).await;
        Ok(())
    }

    fn auth(
        &mut self,
        header: &ReplyHeader,
        in_flight: &Mutex<InFlightRequests>,
    ) -> Result<(), DisconnectReason> {
        let open = in_flight.lock().auth.pop_front();
        let Some((identity, answer)) = open else {
            return Err(WireError::OutOfOrder { got: XID_AUTH, expected: 0 }.into());
        };
        if header.err != 0 {
            // The server closes the connection after this error, and the next server would too.
            if let Some(answer) = answer {
                let _ = answer.send(Err(ClientError::AuthFailed));
            }
            return Err(DisconnectReason::SessionEnded(ClientError::AuthFailed));
        }
        if let Some(answer) = answer {
            self.identities.push(identity);
            let ReplyHeader { zxid, err, .. } = *header;
            let position = self.position;
            let body = Bytes::new();
            let _ = answer.send(Ok(Reply { zxid, err, position, body }));
        }
        Ok(())
    }

    fn reply(
        &mut self,
        header: &ReplyHeader,
        body: Bytes,
        in_flight: &Mutex<InFlightRequests>,
    ) -> Result<(), DisconnectReason> {
        let open = in_flight.lock().take(header.xid)?;
        let found = header.err == 0;
        let mut over = None;
        match open.effect {
            SessionEffect::Watch(kind, path) if found => self.watches.set(kind, path, true),
            SessionEffect::Watch(kind, path) if header.err == ErrorCode::NoNode.number() => {
                self.watches.set(kind, path, false);
            }
            SessionEffect::Unwatch(kind, path) if found => self.watches.removed(kind, &path),
            SessionEffect::Close if found => {
                over = Some(DisconnectReason::SessionEnded(ClientError::Closed))
            }
            _ => {}
        }
        if let Some(answer) = open.answer {
            let position = self.position;
            let zxid = header.zxid;
            let err = header.err;
            let _ = answer.send(Ok(Reply { zxid, err, position, body }));
        }
        over.map_or(Ok(()), Err)
    }
}
