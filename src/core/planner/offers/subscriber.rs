//! One connected framework: its offers, its filters, and the nodes that it may be offered next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Capacity;
use crate::model::framework::{Framework, Offer};
use crate::model::name::{JobId, NodeName};
use crate::model::time::Timestamp;

/// An offer that has not been declined or rescinded.
pub(super) struct HeldOffer {
    pub(super) offer: Offer,
    pub(super) since: Timestamp,
    /// Its tasks are being committed.
    pub(super) is_accepted: bool,
}

pub(super) struct Subscriber {
    pub(super) job: JobId,
    pub(super) takes_gpus: bool,
    /// It has not suppressed offers, and keeps up with its events.
    pub(super) wants_offers: bool,
    /// By number, which is by age.
    pub(super) offers: BTreeMap<u64, HeldOffer>,
    /// After an offer has timed out, all others come first until then.
    pub(super) last_until: Timestamp,
    /// After it has declined, waiting jobs don't yield to it until then.
    pub(super) idle_until: Timestamp,
    /// The nodes that have changed, in order, each with whether it is still unchecked.
    queue: VecDeque<NodeName>,
    queued: BTreeMap<NodeName, bool>,
    filters: BTreeMap<NodeName, (Timestamp, Capacity)>,
    filter_ends: BTreeSet<(Timestamp, NodeName)>,
}

impl Subscriber {
    pub(super) fn new(framework: &Framework) -> Self {
        Self {
            job: framework.job.clone(),
            takes_gpus: framework.info.gpus,
            wants_offers: true,
            offers: BTreeMap::new(),
            last_until: Timestamp(0),
            idle_until: Timestamp(0),
            queue: VecDeque::new(),
            queued: BTreeMap::new(),
            filters: BTreeMap::new(),
            filter_ends: BTreeSet::new(),
        }
    }

    pub(super) fn enqueue(&mut self, node: &NodeName) {
        if self.queued.insert(node.clone(), true).is_none() {
            self.queue.push_back(node.clone());
        }
    }

    pub(super) fn is_unchecked(&self, node: &NodeName) -> bool {
        self.queued.get(node) == Some(&true)
    }

    pub(super) fn next_unchecked(&self) -> Option<&NodeName> {
        self.queue.front()
    }

    pub(super) fn mark_checked(&mut self, node: &NodeName) {
        if let Some(is_unchecked) = self.queued.get_mut(node) {
            *is_unchecked = false;
        }
        while let Some(first) = self.queue.front().filter(|first| !self.is_unchecked(first)) {
            self.queued.remove(first);
            self.queue.pop_front();
        }
    }

    /// Its offers that can be rescinded, oldest first.
    pub(super) fn unanswered(&self) -> impl DoubleEndedIterator<Item = &HeldOffer> {
        self.offers.values().filter(|held| !held.is_accepted)
    }

    pub(super) fn set_filter(&mut self, node: &NodeName, declined: Capacity, until: Timestamp) {
        if let Some((earlier, _)) = self.filters.insert(node.clone(), (until, declined)) {
            self.filter_ends.remove(&(earlier, node.clone()));
        }
        self.filter_ends.insert((until, node.clone()));
    }

    /// As in Mesos, a filter does not apply to more than was declined.
    pub(super) fn is_filtered(&self, offer: &Offer) -> bool {
        let filter = self.filters.get(&offer.node);
        filter.is_some_and(|(_, declined)| declined.covers(offer.resources, &offer.ports))
    }

    pub(super) fn expire_filters(&mut self, now: Timestamp) {
        while self.filter_ends.first().is_some_and(|(until, _)| *until <= now)
            && let Some((_, node)) = self.filter_ends.pop_first()
        {
            self.filters.remove(&node);
            self.enqueue(&node);
        }
    }
}
