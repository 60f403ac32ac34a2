//! `/prometheus/api/v1/rules` and `/prometheus/api/v1/alerts`, as Grafana reads them.

use axum::Extension;
use axum::Json;
use axum::extract::State;
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::read::{RuleRows, visible};
use crate::control::{Caller, Context, ProjectScope, blocking};
use crate::http::extract::{ListScope, pairs_of};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::alerts::alert::{Alert, Rule};
use crate::model::time::Millis;
use crate::query::access::values::{ReportRedactor, redactor_for};
use crate::server::alerts::BUILTIN_INTERVAL;
use crate::server::alerts::builtin::RULES;
use crate::state::State as ClusterState;
use crate::view::alerts::alert::{AlertRuleRow, AlertRuleState};

pub(crate) const ROUTES: &[Route] =
    &[route!(prometheus_alerts, Read, Alert, List), route!(prometheus_rules, Read, Alert, List)];

fn success(key: &str, items: &[Value]) -> Response {
    Json(json!({ "status": "success", "data": { key: items } })).into_response()
}

fn seconds(time: Millis) -> f64 {
    time.as_duration().as_secs_f64()
}

fn alert(alert: &Alert, redactor: &ReportRedactor) -> Value {
    let alert = redactor.shown_alert(alert);
    let value = if alert.value.is_empty() { "1" } else { alert.value.as_str() };
    json!({
        "labels": alert.labels, "annotations": alert.annotations, "state": alert.state(),
        "activeAt": alert.active_since.to_rfc3339(), "value": value,
    })
}

fn groups(
    state: &ClusterState,
    scope: &ProjectScope,
    filters: &[(String, String)],
    redactor: &ReportRedactor,
) -> Vec<Value> {
    let wants = |name: &str, value: &str| {
        let mut given = filters.iter().filter(|one| one.0 == name && !one.1.is_empty()).peekable();
        given.peek().is_none() || given.any(|one| one.1 == value)
    };
    let render = |(row, alerts): (AlertRuleRow, Vec<&Alert>), rule: &Rule| {
        let (filter, kind) =
            if rule.is_recording { ("record", "recording") } else { ("alert", "alerting") };
        if !wants("type", filter)
            || !wants("rule_name[]", &row.name)
            || row.state == AlertRuleState::Disabled
        {
            return None;
        }
        let mut value = json!({
            "name": row.name, "query": row.expr, "labels": row.labels, "health": row.health,
            "lastError": row.last_error, "type": kind,
        });
        if !rule.is_recording {
            value["state"] = json!(row.state);
            value["duration"] = json!(seconds(rule.hold));
            value["keepFiringFor"] = json!(seconds(rule.keep_firing_for));
            value["annotations"] = json!(rule.annotations);
            value["alerts"] = if wants("exclude_alerts", "false") {
                alerts.into_iter().map(|one| alert(one, redactor)).collect()
            } else {
                json!([])
            };
        }
        Some(value)
    };
    let rows = RuleRows::new(state, scope);
    let mut groups = Vec::new();
    let mut add = |file: &str, name: &str, interval: f64, limit: u32, rules: Vec<Value>| {
        if !rules.is_empty() && wants("file[]", file) && wants("rule_group[]", name) {
            groups.push(json!({
                "name": name, "file": file, "interval": interval, "limit": limit, "rules": rules,
            }));
        }
    };
    let builtin = RULES.iter().filter_map(|rule| {
        render(rows.builtin(rule), &Rule { hold: rule.hold, ..Rule::default() })
    });
    add("(built in)", "orch", BUILTIN_INTERVAL.as_secs_f64(), 0, builtin.collect());
    for file in state.alerts().files().filter(|file| scope.includes_owner(file.project.as_ref())) {
        let path = file.project.as_ref().map(|project| format!("{project}/")).unwrap_or_default()
            + &file.name;
        for group in &file.groups {
            let rules =
                group.rules.iter().filter_map(|rule| render(rows.of_file(file, group, rule), rule));
            add(&path, &group.name, seconds(group.interval), group.limit, rules.collect());
        }
    }
    groups
}

/// Firing and pending alerts.
#[utoipa::path(
    get, path = "/prometheus/api/v1/alerts", tag = "alerts",
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(super) async fn prometheus_alerts(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    ListScope(scope): ListScope,
) -> Result<Response, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let state = context.newest().await?.state;
    Ok(blocking(&context, move || {
        let alerts = visible(&state, &scope).into_values().map(|one| alert(one, &redactor));
        success("alerts", &alerts.collect::<Vec<_>>())
    })
    .await?)
}

/// Groups of rules. Takes the filters `type`, `rule_name[]`, `rule_group[]`, `file[]` and
/// `exclude_alerts`.
#[utoipa::path(
    get, path = "/prometheus/api/v1/rules", tag = "alerts",
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(super) async fn prometheus_rules(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    ListScope(scope): ListScope,
    uri: Uri,
) -> Result<Response, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let filters = pairs_of(&uri)?;
    let state = context.newest().await?.state;
    Ok(blocking(&context, move || success("groups", &groups(&state, &scope, &filters, &redactor)))
        .await?)
}
