//! Formats values like Go's `fmt`, and numbers like Prometheus' `humanize` functions.

use super::expand::TemplateValue::{self, Bool, Float, Integer, Json, Map, Sample, Samples, Text};
use crate::series::promql::format_number;

/// `%v`.
pub(super) fn print(value: &TemplateValue<'_>) -> String {
    match value {
        Text(text) => text.clone(),
        Integer(number) => number.to_string(),
        Float(number) => general(*number, None),
        Bool(is) => is.to_string(),
        Map(labels) => {
            let pairs = labels.iter().flat_map(|labels| labels.with_name());
            let pairs: Vec<_> = pairs.map(|(name, value)| format!("{name}:{value}")).collect();
            format!("map[{}]", pairs.join(" "))
        }
        &Sample(labels, value) => {
            format!("{{{} {}}}", print(&Map(Some(labels))), general(value, None))
        }
        Samples(all) => format!("[{} samples]", all.len()),
        Json(value) => value.to_string(),
    }
}

/// `%e`, of a finite number: the mantissa and the exponent.
fn scientific(number: f64, decimals: Option<usize>) -> (String, i32) {
    let text = decimals.map_or_else(|| format!("{number:e}"), |count| format!("{number:.count$e}"));
    let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
    (mantissa.to_owned(), exponent.parse().unwrap_or_default())
}

/// `%g`.
fn general(number: f64, digits: Option<usize>) -> String {
    if !number.is_finite() {
        return format_number(number);
    }
    let (mantissa, exponent) = scientific(number, digits.map(|digits| digits.saturating_sub(1)));
    if (-4..digits.unwrap_or(6).max(1) as i32).contains(&exponent) {
        return format!("{mantissa}e{exponent}").parse().unwrap_or(number).to_string();
    }
    format!("{}e{exponent:+03}", mantissa.trim_end_matches('0').trim_end_matches('.'))
}

/// None for a width or precision above 255.
pub(super) fn printf(mut format: &str, values: &[TemplateValue<'_>]) -> Option<String> {
    let mut text = String::new();
    let mut values = values.iter();
    let count = |digits: &str| {
        if digits.is_empty() { Some(0) } else { digits.parse::<u8>().ok().map(usize::from) }
    };
    while let Some((before, rest)) = format.split_once('%') {
        text.push_str(before);
        let Some((at, verb)) = rest.char_indices().find(|(_, c)| !"+-# .0123456789".contains(*c))
        else {
            return Some(text + "%!(NOVERB)");
        };
        format = &rest[at + verb.len_utf8()..];
        if verb == '%' {
            text.push('%');
            continue;
        }
        let sizes = rest[..at].trim_start_matches(['+', '-', '#', ' ', '0']);
        let flags = &rest[..at - sizes.len()];
        let (width, precision) = match sizes.split_once('.') {
            Some((width, precision)) => (count(width)?, Some(count(precision)?)),
            None => (count(sizes)?, None),
        };
        let value = values.next();
        let mut part = value
            .map_or_else(|| format!("%!{verb}(MISSING)"), |value| convert(verb, precision, value));
        if flags.contains('+')
            && matches!(value, Some(Float(_) | Integer(_)))
            && !part.starts_with(['-', '+'])
        {
            part.insert(0, '+');
        }
        let (at, fill) = if flags.contains('-') {
            (part.len(), " ")
        } else if flags.contains('0') {
            (usize::from(part.starts_with(['-', '+'])), "0")
        } else {
            (0, " ")
        };
        let padding = fill.repeat(width.saturating_sub(part.chars().count()));
        part.insert_str(at, &padding);
        text.push_str(&part);
    }
    Some(text + format)
}

fn convert(verb: char, precision: Option<usize>, value: &TemplateValue<'_>) -> String {
    let decimals = precision.unwrap_or(6);
    match (verb, value) {
        ('f' | 'F', Float(number)) if number.is_finite() => format!("{number:.decimals$}"),
        ('e', Float(number)) if number.is_finite() => {
            let (mantissa, exponent) = scientific(*number, Some(decimals));
            format!("{mantissa}e{exponent:+03}")
        }
        ('f' | 'F' | 'e' | 'g' | 'v', Float(number)) => general(*number, precision),
        ('s' | 'v', Text(text)) => text.chars().take(precision.unwrap_or(usize::MAX)).collect(),
        ('q', Text(text)) => format!("{text:?}"),
        ('x', Integer(number)) => format!("{number:x}"),
        ('v', _) | ('d', Integer(_)) | ('t', Bool(_)) | ('s', Map(_)) => print(value),
        (_, Float(_)) => format!("%!{verb}(float64={})", print(value)),
        (_, Integer(_)) => format!("%!{verb}(int={})", print(value)),
        _ => format!("%!{verb}(string={})", print(value)),
    }
}

/// Four digits with the prefix of a unit.
fn scaled(mut number: f64, base: f64, large: &str, small: &str) -> String {
    let mut prefix = "";
    let is_large = number.abs() >= 1.0;
    let prefixes = if is_large { large } else { small };
    for next in prefixes.split_whitespace() {
        if number == 0.0 || (1.0..base).contains(&number.abs()) {
            break;
        }
        (number, prefix) = (if is_large { number / base } else { number * base }, next);
    }
    general(number, Some(4)) + prefix
}

/// None if there is no such function of one number.
pub(super) fn humanize(function: &str, number: f64) -> Option<String> {
    const SMALL: &str = "m u n p f a z y";
    Some(match function {
        "humanizePercentage" => general(number * 100.0, Some(4)) + "%",
        _ if function.starts_with("humanize") && !number.is_finite() => format_number(number),
        "humanize" => scaled(number, 1000.0, "k M G T P E Z Y", SMALL),
        "humanize1024" => scaled(number, 1024.0, "ki Mi Gi Ti Pi Ei Zi Yi", ""),
        "humanizeDuration" if number.abs() < 60.0 => scaled(number, 1000.0, "", SMALL) + "s",
        "humanizeDuration" => {
            let all = number.abs() as u64;
            let parts = [
                (all / 86_400, 'd'),
                (all / 3600 % 24, 'h'),
                (all / 60 % 60, 'm'),
                (all % 60, 's'),
            ];
            let parts = parts.iter().skip_while(|(count, _)| *count == 0);
            let parts: Vec<_> = parts.map(|(count, unit)| format!("{count}{unit}")).collect();
            format!("{}{}", if number < 0.0 { "-" } else { "" }, parts.join(" "))
        }
        "humanizeTimestamp" | "toTime" => {
            let at = jiff::Timestamp::from_millisecond((number * 1000.0) as i64).ok()?;
            at.to_string().replace('T', " ").replace('Z', " +0000 UTC")
        }
        _ => return None,
    })
}
