//! Cached host addresses: a slow or unavailable name server must not separate processes that have
//! reached each other before.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::HOSTS_CACHED_MAX;

/// After this time, the previous result of a lookup is used.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);

/// Looks up the addresses of `host:port`.
type Lookup = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// Receives the result of a lookup.
type Outcome = watch::Receiver<Option<Result<Vec<SocketAddr>, (io::ErrorKind, String)>>>;

/// Resolves host names and caches the results. Clones share the cache.
#[derive(Debug, Clone)]
pub(super) struct CachingResolver {
    lookup: Lookup,
    known: Arc<Mutex<BTreeMap<String, CachedHost>>>,
}

#[derive(Debug, Default)]
struct CachedHost {
    /// Result of the last lookup; empty if there was none.
    addresses: Vec<SocketAddr>,
    /// A running lookup. It continues even if no caller waits any more, so that the next caller
    /// gets its result.
    in_flight: Option<Outcome>,
}

impl Default for CachingResolver {
    fn default() -> Self {
        Self::new(|addr| Box::pin(async { Ok(tokio::net::lookup_host(addr).await?.collect()) }))
    }
}

impl CachingResolver {
    fn new(lookup: Lookup) -> Self {
        Self { lookup, known: Arc::default() }
    }

    /// Resolves `addr`, given as `host:port`, to at least one address.
    ///
    /// # Errors
    /// The name has no address, or the first lookup takes longer than `within`.
    pub(super) async fn resolve(
        &self,
        addr: &str,
        within: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = addr.parse() {
            return Ok(vec![address]);
        }
        let (known, mut asked) = self.start_lookup(addr);
        let max_wait = if known.is_empty() { within } else { within.min(REFRESH_TIMEOUT) };
        let outcome = match timeout(max_wait, asked.wait_for(Option::is_some)).await {
            Ok(Ok(outcome)) => outcome.clone(),
            Ok(Err(_)) | Err(_) => None,
        };
        match outcome {
            Some(Ok(addresses)) if !addresses.is_empty() => Ok(addresses),
            _ if !known.is_empty() => Ok(known),
            Some(Ok(_)) => Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{addr} resolves to no address"),
            )),
            Some(Err((kind, why))) => Err(io::Error::new(kind, why)),
            None => Err(io::Error::new(
                io::ErrorKind::HostUnreachable,
                format!(
                    "the DNS lookup of {addr} timed out after {} ms; check the name servers in \
                     /etc/resolv.conf",
                    max_wait.as_millis()
                ),
            )),
        }
    }

    /// The addresses last found for `addr`; empty if it was never resolved.
    pub(super) fn cached(&self, addr: &str) -> Vec<SocketAddr> {
        let known = self.known.lock();
        known.get(addr).map(|host| host.addresses.clone()).unwrap_or_default()
    }

    /// The cached addresses, and the receiver of a new lookup.
    fn start_lookup(&self, addr: &str) -> (Vec<SocketAddr>, Outcome) {
        let mut known = self.known.lock();
        if known.len() >= HOSTS_CACHED_MAX && !known.contains_key(addr) {
            known.retain(|_, host| host.in_flight.is_some());
        }
        let host = known.entry(addr.to_owned()).or_default();
        // A lookup whose runtime has ended never completes.
        if let Some(asked) = host.in_flight.as_ref().filter(|asked| asked.has_changed().is_ok()) {
            return (host.addresses.clone(), asked.clone());
        }
        let (answer, asked) = watch::channel(None);
        host.in_flight = Some(asked.clone());
        let names = self.clone();
        let lookup = (self.lookup)(addr.to_owned());
        let addr = addr.to_owned();
        tokio::spawn(async move {
            let outcome = lookup.await.map_err(|error| (error.kind(), error.to_string()));
            names.finish_lookup(&addr, outcome.as_ref().ok());
            // All callers may have given up.
            let _ = answer.send(Some(outcome));
        });
        (host.addresses.clone(), asked)
    }

    fn finish_lookup(&self, addr: &str, addresses: Option<&Vec<SocketAddr>>) {
        let mut known = self.known.lock();
        let Some(host) = known.get_mut(addr) else { return };
        host.in_flight = None;
        match addresses {
            Some(addresses) if !addresses.is_empty() => host.addresses.clone_from(addresses),
            _ if host.addresses.is_empty() => drop(known.remove(addr)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Semaphore;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(20);

    fn address() -> Vec<SocketAddr> {
        vec!["10.1.1.1:7401".parse().unwrap()]
    }

    #[tokio::test]
    async fn a_name_server_that_falls_silent_is_not_missed() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let names = CachingResolver::new(|_| {
            Box::pin(async {
                if ASKED.fetch_add(1, Ordering::Relaxed) > 0 {
                    std::future::pending::<()>().await;
                }
                Ok(address())
            })
        });
        assert_eq!(names.resolve("s1:7401", SHORT).await.unwrap(), address());
        for _ in 0..3 {
            assert_eq!(names.resolve("s1:7401", SHORT).await.unwrap(), address());
        }
        assert_eq!(ASKED.load(Ordering::Relaxed), 2, "questions that were not answered pile up");
        let error = names.resolve("s2:7401", SHORT).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::HostUnreachable);
        assert!(error.to_string().contains("name server"), "{error}");
    }

    /// The first of two name servers is silent: each answer takes longer than anyone waits.
    #[tokio::test]
    async fn an_answer_that_comes_late_is_there_for_the_next_try() {
        static ANSWER: Semaphore = Semaphore::const_new(0);
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let names = CachingResolver::new(|_| {
            Box::pin(async {
                ASKED.fetch_add(1, Ordering::Relaxed);
                let _answer = ANSWER.acquire().await;
                Ok(address())
            })
        });
        for _ in 0..3 {
            names.resolve("s1:7401", SHORT).await.unwrap_err();
        }
        ANSWER.add_permits(1);
        assert_eq!(names.resolve("s1:7401", LONG).await.unwrap(), address());
        assert_eq!(ASKED.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_name_that_has_moved_is_found_at_its_new_place() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let names = CachingResolver::new(|_| {
            Box::pin(async {
                match ASKED.fetch_add(1, Ordering::Relaxed) {
                    0 => Ok(address()),
                    1 => Err(io::Error::other("try again")),
                    2 => Ok(vec!["10.1.1.2:7401".parse().unwrap()]),
                    _ => Ok(Vec::new()),
                }
            })
        });
        let mut found = Vec::new();
        for _ in 0..4 {
            found.push(names.resolve("s1:7401", LONG).await.unwrap()[0].ip().to_string());
        }
        assert_eq!(found, ["10.1.1.1", "10.1.1.1", "10.1.1.2", "10.1.1.2"]);
    }

    #[tokio::test]
    async fn names_have_a_bound() {
        let names = CachingResolver::new(|_| Box::pin(async { Ok(address()) }));
        for host in 0..HOSTS_CACHED_MAX + 10 {
            names.resolve(&format!("s{host}:1"), LONG).await.unwrap();
        }
        assert!(names.known.lock().len() <= HOSTS_CACHED_MAX);
    }
}
