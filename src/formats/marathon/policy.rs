//! Translates the strategies for upgrades, back-off and unreachable nodes.

use serde_json::{Map, Value, json};

use super::fields::JsonFields;
use super::finding::FindingCollector;
use super::job::duration;
use crate::limits::REPLICAS_MAX;

const DAY: f64 = 24.0 * 60.0 * 60.0;
const YEAR: f64 = 365.0 * DAY;
/// Minimum progress deadline of a deployment, in seconds.
const PROGRESS_DEADLINE_MIN: f64 = 300.0;

/// Inputs of the update policy besides `upgradeStrategy`.
#[derive(Debug, Clone, Copy)]
pub(super) struct UpdateContext {
    pub(super) instances: u64,
    /// A replacement can start first only on another node.
    pub(super) has_fixed_port: bool,
    /// A replacement needs the data of the replica that it replaces.
    pub(super) has_local_data: bool,
    /// How long a replica may take to start, in seconds.
    pub(super) grace: f64,
}

/// Converts `upgradeStrategy` to `update`.
pub(super) fn update(
    strategy: Option<JsonFields>,
    here: UpdateContext,
    notes: &mut FindingCollector,
) -> Option<Value> {
    let mut least = 1.0;
    let mut over = 1.0;
    let mut path = String::new();
    if let Some(mut fields) = strategy {
        path = fields.at("minimumHealthCapacity");
        least = fields.number("minimumHealthCapacity", notes).unwrap_or(1.0).min(1.0);
        over = fields.number("maximumOverCapacity", notes).unwrap_or(1.0).min(1.0);
        fields.finish(notes);
    }
    let count = here.instances.max(1) as f64;
    let kept = (count * least).ceil();
    let more = (count * over).floor();
    let mut update = Map::new();
    let stop_first = here.has_local_data || (kept < count && (more < 1.0 || here.has_fixed_port));
    let parallel = if stop_first { count - kept } else { more };
    let parallel = (parallel.max(1.0) as u64).min(u64::from(REPLICAS_MAX));
    if here.has_local_data && kept >= count && !path.is_empty() {
        let why = "with data on the node, a replica stops before its replacement starts";
        notes.adapted(&path, least.to_string(), why, "run several instances to stay available");
    }
    if !stop_first && kept < count {
        update.insert("max_unavailable".into(), json!((count - kept) as u64));
        update.insert("max_surge".into(), json!(parallel));
    } else {
        update.insert("max_parallel".into(), json!(parallel));
        update.insert("order".into(), json!(if stop_first { "stop-first" } else { "start-first" }));
    }
    if here.grace > 60.0 {
        // The deadline must leave enough time to start.
        update.insert(
            "deadline".into(),
            duration((2.0 * here.grace + PROGRESS_DEADLINE_MIN).min(DAY)),
        );
    }
    Some(Value::Object(update))
}

/// Converts the backoff to `reschedule`, with unlimited attempts as in Marathon. If the backoff is
/// longer than the default, a task is not restarted on its node before it is rescheduled.
pub(super) fn backoff(
    backoff: Option<f64>,
    factor: Option<(f64, String)>,
    longest: Option<f64>,
    rules: &mut Map<String, Value>,
    notes: &mut FindingCollector,
) {
    let (said, path) = factor.unwrap_or((1.15, String::new()));
    let factor = said.clamp(1.0, 100.0);
    if factor != said {
        notes.adapted(&path, said.to_string(), "a factor is from 1 to 100", "no action needed");
    }
    let first = backoff.unwrap_or(1.0).clamp(0.001, DAY);
    let longest = longest.unwrap_or(300.0).clamp(first, DAY);
    let text = |seconds: f64| duration(seconds).as_str().unwrap_or_default().to_owned();
    let delay = format!("{}..{}", text(first), text(longest));
    if first > 1.0 {
        rules.insert("restart".into(), json!({ "attempts": 0 }));
    }
    rules.insert(
        "reschedule".into(),
        json!({ "attempts": "unlimited", "delay": delay, "factor": factor }),
    );
}

/// Converts `unreachableStrategy` to `disconnect`.
pub(super) fn disconnect(
    strategy: Option<(String, Value)>,
    notes: &mut FindingCollector,
) -> Option<Value> {
    let (path, value) = strategy?;
    let never = |notes: &mut FindingCollector| {
        let why = "replicas of a lost node are replaced after a year";
        notes.adapted(&path, "disabled", why, "no action needed");
        Some(json!({ "replace_after": duration(YEAR) }))
    };
    if value.as_str() == Some("disabled") {
        return never(notes);
    }
    let mut fields = JsonFields::of(&path, value, notes)?;
    if fields.boolean("disabled", notes) == Some(true) {
        return never(notes);
    }
    let after = fields.number("inactiveAfterSeconds", notes).unwrap_or(0.0).min(YEAR);
    let expunge = fields.number("expungeAfterSeconds", notes).unwrap_or(0.0);
    if expunge > after {
        notes.adapted(
            &fields.at("expungeAfterSeconds"),
            expunge.to_string(),
            "a replaced replica that is healthy when its node reconnects is kept, however late",
            "no action needed",
        );
    }
    fields.finish(notes);
    (after > 0.0).then(|| json!({ "replace_after": duration(after) }))
}

/// Reports `residency`, the strategy of old apps with persistent volumes.
pub(super) fn residency(fields: Option<JsonFields>, notes: &mut FindingCollector) {
    let Some(mut fields) = fields else { return };
    let wait = fields.number("relaunchEscalationTimeoutSeconds", notes);
    let lost = fields.text("taskLostBehavior", notes);
    fields.finish(notes);
    if wait.is_some() || lost.is_some() {
        notes.adapted(
            "residency",
            [lost, wait.map(|wait| format!("{wait} s"))]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(" "),
            "a replica with a named volume waits for its node forever",
            "to give up the data, use `orch node remove`",
        );
    }
}
