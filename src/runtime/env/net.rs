//! Connections between servers, agents and their clients: the machine's network in production, a
//! simulated one in simulation. The command line and health checks open their own.

mod addresses;
mod members;
mod resolver;

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};
use tonic::transport::server::Connected;

pub use addresses::{host_id, host_name, own_addresses};
pub use members::{DialError, KeepAlive, MemberClient};
use resolver::CachingResolver;

/// Delay before the next address of a host is tried in parallel.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// Timeout for the addresses of a name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval of keep-alive probes on idle connections.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// An ordered byte stream in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + Debug + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + Debug + 'static> Duplex for T {}

/// A connection to another process.
pub type Connection = Box<dyn Duplex>;

/// Accepts connections.
pub trait Listen: Send + Debug {
    /// The next connection and its address.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>>;
}

/// A listener for connections.
pub type Listener = Box<dyn Listen>;

/// The network between processes.
pub trait Net: Send + Sync + Debug {
    /// Listens on `addr`.
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Listener>>;

    /// Connects to `addr`, given as `host:port`; fails after `within`.
    fn connect(&self, addr: String, within: Duration)
    -> BoxFuture<'static, io::Result<Connection>>;

    /// Each address of `addr`; itself if it does not resolve to several.
    fn addresses(&self, addr: String, _within: Duration) -> BoxFuture<'static, Vec<String>> {
        Box::pin(async move { vec![addr] })
    }
}

/// The addresses that `names`, given as `host:port`, have now; at least one for each.
pub async fn all_addresses(net: &SharedNet, names: &[String]) -> Vec<String> {
    let lookups: Vec<_> =
        names.iter().map(|name| net.addresses(name.clone(), LOOKUP_TIMEOUT)).collect();
    futures::future::join_all(lookups).await.concat()
}

/// The cause of a failed connection to a member.
#[derive(Debug, thiserror::Error)]
#[error(
    "the server belongs to another cluster: its certificate has another authority; check --join, or \
     if the cluster was created again, see Majority lost in orch help backup"
)]
pub struct OtherClusterError;

/// The cause of a failed connection to a server that a recovery has left out.
#[derive(Debug, thiserror::Error)]
#[error("server {name} is from before the last recovery of the cluster; switch it off")]
pub struct OldServerError {
    pub name: String,
}

/// A shared network.
pub type SharedNet = Arc<dyn Net>;

/// The operating system's network.
#[derive(Debug, Clone, Default)]
pub struct OsNet {
    names: CachingResolver,
}

impl OsNet {
    /// Creates a shared network.
    pub fn shared() -> SharedNet {
        Arc::new(Self::default())
    }

    /// Resolves `addr`, given as `host:port`, to at least one address.
    ///
    /// # Errors
    /// The name has no address, or the first lookup takes longer than `within`.
    pub async fn resolve(&self, addr: &str, within: Duration) -> io::Result<Vec<SocketAddr>> {
        self.names.resolve(addr, within).await
    }

    /// The addresses last found for `addr`; empty if it was never resolved.
    pub fn cached(&self, addr: &str) -> Vec<SocketAddr> {
        self.names.cached(addr)
    }
}

impl Net for OsNet {
    fn addresses(&self, addr: String, within: Duration) -> BoxFuture<'static, Vec<String>> {
        let names = self.names.clone();
        Box::pin(async move {
            let found = names.resolve(&addr, within).await.unwrap_or_default();
            if found.len() > 1 {
                found.iter().map(ToString::to_string).collect()
            } else {
                vec![addr]
            }
        })
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(async move {
            let listener: Listener = Box::new(TcpListener::bind(addr).await?);
            Ok(listener)
        })
    }

    fn connect(
        &self,
        addr: String,
        within: Duration,
    ) -> BoxFuture<'static, io::Result<Connection>> {
        let names = self.names.clone();
        Box::pin(async move {
            let end = Instant::now() + within;
            let mut addresses = names.resolve(&addr, within).await?;
            rotate(&mut addresses, crate::clock::random());
            let stream = match timeout_at(end, connect_to_any(addresses)).await {
                Ok(stream) => stream?,
                Err(_) => return Err(timeout_error(within)),
            };
            prepare(&stream);
            let stream: Connection = Box::new(stream);
            Ok(stream)
        })
    }
}

/// The error for a host that did not answer.
pub fn timeout_error(within: Duration) -> io::Error {
    let why = format!("no answer for {} ms", within.as_millis());
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// Lets any address of the preferred IP version be the first. A name may stand for several servers,
/// and retries must not all reach the one that accepts connections but can't serve them.
fn rotate(addresses: &mut [SocketAddr], random: u64) {
    if let Some(preferred) = addresses.chunk_by_mut(|a, b| a.is_ipv4() == b.is_ipv4()).next() {
        let first = random as usize % preferred.len();
        preferred.rotate_left(first);
    }
}

/// Connects to the first address that answers. The attempts start with a short delay between them,
/// so that an unreachable address delays the others only briefly.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut rest = addresses.into_iter();
    let mut tried = FuturesUnordered::new();
    let mut problem = io::Error::from(io::ErrorKind::AddrNotAvailable);
    tried.extend(rest.next().map(TcpStream::connect));
    while !tried.is_empty() {
        tokio::select! {
            Some(outcome) = tried.next() => match outcome {
                Ok(stream) => return Ok(stream),
                Err(error) => problem = error,
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if rest.len() > 0 => {}
        }
        tried.extend(rest.next().map(TcpStream::connect));
    }
    Err(problem)
}

impl Listen for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async move {
            let (stream, peer) = Self::accept(self).await?;
            prepare(&stream);
            let stream: Connection = Box::new(stream);
            Ok((stream, peer))
        })
    }
}

/// Sets up a connection for small messages and for detecting a lost peer.
fn prepare(stream: &TcpStream) {
    // Errors are ignored, because the connection works without these options. Small messages are
    // sent at once: collecting them would delay each by 40 ms.
    let _ = stream.set_nodelay(true);
    let _ = rustix::net::sockopt::set_socket_keepalive(stream, true);
    let _ = rustix::net::sockopt::set_tcp_keepidle(stream, KEEP_ALIVE_INTERVAL);
    let _ = rustix::net::sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE_INTERVAL);
}

/// Incoming connections for a gRPC server. An error does not end the listener.
pub fn incoming(listener: Listener) -> impl Stream<Item = io::Result<GrpcStream>> {
    futures::stream::unfold(listener, |mut listener| async {
        loop {
            match listener.accept().await {
                Ok((connection, _)) => return Some((Ok(GrpcStream(connection)), listener)),
                Err(error) => {
                    tracing::warn!(%error, "can't accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    })
}

/// A connection to a gRPC server.
#[derive(Debug)]
pub struct GrpcStream(Connection);

impl Connected for GrpcStream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for GrpcStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for GrpcStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_begin_with_each_address_of_the_preferred_version() {
        let all: [SocketAddr; 3] =
            ["127.0.0.1:1", "127.0.0.2:1", "[::1]:1"].map(|addr| addr.parse().unwrap());
        let first = [0, 1, 2].map(|random| {
            let mut addresses = all;
            rotate(&mut addresses, random);
            addresses[0]
        });
        assert_eq!(first, [all[0], all[1], all[0]]);
    }
}
