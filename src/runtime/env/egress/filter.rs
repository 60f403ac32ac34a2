//! Refuses addresses by IP and port, also after a lookup or a redirect.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use super::{EgressError, Url};

/// Decides which addresses a client may call for a project. A resolver is not given the port, so
/// the filter keeps that of the last URL: concurrent requests of its client must have the same.
pub struct AddressFilter {
    allows: Box<dyn Fn(SocketAddr) -> bool + Send + Sync>,
    port: AtomicU16,
}

impl fmt::Debug for AddressFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AddressFilter")
    }
}

impl AddressFilter {
    /// A filter for one client.
    pub fn new(allows: impl Fn(SocketAddr) -> bool + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { allows: Box::new(allows), port: AtomicU16::new(0) })
    }

    /// Whether an address may be called.
    pub fn allows(&self, address: SocketAddr) -> bool {
        (self.allows)(address)
    }

    /// Whether an address of the last URL's host may be called.
    pub(super) fn allows_resolved(&self, ip: IpAddr) -> bool {
        self.allows(SocketAddr::new(ip, self.port.load(Ordering::Relaxed)))
    }

    /// Checks the literal address of a URL that is about to be called.
    pub(super) fn check_url(&self, url: &str) -> Result<(), EgressError> {
        let url = Url::parse(url).map_err(|error| EgressError::Failed(error.to_string()))?;
        self.port.store(url.port_or_known_default().unwrap_or_default(), Ordering::Relaxed);
        match url.host_str().unwrap_or_default().trim_matches(['[', ']']).parse() {
            Ok(ip) if !self.allows_resolved(ip) => Err(EgressError::OtherProject),
            _ => Ok(()),
        }
    }
}
