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
    /// The topic's name in its project.
    pub name: String,
    /// The patterns of the topic's subjects.
    pub subjects: Vec<String>,
    /// The number of stored messages.
    pub messages: u64,
    /// The bytes that the stored messages count for `size`.
    pub bytes: u64,
    /// The maximum of `bytes`.
    pub size: u64,
    /// The effective limit, if the topic would refuse messages before it reaches `size`. Only for
    /// the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<TopicBound>,
    /// The age at which messages expire; none: never.
    pub keep: Option<String>,
    /// The behaviour of a full topic: `reject` or `drop-oldest`.
    pub on_full: String,
    /// The retention policy: `limits`, `work-queue` or `interest`.
    pub retention: String,
    /// The last sequence number that was assigned.
    pub last_seq: u64,
    /// Messages that expired or were dropped before a subscription had acknowledged them.
    pub dropped: u64,
    /// Messages that were refused, or whose outcome is unknown.
    #[serde(default)]
    pub refused: u64,
    /// The time, publisher and reason of the last refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<String>,
    /// The number of messages that were not stored, as no subscription took them; only with the
    /// retention `interest`.
    #[serde(default)]
    pub skipped: u64,
    /// The rights of other projects.
    pub grants: BTreeMap<String, Vec<String>>,
    /// The subscriptions, ordered by project and name.
    pub subscriptions: Vec<SubscriptionRow>,
    /// Warnings about what needs attention.
    pub warnings: Vec<String>,
}

/// The size that a topic can reach as things are now.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TopicBound {
    /// The maximum of the topic's `bytes`.
    pub bytes: u64,
    /// The limit that sets this maximum, in words.
    pub set_by: String,
}

/// The cluster's limit for messages, in bytes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageLimitRow {
    /// The limit.
    pub size: u64,
    /// The bytes that all projects use.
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
    /// The new limit, for example `2Gi`. A lower one removes no message.
    pub size: String,
}

/// A subscription of a topic.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SubscriptionRow {
    /// The project that consumes.
    pub project: String,
    /// The subscription's name in its project.
    pub name: String,
    /// Patterns of subjects; empty: all.
    pub filters: Vec<String>,
    /// The time that a consumer has to acknowledge a delivery.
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
    /// The number of dead letters.
    pub dead: u64,
    /// How long the oldest message has been due.
    pub oldest_seconds: u64,
}

/// Settings of a topic. Absent ones have their default, or with `PATCH` stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopicSettings {
    /// How long messages are kept: a duration, or `forever` [default: 7d].
    pub keep: Option<String>,
    /// The maximum size of the stored messages [default: 64Mi].
    pub size: Option<String>,
    /// The behaviour of a full topic: `reject` or `drop-oldest` [default: reject].
    pub on_full: Option<String>,
    /// The retention policy: `limits`; `work-queue` removes acknowledged messages, `interest` also
    /// those that no subscription takes [default: limits].
    pub retention: Option<String>,
}

/// Rights of another project, to add or to revoke.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicGrant {
    /// The other project.
    pub project: String,
    /// The rights: `publish`, `subscribe` or both.
    pub can: Vec<String>,
}

/// Settings of a subscription. Absent ones stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SubscriptionSettings {
    /// The position at which the subscription starts: `first`, `new` or a sequence number
    /// [default: first].
    pub start: Option<String>,
    /// Patterns of subjects [default: all].
    pub filters: Option<Vec<String>>,
    /// The time that a consumer has to acknowledge a delivery [default: 30s].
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
    /// The body as any bytes in Base64, instead of `body`.
    pub body_base64: Option<String>,
    /// One of the topic's subjects [default: its first].
    pub subject: Option<String>,
    /// The ordering key: messages with the same key are delivered one at a time, in order.
    pub key: Option<String>,
    /// The ID for deduplication: a further message with this ID is dropped.
    pub id: Option<String>,
    /// The values of each header.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The time before the message's first delivery, for example `5m`.
    pub delay: Option<String>,
}

/// Messages to publish.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PublishRequest {
    /// The messages, in order; each is stored or refused by itself.
    pub messages: Vec<NewMessage>,
}

/// A message that is on disk on a majority.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PublishRow {
    /// The message's sequence number.
    pub seq: u64,
    /// Whether the message was dropped for its ID; `seq` is then that of the first one.
    pub duplicate: bool,
}

/// A stored message.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageRow {
    /// The message's sequence number.
    pub seq: u64,
    /// The time when the message was published.
    pub at: Time,
    /// The project that published the message.
    pub from: String,
    /// The message's subject.
    pub subject: String,
    /// The message's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The message's ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The values of each header.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The body, if it is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The body in Base64, if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// The receipt of a delivery, which identifies it to `settle`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    /// The number of times that the message was delivered; only for a delivery or dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<u32>,
    /// The cause of a dead letter: `timeout`, `nack` or `term`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The consumer's text for a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Messages that were read without consuming them.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageList {
    /// The messages, oldest first; empty at the end.
    pub items: Vec<MessageRow>,
    /// The `from` of the next request.
    pub next: u64,
}

/// A request for deliveries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PullMessages {
    /// The maximum number of deliveries [default: 1].
    pub count: Option<u32>,
    /// How long to wait for the first delivery [default: 0s].
    pub wait: Option<String>,
}

/// A consumer's answer to a delivery.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeliveryAnswer {
    /// The receipt of the delivery.
    pub receipt: String,
    /// The answer: `ack`, `nack`, `extend`, `term` or `release`.
    pub action: String,
    /// The delay: with `nack` the time until the next delivery, with `extend` the time from now on.
    pub delay: Option<String>,
    /// The text that is kept with the dead letter; only with `nack` and `term`.
    pub reason: Option<String>,
}

/// Answers to deliveries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettleRequest {
    /// The answers, in order; each is applied or refused by itself.
    pub answers: Vec<DeliveryAnswer>,
}

/// The dead letters to deliver again.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RedriveRequest {
    /// The sequence number of the only dead letter to deliver again [default: all].
    pub seq: Option<u64>,
}

/// The result of a change to several messages.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageCount {
    /// The number of changed messages.
    pub count: u64,
}

/// A text message from a WebSocket's client, with exactly one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopicSocketRequest {
    /// An ID that is returned in the reply.
    pub id: u64,
    /// Messages to publish.
    pub publish: Option<PublishRequest>,
    /// A request for deliveries.
    pub pull: Option<PullMessages>,
    /// Answers to deliveries.
    pub settle: Option<SettleRequest>,
}

/// A request about a subscription.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct SubscriptionQuery {
    /// The project that acts [default: the topic's if the token may, or else the token's].
    pub project: Option<String>,
    /// The subscription's name in the project that acts.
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
    /// The start as a count of sequence numbers before the end, instead of `from`.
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
    /// The subscription's name in the project that acts.
    pub subscription: Option<String>,
    /// The first sequence number [default: the oldest].
    pub from: Option<u64>,
}
