//! Operators between numbers and series.

use std::collections::BTreeMap;

use promql_parser::parser::{BinModifier, BinaryExpr, LabelModifier, VectorMatchCardinality};

use super::QueryError;
use super::eval::{Eval, Line, Value, check_labels, distinct, failed, unsupported};
use crate::labels::Labels;

/// An operator for two numbers. A comparison has a result of 0 or 1.
#[derive(Debug, Clone, Copy)]
struct Operator {
    apply: fn(f64, f64) -> f64,
    compares: bool,
}

fn operator(text: &str) -> Option<Operator> {
    let computes = |apply| Some(Operator { apply, compares: false });
    let compares = |apply| Some(Operator { apply, compares: true });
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

impl Operator {
    /// The result, if there is one: a comparison without `bool` keeps a number or drops it.
    fn result(self, left: f64, right: f64, kept: f64, as_bool: bool) -> Option<f64> {
        let result = (self.apply)(left, right);
        match self.compares && !as_bool {
            true => (result != 0.0).then_some(kept),
            false => Some(result),
        }
    }
}

pub(super) fn value(eval: &Eval<'_>, expr: &BinaryExpr) -> Result<Value, QueryError> {
    let (left, right) = (eval.value(&expr.lhs)?, eval.value(&expr.rhs)?);
    combine(eval, expr, left, right)
}

fn combine(
    eval: &Eval<'_>,
    expr: &BinaryExpr,
    left: Value,
    right: Value,
) -> Result<Value, QueryError> {
    let text = expr.op.to_string();
    let modifier = expr.modifier.clone().unwrap_or_default();
    if modifier.fill_values.lhs.is_some() || modifier.fill_values.rhs.is_some() {
        return unsupported("fill()");
    }
    if expr.op.is_set_operator() {
        let (Value::Vector(left), Value::Vector(right)) = (left, right) else {
            return failed(format!("{text} needs series on both sides"));
        };
        return Ok(Value::Vector(set(eval, &text, left, right, &modifier)?));
    }
    let Some(operator) = operator(&text) else {
        return unsupported(&format!("the operator {text}"));
    };
    let as_bool = modifier.return_bool;
    let keeps_name = operator.compares && !as_bool;
    let with_numbers = |lines: Vec<Line>, numbers: Vec<f64>, swapped: bool| {
        let lines = lines.into_iter().map(|mut line| {
            line.change(|value, step| {
                let number = *numbers.get(step)?;
                let (left, right) = if swapped { (number, value) } else { (value, number) };
                operator.result(left, right, value, as_bool)
            });
            if keeps_name { line } else { Line { labels: line.labels.nameless(), ..line } }
        });
        distinct(eval, lines)
    };
    Ok(match (left, right) {
        (Value::Scalar(mut left), Value::Scalar(right)) => {
            let both = left.iter_mut().zip(right);
            both.for_each(|(left, right)| *left = (operator.apply)(*left, right));
            Value::Scalar(left)
        }
        (Value::Vector(lines), Value::Scalar(numbers)) => {
            Value::Vector(with_numbers(lines, numbers, false)?)
        }
        (Value::Scalar(numbers), Value::Vector(lines)) => {
            Value::Vector(with_numbers(lines, numbers, true)?)
        }
        (Value::Vector(left), Value::Vector(right)) => {
            Value::Vector(pairs(eval, operator, left, right, &modifier)?)
        }
        _ => return failed(format!("{text} can't be used with a text")),
    })
}

/// The labels by which series of both sides belong together.
fn signature(labels: &Labels, modifier: &BinModifier) -> Labels {
    match &modifier.matching {
        None => labels.nameless(),
        Some(LabelModifier::Include(on)) => labels.only(&on.labels),
        Some(LabelModifier::Exclude(ignoring)) => labels.nameless().without(&ignoring.labels),
    }
}

fn set(
    eval: &Eval<'_>,
    text: &str,
    left: Vec<Line>,
    right: Vec<Line>,
    modifier: &BinModifier,
) -> Result<Vec<Line>, QueryError> {
    let presence = |lines: &[Line]| {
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
    let keep = |lines: Vec<Line>, there: BTreeMap<Labels, Vec<bool>>, if_there: bool| {
        lines.into_iter().map(move |mut line| {
            let other = there.get(&signature(&line.labels, modifier));
            line.change(|value, step| {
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

fn pairs(
    eval: &Eval<'_>,
    operator: Operator,
    left: Vec<Line>,
    right: Vec<Line>,
    modifier: &BinModifier,
) -> Result<Vec<Line>, QueryError> {
    if left.is_empty() || right.is_empty() {
        return Ok(Vec::new());
    }
    // On one side, no two series at a time may have the same signature.
    let swapped = matches!(modifier.card, VectorMatchCardinality::OneToMany(_));
    let (many, one) = if swapped { (right, left) } else { (left, right) };
    let side = if swapped { "left" } else { "right" };
    let mut ones: BTreeMap<Labels, Vec<Line>> = BTreeMap::new();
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
            let pair = eval.line(labels, |step| {
                let (value, other) = (line.at(step)?, other.at(step)?);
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
    eval: &Eval<'_>,
    operator: Operator,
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
