//! Topics, their subscriptions and messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::time::Time;

/// A topic. A project with a grant sees only its own grant and subscriptions.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TopicRow {
    /// The owning project.
    pub project: String,
    /// Its name in that project.
    pub name: String,
    /// The patterns of its subjects.
    pub subjects: Vec<String>,
    /// The number of stored messages.
    pub messages: u64,
    /// What they count for `size`.
    pub bytes: u64,
    /// The maximum of `bytes`.
    pub size: u64,
    /// Set if the topic would refuse messages before it reaches `size`. Only for the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<TopicBound>,
    /// The age at which messages expire; none: never.
    pub keep: Option<String>,
    /// `reject` or `drop-oldest`.
    pub on_full: String,
    /// `limits`, `work-queue` or `interest`.
    pub retention: String,
    /// The last sequence number that was assigned.
    pub last_seq: u64,
    /// Messages that expired or were dropped before a subscription had acknowledged them.
    pub dropped: u64,
    /// Messages that were refused, or whose outcome is unknown.
    #[serde(default)]
    pub refused: u64,
    /// The time, publisher and reason of the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<String>,
    /// With the retention `interest`: messages that were not stored, as no subscription took them.
    #[serde(default)]
    pub skipped: u64,
    /// The rights of other projects.
    pub grants: BTreeMap<String, Vec<String>>,
    /// By project and name.
    pub subscriptions: Vec<SubscriptionRow>,
    /// What needs attention.
    pub warnings: Vec<String>,
}

/// What a topic can reach as things are now.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TopicBound {
    /// The maximum of the topic's `bytes`.
    pub bytes: u64,
    /// What sets it, in words.
    pub set_by: String,
}

/// The cluster's limit for messages, in bytes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageLimitRow {
    /// The limit.
    pub size: u64,
    /// What all projects use.
    pub used: u64,
    /// The use from which a project gets only its share.
    pub nearly_full: u64,
    /// The share of each project.
    pub share: u64,
}

/// A new limit of the cluster for messages.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MessageLimitSettings {
    /// For example `2Gi`. A lower one removes no message.
    pub size: String,
}

/// A subscription of a topic.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SubscriptionRow {
    /// The project that consumes.
    pub project: String,
    /// Its name in that project.
    pub name: String,
    /// Patterns of subjects; empty: all.
    pub filters: Vec<String>,
    /// The time for an acknowledgement.
    pub ack_wait: String,
    /// Deliveries before a message becomes a dead letter; none: unlimited.
    pub max_deliver: Option<u32>,
    /// Messages that are neither acknowledged nor dead.
    pub backlog: u64,
    /// The part of the backlog that consumers have.
    pub in_flight: u64,
    /// The part of the backlog that waits for its delay.
    pub delayed: u64,
    /// Messages acknowledged so far.
    pub acked: u64,
    /// Dead letters.
    pub dead: u64,
    /// How long the oldest message has been due.
    pub oldest_seconds: u64,
}

/// Settings of a topic. Absent ones have their default, or with `PATCH` stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopicSettings {
    /// A duration, or `forever` [default: 7d].
    pub keep: Option<String>,
    /// The maximum of stored messages [default: 64Mi].
    pub size: Option<String>,
    /// `reject` or `drop-oldest` [default: reject].
    pub on_full: Option<String>,
    /// `limits`; `work-queue` removes acknowledged messages, `interest` also those that no
    /// subscription takes [default: limits].
    pub retention: Option<String>,
}

/// Rights of another project, to add or to revoke.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicGrant {
    /// The other project.
    pub project: String,
    /// `publish`, `subscribe` or both.
    pub can: Vec<String>,
}

/// Settings of a subscription. Absent ones stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SubscriptionSettings {
    /// `first`, `new` or a sequence number [default: first].
    pub start: Option<String>,
    /// Patterns of subjects [default: all].
    pub filters: Option<Vec<String>>,
    /// The time for an acknowledgement [default: 30s].
    pub ack_wait: Option<String>,
    /// Deliveries before a message becomes a dead letter [default: 5].
    pub max_deliver: Option<u32>,
}

/// A message to publish.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewMessage {
    /// The body as text.
    pub body: Option<String>,
    /// Instead of `body`: any bytes.
    pub body_base64: Option<String>,
    /// One of the topic's subjects [default: its first].
    pub subject: Option<String>,
    /// Messages with the same key are delivered one at a time, in order.
    pub key: Option<String>,
    /// A further message with this ID is dropped.
    pub id: Option<String>,
    /// The values of each header.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The time before its first delivery, for example `5m`.
    pub delay: Option<String>,
}

/// Messages to publish.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PublishRequest {
    /// In order; each is stored or refused by itself.
    pub messages: Vec<NewMessage>,
}

/// A message that is on disk on a majority.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PublishRow {
    /// Its sequence number.
    pub seq: u64,
    /// It was dropped for its ID, and `seq` is that of the first one.
    pub duplicate: bool,
}

/// A stored message.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageRow {
    /// Its sequence number.
    pub seq: u64,
    /// When it was published.
    pub at: Time,
    /// The project that published it.
    pub from: String,
    /// Its subject.
    pub subject: String,
    /// Its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Its ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The values of each header.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The body, if it is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// Any other body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// Of a delivery: identifies it to `settle`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    /// Of a delivery or dead letter: how often it was delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<u32>,
    /// Of a dead letter: `timeout`, `nack` or `term`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Of a dead letter: the consumer's text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Messages that were read without consuming them.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageList {
    /// Oldest first; empty at the end.
    pub items: Vec<MessageRow>,
    /// The `from` of the next request.
    pub next: u64,
}

/// A request for deliveries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PullMessages {
    /// The maximum number [default: 1].
    pub count: Option<u32>,
    /// How long to wait for the first one [default: 0s].
    pub wait: Option<String>,
}

/// A consumer's answer to a delivery.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeliveryAnswer {
    /// That of the delivery.
    pub receipt: String,
    /// `ack`, `nack`, `extend`, `term` or `release`.
    pub action: String,
    /// With `nack` the time until the next delivery, with `extend` the time from now on.
    pub delay: Option<String>,
    /// With `nack` and `term`: kept with the dead letter.
    pub reason: Option<String>,
}

/// Answers to deliveries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettleRequest {
    /// In order; each is applied or refused by itself.
    pub answers: Vec<DeliveryAnswer>,
}

/// The dead letters to deliver again.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RedriveRequest {
    /// Only this one [default: all].
    pub seq: Option<u64>,
}

/// The result of a change to several messages.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageCount {
    /// Their number.
    pub count: u64,
}

/// A text message from a WebSocket's client, with exactly one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopicSocketRequest {
    /// Returned in the reply.
    pub id: u64,
    /// Publishes.
    pub publish: Option<PublishRequest>,
    /// Takes deliveries.
    pub pull: Option<PullMessages>,
    /// Answers deliveries.
    pub settle: Option<SettleRequest>,
}

/// A request about a subscription.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct SubscriptionQuery {
    /// The project that acts [default: the topic's if the token may, or else the token's].
    pub project: Option<String>,
    /// The subscription's name in that project.
    pub subscription: Option<String>,
}

/// A read of a topic's messages.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadMessages {
    /// The project that acts [default: the topic's if the token may, or else the token's].
    pub project: Option<String>,
    /// The first sequence number [default: the oldest].
    pub from: Option<u64>,
    /// Instead of `from`: start this many sequence numbers before the end.
    pub last: Option<u64>,
    /// How long to wait for the first message [default: 0s].
    pub wait: Option<String>,
}

/// A read of a subscription's dead letters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ReadDeadLetters {
    /// The project that acts [default: the topic's if the token may, or else the token's].
    pub project: Option<String>,
    /// The subscription's name in that project.
    pub subscription: Option<String>,
    /// The first sequence number [default: the oldest].
    pub from: Option<u64>,
}
