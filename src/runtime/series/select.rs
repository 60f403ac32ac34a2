//! Selects series by their labels and a time range.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::budget::{BudgetError, QueryBudget};
use super::job_label;
use super::labels::{Labels, NAME};
use super::pattern::LabelPattern;
use crate::limits::SERIES_PATTERN_BYTES_MAX;

/// Label matchers and a time range.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SeriesSelection {
    /// All of them have to match.
    pub matchers: Vec<Matcher>,
    /// After this time, in milliseconds since 1970.
    pub from: i64,
    /// Up to and including this time.
    pub to: i64,
    /// Only their labels.
    pub labels_only: bool,
}

impl SeriesSelection {
    /// The metric name, if only one is selected.
    pub fn name(&self) -> Option<&str> {
        self.value_of(NAME)
    }

    /// The value that a label must equal.
    pub fn value_of(&self, label: &str) -> Option<&str> {
        let exact = |matcher: &&Matcher| matcher.label == label && matcher.how == MatchKind::Is;
        self.matchers.iter().find(exact).map(|matcher| matcher.value.as_str())
    }

    /// Only its conditions on a label.
    pub fn matchers_of(&self, label: &str) -> Vec<Matcher> {
        self.matchers.iter().filter(|matcher| matcher.label == label).cloned().collect()
    }

    /// Whether a series with this value of a label may pass.
    pub(crate) fn allows(&self, label: &str, value: &str, budget: &QueryBudget) -> bool {
        let mut own = self.matchers.iter().filter(|matcher| matcher.label == label);
        own.all(|matcher| matcher.matches_value(value, budget) != Ok(false))
    }

    /// Whether a series passes all matchers.
    ///
    /// # Errors
    /// The budget is used up.
    pub fn matches(&self, labels: &Labels, budget: &QueryBudget) -> Result<bool, BudgetError> {
        budget.check()?;
        for matcher in &self.matchers {
            let added = if job_label::affects(&matcher.label, labels) {
                job_label::added(labels)
            } else {
                None
            };
            let labels = added.as_ref().unwrap_or(labels);
            if !matcher.matches_value(labels.get(&matcher.label), budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Memory of its regular expressions.
    pub fn pattern_bytes(&self) -> usize {
        self.matchers.iter().flat_map(|matcher| &matcher.pattern).map(LabelPattern::bytes).sum()
    }
}

/// A condition for the value of one label.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "(String, MatchKind, String)", into = "(String, MatchKind, String)")]
pub struct Matcher {
    label: String,
    how: MatchKind,
    value: String,
    pattern: Option<LabelPattern>,
}

/// How a label's value is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MatchKind {
    Is,
    IsNot,
    Matches,
    MatchesNot,
}

impl MatchKind {
    /// The condition in PromQL.
    pub(crate) fn text(self, label: &str, value: &str) -> String {
        let how = match self {
            Self::Is => "=",
            Self::IsNot => "!=",
            Self::Matches => "=~",
            Self::MatchesNot => "!~",
        };
        format!("{label}{how}{value:?}")
    }
}

/// An invalid matcher.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MatcherError(String);

impl Matcher {
    /// The label has this value; an empty value matches series without the label.
    pub fn is(label: &str, value: &str) -> Self {
        let label = label.to_owned();
        let value = value.to_owned();
        Self { label, how: MatchKind::Is, value, pattern: None }
    }

    /// The label has one of these values. Each matcher covers as many as fit into one pattern.
    ///
    /// # Errors
    /// A value is too long for a pattern.
    pub fn each_of<'a>(
        label: &str,
        values: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<Self>, MatcherError> {
        let mut patterns: Vec<String> = Vec::new();
        for value in values.into_iter().map(regex::escape) {
            match patterns.last_mut() {
                Some(last) if last.len() + value.len() < SERIES_PATTERN_BYTES_MAX => {
                    last.extend(["|", &value]);
                }
                _ => patterns.push(value),
            }
        }
        patterns
            .into_iter()
            .map(|text| Self::new(label.to_owned(), MatchKind::Matches, text))
            .collect()
    }

    /// The series has this name.
    pub fn named(name: &str) -> Self {
        Self::is(NAME, name)
    }

    pub(crate) fn new(label: String, how: MatchKind, value: String) -> Result<Self, MatcherError> {
        let pattern = match how {
            MatchKind::Is | MatchKind::IsNot => None,
            MatchKind::Matches | MatchKind::MatchesNot => Some(
                LabelPattern::new(&value).map_err(|why| MatcherError(format!("{label}: {why}")))?,
            ),
        };
        Ok(Self { label, how, value, pattern })
    }

    fn matches_value(&self, value: &str, budget: &QueryBudget) -> Result<bool, BudgetError> {
        let is_equal = match &self.pattern {
            Some(pattern) => pattern.is_match(value, budget)?,
            None => self.value == value,
        };
        Ok(is_equal == matches!(self.how, MatchKind::Is | MatchKind::Matches))
    }
}

impl TryFrom<(String, MatchKind, String)> for Matcher {
    type Error = MatcherError;
    fn try_from((label, how, value): (String, MatchKind, String)) -> Result<Self, MatcherError> {
        Self::new(label, how, value)
    }
}

impl From<Matcher> for (String, MatchKind, String) {
    fn from(matcher: Matcher) -> Self {
        (matcher.label, matcher.how, matcher.value)
    }
}

impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.how.text(&self.label, &self.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_beyond_one_pattern_are_each_matched_once() {
        let values: Vec<_> = (0..200).map(|number| format!("p.{number:060}")).collect();
        let all = Matcher::each_of("l", values.iter().map(String::as_str)).unwrap();
        let budget = QueryBudget::new(&crate::QueryMemory::default(), Default::default());
        let hits = |value: &str| {
            all.iter().filter(|one| one.matches_value(value, &budget).unwrap()).count()
        };
        assert!(all.len() > 1 && values.iter().all(|value| hits(value) == 1));
        assert_eq!(["", "p", &values[0].replace('.', "x")].map(hits), [0; 3]);
    }
}
