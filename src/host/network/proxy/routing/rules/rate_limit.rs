//! A token bucket for each route and client, stored as the time at which it is full again.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::limits::PROXY_RATE_CLIENTS_MAX;
use crate::model::proxies::route_rules::RateLimit;

/// Interval at which full buckets are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct RateLimiter(Mutex<TokenBuckets>);

#[derive(Debug, Default)]
struct TokenBuckets {
    full_at: BTreeMap<(usize, IpAddr), Duration>,
    cleanup_at: Duration,
}

impl RateLimiter {
    /// Takes a token, or returns the time until there is one.
    pub(crate) fn take(
        &self,
        route: usize,
        client: IpAddr,
        rate: RateLimit,
        now: Duration,
    ) -> Result<(), Duration> {
        let key = (route, subscriber(client));
        let mut buckets = self.0.lock();
        if buckets.cleanup_at <= now {
            buckets.cleanup_at = now + CLEANUP_INTERVAL;
            buckets.full_at.retain(|_, full_at| *full_at > now);
        }
        let all = &mut buckets.full_at;
        if all.len() >= PROXY_RATE_CLIENTS_MAX && !all.contains_key(&key) {
            // A neighbour, which mostly belongs to the route and the network that fill the table.
            let next = all.range(..key).next_back().or(all.first_key_value()).map(|(key, _)| *key);
            all.remove(&next.unwrap_or(key));
        }
        let full_at = all.entry(key).or_default();
        let period = rate.period.as_duration();
        let next = now.max(*full_at) + period / rate.count.max(1);
        if next > now + period {
            return Err(next - now - period);
        }
        *full_at = next;
        Ok(())
    }

    /// Gives a client all its tokens back.
    pub(crate) fn refill(&self, route: usize, client: IpAddr) {
        self.0.lock().full_at.remove(&(route, subscriber(client)));
    }
}

/// One subscriber has a whole /64.
fn subscriber(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_of_a_route_has_its_rate_and_the_table_is_bounded() {
        let limiter = RateLimiter::default();
        let rate = "10/s".parse().unwrap();
        let admitted = |route, client: &str, ms| {
            let take =
                || limiter.take(route, client.parse().unwrap(), rate, Duration::from_millis(ms));
            (0..100).filter(|_| take().is_ok()).count()
        };
        assert_eq!([0, 99, 300, 5000].map(|ms| admitted(1, "fd00::1", ms)), [10, 0, 3, 10]);
        let others = [(1, "fd00::2"), (1, "fd01::1"), (2, "fd00::1")];
        assert_eq!(others.map(|(route, client)| admitted(route, client, 5000)), [0, 10, 10]);
        for client in 0..PROXY_RATE_CLIENTS_MAX as u32 {
            limiter.take(3, IpAddr::V4(client.into()), rate, Duration::from_secs(5)).unwrap();
        }
        assert_eq!(limiter.0.lock().full_at.len(), PROXY_RATE_CLIENTS_MAX);
        assert_eq!(admitted(1, "fd00::1", 5000), 0);
    }
}
