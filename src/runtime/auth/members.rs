//! Connections between members: mutual TLS 1.3 on both sides.
//!
//! Every client may finish its handshake, and its certificate is checked right after it. So a
//! refused member gets the reason, which a TLS alert can't carry.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, Error as TlsError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::credentials::{Credentials, PresentedCertificate};
use super::founding::exchange::{self, FoundingResponder};
use super::identity::{MemberIdentity, format_time, validity};
use super::sniff::sniff;
use crate::limits::{HANDSHAKE_TIMEOUT_MS, HANDSHAKES_MAX};
use crate::model::access::{MemberId, MemberRole};
use crate::model::time::Timestamp;
use crate::net::{Connection, Listener, Net, SharedNet, timeout_error};

/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Connects to servers of the cluster, and only to those.
#[derive(Debug, Clone)]
pub struct MemberNet {
    net: SharedNet,
    credentials: Credentials,
    /// Also connect to servers that still run with `--insecure`.
    allow_plaintext: bool,
    /// Also connect with an expired certificate.
    allow_expired: bool,
}

impl MemberNet {
    /// Encrypts the connections of `net`.
    pub fn shared(net: SharedNet, credentials: Credentials, also_clear: bool) -> SharedNet {
        Arc::new(Self { net, credentials, allow_plaintext: also_clear, allow_expired: true })
    }

    /// Like [`Self::shared`], but opens no connection while the certificate has expired: a server
    /// would refuse all calls on it, even after the renewal.
    pub fn while_valid(net: SharedNet, credentials: Credentials) -> SharedNet {
        Arc::new(Self { net, credentials, allow_plaintext: false, allow_expired: false })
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
            if !this.allow_expired && this.credentials.has_expired() {
                let ended = format_time(this.credentials.validity().1);
                return Err(io::Error::other(format!(
                    "this host's certificate expired at {ended} by its clock; waiting for a new one"
                )));
            }
            let end = Instant::now() + within;
            let stream = this.net.connect(addr.clone(), within).await?;
            let connector = TlsConnector::from(this.credentials.client());
            let connecting = connector.connect(server_name()?, stream);
            match timeout_at(end, connecting).await {
                Ok(Ok(stream)) => {
                    if let Some([server, ..]) = stream.get_ref().1.peer_certificates() {
                        this.credentials.check_server(server).map_err(io::Error::other)?;
                    }
                    let stream: Connection = Box::new(stream);
                    Ok(stream)
                }
                Ok(Err(error)) if this.allow_plaintext && speaks_no_tls(&error) => {
                    this.net.connect(addr, end - Instant::now()).await
                }
                Ok(Err(error)) => Err(with_remedy(error)),
                Err(_) => Err(timeout_error(within)),
            }
        })
    }
}

pub(super) fn server_name() -> io::Result<ServerName<'static>> {
    ServerName::try_from(MemberIdentity::role_name(MemberRole::Server)).map_err(io::Error::other)
}

fn tls_error(error: &io::Error) -> Option<&TlsError> {
    error.get_ref().and_then(|error| error.downcast_ref())
}

/// Whether the peer answered a TLS handshake like a server without TLS.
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

/// Adds the remedy to the error of a failed handshake.
pub(super) fn with_remedy(error: io::Error) -> io::Error {
    let why = match tls_error(&error) {
        Some(TlsError::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        )) => format!("{error}; if this host's clock is wrong, set it"),
        Some(TlsError::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            return io::Error::new(error.kind(), crate::net::OtherClusterError);
        }
        Some(TlsError::AlertReceived(rustls::AlertDescription::AccessDenied)) => {
            let why = "the server is still waiting for its cluster; see its log";
            return io::Error::new(io::ErrorKind::ResourceBusy, why);
        }
        Some(TlsError::General(why)) => why.clone(),
        _ if speaks_no_tls(&error) => {
            "no TLS at this address; is it the gRPC port of a server without --insecure?".to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), why)
}

/// The peer of a connection to this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcCaller {
    pub from: SocketAddr,
    /// The certificate; none without TLS.
    pub certificate: Option<PresentedCertificate>,
}

impl GrpcCaller {
    /// The member, if its certificate is accepted.
    pub fn identity(&self) -> Option<&MemberIdentity> {
        match &self.certificate {
            Some(PresentedCertificate::Member(identity)) => Some(identity),
            _ => None,
        }
    }
}

/// The open connections of members, to end those whose certificate is revoked.
#[derive(Debug, Clone, Default)]
pub struct MemberConnections(Arc<Mutex<ConnectionTable>>);

#[derive(Debug, Default)]
struct ConnectionTable {
    last: u64,
    open: BTreeMap<u64, OpenConnection>,
    /// The admission number and the expiry of each member's newest certificate.
    expiries: BTreeMap<MemberId, (u64, Timestamp)>,
}

#[derive(Debug)]
struct OpenConnection {
    identity: MemberIdentity,
    chain: Vec<CertificateDer<'static>>,
    closed: CancellationToken,
}

impl MemberConnections {
    /// Ends the connections of the members that `refused` names, and of those whose certificate
    /// `credentials` would not accept any more.
    pub fn end(&self, credentials: &Credentials, refused: impl Fn(&MemberIdentity) -> bool) {
        let table = self.0.lock();
        for OpenConnection { identity, chain: shown, closed: over } in table.open.values() {
            let accepted =
                || matches!(credentials.verify_peer(Some(shown)), PresentedCertificate::Member(_));
            if refused(identity) || !accepted() {
                over.cancel();
            }
        }
    }

    /// Records a certificate that a member has presented, or was issued.
    pub fn record_certificate(&self, identity: &MemberIdentity, chain: &[CertificateDer<'_>]) {
        let Some((_, ends)) = chain.first().and_then(validity) else { return };
        let mut table = self.0.lock();
        let newest = table.expiries.entry(identity.member.clone()).or_default();
        *newest = (identity.issue, ends).max(*newest);
    }

    /// When the newest certificate of each member expires, also of those that are not connected any
    /// more.
    pub fn expiries(&self) -> Vec<(MemberIdentity, Timestamp)> {
        let table = self.0.lock();
        let all = table.expiries.clone().into_iter();
        all.map(|(member, (issue, ends))| (MemberIdentity { member, issue }, ends)).collect()
    }

    /// Drops the expiries of members that are not connected, unless `keep` names them.
    pub fn retain_expiries(&self, keep: impl Fn(&MemberId) -> bool) {
        let mut table = self.0.lock();
        let ConnectionTable { open, expiries, .. } = &mut *table;
        let connected: BTreeSet<_> = open.values().map(|one| &one.identity.member).collect();
        expiries.retain(|member, _| connected.contains(member) || keep(member));
    }

    fn add(
        &self,
        identity: MemberIdentity,
        shown: Vec<CertificateDer<'static>>,
    ) -> ConnectionGuard {
        self.record_certificate(&identity, &shown);
        let over = CancellationToken::new();
        let mut table = self.0.lock();
        table.last += 1;
        let number = table.last;
        table.open.insert(number, OpenConnection { identity, chain: shown, closed: over.clone() });
        ConnectionGuard {
            number,
            connections: self.clone(),
            closed: Box::pin(over.cancelled_owned()),
        }
    }
}

/// An entry of [`MemberConnections`], removed when dropped.
#[derive(Debug)]
struct ConnectionGuard {
    number: u64,
    connections: MemberConnections,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut table = self.connections.0.lock();
        table.open.remove(&self.number);
    }
}

/// Incoming connections for a gRPC server, after their handshakes. An error does not end the
/// listener. Clear text is accepted too, since `gate` answers it with an explanation.
pub fn incoming(
    listener: Listener,
    credentials: Credentials,
    connections: MemberConnections,
    founding: Option<FoundingResponder>,
) -> impl Stream<Item = io::Result<MemberStream>> {
    let (ready, queue) = mpsc::channel(HANDSHAKES_MAX);
    tokio::spawn(accept(listener, credentials, connections, founding, ready));
    futures::stream::unfold(queue, |mut queue| async {
        queue.recv().await.map(|served| (Ok(served), queue))
    })
}

async fn accept(
    mut listener: Listener,
    credentials: Credentials,
    connections: MemberConnections,
    founding: Option<FoundingResponder>,
    ready: mpsc::Sender<MemberStream>,
) {
    let handshake_permits = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = ready.closed() => return,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "can't accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Ok(permit) = handshake_permits.clone().acquire_owned().await else { return };
        let credentials = credentials.clone();
        let connections = connections.clone();
        let ready = ready.clone();
        let founding = founding.clone();
        tokio::spawn(async move {
            let limit = Duration::from_millis(HANDSHAKE_TIMEOUT_MS);
            let served = handshake(stream, from, &credentials, &connections, founding);
            let served = timeout(limit, served).await;
            drop(permit);
            match served {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(served))) => {
                    let _ = ready.send(served).await;
                }
                Ok(Err(error)) => tracing::debug!(%from, %error, "TLS handshake failed"),
                Err(_) => tracing::debug!(%from, "TLS handshake timed out"),
            }
        });
    }
}

/// None if the connection was an exchange of `founding`.
async fn handshake(
    stream: Connection,
    from: SocketAddr,
    credentials: &Credentials,
    connections: &MemberConnections,
    founding: Option<FoundingResponder>,
) -> io::Result<Option<MemberStream>> {
    let (tls, stream) = sniff(stream).await?;
    if !tls {
        let caller = GrpcCaller { from, certificate: None };
        return Ok(Some(MemberStream { stream: Box::new(stream), caller, guard: None }));
    }
    let stream = TlsAcceptor::from(credentials.server()).accept(stream).await?;
    if stream.get_ref().1.server_name() == Some(exchange::SERVER_NAME) {
        if let Some(responder) = founding {
            responder.respond(stream, from).await?;
        }
        return Ok(None);
    }
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let shown = credentials.verify_peer(Some(&chain));
    let slot = match &shown {
        PresentedCertificate::Member(identity) => Some(connections.add(identity.clone(), chain)),
        PresentedCertificate::Nothing
        | PresentedCertificate::Expired(_)
        | PresentedCertificate::Refused(_) => None,
    };
    let caller = GrpcCaller { from, certificate: Some(shown) };
    Ok(Some(MemberStream { stream: Box::new(stream), caller, guard: slot }))
}

/// A connection to a gRPC server, whose requests carry its [`GrpcCaller`].
#[derive(Debug)]
pub struct MemberStream {
    stream: Connection,
    caller: GrpcCaller,
    guard: Option<ConnectionGuard>,
}

impl Connected for MemberStream {
    type ConnectInfo = GrpcCaller;

    fn connect_info(&self) -> GrpcCaller {
        self.caller.clone()
    }
}

impl AsyncRead for MemberStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(slot) = &mut self.guard
            && slot.closed.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for MemberStream {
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
