//! The listeners of a proxy. A port that can't be bound is retried without affecting the others.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::workers::{AcceptedConn, WorkerPool};
use super::{Shared, lock};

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
        match listen(shared.config.address, port) {
            Ok(listener) => {
                *lock(&problem) = None;
                tracing::info!(port, "the proxy is listening");
                let workers = shared.workers.get_or_init(|| WorkerPool::start(&shared));
                tokio::select! {
                    () = accept(&shared, workers, &listener, kind) => {}
                    () = end.cancelled() => {}
                }
                return;
            }
            Err(error) => {
                let why = describe_error(&error);
                let before = lock(&problem).replace(why.clone());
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

/// Listens on one address, or on all: also those of IPv6, if the host has them.
fn listen(address: Option<IpAddr>, port: u16) -> io::Result<TcpListener> {
    let on = |address: IpAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::new(address, port))?;
        socket.listen(BACKLOG)
    };
    match address {
        Some(address) => on(address),
        None => on(Ipv6Addr::UNSPECIFIED.into()).or_else(|error| match error.kind() {
            io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied => Err(error),
            _ => on(Ipv4Addr::UNSPECIFIED.into()),
        }),
    }
}

async fn accept(shared: &Shared, workers: &WorkerPool, listener: &TcpListener, kind: ListenerKind) {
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
