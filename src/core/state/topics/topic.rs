//! One topic: stores messages, delivers them and takes the answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::batch::Lease;
use super::maintenance::PurgeRange;
use super::subscription::{Messages, OpenEntry, Phase, Subscription, TopicTime, due_at};
use crate::cost;
use crate::limits::{TOPIC_DURATION_MS_MAX, TOPIC_ENTRY_BYTES};
use crate::model::name::ProjectName;
use crate::model::resources::ByteSize;
use crate::model::subject;
use crate::model::time::{Millis, Timestamp};
use crate::model::topic::{
    DeadCause, Message, OnFull, PublishAck, Receipt, Settlement, StoredMessage, SubscriptionId,
    TopicError, TopicErrorKind, TopicId, TopicRetention, TopicRight, TopicSpec,
};
use crate::model::work::WorkMeter;

/// A message's ID with its publisher, so that no project can suppress another's messages.
pub(super) type MessageId = (ProjectName, Arc<str>);

/// A topic. A snapshot has the skipped fields in rows of their own, or derives them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Topic {
    pub id: TopicId,
    pub spec: Arc<TopicSpec>,
    pub grants: OrdMap<ProjectName, BTreeSet<TopicRight>>,
    pub created_at: Timestamp,
    /// The sequence number of the last message that was published.
    pub last_seq: u64,
    /// Messages that expired or were dropped while a subscription had not acknowledged them.
    pub dropped: u64,
    /// Messages that the last purge has removed.
    pub purged: u64,
    /// Its clock minus cluster time, so that setting that changes no message.
    pub(super) clock_offset: i64,
    pub(super) purge: Option<PurgeRange>,
    pub(super) subscriptions: Vec<Subscription>,
    #[serde(skip)]
    pub(super) messages: Messages,
    #[serde(skip)]
    pub(super) bytes: u64,
    #[serde(skip)]
    pub(super) ids: RecentIds,
}

/// The IDs within the duplicate window. They outlive their messages.
#[derive(Debug, Clone, Default)]
pub(super) struct RecentIds {
    pub(super) by_id: OrdMap<MessageId, (Timestamp, u64)>,
    pub(super) by_time: OrdSet<(Timestamp, MessageId)>,
    bytes: u64,
}

impl RecentIds {
    fn bytes_of(id: &str) -> u64 {
        2 * TOPIC_ENTRY_BYTES + id.len() as u64
    }

    pub(super) fn insert(&mut self, id: MessageId, clock: Timestamp, seq: u64) {
        self.remove(&id);
        self.bytes += Self::bytes_of(&id.1);
        self.by_time.insert((clock, id.clone()));
        self.by_id.insert(id, (clock, seq));
    }

    pub(super) fn remove(&mut self, id: &MessageId) {
        if let Some((clock, _)) = self.by_id.remove(id) {
            self.bytes -= Self::bytes_of(&id.1);
            self.by_time.remove(&(clock, id.clone()));
        }
    }
}

impl Topic {
    pub(super) fn new(id: TopicId, spec: Arc<TopicSpec>, created_at: Timestamp) -> Self {
        Self {
            id,
            spec,
            grants: OrdMap::new(),
            created_at,
            last_seq: 0,
            dropped: 0,
            purged: 0,
            clock_offset: 0,
            purge: None,
            subscriptions: Vec::new(),
            messages: OrdMap::new(),
            bytes: 0,
            ids: RecentIds::default(),
        }
    }

    /// Whether a project owns it, or was granted this right.
    pub fn allows(&self, project: &ProjectName, right: TopicRight) -> bool {
        self.id.project == *project
            || self.grants.get(project).is_some_and(|all| all.contains(&right))
    }

    /// Whether a project owns it, or has any grant.
    pub fn is_visible_to(&self, project: &ProjectName) -> bool {
        self.id.project == *project || self.grants.contains_key(project)
    }

    /// The number of its messages.
    pub fn count(&self) -> u64 {
        self.messages.len() as u64
    }

    /// What its messages count for its size.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sequence number of its oldest message, or else of the next one.
    pub fn first_seq(&self) -> u64 {
        self.messages.get_min().map_or(self.last_seq + 1, |(seq, _)| *seq)
    }

    pub fn message(&self, seq: u64) -> Option<&Arc<StoredMessage>> {
        self.messages.get(&seq)
    }

    pub fn messages_from(&self, seq: u64) -> impl DoubleEndedIterator<Item = &Arc<StoredMessage>> {
        self.messages.range(seq..).map(|(_, message)| message)
    }

    /// The sequence number from which messages were published at this time or later.
    pub fn seq_at(&self, at: Timestamp) -> u64 {
        let (mut low, mut high) = (self.first_seq(), self.last_seq + 1);
        while low < high {
            let middle = low.midpoint(high);
            if self.messages_from(middle).next().is_some_and(|one| one.clock < self.time(at).clock)
            {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Its subscriptions, ordered by ID.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.iter()
    }

    pub fn subscription(&self, id: &SubscriptionId) -> Option<&Subscription> {
        self.subscriptions.get(self.position(id).ok()?)
    }

    /// For how long the first message that is ready or in flight has been due.
    pub fn oldest_age(&self, subscription: &Subscription, now: Timestamp) -> Millis {
        let first = [subscription.index.ready.get_min(), subscription.index.in_flight.get_min()];
        let due = first.into_iter().filter_map(|seq| Some(due_at(self.message(*seq?)?))).min();
        due.map_or(Millis(0), |due| self.time(now).clock.since(due))
    }

    /// The time since a subscription's last pull or answer.
    pub fn idle_for(&self, subscription: &Subscription, now: Timestamp) -> Millis {
        self.time(now).clock.since(subscription.active_at)
    }

    pub(super) fn position(&self, id: &SubscriptionId) -> Result<usize, usize> {
        self.subscriptions.binary_search_by(|one| one.id.cmp(id))
    }

    pub(super) fn time(&self, at: Timestamp) -> TopicTime {
        TopicTime { at, clock: at.shifted(self.clock_offset) }
    }

    /// At least the number of messages after this one.
    pub(super) fn count_after(&self, seq: u64) -> u64 {
        self.last_seq.saturating_sub(seq).min(self.count())
    }

    /// What it counts for its project's quota.
    pub(super) fn usage(&self) -> u64 {
        let each = self
            .subscriptions()
            .map(|one| one.backlog() + one.dead() + self.count_after(one.scanned));
        self.bytes + self.ids.bytes + each.sum::<u64>() * TOPIC_ENTRY_BYTES
    }

    /// The work of adding or removing a message.
    pub(super) fn message_work(&self) -> u64 {
        cost::ROW + self.subscriptions().map(entry_work).sum::<u64>()
    }

    /// Stores a checked message, if it needs no more than `free` bytes of quota.
    pub(super) fn publish(
        &mut self,
        by: &ProjectName,
        mut content: Message,
        free: u64,
        at: Timestamp,
    ) -> Result<PublishAck, TopicError> {
        let now = self.time(at);
        if content.subject.is_empty() {
            let literal = self.spec.subjects.iter().find(|one| subject::is_literal(one));
            content.subject = literal.cloned().unwrap_or_default();
        }
        if content.subject.is_empty() || !self.spec.covers(&content.subject) {
            let (id, first) = (&self.id, self.spec.subjects.first().map_or("", String::as_str));
            let example = first.replace(['*', '>'], "new");
            let message =
                format!("subject: must match a subject of topic {id}, for example {example}");
            return Err(TopicErrorKind::Invalid.error(message));
        }
        let id = content.id.clone().map(|id| (by.clone(), id));
        if let Some((first, seq)) = id.as_ref().and_then(|id| self.ids.by_id.get(id))
            && *first + self.spec.duplicate_window > now.clock
        {
            return Ok(PublishAck { seq: *seq, duplicate: true });
        }
        self.check_fits(&content, free)?;
        let seq = self.last_seq + 1;
        let message =
            Arc::new(StoredMessage { seq, at, clock: now.clock, from: by.clone(), content });
        for subscription in self.subscriptions.iter_mut().filter(|one| one.scanned == seq - 1) {
            subscription.scan(&message, now);
        }
        if let Some(id) = id {
            self.ids.insert(id, now.clock, seq);
        }
        self.last_seq = seq;
        self.insert(message);
        Ok(PublishAck { seq, duplicate: false })
    }

    fn check_fits(&self, content: &Message, free: u64) -> Result<(), TopicError> {
        let (id, spec, last, bytes) = (&self.id, &self.spec, self.last_seq, content.stored_bytes());
        let rejects = spec.on_full == OnFull::Reject;
        let entries = self.subscriptions.len() as u64 * TOPIC_ENTRY_BYTES;
        let remedy = "raise its limit, shorten --keep, or use --on-full drop-oldest";
        let (kind, message) = if content.if_last.is_some_and(|expected| expected != last) {
            (
                TopicErrorKind::WrongSequence(last),
                format!("topic {id}: the last sequence number is {last}"),
            )
        } else if let Some(keep) = spec.keep.filter(|keep| content.delay >= Some(*keep)) {
            (
                TopicErrorKind::Invalid,
                format!(
                    "delay: messages of topic {id} expire after {keep}; use less, or raise --keep"
                ),
            )
        } else if bytes > spec.size
            || spec.max_message_bytes.is_some_and(|max| content.payload_bytes() > max)
        {
            (
                TopicErrorKind::TooLarge,
                format!("message: too large for topic {id}; raise its limit"),
            )
        } else if rejects && self.bytes + bytes > spec.size {
            (
                TopicErrorKind::FullBytes,
                format!("topic {id} is full at {}; {remedy}", ByteSize(spec.size)),
            )
        } else if rejects && spec.max_messages.is_some_and(|max| self.count() >= max) {
            (
                TopicErrorKind::FullMessages,
                format!("topic {id} is full at {} messages; {remedy}", self.count()),
            )
        } else if bytes + entries + content.id.as_deref().map_or(0, RecentIds::bytes_of) > free {
            // The caller knows which limit it is.
            (TopicErrorKind::Quota, String::new())
        } else {
            return Ok(());
        };
        Err(kind.error(message))
    }

    pub(super) fn insert(&mut self, message: Arc<StoredMessage>) {
        self.bytes += message.content.stored_bytes();
        self.messages.insert(message.seq, message);
    }

    /// Removes a message everywhere. Returns whether a subscription still had it.
    pub(super) fn remove(&mut self, seq: u64, now: TopicTime, work: &WorkMeter) -> bool {
        let Some(message) = self.messages.remove(&seq) else { return false };
        work.add(self.message_work());
        self.bytes -= message.content.stored_bytes();
        let mut was_open = false;
        for subscription in &mut self.subscriptions {
            was_open |= subscription.remove(&message, &self.messages, now);
        }
        was_open
    }

    /// The message that the subscription at this position delivers next.
    pub(super) fn peek(&self, position: usize) -> Option<Arc<StoredMessage>> {
        let subscription = self.subscriptions.get(position).filter(|one| one.available() > 0)?;
        self.message(*subscription.index.ready.get_min()?).cloned()
    }

    /// Delivers the message from [`Topic::peek`].
    pub(super) fn deliver(
        &mut self,
        position: usize,
        message: &StoredMessage,
        now: TopicTime,
    ) -> Lease {
        let (seq, subscription) = (message.seq, &mut self.subscriptions[position]);
        let deliveries =
            subscription.open.get(&seq).map_or(1, |one| one.deliveries.saturating_add(1));
        subscription.delivered += 1;
        subscription.delivered_seq = subscription.delivered_seq.max(seq);
        let delivery = subscription.delivered;
        if subscription.spec.auto_ack {
            subscription.remove(message, &self.messages, now);
            subscription.acked += 1;
        } else {
            let phase = Phase::InFlight(now.clock + subscription.spec.ack_wait_of(deliveries));
            subscription.put(message, OpenEntry { phase, deliveries, delivery });
        }
        let receipt = Receipt { seq, delivery, at: message.at };
        Lease { receipt, deliveries, pending: subscription.undelivered() }
    }

    /// Applies a consumer's answer; returns whether the receipt is valid for it. Only an ack
    /// counts after the message was delivered again: the others would disturb the new consumer.
    pub(super) fn settle(
        &mut self,
        position: usize,
        receipt: Receipt,
        answer: &Settlement,
        now: TopicTime,
        work: &WorkMeter,
    ) -> bool {
        let (all, subscription) = (&self.messages, &mut self.subscriptions[position]);
        let is_ack = *answer == Settlement::Ack;
        if !(1..=subscription.delivered).contains(&receipt.delivery)
            || receipt.seq > subscription.delivered_seq
        {
            return false;
        }
        let Some(message) = all.get(&receipt.seq) else { return is_ack };
        let entry = subscription.open.get(&receipt.seq).copied();
        if message.at != receipt.at || entry.is_some_and(|entry| entry.delivery < receipt.delivery)
        {
            return false;
        }
        let current = entry.filter(|entry| {
            entry.delivery == receipt.delivery && matches!(entry.phase, Phase::InFlight(_))
        });
        let after = |time: Millis| now.clock + time.min(Millis(TOPIC_DURATION_MS_MAX));
        match (answer, current) {
            (Settlement::Ack, _) => {
                if !subscription.remove(message, all, now) {
                    return true;
                }
                subscription.acked += 1;
            }
            (_, None) => return false,
            (Settlement::Nack { delay, reason }, _) => {
                subscription.fail(
                    message,
                    (DeadCause::Nack, reason.as_str()),
                    after(*delay),
                    all,
                    now,
                );
            }
            (Settlement::Term { reason }, _) => {
                subscription.fail(message, (DeadCause::Term, reason.as_str()), now.clock, all, now);
            }
            (Settlement::Extend(time), Some(entry)) => {
                let until = after(time.unwrap_or(subscription.spec.ack_wait_of(entry.deliveries)));
                subscription.put(message, OpenEntry { phase: Phase::InFlight(until), ..entry });
            }
            (Settlement::Release, Some(entry)) => {
                let deliveries = entry.deliveries.saturating_sub(1);
                subscription.put(message, OpenEntry { phase: Phase::Ready, deliveries, ..entry });
            }
        }
        if is_ack && self.spec.retention == TopicRetention::WorkQueue {
            work.add_each(self.subscriptions.len(), cost::LOOKUP);
            if !self.subscriptions().any(|one| one.needs(message)) {
                self.remove(receipt.seq, now, work);
            }
        }
        true
    }
}

/// The work of filtering a message, and of changing its entry.
pub(super) fn entry_work(subscription: &Subscription) -> u64 {
    cost::ROW + subscription.spec.filters.len() as u64 * cost::LOOKUP
}
