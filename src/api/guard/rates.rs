//! Limits for each caller and each address: requests in a second, failed logins in a minute, open
//! connections and streams. Each server counts for itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use crate::api::error::Problem;
use crate::limits::{
    API_ADDRESS_CONNECTIONS_MAX, API_CALLER_STREAMS_MAX, API_RATES_COUNTED_MAX, DEVICE_LOGINS_MAX,
    DEVICE_POLLS_MAX,
};
use crate::model::server::RateLimits;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// The caller of the current request, if its streams are counted.
    pub(super) static COUNTED: Option<String>;
}

/// The counts of a server. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Rates {
    limits: Arc<RwLock<RateLimits>>,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    /// When each would have its whole allowance again (GCRA).
    rested_at: BTreeMap<Key, Duration>,
    tidied_at: Duration,
    open: BTreeMap<Key, usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Caller(String),
    Address(IpAddr),
    Failures(IpAddr),
    DeviceLogins(IpAddr),
    DevicePolls(IpAddr),
    /// All for which the table has no place, by the length of their period.
    Others(Duration),
}

/// An open connection or stream, until it is dropped.
#[derive(Debug)]
pub(crate) struct Held(Option<(Rates, Key)>);

/// A host has many addresses of IPv6, in one network.
fn host(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

impl Counts {
    /// Allows `most` in a period, also at once; otherwise returns how long to wait.
    fn take(
        &mut self,
        key: Key,
        most: u32,
        period: Duration,
        now: Duration,
    ) -> Result<(), Duration> {
        if now >= self.tidied_at + MINUTE {
            self.rested_at.retain(|_, at| *at > now);
            self.tidied_at = now;
        }
        let is_full = self.rested_at.len() >= API_RATES_COUNTED_MAX;
        let key =
            if is_full && !self.rested_at.contains_key(&key) { Key::Others(period) } else { key };
        let rested_at = self.rested_at.entry(key).or_default();
        let then = (*rested_at).max(now) + period / most;
        if then > now + period {
            return Err(then - now - period);
        }
        *rested_at = then;
        Ok(())
    }
}

impl Rates {
    /// Nothing is counted yet.
    pub fn new(limits: RateLimits) -> Self {
        Self { limits: Arc::new(limits.into()), counts: Arc::default() }
    }

    /// Applies other limits from now on.
    pub fn set(&self, limits: RateLimits) {
        *self.limits.write().unwrap_or_else(PoisonError::into_inner) = limits;
    }

    fn limits(&self) -> RateLimits {
        *self.limits.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, key: Key, most: u32, period: Duration, now: Duration) -> Result<(), Duration> {
        if most == 0 { Ok(()) } else { self.counts().take(key, most, period, now) }
    }

    /// Counts a request of a caller.
    pub(super) fn of_caller(&self, who: &str, now: Duration) -> Result<(), Problem> {
        let most = self.limits().caller;
        self.take(Key::Caller(who.to_owned()), most, SECOND, now).map_err(|wait| {
            let what = format!("{who} sends more than {most} requests a second");
            Problem::limited(&what, wait, "--rate-limit")
        })
    }

    /// Counts a request from an address.
    pub(super) fn of_address(&self, from: IpAddr, now: Duration) -> Result<(), Problem> {
        let (most, from) = (self.limits().address, host(from));
        self.take(Key::Address(from), most, SECOND, now).map_err(|wait| {
            let what = format!("{from} sends more than {most} requests a second");
            Problem::limited(&what, wait, "--address-rate-limit")
        })
    }

    /// Counts a failed login from an address.
    pub(crate) fn failure(&self, from: IpAddr, now: Duration) -> Result<(), Problem> {
        let (most, from) = (self.limits().failed_logins, host(from));
        self.take(Key::Failures(from), most, MINUTE, now).map_err(|wait| {
            let what = format!("{from} has failed to log in more than {most} times a minute");
            Problem::limited(&what, wait, "--failed-login-limit")
        })
    }

    /// Counts a login by the device flow that an address begins.
    pub(crate) fn device_login(&self, from: IpAddr, now: Duration) -> Result<(), Problem> {
        self.of_devices(Key::DeviceLogins, DEVICE_LOGINS_MAX, "begins", from, now)
    }

    /// Counts a poll for one.
    pub(crate) fn device_poll(&self, from: IpAddr, now: Duration) -> Result<(), Problem> {
        self.of_devices(Key::DevicePolls, DEVICE_POLLS_MAX, "polls for", from, now)
    }

    fn of_devices(
        &self,
        key: fn(IpAddr) -> Key,
        most: u32,
        does: &str,
        from: IpAddr,
        now: Duration,
    ) -> Result<(), Problem> {
        let (most, from) = (if self.limits().address == 0 { 0 } else { most }, host(from));
        self.take(key(from), most, MINUTE, now).map_err(|wait| {
            let what = format!("{from} {does} a device login more than {most} times a minute");
            Problem::limited(&what, wait, "--address-rate-limit")
        })
    }

    fn hold(&self, key: Key, most: usize) -> Option<Held> {
        let mut counts = self.counts();
        let open = counts.open.entry(key.clone()).or_default();
        (*open < most).then(|| {
            *open += 1;
            Held(Some((self.clone(), key)))
        })
    }

    /// Counts a connection; none if its address has too many.
    pub(crate) fn connection(&self, from: IpAddr) -> Option<Held> {
        match self.limits().address {
            0 => Some(Held(None)),
            _ => self.hold(Key::Address(host(from)), API_ADDRESS_CONNECTIONS_MAX),
        }
    }

    /// Counts a stream of the current request's caller.
    pub(crate) fn stream(&self) -> Result<Held, Problem> {
        let who =
            COUNTED.try_with(Clone::clone).ok().flatten().filter(|_| self.limits().caller > 0);
        let Some(who) = who else { return Ok(Held(None)) };
        self.hold(Key::Caller(who.clone()), API_CALLER_STREAMS_MAX).ok_or_else(|| {
            let what = format!("{who} has {API_CALLER_STREAMS_MAX} open streams");
            Problem::limited(&what, SECOND, "--rate-limit")
        })
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let Some((rates, key)) = &self.0 else { return };
        let open = &mut rates.counts().open;
        match open.get_mut(key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates() -> Rates {
        Rates::new(RateLimits { caller: 4, address: 2, failed_logins: 3 })
    }

    #[test]
    fn an_allowance_comes_back_with_time() {
        let (rates, ms) = (rates(), Duration::from_millis);
        let passed = |who, now| (0..9).filter(|_| rates.of_caller(who, ms(now)).is_ok()).count();
        assert_eq!(
            [passed("a", 0), passed("b", 0), passed("a", 500), passed("a", 9000)],
            [4, 4, 2, 4]
        );
        let from = IpAddr::from([192, 0, 2, 1]);
        let refused = (0..4).find_map(|_| rates.failure(from, ms(0)).err()).unwrap();
        assert_eq!((refused.status.as_u16(), refused.retry_after), (429, Some(20)));
        assert!(rates.of_address(from, ms(0)).is_ok());
    }

    #[test]
    fn polls_of_the_device_flow_are_bounded_unless_addresses_have_no_limit() {
        let (rates, from) = (rates(), IpAddr::from([192, 0, 2, 1]));
        let passed = || (0..999).filter(|_| rates.device_poll(from, MINUTE).is_ok()).count();
        assert_eq!(passed(), DEVICE_POLLS_MAX as usize);
        rates.set(RateLimits { address: 0, ..rates.limits() });
        assert_eq!(passed(), 999);
    }

    #[test]
    fn addresses_of_one_network_count_as_one_and_the_table_is_bounded() {
        let (rates, now) = (rates(), Duration::ZERO);
        let ask = |text: &str| rates.of_address(text.parse().unwrap(), now).is_ok();
        assert_eq!(["2001:db8::1", "2001:db8::2", "2001:db8::3"].map(ask), [true, true, false]);
        for number in 0..2 * API_RATES_COUNTED_MAX as u32 {
            let _ = rates.of_address(IpAddr::from(number.to_be_bytes()), now);
        }
        assert_eq!(rates.counts().rested_at.len(), API_RATES_COUNTED_MAX + 1);
    }

    #[test]
    fn connections_and_streams_are_counted_while_they_are_open() {
        let (rates, from) = (rates(), IpAddr::from([192, 0, 2, 1]));
        let mut open: Vec<_> = std::iter::from_fn(|| rates.connection(from)).collect();
        assert_eq!(open.len(), API_ADDRESS_CONNECTIONS_MAX);
        assert!(rates.connection(IpAddr::from([192, 0, 2, 2])).is_some());
        open.pop();
        assert!(rates.connection(from).is_some());
        let streams = || std::iter::from_fn(|| rates.stream().ok()).collect::<Vec<_>>();
        assert_eq!(COUNTED.sync_scope(Some("ci".into()), streams).len(), API_CALLER_STREAMS_MAX);
        drop(open);
        assert!(rates.counts().open.is_empty());
    }
}
