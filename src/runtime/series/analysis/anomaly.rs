//! Anomaly detection: a series against its own past, and a replica against its siblings.
//!
//! The past is an envelope, not a mean with a variance: the load of servers has nightly jobs and
//! several levels, which are far from any mean and still normal. Lengths are numbers of values, so
//! that a gap changes nothing; their names assume a value every 5 minutes.

const HOUR: u64 = 12;
const DAY: u64 = 24 * HOUR;
/// Days that are remembered: today, and a whole week.
pub const DAYS: usize = 8;
/// Values before the first verdict.
const WARM_UP: u64 = 12 * HOUR;
/// Values inside the range after which an anomaly is over.
pub const QUIET_VALUES: u64 = HOUR;
/// The threshold: the share of its width by which the envelope is widened on each side.
const MARGIN: f64 = 0.15;
/// Relative differences up to this are rounding errors.
const ROUNDING: f64 = 1e-9;
/// With fewer replicas, there is no majority to differ from.
pub const SIBLINGS_MIN: usize = 3;
/// Median absolute deviations that equal 6 standard deviations of a normal distribution.
const SIBLING_DEVIATIONS: f64 = 6.0 * 1.4826;

/// The values that are normal, including both ends.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ExpectedRange {
    pub low: f64,
    pub high: f64,
}

impl Default for ExpectedRange {
    /// The empty range.
    fn default() -> Self {
        Self { low: f64::INFINITY, high: f64::NEG_INFINITY }
    }
}

impl ExpectedRange {
    fn union(self, other: Self) -> Self {
        Self { low: self.low.min(other.low), high: self.high.max(other.high) }
    }

    /// Whether a value is an outlier.
    pub fn excludes(self, value: f64, tolerance: Tolerance) -> bool {
        value > self.high || (value < self.low && !tolerance.allows_drops)
    }
}

/// The differences that don't matter; by default, none.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tolerance {
    /// Differences up to this, in the unit of the series.
    pub floor: f64,
    /// Only high values are outliers.
    pub allows_drops: bool,
}

/// A value outside its expected range.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Outlier {
    pub value: f64,
    pub expected: ExpectedRange,
    /// Value and range are those of the moving average over an hour.
    pub is_average: bool,
    /// It starts an anomaly; otherwise it continues one.
    pub is_first: bool,
}

/// The extremes of each day.
#[derive(Debug, Clone, Default)]
struct Envelope {
    days: [ExpectedRange; DAYS],
    /// Counts only once it is over, or a ramp would widen its own range with each value.
    hour: ExpectedRange,
}

impl Envelope {
    fn expected(&self, floor: f64) -> ExpectedRange {
        let ExpectedRange { low, high } =
            self.days.into_iter().fold(ExpectedRange::default(), ExpectedRange::union);
        let floor = floor.max(ROUNDING * high.abs());
        let above = MARGIN * (high - low);
        // However high the peaks are, a fall to almost nothing stays outside.
        let below = if low > 0.0 { above.min((1.0 - MARGIN) * low) } else { above };
        ExpectedRange { low: low - below.max(floor), high: high + above.max(floor) }
    }

    fn learn(&mut self, index: u64, value: f64) {
        self.hour = self.hour.union(ExpectedRange { low: value, high: value });
        if index % HOUR == HOUR - 1 {
            let hour = std::mem::take(&mut self.hour);
            let day = &mut self.days[(index / DAY) as usize % DAYS];
            *day = if index % DAY < HOUR { hour } else { day.union(hour) };
        }
    }
}

/// Compares each value of a series, and its moving average, with their past, in constant memory.
#[derive(Debug, Clone, Default)]
pub struct AnomalyDetector {
    values: Envelope,
    averages: Envelope,
    average: f64,
    count: u64,
    last_outlier: Option<u64>,
}

impl AnomalyDetector {
    /// Judges the next value, then learns it. One that is not finite is a gap.
    pub fn observe(&mut self, value: f64, tolerance: Tolerance) -> Option<Outlier> {
        if !value.is_finite() {
            return None;
        }
        let index = self.count;
        self.count += 1;
        self.average += (value - self.average) / self.count.min(HOUR) as f64;
        let is_first = self.last_outlier.is_none_or(|last| index - last > QUIET_VALUES);
        let mut outlier = None;
        for (envelope, value, is_average) in
            [(&mut self.values, value, false), (&mut self.averages, self.average, true)]
        {
            let expected = envelope.expected(tolerance.floor);
            if index >= WARM_UP && outlier.is_none() && expected.excludes(value, tolerance) {
                outlier = Some(Outlier { value, expected, is_average, is_first });
                self.last_outlier = Some(index);
            }
            envelope.learn(index, value);
        }
        outlier
    }
}

/// The range for each replica, from the values of all: at least half to twice their median, and
/// wider if they are scattered. None if they are too few.
pub fn sibling_range(mut values: Vec<f64>, floor: f64) -> Option<ExpectedRange> {
    values.retain(|value| value.is_finite());
    if values.len() < SIBLINGS_MIN {
        return None;
    }
    let middle = median(&mut values);
    values.iter_mut().for_each(|value| *value = (*value - middle).abs());
    let spread = (SIBLING_DEVIATIONS * median(&mut values)).max(floor);
    Some(ExpectedRange {
        low: middle - spread.max(middle / 2.0),
        high: middle + spread.max(middle),
    })
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A daily cycle from 10 to 215, with noise.
    fn load(index: u64) -> f64 {
        let phase = index as f64 / DAY as f64 * std::f64::consts::TAU;
        110.0 + 100.0 * phase.cos() + (index * index % 101) as f64 / 20.0
    }

    /// Where anomalies start in 20 days.
    fn starts(tolerance: Tolerance, value: impl Fn(u64) -> f64) -> Vec<u64> {
        let mut detector = AnomalyDetector::default();
        let is_start = |index: &u64| {
            detector.observe(value(*index), tolerance).is_some_and(|outlier| outlier.is_first)
        };
        (0..20 * DAY).filter(is_start).collect()
    }

    #[test]
    fn a_spike_and_an_outage_are_found_at_any_scale_and_gaps_are_not() {
        let value = |index| match index {
            1000 => 400.0,
            1500..1600 => f64::NAN,
            2000..2005 => 0.0,
            _ => load(index),
        };
        for scale in [1e-9, 1.0, 1e12] {
            assert_eq!(starts(Tolerance::default(), |index| scale * value(index)), [1000, 2000]);
        }
        assert_eq!(starts(Tolerance { floor: 0.0, allows_drops: true }, value), [1000]);
        assert!(starts(Tolerance { floor: 200.0, allows_drops: false }, value).is_empty());
    }

    #[test]
    fn a_weekly_peak_is_reported_once_and_expires() {
        for (days, count) in [(7, 1), (9, 3)] {
            let value = |index| if index % (days * DAY) == 400 { 900.0 } else { load(index) };
            assert_eq!(starts(Tolerance::default(), value).len(), count);
        }
    }

    #[test]
    fn a_usual_peak_that_lasts_is_found_by_its_average() {
        let value = |index| if index % 50 == 49 || index >= 1020 { 9.0 } else { 1.0 };
        assert_eq!(starts(Tolerance::default(), value), [1021]);
    }

    #[test]
    fn a_new_constant_level_becomes_normal() {
        let mut detector = AnomalyDetector::default();
        let is_outlier = |index: &u64| {
            detector.observe(if *index < 600 { 0.1 } else { 0.7 }, Tolerance::default()).is_some()
        };
        let outliers: Vec<u64> = (0..20 * DAY).filter(is_outlier).collect();
        assert_eq!(outliers[0], 600);
        assert!(outliers.iter().all(|index| *index < 600 + 3 * HOUR), "{outliers:?}");
    }

    #[test]
    fn one_spike_in_a_flat_series_is_one_anomaly() {
        let value = |index| if index == 4900 { 10.0 } else { 0.0 };
        assert_eq!(starts(Tolerance::default(), value), [4900]);
    }

    #[test]
    fn only_a_minority_far_from_its_siblings_is_outside() {
        let outside = |values: &[f64]| {
            let range = sibling_range(values.to_vec(), 0.1)?;
            Some(values.iter().filter(|one| range.excludes(**one, Tolerance::default())).count())
        };
        assert_eq!(outside(&[1.0, 1.1, 3.0]), Some(1));
        assert_eq!(outside(&[1.0, 1.0, 1.0, 1.5, 0.0]), Some(1));
        assert_eq!(outside(&[1.0, 1.0, 5.0, 5.0]), Some(0));
        assert_eq!(outside(&[0.001, 0.001, 0.05]), Some(0));
        assert_eq!(outside(&[1.0, 9.0, f64::NAN]), None);
    }
}
