//! The listeners of a proxy. A port that can't be bound is retried without affecting the others.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::workers::{AcceptedConn, WorkerPool};
use super::{Shared, udp};
use crate::udp::UdpListener;

/// Delay before binding a port again after a failure.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Connections that wait to be accepted.
const BACKLOG: u32 = 4096;
/// Delay after an accept error, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The traffic that a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ListenerKind {
    /// HTTP for all services that have a name.
    Http,
    /// The same with TLS.
    Https,
    /// Traffic for the one service that has this port.
    Service(u16),
    /// The same for datagrams.
    Udp,
}

/// A port that should be open. It closes when this is dropped.
#[derive(Debug)]
pub(super) struct ProxyListener {
    pub(super) kind: ListenerKind,
    /// Why it is not open.
    pub(super) problem: Arc<Mutex<Option<String>>>,
    _open: DropGuard,
}

impl ProxyListener {
    pub(super) fn open(shared: &Arc<Shared>, port: u16, kind: ListenerKind) -> Self {
        let problem = Arc::new(Mutex::new(Some("it is being opened".to_owned())));
        let end = shared.stop.child_token();
        tokio::spawn(run(shared.clone(), port, kind, problem.clone(), end.clone()));
        Self { kind, problem, _open: end.drop_guard() }
    }
}

async fn run(
    shared: Arc<Shared>,
    port: u16,
    kind: ListenerKind,
    problem: Arc<Mutex<Option<String>>>,
    end: CancellationToken,
) {
    loop {
        match listen(shared.config.address, port, kind) {
            Ok(listener) => {
                *problem.lock() = None;
                tracing::info!(port, "the proxy is listening");
                match listener {
                    BoundSocket::Tcp(listener) => {
                        end.run_until_cancelled(accept(&shared, listener, kind)).await
                    }
                    BoundSocket::Udp(listener) => {
                        end.run_until_cancelled(udp::serve(&shared, listener, port)).await
                    }
                };
                return;
            }
            Err(error) => {
                let why = describe_error(&error);
                let before = problem.lock().replace(why.clone());
                if before.as_ref() != Some(&why) {
                    tracing::warn!(port, "the proxy can't listen, and will keep trying: {why}");
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(BIND_RETRY_DELAY) => {}
            () = end.cancelled() => return,
        }
    }
}

fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "another program on this host has the port".to_owned(),
        io::ErrorKind::PermissionDenied => {
            "ports below 1024 need root, or the capability CAP_NET_BIND_SERVICE".to_owned()
        }
        _ => error.to_string(),
    }
}

enum BoundSocket {
    Tcp(TcpListener),
    Udp(UdpListener),
}

/// Listens on one address, or on all: also those of IPv6, if the host has them.
fn listen(address: Option<IpAddr>, port: u16, kind: ListenerKind) -> io::Result<BoundSocket> {
    let on = |address: IpAddr| {
        if kind == ListenerKind::Udp {
            let socket = std::net::UdpSocket::bind((address, port))?;
            socket.set_nonblocking(true)?;
            return UdpListener::new(UdpSocket::from_std(socket)?).map(BoundSocket::Udp);
        }
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::new(address, port))?;
        socket.listen(BACKLOG).map(BoundSocket::Tcp)
    };
    match address {
        Some(address) => on(address),
        None => on(Ipv6Addr::UNSPECIFIED.into()).or_else(|error| match error.kind() {
            io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied => Err(error),
            _ => on(Ipv4Addr::UNSPECIFIED.into()),
        }),
    }
}

async fn accept(shared: &Arc<Shared>, listener: TcpListener, kind: ListenerKind) {
    let workers = shared.workers.get_or_init(|| WorkerPool::start(shared));
    loop {
        let Ok(permit) = shared.connections.clone().acquire_owned().await else { return };
        let accepted = match listener.accept().await {
            // Its own thread waits for it from now on.
            Ok((stream, from)) => stream.into_std().map(|stream| (stream, from)),
            Err(error) => Err(error),
        };
        match accepted {
            Ok((stream, from)) => workers.dispatch(AcceptedConn { stream, from, kind, permit }),
            Err(error) => {
                tracing::debug!(%error, "can't accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}
