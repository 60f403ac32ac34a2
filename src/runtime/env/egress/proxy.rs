//! Decides whether an address from a user may be called through the host's HTTP proxy.
//!
//! A proxy resolves names itself, and may get another answer than this host, or the only one. With
//! TLS that is harmless, since no service on loopback or at a metadata address has the certificate
//! of a user's name. Without TLS, only users who may reach the host's network can pass it a name.

use std::net::IpAddr;
use std::time::Duration;

use hyper_util::client::proxy::matcher::Matcher;
use tonic::codegen::http::Uri;

use super::{Loopback, Url};

/// A host that needs a proxy often has no name server that answers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a URL from a user may take [`EgressRoute::SystemProxy`](super::EgressRoute::SystemProxy).
/// It may not if the environment names no proxy for it, since that route reaches any address.
pub async fn may_use_proxy(url: &Url, loopback: Loopback) -> bool {
    let Ok(uri) = url.as_str().parse::<Uri>() else { return false };
    if Matcher::from_system().intercept(&uri).is_none() {
        return false;
    }
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    let addresses: Vec<IpAddr> = match found {
        Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
        _ => Vec::new(),
    };
    is_safe(url, &addresses, loopback)
}

/// The proxy's loopback interface is never the one that a user means.
fn is_safe(url: &Url, addresses: &[IpAddr], loopback: Loopback) -> bool {
    let is_unverified = url.scheme() != "https" && url.domain().is_some();
    let is_known = url.domain().is_some() || !addresses.is_empty();
    is_known
        && addresses.iter().all(|address| Loopback::Refused.may_reach(*address))
        && (!is_unverified || loopback == Loopback::Allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_opens_no_way_to_loopback_or_metadata() {
        for (url, address, loopback, expected) in [
            ("https://s3.test", "", Loopback::Refused, true),
            ("http://192.0.2.7", "192.0.2.7", Loopback::Refused, true),
            ("http://s3.test", "", Loopback::Allowed, true),
            ("http://s3.test", "192.0.2.7", Loopback::Refused, false),
            ("https://s3.test", "169.254.169.254", Loopback::Allowed, false),
            ("http://127.0.0.1", "127.0.0.1", Loopback::Allowed, false),
        ] {
            let addresses = Vec::from_iter(address.parse::<IpAddr>().ok());
            assert_eq!(is_safe(&url.parse().unwrap(), &addresses, loopback), expected, "{url}");
        }
    }
}
