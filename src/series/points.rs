//! The numbers of a series as questions see them: recent ones each, older ones many in one.

use super::labels::Labels;

/// A series with its numbers.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Series {
    /// Its name and labels.
    pub labels: Labels,
    /// Its numbers.
    pub points: Points,
}

/// What is left of the numbers of some minutes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Row {
    /// The smallest.
    pub min: f64,
    /// The largest.
    pub max: f64,
    /// All added.
    pub sum: f64,
    /// How many they were.
    pub count: f64,
}

impl Row {
    /// Of a single number.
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

/// Numbers in the order of their times.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Points {
    /// Milliseconds since 1970.
    pub at: Vec<i64>,
    /// The number of that time; of a row, the last one.
    pub value: Vec<f64>,
    /// The first of them are rows, each with the milliseconds that it stands for.
    pub rows: Vec<(i64, Row)>,
}

impl Points {
    pub(crate) fn push(&mut self, at: i64, value: f64) {
        self.at.push(at);
        self.value.push(value);
    }

    /// Rows come before single numbers.
    pub(crate) fn push_row(&mut self, at: i64, last: f64, distance: i64, row: Row) {
        debug_assert!(self.rows.len() == self.at.len(), "rows come first");
        self.push(at, last);
        self.rows.push((distance, row));
    }

    /// How many numbers there are.
    pub fn len(&self) -> usize {
        self.at.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.at.is_empty()
    }

    /// Bytes of memory.
    pub(crate) fn bytes(&self) -> usize {
        8 * (self.at.capacity() + self.value.capacity())
            + size_of::<(i64, Row)>() * self.rows.capacity()
    }

    /// Frees the capacity that was left for growth.
    pub(crate) fn shrink(&mut self) {
        self.at.shrink_to_fit();
        self.value.shrink_to_fit();
        self.rows.shrink_to_fit();
    }

    /// The milliseconds for which the number at `index` stands; 0 if it is a single one.
    pub(crate) fn distance(&self, index: usize) -> i64 {
        self.rows.get(index).map_or(0, |(distance, _)| *distance)
    }

    /// What the number at `index` stands for.
    pub(crate) fn row(&self, index: usize) -> Row {
        let one = || Row::one(self.value.get(index).copied().unwrap_or(f64::NAN));
        self.rows.get(index).map_or_else(one, |(_, row)| *row)
    }

    /// Adds those of another copy. Rows of a time from which single numbers are there are left out.
    pub(crate) fn merge(&mut self, other: Self) {
        if self.at == other.at && self.rows.len() == other.rows.len() {
            return;
        }
        if self.is_empty() {
            *self = other;
            return;
        }
        // Most parts come in the order of their times.
        let keeps_order = other.rows.is_empty() || self.rows.len() == self.at.len();
        if keeps_order && self.at.last() < other.at.first() {
            self.at.reserve_exact(other.at.len());
            self.value.reserve_exact(other.value.len());
            self.rows.reserve_exact(other.rows.len());
            self.at.extend(other.at);
            self.value.extend(other.value);
            self.rows.extend(other.rows);
            return;
        }
        let fine = |points: &Self| points.at.get(points.rows.len()).copied();
        let from = [fine(self), fine(&other)].into_iter().flatten().min().unwrap_or(i64::MAX);
        let mut merged = Self::default();
        let (one, two) = (std::mem::take(self), other);
        let (mut i, mut k) = (0, 0);
        while i < one.len() || k < two.len() {
            let (first, second) = (one.at.get(i).copied(), two.at.get(k).copied());
            let takes_one = second.is_none_or(|second| first.is_some_and(|first| first <= second));
            let (points, index) = if takes_one { (&one, i) } else { (&two, k) };
            // Of two for the same time, the first is as good as the other.
            let at = points.at.get(index).copied().unwrap_or_default();
            i += usize::from(first == Some(at));
            k += usize::from(second == Some(at));
            let value = points.value.get(index).copied().unwrap_or(f64::NAN);
            match points.rows.get(index) {
                Some((distance, row)) if at < from => merged.push_row(at, value, *distance, *row),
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
            points.push_row(*at, 1.0, 300, Row::one(1.0));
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
