//! Forwards a request to a replica of its service, with retries, and returns the response.

use std::error::Error as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use http::header::{CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode, Version, request};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::TrySendError;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

use super::backend::{Backend, PickContext, ReplicaGuard};
use super::bodies::{RequestBody, RequestBodyError, ResponseBody, StreamGuard, UpstreamConn};
use super::connector::Connector;
use super::error::ForwardError;
use super::private_conns::authenticates_connection;
use super::replica::{ConnReuse, Http1Conn, Replica};
use super::request::ClientConn;
use super::{headers, interim, tcp};
use crate::env::root_source;

/// Replicas that a request is tried on, at most.
const ATTEMPTS: usize = 4;
/// Size of a body that a host accepts even while the replica reads slowly.
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// Time for a client's private connection to become ready for its next request.
const PRIVATE_READY_TIMEOUT: Duration = Duration::from_secs(1);

/// The cause of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailureCause {
    Client,
    Replica,
    /// The replica accepts no connection, or its host acknowledges nothing.
    Unreachable,
    /// The replica has closed a reused connection, which says nothing about its health.
    ClosedIdle,
    /// The replica has stated over HTTP/2 that it did not process the request (RFC 9113, 8.7).
    Refused,
    /// The same, by retiring its connection, which says nothing about its health.
    Retired,
}

fn unprocessed(error: &hyper::Error) -> Option<FailureCause> {
    let error = error.source()?.downcast_ref::<h2::Error>().filter(|error| error.is_remote())?;
    // Only the streams above the last processed one fail with the GOAWAY itself.
    if error.is_go_away() {
        return Some(FailureCause::Retired);
    }
    (error.reason() == Some(h2::Reason::REFUSED_STREAM)).then_some(FailureCause::Refused)
}

/// Why one attempt has failed, with the request if it was not sent.
struct AttemptError {
    why: String,
    fault: FailureCause,
    unsent: Option<Box<Request<RequestBody>>>,
}

impl AttemptError {
    fn connect(error: &std::io::Error, request: Box<Request<RequestBody>>) -> Self {
        Self { why: error.to_string(), fault: FailureCause::Unreachable, unsent: Some(request) }
    }

    fn sent(mut error: TrySendError<Request<RequestBody>>) -> Self {
        let unsent = error.take_message().map(Box::new);
        let error = error.into_error();
        // The outer errors only say that a request has failed.
        let cause = root_source(&error);
        let io = cause.downcast_ref::<std::io::Error>();
        let fault = match io.map(std::io::Error::kind) {
            _ if error.source().is_some_and(|source| source.is::<RequestBodyError>()) => {
                FailureCause::Client
            }
            Some(std::io::ErrorKind::TimedOut) => FailureCause::Unreachable,
            _ => unprocessed(&error).unwrap_or(FailureCause::Replica),
        };
        Self { why: cause.to_string(), fault, unsent }
    }
}

/// A request that is being forwarded.
pub(super) struct Forwarding<'a> {
    pub(super) client: &'a ClientConn,
    pub(super) backend: &'a Arc<Backend>,
    /// The host that it is for, as it was sent.
    pub(super) host: &'a str,
    /// The original client's address.
    pub(super) from: IpAddr,
    /// Whether the client speaks TLS.
    pub(super) secure: bool,
    /// The client's version of HTTP.
    pub(super) version: Version,
    pub(super) is_grpc: bool,
    /// The number of the replica that was tried last.
    pub(super) replica: Option<u32>,
}

impl Forwarding<'_> {
    pub(super) async fn send(
        &mut self,
        mut request: request::Parts,
        body: Incoming,
    ) -> Result<Response<ResponseBody>, ForwardError> {
        let (client, backend, mut started) = (self.client, self.backend, Instant::now());
        let exposed = &backend.exposed;
        let permit =
            Arc::new(backend.try_acquire().ok_or(ForwardError::Busy(exposed.max_requests))?);
        if backend.record_demand() {
            Box::pin(backend.hold(&client.shared)).await?;
            // The start of a replica must not count as its latency.
            started = Instant::now();
        }
        let sticky_alloc =
            exposed.sticky.then(|| headers::sticky_alloc(&request.headers, backend)).flatten();
        let wanted_alloc = client.private.alloc(self.from, backend).or(sticky_alloc);
        let (has_body, length) = (!body.is_end_stream(), body.size_hint().exact());
        // What changes nothing, and has nothing to send again, may be sent twice.
        let repeatable = request.method.is_idempotent() && !has_body;
        // Calls of gRPC may wait for minutes on both sides, and bring time limits of their own.
        let limit = if self.is_grpc { Duration::MAX } else { exposed.timeout.as_duration() };
        if request.version != Version::HTTP_2 && has_body && length.is_none() {
            // Else the body of a GET would be lost.
            request.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let received = has_body.then(Arc::<AtomicU64>::default);
        let upload = received.clone().map(|received| RequestBody::new(body, received, self));
        let received = || received.as_ref().map_or(0, |bytes| bytes.load(Relaxed));
        let mut request = Box::new(Request::from_parts(request, upload.unwrap_or_default()));
        let upgrade =
            headers::has(request.headers(), &UPGRADE).then(|| hyper::upgrade::on(&mut *request));
        let expects = has_body && request.headers().contains_key(EXPECT);
        if expects {
            request.body_mut().wait_for_continue();
        }
        let is_long = has_body && length.is_none_or(|length| length > SMALL_BODY_BYTES);
        let mut reuse = match repeatable {
            _ if upgrade.is_some() || expects || is_long || self.is_personal(&request) => {
                ConnReuse::Dedicated
            }
            true => ConnReuse::Any,
            false => ConnReuse::Fresh,
        };
        let (mut next, mut same_replica) = (Some(request), None);
        let (mut failed, mut error) = (Vec::new(), ForwardError::NoReplica);
        let mut was_closed = false;
        while let Some(mut request) = next.take() {
            let began = client.shared.now();
            let context = PickContext {
                from: self.from,
                sticky_alloc: wanted_alloc,
                failed: &failed,
                now: began,
            };
            let Some(replica) = same_replica.take().or_else(|| backend.pick(context)) else {
                break;
            };
            self.replica = Some(replica.index);
            let has_copy = repeatable || (!has_body && request.version() == Version::HTTP_2);
            let copy = has_copy.then(|| clone_without_body(&request));
            if self.version == Version::HTTP_11 {
                interim::relay(&mut request, client.last_request.clone());
            }
            let checked = replica.check.begin();
            let replica_guard = ReplicaGuard::new(permit.clone(), replica.clone());
            let mut answer =
                std::pin::pin!(self.attempt(request, replica_guard, reuse, upgrade.clone()));
            let answer = loop {
                let before = received();
                match timeout(limit, &mut answer).await {
                    Ok(answer) => break answer,
                    // It is still being sent.
                    Err(_) if received() != before => {}
                    Err(_) => {
                        replica.record_failure(began, client.shared.now(), false);
                        return Err(ForwardError::Timeout(exposed.timeout));
                    }
                }
            };
            if let Some(max) = exposed.rules.max_body.filter(|max| received() > *max) {
                checked.discard();
                return Err(ForwardError::TooLarge(max));
            }
            let AttemptError { why, fault, unsent } = match answer {
                Ok(mut response) => {
                    if let Some(counted) = checked.finish(&response) {
                        response.body_mut().revoke_on_error(counted);
                    }
                    replica.record_success();
                    replica.statuses.add(response.status().as_u16());
                    backend.counts.record_latency(started.elapsed());
                    if exposed.sticky && sticky_alloc != Some(replica.alloc) {
                        headers::set_sticky_cookie(
                            response.headers_mut(),
                            backend,
                            replica.alloc,
                            self.secure,
                        );
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };
            let is_unprocessed = matches!(fault, FailureCause::Refused | FailureCause::Retired);
            let again = copy.filter(|_| repeatable || is_unprocessed);
            // A replica that refuses all calls has to be left out.
            let is_excused = !was_closed
                && (matches!(fault, FailureCause::ClosedIdle | FailureCause::Retired)
                    || (fault == FailureCause::Refused && again.is_some()));
            if fault == FailureCause::Client
                || (is_unprocessed && is_excused)
                || (fault == FailureCause::ClosedIdle && unsent.is_some())
            {
                checked.discard();
            }
            match fault {
                FailureCause::Client => return Err(ForwardError::ClientAborted(why)),
                _ if is_excused => {
                    was_closed = true;
                    (next, same_replica) = (unsent.or(again), Some(replica));
                    reuse = reuse.max(ConnReuse::New);
                }
                _ => {
                    replica.record_failure(
                        began,
                        client.shared.now(),
                        fault == FailureCause::Unreachable,
                    );
                    failed.push(replica.alloc);
                    if failed.len() < ATTEMPTS {
                        // What no replica has seen costs nothing.
                        next = unsent.or_else(|| again.filter(|_| backend.may_retry()));
                    }
                }
            }
            error = if is_unprocessed {
                ForwardError::Unprocessed(why)
            } else {
                ForwardError::Broken(why)
            };
        }
        Err(error)
    }

    /// Whether the replica may attribute the connection of a request to its client.
    fn is_personal(&self, request: &Request<RequestBody>) -> bool {
        self.backend.exposed.rules.proxy_protocol.is_some()
            || authenticates_connection(request.headers())
    }

    /// The client's private connection to a replica, if it has one that is still open.
    async fn private_conn(&self, replica: &Arc<Replica>) -> Option<Http1Conn> {
        let mut conn = self.client.private.take(self.from, replica)?;
        timeout(PRIVATE_READY_TIMEOUT, conn.ready()).await.ok()?.ok()?;
        Some(conn)
    }

    /// Sends a request to one replica.
    async fn attempt(
        &self,
        request: Box<Request<RequestBody>>,
        replica_guard: ReplicaGuard,
        reuse: ConnReuse,
        upgrade: Option<OnUpgrade>,
    ) -> Result<Response<ResponseBody>, AttemptError> {
        let replica = replica_guard.replica.clone();
        let thread = self.client.thread;
        let connector = Connector {
            backend: self.backend,
            timeout: self.client.shared.config.timeouts.connect,
            client: (SocketAddr::new(self.from, self.client.peer.port()), self.client.local),
        };
        if request.version() == Version::HTTP_2 {
            let opening = replica.http2_conn(thread, !self.is_personal(&request), &connector);
            let mut bundle = match Box::pin(opening).await {
                Ok(bundle) => bundle,
                Err(error) => return Err(AttemptError::connect(&error, request)),
            };
            let source = UpstreamConn::Http2 { _count: StreamGuard::new(&bundle.streams) };
            return match bundle.sender.try_send_request(*request).await {
                Ok(response) => {
                    Ok(response.map(|body| ResponseBody::proxied(body, replica_guard, source)))
                }
                Err(error) => {
                    let mut error = AttemptError::sent(error);
                    if error.unsent.is_some() {
                        error.fault = FailureCause::ClosedIdle;
                    }
                    // It counts as open until its earlier streams have ended.
                    if matches!(error.fault, FailureCause::ClosedIdle | FailureCause::Retired) {
                        replica.discard_http2_conn(thread, &bundle);
                    }
                    Err(error)
                }
            };
        }
        let private = self.private_conn(&replica).await;
        let is_private = private.is_some() || authenticates_connection(request.headers());
        let is_reused = private.is_some();
        let conn = match private {
            Some(conn) => Ok((conn, None)),
            None => replica.http1_conn(thread, reuse, &connector).await,
        };
        let (mut line, idle_since) = match conn {
            Ok(line) => line,
            Err(error) => return Err(AttemptError::connect(&error, request)),
        };
        let mut response = line.try_send_request(*request).await.map_err(|error| {
            let is_response = error.error().is_parse();
            let mut error = AttemptError::sent(error);
            if (is_reused || idle_since.is_some())
                && error.fault == FailureCause::Replica
                && !is_response
            {
                if let Some(since) = idle_since {
                    replica.record_idle_close(since.elapsed());
                }
                error.fault = FailureCause::ClosedIdle;
            }
            error
        })?;
        if headers::has_unknown_coding(response.headers()) {
            let why = format!("its {}", ForwardError::UnknownCoding);
            return Err(AttemptError { why, fault: FailureCause::Replica, unsent: None });
        }
        let is_delimited = [CONTENT_LENGTH, TRANSFER_ENCODING]
            .iter()
            .any(|name| headers::has(response.headers(), name));
        let switches = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        if switches && upgrade.is_none() {
            let why = "it switched protocols without being asked".to_owned();
            return Err(AttemptError { why, fault: FailureCause::Replica, unsent: None });
        }
        headers::rewrite_response(response.headers_mut(), switches);
        match upgrade.filter(|_| switches) {
            Some(client) => {
                let replica = hyper::upgrade::on(&mut response);
                let (parts, _) = response.into_parts();
                self.client.shared.tasks.spawn(async move {
                    if let (Ok(client), Ok(replica)) = tokio::join!(client, replica) {
                        tcp::relay(TokioIo::new(client), TokioIo::new(replica)).await;
                    }
                    drop((replica_guard, line));
                });
                Ok(Response::from_parts(parts, ResponseBody::text("")))
            }
            None => {
                let source = if !is_delimited && !response.body().is_end_stream() {
                    UpstreamConn::UntilClose { _conn: line }
                } else if is_private {
                    UpstreamConn::Private(line, self.client.private.clone(), self.from)
                } else if authenticates_connection(response.headers()) {
                    // The client's credential gets a new connection.
                    UpstreamConn::Http1(line, None)
                } else {
                    UpstreamConn::Http1(
                        line,
                        Some(thread).filter(|_| reuse != ConnReuse::Dedicated),
                    )
                };
                Ok(response.map(|body| ResponseBody::proxied(body, replica_guard, source)))
            }
        }
    }
}

/// The same request without a body.
fn clone_without_body(request: &Request<RequestBody>) -> Box<Request<RequestBody>> {
    let mut copy = Request::new(RequestBody::default());
    copy.method_mut().clone_from(request.method());
    copy.uri_mut().clone_from(request.uri());
    *copy.version_mut() = request.version();
    copy.headers_mut().clone_from(request.headers());
    Box::new(copy)
}
