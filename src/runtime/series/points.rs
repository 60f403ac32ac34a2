//! The samples of a series as queries see them: recent ones raw, older ones as rollups.

use super::labels::Labels;

/// A series with its samples.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Series {
    pub labels: Labels,
    pub points: Points,
}

/// The aggregate of the samples of some minutes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rollup {
    pub min: f64,
    pub max: f64,
    pub sum: f64,
    /// The number of samples.
    pub count: f64,
}

impl Rollup {
    /// The rollup of a single sample.
    pub(crate) fn one(value: f64) -> Self {
        Self { min: value, max: value, sum: value, count: 1.0 }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        self.sum += other.sum;
        self.count += other.count;
    }
}

/// Samples in order of time.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Points {
    /// Milliseconds since 1970.
    pub at: Vec<i64>,
    /// The value at each time; for a rollup, its last value.
    pub value: Vec<f64>,
    /// The leading points are rollups, each with the milliseconds that it covers.
    pub rollups: Vec<(i64, Rollup)>,
}

impl Points {
    pub(crate) fn push(&mut self, at: i64, value: f64) {
        self.at.push(at);
        self.value.push(value);
    }

    /// Rollups come before raw samples.
    pub(crate) fn push_rollup(&mut self, at: i64, last: f64, distance: i64, row: Rollup) {
        debug_assert!(self.rollups.len() == self.at.len(), "rows come first");
        self.push(at, last);
        self.rollups.push((distance, row));
    }

    /// The number of points.
    pub fn len(&self) -> usize {
        self.at.len()
    }

    pub fn is_empty(&self) -> bool {
        self.at.is_empty()
    }

    /// Bytes of memory.
    pub(crate) fn bytes(&self) -> usize {
        8 * (self.at.capacity() + self.value.capacity())
            + size_of::<(i64, Rollup)>() * self.rollups.capacity()
    }

    /// Frees the capacity that was left for growth.
    pub(crate) fn shrink(&mut self) {
        self.at.shrink_to_fit();
        self.value.shrink_to_fit();
        self.rollups.shrink_to_fit();
    }

    /// The milliseconds that the point at `index` covers; 0 for a raw sample.
    pub(crate) fn resolution(&self, index: usize) -> i64 {
        self.rollups.get(index).map_or(0, |(distance, _)| *distance)
    }

    /// The point at `index` as a rollup.
    pub(crate) fn rollup(&self, index: usize) -> Rollup {
        let one = || Rollup::one(self.value.get(index).copied().unwrap_or(f64::NAN));
        self.rollups.get(index).map_or_else(one, |(_, row)| *row)
    }

    /// Merges another copy. Rollups of a time for which there are raw samples are dropped.
    pub(crate) fn merge(&mut self, other: Self) {
        if self.at == other.at && self.rollups.len() == other.rollups.len() {
            return;
        }
        if self.is_empty() {
            *self = other;
            return;
        }
        // Most parts come in the order of their times.
        let keeps_order = other.rollups.is_empty() || self.rollups.len() == self.at.len();
        if keeps_order && self.at.last() < other.at.first() {
            self.at.reserve_exact(other.at.len());
            self.value.reserve_exact(other.value.len());
            self.rollups.reserve_exact(other.rollups.len());
            self.at.extend(other.at);
            self.value.extend(other.value);
            self.rollups.extend(other.rollups);
            return;
        }
        let fine = |points: &Self| points.at.get(points.rollups.len()).copied();
        let from = [fine(self), fine(&other)].into_iter().flatten().min().unwrap_or(i64::MAX);
        let mut merged = Self::default();
        let one = std::mem::take(self);
        let two = other;
        let mut i = 0;
        let mut k = 0;
        while i < one.len() || k < two.len() {
            let first = one.at.get(i).copied();
            let second = two.at.get(k).copied();
            let takes_one = second.is_none_or(|second| first.is_some_and(|first| first <= second));
            let (points, index) = if takes_one { (&one, i) } else { (&two, k) };
            // Of two for the same time, the first is as good as the other.
            let at = points.at.get(index).copied().unwrap_or_default();
            i += usize::from(first == Some(at));
            k += usize::from(second == Some(at));
            let value = points.value.get(index).copied().unwrap_or(f64::NAN);
            match points.rollups.get(index) {
                Some((distance, row)) if at < from => {
                    merged.push_rollup(at, value, *distance, *row)
                }
                Some(_) => {}
                None => merged.push(at, value),
            }
        }
        *self = merged;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(rows: &[i64], singles: &[i64]) -> Points {
        let mut points = Points::default();
        for at in rows {
            points.push_rollup(*at, 1.0, 300, Rollup::one(1.0));
        }
        for at in singles {
            points.push(*at, 2.0);
        }
        points
    }

    #[test]
    fn copies_complete_each_other() {
        let mut one = points(&[100, 200], &[300, 310, 330]);
        one.merge(points(&[100, 200, 300], &[320, 330, 340]));
        assert_eq!(one, points(&[100, 200], &[300, 310, 320, 330, 340]));
        let mut none = Points::default();
        none.merge(one.clone());
        assert_eq!(none, one);
        one.merge(Points::default());
        assert_eq!(none, one);
    }
}
