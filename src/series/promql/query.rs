//! Questions and their answers.

use crate::budget::{Budget, BudgetError};
use crate::found::Found;
use crate::labels::Labels;
use crate::limits::QUERY_STEPS_MAX;
use crate::points::Series;
use crate::select::{MatcherError, Selection};
use promql_parser::parser::Expr;
use std::collections::BTreeMap;

use super::{eval, guard, needs};

/// A series ends so long after its last number, in milliseconds: agents miss single measurements.
pub const LOOK_BACK_MS: i64 = 60_000;

/// Why a question is not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// It is no PromQL, or something in it is not supported.
    #[error("{0}")]
    Invalid(String),
    /// It has no answer.
    #[error("{0}")]
    Failed(String),
    /// It may not continue.
    #[error(transparent)]
    Budget(#[from] BudgetError),
}

impl From<MatcherError> for QueryError {
    fn from(error: MatcherError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Points in time, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Steps {
    pub(super) start: i64,
    pub(super) every: i64,
    pub(super) count: i64,
    /// To which `@ end()` refers; the last point in time may be before.
    pub(super) end: i64,
}

impl Steps {
    /// A single one.
    pub fn once(at: i64) -> Self {
        Self { start: at, every: 1, count: 1, end: at }
    }

    /// From `start` to `end`.
    ///
    /// # Errors
    /// There are too many, or none.
    pub fn new(start: i64, end: i64, every: i64) -> Result<Self, QueryError> {
        if every <= 0 {
            return Err(QueryError::Invalid("the step must be greater than 0".to_owned()));
        }
        if end < start {
            return Err(QueryError::Invalid("the end must not be before the start".to_owned()));
        }
        let count = (end - start) / every + 1;
        if count > QUERY_STEPS_MAX {
            return Err(QueryError::Invalid(format!(
                "{count} points in time are more than the maximum of {QUERY_STEPS_MAX}; use a larger \
                 step"
            )));
        }
        Ok(Self { start, every, count, end })
    }

    pub(super) fn times(self) -> impl Iterator<Item = i64> + Clone {
        (0..self.count).map(move |step| self.start + step * self.every)
    }

    pub(super) fn time(self, step: usize) -> i64 {
        self.start + i64::try_from(step).unwrap_or_default() * self.every
    }

    pub(super) fn last(self) -> i64 {
        self.start + (self.count - 1) * self.every
    }

    pub(super) fn len(self) -> usize {
        usize::try_from(self.count).unwrap_or_default()
    }
}

/// Numbers with their times, in milliseconds.
pub type Values = Vec<(i64, f64)>;

/// The answer to a question.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// Numbers without labels.
    Scalar(Values),
    /// A text.
    Text(String),
    /// One number of each series.
    Vector(Vec<(Labels, i64, f64)>),
    /// Several numbers of each series.
    Matrix(Vec<(Labels, Values)>),
}

impl Answer {
    /// Bytes of memory.
    pub fn bytes(&self) -> usize {
        let series = |labels: &Labels, numbers: usize| {
            size_of::<(Labels, Values)>() + labels.bytes() + eval::NUMBER_BYTES * numbers
        };
        match self {
            Self::Scalar(values) => eval::NUMBER_BYTES * values.len(),
            Self::Text(text) => text.len(),
            Self::Vector(all) => all.iter().map(|(labels, ..)| series(labels, 1)).sum(),
            Self::Matrix(all) => {
                all.iter().map(|(labels, values)| series(labels, values.len())).sum()
            }
        }
    }
}

/// A question in PromQL.
#[derive(Debug, Clone)]
pub struct Query(Expr);

/// Selections by their text: each is needed only once.
pub(super) type Needs = BTreeMap<String, Selection>;

/// The series of each selection, and the budget for computing an answer from them.
#[derive(Debug, Clone, Default)]
pub struct Data {
    pub(super) series: BTreeMap<String, Vec<Series>>,
    pub(super) budget: Budget,
}

impl Data {
    /// For series that are read within this budget.
    pub fn within(budget: Budget) -> Self {
        Self { series: BTreeMap::new(), budget }
    }

    /// Adds what was found for a selection.
    pub fn put(&mut self, selection: String, found: Found) {
        self.series.insert(selection, found.into_series());
    }
}

impl Query {
    /// Reads a question.
    ///
    /// # Errors
    /// It is none.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        Self::parse_within(text, &Budget::default())
    }

    /// Like [`parse`](Self::parse); its memory stays reserved.
    ///
    /// # Errors
    /// It is none, or the budget is used up.
    pub fn parse_within(text: &str, budget: &Budget) -> Result<Self, QueryError> {
        guard::check(text, budget)?;
        promql_parser::parser::parse(text).map(Self).map_err(|error| guard::invalid(&error))
    }

    /// What it needs for an answer, by its text.
    ///
    /// # Errors
    /// It uses what is not supported.
    pub fn needs(&self, steps: Steps) -> Result<Needs, QueryError> {
        needs::of(&self.0, steps)
    }

    /// The answer for one point in time.
    ///
    /// # Errors
    /// There is none.
    pub fn at(&self, at: i64, data: &Data) -> Result<Answer, QueryError> {
        eval::once(&self.0, at, data)
    }

    /// The answer for several points in time.
    ///
    /// # Errors
    /// There is none.
    pub fn over(&self, steps: Steps, data: &Data) -> Result<Answer, QueryError> {
        eval::over(&self.0, steps, data)
    }
}

/// A number as Prometheus writes it.
pub fn number(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        value => value.to_string(),
    }
}
