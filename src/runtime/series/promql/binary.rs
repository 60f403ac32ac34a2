//! Binary operators between scalars and vectors.

use std::collections::BTreeMap;

use promql_parser::parser::{BinModifier, BinaryExpr, LabelModifier, VectorMatchCardinality};

use super::QueryError;
use super::eval::{Evaluator, ExprValue, StepSeries, check_labels, distinct, failed, unsupported};
use crate::job_label::without_implied;
use crate::labels::Labels;

/// An operator for two numbers. A comparison has a result of 0 or 1.
#[derive(Debug, Clone, Copy)]
struct BinaryOperator {
    apply: fn(f64, f64) -> f64,
    compares: bool,
}

fn operator(text: &str) -> Option<BinaryOperator> {
    let computes = |apply| Some(BinaryOperator { apply, compares: false });
    let compares = |apply| Some(BinaryOperator { apply, compares: true });
    match text {
        "+" => computes(|a, b| a + b),
        "-" => computes(|a, b| a - b),
        "*" => computes(|a, b| a * b),
        "/" => computes(|a, b| a / b),
        "%" => computes(|a, b| a % b),
        "^" => computes(f64::powf),
        "atan2" => computes(f64::atan2),
        "==" => compares(|a, b| f64::from(a == b)),
        "!=" => compares(|a, b| f64::from(a != b)),
        "<" => compares(|a, b| f64::from(a < b)),
        ">" => compares(|a, b| f64::from(a > b)),
        "<=" => compares(|a, b| f64::from(a <= b)),
        ">=" => compares(|a, b| f64::from(a >= b)),
        _ => None,
    }
}

impl BinaryOperator {
    /// The result, if there is one: a comparison without `bool` keeps a number or drops it.
    fn result(self, left: f64, right: f64, kept: f64, as_bool: bool) -> Option<f64> {
        let result = (self.apply)(left, right);
        if self.compares && !as_bool { (result != 0.0).then_some(kept) } else { Some(result) }
    }
}

pub(super) fn value(eval: &Evaluator<'_>, expr: &BinaryExpr) -> Result<ExprValue, QueryError> {
    let left = eval.value(&expr.lhs)?;
    let right = eval.value(&expr.rhs)?;
    combine(eval, expr, left, right)
}

fn combine(
    eval: &Evaluator<'_>,
    expr: &BinaryExpr,
    left: ExprValue,
    right: ExprValue,
) -> Result<ExprValue, QueryError> {
    let text = expr.op.to_string();
    let modifier = expr.modifier.clone().unwrap_or_default();
    if modifier.fill_values.lhs.is_some() || modifier.fill_values.rhs.is_some() {
        return unsupported("fill()");
    }
    if expr.op.is_set_operator() {
        let (ExprValue::Vector(left), ExprValue::Vector(right)) = (left, right) else {
            return failed(format!("{text} needs series on both sides"));
        };
        return Ok(ExprValue::Vector(set_operation(eval, &text, left, right, &modifier)?));
    }
    let Some(operator) = operator(&text) else {
        return unsupported(&format!("the operator {text}"));
    };
    let as_bool = modifier.return_bool;
    let keeps_name = operator.compares && !as_bool;
    let with_numbers = |lines: Vec<StepSeries>, numbers: Vec<f64>, swapped: bool| {
        let lines = lines.into_iter().map(|mut line| {
            line.map_values(|value, step| {
                let number = *numbers.get(step)?;
                let (left, right) = if swapped { (number, value) } else { (value, number) };
                operator.result(left, right, value, as_bool)
            });
            if keeps_name { line } else { StepSeries { labels: line.labels.nameless(), ..line } }
        });
        distinct(eval, lines)
    };
    Ok(match (left, right) {
        (ExprValue::Scalar(mut left), ExprValue::Scalar(right)) => {
            let both = left.iter_mut().zip(right);
            both.for_each(|(left, right)| *left = (operator.apply)(*left, right));
            ExprValue::Scalar(left)
        }
        (ExprValue::Vector(lines), ExprValue::Scalar(numbers)) => {
            ExprValue::Vector(with_numbers(lines, numbers, false)?)
        }
        (ExprValue::Scalar(numbers), ExprValue::Vector(lines)) => {
            ExprValue::Vector(with_numbers(lines, numbers, true)?)
        }
        (ExprValue::Vector(left), ExprValue::Vector(right)) => {
            ExprValue::Vector(match_vectors(eval, operator, left, right, &modifier)?)
        }
        _ => return failed(format!("{text} can't be used with a text")),
    })
}

/// The labels by which series of both sides belong together.
fn signature(labels: &Labels, modifier: &BinModifier) -> Labels {
    match &modifier.matching {
        None => without_implied(labels.nameless()),
        Some(LabelModifier::Include(on)) => labels.only(&on.labels),
        Some(LabelModifier::Exclude(ignoring)) => {
            without_implied(labels.nameless().without(&ignoring.labels))
        }
    }
}

fn set_operation(
    eval: &Evaluator<'_>,
    text: &str,
    left: Vec<StepSeries>,
    right: Vec<StepSeries>,
    modifier: &BinModifier,
) -> Result<Vec<StepSeries>, QueryError> {
    let presence = |lines: &[StepSeries]| {
        let mut there: BTreeMap<Labels, Vec<bool>> = BTreeMap::new();
        for line in lines {
            eval.budget().reserve(line.values.len())?;
            let known = there.entry(signature(&line.labels, modifier));
            let known = known.or_insert_with(|| vec![false; line.values.len()]);
            for (known, value) in known.iter_mut().zip(&line.values) {
                *known |= value.is_some();
            }
        }
        Ok::<_, QueryError>(there)
    };
    let keep = |lines: Vec<StepSeries>, there: BTreeMap<Labels, Vec<bool>>, if_there: bool| {
        lines.into_iter().map(move |mut line| {
            let other = there.get(&signature(&line.labels, modifier));
            line.map_values(|value, step| {
                let is_there = other.and_then(|other| other.get(step).copied()).unwrap_or_default();
                (is_there == if_there).then_some(value)
            });
            line
        })
    };
    match text {
        "and" => distinct(eval, keep(left, presence(&right)?, true)),
        "unless" => distinct(eval, keep(left, presence(&right)?, false)),
        _ => {
            let right = keep(right, presence(&left)?, false);
            distinct(eval, left.into_iter().chain(right))
        }
    }
}

fn match_vectors(
    eval: &Evaluator<'_>,
    operator: BinaryOperator,
    left: Vec<StepSeries>,
    right: Vec<StepSeries>,
    modifier: &BinModifier,
) -> Result<Vec<StepSeries>, QueryError> {
    if left.is_empty() || right.is_empty() {
        return Ok(Vec::new());
    }
    // On one side, no two series at a time may have the same signature.
    let swapped = matches!(modifier.card, VectorMatchCardinality::OneToMany(_));
    let (many, one) = if swapped { (right, left) } else { (left, right) };
    let side = if swapped { "left" } else { "right" };
    let mut ones: BTreeMap<Labels, Vec<StepSeries>> = BTreeMap::new();
    for line in one {
        let signature = signature(&line.labels, modifier);
        let known = ones.entry(signature).or_default();
        eval.budget().check()?;
        if let Some(other) = known.iter().find(|other| overlap(&other.values, &line.values)) {
            return failed(format!(
                "found duplicate series for the match group on the {side} hand-side of the \
                 operation: [{}, {}]; many-to-many matching not allowed: matching labels must be \
                 unique on one side",
                other.labels, line.labels
            ));
        }
        known.push(line);
    }
    let is_one_to_one = matches!(modifier.card, VectorMatchCardinality::OneToOne);
    let mut taken: BTreeMap<Labels, Vec<bool>> = BTreeMap::new();
    let mut lines = Vec::new();
    for line in many {
        eval.budget().check()?;
        let signature = signature(&line.labels, modifier);
        for other in ones.get(&signature).into_iter().flatten() {
            let labels = result_labels(eval, operator, &line.labels, &other.labels, modifier)?;
            let pair = eval.new_series(labels, |step| {
                let value = line.at(step)?;
                let other = other.at(step)?;
                let (left, right) = if swapped { (other, value) } else { (value, other) };
                operator.result(left, right, left, modifier.return_bool)
            })?;
            if is_one_to_one {
                let taken = taken.entry(signature.clone());
                let taken = taken.or_insert_with(|| vec![false; pair.values.len()]);
                for (taken, value) in taken.iter_mut().zip(&pair.values) {
                    if *taken && value.is_some() {
                        return failed(
                            "multiple matches for labels: many-to-one matching must be explicit \
                             (group_left/group_right)",
                        );
                    }
                    *taken |= value.is_some();
                }
            }
            eval.keep(&mut lines, pair);
        }
        // A byte for each point in time stays reserved, for `taken`.
        eval.budget().release(line.bytes() - line.values.len());
    }
    distinct(eval, lines)
}

fn overlap(left: &[Option<f64>], right: &[Option<f64>]) -> bool {
    left.iter().zip(right).any(|(left, right)| left.is_some() && right.is_some())
}

fn result_labels(
    eval: &Evaluator<'_>,
    operator: BinaryOperator,
    many: &Labels,
    one: &Labels,
    modifier: &BinModifier,
) -> Result<Labels, QueryError> {
    let drops_name = !operator.compares || modifier.return_bool;
    let mut labels = if drops_name { many.nameless() } else { many.clone() };
    Ok(match &modifier.card {
        VectorMatchCardinality::ManyToOne(include) | VectorMatchCardinality::OneToMany(include) => {
            for label in &include.labels {
                eval.budget().check()?;
                labels = labels.with(label, one.get(label));
                check_labels(labels.bytes())?;
            }
            labels
        }
        _ => match &modifier.matching {
            None => labels,
            Some(LabelModifier::Include(on)) => labels.only(&on.labels),
            Some(LabelModifier::Exclude(ignoring)) => labels.without(&ignoring.labels),
        },
    })
}
