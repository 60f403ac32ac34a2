//! Computes an expression for all its points in time.
//!
//! Each part reserves memory before it allocates; when it returns, only its result stays reserved.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use promql_parser::parser::{Expr, MatrixSelector, SubqueryExpr, VectorSelector};

use super::range::SampleWindow;
use super::selections::{SUBQUERY_STEP_MS, TimeShift, key, millis};
use super::{
    LOOKBACK_MS, QueryData, QueryError, QueryResult, QuerySteps, aggregate, binary, instant,
};
use crate::budget::{BudgetError, QueryBudget};
use crate::labels::Labels;
use crate::limits::{QUERY_LABELS_BYTES_MAX, QUERY_NUMBERS_MAX};
use crate::points::{Points, Series};

/// Bytes of a number with its time, or with whether it is there.
pub(super) const NUMBER_BYTES: usize = 16;

/// Bytes of memory of a series of a result, with the copies of its labels by which operators group and
/// join it.
fn series_bytes(labels: &Labels, steps: usize) -> usize {
    128 + 3 * labels.bytes() + NUMBER_BYTES * steps
}

/// A series of a result: its value at each step, if it has one.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StepSeries {
    pub(super) labels: Labels,
    pub(super) values: Vec<Option<f64>>,
}

impl StepSeries {
    pub(super) fn bytes(&self) -> usize {
        series_bytes(&self.labels, self.values.len())
    }

    /// Its number at one point in time.
    pub(super) fn at(&self, step: usize) -> Option<f64> {
        self.values.get(step).copied().flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.iter().all(Option::is_none)
    }

    /// Replaces or removes each number, in place.
    pub(super) fn map_values(&mut self, function: impl Fn(f64, usize) -> Option<f64>) {
        for (step, value) in self.values.iter_mut().enumerate() {
            *value = value.and_then(|value| function(value, step));
        }
    }
}

/// The result of an expression.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ExprValue {
    Scalar(Vec<f64>),
    Text(String),
    Vector(Vec<StepSeries>),
}

impl ExprValue {
    fn bytes(&self) -> usize {
        match self {
            Self::Scalar(values) => size_of_val(values.as_slice()),
            Self::Text(text) => text.len(),
            Self::Vector(lines) => lines.iter().map(StepSeries::bytes).sum(),
        }
    }
}

pub(super) fn failed<T>(why: impl Into<String>) -> Result<T, QueryError> {
    Err(QueryError::Failed(why.into()))
}

pub(super) fn unsupported<T>(what: &str) -> Result<T, QueryError> {
    Err(QueryError::Invalid(format!("{what} is not supported")))
}

/// Evaluates an instant query.
pub(super) fn eval_instant(
    expr: &Expr,
    at: i64,
    data: &QueryData,
) -> Result<QueryResult, QueryError> {
    let steps = QuerySteps::once(at);
    let eval = Evaluator { data, query_steps: steps, steps };
    if let Some(series) = eval.matrix(expr)? {
        let range = series.range;
        let shift = series.shift;
        let from = shift.apply(at) - range;
        let to = shift.apply(at);
        let mut lines = Vec::new();
        for Series { labels, points } in series.series.iter() {
            let window = |time| points.at.partition_point(|at| *at <= time);
            let window = window(from)..window(to);
            if !window.is_empty() {
                data.budget.reserve(series_bytes(labels, window.len()))?;
                let values = window.map(|index| (points.at[index], points.value[index]));
                lines.push((labels.clone(), values.collect()));
            }
        }
        return Ok(QueryResult::Matrix(lines));
    }
    Ok(match eval.value(expr)? {
        ExprValue::Scalar(values) => {
            QueryResult::Scalar(values.into_iter().map(|value| (at, value)).collect())
        }
        ExprValue::Text(text) => QueryResult::Text(text),
        ExprValue::Vector(lines) => {
            let one = |line: StepSeries| Some((line.labels, at, line.values.first().copied()??));
            QueryResult::Vector(lines.into_iter().filter_map(one).collect())
        }
    })
}

/// Evaluates a range query.
pub(super) fn eval_range(
    expr: &Expr,
    steps: QuerySteps,
    data: &QueryData,
) -> Result<QueryResult, QueryError> {
    let eval = Evaluator { data, query_steps: steps, steps };
    let mut lines: Vec<_> = match eval.value(expr)? {
        ExprValue::Scalar(values) => {
            vec![(Labels::default(), steps.times().zip(values).collect::<Vec<_>>())]
        }
        ExprValue::Text(_) => return failed("a text has no values over a range"),
        ExprValue::Vector(lines) => {
            let all = |line: StepSeries| {
                let mut values = Vec::with_capacity(line.values.iter().flatten().count());
                let there = steps.times().zip(line.values);
                values.extend(there.filter_map(|(at, value)| Some((at, value?))));
                (!values.is_empty()).then_some((line.labels, values))
            };
            lines.into_iter().filter_map(all).collect()
        }
    };
    lines.sort_by(|(left, _), (right, _)| left.cmp(right));
    Ok(QueryResult::Matrix(lines))
}

/// Series with a range of time before each point.
pub(super) struct Matrix<'a> {
    pub(super) series: std::borrow::Cow<'a, [Series]>,
    pub(super) range: i64,
    shift: TimeShift,
}

/// Computes expressions for some points in time.
#[derive(Clone, Copy)]
pub(super) struct Evaluator<'a> {
    data: &'a QueryData,
    /// The steps of the whole query.
    query_steps: QuerySteps,
    pub(super) steps: QuerySteps,
}

impl Evaluator<'_> {
    pub(super) fn budget(&self) -> &QueryBudget {
        &self.data.budget
    }

    /// A number for each point in time.
    pub(super) fn numbers(
        &self,
        mut number: impl FnMut(usize) -> f64,
    ) -> Result<Vec<f64>, QueryError> {
        self.budget().reserve(size_of::<f64>() * self.steps.len())?;
        let mut numbers = Vec::with_capacity(self.steps.len());
        for step in 0..self.steps.len() {
            self.budget().check()?;
            numbers.push(number(step));
        }
        Ok(numbers)
    }

    /// A new series.
    pub(super) fn new_series(
        &self,
        labels: Labels,
        mut value: impl FnMut(usize) -> Option<f64>,
    ) -> Result<StepSeries, QueryError> {
        let budget = self.budget();
        budget.reserve(series_bytes(&labels, self.steps.len()))?;
        let mut values = Vec::with_capacity(self.steps.len());
        for step in 0..self.steps.len() {
            budget.check()?;
            values.push(value(step));
        }
        Ok(StepSeries { labels, values })
    }

    /// Adds a new series to a result, or frees it if it has no number.
    pub(super) fn keep(&self, lines: &mut Vec<StepSeries>, line: StepSeries) {
        if line.is_empty() { self.budget().release(line.bytes()) } else { lines.push(line) }
    }

    pub(super) fn value(&self, expr: &Expr) -> Result<ExprValue, QueryError> {
        let before = self.budget().used();
        let value = self.compute(expr)?;
        self.budget().settle(before + value.bytes())?;
        Ok(value)
    }

    fn compute(&self, expr: &Expr) -> Result<ExprValue, QueryError> {
        Ok(match expr {
            Expr::NumberLiteral(number) => ExprValue::Scalar(self.numbers(|_| number.val)?),
            Expr::StringLiteral(text) => ExprValue::Text(text.val.clone()),
            Expr::Paren(paren) => self.value(&paren.expr)?,
            Expr::VectorSelector(selector) => ExprValue::Vector(self.select(selector, false)?),
            Expr::Unary(unary) => match self.value(&unary.expr)? {
                ExprValue::Scalar(values) => {
                    ExprValue::Scalar(values.into_iter().map(|v| -v).collect())
                }
                ExprValue::Vector(lines) => {
                    ExprValue::Vector(map_series(self, lines, |value, _| -value)?)
                }
                ExprValue::Text(_) => return failed("a text has no sign"),
            },
            Expr::Aggregate(expr) => ExprValue::Vector(aggregate::value(self, expr)?),
            Expr::Binary(expr) => binary::value(self, expr)?,
            Expr::Call(call) => instant::call(self, call)?,
            Expr::MatrixSelector(_) | Expr::Subquery(_) => {
                return failed("a range needs a function, such as rate() or avg_over_time()");
            }
            Expr::Extension(_) => return unsupported("this expression"),
        })
    }

    /// Numbers as a series without labels.
    pub(super) fn unlabelled(&self, numbers: Vec<f64>) -> Result<StepSeries, QueryError> {
        let line = self.new_series(Labels::default(), |step| numbers.get(step).copied())?;
        self.budget().release(size_of_val(numbers.as_slice()));
        Ok(line)
    }

    pub(super) fn vector(&self, expr: &Expr) -> Result<Vec<StepSeries>, QueryError> {
        match self.value(expr)? {
            ExprValue::Vector(lines) => Ok(lines),
            _ => failed("series are expected here, not a number or a text"),
        }
    }

    pub(super) fn scalar(&self, expr: &Expr) -> Result<Vec<f64>, QueryError> {
        match self.value(expr)? {
            ExprValue::Scalar(values) => Ok(values),
            _ => failed("a number is expected here, not series or a text"),
        }
    }

    pub(super) fn text(&self, expr: &Expr) -> Result<String, QueryError> {
        match self.value(expr)? {
            ExprValue::Text(text) => Ok(text),
            _ => failed("a text is expected here"),
        }
    }

    fn series(&self, selector: &VectorSelector) -> Result<&[Series], QueryError> {
        Ok(self.data.series.get(&key(selector)?).map(Vec::as_slice).unwrap_or_default())
    }

    /// The last value of each series, or its timestamp in seconds.
    pub(super) fn select(
        &self,
        selector: &VectorSelector,
        its_time: bool,
    ) -> Result<Vec<StepSeries>, QueryError> {
        let shift = TimeShift::of_selector(selector, self.query_steps);
        let mut lines = Vec::new();
        for Series { labels, points } in self.series(selector)? {
            let last = |step| {
                let time = shift.apply(self.steps.time(step));
                let index = points.at.partition_point(|at| *at <= time).checked_sub(1)?;
                let at = *points.at.get(index)?;
                let known = time - at < LOOKBACK_MS + points.resolution(index);
                let value = if its_time { at as f64 / 1000.0 } else { *points.value.get(index)? };
                known.then_some(value)
            };
            self.keep(&mut lines, self.new_series(labels.clone(), last)?);
        }
        Ok(lines)
    }

    /// The series of a range; none if the expression is something else.
    pub(super) fn matrix(&self, expr: &Expr) -> Result<Option<Matrix<'_>>, QueryError> {
        Ok(match expr {
            Expr::Paren(paren) => self.matrix(&paren.expr)?,
            Expr::MatrixSelector(MatrixSelector { vs, range }) => Some(Matrix {
                series: self.series(vs)?.into(),
                range: millis(*range),
                shift: TimeShift::of_selector(vs, self.query_steps),
            }),
            Expr::Subquery(inner) => Some(self.subquery(inner)?),
            _ => None,
        })
    }

    fn subquery(&self, inner: &SubqueryExpr) -> Result<Matrix<'_>, QueryError> {
        let shift = TimeShift::of(inner.offset.as_ref(), inner.at.as_ref(), self.query_steps);
        let range = millis(inner.range);
        let every = inner.step.map_or(SUBQUERY_STEP_MS, millis).max(1);
        let from = shift.apply(self.steps.start) - range;
        let to = shift.apply(self.steps.last());
        // At multiples of the step, whatever the time of the question.
        let start = (from.div_euclid(every) + 1) * every;
        let mut series = Vec::new();
        if start <= to {
            let steps =
                QuerySteps { start, interval: every, count: (to - start) / every + 1, end: to };
            let eval = Self { steps, ..*self };
            if steps.len() > QUERY_NUMBERS_MAX {
                return Err(BudgetError::Memory.into());
            }
            let lines = match eval.value(&inner.expr)? {
                ExprValue::Vector(lines) => lines,
                ExprValue::Scalar(values) => {
                    vec![eval.unlabelled(values)?]
                }
                ExprValue::Text(_) => return failed("a text has no range"),
            };
            for StepSeries { labels, values } in lines {
                let points = eval.points(values)?;
                series.push(Series { labels, points });
            }
        }
        Ok(Matrix { series: series.into(), range, shift })
    }

    /// The numbers of a result with their times.
    fn points(&self, mut values: Vec<Option<f64>>) -> Result<Points, QueryError> {
        let count = values.iter().flatten().count();
        self.budget().reserve(size_of::<i64>() * count)?;
        let mut at = Vec::with_capacity(count);
        at.extend(self.steps.times().zip(&values).filter_map(|(at, value)| value.map(|_| at)));
        // Collected in place, which keeps the capacity. A copy frees that, if there is memory for one.
        values.retain(Option::is_some);
        let mut value: Vec<f64> = values.into_iter().map(Option::unwrap_or_default).collect();
        if self.budget().reserve(size_of::<f64>() * count).is_ok() {
            value = value.as_slice().to_vec();
            self.budget().release(NUMBER_BYTES * self.steps.len());
        }
        Ok(Points { at, value, rollups: Vec::new() })
    }

    /// Applies a function to the range before each step. `needs` is the number of samples that it
    /// needs.
    pub(super) fn windows(
        &self,
        matrix: &Matrix<'_>,
        needs: i64,
        function: impl Fn(&SampleWindow<'_>, usize) -> Option<f64>,
    ) -> Result<Vec<StepSeries>, QueryError> {
        let mut lines = Vec::new();
        for Series { labels, points } in matrix.series.iter() {
            let value = |step| {
                let to = matrix.shift.apply(self.steps.time(step));
                let window = SampleWindow::new(points, (to - matrix.range, to), needs);
                if window.is_empty() { None } else { function(&window, step) }
            };
            self.keep(&mut lines, self.new_series(labels.clone(), value)?);
        }
        Ok(lines)
    }
}

/// Maps each value; the result has no metric name.
pub(super) fn map_series(
    eval: &Evaluator<'_>,
    lines: Vec<StepSeries>,
    function: impl Fn(f64, usize) -> f64,
) -> Result<Vec<StepSeries>, QueryError> {
    let lines = lines.into_iter().map(|mut line| {
        line.map_values(|value, step| Some(function(value, step)));
        StepSeries { labels: line.labels.nameless(), ..line }
    });
    distinct(eval, lines)
}

/// Bounds the labels that a query makes for one series: nested functions multiply their length.
pub(super) fn check_labels(bytes: usize) -> Result<(), QueryError> {
    if bytes > QUERY_LABELS_BYTES_MAX {
        return failed(format!(
            "the labels of a series would have more than {QUERY_LABELS_BYTES_MAX} bytes; join or \
             repeat fewer of them"
        ));
    }
    Ok(())
}

/// The order of numbers, with NaN last in both directions.
pub(super) fn order(left: Option<f64>, right: Option<f64>, descending: bool) -> Ordering {
    let [left, right] = [left, right].map(|value| value.unwrap_or(f64::NAN));
    let order = left.partial_cmp(&right).unwrap_or(Ordering::Equal);
    left.is_nan().cmp(&right.is_nan()).then(if descending { order.reverse() } else { order })
}

/// Merges series that have the same labels, unless they have values at the same step.
pub(super) fn distinct(
    eval: &Evaluator<'_>,
    lines: impl IntoIterator<Item = StepSeries>,
) -> Result<Vec<StepSeries>, QueryError> {
    let mut known: BTreeMap<Labels, usize> = BTreeMap::new();
    let mut joined: Vec<StepSeries> = Vec::new();
    for line in lines {
        eval.budget().check()?;
        let Some(first) = known.get(&line.labels).and_then(|index| joined.get_mut(*index)) else {
            known.insert(line.labels.clone(), joined.len());
            joined.push(line);
            continue;
        };
        for (value, other) in first.values.iter_mut().zip(line.values) {
            if value.is_some() && other.is_some() {
                return failed(format!(
                    "vector cannot contain metrics with the same labelset: {}",
                    line.labels
                ));
            }
            *value = value.or(other);
        }
    }
    Ok(joined)
}
