//! Many series as few: sums, averages, the largest.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use promql_parser::parser::{AggregateExpr, LabelModifier};

use super::QueryError;
use super::eval::{Eval, Line, failed, order, unsupported};
use super::range::{quantile, variance};
use crate::labels::Labels;

/// Series with the same labels, apart from those that are left out.
type Groups = BTreeMap<Labels, Vec<Line>>;

pub(super) fn value(eval: &Eval<'_>, expr: &AggregateExpr) -> Result<Vec<Line>, QueryError> {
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
            return combined(eval, groups, |values, step| {
                quantile(of.get(step).copied().unwrap_or(f64::NAN), values.to_vec())
            });
        }
        "topk" | "bottomk" => {
            return extremes(eval, &eval.scalar(param()?)?, groups, name == "topk");
        }
        "count_values" => return count_values(eval, &eval.text(param()?)?, groups),
        _ => return unsupported(&format!("{name}()")),
    };
    combined(eval, groups, |values, _| function(values))
}

/// One series of each group.
fn combined(
    eval: &Eval<'_>,
    groups: Groups,
    function: impl Fn(&[f64], usize) -> f64,
) -> Result<Vec<Line>, QueryError> {
    let (mut values, mut combined) = (Vec::new(), Vec::new());
    for (labels, lines) in groups {
        combined.push(eval.line(labels, |step| {
            values.clear();
            values.extend(lines.iter().filter_map(|line| line.at(step)));
            (!values.is_empty()).then(|| function(&values, step))
        })?);
        eval.budget().release(lines.iter().map(Line::bytes).sum());
    }
    Ok(combined)
}

/// The series of each group with the largest or smallest numbers, at each point in time.
fn extremes(
    eval: &Eval<'_>,
    most: &[f64],
    groups: Groups,
    largest: bool,
) -> Result<Vec<Line>, QueryError> {
    let mut kept = Vec::new();
    for mut lines in groups.into_values() {
        for (step, most) in most.iter().enumerate() {
            eval.budget().check()?;
            let there = lines.iter_mut().filter_map(|line| line.values.get_mut(step));
            let mut there: Vec<_> = there.filter(|value| value.is_some()).collect();
            there.sort_by(|left, right| order(**left, **right, largest));
            there.into_iter().skip(most.max(0.0) as usize).for_each(|value| *value = None);
        }
        lines.retain(|line| !line.is_empty());
        if most.len() == 1 {
            lines.sort_by(|left, right| order(left.at(0), right.at(0), largest));
        }
        kept.append(&mut lines);
    }
    Ok(kept)
}

fn count_values(eval: &Eval<'_>, label: &str, groups: Groups) -> Result<Vec<Line>, QueryError> {
    let mut counted: BTreeMap<Labels, Line> = BTreeMap::new();
    for (labels, lines) in groups {
        for (step, value) in lines.iter().flat_map(|line| line.values.iter().enumerate()) {
            let Some(value) = value else { continue };
            eval.budget().check()?;
            let line = match counted.entry(labels.with(label, &super::number(*value))) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let line = eval.line(new.key().clone(), |_| None)?;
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
