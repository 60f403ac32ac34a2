//! The headers that a proxy changes: hop-by-hop headers, and those that identify the client to a
//! replica.

use std::net::{IpAddr, SocketAddr};

use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT, FORWARDED, HOST, SET_COOKIE, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Version, request, uri};

use crate::model::values::address::AddressRange;
use crate::proxy::replicas::backend::Backend;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
static CONNECTION_HEADERS: [HeaderName; 3] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];
/// The prefix of all such headers.
const FORWARDED_PREFIX: &str = "x-forwarded-";
/// The prefix of the cookies for sticky sessions.
const STICKY_COOKIE_PREFIX: &str = "orch-replica-";

/// Properties of a client's connection, for the `X-Forwarded-*` headers.
#[derive(Debug)]
pub(crate) struct ClientOrigin {
    /// The client's address.
    pub(crate) address: HeaderValue,
    /// The port that it connected to.
    pub(crate) port: HeaderValue,
    /// `http` or `https`.
    pub(crate) proto: HeaderValue,
    /// Whether it is a trusted proxy, whose headers identify the original client.
    pub(crate) trusted: bool,
}

/// Whether a header is present. For the usual number of them, this is faster than hashing its name.
pub(crate) fn has(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.keys().any(|other| other == name)
}

fn take(headers: &mut HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    if has(headers, name) { headers.remove(name) } else { None }
}

/// Removes the hop-by-hop headers.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if take(headers, &TRANSFER_ENCODING).is_some() {
        // It does not count beside chunks (RFC 9112, 6.3).
        headers.remove(CONTENT_LENGTH);
    }
    let named: Vec<HeaderName> = headers
        .iter()
        .filter(|(name, value)| *name == CONNECTION && *value != "keep-alive")
        .filter_map(|(_, value)| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .filter(|name| name != HOST)
        .collect();
    for name in named.iter().chain(&CONNECTION_HEADERS) {
        take(headers, name);
    }
}

/// Whether a body has a transfer coding other than chunks, which would be lost with its header.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    if !has(headers, &TRANSFER_ENCODING) {
        return false;
    }
    let mut codings =
        headers.get_all(TRANSFER_ENCODING).iter().filter(|coding| *coding != "identity");
    codings.next().is_some_and(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
        || codings.next().is_some()
}

/// The original client of a request from a trusted proxy: the last address in `X-Forwarded-For` that
/// is not trusted. Earlier ones are only what that client claims.
pub(crate) fn forwarded_client(headers: &HeaderMap, trusted: &[AddressRange]) -> Option<IpAddr> {
    let lines = headers.get_all(FORWARDED_FOR).iter();
    let entries = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let parse = |entry| {
        let text = str::from_utf8(entry).ok()?.trim();
        text.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip())).ok()
    };
    let mut client = None;
    for address in entries.rev().map_while(parse).map(|address| address.to_canonical()) {
        client = Some(address);
        if !trusted.iter().any(|range| range.contains(address)) {
            break;
        }
    }
    client
}

/// Whether replicas may take two header names for the same: CGI and its successors turn all
/// punctuation into `_`.
fn is_alias(name: &str, other: &str) -> bool {
    let plain = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    name.len() == other.len() && name.bytes().map(plain).eq(other.bytes().map(plain))
}

/// Removes a header, and those that replicas may take for it.
pub(crate) fn remove_with_aliases(headers: &mut HeaderMap, name: &HeaderName) {
    remove_if(headers, |other| is_alias(other, name.as_str()));
}

fn remove_if(headers: &mut HeaderMap, matches: impl Fn(&str) -> bool) {
    while let Some(name) = headers.keys().find(|name| matches(name.as_str())).cloned() {
        headers.remove(name);
    }
}

/// Whether replicas take a header for a proxy's statement about the client.
fn describes_client(name: &str) -> bool {
    name == "forwarded"
        || is_alias(name, "x-real-ip")
        || name.get(..FORWARDED_PREFIX.len()).is_some_and(|start| is_alias(start, FORWARDED_PREFIX))
}

/// What a request says about the client's connection to the first proxy on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimedTransport {
    Tls,
    Plain,
    /// It comes from the client itself, or through a balancer that does not say how it came.
    Unstated,
}

/// Set with a redirect to HTTPS. Clients return such a cookie only over TLS.
pub(crate) const TLS_COOKIE: HeaderValue =
    HeaderValue::from_static("orch-tls=1; Path=/; HttpOnly; SameSite=None; Secure");

pub(crate) fn claimed_transport(headers: &HeaderMap) -> ClaimedTransport {
    let first = |name: &HeaderName| headers.get(name)?.to_str().ok()?.split(',').next();
    let of_forwarded = || {
        let mut pairs = first(&FORWARDED)?.split(';').filter_map(|pair| pair.split_once('='));
        Some(pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case("proto"))?.1)
    };
    match first(&FORWARDED_PROTO).or_else(of_forwarded) {
        Some(proto) if proto.trim_matches([' ', '"']).eq_ignore_ascii_case("https") => {
            ClaimedTransport::Tls
        }
        Some(_) => ClaimedTransport::Plain,
        None if cookie(headers, "orch-tls").is_some() => ClaimedTransport::Tls,
        None => ClaimedTransport::Unstated,
    }
}

/// Whether the client uses TLS; the header counts only from a trusted proxy.
pub(crate) fn is_secure(headers: &HeaderMap, origin: &ClientOrigin) -> bool {
    let forwarded = origin.trusted.then(|| headers.get(FORWARDED_PROTO)).flatten();
    forwarded.unwrap_or(&origin.proto).as_bytes().eq_ignore_ascii_case(b"https")
}

/// Whether a client requests a protocol upgrade, for example to WebSocket.
pub(super) fn wants_upgrade(request: &request::Parts) -> bool {
    let has_token = |name, wanted: &str| {
        let values = request.headers.get_all(name).into_iter();
        let mut tokens = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
        tokens.any(|token| token.trim().eq_ignore_ascii_case(wanted))
    };
    request.version == Version::HTTP_11
        && has(&request.headers, &UPGRADE)
        && has_token(CONNECTION, "upgrade")
        // The requests within such a connection would pass no route and no rule.
        && !has_token(UPGRADE, "h2c")
}

/// Whether a request is a call of gRPC, which needs HTTP/2 all the way.
pub(crate) fn is_grpc(request: &request::Parts) -> bool {
    if request.version != Version::HTTP_2 {
        return false;
    }
    let kind = request.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    // Not gRPC-Web, which is made for HTTP/1.1.
    let rest = kind.and_then(|kind| kind.strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';' | b' ', ..]))
}

/// Whether a response has server-sent events.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
}

/// Rewrites a request's headers for the replica.
pub(crate) fn rewrite_request(
    request: &mut request::Parts,
    host: &HeaderValue,
    origin: &ClientOrigin,
    forwarded_client: Option<IpAddr>,
) {
    let upgrade = wants_upgrade(request);
    let grpc = is_grpc(request);
    let headers = &mut request.headers;
    let protocol = take(headers, &UPGRADE);
    remove_hop_by_hop(headers);
    if upgrade && let Some(protocol) = protocol {
        headers.insert(UPGRADE, protocol);
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
    // Only these clients can be sent `100 Continue`.
    if request.version != Version::HTTP_11 {
        take(headers, &EXPECT);
    }
    if take(headers, &TE).is_some() && grpc {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    headers.reserve(6);
    let mut address = origin.address.clone();
    if origin.trusted {
        // Some proxies add a line of their own.
        let forwarded = headers.get_all(FORWARDED_FOR).iter().chain([&origin.address]);
        let all = forwarded.map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b", "[..]);
        address = HeaderValue::from_bytes(&all).unwrap_or(address);
    } else {
        remove_if(headers, describes_client);
    }
    headers.insert(FORWARDED_FOR, address);
    // A cloud's balancer adds to `X-Forwarded-For`, but passes on a client's own `X-Real-IP`.
    if let Some(client) = forwarded_client.and_then(|client| client.to_string().parse().ok()) {
        headers.insert(REAL_IP, client);
    } else {
        headers.entry(REAL_IP).or_insert_with(|| origin.address.clone());
    }
    let stated_port = origin.trusted.then(|| original_port(headers, host)).flatten();
    headers.entry(FORWARDED_PROTO).or_insert_with(|| origin.proto.clone());
    headers
        .entry(FORWARDED_PORT)
        .or_insert_with(|| stated_port.unwrap_or_else(|| origin.port.clone()));
    headers.entry(FORWARDED_HOST).or_insert_with(|| host.clone());
    if request.version == Version::HTTP_2 && !grpc && has(headers, &COOKIE) {
        join_cookies(headers);
    }
    if !grpc {
        headers.insert(HOST, host.clone());
        // A replica gets the path alone.
        if request.uri.authority().is_some() || request.uri.scheme().is_some() {
            let path = request.uri.path_and_query().cloned();
            request.uri = path.unwrap_or_else(|| uri::PathAndQuery::from_static("/")).into();
        }
        request.version = Version::HTTP_11;
    }
}

/// The port that follows from the scheme and host that a proxy in front has stated.
fn original_port(headers: &HeaderMap, host: &HeaderValue) -> Option<HeaderValue> {
    // Each proxy of a chain may add a value.
    fn first(value: &HeaderValue) -> Option<&str> {
        Some(value.to_str().ok()?.split(',').next()?.trim())
    }
    let host = first(headers.get(FORWARDED_HOST).unwrap_or(host))?;
    let in_host = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let port = match headers.get(FORWARDED_PROTO).and_then(first) {
        None if has(headers, &FORWARDED_HOST) => in_host?,
        None => return None,
        Some(scheme) if scheme.eq_ignore_ascii_case("https") || scheme == "wss" => {
            in_host.unwrap_or(443)
        }
        Some(_) => in_host.unwrap_or(80),
    };
    Some(port.into())
}

/// HTTP/2 may send each cookie in a header of its own, HTTP/1.1 has one for all.
fn join_cookies(headers: &mut HeaderMap) {
    let parts: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if parts.len() > 1
        && let Ok(all) = HeaderValue::from_bytes(&parts.join(&b"; "[..]))
    {
        headers.insert(COOKIE, all);
    }
}

/// Rewrites a response's headers for the client.
pub(crate) fn rewrite_response(headers: &mut HeaderMap, upgrade: bool) {
    let lengths = headers.get_all(CONTENT_LENGTH).iter();
    if lengths.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).count() > 1 {
        // Clients may refuse a list. hyper then states the length that the body has.
        headers.remove(CONTENT_LENGTH);
    }
    let protocol = take(headers, &UPGRADE);
    remove_hop_by_hop(headers);
    if upgrade && let Some(protocol) = protocol {
        headers.insert(UPGRADE, protocol);
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// The name of a service's cookie for sticky sessions.
fn cookie_name(backend: &Backend) -> String {
    format!("{STICKY_COOKIE_PREFIX}{}-{}-{}", backend.project, backend.job, backend.port)
}

/// The allocation in the client's sticky cookie.
pub(crate) fn sticky_alloc(headers: &HeaderMap, backend: &Backend) -> Option<u64> {
    cookie(headers, &cookie_name(backend))?.parse().ok()
}

fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut cookies =
        cookies.flat_map(|value| value.split(';')).filter_map(|one| one.split_once('='));
    Some(cookies.find(|(key, _)| key.trim() == name)?.1.trim())
}

/// Sets the sticky cookie to the allocation that served the client.
pub(crate) fn set_sticky_cookie(
    headers: &mut HeaderMap,
    backend: &Backend,
    alloc: u64,
    secure: bool,
) {
    let secure = if secure { "; Secure" } else { "" };
    let name = cookie_name(backend);
    let cookie = format!("{name}={alloc}; Path=/; HttpOnly; SameSite=Lax{secure}");
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        headers.append(SET_COOKIE, cookie);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::Request;

    use super::*;
    use crate::model::proxies::expose::{ExposeSpec, Mode};

    fn origin(trusted: bool) -> ClientOrigin {
        let value = HeaderValue::from_static;
        let address = value("10.0.0.9");
        let port = value("443");
        let proto = value("https");
        ClientOrigin { address, port, proto, trusted }
    }

    fn passed(request: request::Builder, trusted: bool) -> request::Parts {
        let mut parts = request.body(()).unwrap().into_parts().0;
        rewrite_request(
            &mut parts,
            &HeaderValue::from_static("shop.example"),
            &origin(trusted),
            None,
        );
        parts
    }

    #[test]
    fn only_trusted_proxies_state_who_the_client_is() {
        let request = || {
            Request::get("/a?b=c")
                .header("x-forwarded-for", "6.6.6.6")
                .header("x-forwarded-for", "1.2.3.4")
                .header("x-forwarded-proto", "http")
                .header("x-forwarded-user", "root")
                .header("forwarded", "for=1.2.3.4")
        };
        let own = passed(request(), false).headers;
        assert_eq!(own["x-forwarded-for"], "10.0.0.9");
        assert_eq!(own["x-forwarded-proto"], "https");
        assert!(!own.contains_key("x-forwarded-user") && !own.contains_key("forwarded"));
        let forwarded = passed(request(), true).headers;
        assert_eq!(forwarded["x-forwarded-for"], "6.6.6.6, 1.2.3.4, 10.0.0.9");
        assert_eq!(
            (&forwarded["x-forwarded-proto"], &forwarded["x-forwarded-port"]),
            (&"http".parse().unwrap(), &"80".parse().unwrap())
        );
        assert_eq!(forwarded["x-forwarded-host"], "shop.example");
    }

    #[test]
    fn the_port_agrees_with_the_stated_scheme_and_host() {
        for (stated, port) in [
            (&[][..], "443"),
            (&[("proto", "http")], "80"),
            (&[("proto", "https, http")], "443"),
            (&[("proto", "http"), ("host", "[::1]")], "80"),
            (&[("proto", "https"), ("host", "a.example:8443, b:1")], "8443"),
            (&[("host", "a.example:8443")], "8443"),
            (&[("proto", "https"), ("port", "9")], "9"),
        ] {
            let request = stated.iter().fold(Request::get("/"), |request, (name, value)| {
                request.header(format!("x-forwarded-{name}"), *value)
            });
            assert_eq!(passed(request, true).headers["x-forwarded-port"], port, "{stated:?}");
        }
    }

    #[test]
    fn what_concerns_a_connection_stays_on_it() {
        let request = Request::get("http://shop.example/a?b=c")
            .header("connection", "close, X-Own, x-forwarded-for")
            .header("x-own", "1")
            .header("keep-alive", "timeout=5")
            .header("te", "trailers")
            .header("upgrade", "h2c")
            .header("transfer-encoding", "chunked");
        let parts = passed(request, false);
        assert_eq!(parts.uri, "/a?b=c");
        let names: Vec<_> = parts.headers.keys().map(HeaderName::as_str).collect();
        let wanted = [
            "x-forwarded-for",
            "x-real-ip",
            "x-forwarded-proto",
            "x-forwarded-port",
            "x-forwarded-host",
            "host",
        ];
        assert_eq!(names, wanted);
        let socket =
            Request::get("/ws").header("connection", "Upgrade").header("upgrade", "websocket");
        let parts = passed(socket, false);
        assert_eq!(parts.headers["upgrade"], "websocket");
        assert!(wants_upgrade(&parts));
    }

    #[test]
    fn cookies_of_http_2_become_one() {
        let request = Request::get("https://shop.example/").version(Version::HTTP_2);
        let parts = passed(request.header("cookie", "a=1").header("cookie", "b=2"), false);
        assert_eq!(parts.headers["cookie"], "a=1; b=2");
        assert_eq!(parts.version, Version::HTTP_11);
    }

    #[test]
    fn a_client_brings_back_where_it_was() {
        let backend = |job| {
            Arc::new(Backend::new(
                ("default", job, "http"),
                ExposeSpec::new(Mode::Http),
                Arc::default(),
            ))
        };
        let web = backend("web");
        let mut headers = HeaderMap::new();
        set_sticky_cookie(&mut headers, &web, 17, true);
        let cookie = headers["set-cookie"].to_str().unwrap();
        assert!(cookie.ends_with("; Secure"), "{cookie}");
        let back = format!("x=y; {}", cookie.split(';').next().unwrap());
        let headers = HeaderMap::from_iter([(COOKIE, HeaderValue::try_from(back).unwrap())]);
        assert_eq!(sticky_alloc(&headers, &web), Some(17));
        assert_eq!(sticky_alloc(&headers, &backend("web2")), None);
    }
}
