//! Aggregation operators: `sum`, `avg`, `topk` and the others.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use promql_parser::parser::{AggregateExpr, LabelModifier};

use super::QueryError;
use super::eval::{Evaluator, StepSeries, failed, order, unsupported};
use super::range::{quantile, variance};
use crate::labels::Labels;

/// Series with the same labels, apart from those that are left out.
type Groups = BTreeMap<Labels, Vec<StepSeries>>;

pub(super) fn value(
    eval: &Evaluator<'_>,
    expr: &AggregateExpr,
) -> Result<Vec<StepSeries>, QueryError> {
    let name = expr.op.to_string();
    let mut groups = Groups::new();
    for line in eval.vector(&expr.expr)? {
        eval.budget().check()?;
        let labels = match &expr.modifier {
            None => Labels::default(),
            Some(LabelModifier::Include(by)) => line.labels.only(&by.labels),
            Some(LabelModifier::Exclude(without)) => {
                line.labels.nameless().without(&without.labels)
            }
        };
        groups.entry(labels).or_default().push(line);
    }
    let param = || expr.param.as_deref().map_or_else(|| failed("a parameter is missing"), Ok);
    let function: fn(&[f64]) -> f64 = match name.as_str() {
        "sum" => |values| values.iter().sum(),
        "avg" => |values| values.iter().sum::<f64>() / values.len() as f64,
        "min" => |values| values.iter().copied().fold(f64::NAN, f64::min),
        "max" => |values| values.iter().copied().fold(f64::NAN, f64::max),
        "count" => |values| values.len() as f64,
        "group" => |_| 1.0,
        "stdvar" => variance,
        "stddev" => |values| variance(values).sqrt(),
        "quantile" => {
            let of = eval.scalar(param()?)?;
            return aggregate_groups(eval, groups, |values, step| {
                quantile(of.get(step).copied().unwrap_or(f64::NAN), values.to_vec())
            });
        }
        "topk" | "bottomk" => {
            return top_k(eval, &eval.scalar(param()?)?, groups, name == "topk");
        }
        "count_values" => return count_values(eval, &eval.text(param()?)?, groups),
        _ => return unsupported(&format!("{name}()")),
    };
    aggregate_groups(eval, groups, |values, _| function(values))
}

/// One series of each group.
fn aggregate_groups(
    eval: &Evaluator<'_>,
    groups: Groups,
    function: impl Fn(&[f64], usize) -> f64,
) -> Result<Vec<StepSeries>, QueryError> {
    let mut values = Vec::new();
    let mut combined = Vec::new();
    for (labels, lines) in groups {
        combined.push(eval.new_series(labels, |step| {
            values.clear();
            values.extend(lines.iter().filter_map(|line| line.at(step)));
            (!values.is_empty()).then(|| function(&values, step))
        })?);
        eval.budget().release(lines.iter().map(StepSeries::bytes).sum());
    }
    Ok(combined)
}

/// `topk` and `bottomk`: the series of each group with the largest or smallest values, at each
/// step.
fn top_k(
    eval: &Evaluator<'_>,
    k: &[f64],
    groups: Groups,
    largest: bool,
) -> Result<Vec<StepSeries>, QueryError> {
    let mut kept = Vec::new();
    for mut lines in groups.into_values() {
        for (step, k) in k.iter().enumerate() {
            eval.budget().check()?;
            let there = lines.iter_mut().filter_map(|line| line.values.get_mut(step));
            let mut there: Vec<_> = there.filter(|value| value.is_some()).collect();
            there.sort_by(|left, right| order(**left, **right, largest));
            there.into_iter().skip(k.max(0.0) as usize).for_each(|value| *value = None);
        }
        lines.retain(|line| !line.is_empty());
        if k.len() == 1 {
            lines.sort_by(|left, right| order(left.at(0), right.at(0), largest));
        }
        kept.append(&mut lines);
    }
    Ok(kept)
}

fn count_values(
    eval: &Evaluator<'_>,
    label: &str,
    groups: Groups,
) -> Result<Vec<StepSeries>, QueryError> {
    let mut counted: BTreeMap<Labels, StepSeries> = BTreeMap::new();
    for (labels, lines) in groups {
        for (step, value) in lines.iter().flat_map(|line| line.values.iter().enumerate()) {
            let Some(value) = value else { continue };
            eval.budget().check()?;
            let line = match counted.entry(labels.with(label, &super::format_number(*value))) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let line = eval.new_series(new.key().clone(), |_| None)?;
                    new.insert(line)
                }
            };
            if let Some(count) = line.values.get_mut(step) {
                *count = Some(count.unwrap_or_default() + 1.0);
            }
        }
    }
    Ok(counted.into_values().collect())
}
