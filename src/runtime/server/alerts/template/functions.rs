//! The functions of templates.

use std::cmp::Ordering;

use super::expand::TemplateValue::{self, Bool, Float, Integer, Json, Map, Sample, Samples, Text};
use super::format::{humanize, print, printf};
use crate::limits::ALERT_BYTES_MAX;
use crate::model::time::Millis;
use crate::series::re2;

/// Their names, separated by spaces.
pub(super) const FUNCTIONS: &str = "and or not eq ne lt le gt ge len index slice print println printf \
    urlquery query first label value sortByLabel humanize humanize1024 humanizeDuration \
    humanizePercentage humanizeTimestamp toTime parseDuration title toUpper toLower match \
    reReplaceAll stripPort stripDomain safeHtml externalURL pathPrefix toJson";

/// None if the arguments don't fit.
pub(super) fn call<'a>(name: &str, arguments: &[TemplateValue<'a>]) -> Option<TemplateValue<'a>> {
    let index = |number: &i64| usize::try_from(*number).ok();
    let sample = |one: &'a (_, f64)| Sample(&one.0, one.1);
    Some(match (name, arguments) {
        // The caller has returned an earlier argument that decides.
        ("and" | "or", [.., last]) | ("safeHtml", [last]) => last.clone(),
        ("not", [one]) => Bool(!one.is_true()),
        ("eq", [one, others @ ..]) if !others.is_empty() => {
            Bool(others.iter().any(|other| compare(one, other) == Some(Ordering::Equal)))
        }
        ("ne", [one, other]) => Bool(compare(one, other) != Some(Ordering::Equal)),
        ("lt", [one, other]) => Bool(compare(one, other)?.is_lt()),
        ("le", [one, other]) => Bool(compare(one, other)?.is_le()),
        ("gt", [one, other]) => Bool(compare(one, other)?.is_gt()),
        ("ge", [one, other]) => Bool(compare(one, other)?.is_ge()),
        ("len", [one]) => Integer(i64::try_from(one.size()?).ok()?),
        ("index", [map @ (Map(_) | Json(_)), Text(key)]) => map.field(key).ok()?,
        ("index", [Json(all), Integer(at)]) => all.get(index(at)?)?.into(),
        ("toJson", [Text(text)]) => Text(serde_json::to_string(text).ok()?),
        ("toJson", [one @ (Json(_) | Integer(_) | Bool(_))]) => Text(print(one)),
        ("index", [Samples(all), Integer(at)]) => all.get(index(at)?).copied().map(sample)?,
        ("first", [Samples(all)]) => all.first().copied().map(sample)?,
        ("slice", [Text(text), Integer(from)]) => Text(text.get(index(from)?..)?.to_owned()),
        ("slice", [Text(text), Integer(from), Integer(to)]) => {
            Text(text.get(index(from)?..index(to)?)?.to_owned())
        }
        ("label", [Text(name), Sample(labels, _)]) => Text(labels.get(name).to_owned()),
        ("value", [Sample(_, value)]) => Float(*value),
        ("sortByLabel", [Text(name), Samples(all)]) => {
            let mut all = all.to_vec();
            all.sort_by(|one, other| one.0.get(name).cmp(other.0.get(name)));
            Samples(all.into())
        }
        ("print", _) => Text(concatenate(arguments)),
        ("println", _) => Text(arguments.iter().map(print).collect::<Vec<_>>().join(" ") + "\n"),
        ("printf", [Text(format), rest @ ..]) => Text(printf(format, rest)?),
        ("urlquery", _) => Text(concatenate(arguments).bytes().map(escape).collect()),
        ("parseDuration", [Text(text)]) => Float(text.parse::<Millis>().ok()?.0 as f64 / 1000.0),
        ("title", [Text(text)]) => {
            let words = text.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_');
            let parts = words.map(|word| word.split_at(word.ceil_char_boundary(1)));
            Text(parts.map(|(first, rest)| first.to_uppercase() + rest).collect())
        }
        ("toUpper", [Text(text)]) => Text(text.to_uppercase()),
        ("toLower", [Text(text)]) => Text(text.to_lowercase()),
        ("match", [Text(pattern), Text(text)]) => Bool(compile(pattern)?.is_match(text)),
        ("reReplaceAll", [Text(pattern), Text(with), Text(text)])
            if with.len() * text.len() <= 64 * ALERT_BYTES_MAX =>
        {
            Text(compile(pattern)?.replace_all(text, with.as_str()).into_owned())
        }
        ("stripPort", [Text(text)]) => Text(host(text).to_owned()),
        ("stripDomain", [Text(text)]) => {
            let host = host(text);
            let is_address = host.parse::<std::net::IpAddr>().is_ok();
            let short = if is_address { host } else { host.split('.').next().unwrap_or(host) };
            Text(text.replacen(host, short, 1))
        }
        ("externalURL" | "pathPrefix", []) => Text(String::new()),
        (_, [Text(text)]) => Text(humanize(name, text.parse().ok()?)?),
        (_, [one]) => Text(humanize(name, number(one)?)?),
        _ => return None,
    })
}

fn number(value: &TemplateValue<'_>) -> Option<f64> {
    match value {
        Integer(number) => Some(*number as f64),
        Float(number) => Some(*number),
        _ => None,
    }
}

fn compare(one: &TemplateValue<'_>, other: &TemplateValue<'_>) -> Option<Ordering> {
    match (one, other) {
        (Text(one), Text(other)) => Some(one.cmp(other)),
        (Bool(one), Bool(other)) => Some(one.cmp(other)),
        _ => number(one)?.partial_cmp(&number(other)?),
    }
}

/// With a space between two values of which neither is a string.
fn concatenate(values: &[TemplateValue<'_>]) -> String {
    let mut text = String::new();
    let mut was_text = true;
    for value in values {
        let is_text = matches!(value, Text(_));
        if !was_text && !is_text {
            text.push(' ');
        }
        text.push_str(&print(value));
        was_text = is_text;
    }
    text
}

fn escape(byte: u8) -> String {
    match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) => char::from(byte).into(),
        _ => format!("%{byte:02X}"),
    }
}

fn compile(pattern: &str) -> Option<regex::Regex> {
    regex::RegexBuilder::new(&re2::translate(pattern).ok()?).size_limit(1 << 18).build().ok()
}

fn host(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((host, _)) if host.ends_with(']') || !host.contains(':') => {
            host.trim_matches(['[', ']'])
        }
        _ => address,
    }
}
