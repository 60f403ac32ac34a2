//! Routes a request to its service. `rules` then applies the route's rules, if it has any, and
//! `forward` sends it to a replica.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use http::header::{
    CACHE_CONTROL, CONNECTION, HOST, LOCATION, SET_COOKIE, UPGRADE_INSECURE_REQUESTS,
};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, request};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::health;
use super::table::normalize_host;
use super::tls_marker::without_marker;
use crate::model::proxies::expose::{AuthTransport, Mode};
use crate::proxy::Shared;
use crate::proxy::counting::callers::CallerGuard;
use crate::proxy::error::{ForwardError, SafeToRetry, text_response};
use crate::proxy::forwarding::forward::Forwarding;
use crate::proxy::messages::bodies::ResponseBody;
use crate::proxy::messages::headers::{self, ClaimedTransport, ClientOrigin};
use crate::proxy::replicas::backend::Backend;
use crate::proxy::replicas::private_conns::PrivateConns;
use crate::proxy::streams::timeout_stream::LastRequest;

/// The path prefix of ACME HTTP-01 challenges.
const ACME_CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// How long a stopping proxy leaves a connection open. A busy client learns of the end from its next
/// response, and so sends no request just as the connection closes.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(200);
/// How long a stopping proxy waits for a connection's first request. Browsers open spare ones.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A client's connection.
#[derive(Debug)]
pub(crate) struct ClientConn {
    /// Unique in this process.
    pub(crate) id: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) thread: usize,
    /// Its two ends; with the PROXY protocol, those of the original connection.
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) last_request: Arc<LastRequest>,
    pub(crate) origin: ClientOrigin,
    /// The service port that it connected to; none: requests are routed by name.
    pub(crate) port: Option<u16>,
    /// Counts it once for each service that it has called, by the ID of that service's table.
    pub(crate) callers: Mutex<BTreeMap<usize, CallerGuard>>,
    pub(crate) private: Arc<PrivateConns>,
    /// Whether one of its requests has been sent towards a replica.
    pub(crate) has_forwarded: AtomicBool,
    /// Has a permit once a request was answered.
    pub(crate) answered: Notify,
}

impl ClientConn {
    /// Waits until a stopping proxy may shut this connection down. Its first request gets time to
    /// arrive, since clients don't retry that one.
    pub(crate) async fn wait_for_shutdown(&self) {
        // Its own token: polling one takes its lock, which all threads would share.
        self.shared.stop.child_token().cancelled_owned().await;
        let _ = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, self.answered.notified()).await;
        tokio::time::sleep(SHUTDOWN_DELAY).await;
    }
}

pub(crate) async fn handle_request(
    client: Arc<ClientConn>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, h2::Error> {
    let is_http1 = request.version() < Version::HTTP_2;
    let mut result = respond(client.clone(), request).await;
    client.answered.notify_one();
    // An upgrade continues on the same connection, and so does a login with NTLM.
    if is_http1
        && client.shared.tasks.is_draining()
        && let Ok(response) = &mut result
        && !matches!(response.status(), StatusCode::SWITCHING_PROTOCOLS | StatusCode::UNAUTHORIZED)
    {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    result
}

async fn respond(
    client: Arc<ClientConn>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, h2::Error> {
    let (mut request, body) = request.into_parts();
    let shared = &*client.shared;
    if client.port.is_none()
        && let Some(response) = own_response(shared, request.uri.path()).await
    {
        return Ok(response);
    }
    let forwarded = client
        .origin
        .trusted
        .then(|| headers::forwarded_client(&request.headers, &shared.config.trusted))
        .flatten();
    let from = forwarded.unwrap_or(client.peer.ip());
    let (backend, host) = match route(&client, &request) {
        Ok(routed) => routed,
        Err(error) => return Ok(error.respond(shared, None, from)),
    };
    let needs_tls = backend.exposed.auth_transport == Some(AuthTransport::Https);
    let unmarked = needs_tls.then(|| without_marker(&request.uri)).flatten();
    let is_marked = unmarked.map(|uri| request.uri = uri).is_some();
    let exposes_password = needs_tls && may_lack_tls(&client, &request, is_marked);
    let secure = headers::is_secure(&request.headers, &client.origin);
    if needs_tls && secure {
        shared.tls_markers.record_arrival(&request.uri, from);
    }
    let mut forwarding = Forwarding {
        client: &client,
        backend: &backend,
        host: host.to_str().unwrap_or_default(),
        from,
        secure,
        exposes_password,
        is_grpc: headers::is_grpc(&request),
        version: request.version,
        replica: None,
    };
    let is_http2 = request.version == Version::HTTP_2;
    headers::rewrite_request(&mut request, &host, &client.origin, forwarded);
    let response = if let Some(rules) = &backend.rules {
        // Boxed, so that routes without rules don't carry its state.
        Box::pin(rules.apply(forwarding, request, body)).await
    } else if let Some(redirect) = redirect(&forwarding, &request) {
        redirect
    } else {
        forwarding
            .send(request, body)
            .await
            .unwrap_or_else(|error| error.respond(shared, Some(&backend), from))
    };
    client.last_request.interim.close().await;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        client.last_request.clear();
    }
    if is_http2 && response.extensions().get::<SafeToRetry>().is_some() {
        // The client's library sends it again: only that still has the body.
        return Err(h2::Reason::REFUSED_STREAM.into());
    }
    Ok(response)
}

/// The response for a path that the proxy serves itself.
async fn own_response(shared: &Shared, path: &str) -> Option<Response<ResponseBody>> {
    match path.strip_prefix(ACME_CHALLENGE_PATH) {
        Some(token) => {
            Some(text_response(StatusCode::OK, shared.certificates.challenge_response(token)?))
        }
        None => health::respond(shared, path).await,
    }
}

/// The host that a request is for, as it was sent. HTTP/1.0 need not name one: then it is the
/// proxy's address.
fn host(request: &request::Parts, local: SocketAddr) -> Option<HeaderValue> {
    if let Some(authority) = request.uri.authority() {
        // As in the header, without a user.
        return authority.as_str().rsplit('@').next()?.parse().ok();
    }
    if request.version < Version::HTTP_11 && !request.headers.contains_key(HOST) {
        return local.to_string().parse().ok();
    }
    let mut hosts = request.headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(only), None) => Some(only.clone()),
        _ => None,
    }
}

fn route(
    client: &ClientConn,
    request: &request::Parts,
) -> Result<(Arc<Backend>, HeaderValue), ForwardError> {
    if request.method == Method::CONNECT {
        return Err(ForwardError::Connect);
    }
    if headers::has_unknown_coding(&request.headers) {
        return Err(ForwardError::UnknownCoding);
    }
    let host = host(request, client.local).ok_or(ForwardError::NoHost)?;
    let name = host.to_str().map_err(|_| ForwardError::NoHost)?;
    let path = request.uri.path();
    let table = client.shared.table.load();
    let found = match client.port {
        Some(port) => table.ports.get(&port),
        None => table
            .find(name, path)
            .filter(|backend| table.may_take_unrouted(&client.shared.services, name, backend)),
    };
    let backend = found.ok_or_else(|| ForwardError::Unknown(format!("{name}{path}")))?;
    if client.port.is_none() && table.evades_restriction(name, path, backend) {
        return Err(ForwardError::AmbiguousPath);
    }
    let callers = &backend.counts.callers;
    client
        .callers
        .lock()
        .entry(callers.id())
        .or_insert_with(|| callers.open((client.peer, client.local)));
    Ok((backend.clone(), host))
}

/// A redirect of what a balancer in front has decrypted would never end. So for a redirect that the
/// file does not ask for, headers count also without `--trusted-proxy`: a client that lies exposes
/// only its own request.
fn may_lack_tls(client: &ClientConn, request: &request::Parts, is_marked: bool) -> bool {
    let is_browser = request.headers.contains_key(UPGRADE_INSECURE_REQUESTS);
    match headers::claimed_transport(&request.headers) {
        ClaimedTransport::Plain => true,
        ClaimedTransport::Tls => false,
        // A PROXY header says that the client has connected to the port of HTTPS.
        ClaimedTransport::Unstated if !client.origin.trusted && client.local.port() == 443 => false,
        // Browsers keep the cookie that ends a loop. Anybody can send one a link with the marker.
        ClaimedTransport::Unstated if is_browser => true,
        // Without a port of its own, TLS ends in front of this proxy.
        ClaimedTransport::Unstated => {
            !is_marked && !client.origin.trusted && client.shared.config.https_port != 0
        }
    }
}

/// The response to a request that has to come with TLS, or under another name.
pub(super) fn redirect(
    forwarding: &Forwarding<'_>,
    request: &request::Parts,
) -> Option<Response<ResponseBody>> {
    let Forwarding { client, backend, host, from, secure, exposes_password, .. } = *forwarding;
    let exposed = &backend.exposed;
    if exposed.mode == Mode::Tls && secure {
        return Some(ForwardError::Misdirected.respond(&client.shared, Some(backend), from));
    }
    let needs_tls =
        !secure && (exposed.redirect_to_https || exposes_password || exposed.mode == Mode::Tls);
    let is_alias =
        exposed.rules.redirect_from.iter().any(|alias| alias.as_str() == normalize_host(host));
    if client.port.is_some() || !(needs_tls || is_alias) {
        return None;
    }
    let name = if is_alias { exposed.hosts.first()?.as_str().into() } else { normalize_host(host) };
    let port = match client.shared.config.https_port {
        _ if !needs_tls => host.rfind(':').map_or("", |colon| &host[colon..]).to_owned(),
        // Without a port of its own, TLS ends in front of this proxy.
        0 | 443 => String::new(),
        port => format!(":{port}"),
    };
    let scheme = if secure || needs_tls { "https" } else { "http" };
    let path = request.uri.path_and_query().map_or("/", |path| path.as_str());
    let safe = matches!(request.method, Method::GET | Method::HEAD);
    let status = if safe { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    let mut response = text_response(status, "");
    let mut to = format!("{scheme}://{name}{port}{path}");
    if needs_tls && exposes_password {
        // Behind a balancer, this leads to the same URL, which the browser has to ask for again.
        response.headers_mut().insert(SET_COOKIE, headers::TLS_COOKIE);
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if !request.headers.contains_key(UPGRADE_INSECURE_REQUESTS) {
            let shared = &client.shared;
            to += &shared.tls_markers.suffix(&request.uri, from, shared.started.elapsed());
        }
    }
    if let Ok(to) = HeaderValue::try_from(to) {
        response.headers_mut().insert(LOCATION, to);
    }
    Some(response)
}
