//! Detects from outside that a seed makes no progress: a task that never yields would block its
//! simulation, in which time passes only when all tasks are idle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::run::SeedFailure;
use super::trace::Trace;

/// A seed is stuck if no millisecond of virtual time passes for this long. Real time: far longer
/// than any task may run without yielding on a busy machine.
const STUCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Seeds that run now.
static RUNNING: Mutex<BTreeMap<u64, WatchedSeed>> = Mutex::new(BTreeMap::new());

thread_local! {
    static NOW: RefCell<Arc<AtomicU64>> = RefCell::default();
}

struct WatchedSeed {
    now: Arc<AtomicU64>,
    trace: Trace,
    /// Its virtual time at the last progress, and the polls since then.
    progress: (u64, u32),
}

/// Registers a seed on this thread until the guard is dropped.
pub fn begin(seed: u64, trace: Trace) -> SeedGuard {
    let now = Arc::<AtomicU64>::default();
    NOW.set(now.clone());
    let watched = WatchedSeed { now, trace, progress: (0, 0) };
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner).insert(seed, watched);
    SeedGuard(seed)
}

/// See [`begin`].
pub struct SeedGuard(u64);

impl Drop for SeedGuard {
    fn drop(&mut self) {
        RUNNING.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.0);
    }
}

/// Records that virtual time has passed on this thread.
pub fn record_progress(now: Duration) {
    NOW.with_borrow(|known| known.store(now.as_millis() as u64, Ordering::Relaxed));
}

/// Polls until a seed is stuck.
pub fn wait_until_stuck() -> SeedFailure {
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        for (seed, watched) in running.iter_mut() {
            let now = watched.now.load(Ordering::Relaxed);
            let polls = if watched.progress.0 == now { watched.progress.1 + 1 } else { 0 };
            watched.progress = (now, polls);
            if POLL_INTERVAL * polls < STUCK_TIMEOUT {
                continue;
            }
            let at = Duration::from_millis(now).as_secs_f64();
            let why = format!("a task does not come to rest at {at:.3}");
            return SeedFailure { seed: *seed, why, trace: watched.trace.text() };
        }
    }
}
