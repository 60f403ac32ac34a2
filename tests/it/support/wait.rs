//! Waiting for conditions.

use std::time::{Duration, Instant};

/// Timeout for quick events: an election, a start, a report.
pub const SHORT: Duration = Duration::from_secs(30);
/// Timeout for events that involve the product's own timeouts, or many steps.
pub const LONG: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls until `probe` succeeds and returns its value. When the deadline passes, the test fails
/// with `what` and the last error of `probe`.
#[track_caller]
pub fn wait_until<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl FnMut() -> Result<T, String>,
) -> T {
    let began = Instant::now();
    loop {
        match probe() {
            Ok(found) => return found,
            Err(reason) if began.elapsed() > deadline => {
                panic!("waited {:?} for: {what}\n  last: {reason}", began.elapsed())
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}
