//! Sends the audit log on to syslog and to a webhook: in order, and each row at least once.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use crate::audit_log::{FILES, Tail};
use crate::auth::client;
use crate::config::AuditExport;
use crate::net::Connection;
use crate::view::audit::AuditRow;

/// Interval at which the files are checked for new rows.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Longest pause between two attempts. Internal.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Timeout of an attempt.
const LIMIT: Duration = Duration::from_secs(30);
/// How long a receiver of syslog may take to close its end.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// Bytes of a datagram.
const DATAGRAM_BYTES: usize = 60_000;
/// The facility "log audit" times 8, and the severities of accepted and of refused requests.
const FACILITY: u8 = 13 * 8;
const INFO: u8 = 6;
const WARNING: u8 = 4;

enum Receiver {
    Syslog(Url, Arc<ClientConfig>),
    Webhook(Url, reqwest::Client, Option<String>),
}

/// Starts to send what the settings ask for, until `stop`.
pub(super) fn start(
    config: &AuditExport,
    data_dir: &Path,
    stop: &CancellationToken,
) -> io::Result<()> {
    let tls = || client::config(config.authorities.as_ref()).map_err(io::Error::other);
    let mut receivers = Vec::new();
    if let Some(url) = &config.syslog {
        let mut tls = tls()?;
        tls.alpn_protocols.clear();
        receivers.push(("syslog", Receiver::Syslog(url.clone(), Arc::new(tls))));
    }
    if let Some(url) = &config.webhook {
        let http = reqwest::Client::builder().redirect(Policy::none()).no_proxy();
        let http = http.tls_backend_preconfigured(tls()?).build().map_err(io::Error::other)?;
        receivers.push(("webhook", Receiver::Webhook(url.clone(), http, config.token.clone())));
    }
    for (name, receiver) in receivers {
        let tail = Tail::open(data_dir.join(FILES), data_dir.join(format!("{FILES}.{name}")));
        tokio::spawn(stop.clone().run_until_cancelled_owned(forward(name, receiver, tail)));
    }
    Ok(())
}

async fn forward(name: &str, receiver: Receiver, mut tail: Tail) {
    let mut pause = None;
    loop {
        let mut ahead = tail.clone();
        let round = async {
            let read = move || ahead.read().map(|rows| (rows, ahead));
            let (rows, ahead) = tokio::task::spawn_blocking(read).await??;
            if !rows.is_empty() {
                tokio::time::timeout(LIMIT, receiver.send(&rows)).await??;
                let done = ahead.clone();
                tokio::task::spawn_blocking(move || done.delivered()).await??;
            }
            io::Result::Ok(ahead)
        };
        match round.await {
            Ok(ahead) => {
                tail = ahead;
                if pause.take().is_some() {
                    tracing::info!("the audit log reaches its {name} again");
                }
            }
            Err(error) => {
                if pause.is_none() {
                    tracing::warn!("can't send the audit log to its {name}: {error}; retrying");
                }
                pause = Some(pause.map_or(LOOK_AGAIN, |pause| PAUSE_MAX.min(2 * pause)));
            }
        }
        tokio::time::sleep(pause.unwrap_or(LOOK_AGAIN)).await;
    }
}

/// A row as a message of RFC 5424.
fn message(line: &str) -> String {
    let row: AuditRow = serde_json::from_str(line).unwrap_or_default();
    let severity = if row.status.is_some_and(|status| status >= 400) { WARNING } else { INFO };
    format!("<{}>1 {} {} orch - audit - {line}", FACILITY + severity, row.at, row.server)
}

fn datagram(message: &str) -> &[u8] {
    &message.as_bytes()[..message.floor_char_boundary(DATAGRAM_BYTES)]
}

impl Receiver {
    async fn send(&self, rows: &[String]) -> io::Result<()> {
        match self {
            Self::Syslog(url, tls) => syslog(url, tls, rows.iter().map(|row| message(row))).await,
            Self::Webhook(url, http, token) => {
                let mut request =
                    http.post(url.clone()).header(CONTENT_TYPE, "application/x-ndjson");
                if let Some(token) = token {
                    request = request.bearer_auth(token);
                }
                // The URL may have a secret.
                let answer = request.body(rows.join("\n") + "\n").send().await;
                let answer =
                    answer.map_err(|error| io::Error::other(cause(&error.without_url())))?;
                match answer.status() {
                    status if status.is_success() => Ok(()),
                    status => Err(io::Error::other(format!("it answered {status}"))),
                }
            }
        }
    }
}

fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

async fn syslog(
    url: &Url,
    tls: &Arc<ClientConfig>,
    messages: impl Iterator<Item = String>,
) -> io::Result<()> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let address = (host, url.port().unwrap_or(if url.scheme() == "tls" { 6514 } else { 514 }));
    let mut stream: Connection = match url.scheme() {
        "unix" => {
            let socket = UnixDatagram::unbound()?;
            for message in messages {
                socket.send_to(datagram(&message), url.path()).await?;
            }
            return Ok(());
        }
        "udp" => {
            let to = lookup_host(address).await?.next().ok_or(io::ErrorKind::NotFound)?;
            let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
            for message in messages {
                socket.send_to(datagram(&message), to).await?;
            }
            return Ok(());
        }
        "tls" => {
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let stream = TcpStream::connect(address).await?;
            Box::new(TlsConnector::from(tls.clone()).connect(name, stream).await?)
        }
        _ => Box::new(TcpStream::connect(address).await?),
    };
    // Each with its length before it (RFC 6587).
    let frames: String = messages.map(|message| format!("{} {message}", message.len())).collect();
    stream.write_all(frames.as_bytes()).await?;
    // syslog acknowledges nothing; a receiver that closes its end in turn has read everything.
    stream.shutdown().await?;
    match tokio::time::timeout(CLOSE_LIMIT, copy(&mut stream, &mut sink())).await {
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => Err(error),
        _ => Ok(()),
    }
}
