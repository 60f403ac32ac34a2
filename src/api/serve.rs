//! The HTTP listener: limits the number of connections and closes idle ones.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{self, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tower::Service;

use super::context::Context;
use super::lines::{Line, Lines};
use super::router::router;
use crate::auth::sniff::sniff;
use crate::limits::{API_CONNECTIONS_MAX, API_HEAD_WAIT_MS, HANDSHAKE_WAIT_MS};
use crate::net::{Connection, Listener, silence};

/// How long open requests may continue when the server stops.
const STOP_GRACE: Duration = Duration::from_millis(1500);
/// Delay after an error of the listener, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval of keep-alive probes on idle connections.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Serves requests until `context.stop`, then gives open ones a short time to finish.
pub async fn serve(listener: Listener, context: Context) {
    listen(listener, context.clone(), router(context)).await;
}

/// The same with any routes.
pub(super) async fn listen(mut listener: Listener, context: Context, router: Router) {
    let stop = context.stop.clone();
    let room = Arc::new(Semaphore::new(API_CONNECTIONS_MAX));
    let lines = Lines::default();
    let watching = lines.clone().watch(context.consensus.clone());
    let _watching =
        context.security.is_some().then(|| AbortOnDropHandle::new(tokio::spawn(watching)));
    let connections = TaskTracker::new();
    loop {
        // Further clients wait in the kernel's accept queue.
        let permit = tokio::select! {
            () = stop.cancelled() => break,
            permit = room.clone().acquire_owned() => permit,
        };
        let (stream, from) = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "can't accept a connection to the API");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            },
        };
        let Some(held) = context.rates.connection(from.ip()) else {
            tracing::debug!(%from, "closed a connection to the API: its address has too many");
            continue;
        };
        let (router, stop) = (router.clone(), stop.clone());
        let (context, lines) = (context.clone(), lines.clone());
        connections.spawn(async move {
            let line = context.security.is_some().then(|| lines.open());
            match arrive(stream, from, &context, line.as_ref()).await {
                Ok((stream, arrival)) => carry(stream, arrival, line, router, stop).await,
                Err(error) => tracing::debug!(%from, %error, "connection to the API failed"),
            }
            drop((permit, held));
        });
    }
    connections.close();
    let all_over = async {
        connections.wait().await;
        // WebSocket connections are no longer counted above.
        context.streams_over().await;
    };
    if tokio::time::timeout(STOP_GRACE, all_over).await.is_err() {
        tracing::info!(open = connections.len(), "open requests were aborted at shutdown");
    }
}

/// How a request has reached this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Arrival {
    /// The other end of the connection.
    pub(super) from: SocketAddr,
    /// Whether it is encrypted.
    pub(super) tls: bool,
}

/// Encrypts a connection, if this server has a certificate. A client that speaks clear text is
/// served too, since `guard` tells it what is wrong.
async fn arrive(
    stream: Connection,
    from: SocketAddr,
    context: &Context,
    line: Option<&Arc<Line>>,
) -> std::io::Result<(Connection, Arrival)> {
    let (Some(security), Some(line)) = (&context.security, line) else {
        return Ok((stream, Arrival { from, tls: false }));
    };
    let limit = Duration::from_millis(HANDSHAKE_WAIT_MS);
    let handshake = async {
        let (tls, stream) = sniff(stream).await?;
        let stream: Connection = match tls {
            true => {
                // A browser would offer its user's certificates.
                let state = context.consensus.views().borrow().state.clone();
                let asks = state.roles().issuers().any(|issuer| issuer.provider().is_none());
                let acceptor = if asks { &security.asking } else { &security.acceptor };
                let stream = acceptor.accept(stream).await?;
                stream.get_ref().1.peer_certificates().inspect(|chain| line.shows((*chain).into()));
                Box::new(line.carry(stream))
            }
            false => Box::new(line.carry(stream)),
        };
        Ok((stream, Arrival { from, tls }))
    };
    tokio::time::timeout(limit, handshake).await.map_err(|_| silence(limit))?
}

/// Records that a connection has received a request, and says how the request came.
#[derive(Clone)]
struct Noting {
    router: Router,
    asked: Arc<AtomicBool>,
    arrival: Arrival,
    line: Option<Arc<Line>>,
}

impl<B> Service<Request<B>> for Noting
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
        self.asked.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(self.arrival);
        if let Some(line) = &self.line {
            request.extensions_mut().insert(line.clone());
        }
        self.router.call(request)
    }
}

async fn carry(
    stream: Connection,
    arrival: Arrival,
    line: Option<Arc<Line>>,
    router: Router,
    stop: CancellationToken,
) {
    let asked = Arc::new(AtomicBool::new(false));
    let service = TowerToHyperService::new(Noting { router, asked: asked.clone(), arrival, line });
    // The library's header timeout starts only once it has detected the protocol, so idle
    // connections need their own.
    let silent = async {
        tokio::time::sleep(Duration::from_millis(API_HEAD_WAIT_MS)).await;
        if asked.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(API_HEAD_WAIT_MS));
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE);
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
