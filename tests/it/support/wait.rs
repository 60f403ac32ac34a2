//! Waiting for conditions.

use std::time::{Duration, Instant};

/// Timeout for quick events: an election, a start, a report.
pub const SHORT: Duration = Duration::from_secs(30);
/// Timeout for events that involve the product's own timeouts, or many steps.
pub const LONG: Duration = Duration::from_secs(120);

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const STEADY_PAUSE: Duration = Duration::from_millis(25);

/// Polls until `probe` succeeds and returns its value. When the deadline passes, the test fails
/// with `what` and the last error of `probe`.
///
/// The pause grows with the time waited, and with the time that a probe takes: one that starts a
/// program runs less often.
#[track_caller]
pub fn wait_until<T>(
    what: &str,
    deadline: Duration,
    probe: impl FnMut() -> Result<T, String>,
) -> T {
    poll(what, deadline, probe, |waited, probe_time| {
        ((waited / 10).min(PAUSE_MAX / 2) + 3 * probe_time).clamp(PAUSE_MIN, PAUSE_MAX)
    })
}

/// The same with a short, constant pause: for a state that passes quickly, or a probe that checks
/// the states in between.
#[track_caller]
pub fn wait_steadily<T>(
    what: &str,
    deadline: Duration,
    probe: impl FnMut() -> Result<T, String>,
) -> T {
    poll(what, deadline, probe, |_, _| STEADY_PAUSE)
}

#[track_caller]
fn poll<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl FnMut() -> Result<T, String>,
    pause: fn(Duration, Duration) -> Duration,
) -> T {
    let began = Instant::now();
    loop {
        let probe_began = Instant::now();
        match probe() {
            Ok(found) => return found,
            Err(reason) if began.elapsed() > deadline => {
                panic!("waited {:?} for: {what}\n  last: {reason}", began.elapsed())
            }
            Err(_) => std::thread::sleep(pause(began.elapsed(), probe_began.elapsed())),
        }
    }
}
