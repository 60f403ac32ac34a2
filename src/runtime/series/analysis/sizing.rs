//! Right-sizing: the reservations and limits that a task's past use calls for.
//!
//! Series have one value for each window, that of the busiest replica; a gap is NaN. Advice is
//! stable: applied, it yields no further change on the same history.

use super::forecast::{Forecast, mean, present, quantile, steady_slope};

/// The length of a window: the resolution that is kept for 30 days.
pub const WINDOW_MS: i64 = 300_000;
/// How far [`days_until_full`] looks ahead.
const CAPACITY_HORIZON_DAYS: usize = 90;
const WINDOWS_PER_DAY: usize = 288;
const GROWTH_HORIZON_DAYS: f64 = 14.0;
const MIB: u64 = 1 << 20;
const MARGIN: f64 = 1.15;
/// Smaller changes are not worth a deployment.
const CPU_CHANGE_MIN: u64 = 50;
const MEMORY_CHANGE_MIN: u64 = 32 * MIB;

/// A reservation and its limit, in thousandths of a core or in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowance {
    pub reserved: u64,
    pub limit: Option<u64>,
}

impl Allowance {
    fn reserving(self, reserved: u64) -> Self {
        Self { reserved, limit: self.limit.map(|limit| limit.max(reserved)) }
    }

    fn is_far_above(self, target: u64, change_min: u64) -> bool {
        self.reserved.saturating_sub(target) >= change_min.max(self.reserved / 4)
    }
}

/// Why an allowance needs attention.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum SizingCause {
    /// With the use that decides.
    TooLarge(f64),
    /// With the use that decides.
    TooSmall(f64),
    /// With the share of throttled periods.
    Throttled(f64),
    /// With the limit at which it was killed.
    Killed(u64),
    /// Memory stays at the limit, so the need is unknown.
    AtLimit,
    /// Memory reaches the limit in `days`; without one, the reservation.
    Growing { per_day: f64, days: f64 },
}

fn round_up(value: f64, unit: u64) -> u64 {
    ((value / unit as f64).ceil() as u64).max(1).saturating_mul(unit)
}

/// Sizes CPU by the 95th percentile of `used`. `throttled` is the share of throttled periods under
/// the present limit, which hides demand. A limit is never lowered.
pub fn cpu(now: Allowance, used: &[f64], throttled: &[f64]) -> Option<(SizingCause, Allowance)> {
    let busy = quantile(used, 0.95)?;
    let target = round_up(busy * MARGIN, 10);
    let is_short = busy > now.reserved as f64 && target >= now.reserved + CPU_CHANGE_MIN;
    let share = quantile(throttled, 0.95).unwrap_or(0.0);
    if let Some(limit) = now.limit
        && share > 0.25
    {
        let raised = Allowance { limit: Some(round_up(limit as f64 * 1.5, 10)), ..now };
        return Some((SizingCause::Throttled(share), raised.reserving(target.max(now.reserved))));
    }
    let cause = if is_short { SizingCause::TooSmall(busy) } else { SizingCause::TooLarge(busy) };
    (is_short || now.is_far_above(target, CPU_CHANGE_MIN)).then(|| (cause, now.reserving(target)))
}

/// What is known of a task's memory.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemoryHistory<'a> {
    /// The largest working set of each window.
    pub peaks: &'a [f64],
    /// The kernel's high-water mark, which has spikes between samples, but also page cache.
    pub kernel_peak: f64,
    /// The largest limit at which it was killed; 0 if that is unknown.
    pub killed_at: Option<u64>,
}

/// Sizes memory by its peak.
pub fn memory(now: Allowance, past: MemoryHistory<'_>) -> Option<(SizingCause, Allowance)> {
    let size = |bytes: f64| round_up(bytes, 16 * MIB).max(32 * MIB);
    if let Some(limit) = past.killed_at.filter(|at| now.limit.is_some_and(|limit| limit <= *at)) {
        let target = size((limit as f64 * 1.2).max(limit as f64 + (100 * MIB) as f64));
        return Some((SizingCause::Killed(limit), now.reserving(target)));
    }
    let peak = quantile(past.peaks, 1.0)?;
    let target = size(peak * MARGIN);
    let limit = now.limit.map_or(f64::INFINITY, |limit| limit as f64);
    let (latest, per_day) = growth(past.peaks).unwrap_or_default();
    let days = (now.limit.unwrap_or(now.reserved) as f64 - latest) / per_day;
    if (0.0..GROWTH_HORIZON_DAYS).contains(&days) {
        return Some((SizingCause::Growing { per_day, days }, now));
    }
    if peak <= limit && quantile(past.peaks, 0.5)? >= 0.9 * limit {
        return Some((SizingCause::AtLimit, now.reserving(limit as u64)));
    }
    let is_short = peak > now.reserved as f64 && target > now.reserved + MEMORY_CHANGE_MIN;
    if is_short || peak > 0.95 * limit {
        return Some((SizingCause::TooSmall(peak), now.reserving(target)));
    }
    let target = target.max(size((latest + per_day * GROWTH_HORIZON_DAYS) * MARGIN));
    if past.killed_at.is_some() || !now.is_far_above(target, MEMORY_CHANGE_MIN) {
        return None;
    }
    // A limit that was set apart from the reservation stays.
    let lowered = size(past.kernel_peak * MARGIN).max(target).min(now.reserved);
    let limit = now.limit.map(|limit| if limit == now.reserved { lowered } else { limit });
    Some((SizingCause::TooLarge(peak), Allowance { reserved: target, limit }))
}

/// The latest value and its growth per day, if it has grown steadily for at least 6 hours: since
/// the last restart, or in the last day.
fn growth(peaks: &[f64]) -> Option<(f64, f64)> {
    let mut start = 0;
    let mut latest = 0.0;
    for (i, value) in peaks.iter().enumerate().filter(|(_, value)| value.is_finite()) {
        if latest == 0.0 || *value < 0.8 * latest {
            start = i;
        }
        latest = *value;
    }
    let run = &peaks[start..];
    let day = &run[run.len().saturating_sub(WINDOWS_PER_DAY)..];
    let slope = |part: &[f64], block| steady_slope(part, block).filter(|slope| *slope > 0.0);
    let slope = slope(run, WINDOWS_PER_DAY).or_else(|| slope(day, 18))?;
    Some((latest, slope * WINDOWS_PER_DAY as f64))
}

/// Whether a task does no more than answer health checks: CPU in thousandths of a core, and bytes
/// received per second. The peak counts, so that a nightly task is not idle.
pub fn is_idle(cpu: &[f64], received: &[f64]) -> bool {
    mean(cpu) < 5.0
        && present(cpu).all(|milli| milli < 20.0)
        && present(received).all(|bytes| bytes < 1024.0)
}

/// Days until hourly values reach `capacity`. With less than a week of them, on a straight line.
pub fn days_until_full(hourly: &[f64], capacity: f64) -> Option<f64> {
    let count = present(hourly).count();
    let mut hours = 1..=24 * CAPACITY_HORIZON_DAYS;
    let hour = if count > 7 * 24 {
        let model = Forecast::fit(hourly, 3_600_000)?;
        hours.find(|hour| model.at(*hour) >= capacity)
    } else {
        let slope = steady_slope(hourly, if count >= 4 * 24 { 24 } else { count / 24 })?;
        let last = hourly.iter().rfind(|value| value.is_finite())?;
        hours.find(|hour| last + slope * *hour as f64 >= capacity)
    };
    Some(hour? as f64 / 24.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixed(amount: u64) -> Allowance {
        Allowance { reserved: amount, limit: Some(amount) }
    }

    /// Three days.
    fn mib(of: impl Fn(u64) -> u64) -> Vec<f64> {
        (0..864).map(|window| (of(window) * MIB) as f64).collect()
    }

    fn past(peaks: &[f64]) -> MemoryHistory<'_> {
        MemoryHistory { peaks, ..MemoryHistory::default() }
    }

    #[test]
    fn a_spike_at_the_start_still_fits() {
        let peaks = mib(|window| if window == 3 { 400 } else { 100 });
        let (_, new) = memory(fixed(2048 * MIB), past(&peaks)).unwrap();
        assert_eq!((new, memory(new, past(&peaks))), (fixed(464 * MIB), None));
        let unsampled = MemoryHistory { kernel_peak: (1000 * MIB) as f64, ..past(&peaks) };
        let (_, new) = memory(fixed(2048 * MIB), unsampled).unwrap();
        assert_eq!(new, Allowance { reserved: 464 * MIB, limit: Some(1152 * MIB) });
    }

    #[test]
    fn kills_raise_memory_once_even_without_samples() {
        for peaks in [Vec::new(), mib(|_| 20)] {
            let killed = MemoryHistory { killed_at: Some(256 * MIB), ..past(&peaks) };
            let (_, new) = memory(fixed(256 * MIB), killed).unwrap();
            assert_eq!((new, memory(new, killed)), (fixed(368 * MIB), None));
        }
    }

    #[test]
    fn a_heap_at_its_limit_keeps_that_limit() {
        let now = fixed(1024 * MIB);
        let peaks = mib(|window| 1000 + window % 7);
        assert_eq!(memory(now, past(&peaks)), Some((SizingCause::AtLimit, now)));
    }

    #[test]
    fn a_leak_is_found_after_a_restart_but_a_warm_cache_is_none() {
        let now = fixed(1024 * MIB);
        let found = memory(now, past(&mib(|window| 100 + window % 600))).unwrap();
        assert!(matches!(found.0, SizingCause::Growing { days: 2.2..2.4, .. }), "{found:?}");
        assert_eq!(memory(now, past(&mib(|window| 300 + window.min(500)))), None);
    }

    #[test]
    fn throttling_raises_the_limit_although_the_mean_is_low() {
        let new = |now, throttled| cpu(now, &[200.0; 50], &[throttled; 50]).map(|(_, new)| new);
        assert_eq!(new(fixed(1000), 0.5), Some(Allowance { reserved: 1000, limit: Some(1500) }));
        assert_eq!(new(fixed(1000), 0.0), Some(Allowance { reserved: 230, limit: Some(1000) }));
        assert_eq!(new(Allowance { reserved: 0, limit: None }, 0.0).unwrap().reserved, 230);
        assert_eq!(new(fixed(230), 0.0), None);
    }

    #[test]
    fn nightly_work_traffic_and_gaps_are_not_idle() {
        assert!(is_idle(&[1.0; 288], &[50.0]));
        assert!(!is_idle(&[vec![1.0; 287], vec![300.0]].concat(), &[]));
        assert!(!is_idle(&[1.0], &[9000.0]) && !is_idle(&[f64::NAN], &[]));
    }

    #[test]
    fn only_steady_growth_fills_capacity() {
        for days in [2, 5, 20] {
            let hourly: Vec<f64> = (1..=24 * days).map(f64::from).collect();
            let full = days_until_full(&hourly, f64::from(24 * (days + 10))).unwrap();
            assert!((full - 10.0).abs() < 0.1, "{full}");
        }
        assert_eq!(days_until_full(&[[10.0; 200], [50.0; 200]].concat(), 70.0), None);
    }
}
