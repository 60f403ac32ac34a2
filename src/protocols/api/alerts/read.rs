//! `GET /v1/alerts` and `GET /v1/alert-rules`.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;

use crate::api::transport::page;
use crate::control::{Caller, Context, ProjectScope, blocking};
use crate::http::extract::{ListScope, Params};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::alerts::alert::{Alert, Rule, RuleFile, RuleGroup, SEVERITY, builtin_id};
use crate::model::alerts::notification::Suppression;
use crate::model::name::ProjectName;
use crate::model::time::Timestamp;
use crate::query::access::values::{ReportRedactor, redactor_for};
use crate::server::alerts::builtin::{BuiltinRule, RULES};
use crate::state::State as ClusterState;
use crate::view::Page;
use crate::view::alerts::alert::{
    AlertRow, AlertRuleRow, AlertRuleState, ListAlerts, severity_rank,
};
use crate::view::encoding::time::Time;

pub(crate) const ROUTES: &[Route] =
    &[route!(list_alerts, Read, Alert, List), route!(list_alert_rules, Read, Alert, List)];

/// Firing alerts in the overview.
const OVERVIEW_ROWS: usize = 50;

fn row(state: &ClusterState, alert: &Alert, now: Timestamp, redactor: &ReportRedactor) -> AlertRow {
    let (silence, suppressed) = match state.suppression(alert, now) {
        Some(Suppression::Silenced { id, until }) => {
            (Some(id), format!("silenced until {}", Time(until)))
        }
        Some(Suppression::Inhibited { node }) => (
            None,
            format!("inhibited: node {node} was lost; only receivers without NodeLost get it"),
        ),
        None => (None, String::new()),
    };
    let shown = redactor.shown_alert(alert);
    AlertRow { silence, suppressed, ..AlertRow::from(&shown) }
}

/// The alerts of these projects, by a key that puts the most urgent first.
pub(super) fn visible<'s>(
    state: &'s ClusterState,
    scope: &ProjectScope,
) -> BTreeMap<String, &'s Alert> {
    let mut all = BTreeMap::new();
    for alert in
        state.alerts().active().filter(|alert| scope.includes_owner(alert.id.project.as_ref()))
    {
        let project = alert.id.project.as_ref().map_or("", ProjectName::as_str);
        let rank = severity_rank(alert.label(SEVERITY));
        let since = alert.active_since.0;
        all.insert(
            format!("{}.{rank}.{since}.{project}.{:x}", alert.state(), alert.id.fingerprint),
            &**alert,
        );
    }
    all
}

/// The most urgent firing alerts.
pub(crate) fn overview(
    state: &ClusterState,
    scope: &ProjectScope,
    now: Timestamp,
    redactor: &ReportRedactor,
) -> BTreeMap<String, AlertRow> {
    let firing =
        visible(state, scope).into_iter().filter(|(_, alert)| alert.firing_since.is_some());
    firing.take(OVERVIEW_ROWS).map(|(key, alert)| (key, row(state, alert, now, redactor))).collect()
}

/// Makes the rows of rules, with the alerts that a caller sees.
pub(super) struct RuleRows<'s> {
    state: &'s ClusterState,
    /// The project whose switches count.
    only: Option<&'s ProjectName>,
    alerts: BTreeMap<u64, Vec<&'s Alert>>,
}

impl<'s> RuleRows<'s> {
    pub(super) fn new(state: &'s ClusterState, scope: &'s ProjectScope) -> Self {
        let mut alerts: BTreeMap<u64, Vec<&Alert>> = BTreeMap::new();
        for alert in visible(state, scope).into_values() {
            alerts.entry(alert.rule).or_default().push(alert);
        }
        let only = match scope {
            ProjectScope::Only(all) if all.len() == 1 => all.first(),
            _ => None,
        };
        Self { state, only, alerts }
    }

    pub(super) fn builtin(&self, rule: &BuiltinRule) -> (AlertRuleRow, Vec<&'s Alert>) {
        let table = self.state.alerts();
        let id = builtin_id(rule.name);
        let alerts = self.alerts.get(&id).cloned().unwrap_or_default();
        let is_on = table.switch(self.only, id).unwrap_or(rule.on_by_default);
        let error = Some(table.error(None, id).unwrap_or_default());
        let row = AlertRuleRow {
            name: rule.name.to_owned(),
            r#type: "builtin".to_owned(),
            expr: rule.about.to_owned(),
            r#for: rule.hold.to_string(),
            labels: [(SEVERITY.to_owned(), rule.severity.to_owned())].into(),
            ..status(
                &alerts,
                if is_on { AlertRuleState::Inactive } else { AlertRuleState::Disabled },
                error,
            )
        };
        (row, alerts)
    }

    pub(super) fn of_file(
        &self,
        file: &RuleFile,
        group: &RuleGroup,
        rule: &Rule,
    ) -> (AlertRuleRow, Vec<&'s Alert>) {
        let mut alerts = self.alerts.get(&rule.id).cloned().unwrap_or_default();
        alerts.retain(|alert| alert.id.project == file.project);
        let (kind, idle) = if rule.is_recording {
            ("recording", AlertRuleState::Recording)
        } else {
            ("alerting", AlertRuleState::Inactive)
        };
        let row = AlertRuleRow {
            name: rule.name.clone(),
            project: file.project.as_ref().map(ToString::to_string),
            r#type: kind.to_owned(),
            file: file.name.clone(),
            group: group.name.clone(),
            expr: rule.expr.clone(),
            r#for: rule.hold.to_string(),
            labels: rule.labels.clone(),
            ..status(&alerts, idle, self.state.alerts().error(file.project.as_ref(), rule.id))
        };
        (row, alerts)
    }
}

/// `alerts` begin with the firing ones.
fn status(alerts: &[&Alert], idle: AlertRuleState, error: Option<&str>) -> AlertRuleRow {
    AlertRuleRow {
        state: match alerts.first() {
            Some(first) if first.firing_since.is_some() => AlertRuleState::Firing,
            Some(_) => AlertRuleState::Pending,
            None => idle,
        },
        health: error.map_or("unknown", |why| if why.is_empty() { "ok" } else { "err" }).to_owned(),
        last_error: error.unwrap_or_default().to_owned(),
        alerts: alerts.len() as u64,
        ..AlertRuleRow::default()
    }
}

fn is_named(query: &ListAlerts, rule: &str, file: &str) -> bool {
    query.name.as_deref().is_none_or(|name| name == rule || name == file)
}

/// Firing and pending alerts, the most urgent first.
#[utoipa::path(
    get, path = "/v1/alerts", tag = "alerts", params(ListAlerts),
    responses((status = 200, body = Page<AlertRow>)),
)]
pub(super) async fn list_alerts(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListAlerts>,
    ListScope(scope): ListScope,
) -> Result<Indexed<Page<AlertRow>>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let request = page::parse_request::<String>(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    let now = context.consensus.state_time();
    scope.check_exists(&view.state)?;
    Ok(blocking(&context, move || {
        let mut all = visible(&view.state, &scope);
        all.retain(|key, alert| {
            Some(key) > request.after.as_ref() && is_named(&query, alert.name(), &alert.file)
        });
        let rows =
            all.into_iter().map(|(key, alert)| (key, row(&view.state, alert, now, &redactor)));
        Indexed(view.applied_index, page::page(request.limit, rows))
    })
    .await?)
}

/// The built-in rules and those of files, with their health.
#[utoipa::path(
    get, path = "/v1/alert-rules", tag = "alerts", params(ListAlerts),
    responses((status = 200, body = Page<AlertRuleRow>)),
)]
pub(super) async fn list_alert_rules(
    State(context): State<Context>,
    Params(query): Params<ListAlerts>,
    ListScope(scope): ListScope,
) -> Result<Indexed<Page<AlertRuleRow>>, ProblemResponse> {
    let request = page::parse_request::<String>(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    scope.check_exists(&view.state)?;
    Ok(blocking(&context, move || {
        let rules = RuleRows::new(&view.state, &scope);
        let mut rows = Vec::<(String, AlertRuleRow)>::new();
        // A space sorts before the characters of names.
        let key = |project: &str, file: &str, index: usize, name: &str| {
            let key = format!("{project} {file} {index:05}");
            (Some(&key) > request.after.as_ref() && is_named(&query, name, file)).then_some(key)
        };
        for (index, rule) in RULES.iter().enumerate() {
            rows.extend(key("", "", index, rule.name).map(|key| (key, rules.builtin(rule).0)));
        }
        for file in view.state.alerts().files() {
            if rows.len() > request.limit || !scope.includes_owner(file.project.as_ref()) {
                continue;
            }
            let project = file.project.as_ref().map_or("", ProjectName::as_str);
            let all = file
                .groups
                .iter()
                .flat_map(|group| group.rules.iter().map(move |rule| (group, rule)));
            for (index, (group, rule)) in all.enumerate() {
                let key = key(project, &file.name, index, &rule.name);
                rows.extend(key.map(|key| (key, rules.of_file(file, group, rule).0)));
            }
        }
        Indexed(view.applied_index, page::page(request.limit, rows))
    })
    .await?)
}
