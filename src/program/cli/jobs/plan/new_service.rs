//! The short plan of a new Compose service, without defaults: a line for its placements, one for
//! each of its main keys, and one for the names of the others.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::change_line;
use crate::common::output::format::{count, ports, printable};
use crate::view::jobs::job::FieldChange;
use crate::view::jobs::plan::JobPlan;

/// The keys that have a line of their own, after the image.
const MAIN_KEYS: [&str; 4] = ["environment", "ports", "expose", "volumes"];

/// Fields that every Compose service gets, with its own values.
const COMPOSE_FIELDS: [&str; 7] = [
    "job",
    "project",
    "legacy_environment",
    "labels.compose.files",
    "labels.compose.service",
    "placement.together",
    "networks.default.aliases",
];

/// What a Compose service gets without a key, or with `restart: always`.
const COMPOSE_DEFAULTS: [(&str, &str); 16] = [
    ("cpu_shares", "1024"),
    ("replicas", "1"),
    ("replicas_owner", "scale"),
    ("networks", r#"["default"]"#),
    ("restart.attempts", "3"),
    ("restart.within", "5m"),
    ("restart.delay", "1s..30s"),
    ("restart.condition", "on-failure"),
    ("reschedule.attempts", "unlimited"),
    ("reschedule.within", "1d"),
    ("reschedule.delay", "5s..1m"),
    ("update.max_parallel", "1"),
    ("update.min_healthy", "0ms"),
    ("update.min_healthy", "1s"),
    ("update.order", "stop-first"),
    ("shutdown_delay", "0ms"),
];

/// Bytes after which a list ends with the number of its other items.
const LIST_WIDTH: usize = 70;

pub(super) fn is_new_service(plan: &JobPlan) -> bool {
    let is_compose =
        |change: &FieldChange| change.field == "legacy_environment" && value(change) == "compose";
    plan.action == "create" && plan.changes.iter().any(is_compose)
}

/// The rest of the first line, and the lines of the fields.
pub(super) fn summary(plan: &JobPlan) -> String {
    let mut text = format!("new {} job{}\n", plan.r#type, placements(plan));
    for line in field_lines(&plan.changes) {
        text.push_str(&format!("  {}\n", printable(&line)));
    }
    text
}

fn placements(plan: &JobPlan) -> String {
    let host_ports = match plan.placements.as_slice() {
        [] => return String::new(),
        [only] if !only.ports.is_empty() => format!(" ({})", ports(&only.ports, |_| None)),
        _ => String::new(),
    };
    let replicas = count(plan.placements.len() as u64, "replica", "replicas");
    let nodes = BTreeSet::from_iter(plan.placements.iter().map(|one| one.node.clone()));
    format!("; would place {replicas} on {}{host_ports}", list(Vec::from_iter(nodes)))
}

fn field_lines(changes: &[FieldChange]) -> Vec<String> {
    let mut by_key: BTreeMap<&str, Vec<&FieldChange>> = BTreeMap::new();
    for change in changes {
        let field = change.field.as_str();
        let text = value(change);
        let is_default = COMPOSE_DEFAULTS.iter().any(|(name, one)| *name == field && *one == text);
        if !is_default && !COMPOSE_FIELDS.contains(&field) {
            let key = field.split(['.', ' ']).next().unwrap_or(field);
            by_key.entry(key).or_default().push(change);
        }
    }
    // The name, and what it resolves to.
    let mut lines = Vec::from_iter(by_key.remove("image").into_iter().flatten().map(change_line));
    for key in MAIN_KEYS {
        lines.extend(by_key.remove(key).map(|fields| key_line(key, &fields)));
    }
    if !by_key.is_empty() {
        lines.push(format!("+ also {}", Vec::from_iter(by_key.into_keys()).join(", ")));
    }
    lines
}

fn key_line(key: &str, fields: &[&FieldChange]) -> String {
    let item = |change: &&FieldChange| {
        let name = change.field.split_once('.').map_or("", |(_, name)| name);
        if key == "environment" { name.to_owned() } else { format!("{name}={}", value(change)) }
    };
    let items = match fields {
        [only] => match &only.after {
            Some(Value::Array(mounts)) if key == "volumes" => mounts.iter().map(mount).collect(),
            _ => return change_line(only),
        },
        _ => fields.iter().map(item).collect(),
    };
    format!("+ {key}: {}", list(items))
}

pub(super) fn mount(mount: &Value) -> String {
    let mode = (mount["read_only"] == true).then_some("ro");
    let parts = [mount.as_str(), mount["source"].as_str(), mount["target"].as_str(), mode];
    Vec::from_iter(parts.into_iter().flatten()).join(":")
}

fn value(change: &FieldChange) -> String {
    match &change.after {
        Some(Value::String(text)) => text.clone(),
        other => other.as_ref().map(Value::to_string).unwrap_or_default(),
    }
}

fn list(items: Vec<String>) -> String {
    let mut width = 0;
    let mut shown = 0;
    while shown < items.len() && width < LIST_WIDTH {
        width += items[shown].len() + 2;
        shown += 1;
    }
    match items.len() - shown {
        0 => items.join(", "),
        more => format!("{} and {more} more", items[..shown].join(", ")),
    }
}
