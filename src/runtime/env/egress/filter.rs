//! Refuses addresses by IP and port, also after a lookup or a redirect.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use super::{EgressError, Url};

/// Decides which addresses a client may call for a project. A resolver is not given the port, so
/// the filter keeps that of the last URL: concurrent requests of its client must have the same.
pub struct AddressFilter {
    check: Box<dyn Fn(SocketAddr) -> Result<(), EgressError> + Send + Sync>,
    port: AtomicU16,
}

impl fmt::Debug for AddressFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AddressFilter")
    }
}

impl AddressFilter {
    /// A filter for one client.
    pub fn new(
        check: impl Fn(SocketAddr) -> Result<(), EgressError> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { check: Box::new(check), port: AtomicU16::new(0) })
    }

    /// Checks that an address may be called.
    ///
    /// # Errors
    /// Why it must not be.
    pub fn check(&self, address: SocketAddr) -> Result<(), EgressError> {
        (self.check)(address)
    }

    /// Checks an address of the last URL's host.
    pub(super) fn check_resolved(&self, ip: IpAddr) -> Result<(), EgressError> {
        self.check(SocketAddr::new(ip, self.port.load(Ordering::Relaxed)))
    }

    /// Checks the literal address of a URL that is about to be called.
    pub(super) fn check_url(&self, url: &str) -> Result<(), EgressError> {
        let url = Url::parse(url).map_err(|error| EgressError::Failed(error.to_string()))?;
        self.port.store(url.port_or_known_default().unwrap_or_default(), Ordering::Relaxed);
        match url.host_str().unwrap_or_default().trim_matches(['[', ']']).parse() {
            Ok(ip) => self.check_resolved(ip),
            Err(_) => Ok(()),
        }
    }
}
