//! The result of a selection: series merged from several files, time spans and servers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::job_label;
use super::labels::Labels;
use super::points::{Points, Rollup, Series};
use super::store::SeriesError;
use crate::limits::SERIES_NUMBERS_MAX;

/// Bytes of memory of a series beside its labels and samples.
const SERIES_BYTES: usize = 192;

/// The selected series, and why some may be missing.
#[derive(Debug, Clone, Default)]
pub struct SeriesSet {
    pub(crate) series: BTreeMap<Labels, Points>,
    /// Why something is missing.
    pub gaps: Vec<String>,
}

/// A part of the answer of another server.
#[derive(Debug, Serialize, Deserialize)]
struct WireSeries {
    labels: Labels,
    at: Vec<i64>,
    value: Vec<f64>,
    rows: Vec<(i64, [f64; 4])>,
}

impl SeriesSet {
    /// An empty result, with the reason.
    pub fn missing(why: String) -> Self {
        Self { gaps: vec![why], ..Self::default() }
    }

    /// Adds samples of a series, and returns the bytes of memory that this took.
    pub(crate) fn put(&mut self, labels: Labels, points: Points) -> usize {
        let mut bytes = SERIES_BYTES + labels.bytes();
        let known = self.series.entry(labels).and_modify(|_| bytes = 0).or_default();
        let before = known.bytes();
        known.merge(points);
        known.shrink();
        bytes + known.bytes().saturating_sub(before)
    }

    /// Adds the label `job` to stored series, and merges those that then have the same labels.
    #[must_use]
    pub fn with_job_labels(mut self) -> Self {
        for (labels, points) in std::mem::take(&mut self.series) {
            self.put(job_label::added(&labels).unwrap_or(labels), points);
        }
        self
    }

    /// Removes the samples up to a time, the rollups that may have some, and series without others.
    pub fn remove_until(&mut self, at: i64) {
        self.series.retain(|_, points| {
            let is_old = |index: &usize| points.at[*index] - points.resolution(*index) <= at;
            let count = (0..points.len()).take_while(is_old).count();
            points.at.drain(..count);
            points.value.drain(..count);
            points.rollups.drain(..count.min(points.rollups.len()));
            !points.is_empty()
        });
    }

    /// Bytes of memory.
    pub fn bytes(&self) -> usize {
        let each = self.series.iter();
        each.map(|(labels, points)| SERIES_BYTES + labels.bytes() + points.bytes()).sum()
    }

    /// Merges the result of another server.
    ///
    /// # Errors
    /// There are too many samples.
    pub fn add(&mut self, other: Self) -> Result<(), SeriesError> {
        for (labels, points) in other.series {
            self.put(labels, points);
        }
        for gap in other.gaps {
            if !self.gaps.contains(&gap) {
                self.gaps.push(gap);
            }
        }
        if self.sample_count() > SERIES_NUMBERS_MAX {
            return Err(SeriesError::TooMany);
        }
        Ok(())
    }

    pub fn sample_count(&self) -> usize {
        self.series.values().map(Points::len).sum()
    }

    /// How many series there are.
    pub fn len(&self) -> usize {
        self.series.len()
    }

    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Names and labels of the series, in order.
    pub fn labels(&self) -> impl Iterator<Item = &Labels> {
        self.series.keys()
    }

    /// The series, in the order of their labels.
    pub fn into_series(self) -> Vec<Series> {
        self.series.into_iter().map(|(labels, points)| Series { labels, points }).collect()
    }

    /// Encodes it as messages of about `bytes` each.
    ///
    /// # Errors
    /// They can't be encoded.
    pub fn pack(self, bytes: usize) -> Result<Vec<Vec<u8>>, rmp_serde::encode::Error> {
        let mut messages = Vec::new();
        let mut parts = Vec::new();
        let mut size = 0;
        let mut series = self.series.into_iter().peekable();
        while let Some((labels, points)) = series.next() {
            size += 17 * points.len() + 41 * points.rollups.len() + labels.bytes().max(256);
            let rows = points.rollups.iter();
            let rows = rows.map(|(every, r)| (*every, [r.min, r.max, r.sum, r.count])).collect();
            parts.push(WireSeries { labels, at: points.at, value: points.value, rows });
            if size >= bytes || series.peek().is_none() {
                let mut message = rmp_serde::to_vec(&std::mem::take(&mut parts))?;
                message.shrink_to_fit();
                messages.push(message);
                size = 0;
            }
        }
        Ok(messages)
    }

    /// Adds a message of another server, and returns the bytes of memory that this took.
    ///
    /// # Errors
    /// It can't be decoded.
    pub fn unpack(&mut self, message: &[u8]) -> Result<usize, rmp_serde::decode::Error> {
        let parts: Vec<WireSeries> = rmp_serde::from_slice(message)?;
        let mut bytes = 0;
        for WireSeries { labels, at, value, rows } in parts {
            if !labels.is_well_formed()
                || at.len() != value.len()
                || rows.len() > at.len()
                || !at.is_sorted()
            {
                return Err(rmp_serde::decode::Error::Uncategorized(
                    "numbers without times".into(),
                ));
            }
            let row = |(every, [min, max, sum, count]): (i64, [f64; 4])| {
                (every, Rollup { min, max, sum, count })
            };
            let rows = rows.into_iter().map(row).collect();
            bytes += self.put(labels, Points { at, value, rollups: rows });
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_found_travels_in_parts() {
        let mut found = SeriesSet::default();
        for number in 0..20 {
            let labels = Labels::new("up", [("n", number.to_string().as_str())]);
            let points = found.series.entry(labels).or_default();
            points.push_rollup(300_000, 1.0, 300_000, Rollup::one(1.0));
            points.push(315_000, f64::from(number));
        }
        let messages = found.clone().pack(2000).unwrap();
        assert!(messages.len() > 2, "{}", messages.len());
        let mut again = SeriesSet::default();
        for message in messages {
            let before = again.bytes();
            assert_eq!(again.unpack(&message).unwrap() + before, again.bytes());
            // A second copy changes nothing.
            assert_eq!(again.unpack(&message).unwrap(), 0);
        }
        assert_eq!(again.series, found.series);
        assert_eq!((again.len(), again.sample_count()), (20, 40));
        assert!(again.unpack(b"junk").is_err());
    }
}
