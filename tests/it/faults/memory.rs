//! Decides whether a curve of resident memory shows a leak.
//!
//! With constant data, memory swings: snapshots, leadership and the allocator's caches come and go,
//! and each start has a level of its own. A rise within that swing proves nothing. So a curve leaks
//! if its last quarter is more than the swing above its first, and still rises after the third; a
//! cache that is full after half of the time does not. A quarter's level is its median, which
//! neither a peak nor the low after a restart moves.

const MIB: f64 = (1 << 20) as f64;
/// The share of the swing by which the last quarter has to exceed the third.
const LAST_RISE: f64 = 0.125;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Server,
    Agent,
}

impl Role {
    /// By how many bytes two levels may differ without a leak.
    fn swing(self) -> f64 {
        match self {
            // One with constant data was measured between 102 and 185 MiB.
            Self::Server => 90.0 * MIB,
            Self::Agent => 24.0 * MIB,
        }
    }
}

/// `points` are seconds and bytes, `restarts` seconds; both are in the order of time.
///
/// A restart frees what has leaked, so a process that has lived for half of the samples is also
/// judged alone. In a shorter life, the rise after the start would look like a leak.
pub fn leaks(role: Role, points: &[(f64, f64)], restarts: &[f64]) -> bool {
    let life = |seconds: f64| restarts.partition_point(|restart| *restart <= seconds);
    let mut lives = points.chunk_by(|one, next| life(one.0) == life(next.0));
    rises(role, points) || lives.any(|life| 2 * life.len() >= points.len() && rises(role, life))
}

fn rises(role: Role, points: &[(f64, f64)]) -> bool {
    let quarter = |at: usize| median(&points[at * points.len() / 4..(at + 1) * points.len() / 4]);
    let [Some(first), Some(third), Some(last)] = [0, 2, 3].map(quarter) else { return false };
    last - first > role.swing() && last - third > LAST_RISE * role.swing()
}

fn median(points: &[(f64, f64)]) -> Option<f64> {
    let mut values: Vec<f64> = points.iter().map(|(_, bytes)| *bytes).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One server's MiB after each of eight starts, with constant data.
    const STARTS: [f64; 8] = [167.0, 141.0, 122.0, 102.0, 153.0, 135.0, 120.0, 164.0];

    /// Judges 20 minutes of samples; `mib` gets the minute, and `restarts` are minutes.
    fn judge(role: Role, restarts: &[f64], mib: impl Fn(f64) -> f64) -> bool {
        let minutes = (0..240).map(|at| f64::from(at) / 12.0);
        let points: Vec<_> = minutes.map(|minute| (60.0 * minute, mib(minute) * MIB)).collect();
        let restarts: Vec<_> = restarts.iter().map(|minute| 60.0 * minute).collect();
        leaks(role, &points, &restarts)
    }

    /// Between 102 and 185 MiB, once in `period` minutes.
    fn swing(minute: f64, period: f64) -> f64 {
        143.5 + 41.5 * (minute / period * std::f64::consts::TAU).sin()
    }

    #[test]
    fn the_usual_swing_is_no_leak() {
        for period in (1..=60).map(f64::from) {
            for shift in (0..60).map(f64::from) {
                let mib = |minute: f64| swing(minute + shift, period);
                assert!(!judge(Role::Server, &[], mib), "period {period}, shift {shift}");
            }
        }
        assert!(!judge(Role::Server, &[], |minute| 102.0 + 83.0 * minute / 20.0), "only upwards");
        assert!(!judge(Role::Server, &[], |minute| if minute < 15.0 { 102.0 } else { 185.0 }));
    }

    #[test]
    fn peaks_and_a_cache_that_fills_are_no_leak() {
        assert!(!judge(Role::Server, &[], |minute| if minute > 18.0 { 500.0 } else { 150.0 }));
        assert!(!judge(Role::Server, &[], |minute| 100.0 + 30.0 * minute.min(10.0)));
    }

    #[test]
    fn steps_at_restarts_are_no_leak() {
        let restarts: Vec<_> = (1..8).map(|at| 2.5 * f64::from(at)).collect();
        let mut rising = STARTS;
        rising.sort_by(f64::total_cmp);
        for levels in [STARTS, rising] {
            assert!(!judge(Role::Server, &restarts, |minute| levels[(minute / 2.5) as usize]));
        }
        for restart in (1..20).map(f64::from) {
            let step = |minute: f64| if minute < restart { 208.0 } else { 246.0 };
            assert!(!judge(Role::Server, &[restart], step), "a step in minute {restart}");
            let refill = |minute: f64| {
                if minute < restart { 200.0 } else { (40.0 + 80.0 * (minute - restart)).min(200.0) }
            };
            assert!(!judge(Role::Server, &[restart], refill), "a start in minute {restart}");
        }
    }

    #[test]
    fn a_leak_shows_through_the_swing() {
        assert!(judge(Role::Server, &[], |minute| 150.0 + 7.0 * minute));
        for period in (1..=60).map(f64::from) {
            for shift in (0..60).map(f64::from) {
                let mib = |minute: f64| swing(minute + shift, period) + 20.0 * minute;
                assert!(judge(Role::Server, &[], mib), "period {period}, shift {shift}");
            }
        }
        let late = |minute: f64| 150.0 + 20.0 * (minute - 10.0).max(0.0);
        assert!(judge(Role::Server, &[], late), "only in the second half");
    }

    #[test]
    fn a_leak_shows_despite_restarts() {
        let freed = |minute: f64| 150.0 + 15.0 * (minute % 14.0);
        assert!(judge(Role::Server, &[14.0], freed), "a restart frees it");
        let kept = |minute: f64| STARTS[(minute / 2.5) as usize] + 15.0 * minute;
        let restarts: Vec<_> = (1..8).map(|at| 2.5 * f64::from(at)).collect();
        assert!(judge(Role::Server, &restarts, kept), "it is in the state");
    }

    #[test]
    fn an_agent_has_a_smaller_swing() {
        let mib = |minute: f64| 40.0 + 2.0 * minute;
        assert!(judge(Role::Agent, &[], mib) && !judge(Role::Server, &[], mib));
        assert!(!judge(Role::Agent, &[], |minute| 40.0 + minute / 2.0));
    }
}
