//! Receivers of alerts, and silences. No response has a URL or a password.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::open_enum::open_enum;
use super::time::Time;
use crate::model::notification::ReceiverKind;

/// The owner of a receiver or a silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct NotificationOwner {
    /// The project of the receiver or silence [default: the whole cluster, or the only project of
    /// the caller].
    pub project: Option<String>,
}

/// The destination of notifications. It is stored sealed, and never returned.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReceiverDestination {
    /// The receiver's type.
    #[serde(rename = "type")]
    pub kind: ReceiverType,
    /// The URL, for all types but `email` [default for `pagerduty`: its Events API].
    pub url: String,
    /// The recipients of mail.
    pub email: Vec<String>,
    /// The mail server, as HOST:PORT.
    pub smtp: String,
    /// The sender [default: the first recipient].
    pub smtp_from: String,
    /// The encryption of mail: `starttls`, `tls` or `none` [default: tls on port 465, none on
    /// loopback, else starttls].
    pub smtp_tls: String,
    /// The user at the mail server.
    pub smtp_user: String,
    /// The password of the user at the mail server.
    pub smtp_password: String,
    /// The integration key of PagerDuty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub routing_key: String,
    /// Further headers of each request, for example `Authorization`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The template of a webhook's body [default: Alertmanager's JSON].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub template: String,
    /// The template of the URL that gets a webhook's resolutions [default: `url`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resolve_url: String,
    /// The console's address in links [default: that of the server that sends].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub console_url: String,
}

impl fmt::Debug for ReceiverDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverDestination").finish_non_exhaustive()
    }
}

open_enum! {
    /// The type of a receiver of notifications.
    ReceiverType {
        Webhook = "webhook",
        PagerDuty = "pagerduty",
        Slack = "slack",
        Email = "email",
        Alertmanager = "alertmanager",
        Heartbeat = "heartbeat",
    }
}

impl From<ReceiverKind> for ReceiverType {
    fn from(kind: ReceiverKind) -> Self {
        match kind {
            ReceiverKind::Webhook => Self::Webhook,
            ReceiverKind::PagerDuty => Self::PagerDuty,
            ReceiverKind::Slack => Self::Slack,
            ReceiverKind::Email => Self::Email,
            ReceiverKind::Alertmanager => Self::Alertmanager,
            ReceiverKind::Heartbeat => Self::Heartbeat,
        }
    }
}

/// The settings of a receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PutReceiver {
    /// The destination of the receiver's notifications.
    pub destination: ReceiverDestination,
    /// Whether to allow a host name that resolves to a loopback address.
    pub local: bool,
    /// The labels that an alert must all have for the receiver to get it.
    pub matchers: BTreeMap<String, String>,
    /// Further conditions in Alertmanager's syntax, for example `severity=~"page|critical"`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// The labels by which alerts are grouped: alerts with the same values share a notification
    /// [default: alertname, project].
    pub group_by: Option<Vec<String>>,
    /// How long a change waits for others of its group [default: 5s].
    pub group_wait: Option<String>,
    /// The time between notifications about changes of a group [default: 30s].
    pub group_interval: Option<String>,
    /// The time after which a notification is repeated [default: 4h; for alertmanager and
    /// heartbeat: 1m].
    pub repeat_interval: Option<String>,
}

/// A receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReceiverRow {
    /// The receiver's project; none: it gets all alerts of the cluster.
    pub project: Option<String>,
    /// The receiver's name.
    pub name: String,
    /// The receiver's type.
    #[serde(rename = "type")]
    pub kind: ReceiverType,
    /// The state of deliveries to the receiver.
    pub state: ReceiverState,
    /// The labels that an alert must all have for the receiver to get it.
    pub matchers: BTreeMap<String, String>,
    /// Further conditions in Alertmanager's syntax, for example `severity=~"page|critical"`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// The labels by which alerts are grouped.
    pub group_by: Vec<String>,
    /// How long a change waits for others of its group.
    pub group_wait: String,
    /// The time between notifications about changes of a group.
    pub group_interval: String,
    /// The time after which a notification is repeated.
    pub repeat_interval: String,
    /// The number of alerts whose firing or resolution is not delivered, suppressed ones included.
    pub queued: u64,
    /// The number of resolved alerts that did not fit into the receiver's queue.
    pub dropped: u64,
    /// The time of the last delivery.
    pub delivered_at: Option<Time>,
    /// The time of the last failure.
    pub failed_at: Option<Time>,
    /// The reason why the receiver is failing.
    pub error: Option<String>,
    /// Warnings about conditions that probably don't select what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

open_enum! {
    /// Whether notifications reach a receiver.
    ReceiverState {
        /// Nothing was delivered to it yet.
        Unused = "unused",
        Healthy = "healthy",
        Failing = "failing",
        /// A restore has paused it.
        Paused = "paused",
    }
}

/// A new silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PutSilence {
    /// The name of the alerts; empty: any.
    pub alert: String,
    /// The labels that an alert must all have to be silenced.
    pub matchers: BTreeMap<String, String>,
    /// Further conditions in Alertmanager's syntax, for example `severity=~"page|critical"`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// The time when the silence begins [default: now].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Time>,
    /// How long the silence lasts, for example 2h.
    pub duration: String,
    /// The reason.
    pub comment: String,
}

/// A silence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SilenceRow {
    /// The silence's ID.
    pub id: u64,
    /// The silence's project; none: it applies to the whole cluster.
    pub project: Option<String>,
    /// The name of the alerts; empty: any.
    pub alert: String,
    /// The labels that an alert must all have to be silenced.
    pub matchers: BTreeMap<String, String>,
    /// Further conditions in Alertmanager's syntax, for example `severity=~"page|critical"`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// The time when the silence begins; absent if that was at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Time>,
    /// The time when the silence expires.
    pub until: Time,
    /// The caller that created the silence.
    pub created_by: String,
    /// The reason.
    pub comment: String,
    /// The number of firing alerts that the silence matches.
    pub firing: u64,
    /// Warnings about conditions that probably don't select what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
