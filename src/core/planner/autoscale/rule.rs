//! The arithmetic of autoscaling: the formula of Kubernetes' HPA, stabilization and pace. Times are
//! milliseconds, and loads are in replicas at their target.

use std::collections::VecDeque;

/// The time between two decisions.
pub const INTERVAL_MS: u64 = 1000;
/// A replica's measurements count once it has been ready for this long.
pub const WARM_UP_MS: u64 = 10_000;
/// The step of the series from which loads are predicted.
pub const FORECAST_STEP_MS: i64 = 300_000;
/// The steps that a prediction needs, and those that it uses: 2 and 14 days.
pub const FORECAST_STEPS: (usize, usize) = (576, 4032);
/// A load within this share of the target changes nothing.
const TOLERANCE: f64 = 0.1;
/// The weight of a sample in the average of CPU.
const SAMPLE_WEIGHT: f64 = 1.0 / 15.0;
/// A sample this many times the average is a jump, not noise.
const JUMP: f64 = 1.25;
/// A forecast counts from this many times the last load.
const RISE: f64 = 1.01;

/// The load on a service by one signal. Replicas that are neither measured nor missing take no load.
#[derive(Debug, Clone, Copy)]
pub struct ServiceLoad {
    /// The sum over the measured replicas.
    pub total: f64,
    pub measured: u32,
    /// Replicas that are starting, or have no measurement.
    pub missing: u32,
}

impl ServiceLoad {
    /// The replicas that it calls for. Above the target, unmeasured replicas count as idle; below
    /// it, missing ones count as at the target.
    pub fn replicas(self, current: u32) -> u32 {
        // Rounding errors must not add a replica.
        let round_up = |load: f64| (load - 1e-9).ceil() as u32;
        if self.total > f64::from(current) * (1.0 + TOLERANCE) {
            return round_up(self.total);
        }
        let assumed = self.total + f64::from(self.missing);
        if assumed < f64::from(self.measured + self.missing) * (1.0 - TOLERANCE) {
            round_up(assumed).min(current)
        } else {
            current
        }
    }
}

/// The replicas for the next two steps of a forecast; 0 unless it rises, since measurements know
/// the present load better.
pub fn predicted_replicas(load_at: impl Fn(usize) -> f64) -> u32 {
    let ahead = load_at(1).max(load_at(2));
    if ahead > RISE * load_at(0) { ahead.round() as u32 } else { 0 }
}

/// A moving average of CPU, whose samples are too short to follow each. A jump passes at once.
#[derive(Debug, Default)]
pub struct LoadFilter(Option<ServiceLoad>);

impl LoadFilter {
    pub fn apply(&mut self, sample: ServiceLoad) -> ServiceLoad {
        let before = self.0.filter(|old| old.measured == sample.measured).unwrap_or(sample).total;
        let total = before + SAMPLE_WEIGHT * (sample.total - before);
        let average = *self.0.insert(ServiceLoad { total, ..sample });
        if sample.total > JUMP * total { sample } else { average }
    }
}

/// The limits of one direction: the larger of `count` and `percent` in `period`.
#[derive(Debug, Clone, Copy)]
pub struct PaceLimit {
    pub stabilization: u64,
    pub period: u64,
    pub count: u32,
    pub percent: u32,
}

impl PaceLimit {
    fn step(self, from: u32) -> u32 {
        self.count.max(from.saturating_mul(self.percent).div_ceil(100))
    }
}

/// The lowest and the highest of recent numbers, as monotonic queues.
#[derive(Debug, Default)]
struct RecentRange([VecDeque<(u64, u32)>; 2]);

impl RecentRange {
    fn push(&mut self, now: u64, number: u32) {
        let [low, high] = &mut self.0;
        low.truncate(low.partition_point(|(_, old)| *old < number));
        high.truncate(high.partition_point(|(_, old)| *old > number));
        self.0.iter_mut().for_each(|queue| queue.push_back((now, number)));
    }

    /// Adds a number; returns the lowest within the first window, and the highest within the second.
    fn update(&mut self, now: u64, number: u32, windows: [u64; 2]) -> [u32; 2] {
        self.push(now, number);
        [0, 1].map(|side| {
            let queue = &mut self.0[side];
            while queue.front().is_some_and(|(at, _)| now.saturating_sub(*at) >= windows[side]) {
                queue.pop_front();
            }
            queue.front().map_or(number, |(_, first)| *first)
        })
    }
}

/// Delays and limits the changes of one service. It begins as if the current number had just been
/// recommended, so that a new leader waits a whole window.
#[derive(Debug, Default)]
pub struct Stabilizer {
    recommended: RecentRange,
    actual: RecentRange,
    last: Option<u32>,
}

impl Stabilizer {
    /// For a service that had `replicas` until the time `at`, which counts towards the pace.
    pub fn after_change(at: u64, replicas: u32) -> Self {
        let mut this = Self::default();
        this.actual.push(at, replicas);
        this
    }

    /// The next number on the way from `current` to `wanted`.
    pub fn step(&mut self, now: u64, current: u32, wanted: u32, [up, down]: [PaceLimit; 2]) -> u32 {
        if self.last.replace(current).is_none_or(|last| last < current) {
            self.recommended.push(now, current);
        }
        let [low, high] =
            self.recommended.update(now, wanted, [up.stabilization, down.stabilization]);
        let [least, peak] = self.actual.update(now, current, [up.period, down.period]);
        if low > current {
            low.min(least.saturating_add(up.step(least).max(1))).max(current)
        } else {
            high.max(peak.saturating_sub(down.step(peak))).min(current)
        }
    }
}
