//! Functions of range vectors.

use crate::points::{Points, Rollup};

/// The samples of a series in a time range, which is open on the left.
#[derive(Debug)]
pub(super) struct SampleWindow<'a> {
    points: &'a Points,
    first: usize,
    end: usize,
    pub(super) from: i64,
    pub(super) to: i64,
    /// The requested range's fraction of this one: the range is widened where there are only
    /// rollups.
    pub(super) share: f64,
}

impl<'a> SampleWindow<'a> {
    /// Widened to `needs` rollups, if the samples of that time were downsampled.
    pub(super) fn new(points: &'a Points, (from, to): (i64, i64), needs: i64) -> Self {
        let end = points.at.partition_point(|at| *at <= to);
        let distance = end.checked_sub(1).map_or(0, |last| points.resolution(last));
        let wide = from.min(to - needs * distance);
        let share = if wide < from { (to - from) as f64 / (to - wide) as f64 } else { 1.0 };
        let first = points.at.partition_point(|at| *at <= wide);
        Self { points, first: first.min(end), end, from: wide, to, share }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first == self.end
    }

    pub(super) fn at(&self) -> &'a [i64] {
        self.points.at.get(self.first..self.end).unwrap_or_default()
    }

    pub(super) fn values(&self) -> &'a [f64] {
        self.points.value.get(self.first..self.end).unwrap_or_default()
    }

    fn rollups(&self) -> impl Iterator<Item = Rollup> {
        (self.first..self.end).map(|index| self.points.rollup(index))
    }

    /// Each value; for a rollup, its average.
    fn means(&self) -> Vec<f64> {
        self.rollups().map(|row| row.sum / row.count).collect()
    }

    fn seconds(&self) -> f64 {
        (self.to - self.from) as f64 / 1000.0
    }
}

/// A function of the numbers in a range.
type RangeFunction = fn(&SampleWindow<'_>) -> Option<f64>;

/// A function with only a range as argument, and how many samples it needs.
pub(super) fn function(name: &str) -> Option<(i64, RangeFunction)> {
    Some(match name {
        "rate" => (2, |window| Some(extrapolated_delta(window, true)? / window.seconds())),
        "increase" => (2, |window| Some(extrapolated_delta(window, true)? * window.share)),
        "delta" => (2, |window| Some(extrapolated_delta(window, false)? * window.share)),
        "irate" => (2, |window| last_two(window, true)),
        "idelta" => (2, |window| last_two(window, false)),
        "deriv" => (2, |window| {
            let first = *window.at().first()?;
            (window.at().len() > 1).then(|| regression(window, first).0)
        }),
        "changes" => (2, |window| {
            let changed =
                |pair: &&[f64]| pair[0] != pair[1] && !(pair[0].is_nan() && pair[1].is_nan());
            Some(window.values().windows(2).filter(changed).count() as f64)
        }),
        "resets" => (2, |window| {
            Some(window.values().windows(2).filter(|pair| pair[1] < pair[0]).count() as f64)
        }),
        "avg_over_time" => (1, |window| {
            let sum: f64 = window.rollups().map(|row| row.sum).sum();
            Some(sum / window.rollups().map(|row| row.count).sum::<f64>())
        }),
        "sum_over_time" => {
            (1, |window| Some(window.rollups().map(|row| row.sum).sum::<f64>() * window.share))
        }
        "count_over_time" => {
            (1, |window| Some(window.rollups().map(|row| row.count).sum::<f64>() * window.share))
        }
        "min_over_time" => (1, |window| window.rollups().map(|row| row.min).reduce(f64::min)),
        "max_over_time" => (1, |window| window.rollups().map(|row| row.max).reduce(f64::max)),
        "last_over_time" => (1, |window| window.values().last().copied()),
        "first_over_time" => (1, |window| window.values().first().copied()),
        "present_over_time" => (1, |_| Some(1.0)),
        "stdvar_over_time" => (1, |window| Some(variance(&window.means()))),
        "stddev_over_time" => (1, |window| Some(variance(&window.means()).sqrt())),
        "mad_over_time" => (1, |window| {
            let middle = quantile(0.5, window.means());
            let mut distances = window.means();
            distances.iter_mut().for_each(|value| *value = (*value - middle).abs());
            Some(quantile(0.5, distances))
        }),
        _ => return None,
    })
}

/// Whether a function copies the values of its range, with [`SampleWindow::means`].
pub(super) fn copies(name: &str) -> bool {
    matches!(name, "stdvar_over_time" | "stddev_over_time" | "mad_over_time" | "quantile_over_time")
}

pub(super) fn quantile_over_time(window: &SampleWindow<'_>, quantile_of: f64) -> Option<f64> {
    Some(quantile(quantile_of, window.means()))
}

/// The value of the regression line `seconds` after the end of the range.
pub(super) fn predict_linear(window: &SampleWindow<'_>, seconds: f64, now: i64) -> Option<f64> {
    if window.at().len() < 2 {
        return None;
    }
    let (slope, begin) = regression(window, now);
    Some(slope * seconds + begin)
}

/// The difference between the first and last value, extrapolated to the bounds of the range if
/// samples are near them. A counter that decreases was reset.
fn extrapolated_delta(window: &SampleWindow<'_>, counter: bool) -> Option<f64> {
    let at = window.at();
    let values = window.values();
    let first = *values.first()?;
    let last = *values.last()?;
    let first_at = *at.first()?;
    let last_at = *at.last()?;
    if values.len() < 2 {
        return None;
    }
    let mut growth = last - first;
    if counter {
        let falls = values.windows(2).filter(|pair| pair[1] < pair[0]);
        growth += falls.map(|pair| pair[0]).sum::<f64>();
    }
    let seconds = |from: i64, to: i64| (to - from) as f64 / 1000.0;
    let mut before = seconds(window.from, first_at);
    let after = seconds(last_at, window.to);
    let sampled = seconds(first_at, last_at);
    let between = sampled / (values.len() - 1) as f64;
    if counter && growth > 0.0 && first >= 0.0 {
        // A counter was never below zero.
        before = before.min(sampled * (first / growth));
    }
    let near = between * 1.1;
    let reach = |gap: f64| if gap < near { gap } else { between / 2.0 };
    Some(growth * (sampled + reach(before) + reach(after)) / sampled)
}

fn last_two(window: &SampleWindow<'_>, rate: bool) -> Option<f64> {
    let at = window.at();
    let values = window.values();
    let [.., before_at, last_at] = at else { return None };
    let [.., before, last] = values else { return None };
    if !rate {
        return Some(last - before);
    }
    let growth = if last < before { *last } else { last - before };
    Some(growth / ((last_at - before_at) as f64 / 1000.0))
}

/// Slope and value at `zero` of the line with the least squares.
fn regression(window: &SampleWindow<'_>, zero: i64) -> (f64, f64) {
    let values = window.values();
    let first = values.first().copied().unwrap_or(f64::NAN);
    if values.iter().all(|value| *value == first) {
        return if first.is_infinite() { (f64::NAN, f64::NAN) } else { (0.0, first) };
    }
    let count = values.len() as f64;
    let mut x_sum = 0.0;
    let mut y_sum = 0.0;
    let mut xy_sum = 0.0;
    let mut xx_sum = 0.0;
    for (at, y) in window.at().iter().zip(values) {
        let x = (at - zero) as f64 / 1000.0;
        x_sum += x;
        y_sum += y;
        xy_sum += x * y;
        xx_sum += x * x;
    }
    let slope = (xy_sum - x_sum * y_sum / count) / (xx_sum - x_sum * x_sum / count);
    (slope, y_sum / count - slope * x_sum / count)
}

pub(super) fn variance(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    values.iter().map(|value| (value - mean) * (value - mean)).sum::<f64>() / count
}

pub(super) fn quantile(of: f64, mut values: Vec<f64>) -> f64 {
    if values.is_empty() || of.is_nan() {
        return f64::NAN;
    }
    if of < 0.0 {
        return f64::NEG_INFINITY;
    }
    if of > 1.0 {
        return f64::INFINITY;
    }
    let order = |left: &f64, right: &f64| {
        left.partial_cmp(right).unwrap_or_else(|| right.is_nan().cmp(&left.is_nan()))
    };
    let rank = of * (values.len() - 1) as f64;
    // In linear time: it can't be cancelled, and a range may have millions of numbers.
    let (_, &mut lower, above) = values.select_nth_unstable_by(rank.floor() as usize, order);
    let upper = above.iter().copied().min_by(order).unwrap_or(lower);
    let weight = rank - rank.floor();
    lower * (1.0 - weight) + upper * weight
}
