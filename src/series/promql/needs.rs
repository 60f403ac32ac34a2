//! Which series of which time a question needs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use promql_parser::label::MatchOp;
use promql_parser::parser::{AtModifier, Expr, Offset, VectorSelector};

use super::query::Needs;
use super::{LOOK_BACK_MS, QueryError, Steps};
use crate::labels::NAME;
use crate::select::{How, Matcher, Selection};

/// The time of a part whose step is left out.
pub(super) const SUBQUERY_STEP_MS: i64 = 60_000;

pub(super) fn millis(duration: Duration) -> i64 {
    // Longer than all that is kept.
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX).min(1 << 50)
}

/// Where a selector's time differs from that of the expression around it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shift {
    offset: i64,
    at: Option<i64>,
}

impl Shift {
    /// `whole` is the time of the whole question, to which `@ start()` refers.
    pub(super) fn of(offset: Option<&Offset>, at: Option<&AtModifier>, whole: Steps) -> Self {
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

    pub(super) fn of_selector(selector: &VectorSelector, whole: Steps) -> Self {
        Self::of(selector.offset.as_ref(), selector.at.as_ref(), whole)
    }

    pub(super) fn apply(self, time: i64) -> i64 {
        self.at.unwrap_or(time) - self.offset
    }
}

/// The selector's conditions: label, comparison and value.
pub(super) fn conditions(selector: &VectorSelector) -> Vec<(&str, How, &str)> {
    let name = selector.name.as_deref().map(|name| (NAME, How::Is, name));
    let others = selector.matchers.matchers.iter().map(|parsed| {
        let how = match parsed.op {
            MatchOp::Equal => How::Is,
            MatchOp::NotEqual => How::IsNot,
            MatchOp::Re(_) => How::Matches,
            MatchOp::NotRe(_) => How::MatchesNot,
        };
        (parsed.name.as_str(), how, parsed.value.as_str())
    });
    name.into_iter().chain(others).collect()
}

/// The text by which the selector's series are found again.
pub(super) fn key(selector: &VectorSelector) -> Result<String, QueryError> {
    if !selector.matchers.or_matchers.is_empty() {
        return Err(QueryError::Invalid("`or` between labels is not supported".to_owned()));
    }
    let texts = conditions(selector).into_iter().map(|(label, how, value)| how.text(label, value));
    let mut texts: Vec<_> = texts.collect();
    texts.sort();
    Ok(texts.join(","))
}

pub(super) fn of(expr: &Expr, steps: Steps) -> Result<Needs, QueryError> {
    let mut walk = Walk { whole: steps, needs: Needs::new() };
    walk.visit(expr, steps.start, steps.last())?;
    Ok(walk.needs)
}

struct Walk {
    whole: Steps,
    needs: Needs,
}

impl Walk {
    fn add(
        &mut self,
        selector: &VectorSelector,
        (start, end): (i64, i64),
        before: i64,
    ) -> Result<(), QueryError> {
        let shift = Shift::of_selector(selector, self.whole);
        let (from, to) = (shift.apply(start) - before, shift.apply(end));
        let text = key(selector)?;
        let matchers = conditions(selector).into_iter();
        let matchers =
            matchers.map(|(label, how, value)| Matcher::new(label.into(), how, value.into()));
        let matchers = matchers.collect::<Result<_, _>>()?;
        let new = Selection { matchers, from, to, labels_only: false };
        let known = self.needs.entry(text).or_insert(new);
        (known.from, known.to) = (known.from.min(from), known.to.max(to));
        Ok(())
    }

    fn visit(&mut self, expr: &Expr, start: i64, end: i64) -> Result<(), QueryError> {
        match expr {
            Expr::VectorSelector(selector) => self.add(selector, (start, end), LOOK_BACK_MS),
            Expr::MatrixSelector(matrix) => {
                self.add(&matrix.vs, (start, end), millis(matrix.range))
            }
            Expr::Subquery(inner) => {
                let shift = Shift::of(inner.offset.as_ref(), inner.at.as_ref(), self.whole);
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
