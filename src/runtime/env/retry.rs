//! The delays between attempts of anything that is retried.

use std::time::Duration;

use crate::clock::SharedClock;

/// Exponential backoff: each delay is twice the last one, up to a maximum.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
    jitter: Option<SharedClock>,
}

impl Backoff {
    pub fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, next: min, jitter: None }
    }

    /// Shortens each delay by up to half, at random, so that many clients don't retry at once.
    #[must_use]
    pub fn with_jitter(self, clock: SharedClock) -> Self {
        Self { jitter: Some(clock), ..self }
    }

    /// Starts again at the minimum.
    pub fn reset(&mut self) {
        self.next = self.min;
    }

    /// Resets if an attempt has lasted longer than the maximum delay, and so has worked for a while.
    pub fn reset_after(&mut self, attempt: Duration) {
        if attempt > self.max {
            self.reset();
        }
    }

    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        match &self.jitter {
            Some(clock) => delay / 2 + (delay / 2).mul_f64((clock.random() % 1000) as f64 / 1000.0),
            None => delay,
        }
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    fn backoff() -> Backoff {
        Backoff::new(Duration::from_secs(2), Duration::from_secs(10))
    }

    #[test]
    fn delays_double_up_to_the_maximum_until_an_attempt_lasts() {
        let mut backoff = backoff();
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_secs()), [2, 4, 8, 10, 10]);
        backoff.reset_after(Duration::from_secs(10));
        assert_eq!(backoff.next_delay().as_secs(), 10);
        backoff.reset_after(Duration::from_secs(11));
        assert_eq!(backoff.next_delay().as_secs(), 2);
    }

    #[test]
    fn jitter_takes_off_at_most_half() {
        let mut plain = backoff();
        let mut random = backoff().with_jitter(SystemClock::shared());
        for _ in 0..20 {
            let full = plain.next_delay();
            assert!((full / 2..full).contains(&random.next_delay()));
        }
    }
}
