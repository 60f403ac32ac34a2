//! The streams on which proxies answer searches of their access logs.
//!
//! A proxy that has an access log keeps one open to every server, so that a search needs no leader.
//! A stream carries one query at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::SinkExt;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::limits::{ACCESS_LOG_PROXY_KEPT_MS, ACCESS_LOG_TIMEOUT_MS, PROXIES_MAX};
use crate::rpc::v1::{AccessLogPage, AccessLogQuery};

pub(crate) type AccessLogQueries = futures::channel::mpsc::Receiver<Result<AccessLogQuery, Status>>;
type QuerySender = mpsc::Sender<(AccessLogQuery, oneshot::Sender<AccessLogPage>)>;

#[derive(Debug)]
struct LoggingProxy {
    seen_at: Instant,
    queries: Option<QuerySender>,
}

/// The proxies that have an access log. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AccessLogStreams(Arc<Mutex<BTreeMap<String, LoggingProxy>>>);

impl AccessLogStreams {
    /// Their names, including those that have lost contact recently.
    pub fn proxies(&self) -> Vec<String> {
        let mut proxies = self.0.lock();
        let kept = Duration::from_millis(ACCESS_LOG_PROXY_KEPT_MS);
        proxies.retain(|_, proxy| proxy.seen_at.elapsed() < kept);
        proxies.keys().cloned().collect()
    }

    /// Records that a proxy has an access log, and its stream if that is new.
    pub(super) fn register(&self, name: &str, queries: Option<QuerySender>) {
        let mut proxies = self.0.lock();
        let before = proxies.remove(name).and_then(|proxy| proxy.queries);
        if proxies.len() < PROXIES_MAX {
            let proxy = LoggingProxy { seen_at: Instant::now(), queries: queries.or(before) };
            proxies.insert(name.to_owned(), proxy);
        }
    }

    /// Serves the stream of a proxy until it ends, or until `stop`.
    pub(super) fn connect(
        &self,
        name: &str,
        mut pages: Streaming<AccessLogPage>,
        stop: CancellationToken,
    ) -> AccessLogQueries {
        let (sender, mut waiting) = mpsc::channel(1);
        self.register(name, Some(sender));
        let (mut outgoing, queries): (_, AccessLogQueries) = futures::channel::mpsc::channel(1);
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            loop {
                let next = tokio::select! {
                    next = waiting.recv() => next,
                    _ = pages.message() => None,
                };
                let Some((query, reply)) = next else { return };
                if outgoing.send(Ok(query)).await.is_err() {
                    return;
                }
                let Ok(Some(page)) = pages.message().await else { return };
                let _ = reply.send(page);
            }
        }));
        queries
    }

    /// Requests one page from a proxy.
    ///
    /// # Errors
    /// A sentence that names the proxy, if it does not answer or can't read its log.
    pub async fn page(&self, proxy: &str, query: AccessLogQuery) -> Result<AccessLogPage, String> {
        let queries = self.0.lock().get(proxy).and_then(|known| known.queries.clone());
        let answer = async move {
            let (reply, page) = oneshot::channel::<AccessLogPage>();
            queries?.send((query, reply)).await.ok()?;
            page.await.ok()
        };
        match tokio::time::timeout(Duration::from_millis(ACCESS_LOG_TIMEOUT_MS), answer).await {
            Ok(Some(page)) if page.error.is_empty() => Ok(page),
            Ok(Some(page)) => {
                Err(format!("proxy {proxy} can't read its access log: {}", page.error))
            }
            Ok(None) => Err(format!("proxy {proxy} did not answer: not connected to this server")),
            Err(_) => Err(format!("proxy {proxy} did not answer: timeout")),
        }
    }
}
