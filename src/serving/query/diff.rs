//! Compares two job files field by field.

use serde_json::{Map, Value};

use crate::jobfile::writer::{HIDDEN_FIELDS, hide_check_headers};
use crate::view::job::FieldChange;

/// Replaces the values of secret fields.
const HIDDEN: &str = "(hidden)";

/// The changed fields, sorted by name.
pub fn changes(before: &Value, after: &Value) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    compare("", Some(before), Some(after), &mut changes);
    changes
}

fn compare(
    field: &str,
    before: Option<&Value>,
    after: Option<&Value>,
    changes: &mut Vec<FieldChange>,
) {
    if before == after {
        return;
    }
    let empty = Map::new();
    // An object that exists on one side only is listed field by field.
    let objects = match (before, after) {
        (Some(Value::Object(before)), Some(Value::Object(after))) => Some((before, after)),
        (None, Some(Value::Object(after))) if !after.is_empty() => Some((&empty, after)),
        (Some(Value::Object(before)), None) if !before.is_empty() => Some((before, &empty)),
        _ => None,
    };
    let Some((before_parts, after_parts)) = objects else {
        let shown = |value: &Value| {
            let name = field.rsplit('.').next().unwrap_or_default();
            // The name of a variable or a secret says nothing about its value.
            let is_name = field.contains("environment.")
                || ["registry.secret", "registry.password.secret", "auth.basic.secret"]
                    .iter()
                    .any(|end| field.ends_with(end) && !field.contains("config."));
            // An address, unless it is the name of a secret.
            let hidden = if field.starts_with("on_failure.webhook") {
                name == "webhook" && value.is_string()
            } else {
                HIDDEN_FIELDS.contains(&name) && !is_name
            };
            let mut shown = if hidden { Value::from(HIDDEN) } else { value.clone() };
            hide_check_headers(field, &mut shown);
            shown
        };
        changes.push(FieldChange {
            field: field.to_owned(),
            before: before.map(shown),
            after: after.map(shown),
        });
        return;
    };
    let mut keys: Vec<&String> = before_parts.keys().chain(after_parts.keys()).collect();
    keys.sort();
    keys.dedup();
    for key in keys {
        let path = if field.is_empty() { key.clone() } else { format!("{field}.{key}") };
        compare(&path, before_parts.get(key), after_parts.get(key), changes);
    }
}
