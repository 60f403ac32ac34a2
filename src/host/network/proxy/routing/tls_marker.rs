//! Ends a loop of redirects for clients that keep no cookies.
//!
//! A balancer that ends TLS and does not say so passes a request for `https://` on like one for
//! `http://`. Only its URL can show that the client has followed a redirect. A redirect gets
//! the marker only if earlier ones have not arrived with TLS, so that the URLs of direct clients
//! stay as they are; Git needs that.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use http::Uri;

use super::rules::RateLimiter;
use crate::model::proxies::route_rules::RateLimit;
use crate::model::time::Millis;

/// The last parameter of a query.
const MARKER: &str = "orch-tls";
/// Redirects of one address to one URL that have no marker. Clients follow at least four.
const UNMARKED: RateLimit = RateLimit { count: 2, period: Millis::from_secs(10) };

/// Counts the recent redirects.
#[derive(Debug, Default)]
pub(crate) struct TlsMarkers {
    redirects: RateLimiter,
    hasher: RandomState,
}

impl TlsMarkers {
    /// What to append to the URL of a redirect: the marker, if `client` asks for this again and again.
    pub(super) fn suffix(&self, asked: &Uri, client: IpAddr, now: Duration) -> String {
        match self.redirects.take(self.key(asked), client, UNMARKED, now) {
            Ok(()) => String::new(),
            Err(_) => format!("{}{MARKER}", if asked.query().is_some() { '&' } else { '?' }),
        }
    }

    /// Notes a request with TLS, which shows that its client is in no loop.
    pub(super) fn record_arrival(&self, asked: &Uri, client: IpAddr) {
        self.redirects.refill(self.key(asked), client);
    }

    fn key(&self, asked: &Uri) -> usize {
        self.hasher.hash_one((asked.path(), asked.query())) as usize
    }
}

/// The URI as it was before it got the marker; none if it has no marker.
pub(super) fn without_marker(uri: &Uri) -> Option<Uri> {
    let rest = uri.query()?.strip_suffix(MARKER)?;
    let target = match rest.strip_suffix('&') {
        Some(query) => format!("{}?{query}", uri.path()),
        None => rest.is_empty().then(|| uri.path().to_owned())?,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_url_gets_the_marker_and_loses_it_again() {
        let markers = TlsMarkers::default();
        for url in ["https://a/", "https://a/b?", "https://a/b?c=d", "https://a/b?c=orch-tls"] {
            let (asked, client) = (url.parse().unwrap(), IpAddr::from([192, 0, 2, 1]));
            let follow = |seconds| {
                let suffix = markers.suffix(&asked, client, Duration::from_secs(seconds));
                without_marker(&format!("{url}{suffix}").parse().unwrap())
                    .map(|uri| uri.to_string())
            };
            assert_eq!([0, 0, 0, 60].map(follow), [None, None, Some(url.to_owned()), None]);
        }
    }
}
