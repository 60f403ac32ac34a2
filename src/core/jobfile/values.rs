//! Hides the values in a job file, or in a definition of Marathon or Chronos, by their place: those
//! of variables and inputs, commands, headers, files, options of drivers, URLs to fetch, and the
//! passwords of other URLs. Neither a name nor a value is interpreted.
//!
//! Never changes a stored job. May use only what the package shares.

mod output;

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

pub use self::output::KnownValues;
use crate::model::runs::workflow::WebhookTarget;

/// Stands for a value.
pub const HIDDEN: &str = WebhookTarget::HIDDEN;

/// The label whose value is the JSON of a job of Chronos.
pub const CHRONOS_LABEL: &str = "chronos.job";

/// What a part of a document is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place<'n> {
    /// The value of the variable or input with this name.
    Variable(&'n str),
    Command,
    OtherValue,
    /// A text that every reader gets, such as an image or a label.
    Public,
}

type Visitor<'v> = dyn FnMut(Place<'_>, &mut Value) + 'v;

/// The document without its values. An empty value stays empty, and a list gets one item.
pub fn hide(mut document: Value) -> Value {
    visit("", &mut document, &mut |place, value| match (place, value) {
        (Place::Public, Value::String(text)) => hide_url_passwords(text),
        (_, value) => hide_value(value),
    });
    document
}

/// Hides a value whose place is known, for example the input of a run.
pub fn hide_value(value: &mut Value) {
    match value {
        Value::Null => {}
        Value::String(text) if text.is_empty() => {}
        Value::Array(items) if items.is_empty() => {}
        Value::Array(items) => *items = vec![HIDDEN.into()],
        Value::Object(map) => map.values_mut().for_each(hide_value),
        Value::String(_) | Value::Number(_) | Value::Bool(_) => *value = HIDDEN.into(),
    }
}

/// Visits the places in `value`, which is under the key `parent`.
fn visit(parent: &str, value: &mut Value, visitor: &mut Visitor<'_>) {
    let map = match value {
        Value::Object(map) => map,
        Value::Array(items) => {
            return items.iter_mut().for_each(|item| visit(parent, item, visitor));
        }
        Value::String(_) => return visitor(Place::Public, value),
        _ => return,
    };
    for (key, value) in map {
        match (parent, key.as_str()) {
            // The keys of these maps are the user's names.
            ("environment" | "env", name) => match value {
                // Its other keys name a secret or a variable of the cluster.
                Value::Object(source) => {
                    source.get_mut("template").into_iter().for_each(|text| {
                        visitor(Place::OtherValue, text);
                    });
                }
                _ => visitor(Place::Variable(name), value),
            },
            ("inputs", name) => {
                value.get_mut("default").into_iter().for_each(|default| {
                    visitor(Place::Variable(name), default);
                });
            }
            ("labels", CHRONOS_LABEL) => visitor(Place::OtherValue, value),
            ("config", _) => visit("file", value, visitor),
            (
                "tasks" | "steps" | "services" | "labels" | "ports" | "expose" | "networks"
                | "depends_on" | "outputs" | "matrix",
                _,
            ) => visit("", value, visitor),

            (_, "command" | "entrypoint" | "run" | "cmd" | "args" | "arguments") => {
                visitor(Place::Command, value);
            }
            (_, "set" | "driver_opts" | "uris")
            | ("trigger", "inputs")
            | ("file", "content" | "template")
            | ("fetch" | "artifacts", "url" | "uri")
            | ("environmentVariables" | "parameters", "value")
            | ("healthcheck" | "readiness" | "", "headers")
            | ("logging", "options")
            | ("basic", "users")
            | ("publish", "body") => visitor(Place::OtherValue, value),
            (_, "fetch")
                if value.as_array().is_some_and(|all| all.iter().any(Value::is_string)) =>
            {
                visitor(Place::OtherValue, value);
            }
            (_, key) => visit(key, value, visitor),
        }
    }
}

fn hide_url_passwords(text: &mut String) {
    for range in url_passwords(text).into_iter().rev() {
        text.replace_range(range, HIDDEN);
    }
}

/// In each URL of a text, the password, or the user if there is no password: that may be a token.
fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let password = |(at, separator): (usize, &str)| {
        let start = at + separator.len();
        let url = text[start..].split("://").next()?.split(char::is_whitespace).next()?;
        let authority = url.split(['/', '?', '#', '"', '\'']).next()?;
        let (login, _) = authority.rsplit_once('@')?;
        let user = login.find(':').map_or(0, |colon| colon + 1);
        (user < login.len()).then_some(start + user..start + login.len())
    };
    text.match_indices("://").filter_map(password).collect()
}

/// The name in a mistyped `KEY=VALUE`, for error messages.
pub(crate) fn without_value(text: &str) -> String {
    match text.split_once([' ', '\t', ':']) {
        Some((name, _)) => format!("{name}…"),
        None => text.to_owned(),
    }
}

/// The first field of a job file that has [`HIDDEN`] in place of a value. A text that the `stored`
/// file has in the same field is meant as it is.
pub(crate) fn placeholder_field(file: &Value, stored: impl FnOnce() -> Value) -> Option<String> {
    let mut found = BTreeSet::new();
    add_placeholders("", file, &mut found);
    if found.is_empty() {
        return None;
    }
    let stored = stored();
    let mut known = BTreeSet::new();
    add_placeholders("", &stored, &mut known);
    found.difference(&known).next().map(|(field, _)| field.trim_start_matches('.').to_owned())
}

fn add_placeholders<'v>(field: &str, value: &'v Value, found: &mut BTreeSet<(String, &'v str)>) {
    match value {
        Value::Object(map) => {
            map.iter()
                .for_each(|(key, one)| add_placeholders(&format!("{field}.{key}"), one, found));
        }
        Value::Array(items) => items.iter().for_each(|item| add_placeholders(field, item, found)),
        Value::String(text) => {
            // Files and labels have prose, in which the word may occur.
            let is_prose = field.contains(".config.") || field.contains(".labels.");
            let has_placeholder = if is_prose {
                text == HIDDEN || text.contains(&format!("{HIDDEN}@"))
            } else {
                text.contains(HIDDEN)
            };
            if has_placeholder {
                found.insert((field.to_owned(), text));
            }
        }
        _ => {}
    }
}
