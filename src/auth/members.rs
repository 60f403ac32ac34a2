//! Connections between members: mutual TLS 1.3 on both sides.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, Error as TlsError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::credentials::{Credentials, Shown};
use super::identity::{Identity, validity};
use super::sniff::sniff;
use crate::limits::{HANDSHAKE_WAIT_MS, HANDSHAKES_MAX};
use crate::model::access::{MemberId, MemberRole};
use crate::model::time::Timestamp;
use crate::net::{Connection, Listener, Net, SharedNet, silence};

/// Delay after an error of the listener, such as too many open files.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Connects to servers of the cluster, and only to those.
#[derive(Debug, Clone)]
pub struct MemberNet {
    net: SharedNet,
    credentials: Credentials,
    /// Also connect to servers that still run with `--insecure`.
    also_clear: bool,
}

impl MemberNet {
    /// Encrypts the connections of `net`.
    pub fn shared(net: SharedNet, credentials: Credentials, also_clear: bool) -> SharedNet {
        Arc::new(Self { net, credentials, also_clear })
    }
}

impl Net for MemberNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Listener>> {
        self.net.listen(addr)
    }

    fn connect(
        &self,
        addr: String,
        within: Duration,
    ) -> BoxFuture<'static, io::Result<Connection>> {
        let this = self.clone();
        Box::pin(async move {
            let end = Instant::now() + within;
            let stream = this.net.connect(addr.clone(), within).await?;
            let connector = TlsConnector::from(this.credentials.client());
            let connecting = connector.connect(server_name()?, stream);
            match timeout_at(end, connecting).await {
                Ok(Ok(stream)) => {
                    let stream: Connection = Box::new(stream);
                    Ok(stream)
                }
                Ok(Err(error)) if this.also_clear && speaks_no_tls(&error) => {
                    this.net.connect(addr, end - Instant::now()).await
                }
                Ok(Err(error)) => Err(explained(error)),
                Err(_) => Err(silence(within)),
            }
        })
    }
}

pub(super) fn server_name() -> io::Result<ServerName<'static>> {
    ServerName::try_from(Identity::role_name(MemberRole::Server)).map_err(io::Error::other)
}

fn tls_error(error: &io::Error) -> Option<&TlsError> {
    error.get_ref().and_then(|error| error.downcast_ref())
}

/// Whether the other side answered a TLS handshake as one does that speaks clear text.
fn speaks_no_tls(error: &io::Error) -> bool {
    match tls_error(error) {
        Some(error) => matches!(error, TlsError::InvalidMessage(_)),
        None => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe
        ),
    }
}

/// The error of a failed handshake, with what to do.
pub(super) fn explained(error: io::Error) -> io::Error {
    let why = match tls_error(&error) {
        Some(TlsError::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        )) => format!("{error}; if this host's clock is wrong, set it"),
        Some(TlsError::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "the server belongs to another cluster: its certificate has another authority"
                .to_owned()
        }
        Some(TlsError::General(why)) => why.clone(),
        _ if speaks_no_tls(&error) => {
            "no TLS at this address; is it the gRPC port of a server without --insecure?".to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), why)
}

/// Who is at the other end of a connection to this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The address.
    pub from: SocketAddr,
    /// The certificate; none without TLS.
    pub shown: Option<Shown>,
}

impl Caller {
    /// The member, if its certificate is accepted.
    pub fn identity(&self) -> Option<&Identity> {
        match &self.shown {
            Some(Shown::Member(identity)) => Some(identity),
            _ => None,
        }
    }
}

/// The open connections of members, to end those whose certificate is revoked.
#[derive(Debug, Clone, Default)]
pub struct Connections(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    last: u64,
    open: BTreeMap<u64, Open>,
    /// The admission and the end of each member's newest certificate.
    expiries: BTreeMap<MemberId, (u64, Timestamp)>,
}

#[derive(Debug)]
struct Open {
    identity: Identity,
    shown: Vec<CertificateDer<'static>>,
    over: CancellationToken,
}

impl Connections {
    /// Ends the connections of the members that `refused` names, and of those whose certificate
    /// `credentials` would not accept any more.
    pub fn end(&self, credentials: &Credentials, refused: impl Fn(&Identity) -> bool) {
        let table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for Open { identity, shown, over } in table.open.values() {
            let accepted = || matches!(credentials.judge(Some(shown)), Shown::Member(_));
            if refused(identity) || !accepted() {
                over.cancel();
            }
        }
    }

    /// Notes a certificate that a member has shown, or was given.
    pub fn note(&self, identity: &Identity, chain: &[CertificateDer<'_>]) {
        let Some((_, ends)) = chain.first().and_then(validity) else { return };
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = table.expiries.entry(identity.member.clone()).or_default();
        *newest = (identity.issue, ends).max(*newest);
    }

    /// When the newest certificate of each member expires, also of those that are not connected any
    /// more.
    pub fn expiries(&self) -> Vec<(Identity, Timestamp)> {
        let table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let all = table.expiries.clone().into_iter();
        all.map(|(member, (issue, ends))| (Identity { member, issue }, ends)).collect()
    }

    fn add(&self, identity: Identity, shown: Vec<CertificateDer<'static>>) -> Slot {
        self.note(&identity, &shown);
        let over = CancellationToken::new();
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.last += 1;
        let number = table.last;
        table.open.insert(number, Open { identity, shown, over: over.clone() });
        Slot { number, connections: self.clone(), over: Box::pin(over.cancelled_owned()) }
    }
}

/// A row of [`Connections`], removed when dropped.
#[derive(Debug)]
struct Slot {
    number: u64,
    connections: Connections,
    over: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.connections.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.open.remove(&self.number);
    }
}

/// Incoming connections for a gRPC server, after their handshakes. An error does not end the
/// listener. Clear text is accepted too, since `gate` answers it with what is wrong.
pub fn incoming(
    listener: Listener,
    credentials: Credentials,
    connections: Connections,
) -> impl Stream<Item = io::Result<Served>> {
    let (ready, queue) = mpsc::channel(HANDSHAKES_MAX);
    tokio::spawn(accept(listener, credentials, connections, ready));
    futures::stream::unfold(queue, |mut queue| async {
        queue.recv().await.map(|served| (Ok(served), queue))
    })
}

async fn accept(
    mut listener: Listener,
    credentials: Credentials,
    connections: Connections,
    ready: mpsc::Sender<Served>,
) {
    let room = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = ready.closed() => return,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "can't accept a connection");
                tokio::time::sleep(ACCEPT_AGAIN).await;
                continue;
            }
        };
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        let (credentials, connections, ready) =
            (credentials.clone(), connections.clone(), ready.clone());
        tokio::spawn(async move {
            let limit = Duration::from_millis(HANDSHAKE_WAIT_MS);
            let served = timeout(limit, handshake(stream, from, &credentials, &connections)).await;
            drop(permit);
            match served {
                Ok(Ok(served)) => {
                    let _ = ready.send(served).await;
                }
                Ok(Err(error)) => tracing::debug!(%from, %error, "TLS handshake failed"),
                Err(_) => tracing::debug!(%from, "TLS handshake timed out"),
            }
        });
    }
}

async fn handshake(
    stream: Connection,
    from: SocketAddr,
    credentials: &Credentials,
    connections: &Connections,
) -> io::Result<Served> {
    let (tls, stream) = sniff(stream).await?;
    if !tls {
        let caller = Caller { from, shown: None };
        return Ok(Served { stream: Box::new(stream), caller, slot: None });
    }
    let stream = TlsAcceptor::from(credentials.server()).accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let shown = credentials.judge(Some(&chain));
    let slot = match &shown {
        Shown::Member(identity) => Some(connections.add(identity.clone(), chain)),
        Shown::Nothing | Shown::Refused(_) => None,
    };
    let caller = Caller { from, shown: Some(shown) };
    Ok(Served { stream: Box::new(stream), caller, slot })
}

/// A connection to a gRPC server, whose requests carry its [`Caller`].
#[derive(Debug)]
pub struct Served {
    stream: Connection,
    caller: Caller,
    slot: Option<Slot>,
}

impl Connected for Served {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Served {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(slot) = &mut self.slot
            && slot.over.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Served {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
