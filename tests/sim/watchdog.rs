//! Detects from outside that a seed makes no progress: a task that never yields would block its
//! simulation, in which time passes only when all tasks are idle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::run::SeedFailure;
use super::trace::Trace;

/// A seed is stuck if its thread computes or sleeps this long while no virtual time passes. Time in
/// which it waits for the machine's disk or cores does not count, since that has no limit.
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
    /// Its virtual time at the last poll, and how long that has stood still.
    progress: (u64, Duration),
}

/// Registers a seed on this thread until the guard is dropped.
pub fn begin(seed: u64, trace: Trace) -> SeedGuard {
    let now = Arc::<AtomicU64>::default();
    NOW.set(now.clone());
    let watched = WatchedSeed { now, trace, progress: (0, Duration::ZERO) };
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

/// Whether the main thread, on which the seed runs, sleeps, and its CPU time outside the kernel.
fn main_thread() -> (bool, Duration) {
    let path = format!("/proc/self/task/{}/stat", std::process::id());
    let stat = std::fs::read_to_string(path).unwrap();
    // The fields from the third on, as in proc(5), whose times are hundredths of a second.
    let fields = Vec::from_iter(stat.rsplit_once(") ").unwrap().1.split(' '));
    (fields[0] == "S", Duration::from_millis(10) * fields[11].parse::<u32>().unwrap())
}

/// Polls until a seed is stuck.
pub fn wait_until_stuck() -> SeedFailure {
    let mut cpu_before = Duration::ZERO;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let (is_asleep, cpu) = main_thread();
        let spent = if is_asleep { POLL_INTERVAL } else { cpu.saturating_sub(cpu_before) };
        cpu_before = cpu;
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        for (seed, watched) in running.iter_mut() {
            let now = watched.now.load(Ordering::Relaxed);
            let (before, stuck) = watched.progress;
            let stuck = if before == now { stuck + spent } else { Duration::ZERO };
            watched.progress = (now, stuck);
            if stuck < STUCK_TIMEOUT {
                continue;
            }
            let at = Duration::from_millis(now).as_secs_f64();
            let does = if is_asleep { "blocks its thread" } else { "does not come to rest" };
            let why = format!("a task {does} at {at:.3}");
            return SeedFailure { seed: *seed, why, trace: watched.trace.text() };
        }
    }
}
