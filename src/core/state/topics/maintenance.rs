//! The work on a topic that can concern any number of messages, in steps: purge, expiry, timers,
//! redrive, and the entries of a new subscription.

use serde::{Deserialize, Serialize};

use super::subscription::{Messages, OpenEntry, Phase, Subscription, TopicTime};
use super::topic::{Topic, entry_work};
use crate::cost;
use crate::model::subject;
use crate::model::time::{Millis, Timestamp};
use crate::model::topic::{DeadCause, OnFull};
use crate::model::work::WorkMeter;

/// Expiry may be this late, so that one log entry removes many messages.
const EXPIRY_SLACK: Millis = Millis(250);

/// The rest of a purge.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PurgeRange {
    pub(super) from: u64,
    pub(super) before: u64,
    pub(super) filter: Option<String>,
}

impl Topic {
    /// The time until it needs [`TopicChange::Maintain`](super::TopicChange::Maintain).
    pub fn maintenance_in(&self, now: Timestamp) -> Option<Millis> {
        // The backup of a project does not have the follow-up that continues these.
        let is_behind =
            |one: &Subscription| one.scanned < self.last_seq || one.redrive_from.is_some();
        if self.purge.is_some() || self.must_drop() || self.subscriptions().any(is_behind) {
            return Some(Millis(0));
        }
        let id = self.ids.by_time.get_min().map(|(at, _)| *at + self.spec.duplicate_window);
        let expiries = self.next_expiry().into_iter().chain(id).map(|at| at + EXPIRY_SLACK);
        let timers = self.subscriptions().filter_map(|one| Some(one.index.timers.get_min()?.0));
        let idle = self.subscriptions().filter_map(Subscription::expires_at);
        Some(expiries.chain(timers).chain(idle).min()?.since(self.time(now).clock))
    }

    fn next_expiry(&self) -> Option<Timestamp> {
        Some(self.messages.get_min()?.1.clock + self.spec.keep?)
    }

    fn must_drop(&self) -> bool {
        let too_many = self.spec.max_messages.is_some_and(|max| self.count() > max);
        self.spec.on_full == OnFull::DropOldest
            && (too_many || self.bytes > self.spec.size)
            && self.count() > 0
    }

    /// Does what is due, until the meter is exceeded.
    pub(super) fn maintain(&mut self, at: Timestamp, work: &WorkMeter) {
        let now = self.time(at);
        work.add_each(1 + self.subscriptions.len(), cost::LOOKUP);
        while !work.is_exceeded() && self.removal_step(now, work) {
            work.add(cost::ROW);
        }
        for subscription in &mut self.subscriptions {
            while !work.is_exceeded() && subscription.step(&self.messages, self.last_seq, now) {
                work.add(entry_work(subscription));
            }
        }
        self.subscriptions.retain(|one| one.expires_at().is_none_or(|end| end > now.clock));
    }

    /// Returns whether there was something to do.
    fn removal_step(&mut self, now: TopicTime, work: &WorkMeter) -> bool {
        if let Some(purge) = self.purge.take() {
            let next = self.messages_from(purge.from).next().cloned();
            if let Some(message) = next.filter(|message| message.seq < purge.before) {
                if subject::matches(
                    purge.filter.as_deref().unwrap_or(">"),
                    &message.content.subject,
                ) {
                    self.remove(message.seq, now, work);
                    self.purged += 1;
                }
                self.purge = Some(PurgeRange { from: message.seq + 1, ..purge });
            }
        } else if self.must_drop() || self.next_expiry().is_some_and(|end| end <= now.clock) {
            let was_open = self.remove(self.first_seq(), now, work);
            self.dropped += u64::from(was_open);
        } else if let Some((at, id)) = self.ids.by_time.get_min().cloned()
            && at + self.spec.duplicate_window <= now.clock
        {
            self.ids.remove(&id);
        } else {
            return false;
        }
        true
    }
}

impl Subscription {
    /// Returns whether there was something to do.
    fn step(&mut self, all: &Messages, last_seq: u64, now: TopicTime) -> bool {
        if let Some((due, seq)) = self.index.timers.get_min().copied()
            && due <= now.clock
            && let (Some(message), Some(entry)) = (all.get(&seq), self.open.get(&seq).copied())
        {
            if matches!(entry.phase, Phase::InFlight(_)) {
                self.fail(message, (DeadCause::Timeout, ""), now.clock, all, now);
            } else {
                self.put(message, OpenEntry { phase: Phase::Ready, ..entry });
            }
        } else if let Some(from) = self.redrive_from.take() {
            let next = self.dead_letters(from).next().map(|(seq, _)| seq);
            if let Some(seq) = next {
                self.redrive(seq, all, now);
                self.redrive_from = Some(seq + 1);
            }
        } else if self.scanned < last_seq {
            self.active_at = now.clock;
            match all.range(self.scanned + 1..).next() {
                Some((_, message)) => self.scan(message, now),
                None => self.scanned = last_seq,
            }
        } else {
            return false;
        }
        true
    }
}
