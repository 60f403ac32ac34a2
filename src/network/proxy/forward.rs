//! Routes a request to its service, forwards it to a replica, and returns the response.

use std::error::Error as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use http::header::{
    CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, LOCATION, RETRY_AFTER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderValue, Method, Request, Response, StatusCode, request};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::TrySendError;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

use super::Shared;
use super::backend::{Backend, BackendPermit, PickContext, ReplicaGuard};
use super::bodies::{RequestBody, RequestBodyError, ResponseBody, StreamGuard, UpstreamConn};
use super::headers::{self, ClientOrigin};
use super::replica::ConnReuse;
use super::tcp;
use super::timeout_stream::LastRequest;
use crate::env::root_source;
use crate::model::time::Millis;

/// Replicas that a request is tried on, at most.
const ATTEMPTS: usize = 4;
/// Size of a body that a host accepts even while the replica reads slowly.
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// The path prefix of ACME HTTP-01 challenges.
const ACME_CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// The proxy's health endpoint.
const HEALTH_PATH: &str = "/.well-known/orch-proxy";
const UNKNOWN_CODING: &str = "Transfer-Encoding must be chunked; use Content-Encoding to compress";

/// A client's connection.
#[derive(Debug)]
pub(super) struct ClientConn {
    pub(super) shared: Arc<Shared>,
    pub(super) thread: usize,
    pub(super) address: IpAddr,
    /// The proxy's end of it.
    pub(super) local: SocketAddr,
    pub(super) last_request: Arc<LastRequest>,
    pub(super) origin: ClientOrigin,
    /// The service port that it connected to; none: requests are routed by name.
    pub(super) port: Option<u16>,
}

/// Why a request gets no response from a replica.
#[derive(Debug)]
enum ForwardError {
    Connect,
    NoHost,
    UnknownCoding,
    Unknown(String),
    Busy(Arc<Backend>),
    NoReplica(Arc<Backend>),
    Broken(Arc<Backend>, String),
    Timeout(Arc<Backend>, Millis),
    /// The client's own fault.
    ClientAborted(Arc<Backend>, String),
}

impl ForwardError {
    fn response(self, client: &ClientConn) -> Response<ResponseBody> {
        let (status, text) = match &self {
            Self::Connect => {
                (StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported here".to_owned())
            }
            Self::NoHost => {
                (StatusCode::BAD_REQUEST, "the request needs one header Host".to_owned())
            }
            Self::UnknownCoding => (StatusCode::NOT_IMPLEMENTED, UNKNOWN_CODING.to_owned()),
            Self::Unknown(what) => {
                (StatusCode::NOT_FOUND, format!("no service is exposed as {what}"))
            }
            Self::Busy(backend) => {
                let (name, max) = (backend.name(), backend.exposed.max_requests);
                let text = format!("{name} has {max} requests at the moment, the limit");
                (StatusCode::SERVICE_UNAVAILABLE, text)
            }
            Self::NoReplica(backend) => {
                let text = format!("{} has no replica that is ready", backend.name());
                (StatusCode::SERVICE_UNAVAILABLE, text)
            }
            Self::Broken(backend, why) => {
                (StatusCode::BAD_GATEWAY, format!("{} did not answer: {why}", backend.name()))
            }
            Self::Timeout(backend, limit) => {
                let text = format!("{} did not answer within {limit}", backend.name());
                (StatusCode::GATEWAY_TIMEOUT, text)
            }
            Self::ClientAborted(_, why) => {
                (StatusCode::REQUEST_TIMEOUT, format!("the request did not come whole: {why}"))
            }
        };
        if let Self::Busy(of)
        | Self::NoReplica(of)
        | Self::Broken(of, _)
        | Self::Timeout(of, _)
        | Self::ClientAborted(of, _) = &self
        {
            of.counts.refused.add(status.as_u16());
        }
        client.shared.errors.record(client.shared.now(), client.address, status.as_u16(), &text);
        let mut response = text_response(status, format!("orch proxy: {text}\n"));
        if status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

fn text_response(status: StatusCode, text: impl Into<bytes::Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::text(text));
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    response
}

pub(super) async fn handle_request(
    client: Arc<ClientConn>,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    if request.version() < http::Version::HTTP_2 {
        client.last_request.record(!request.body().is_end_stream());
    }
    let response =
        route_request(&client, request).await.unwrap_or_else(|refused| refused.response(&client));
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        client.last_request.clear();
    }
    response
}

/// The host that a request is for, as it was sent. HTTP/1.0 need not name one: then it is the
/// proxy's address.
fn host(request: &request::Parts, local: SocketAddr) -> Option<HeaderValue> {
    if let Some(authority) = request.uri.authority() {
        // As in the header, without a user.
        let host = authority.as_str().rsplit('@').next()?;
        return HeaderValue::from_str(host).ok();
    }
    if request.version < http::Version::HTTP_11 && !request.headers.contains_key(HOST) {
        return SocketAddr::new(local.ip().to_canonical(), local.port()).to_string().parse().ok();
    }
    let mut hosts = request.headers.get_all(HOST).iter();
    hosts.next().filter(|_| hosts.next().is_none()).cloned()
}

async fn route_request(
    client: &Arc<ClientConn>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, ForwardError> {
    let (mut request, body) = request.into_parts();
    if request.method == Method::CONNECT {
        return Err(ForwardError::Connect);
    }
    if client.port.is_none() && request.uri.path() == HEALTH_PATH {
        return Ok(text_response(StatusCode::OK, "ready\n"));
    }
    if headers::has_unknown_coding(&request.headers) {
        return Err(ForwardError::UnknownCoding);
    }
    let host = host(&request, client.local).ok_or(ForwardError::NoHost)?;
    let name = host.to_str().map_err(|_| ForwardError::NoHost)?;
    let backend = {
        let path = request.uri.path();
        if client.port.is_none()
            && let Some(token) = path.strip_prefix(ACME_CHALLENGE_PATH)
            && let Some(answer) = client.shared.certificates.challenge_response(token)
        {
            return Ok(text_response(StatusCode::OK, answer));
        }
        let table = client.shared.table.load();
        let found = match client.port {
            Some(port) => table.ports.get(&port),
            None => table.find(name, path),
        };
        found.cloned().ok_or_else(|| ForwardError::Unknown(format!("{name}{path}")))?
    };
    let secure = headers::is_secure(&request.headers, &client.origin);
    if backend.exposed.redirect_to_https && !secure && client.port.is_none() {
        return Ok(redirect(client, &request, name));
    }
    let permit = backend.try_acquire().ok_or_else(|| ForwardError::Busy(backend.clone()))?;
    let before = backend.exposed.sticky.then(|| headers::sticky_alloc(&request.headers, &backend));
    let trusted = &client.shared.config.trusted;
    let forwarded = client
        .origin
        .trusted
        .then(|| headers::forwarded_client(&request.headers, trusted))
        .flatten();
    headers::rewrite_request(&mut request, &host, &client.origin, forwarded);
    let from = forwarded.unwrap_or(client.address);
    let began = Instant::now();
    let (permit, before) = (permit.into(), before.flatten());
    let sent = Forwarding { client, from, backend: &backend, permit, sticky_alloc: before, secure };
    let response = sent.send(request, body).await?;
    backend.counts.record_latency(began.elapsed());
    Ok(response)
}

/// Redirects to the same URL with HTTPS.
fn redirect(client: &ClientConn, request: &request::Parts, host: &str) -> Response<ResponseBody> {
    let name = super::table::normalize_host(host);
    let port = match client.shared.config.https_port {
        // Without a port of its own, TLS ends in front of this proxy.
        0 | 443 => String::new(),
        port => format!(":{port}"),
    };
    let path = request.uri.path_and_query().map_or("/", |path| path.as_str());
    let safe = matches!(request.method, Method::GET | Method::HEAD);
    let status = if safe { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    let mut response = text_response(status, "");
    if let Ok(to) = HeaderValue::try_from(format!("https://{name}{port}{path}")) {
        response.headers_mut().insert(LOCATION, to);
    }
    response
}

/// The cause of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailureCause {
    Client,
    Replica,
    /// The replica accepts no connection, or its host acknowledges nothing.
    Unreachable,
    /// The replica has closed a reused connection, which says nothing about its health.
    ClosedIdle,
}

/// Why one attempt has failed, with the request if it was not sent.
struct AttemptError {
    why: String,
    fault: FailureCause,
    unsent: Option<Box<Request<RequestBody>>>,
}

impl AttemptError {
    fn connect(error: &std::io::Error, request: Request<RequestBody>) -> Self {
        Self {
            why: error.to_string(),
            fault: FailureCause::Unreachable,
            unsent: Some(Box::new(request)),
        }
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
            _ => FailureCause::Replica,
        };
        Self { why: cause.to_string(), fault, unsent }
    }
}

/// A request that is being forwarded.
struct Forwarding<'a> {
    client: &'a Arc<ClientConn>,
    /// The original client's address.
    from: IpAddr,
    backend: &'a Arc<Backend>,
    permit: Arc<BackendPermit>,
    /// The allocation that served the client before.
    sticky_alloc: Option<u64>,
    /// Whether the client speaks TLS.
    secure: bool,
}

impl Forwarding<'_> {
    async fn send(
        self,
        mut request: request::Parts,
        body: Incoming,
    ) -> Result<Response<ResponseBody>, ForwardError> {
        let Self { client, backend, .. } = &self;
        // What changes nothing, and has nothing to send again, may be sent twice.
        let repeatable = request.method.is_idempotent() && body.is_end_stream();
        let progress = Arc::new(AtomicUsize::new(0));
        // Calls of gRPC may wait for minutes on both sides, and bring time limits of their own.
        let call = request.version == http::Version::HTTP_2;
        let limit =
            if call { Duration::MAX } else { Duration::from_millis(backend.exposed.timeout.0) };
        let length = request.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
        let length = length.and_then(|length| length.parse::<u64>().ok());
        if !call && !body.is_end_stream() && length.is_none() {
            // Else the body of a GET would be lost.
            request.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let is_short =
            body.is_end_stream() || length.is_some_and(|length| length <= SMALL_BODY_BYTES);
        let upload = RequestBody::new(body, progress.clone(), call);
        let mut request = Request::from_parts(request, upload);
        let upgrade = request.headers().contains_key(UPGRADE);
        let upgrade = upgrade.then(|| hyper::upgrade::on(&mut request));
        let expects = !request.body().is_end_stream() && request.headers().contains_key(EXPECT);
        if expects {
            RequestBody::wait_for_continue(&mut request);
        }
        let mut reuse = match repeatable {
            _ if upgrade.is_some() || expects || !is_short => ConnReuse::Dedicated,
            true => ConnReuse::Any,
            false => ConnReuse::Fresh,
        };
        let mut next = Some(Box::new(request));
        let mut failed: Vec<u64> = Vec::new();
        let mut why = String::new();
        let mut same_replica = None;
        while let Some(request) = next.take() {
            let began = client.shared.now();
            let context = PickContext {
                from: self.from,
                sticky_alloc: self.sticky_alloc,
                failed: &failed,
                now: began,
            };
            let Some(replica) = same_replica.take().or_else(|| backend.pick(context)) else {
                return Err(if failed.is_empty() {
                    ForwardError::NoReplica((*backend).clone())
                } else {
                    ForwardError::Broken((*backend).clone(), why)
                });
            };
            let again = repeatable.then(|| clone_without_body(&request));
            let replica_guard = ReplicaGuard::new(self.permit.clone(), replica.clone());
            let mut answer =
                std::pin::pin!(self.attempt(*request, replica_guard, reuse, upgrade.clone()));
            let answer = loop {
                let before = progress.load(Relaxed);
                match timeout(limit, &mut answer).await {
                    Ok(answer) => break answer,
                    // It is still being sent.
                    Err(_) if progress.load(Relaxed) != before => {}
                    Err(_) => {
                        replica.record_failure(began, client.shared.now(), false);
                        return Err(ForwardError::Timeout(
                            (*backend).clone(),
                            backend.exposed.timeout,
                        ));
                    }
                }
            };
            match answer {
                Ok(mut response) => {
                    replica.record_success();
                    replica.statuses.add(response.status().as_u16());
                    if backend.exposed.sticky && self.sticky_alloc != Some(replica.alloc) {
                        let headers = response.headers_mut();
                        headers::set_sticky_cookie(headers, backend, replica.alloc, self.secure);
                    }
                    return Ok(response);
                }
                Err(AttemptError { why, fault: FailureCause::Client, .. }) => {
                    return Err(ForwardError::ClientAborted((*backend).clone(), why));
                }
                Err(AttemptError { why: new, fault: FailureCause::ClosedIdle, unsent }) => {
                    (why, next) = (new, unsent.or(again));
                    (same_replica, reuse) = (Some(replica), ConnReuse::New);
                }
                Err(AttemptError { why: new, fault, unsent }) => {
                    replica.record_failure(
                        began,
                        client.shared.now(),
                        fault == FailureCause::Unreachable,
                    );
                    failed.push(replica.alloc);
                    why = new;
                    if failed.len() < ATTEMPTS {
                        // What no replica has seen costs nothing.
                        next = unsent.or_else(|| again.filter(|_| backend.may_retry()));
                    }
                }
            }
        }
        Err(ForwardError::Broken((*backend).clone(), why))
    }

    /// Sends a request to one replica.
    async fn attempt(
        &self,
        request: Request<RequestBody>,
        replica_guard: ReplicaGuard,
        reuse: ConnReuse,
        upgrade: Option<OnUpgrade>,
    ) -> Result<Response<ResponseBody>, AttemptError> {
        let replica = replica_guard.replica.clone();
        let thread = self.client.thread;
        if request.version() == http::Version::HTTP_2 {
            let mut bundle = match replica.http2_conn(thread).await {
                Ok(bundle) => bundle,
                Err(error) => return Err(AttemptError::connect(&error, request)),
            };
            let source = UpstreamConn::Http2 { _count: StreamGuard::new(&bundle.streams) };
            return match bundle.sender.try_send_request(request).await {
                Ok(response) => {
                    Ok(response.map(|body| ResponseBody::proxied(body, replica_guard, source)))
                }
                Err(error) => {
                    let mut error = AttemptError::sent(error);
                    if error.unsent.is_some() && reuse != ConnReuse::New {
                        error.fault = FailureCause::ClosedIdle;
                    }
                    Err(error)
                }
            };
        }
        let (mut line, idle_since) = match replica.http1_conn(thread, reuse).await {
            Ok(line) => line,
            Err(error) => return Err(AttemptError::connect(&error, request)),
        };
        let mut response = line.try_send_request(request).await.map_err(|error| {
            let is_response = error.error().is_parse();
            let mut error = AttemptError::sent(error);
            if let Some(since) = idle_since
                && error.fault == FailureCause::Replica
                && !is_response
            {
                replica.record_idle_close(since.elapsed());
                error.fault = FailureCause::ClosedIdle;
            }
            error
        })?;
        if headers::has_unknown_coding(response.headers()) {
            let why = format!("its {UNKNOWN_CODING}");
            return Err(AttemptError { why, fault: FailureCause::Replica, unsent: None });
        }
        let switches = response.status() == StatusCode::SWITCHING_PROTOCOLS;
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
                let source = UpstreamConn::Http1(
                    line,
                    Some(thread).filter(|_| reuse != ConnReuse::Dedicated),
                );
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
