//! Queries and their results.

use crate::budget::{BudgetError, QueryBudget};
use crate::labels::Labels;
use crate::limits::QUERY_STEPS_MAX;
use crate::points::Series;
use crate::select::{MatcherError, SeriesSelection};
use crate::series_set::SeriesSet;
use promql_parser::parser::Expr;
use std::collections::BTreeMap;

use super::selections::SelectorScope;
use super::{eval, guard, selections};

/// A series is stale this many milliseconds after its last sample: agents miss single measurements.
pub const LOOKBACK_MS: i64 = 60_000;

/// Why a query fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// It is not valid PromQL, or uses something unsupported.
    #[error("{0}")]
    Invalid(String),
    /// Its evaluation failed.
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

/// The evaluation times of a query, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuerySteps {
    pub(super) start: i64,
    pub(super) interval: i64,
    pub(super) count: i64,
    /// To which `@ end()` refers; the last point in time may be before.
    pub(super) end: i64,
}

impl QuerySteps {
    /// A single one.
    pub fn once(at: i64) -> Self {
        Self { start: at, interval: 1, count: 1, end: at }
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
        Ok(Self { start, interval: every, count, end })
    }

    pub(super) fn times(self) -> impl Iterator<Item = i64> + Clone {
        (0..self.count).map(move |step| self.start + step * self.interval)
    }

    pub(super) fn time(self, step: usize) -> i64 {
        self.start + i64::try_from(step).unwrap_or_default() * self.interval
    }

    pub(super) fn last(self) -> i64 {
        self.start + (self.count - 1) * self.interval
    }

    pub(super) fn len(self) -> usize {
        usize::try_from(self.count).unwrap_or_default()
    }
}

/// Numbers with their times, in milliseconds.
pub type Values = Vec<(i64, f64)>;

/// The result of a query.
#[derive(Debug, Clone, PartialEq)]
pub enum QueryResult {
    /// Numbers without labels.
    Scalar(Values),
    /// A text.
    Text(String),
    /// One number of each series.
    Vector(Vec<(Labels, i64, f64)>),
    /// Several numbers of each series.
    Matrix(Vec<(Labels, Values)>),
}

impl QueryResult {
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

/// A parsed PromQL query.
#[derive(Debug, Clone)]
pub struct Query(Expr);

/// Selections by their text: each is needed only once.
pub(super) type Selections = BTreeMap<String, SeriesSelection>;

/// The series of each selection, and the budget for computing an answer from them.
#[derive(Debug, Clone, Default)]
pub struct QueryData {
    pub(super) series: BTreeMap<String, Vec<Series>>,
    pub(super) budget: QueryBudget,
}

impl QueryData {
    /// For series that are read within this budget.
    pub fn within(budget: QueryBudget) -> Self {
        Self { series: BTreeMap::new(), budget }
    }

    /// Adds what was found for a selection.
    pub fn put(&mut self, selection: String, found: SeriesSet) {
        self.series.insert(selection, found.into_series());
    }
}

impl Query {
    /// Parses a query.
    ///
    /// # Errors
    /// It is invalid.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        Self::parse_within(text, &QueryBudget::default())
    }

    /// Like [`parse`](Self::parse); its memory stays reserved.
    ///
    /// # Errors
    /// It is invalid, or the budget is used up.
    pub fn parse_within(text: &str, budget: &QueryBudget) -> Result<Self, QueryError> {
        let text = guard::check(text, budget)?;
        promql_parser::parser::parse(&text).map(Self).map_err(|error| guard::invalid(&error))
    }

    /// Whether its result is a scalar or an instant vector.
    pub fn is_numeric(&self) -> bool {
        use promql_parser::parser::value::ValueType;
        matches!(self.0.value_type(), ValueType::Scalar | ValueType::Vector)
    }

    /// The selections that it needs, by their text.
    ///
    /// # Errors
    /// It uses something unsupported.
    pub fn selections(&self, steps: QuerySteps) -> Result<Selections, QueryError> {
        selections::collect(&self.0, steps, SelectorScope::All)
    }

    /// Those of its selections for which no `or` has an alternative.
    ///
    /// # Errors
    /// It uses something unsupported.
    pub fn required_selections(&self, steps: QuerySteps) -> Result<Selections, QueryError> {
        selections::collect(&self.0, steps, SelectorScope::OutsideOr)
    }

    /// Evaluates it as an instant query.
    ///
    /// # Errors
    /// The evaluation fails.
    pub fn evaluate_instant(&self, at: i64, data: &QueryData) -> Result<QueryResult, QueryError> {
        eval::eval_instant(&self.0, at, data)
    }

    /// Evaluates it as a range query.
    ///
    /// # Errors
    /// The evaluation fails.
    pub fn evaluate_range(
        &self,
        steps: QuerySteps,
        data: &QueryData,
    ) -> Result<QueryResult, QueryError> {
        eval::eval_range(&self.0, steps, data)
    }
}

/// A number as Prometheus writes it.
pub fn format_number(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        value => value.to_string(),
    }
}
