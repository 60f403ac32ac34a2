//! Collects the series and time ranges that a query needs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use promql_parser::label::MatchOp;
use promql_parser::parser::{AtModifier, Expr, Offset, VectorSelector};

use super::query::Selections;
use super::{LOOKBACK_MS, QueryError, QuerySteps};
use crate::labels::NAME;
use crate::select::{MatchKind, Matcher, SeriesSelection};

/// The default step of a subquery.
pub(super) const SUBQUERY_STEP_MS: i64 = 60_000;

pub(super) fn millis(duration: Duration) -> i64 {
    // Longer than all that is kept.
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX).min(1 << 50)
}

/// Where a selector's time differs from that of the expression around it.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeShift {
    offset: i64,
    at: Option<i64>,
}

impl TimeShift {
    /// `whole` is the time range of the whole query, to which `@ start()` refers.
    pub(super) fn of(offset: Option<&Offset>, at: Option<&AtModifier>, whole: QuerySteps) -> Self {
        let offset = match offset {
            Some(Offset::Pos(by)) => millis(*by),
            Some(Offset::Neg(by)) => -millis(*by),
            None => 0,
        };
        let since = |at: SystemTime| match at.duration_since(UNIX_EPOCH) {
            Ok(since) => millis(since),
            Err(before) => -millis(before.duration()),
        };
        let at = at.map(|at| match at {
            AtModifier::Start => whole.start,
            AtModifier::End => whole.end,
            AtModifier::At(at) => since(*at),
        });
        Self { offset, at }
    }

    pub(super) fn of_selector(selector: &VectorSelector, whole: QuerySteps) -> Self {
        Self::of(selector.offset.as_ref(), selector.at.as_ref(), whole)
    }

    pub(super) fn apply(self, time: i64) -> i64 {
        self.at.unwrap_or(time) - self.offset
    }
}

/// The selector's conditions: label, comparison and value.
pub(super) fn conditions(selector: &VectorSelector) -> Vec<(&str, MatchKind, &str)> {
    let name = selector.name.as_deref().map(|name| (NAME, MatchKind::Is, name));
    let others = selector.matchers.matchers.iter().map(|parsed| {
        let how = match parsed.op {
            MatchOp::Equal => MatchKind::Is,
            MatchOp::NotEqual => MatchKind::IsNot,
            MatchOp::Re(_) => MatchKind::Matches,
            MatchOp::NotRe(_) => MatchKind::MatchesNot,
        };
        (parsed.name.as_str(), how, parsed.value.as_str())
    });
    name.into_iter().chain(others).collect()
}

/// The text that identifies the selector's series.
pub(super) fn key(selector: &VectorSelector) -> Result<String, QueryError> {
    if !selector.matchers.or_matchers.is_empty() {
        return Err(QueryError::Invalid("`or` between labels is not supported".to_owned()));
    }
    let texts = conditions(selector).into_iter().map(|(label, how, value)| how.text(label, value));
    let mut texts: Vec<_> = texts.collect();
    texts.sort();
    Ok(texts.join(","))
}

/// Which selectors are collected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SelectorScope {
    All,
    OutsideOr,
}

pub(super) fn collect(
    expr: &Expr,
    steps: QuerySteps,
    scope: SelectorScope,
) -> Result<Selections, QueryError> {
    let mut walk = SelectionCollector { whole: steps, scope, needs: Selections::new() };
    walk.visit(expr, steps.start, steps.last())?;
    Ok(walk.needs)
}

struct SelectionCollector {
    whole: QuerySteps,
    scope: SelectorScope,
    needs: Selections,
}

impl SelectionCollector {
    fn add(
        &mut self,
        selector: &VectorSelector,
        (start, end): (i64, i64),
        before: i64,
    ) -> Result<(), QueryError> {
        let shift = TimeShift::of_selector(selector, self.whole);
        let from = shift.apply(start) - before;
        let to = shift.apply(end);
        let text = key(selector)?;
        let matchers = conditions(selector).into_iter();
        let matchers =
            matchers.map(|(label, how, value)| Matcher::new(label.into(), how, value.into()));
        let matchers = matchers.collect::<Result<_, _>>()?;
        let new = SeriesSelection { matchers, from, to, labels_only: false };
        let known = self.needs.entry(text).or_insert(new);
        (known.from, known.to) = (known.from.min(from), known.to.max(to));
        Ok(())
    }

    fn visit(&mut self, expr: &Expr, start: i64, end: i64) -> Result<(), QueryError> {
        match expr {
            Expr::VectorSelector(selector) => self.add(selector, (start, end), LOOKBACK_MS),
            Expr::MatrixSelector(matrix) => {
                self.add(&matrix.vs, (start, end), millis(matrix.range))
            }
            Expr::Subquery(inner) => {
                let shift = TimeShift::of(inner.offset.as_ref(), inner.at.as_ref(), self.whole);
                let range = millis(inner.range);
                self.visit(&inner.expr, shift.apply(start) - range, shift.apply(end))
            }
            Expr::Aggregate(aggregate) => {
                if let Some(param) = &aggregate.param {
                    self.visit(param, start, end)?;
                }
                self.visit(&aggregate.expr, start, end)
            }
            Expr::Unary(unary) => self.visit(&unary.expr, start, end),
            Expr::Paren(paren) => self.visit(&paren.expr, start, end),
            Expr::Binary(binary) => {
                if self.scope == SelectorScope::OutsideOr && binary.op.to_string() == "or" {
                    return Ok(());
                }
                self.visit(&binary.lhs, start, end)?;
                self.visit(&binary.rhs, start, end)
            }
            Expr::Call(call) => {
                call.args.args.iter().try_for_each(|arg| self.visit(arg, start, end))
            }
            Expr::NumberLiteral(_) | Expr::StringLiteral(_) => Ok(()),
            Expr::Extension(_) => Err(QueryError::Invalid("unknown expression".to_owned())),
        }
    }
}
