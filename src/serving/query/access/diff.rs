//! Compares two job files field by field.

use serde_json::{Map, Value};

use crate::jobfile::values::{HIDDEN, hide};
use crate::jobfile::writer::{HIDDEN_FIELDS, hide_check_headers, with_secrets};
use crate::model::jobs::job::JobSpec;
use crate::view::jobs::job::FieldChange;

/// A value, and how it is shown.
type Side<'v> = [&'v Value; 2];

/// The changed fields, sorted by name.
pub fn changes(before: &Value, after: &Value) -> Vec<FieldChange> {
    shown_changes([before, before], [after, after])
}

/// The changed fields between two versions of a job; all fields of a new one.
pub fn of_jobs(before: Option<&JobSpec>, after: &JobSpec, with_values: bool) -> Vec<FieldChange> {
    let old = before.map_or_else(|| Value::Object(Map::new()), with_secrets);
    let new = with_secrets(after);
    let mut changes = if with_values {
        changes(&old, &new)
    } else {
        shown_changes([&old, &hide(old.clone())], [&new, &hide(new.clone())])
    };
    let Some(before) = before else { return changes };
    // Release 0.1.0 kept the labels of a job from its only container. The job file is the same.
    let labelled = |spec: &JobSpec| spec.tasks.iter().any(|task| !task.labels.is_empty());
    if changes.iter().all(|change| !change.field.starts_with("labels"))
        && before.tasks.len() == 1
        && !before.labels.is_empty()
        && labelled(after) != labelled(before)
    {
        let on = |spec: &JobSpec| {
            if labelled(spec) {
                Some("on the job and its container".into())
            } else {
                Some("on the job".into())
            }
        };
        changes.push(FieldChange {
            field: "labels".to_owned(),
            before: on(before),
            after: on(after),
        });
    }
    changes
}

fn shown_changes(before: Side<'_>, after: Side<'_>) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    compare("", Some(before), Some(after), &mut changes);
    changes
}

fn part<'v>(side: Option<Side<'v>>, key: &str) -> Option<Side<'v>> {
    let [value, shown] = side?;
    Some([value.get(key)?, &shown[key]])
}

fn compare(
    field: &str,
    old: Option<Side<'_>>,
    new: Option<Side<'_>>,
    changes: &mut Vec<FieldChange>,
) {
    let before = old.map(|[value, _]| value);
    let after = new.map(|[value, _]| value);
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
        let shown = |[_, value]: Side<'_>| {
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
            before: old.map(shown),
            after: new.map(shown),
        });
        return;
    };
    let mut keys: Vec<&String> = before_parts.keys().chain(after_parts.keys()).collect();
    keys.sort();
    keys.dedup();
    for key in keys {
        let path = if field.is_empty() { key.clone() } else { format!("{field}.{key}") };
        compare(&path, part(old, key), part(new, key), changes);
    }
}
