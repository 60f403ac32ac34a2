//! The only place that reads the time and random numbers.

use std::cell::Cell;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::fault;
use crate::model::time::Timestamp;

/// Source of time and random numbers: the operating system, or a seed in simulations.
pub trait Clock: Send + Sync + std::fmt::Debug {
    /// Current time of day.
    fn now(&self) -> Timestamp;
    /// Time since boot including sleep; not affected by changes of the time of day.
    fn uptime(&self) -> Duration;
    /// A random number other than 0.
    fn random(&self) -> u64;
}

/// A shared clock.
pub type SharedClock = Arc<dyn Clock>;

/// How far a test sets the clock of this process ahead.
static AHEAD: LazyLock<u64> = LazyLock::new(|| fault::number("CLOCK_AHEAD_MS", 0));

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl SystemClock {
    /// Creates a shared clock.
    pub fn shared() -> SharedClock {
        Arc::new(Self)
    }
}

impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods, reason = "this is the place")]
    fn now(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX) + *AHEAD)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the place")]
    fn uptime(&self) -> Duration {
        #[cfg(target_os = "linux")]
        let id = rustix::time::ClockId::Boottime;
        // On macOS, this one includes sleep.
        #[cfg(not(target_os = "linux"))]
        let id = rustix::time::ClockId::Monotonic;
        let time = rustix::time::clock_gettime(id);
        Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
    }

    #[allow(clippy::disallowed_methods, reason = "this is the place")]
    fn random(&self) -> u64 {
        rand::random::<u64>().max(1)
    }
}

/// Nanoseconds since 1970, for timestamps in logs only.
#[allow(clippy::disallowed_methods, reason = "this is the place")]
pub fn wall_nanos() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// A random number for code that has no [`Clock`]: derived from the thread's seed after
/// [`seed_thread`], otherwise from the operating system.
pub fn random() -> u64 {
    match SEED.get() {
        Some(state) => {
            // The SplitMix64 generator.
            let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            SEED.set(Some(state));
            let z = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            z ^ (z >> 31)
        }
        None => SystemClock.random(),
    }
}

/// Whether this thread runs a simulation, in which [`random`] depends only on a seed.
pub fn is_seeded() -> bool {
    SEED.get().is_some()
}

/// Makes [`random`] depend only on `seed` on this thread, for simulations.
pub fn seed_thread(seed: u64) {
    SEED.set(Some(seed));
}
