//! Reports progress to the parent, which takes silence for a hang. So it reports only while the work
//! advances, or waits for something that has a timeout of its own.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};

use orch_model::time::Millis;
use orch_rpc::backup::{WORKER_SILENCE_MAX, WorkerMessage, WorkerProgress};
use parking_lot::Mutex;

const REPORT_INTERVAL: Millis = Millis::from_secs(1);

static STEPS: AtomicU64 = AtomicU64::new(0);
static DONE_BYTES: AtomicU64 = AtomicU64::new(0);
static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);
/// The current waits, with the reasons of those that are unusual.
static WAITS: Mutex<BTreeMap<u64, Option<String>>> = Mutex::new(BTreeMap::new());

thread_local! {
    static IS_IGNORED: Cell<bool> = const { Cell::new(false) };
}

/// For a thread that continues while the work hangs.
pub(crate) fn ignore_this_thread() {
    IS_IGNORED.set(true);
}

/// Notes that the work has advanced.
pub(crate) fn step() {
    if !IS_IGNORED.get() {
        STEPS.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) fn add_done(bytes: u64) {
    DONE_BYTES.fetch_add(bytes, Ordering::Relaxed);
    step();
}

pub(crate) fn set_total(bytes: u64) {
    TOTAL_BYTES.store(bytes, Ordering::Relaxed);
}

/// The worker counts as alive while this exists.
pub(crate) struct WaitGuard(Option<u64>);

impl WaitGuard {
    pub(crate) fn begin() -> Self {
        if IS_IGNORED.get() {
            return Self(None);
        }
        let id = STEPS.fetch_add(1, Ordering::Relaxed);
        WAITS.lock().insert(id, None);
        Self(Some(id))
    }

    pub(crate) fn explain(&self, why: String) {
        if let Some(id) = self.0 {
            WAITS.lock().insert(id, Some(why));
        }
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            WAITS.lock().remove(&id);
        }
    }
}

pub(crate) fn send(message: &WorkerMessage) {
    let bytes = orch_rpc::pack(message).unwrap_or_default();
    let length = (bytes.len() as u64).to_be_bytes();
    // The end of the parent is noticed by the end of the input.
    let _ = io::stderr().write_all(&[&length[..], &bytes[..]].concat());
}

pub(crate) fn start_reports() {
    let next_within = Millis(orch_env::fault::number("WORKER_SILENCE_MS", WORKER_SILENCE_MAX.0));
    let interval = REPORT_INTERVAL.as_duration().min(next_within.as_duration() / 10);
    std::thread::spawn(move || {
        let mut reported = None;
        loop {
            let steps = Some(STEPS.load(Ordering::Relaxed));
            let waits = Vec::from_iter(WAITS.lock().values().cloned());
            if steps != reported || !waits.is_empty() {
                let progress = WorkerProgress {
                    done: DONE_BYTES.load(Ordering::Relaxed),
                    total: TOTAL_BYTES.load(Ordering::Relaxed),
                    waiting: waits.into_iter().flatten().next(),
                };
                send(&WorkerMessage::Progress { progress, next_within });
            }
            reported = steps;
            std::thread::sleep(interval);
        }
    });
}
