//! Detects that the process was suspended, by a signal or with its machine. Heartbeats missed
//! meanwhile don't count against peers.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A check this late was delayed by a suspension, not by load.
const SUSPEND_THRESHOLD: Duration = Duration::from_secs(1);

/// Detects suspensions of the process.
#[derive(Debug)]
pub struct SuspendDetector(Mutex<CheckTimes>);

#[derive(Debug)]
struct CheckTimes {
    last: Instant,
    since: Instant,
}

impl Default for SuspendDetector {
    fn default() -> Self {
        let now = Instant::now();
        Self(Mutex::new(CheckTimes { last: now, since: now }))
    }
}

impl SuspendDetector {
    /// When the process last resumed, or started. Correct only while [`Self::watch`] is polled.
    pub fn resumed_at(&self) -> Instant {
        let mut times = self.0.lock();
        let now = Instant::now();
        let still = now.duration_since(std::mem::replace(&mut times.last, now));
        if still > CHECK_INTERVAL + SUSPEND_THRESHOLD {
            times.since = now;
            tracing::warn!(
                seconds = still.as_secs(),
                "this process was suspended: it was stopped, or its machine was paused"
            );
        }
        times.since
    }

    /// Checks periodically.
    pub async fn watch(&self) {
        loop {
            self.resumed_at();
            sleep(CHECK_INTERVAL).await;
        }
    }
}
