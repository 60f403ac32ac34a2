//! The host's wall clock, and whether it was changed.

use std::time::Duration;

use crate::clock::SharedClock;
use crate::model::time::{Millis, Timestamp};

/// A larger difference means that the clock was set: drift between two checks is never this large.
const JUMP_THRESHOLD: Duration = Duration::from_secs(1);

/// The host's time of day at the last check.
#[derive(Debug)]
pub(super) struct LocalTime {
    clock: SharedClock,
    now: Timestamp,
    uptime: Duration,
}

impl LocalTime {
    /// Reads the clock for the first time.
    pub(super) fn new(clock: SharedClock) -> Self {
        Self { now: clock.now(), uptime: clock.uptime(), clock }
    }

    /// The time at the last check.
    pub(super) fn now(&self) -> Timestamp {
        self.now
    }

    /// Reads the clock again, and returns by how many milliseconds it was set, if it was.
    pub(super) fn detect_jump(&mut self) -> Option<i64> {
        let now = self.clock.now();
        let uptime = self.clock.uptime();
        let passed = uptime.saturating_sub(self.uptime).as_millis();
        let expected = self.now + Millis(u64::try_from(passed).unwrap_or(u64::MAX));
        let by = now.0.cast_signed().saturating_sub(expected.0.cast_signed());
        (self.now, self.uptime) = (now, uptime);
        (Duration::from_millis(by.unsigned_abs()) > JUMP_THRESHOLD).then_some(by)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::clock::Clock;

    /// Time of day and uptime, in milliseconds.
    #[derive(Debug, Default)]
    struct Hands(AtomicU64, AtomicU64);

    impl Clock for Hands {
        fn now(&self) -> Timestamp {
            Timestamp(self.0.load(Ordering::Relaxed))
        }

        fn uptime(&self) -> Duration {
            Duration::from_millis(self.1.load(Ordering::Relaxed))
        }

        fn random(&self) -> u64 {
            1
        }
    }

    #[test]
    fn only_a_clock_that_was_set_is_reported() {
        let hands = Arc::new(Hands::default());
        hands.0.store(10_000_000, Ordering::Relaxed);
        let mut time = LocalTime::new(hands.clone());
        for (passes, shows, set) in [
            (60_000, 60_000, None),
            (60_000, 60_500, None),
            (60_000, 3_660_000, Some(3_600_000)),
            (60_000, -3_540_000, Some(-3_600_000)),
            (0, 0, None),
        ] {
            hands.1.fetch_add(passes, Ordering::Relaxed);
            let now = hands.0.load(Ordering::Relaxed).saturating_add_signed(shows);
            hands.0.store(now, Ordering::Relaxed);
            assert_eq!((time.detect_jump(), time.now()), (set, Timestamp(now)));
        }
    }
}
