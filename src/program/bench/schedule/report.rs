//! The results of `orch bench schedule`: a sample for each measurement, and a row for equal ones.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::trace::TraceReport;
use crate::Spread;
use crate::config::BenchContext;
use crate::tables::{Outcome, object, spread};

/// One measurement.
#[derive(Debug, Default)]
pub(super) struct ScheduleSample {
    pub(super) what: &'static str,
    pub(super) servers: Option<u8>,
    pub(super) placed: u64,
    pub(super) preempted: u64,
    /// Allocations that passed the check afterwards.
    pub(super) checked: u64,
    pub(super) total: Duration,
    /// The planner's part of the total; only known in memory, where the rest is applying.
    pub(super) decide: Option<Duration>,
    /// Figures of this case alone, by their JSON field.
    pub(super) figures: BTreeMap<&'static str, f64>,
}

/// The samples of all runs. Counts are those of the last run, single figures are medians.
#[derive(Debug, Serialize)]
pub(super) struct ScheduleRow {
    what: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    servers: Option<u8>,
    placements: u64,
    preempted: u64,
    checked: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    decide_ms: Option<Spread>,
    #[serde(skip_serializing_if = "Option::is_none")]
    apply_ms: Option<Spread>,
    total_ms: Spread,
    per_second: f64,
    #[serde(flatten)]
    figures: BTreeMap<&'static str, f64>,
}

impl ScheduleRow {
    /// The rows, in the order of their first samples.
    pub(super) fn group(mut samples: Vec<ScheduleSample>) -> Vec<Self> {
        let mut rows = Vec::new();
        while let Some(key) = samples.first().map(|first| (first.what, first.servers)) {
            let (equal, rest): (Vec<_>, Vec<_>) =
                samples.into_iter().partition(|sample| (sample.what, sample.servers) == key);
            rows.extend(Self::of(&equal));
            samples = rest;
        }
        rows
    }

    fn of(samples: &[ScheduleSample]) -> Option<Self> {
        let last = samples.last()?;
        let mut figures = BTreeMap::new();
        for name in samples.iter().flat_map(|sample| sample.figures.keys()) {
            figures.insert(*name, column(samples, &|one| one.figures.get(name).copied())?.median);
        }
        let rates = column(samples, &|one| Some(one.placed as f64 / one.total.as_secs_f64()))?;
        Some(Self {
            what: last.what,
            servers: last.servers,
            placements: last.placed,
            preempted: last.preempted,
            checked: last.checked,
            decide_ms: column(samples, &|one| one.decide.map(as_millis)),
            apply_ms: column(samples, &|one| Some(as_millis(one.total - one.decide?))),
            total_ms: column(samples, &|one| Some(as_millis(one.total)))?,
            per_second: rates.median,
            figures,
        })
    }

    fn title(&self) -> String {
        match self.servers {
            None => self.what.to_owned(),
            Some(1) => format!("{}, 1 server", self.what),
            Some(count) => format!("{}, {count} servers", self.what),
        }
    }
}

fn column(
    samples: &[ScheduleSample],
    value: &dyn Fn(&ScheduleSample) -> Option<f64>,
) -> Option<Spread> {
    let values: Vec<f64> = samples.iter().filter_map(value).collect();
    (!values.is_empty()).then(|| Spread::of(values))
}

pub(super) fn as_millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// The number of placements over time.
#[derive(Default)]
pub(super) struct PlacementCurve(Vec<(u64, Duration)>);

impl PlacementCurve {
    pub(super) fn record(&mut self, placed: u64, elapsed: Duration) {
        if placed > self.0.last().map_or(0, |last| last.0) {
            self.0.push((placed, elapsed));
        }
    }

    /// The rate of the last tenth relative to that of the first; none with under ten points.
    pub(super) fn last_tenth_ratio(&self) -> Option<(&'static str, f64)> {
        if self.0.len() < 10 {
            return None;
        }
        let (all, end) = *self.0.last()?;
        let (first, until) = *self.0.iter().find(|point| point.0 * 10 >= all)?;
        let (before, since) = *self.0.iter().rfind(|point| point.0 * 10 <= all * 9)?;
        let rate = |placed: u64, time: Duration| placed as f64 / time.as_secs_f64();
        Some(("last_tenth_ratio", rate(all - before, end - since) / rate(first, until)))
    }
}

pub(super) fn of_rows(rows: &[ScheduleRow], context: &BenchContext<'_>) -> Outcome {
    let time = |time: Option<Spread>| time.as_ref().map_or_else(|| "-".to_owned(), spread);
    let cells = rows.iter().map(|row| {
        vec![
            row.title(),
            row.placements.to_string(),
            time(row.decide_ms),
            time(row.apply_ms),
            format!("{:.1}", row.total_ms.median),
            format!("{:.0}", row.per_second),
            row.checked.to_string(),
        ]
    });
    let headers = ["WHAT", "PLACEMENTS", "DECIDE ms", "APPLY ms", "ALL ms", "PLACED/s", "CHECKED"];
    let mut text = context.table(&headers, cells);
    let mut figures = Vec::new();
    for row in rows {
        for (name, value) in &row.figures {
            figures.push(vec![row.title(), name.replace('_', " "), format!("{value:.2}")]);
        }
    }
    if !figures.is_empty() {
        text.push_str("\n\n");
        text.push_str(&context.table(&["WHAT", "FIGURE", "VALUE"], figures.into_iter()));
    }
    object(&rows, text)
}

pub(super) fn of_trace(report: &TraceReport, context: &BenchContext<'_>) -> Outcome {
    let cells = report.lines().into_iter().map(|(what, value)| vec![what.to_owned(), value]);
    object(report, context.table(&["WHAT", "VALUE"], cells))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slower_end_lowers_the_ratio() {
        let mut curve = PlacementCurve::default();
        for step in 1..=9 {
            curve.record(step * 100, Duration::from_secs(step));
        }
        assert_eq!(curve.last_tenth_ratio(), None);
        curve.record(900, Duration::from_secs(12));
        curve.record(1000, Duration::from_secs(13));
        assert_eq!(curve.last_tenth_ratio(), Some(("last_tenth_ratio", 0.25)));
    }
}
