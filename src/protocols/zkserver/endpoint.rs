//! Listens for ZooKeeper clients. The endpoint is closed while a migration copies an ensemble,
//! whose clients still use the ensemble.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::server::ResolvesServerCert;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::connection::ClientSocket;
use super::expiry::{SessionExpiry, SessionTouchService};
use super::hub::{Hub, HubContext, HubEvent};
use super::members::MemberTracker;
use crate::clock::SharedClock;
use crate::consensus::{Consensus, Leadership};
use crate::limits::{
    ZK_CONNECTIONS_MAX, ZK_EVENTS_MAX, ZK_FIRST_FRAME_TIMEOUT_MS, ZK_IN_BYTES_MAX,
    ZK_LARGE_IN_BYTES_MAX,
};
use crate::net::{Connection, Listener};
use crate::observe::metrics::Metrics;
use crate::rpc::v1::zoo_keeper_server::ZooKeeperServer;
use crate::zookeeper::config::{Config, TICK};
use crate::zookeeper::login::HashAlgorithm;
use crate::zookeeper::tls::{self, TlsError, identity};

/// Delay before retrying to listen on a port that is in use, or after a failed accept.
const BIND_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Interval at which refused connections are logged.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the endpoint, if it is configured, and session expiry, which every leader needs; returns
/// the service for other servers. `leadership` must not name leaders without a majority. TLS uses
/// `certificate` unless files have another one. Runs until `stop`.
///
/// # Errors
/// If the TLS files can't be used.
pub fn start(
    consensus: Consensus,
    leadership: watch::Receiver<Leadership>,
    config: Option<Config>,
    clock: SharedClock,
    metrics: Metrics,
    certificate: Option<Arc<dyn ResolvesServerCert>>,
    stop: CancellationToken,
) -> Result<ZooKeeperServer<SessionTouchService>, TlsError> {
    let tls = match config.as_ref().and_then(|config| config.tls.as_ref()) {
        Some((addr, files)) => Some((*addr, tls::acceptor(files, certificate)?)),
        None => None,
    };
    let (heartbeats, here) = mpsc::channel(4);
    let (contact_sender, contact) = watch::channel(true);
    let tick = config.as_ref().map_or(TICK, |config| config.tick);
    let check = config.as_ref().and_then(|config| config.container_check);
    let (expiry, service) = SessionExpiry::new(
        consensus.clone(),
        leadership.clone(),
        (tick, check),
        here,
        contact_sender,
    );
    tokio::spawn(expiry.run(stop.clone()));
    let (followers_sender, followers) = watch::channel(None);
    let members = MemberTracker {
        consensus: consensus.clone(),
        leadership: leadership.clone(),
        reconfig: config.as_ref().is_some_and(|config| config.reconfig),
        server_list: config.as_ref().map(|config| config.server_list).unwrap_or_default(),
        followers: followers_sender,
    };
    tokio::spawn(members.run(stop.clone()));
    let Some(config) = config.map(Arc::new) else { return Ok(service) };
    let context = HubContext {
        consensus: consensus.clone(),
        leadership,
        clock,
        config: config.clone(),
        metrics,
        heartbeats,
        contact,
        followers,
    };
    let (hub, events) = mpsc::channel(ZK_EVENTS_MAX);
    tokio::spawn(Hub::new(context).run(events, stop.clone()));
    let request_budget = Arc::new(Semaphore::new(ZK_IN_BYTES_MAX));
    let large_request_budget = Arc::new(Semaphore::new(ZK_LARGE_IN_BYTES_MAX));
    tokio::spawn(
        EndpointListener {
            consensus,
            config,
            tls,
            hub,
            request_budget,
            large_request_budget,
            last_id: AtomicU64::new(0),
        }
        .run(stop),
    );
    Ok(service)
}

struct EndpointListener {
    consensus: Consensus,
    config: Arc<Config>,
    tls: Option<(SocketAddr, TlsAcceptor)>,
    hub: mpsc::Sender<HubEvent>,
    request_budget: Arc<Semaphore>,
    large_request_budget: Arc<Semaphore>,
    /// The ID of the last connection.
    last_id: AtomicU64,
}

impl EndpointListener {
    async fn run(self, stop: CancellationToken) {
        let mut views = self.consensus.event_views();
        loop {
            let open = tokio::select! {
                () = stop.cancelled() => return,
                open = views.wait_for(|view| !view.state.zk_endpoint_is_closed()) => open.is_ok(),
            };
            if !open {
                return;
            }
            self.warn_of_hashes();
            let close_token = stop.child_token();
            tokio::select! {
                () = stop.cancelled() => return,
                held = views.wait_for(|view| view.state.zk_endpoint_is_closed()) => {
                    // This server has failed, and gets no new views.
                    if held.is_err() {
                        return;
                    }
                    tracing::info!(
                        "ZooKeeper endpoint closed: the clients' data is still in the ensemble"
                    );
                }
                () = self.listen(&close_token) => {}
            }
            close_token.cancel();
        }
    }

    /// Warns of passwords that can't match, because an ACL comes from an ensemble that used another
    /// hash algorithm.
    fn warn_of_hashes(&self) {
        let own = self.config.digest;
        let lengths = self.consensus.views().borrow().state.zk().hash_lengths();
        for (length, entries) in lengths.into_iter().filter(|(length, _)| *length != own.length()) {
            let names = HashAlgorithm::names_of(length);
            if !names.is_empty() {
                tracing::warn!(
                    "{entries} ACL entries have passwords hashed with {names}, which never match \
                     with --zk-digest-algorithm {own}"
                );
            }
        }
    }

    /// Accepts connections until dropped, on each address as soon as possible.
    async fn listen(&self, close_token: &CancellationToken) {
        let counter = ConnCounter::default();
        let encrypted = async {
            match &self.tls {
                Some((addr, tls)) => self.listen_on(*addr, Some(tls), &counter, close_token).await,
                None => std::future::pending().await,
            }
        };
        let plain = async {
            match self.config.addr {
                Some(addr) => self.listen_on(addr, None, &counter, close_token).await,
                None => std::future::pending().await,
            }
        };
        tokio::join!(encrypted, plain);
    }

    async fn listen_on(
        &self,
        addr: SocketAddr,
        tls: Option<&TlsAcceptor>,
        counter: &ConnCounter,
        close_token: &CancellationToken,
    ) {
        let mut listener = self.bind(addr).await;
        let mut refused: u64 = 0;
        let mut warned: Option<Instant> = None;
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("can't accept a connection: {error}");
                    tokio::time::sleep(BIND_RETRY_DELAY).await;
                    continue;
                }
            };
            let max = self.config.max_connections_per_address;
            let permit = match counter.try_acquire(peer.ip(), max) {
                Ok(permit) => permit,
                Err(why) => {
                    refused += 1;
                    // Refused clients keep trying.
                    if warned.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
                        tracing::warn!(%peer, refused, "closed: {why}");
                        (refused, warned) = (0, Some(Instant::now()));
                    }
                    continue;
                }
            };
            let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
            self.serve(id, stream, peer, permit, tls.cloned(), close_token);
        }
    }

    /// Listens, as soon as the port is free.
    async fn bind(&self, addr: SocketAddr) -> Listener {
        let mut warned = false;
        loop {
            match self.consensus.env().net.listen(addr).await {
                Ok(listener) => {
                    tracing::info!(%addr, "ZooKeeper endpoint open");
                    return listener;
                }
                Err(error) if !warned => {
                    warned = true;
                    tracing::warn!(
                        "can't listen on {addr} for ZooKeeper clients: {error}; retrying"
                    );
                }
                Err(_) => {}
            }
            tokio::time::sleep(BIND_RETRY_DELAY).await;
        }
    }

    fn serve(
        &self,
        id: u64,
        stream: Connection,
        peer: SocketAddr,
        permit: ConnPermit,
        tls: Option<TlsAcceptor>,
        close_token: &CancellationToken,
    ) {
        let mut socket = ClientSocket {
            id,
            peer,
            ids: Vec::new(),
            is_tls: tls.is_some(),
            config: self.config.clone(),
            hub: self.hub.clone(),
            request_budget: self.request_budget.clone(),
            large_request_budget: self.large_request_budget.clone(),
            stop: close_token.clone(),
        };
        tokio::spawn(async move {
            match tls {
                None => socket.serve(stream).await,
                Some(tls) => {
                    let wait = Duration::from_millis(ZK_FIRST_FRAME_TIMEOUT_MS);
                    match tokio::time::timeout(wait, tls.accept(stream)).await {
                        Ok(Ok(stream)) => {
                            socket.ids = identity(stream.get_ref().1);
                            socket.serve(stream).await;
                        }
                        Ok(Err(error)) => {
                            tracing::info!(%peer, "closed: TLS handshake failed: {error}");
                        }
                        Err(_) => tracing::info!(%peer, "closed: TLS handshake timed out"),
                    }
                }
            }
            drop(permit);
        });
    }
}

/// The number of connections, by client address. Clones share it.
#[derive(Debug, Clone, Default)]
struct ConnCounter(Arc<Mutex<(usize, BTreeMap<IpAddr, usize>)>>);

/// A counted connection; released when dropped.
#[derive(Debug)]
struct ConnPermit {
    counter: ConnCounter,
    from: IpAddr,
}

/// The limit that another connection would exceed.
#[derive(Debug, thiserror::Error)]
enum ConnLimitError {
    #[error("the server has its maximum of {ZK_CONNECTIONS_MAX} connections")]
    Server,
    #[error("too many connections from this address ({max})")]
    Address { max: usize },
}

impl ConnCounter {
    /// Counts a connection, or returns why it exceeds a limit.
    fn try_acquire(&self, from: IpAddr, max: usize) -> Result<ConnPermit, ConnLimitError> {
        let mut counter = self.0.lock();
        let here = counter.1.get(&from).copied().unwrap_or(0);
        if counter.0 >= ZK_CONNECTIONS_MAX {
            return Err(ConnLimitError::Server);
        }
        if max > 0 && here >= max {
            return Err(ConnLimitError::Address { max });
        }
        counter.0 += 1;
        counter.1.insert(from, here + 1);
        Ok(ConnPermit { counter: self.clone(), from })
    }
}

impl Drop for ConnPermit {
    fn drop(&mut self) {
        let mut counter = self.counter.0.lock();
        counter.0 = counter.0.saturating_sub(1);
        if let Some(here) = counter.1.get_mut(&self.from) {
            *here -= 1;
            if *here == 0 {
                counter.1.remove(&self.from);
            }
        }
    }
}
