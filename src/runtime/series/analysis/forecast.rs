//! Forecasts a series from its trend, its daily and weekly pattern, and its present level.
//!
//! The parts are estimated one after another, each from what the earlier ones leave. A pattern
//! counts only as far as the other days predict a day that is left out, so noise yields none. How
//! long a deviation from the pattern lasts is a regression on the series' own past, for each
//! horizon. A gap is NaN; values are amounts, and so never negative.

const HOUR_MS: i64 = 3_600_000;
/// Older values are ignored.
const HISTORY_DAYS: usize = 28;
/// A trend is fitted to at most this many medians, since it compares all pairs of them.
const TREND_POINTS: usize = 60;
/// Keeps the regression solvable when its two inputs are the same.
const RIDGE: f64 = 0.01;

/// The values that are not gaps.
pub fn present(values: &[f64]) -> impl Iterator<Item = f64> + '_ {
    values.iter().copied().filter(|value| value.is_finite())
}

/// The value that `share` of the values don't exceed; none if there are only gaps.
pub fn quantile(values: &[f64], share: f64) -> Option<f64> {
    let mut sorted: Vec<f64> = present(values).collect();
    sorted.sort_by(f64::total_cmp);
    let place = sorted.len().checked_sub(1)? as f64 * share;
    let low = sorted.get(place as usize)?;
    let high = sorted.get(place.ceil() as usize)?;
    Some(low + (high - low) * place.fract())
}

/// The mean; NaN if there are only gaps.
pub fn mean(values: &[f64]) -> f64 {
    present(values).sum::<f64>() / present(values).count() as f64
}

/// The change per step, as the Theil-Sen slope of the medians of the last blocks of `block` steps.
/// 0 unless 80 % of all pairs agree on the direction, which a single jump does not reach. None with
/// fewer than 4 blocks.
pub fn steady_slope(values: &[f64], block: usize) -> Option<f64> {
    let blocks = values.rchunks_exact(block.max(1)).take(TREND_POINTS).enumerate();
    let medians: Vec<(usize, f64)> = blocks
        .filter(|(_, part)| 2 * present(part).count() > part.len())
        .filter_map(|(age, part)| Some((age * part.len(), quantile(part, 0.5)?)))
        .collect();
    if medians.len() < 4 {
        return None;
    }
    let mut slopes = Vec::new();
    for (i, new) in medians.iter().enumerate() {
        slopes.extend(medians[i + 1..].iter().map(|old| (new.1 - old.1) / (old.0 - new.0) as f64));
    }
    let slope = quantile(&slopes, 0.5)?;
    let agreeing = slopes.iter().filter(|other| **other / slope > 0.2).count();
    Some(if 5 * agreeing >= 4 * slopes.len() { slope } else { 0.0 })
}

/// A model of one series.
#[derive(Debug)]
pub struct Forecast {
    slope: f64,
    base: f64,
    /// The daily and the weekly pattern.
    patterns: [Vec<f64>; 2],
    /// What these leave of each value, up to the last one that is present.
    residuals: Vec<f64>,
    /// The moving average of the residuals.
    levels: Vec<f64>,
    /// Steps of the gap at the end.
    missing: usize,
}

impl Forecast {
    /// Fits values that are `step_ms` apart, oldest first. The step should divide a day. None if
    /// there are only gaps.
    pub fn fit(values: &[f64], step_ms: i64) -> Option<Self> {
        let steps = |ms: i64| (ms / step_ms.max(1)).max(1) as usize;
        let day = steps(24 * HOUR_MS);
        let values = &values[values.len().saturating_sub(HISTORY_DAYS * day)..];
        let missing = values.iter().rev().position(|value| value.is_finite())?;
        let values = &values[..values.len() - missing];
        // Within less than a week, the weekly pattern looks like a trend.
        let has_week = present(values).count() >= 7 * day;
        let slope = if has_week { steady_slope(values, day).unwrap_or(0.0) } else { 0.0 };
        let mut residuals: Vec<f64> =
            values.iter().enumerate().map(|(i, value)| value - slope * i as f64).collect();
        let base = mean(&residuals);
        residuals.iter_mut().for_each(|value| *value -= base);
        let patterns = [day, 7 * day].map(|period| remove_pattern(&mut residuals, period));
        let mut level = 0.0;
        let weight = 1.0 / steps(6 * HOUR_MS) as f64;
        let smooth = |value: &f64| {
            if value.is_finite() {
                level += weight * (value - level);
            }
            level
        };
        let levels = residuals.iter().map(smooth).collect();
        Some(Self { slope, base, patterns, residuals, levels, missing })
    }

    /// The expected value `ahead` steps after the end of the series.
    pub fn at(&self, ahead: usize) -> f64 {
        let last = self.residuals.len() - 1;
        let ahead = ahead + self.missing;
        let place = last + ahead;
        let pattern: f64 = self.patterns.iter().map(|one| one[place % one.len()]).sum();
        let (of_value, of_level) = self.persistence(ahead);
        let deviation = of_value * self.residuals[last] + of_level * self.levels[last];
        (self.base + self.slope * place as f64 + pattern + deviation).max(0.0)
    }

    /// How much of a residual and of its level remained after `ahead` steps, by least squares.
    fn persistence(&self, ahead: usize) -> (f64, f64) {
        let [mut xx, mut xl, mut ll, mut xy, mut ly] = [0.0_f64; 5];
        let later = self.residuals.iter().skip(ahead);
        for ((x, l), y) in self.residuals.iter().zip(&self.levels).zip(later) {
            if (x + y).is_finite() {
                (xx, xl, ll, xy, ly) = (xx + x * x, xl + x * l, ll + l * l, xy + x * y, ly + l * y);
            }
        }
        // A deviation that is larger than all earlier ones together is expected to stay.
        let prior = self.residuals[self.residuals.len() - 1].powi(2) * ahead.min(12) as f64;
        let xx = xx + prior;
        let xy = xy + prior;
        let ll = ll * (1.0 + RIDGE);
        let of_value = (xy * ll - ly * xl) / (xx * ll - xl.powi(2));
        if !of_value.is_finite() {
            return (1.0, 0.0);
        }
        let of_value = of_value.clamp(0.0, 1.0);
        (of_value, ((ly - of_value * xl) / ll).clamp(0.0, 1.0 - of_value))
    }
}

/// Subtracts what repeats every `period` steps, and returns it.
fn remove_pattern(values: &mut [f64], period: usize) -> Vec<f64> {
    let mut slots = vec![(0.0_f64, 0.0_f64); period];
    for (i, value) in values.iter().enumerate().filter(|(_, value)| value.is_finite()) {
        slots[i % period].0 += value;
        slots[i % period].1 += 1.0;
    }
    // The mean of the other periods.
    let others = |i: usize, value: f64| {
        let (sum, count) = slots[i % period];
        if count > 1.0 && value.is_finite() { (sum - value) / (count - 1.0) } else { 0.0 }
    };
    let mut product = 0.0;
    let mut square = 0.0;
    for (i, value) in values.iter().enumerate().filter(|(_, value)| value.is_finite()) {
        product += value * others(i, *value);
        square += others(i, *value).powi(2);
    }
    let is_tested = 2 * slots.iter().filter(|(_, count)| *count > 1.0).count() >= period;
    let trust =
        if is_tested && square > 0.0 { f64::clamp(product / square, 0.0, 1.0) } else { 0.0 };
    for (i, value) in values.iter_mut().enumerate() {
        let is_alone = slots[i % period].1 < 2.0;
        *value -= trust * if is_alone { *value } else { others(i, *value) };
    }
    slots.iter().map(|(sum, count)| trust * sum / count.max(1.0)).collect()
}

/// Errors at one horizon: the sum of absolute errors in percent of the sum of the values.
#[derive(Debug, Clone, Copy)]
pub struct BacktestErrors {
    /// The number of forecasts.
    pub origins: usize,
    pub forecast: f64,
    /// Of the value a week before.
    pub last_week: f64,
    /// Of the last known value.
    pub last_value: f64,
}

/// Rolling origin: after the first two weeks, forecasts every `stride` steps from earlier values
/// only. Horizons are in steps, from 1 to a week.
pub fn backtest(
    values: &[f64],
    step_ms: i64,
    stride: usize,
    horizons: &[usize],
) -> Vec<BacktestErrors> {
    let week = (7 * 24 * HOUR_MS / step_ms.max(1)) as usize;
    let mut sums = vec![(0, 0.0, [0.0_f64; 3]); horizons.len()];
    for origin in (2 * week..values.len()).step_by(stride.max(1)) {
        let Some(model) = Forecast::fit(&values[..=origin], step_ms) else { continue };
        for (ahead, (origins, total, errors)) in horizons.iter().zip(&mut sums) {
            let Some(actual) = values.get(origin + ahead) else { continue };
            let guesses = [model.at(*ahead), values[origin + ahead - week], values[origin]];
            if (actual + guesses[1] + guesses[2]).is_finite() {
                *origins += 1;
                *total += actual.abs();
                for (error, guess) in errors.iter_mut().zip(guesses) {
                    *error += (guess - actual).abs();
                }
            }
        }
    }
    let percent = |(origins, total, errors): (usize, f64, [f64; 3])| {
        let [forecast, last_week, last_value] =
            errors.map(|error| 100.0 * error / total.max(f64::MIN_POSITIVE));
        BacktestErrors { origins, forecast, last_week, last_value }
    };
    sums.into_iter().map(percent).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hourly load: office hours, quiet weekends, growth.
    fn load(hour: usize) -> f64 {
        let is_busy = (9..17).contains(&(hour % 24)) && hour / 24 % 7 < 5;
        100.0 + hour as f64 * 0.05 + if is_busy { 80.0 } else { 0.0 }
    }

    fn noisy(hours: usize) -> Vec<f64> {
        let mut seed = 1_u64;
        let value = |hour| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            load(hour) + (seed >> 54) as f64 / 100.0 - 5.0
        };
        (0..hours).map(value).collect()
    }

    #[test]
    fn beats_last_week_and_the_last_value_despite_gaps() {
        let mut values = noisy(35 * 24);
        values[200..230].fill(f64::NAN);
        for errors in backtest(&values, HOUR_MS, 7, &[1, 6, 24, 168]) {
            assert!(errors.forecast < errors.last_week.min(errors.last_value), "{errors:?}");
        }
    }

    #[test]
    fn a_gap_at_the_end_does_not_shift_the_pattern() {
        let mut values = noisy(28 * 24);
        values[28 * 24 - 5..].fill(f64::NAN);
        let model = Forecast::fit(&values, HOUR_MS).unwrap();
        for ahead in [9, 10, 5 * 24 + 12] {
            assert!((model.at(ahead) - load(values.len() - 1 + ahead)).abs() < 10.0, "{ahead}");
        }
    }

    #[test]
    fn follows_a_new_level_which_is_no_trend() {
        let values = [vec![10.0; 3000], vec![50.0; 2]].concat();
        assert!((Forecast::fit(&values, 300_000).unwrap().at(6) - 50.0).abs() < 2.0);
        assert_eq!(steady_slope(&[[1.0; 5], [9.0; 5]].concat(), 1), Some(0.0));
    }

    #[test]
    fn needs_only_one_value() {
        assert!(Forecast::fit(&[f64::NAN], HOUR_MS).is_none());
        assert_eq!(Forecast::fit(&[3.0], HOUR_MS).unwrap().at(100), 3.0);
    }
}
