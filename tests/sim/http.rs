//! Requests to the API: each on a connection of its own, or with a token over TLS. Those connections
//! are kept, since a handshake takes as long as dozens of requests.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use orch::net::{Connection, SharedNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::access::ClusterCredentials;

/// A host's client of the API; clones share their connections.
#[derive(Clone)]
pub struct Client {
    net: SharedNet,
    access: Option<ClusterCredentials>,
    idle: Arc<Mutex<BTreeMap<SocketAddr, Connection>>>,
}

impl Client {
    /// Without `access`, for a cluster without certificates.
    pub fn new(net: SharedNet, access: Option<ClusterCredentials>) -> Self {
        Self { net, access, idle: Arc::default() }
    }

    /// A new connection.
    pub async fn connect(&self, addr: SocketAddr, limit: Duration) -> io::Result<Connection> {
        let stream = self.net.connect(addr.to_string(), limit).await?;
        let Some(access) = &self.access else { return Ok(stream) };
        let handshake = TlsConnector::from(access.tls.clone()).connect(addr.ip().into(), stream);
        Ok(Box::new(timeout(limit, handshake).await??))
    }

    /// The `Authorization` header line with its token, or with another secret.
    pub fn authorization(&self, secret: Option<&str>) -> String {
        let secret = secret.or(self.access.as_ref().map(|access| access.token.as_str()));
        let secret = secret.filter(|secret| !secret.is_empty());
        secret.map(|secret| format!("authorization: Bearer {secret}\r\n")).unwrap_or_default()
    }

    /// A connection that is still open, as far as can be seen.
    fn take_idle(&self, addr: SocketAddr) -> Option<Connection> {
        let mut stream = self.idle.lock().unwrap().remove(&addr)?;
        stream.read_u8().now_or_never().is_none().then_some(stream)
    }
}

/// A server's answer.
#[derive(Debug)]
pub struct HttpResponse {
    /// For example 200.
    pub status: u16,
    /// The index in the header `ETag`, if there is one.
    pub etag: Option<u64>,
    /// The header `Orch-Index`, if there is one.
    pub index: Option<u64>,
    pub body: Vec<u8>,
}

/// Why there is no answer.
#[derive(Debug)]
pub enum RequestError {
    /// There was no connection: nothing was done.
    NotSent,
    /// It may have been done.
    Unknown,
}

fn invalid() -> io::Error {
    ErrorKind::InvalidData.into()
}

/// The response, and whether it is complete according to its headers.
fn parse(bytes: &[u8]) -> io::Result<(HttpResponse, bool)> {
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n").ok_or_else(invalid)?;
    let head = std::str::from_utf8(&bytes[..end]).map_err(|_| invalid())?;
    let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).ok_or_else(invalid)?;
    let header = |wanted: &str| {
        let lines = head.lines().filter_map(|line| line.split_once(':'));
        let mut found = lines.filter(|(name, _)| name.eq_ignore_ascii_case(wanted));
        found.next().and_then(|(_, value)| value.trim().trim_matches('"').parse::<u64>().ok())
    };
    let length = header("content-length");
    let etag = header("etag");
    let index = header("orch-index");
    let body = bytes[end + 4..].to_vec();
    match length {
        Some(length) if (body.len() as u64) < length => Err(ErrorKind::UnexpectedEof.into()),
        _ => Ok((HttpResponse { status, etag, index, body }, length.is_some() || status == 204)),
    }
}

/// Sends a request to `addr`, and waits at most `limit` for the whole response.
pub async fn send(
    client: &Client,
    addr: SocketAddr,
    request: (&str, &str),
    body: &[u8],
    limit: Duration,
) -> Result<HttpResponse, RequestError> {
    send_with_key(None, client, addr, request, body, limit).await
}

/// Like [`send`], with an idempotency key: it is executed once, however often it is sent.
pub async fn send_with_key(
    key: Option<&str>,
    client: &Client,
    addr: SocketAddr,
    request: (&str, &str),
    body: &[u8],
    limit: Duration,
) -> Result<HttpResponse, RequestError> {
    let key = key.map(|key| format!("idempotency-key: {key}\r\n")).unwrap_or_default();
    exchange(None, &key, client, addr, request, body, limit).await
}

/// Like [`send`], with additional header lines, and optionally another secret than the client's.
pub async fn exchange(
    secret: Option<&str>,
    headers: &str,
    client: &Client,
    addr: SocketAddr,
    (method, path): (&str, &str),
    body: &[u8],
    limit: Duration,
) -> Result<HttpResponse, RequestError> {
    let mut stream = match client.take_idle(addr) {
        Some(stream) => stream,
        None => client.connect(addr, limit).await.map_err(|_| RequestError::NotSent)?,
    };
    let keeps = client.access.is_some();
    // In HTTP/1.0 a body has a length, or ends with its connection.
    let (version, connection) = if keeps { ("1.0", "keep-alive") } else { ("1.1", "close") };
    let length = body.len();
    let token = client.authorization(secret);
    let json =
        if headers.contains("content-type") { "" } else { "content-type: application/json\r\n" };
    let mut message = format!(
        "{method} {path} HTTP/{version}\r\nhost: {addr}\r\nconnection: {connection}\r\n{headers}\
         {token}{json}content-length: {length}\r\n\r\n"
    )
    .into_bytes();
    message.extend_from_slice(body);
    let talk = async {
        stream.write_all(&message).await?;
        stream.flush().await?;
        let mut bytes = Vec::with_capacity(4096);
        while stream.read_buf(&mut bytes).await? > 0 {
            if let Ok((answer, true)) = parse(&bytes)
                && keeps
            {
                client.idle.lock().unwrap().insert(addr, stream);
                return Ok(answer);
            }
        }
        parse(&bytes).map(|(answer, _)| answer)
    };
    match timeout(limit, talk).await {
        Ok(Ok(answer)) => Ok(answer),
        _ => Err(RequestError::Unknown),
    }
}
