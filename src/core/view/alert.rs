//! Alerts, their rules, and tests of rule files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::model::alert::{Alert, SEVERITY, format_labels};
use crate::open_enum::open_enum;
use crate::query::ConsistencyChoice;
use crate::time::Time;

/// An alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlertRow {
    /// The name of the alert's rule.
    pub name: String,
    /// The project that sees the alert; null: it concerns the cluster.
    pub project: Option<String>,
    /// The identifier of the alert within its project.
    pub fingerprint: String,
    /// The alert's state; `resolved` occurs only in a test.
    pub state: AlertState,
    /// The label `severity`.
    pub severity: String,
    /// The annotation `summary`, `description` or `message`, or else the alert's labels.
    pub summary: String,
    /// The alert's labels.
    pub labels: BTreeMap<String, String>,
    /// The alert's annotations, as of its last change of state. Built-in rules say what to do in
    /// `action` and `command`.
    pub annotations: BTreeMap<String, String>,
    /// The value at the alert's last change of state; empty for a built-in rule.
    pub value: String,
    /// The file of the alert's rule; empty for a built-in rule.
    pub file: String,
    /// The time since which the alert's condition holds.
    pub active_since: Time,
    /// The time since which the alert fires; null while it is pending.
    pub firing_since: Option<Time>,
    /// The time when the alert would have ended; only in a test.
    pub resolved_at: Option<Time>,
    /// The silence that holds back the alert's notifications.
    pub silence: Option<u64>,
    /// The reason why the alert's notifications are held back; empty if they are not.
    pub suppressed: String,
}

impl From<&Alert> for AlertRow {
    fn from(alert: &Alert) -> Self {
        let summary = ["summary", "description", "message"]
            .iter()
            .find_map(|name| alert.annotations.get(*name));
        Self {
            name: alert.name().to_owned(),
            project: alert.id.project.as_ref().map(ToString::to_string),
            fingerprint: format!("{:016x}", alert.id.fingerprint),
            state: if alert.firing_since.is_some() {
                AlertState::Firing
            } else {
                AlertState::Pending
            },
            severity: alert.label(SEVERITY).to_owned(),
            summary: summary
                .map_or_else(|| format_labels(&alert.labels), |text| text.trim().to_owned()),
            labels: alert.labels.clone(),
            annotations: alert.annotations.clone(),
            value: alert.value.clone(),
            file: alert.file.clone(),
            active_since: Time(alert.active_since),
            firing_since: alert.firing_since.map(Time),
            resolved_at: None,
            silence: None,
            suppressed: String::new(),
        }
    }
}

open_enum! {
    /// The state of an alert.
    AlertState {
        /// Its condition holds, but not yet for long enough.
        Pending = "pending",
        Firing = "firing",
        /// It has ended. Only a test of rules reports this.
        Resolved = "resolved",
    }
}

/// Lower for a more urgent severity.
pub fn severity_rank(severity: &str) -> u8 {
    match severity {
        "page" | "critical" => 1,
        "info" | "none" => 3,
        _ => 2,
    }
}

/// A built-in rule, or one of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlertRuleRow {
    /// The name of the rule's alerts, or of the series that it records.
    pub name: String,
    /// The project of the rule's file; null for the cluster's rules and built-in ones.
    pub project: Option<String>,
    /// The rule's type: `builtin`, `alerting` or `recording`.
    pub r#type: String,
    /// The rule's file; empty for a built-in rule.
    pub file: String,
    /// The rule's group; empty for a built-in rule.
    pub group: String,
    /// The rule's PromQL expression; for a built-in rule, its condition in words.
    pub expr: String,
    /// How long the condition must hold, for example `5m`.
    pub r#for: String,
    /// The labels that the rule sets.
    pub labels: BTreeMap<String, String>,
    /// The rule's state.
    pub state: AlertRuleState,
    /// The rule's health: `ok`, `err`, or `unknown` before its first evaluation.
    pub health: String,
    /// The reason why the rule fails; empty if it does not.
    pub last_error: String,
    /// The number of the rule's pending and firing alerts.
    pub alerts: u64,
}

open_enum! {
    /// The state of an alert rule or a recording rule.
    AlertRuleState {
        /// It has no alerts.
        Inactive = "inactive",
        /// It has alerts, and none of them fires.
        Pending = "pending",
        Firing = "firing",
        /// It is a recording rule.
        Recording = "recording",
        /// It is a built-in rule that is switched off.
        Disabled = "disabled",
    }
}

/// A rule file that was stored or tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RuleFileReport {
    /// The file's name.
    pub file: String,
    /// The file's project; null: its rules see the whole cluster.
    pub project: Option<String>,
    /// The number of rules in the file.
    pub rules: u64,
    /// Warnings about the file, for example about metrics that have no series.
    pub warnings: Vec<String>,
    /// The alerts that would have fired; only in a test.
    pub alerts: Vec<AlertRow>,
    /// The number of further alerts that are not listed; only in a test.
    pub more: u64,
    /// The reasons why rules fail; only in a test.
    pub errors: Vec<String>,
}

/// A list of alerts or rules.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListAlerts {
    /// Only this project [default: all, and the cluster's own].
    pub project: Option<String>,
    /// Only the rules, or the file, of this name.
    pub name: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// The owner of a rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RuleOwnerQuery {
    /// The project [default: the whole cluster, or the caller's only project].
    pub project: Option<String>,
}

/// A test of a rule file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RuleTestQuery {
    /// The project [default: the whole cluster, or the caller's only project].
    pub project: Option<String>,
    /// The start of the tested time, in RFC 3339 [default: a day ago].
    #[param(value_type = Option<String>)]
    pub since: Option<Time>,
}
