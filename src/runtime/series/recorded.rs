//! The results of recording rules: as later rules of their group see them, and as they are stored.
//!
//! A result is stored one point of the grid after the time that it was computed for. It is written
//! before that point is reached, so that readers find no gap between two results a minute apart.

use std::collections::BTreeMap;

use super::promql::{LOOKBACK_MS, Values};
use super::{
    BudgetError, GRID_MS, Labels, Points, QueryBudget, SampleBatch, SampleGroup, SeriesSelection,
    SeriesSet,
};

/// Marks stored series whose labels come from a rule, and so get no `job`. Queries never see it.
pub(crate) const MARK: &str = "__rule__";
/// Keeps a batch far below its size limit.
const BATCH_BYTES: usize = 1 << 20;

/// Results that are not stored yet. A series without values has ended.
#[derive(Debug, Clone, Default)]
pub struct RecordedSeries(pub BTreeMap<Labels, Values>);

impl RecordedSeries {
    /// Adds the results that match a selection to what was found for it, for a query at `at`.
    ///
    /// # Errors
    /// The budget is used up.
    pub fn add_to(
        &self,
        found: &mut SeriesSet,
        selection: &SeriesSelection,
        at: i64,
        budget: &QueryBudget,
    ) -> Result<(), BudgetError> {
        let name = selection.name();
        let from = self.0.range(Labels::new(name.unwrap_or_default(), [])..);
        for (labels, values) in
            from.take_while(|(labels, _)| name.is_none_or(|name| labels.name() == name))
        {
            if !selection.matches(&labels.with(MARK, "1"), budget)? {
                continue;
            }
            if let Some(stored) = found.series.get_mut(labels) {
                stored.at.iter_mut().for_each(|at| *at -= GRID_MS);
            }
            let Some((first, _)) = values.first() else {
                if selection.from >= at - LOOKBACK_MS {
                    found.series.remove(labels);
                }
                continue;
            };
            let mut points: Points = found.series.remove(labels).unwrap_or_default();
            let earlier = points.at.partition_point(|at| at < first);
            points.at.truncate(earlier);
            points.value.truncate(earlier);
            points.rollups.truncate(earlier);
            values.iter().for_each(|(at, value)| points.push(*at, *value));
            budget.reserve(found.put(labels.clone(), points))?;
        }
        Ok(())
    }

    /// The last value of each series, to be stored as the result for `at`.
    pub fn batches(&self, at: i64) -> Vec<SampleBatch> {
        let mut last =
            self.0.iter().filter_map(|(labels, values)| Some((labels.clone(), values.last()?.1)));
        batches((at.div_euclid(GRID_MS) + 1) * GRID_MS, &mut last)
    }
}

/// Batches that store samples with exactly these labels.
pub fn batches(at: i64, samples: &mut dyn Iterator<Item = (Labels, f64)>) -> Vec<SampleBatch> {
    let mut groups = Vec::new();
    let mut bytes = BATCH_BYTES;
    for (labels, value) in samples {
        if bytes >= BATCH_BYTES {
            groups.push(SampleGroup::new([(MARK, "1".to_owned())]));
            bytes = 0;
        }
        bytes += labels.bytes() + 16;
        if let Some(group) = groups.last_mut() {
            group.add_with(labels.name(), labels.iter(), value);
        }
    }
    let batch = |group| SampleBatch { at, groups: vec![group], ..SampleBatch::default() };
    groups.into_iter().map(batch).collect()
}
