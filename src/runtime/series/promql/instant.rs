//! Functions of series and numbers at one point in time.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use promql_parser::parser::{Call, Expr};

use super::QueryError;
use super::eval::{
    Evaluator, ExprValue, StepSeries, check_labels, distinct, failed, map_series, order,
    unsupported,
};
use super::range::{function, predict_linear, quantile_over_time};
use super::selections::conditions;
use super::{histogram, range};
use crate::labels::{Labels, NAME};
use crate::pattern::LabelPattern;
use crate::re2;
use crate::select::MatchKind;

/// The functions are in groups, so that a level of nesting takes little stack also without optimization.
pub(super) fn call(eval: &Evaluator<'_>, call: &Call) -> Result<ExprValue, QueryError> {
    let name = call.func.name;
    let args: Vec<&Expr> = call.args.args.iter().map(|arg| &**arg).collect();
    let group = match name {
        "absent_over_time" | "quantile_over_time" | "predict_linear" => call_range_function,
        _ if function(name).is_some() => call_range_function,
        "label_replace" | "label_join" => call_label_function,
        "histogram_quantile" | "clamp" | "clamp_min" | "clamp_max" | "round" | "sort"
        | "sort_desc" => call_series_function,
        _ => call_number_function,
    };
    group(eval, name, &args)
}

fn unknown(name: &str) -> Result<ExprValue, QueryError> {
    unsupported(&format!("the function {name}()"))
}

fn call_range_function(
    eval: &Evaluator<'_>,
    name: &str,
    args: &[&Expr],
) -> Result<ExprValue, QueryError> {
    if let Some((needs, function)) = function(name) {
        let matrix = range_of(eval, name, args.first())?;
        let lines = eval.windows(&matrix, needs, |window, _| function(window))?;
        let keeps_name = ["last_over_time", "first_over_time"].contains(&name);
        return named(eval, lines, keeps_name);
    }
    Ok(match (name, args) {
        ("absent_over_time", [arg]) => {
            let matrix = range_of(eval, name, Some(arg))?;
            ExprValue::Vector(absent(eval, arg, &eval.windows(&matrix, 1, |_, _| Some(1.0))?)?)
        }
        ("quantile_over_time", [of, arg]) => {
            let of = eval.scalar(of)?;
            let matrix = range_of(eval, name, Some(arg))?;
            let quantile = |window: &range::SampleWindow<'_>, step: usize| {
                quantile_over_time(window, of.get(step).copied()?)
            };
            return named(eval, eval.windows(&matrix, 1, quantile)?, false);
        }
        ("predict_linear", [arg, by]) => {
            let by = eval.scalar(by)?;
            let matrix = range_of(eval, name, Some(arg))?;
            let predict = |window: &range::SampleWindow<'_>, step: usize| {
                predict_linear(window, by.get(step).copied()?, eval.steps.time(step))
            };
            return named(eval, eval.windows(&matrix, 2, predict)?, false);
        }
        _ => return unknown(name),
    })
}

fn call_number_function(
    eval: &Evaluator<'_>,
    name: &str,
    args: &[&Expr],
) -> Result<ExprValue, QueryError> {
    if let [one] = args[..]
        && let Some(function) = math_function(name)
    {
        return Ok(ExprValue::Vector(map_series(eval, eval.vector(one)?, |value, _| {
            function(value)
        })?));
    }
    if let Some(function) = calendar_function(name) {
        let lines = match args.first() {
            Some(arg) => eval.vector(arg)?,
            None => vec![eval.new_series(Labels::default(), |step| Some(seconds(eval, step)))?],
        };
        return Ok(ExprValue::Vector(map_series(eval, lines, |value, _| {
            date(value).map_or(f64::NAN, function)
        })?));
    }
    Ok(match (name, args) {
        ("time", []) => ExprValue::Scalar(eval.numbers(|step| seconds(eval, step))?),
        ("pi", []) => ExprValue::Scalar(eval.numbers(|_| std::f64::consts::PI)?),
        ("vector", [arg]) => ExprValue::Vector(vec![eval.unlabelled(eval.scalar(arg)?)?]),
        ("scalar", [arg]) => ExprValue::Scalar(scalar(eval, &eval.vector(arg)?)?),
        ("timestamp", [arg]) => ExprValue::Vector(timestamp(eval, arg)?),
        ("absent", [arg]) => ExprValue::Vector(absent(eval, arg, &eval.vector(arg)?)?),
        _ => return unknown(name),
    })
}

fn call_series_function(
    eval: &Evaluator<'_>,
    name: &str,
    args: &[&Expr],
) -> Result<ExprValue, QueryError> {
    Ok(match (name, args) {
        ("histogram_quantile", [of, arg]) => {
            ExprValue::Vector(histogram::quantiles(eval, &eval.scalar(of)?, eval.vector(arg)?)?)
        }
        ("clamp", [arg, min, max]) => clamp(eval, arg, Some(min), Some(max))?,
        ("clamp_min", [arg, min]) => clamp(eval, arg, Some(min), None)?,
        ("clamp_max", [arg, max]) => clamp(eval, arg, None, Some(max))?,
        ("round", [arg, to @ ..]) => {
            let to = to.first().map(|to| eval.scalar(to)).transpose()?;
            ExprValue::Vector(map_series(eval, eval.vector(arg)?, |value, step| {
                let to = to.as_ref().and_then(|to| to.get(step).copied()).unwrap_or(1.0);
                let parts = 1.0 / to;
                (value * parts + 0.5).floor() / parts
            })?)
        }
        ("sort" | "sort_desc", [arg]) => {
            let mut lines = eval.vector(arg)?;
            if eval.steps.len() == 1 {
                lines.sort_by(|left, right| order(left.at(0), right.at(0), name == "sort_desc"));
            }
            ExprValue::Vector(lines)
        }
        _ => return unknown(name),
    })
}

fn call_label_function(
    eval: &Evaluator<'_>,
    name: &str,
    args: &[&Expr],
) -> Result<ExprValue, QueryError> {
    Ok(match (name, args) {
        ("label_replace", [arg, to, replacement, from, pattern]) => {
            let to = eval.text(to)?;
            let replacement = eval.text(replacement)?;
            let from = eval.text(from)?;
            let pattern = eval.text(pattern)?;
            check_label(name, &to)?;
            ExprValue::Vector(label_replace(
                eval,
                eval.vector(arg)?,
                [&to, &replacement, &from, &pattern],
            )?)
        }
        ("label_join", [arg, to, separator, from @ ..]) => {
            let to = eval.text(to)?;
            let separator = eval.text(separator)?;
            check_label(name, &to)?;
            let from = from.iter().map(|from| eval.text(from)).collect::<Result<Vec<_>, _>>()?;
            let join = |labels: &Labels| {
                let values =
                    from.iter().map(|from| eval.budget().check().map(|()| labels.get(from)));
                let values = values.collect::<Result<Vec<&str>, _>>()?;
                let bytes: usize = values.iter().map(|value| value.len() + separator.len()).sum();
                check_labels(bytes)?;
                Ok(Some(values.join(&separator)))
            };
            ExprValue::Vector(relabel(eval, eval.vector(arg)?, &to, join)?)
        }
        _ => return unknown(name),
    })
}

fn named(
    eval: &Evaluator<'_>,
    lines: Vec<StepSeries>,
    keeps_name: bool,
) -> Result<ExprValue, QueryError> {
    let lines = if keeps_name { lines } else { map_series(eval, lines, |value, _| value)? };
    Ok(ExprValue::Vector(lines))
}

fn label_replace(
    eval: &Evaluator<'_>,
    lines: Vec<StepSeries>,
    [to, replacement, from, pattern]: [&str; 4],
) -> Result<Vec<StepSeries>, QueryError> {
    let pattern = re2::translate(pattern)
        .and_then(|pattern| LabelPattern::new(&pattern))
        .map_err(|why| QueryError::Invalid(format!("label_replace(): {why}")))?;
    eval.budget().reserve(pattern.bytes() + pattern.group_bytes())?;
    let references = replacement.matches('$').count();
    relabel(eval, lines, to, |labels| {
        let source = labels.get(from);
        let Some(found) = pattern.captures(source, eval.budget())? else { return Ok(None) };
        check_labels(replacement.len() + references * source.len())?;
        let mut value = String::new();
        found.expand(replacement, &mut value);
        Ok(Some(value))
    })
}

/// Sets the label `to` of each series for which `value` returns one.
fn relabel(
    eval: &Evaluator<'_>,
    mut lines: Vec<StepSeries>,
    to: &str,
    value: impl Fn(&Labels) -> Result<Option<String>, QueryError>,
) -> Result<Vec<StepSeries>, QueryError> {
    for line in &mut lines {
        let Some(value) = value(&line.labels)? else { continue };
        let before = line.bytes();
        line.labels = line.labels.with(to, &value);
        check_labels(line.labels.bytes())?;
        eval.budget().reserve(line.bytes().saturating_sub(before))?;
    }
    distinct(eval, lines)
}

fn range_of<'e>(
    eval: &'e Evaluator<'_>,
    name: &str,
    arg: Option<&&Expr>,
) -> Result<super::eval::Matrix<'e>, QueryError> {
    let matrix = arg.map(|arg| eval.matrix(arg)).transpose()?.flatten();
    let missing = || format!("{name}() needs a range, for example {name}(up[5m])");
    let matrix = matrix.ok_or_else(|| QueryError::Failed(missing()))?;
    if range::copies(name) {
        let longest = matrix.series.iter().map(|series| series.points.len()).max();
        eval.budget().reserve(size_of::<f64>() * longest.unwrap_or_default())?;
    }
    Ok(matrix)
}

fn check_label(function: &str, label: &str) -> Result<(), QueryError> {
    let mut chars = label.chars();
    let first = chars.next().is_some_and(|c| c.is_ascii_alphabetic() || c == '_');
    if !first || !chars.all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return failed(format!("invalid label name in {function}(): {label:?}"));
    }
    Ok(())
}

fn seconds(eval: &Evaluator<'_>, step: usize) -> f64 {
    eval.steps.time(step) as f64 / 1000.0
}

fn scalar(eval: &Evaluator<'_>, lines: &[StepSeries]) -> Result<Vec<f64>, QueryError> {
    eval.numbers(|step| {
        let mut there = lines.iter().filter_map(|line| line.at(step));
        match (there.next(), there.next()) {
            (Some(only), None) => only,
            _ => f64::NAN,
        }
    })
}

fn timestamp(eval: &Evaluator<'_>, arg: &Expr) -> Result<Vec<StepSeries>, QueryError> {
    match arg {
        Expr::Paren(paren) => timestamp(eval, &paren.expr),
        Expr::VectorSelector(selector) => {
            map_series(eval, eval.select(selector, true)?, |value, _| value)
        }
        _ => map_series(eval, eval.vector(arg)?, |_, step| seconds(eval, step)),
    }
}

/// `absent()`: one series at the steps that have none, with the labels that it would have.
fn absent(
    eval: &Evaluator<'_>,
    arg: &Expr,
    lines: &[StepSeries],
) -> Result<Vec<StepSeries>, QueryError> {
    let known = match arg {
        Expr::VectorSelector(selector) => conditions(selector),
        Expr::MatrixSelector(matrix) => conditions(&matrix.vs),
        _ => Vec::new(),
    };
    // A label with two conditions can't have one value.
    let once = |label: &str| known.iter().filter(|(other, ..)| *other == label).count() == 1;
    let exact = known
        .iter()
        .filter(|(label, how, _)| *how == MatchKind::Is && *label != NAME && once(label));
    let labels = Labels::new("", exact.map(|(label, _, value)| (*label, *value)));
    let missing = |step| lines.iter().all(|line| line.at(step).is_none()).then_some(1.0);
    Ok(vec![eval.new_series(labels, missing)?])
}

fn clamp(
    eval: &Evaluator<'_>,
    arg: &Expr,
    min: Option<&Expr>,
    max: Option<&Expr>,
) -> Result<ExprValue, QueryError> {
    let bound = |bound: Option<&Expr>, none: f64| match bound {
        Some(bound) => eval.scalar(bound),
        None => eval.numbers(|_| none),
    };
    let min = bound(min, f64::NEG_INFINITY)?;
    let max = bound(max, f64::INFINITY)?;
    let mut lines = map_series(eval, eval.vector(arg)?, |value, step| {
        // NaN as a bound makes NaN.
        let (Some(min), Some(max)) = (min.get(step), max.get(step)) else { return value };
        if min.is_nan() || max.is_nan() { f64::NAN } else { value.min(*max).max(*min) }
    })?;
    for line in &mut lines {
        for ((value, min), max) in line.values.iter_mut().zip(&min).zip(&max) {
            if max < min {
                *value = None;
            }
        }
    }
    Ok(ExprValue::Vector(lines))
}

fn math_function(name: &str) -> Option<fn(f64) -> f64> {
    Some(match name {
        "abs" => f64::abs,
        "ceil" => f64::ceil,
        "floor" => f64::floor,
        "exp" => f64::exp,
        "ln" => f64::ln,
        "log2" => f64::log2,
        "log10" => f64::log10,
        "sqrt" => f64::sqrt,
        "sin" => f64::sin,
        "cos" => f64::cos,
        "tan" => f64::tan,
        "asin" => f64::asin,
        "acos" => f64::acos,
        "atan" => f64::atan,
        "sinh" => f64::sinh,
        "cosh" => f64::cosh,
        "tanh" => f64::tanh,
        "asinh" => f64::asinh,
        "acosh" => f64::acosh,
        "atanh" => f64::atanh,
        "deg" => f64::to_degrees,
        "rad" => f64::to_radians,
        "sgn" => |value| {
            if value > 0.0 {
                1.0
            } else if value < 0.0 {
                -1.0
            } else {
                value
            }
        },
        _ => return None,
    })
}

fn date(seconds: f64) -> Option<jiff::civil::DateTime> {
    if !seconds.is_finite() {
        return None;
    }
    let at = jiff::Timestamp::from_second(seconds as i64).ok()?;
    Some(at.to_zoned(TimeZone::UTC).datetime())
}

fn calendar_function(name: &str) -> Option<fn(jiff::civil::DateTime) -> f64> {
    let days = |at: jiff::civil::DateTime| f64::from(Date::days_in_month(at.date()));
    Some(match name {
        "minute" => |at| f64::from(at.minute()),
        "hour" => |at| f64::from(at.hour()),
        "day_of_week" => |at| f64::from(at.weekday().to_sunday_zero_offset()),
        "day_of_month" => |at| f64::from(at.day()),
        "day_of_year" => |at| f64::from(at.day_of_year()),
        "days_in_month" => days,
        "month" => |at| f64::from(at.month()),
        "year" => |at| f64::from(at.year()),
        _ => return None,
    })
}
