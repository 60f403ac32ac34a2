//! Quantiles of histograms, whose buckets are series with the label `le`.

use std::collections::BTreeMap;

use super::QueryError;
use super::eval::{Evaluator, StepSeries};
use crate::labels::Labels;

/// The label with a bucket's upper bound.
const BOUND: &str = "le";

pub(super) fn quantiles(
    eval: &Evaluator<'_>,
    of: &[f64],
    lines: Vec<StepSeries>,
) -> Result<Vec<StepSeries>, QueryError> {
    let mut histograms: BTreeMap<Labels, Vec<(f64, StepSeries)>> = BTreeMap::new();
    for line in lines {
        eval.budget().check()?;
        // Series that are no buckets don't count.
        let Ok(bound) = line.labels.get(BOUND).parse::<f64>() else { continue };
        let labels = line.labels.nameless().with(BOUND, "");
        histograms.entry(labels).or_default().push((bound, line));
    }
    let histograms = histograms.into_iter().map(|(labels, mut buckets)| {
        buckets.sort_by(|(left, _), (right, _)| left.total_cmp(right));
        let value = |step| {
            let there = buckets.iter().filter_map(|(bound, line)| Some((*bound, line.at(step)?)));
            let there: Vec<_> = there.collect();
            if there.is_empty() {
                return None;
            }
            of.get(step).map(|of| quantile(*of, there))
        };
        eval.new_series(labels, value)
    });
    histograms.collect()
}

/// Where the quantile is within its bucket, if all numbers in it are evenly spread.
fn quantile(of: f64, buckets: Vec<(f64, f64)>) -> f64 {
    if of.is_nan() {
        return f64::NAN;
    }
    if of < 0.0 {
        return f64::NEG_INFINITY;
    }
    if of > 1.0 {
        return f64::INFINITY;
    }
    // Several with the same bound, as 1 and 1.0, are one. Counts never fall, whatever rates say.
    let mut joined: Vec<(f64, f64)> = Vec::new();
    for (bound, count) in buckets {
        match joined.last_mut() {
            Some((last, known)) if *last == bound => *known += count,
            _ => joined.push((bound, count)),
        }
    }
    let mut highest = f64::NEG_INFINITY;
    for (_, count) in &mut joined {
        highest = highest.max(*count);
        *count = highest;
    }
    let [.., (second, _), (last, all)] = joined[..] else { return f64::NAN };
    if last != f64::INFINITY || all == 0.0 || all.is_nan() {
        return f64::NAN;
    }
    let rank = of * all;
    let found = joined[..joined.len() - 1].iter().position(|(_, count)| *count >= rank);
    let Some(found) = found else { return second };
    let (end, count) = joined[found];
    let (start, before) = match found.checked_sub(1) {
        Some(previous) => joined[previous],
        None if end <= 0.0 => return end,
        None => (0.0, 0.0),
    };
    start + (end - start) * ((rank - before) / (count - before))
}
