//! The HTTP listener: limits the number of connections and closes idle ones.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{self, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tower::Service;

use crate::auth::sniff::sniff;
use crate::control::Context;
use crate::control::revocation::{ConnectionRegistry, TrackedConnection};
use crate::limits::{API_CONNECTIONS_MAX, API_HEAD_TIMEOUT_MS, HANDSHAKE_TIMEOUT_MS};
use crate::net::{Connection, Listener, timeout_error};

/// How long open requests may continue when the server stops.
const STOP_GRACE: Duration = Duration::from_millis(1500);
/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval of keep-alive probes on idle connections.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// What happens to a connection between requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdlePolicy {
    Close,
    /// It stays open while it has a [`ConnectionOwner`].
    KeepOwned,
}

/// An extension of each request under [`IdlePolicy::KeepOwned`].
#[derive(Clone, Default)]
pub struct ConnectionOwner(Arc<Mutex<Option<Weak<dyn Any + Send + Sync>>>>);

impl ConnectionOwner {
    /// Keeps the connection open for as long as `owner` exists.
    pub fn set(&self, owner: Weak<impl Any + Send + Sync>) {
        *self.0.lock() = Some(owner);
    }

    fn exists(&self) -> bool {
        let owner = self.0.lock();
        owner.as_ref().is_some_and(|owner| owner.strong_count() > 0)
    }
}

/// Serves requests until `context.stop`, then gives open ones a short time to finish.
pub async fn listen(mut listener: Listener, context: Context, router: Router, idle: IdlePolicy) {
    let stop = context.stop.clone();
    let permits = Arc::new(Semaphore::new(API_CONNECTIONS_MAX));
    let registry = ConnectionRegistry::default();
    let watching = registry.clone().watch(context.consensus.clone());
    let _watching =
        context.security.is_some().then(|| AbortOnDropHandle::new(tokio::spawn(watching)));
    let connections = TaskTracker::new();
    loop {
        // Further clients wait in the kernel's accept queue.
        let permit = tokio::select! {
            () = stop.cancelled() => break,
            permit = permits.clone().acquire_owned() => permit,
        };
        let (stream, from) = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "can't accept a connection to the API");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            },
        };
        let Some(held) = context.rates.connection(from.ip()) else {
            tracing::debug!(%from, "closed a connection to the API: its address has too many");
            continue;
        };
        let router = router.clone();
        let stop = stop.child_token();
        let context = context.clone();
        let registry = registry.clone();
        connections.spawn(async move {
            let tracked = context.security.is_some().then(|| registry.register());
            match accept_tls(stream, from, &context, tracked.as_ref()).await {
                Ok((stream, info)) => {
                    serve_connection(stream, info, tracked, router, idle, stop).await
                }
                Err(error) => tracing::debug!(%from, %error, "connection to the API failed"),
            }
            drop((permit, held));
        });
    }
    connections.close();
    let all_over = async {
        connections.wait().await;
        // WebSocket connections are no longer counted above.
        context.wait_for_streams().await;
    };
    if tokio::time::timeout(STOP_GRACE, all_over).await.is_err() {
        tracing::info!(open = connections.len(), "open requests were aborted at shutdown");
    }
}

/// The connection that a request arrived on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiConnectionInfo {
    /// The other end of the connection.
    pub from: SocketAddr,
    /// Whether it is encrypted.
    pub tls: bool,
}

/// Performs the TLS handshake, if this server has a certificate. A plaintext client is served too,
/// so that a handler can return a useful error.
async fn accept_tls(
    stream: Connection,
    from: SocketAddr,
    context: &Context,
    tracked: Option<&Arc<TrackedConnection>>,
) -> std::io::Result<(Connection, ApiConnectionInfo)> {
    let (Some(security), Some(tracked)) = (&context.security, tracked) else {
        return Ok((stream, ApiConnectionInfo { from, tls: false }));
    };
    let limit = Duration::from_millis(HANDSHAKE_TIMEOUT_MS);
    let handshake = async {
        let (tls, stream) = sniff(stream).await?;
        let stream: Connection = if tls {
            // A browser would offer its user's certificates.
            let state = context.consensus.views().borrow().state.clone();
            let asks = state.roles().issuers().any(|issuer| issuer.provider().is_none());
            let acceptor = if asks { &security.client_cert_acceptor } else { &security.acceptor };
            let stream = acceptor.accept(stream).await?;
            stream
                .get_ref()
                .1
                .peer_certificates()
                .inspect(|chain| tracked.set_chain((*chain).into()));
            Box::new(tracked.wrap(stream))
        } else {
            Box::new(tracked.wrap(stream))
        };
        Ok((stream, ApiConnectionInfo { from, tls }))
    };
    tokio::time::timeout(limit, handshake).await.map_err(|_| timeout_error(limit))?
}

/// Records that a connection has received a request, and adds the [`ApiConnectionInfo`] to the
/// request.
#[derive(Clone)]
struct ConnectionService {
    router: Router,
    has_request: Arc<AtomicBool>,
    owner: Option<ConnectionOwner>,
    info: ApiConnectionInfo,
    tracked: Option<Arc<TrackedConnection>>,
}

impl<B> Service<Request<B>> for ConnectionService
where
    Router: Service<Request<B>>,
{
    type Response = <Router as Service<Request<B>>>::Response;
    type Error = <Router as Service<Request<B>>>::Error;
    type Future = <Router as Service<Request<B>>>::Future;

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<Result<(), Self::Error>> {
        <Router as Service<Request<B>>>::poll_ready(&mut self.router, context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        self.has_request.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(self.info);
        if let Some(tracked) = &self.tracked {
            request.extensions_mut().insert(tracked.clone());
        }
        if let Some(owner) = &self.owner {
            request.extensions_mut().insert(owner.clone());
        }
        self.router.call(request)
    }
}

async fn serve_connection(
    stream: Connection,
    info: ApiConnectionInfo,
    tracked: Option<Arc<TrackedConnection>>,
    router: Router,
    idle: IdlePolicy,
    stop: CancellationToken,
) {
    let has_request = Arc::new(AtomicBool::new(false));
    let owner = (idle == IdlePolicy::KeepOwned).then(ConnectionOwner::default);
    let timeout = Duration::from_millis(API_HEAD_TIMEOUT_MS);
    let service = TowerToHyperService::new(ConnectionService {
        router,
        has_request: has_request.clone(),
        owner: owner.clone(),
        info,
        tracked,
    });
    // The library's header timeout starts only once it has detected the protocol, so idle
    // connections need their own.
    let silent = async {
        tokio::time::sleep(timeout).await;
        if !has_request.load(Ordering::Relaxed) {
            return;
        }
        if let Some(owner) = &owner {
            while has_request.swap(false, Ordering::Relaxed) || owner.exists() {
                tokio::time::sleep(timeout).await;
            }
            // A response that is being sent is completed.
            stop.cancel();
        }
        std::future::pending::<()>().await;
    };
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(owner.is_none().then_some(timeout));
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE_INTERVAL);
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = silent => return,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection to the API failed");
    }
}
