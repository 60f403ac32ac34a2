//! Routes core messages, at most once.
//!
//! Each server knows the subscriptions of all servers. The publisher's server picks the member of
//! each queue group, and sends one copy to each server that needs it. All subjects are qualified.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use crate::limits::{NATS_PROJECT_CONNECTIONS_MAX, NATS_PROJECT_SUBSCRIPTIONS_MAX};
use crate::link::Link;
use crate::model::name::ProjectName;
use crate::output::{Output, ProjectUsage};
use crate::protocol::Message;
use crate::rpc::v1::nats_update::Change;
use crate::rpc::v1::{NatsMessage, NatsSubscription};
use crate::subject;

/// How often a message is forwarded in search of a queue group's member. Internal.
const HOPS_MAX: u32 = 8;

/// Whether a project may receive a qualified subject of another project.
pub(crate) type GrantCheck<'a> = &'a dyn Fn(&ProjectName, &str) -> bool;

#[derive(Debug)]
enum Target {
    Client(Arc<Output>),
    Server(Arc<Link>),
}

#[derive(Debug)]
struct Subscription {
    serial: u64,
    target: Target,
    sid: String,
    pattern: String,
    /// The subscriber's project and the queue's name, so that no project takes messages from
    /// another one's group; empty without a queue.
    group: String,
    /// Whether the client has written the pattern with `@project`.
    has_prefix: bool,
    delivered: AtomicU64,
    max: AtomicU64,
}

impl Subscription {
    fn owner(&self) -> u64 {
        match &self.target {
            Target::Client(output) => output.id,
            Target::Server(link) => link.id,
        }
    }

    fn is_local(&self) -> bool {
        matches!(self.target, Target::Client(_))
    }

    fn announcement(&self) -> Change {
        let pattern = self.pattern.clone();
        let group = self.group.clone();
        Change::Subscribe(NatsSubscription { id: self.serial.to_string(), pattern, group })
    }
}

/// What became of a message.
#[derive(Debug, Default)]
pub(crate) struct RouteOutcome {
    pub(crate) has_receiver: bool,
    /// A receiver is falling behind.
    pub(crate) is_congested: bool,
}

/// The subscriptions of the cluster, as one server knows them.
#[derive(Debug, Default)]
pub(crate) struct Router {
    last_id: u64,
    /// The state of a linear congruential generator.
    random: u64,
    /// By connection or link, and its ID for the subscription.
    by_owner: BTreeMap<u64, BTreeMap<String, Arc<Subscription>>>,
    /// By the tokens before the first wildcard, and serial number.
    by_prefix: BTreeMap<String, BTreeMap<u64, Arc<Subscription>>>,
    /// By the other server's ID.
    links: BTreeMap<u64, Arc<Link>>,
    projects: BTreeMap<ProjectName, Weak<ProjectUsage>>,
}

impl Router {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Adds a client; none if its project has too many.
    pub(crate) fn connect(&mut self, project: &ProjectName, headers: bool) -> Option<Arc<Output>> {
        self.projects.retain(|_, usage| usage.strong_count() > 0);
        let usage = self.projects.get(project).and_then(Weak::upgrade).unwrap_or_default();
        if Arc::strong_count(&usage) > NATS_PROJECT_CONNECTIONS_MAX {
            return None;
        }
        self.projects.insert(project.clone(), Arc::downgrade(&usage));
        Some(Arc::new(Output::new(self.next_id(), project.clone(), usage, headers)))
    }

    /// Adds a link to a server in place of an earlier one, and queues all local subscriptions.
    pub(crate) fn attach(&mut self, server: u64, client_addr: String) -> Arc<Link> {
        let link = Arc::new(Link::new(self.next_id(), client_addr));
        if let Some(old) = self.links.insert(server, link.clone()) {
            self.detach(&old);
        }
        for one in self.by_owner.values().flat_map(BTreeMap::values).filter(|one| one.is_local()) {
            link.push(one.announcement());
        }
        link
    }

    pub(crate) fn detach(&mut self, link: &Link) {
        link.closed.cancel();
        self.links.retain(|_, one| one.id != link.id);
        self.disconnect(link.id);
    }

    /// Removes all subscriptions of a connection or link.
    pub(crate) fn disconnect(&mut self, owner: u64) {
        for one in self.by_owner.remove(&owner).unwrap_or_default().values() {
            self.remove(one);
        }
    }

    /// Where clients reach the servers that are linked.
    pub(crate) fn peer_addrs(&self) -> Vec<String> {
        self.links.values().map(|link| link.client_addr.clone()).collect()
    }

    /// Adds a subscription, as a client has written it; false if its project has too many.
    pub(crate) fn subscribe(
        &mut self,
        output: &Arc<Output>,
        sid: String,
        written: &str,
        queue: Option<&str>,
    ) -> bool {
        if output.usage.subscriptions.load(Relaxed) >= NATS_PROJECT_SUBSCRIPTIONS_MAX {
            return false;
        }
        let project = output.project.as_str();
        let group = queue.map(|queue| format!("{project} {queue}")).unwrap_or_default();
        let new = NatsSubscription { id: sid, pattern: subject::qualify(project, written), group };
        self.insert(Target::Client(output.clone()), new, written.starts_with('@'));
        true
    }

    fn insert(&mut self, target: Target, new: NatsSubscription, has_prefix: bool) {
        let one = Arc::new(Subscription {
            serial: self.next_id(),
            target,
            sid: new.id,
            pattern: new.pattern,
            group: new.group,
            has_prefix,
            delivered: AtomicU64::new(0),
            max: AtomicU64::new(u64::MAX),
        });
        let own = self.by_owner.entry(one.owner()).or_default();
        // As in nats-server, the first subscription with an ID stays.
        if own.entry(one.sid.clone()).or_insert_with(|| one.clone()).serial != one.serial {
            return;
        }
        if let Target::Client(output) = &one.target {
            output.usage.subscriptions.fetch_add(1, Relaxed);
            for link in self.links.values() {
                link.push(one.announcement());
            }
        }
        let prefix = subject::literal_prefix(&one.pattern).to_owned();
        self.by_prefix.entry(prefix).or_default().insert(one.serial, one);
    }

    /// Ends a subscription once it has had `max` messages in all.
    pub(crate) fn unsubscribe(&mut self, owner: u64, sid: &str, max: u64) {
        if let Some(one) = self.by_owner.get(&owner).and_then(|own| own.get(sid)).cloned() {
            one.max.store(max, Relaxed);
            self.count(&one, 0);
        }
    }

    fn count(&mut self, one: &Subscription, messages: u64) {
        if one.delivered.fetch_add(messages, Relaxed) + messages >= one.max.load(Relaxed) {
            self.remove(one);
        }
    }

    fn remove(&mut self, one: &Subscription) {
        if let Some(own) = self.by_owner.get_mut(&one.owner()) {
            own.remove(&one.sid);
        }
        let prefix = subject::literal_prefix(&one.pattern);
        if let Some(all) = self.by_prefix.get_mut(prefix) {
            all.remove(&one.serial);
            if all.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
        if let Target::Client(output) = &one.target {
            output.usage.subscriptions.fetch_sub(1, Relaxed);
            for link in self.links.values() {
                link.push(Change::Unsubscribe(one.serial.to_string()));
            }
        }
    }

    /// The subscriptions of a connection as it has written them: ID, subject and queue.
    pub(crate) fn subscriptions(&self, owner: u64) -> Vec<(String, String, Option<String>)> {
        let own = self.by_owner.get(&owner).into_iter().flat_map(BTreeMap::values);
        own.map(|one| {
            let queue = one.group.split_once(' ').map(|(_, queue)| queue.to_owned());
            (one.sid.clone(), written(&one.pattern, one.has_prefix), queue)
        })
        .collect()
    }

    fn matching(&self, qualified: &str) -> Vec<Arc<Subscription>> {
        let prefixes = qualified.match_indices('.').map(|(at, _)| &qualified[..at]);
        let found = prefixes.chain([qualified]).filter_map(|prefix| self.by_prefix.get(prefix));
        let found = found.flat_map(BTreeMap::values);
        found.filter(|one| subject::matches(&one.pattern, qualified)).cloned().collect()
    }

    fn matching_own(&self, output: &Output, inbox: &str) -> Vec<Arc<Subscription>> {
        let mut found = self.matching(&subject::qualify(output.project.as_str(), inbox));
        found.retain(|one| one.owner() == output.id);
        found
    }

    pub(crate) fn is_subscribed(&self, output: &Output, inbox: &str) -> bool {
        !self.matching_own(output, inbox).is_empty()
    }

    /// Whether exactly this subject is subscribed with this queue: by one connection, or by any.
    pub(crate) fn is_bound(&self, qualified: &str, queue: Option<&str>, by: Option<u64>) -> bool {
        self.by_prefix.get(qualified).into_iter().flat_map(BTreeMap::values).any(|one| {
            one.pattern == qualified
                && one.group.split_once(' ').map(|(_, queue)| queue) == queue
                && by.is_none_or(|by| one.owner() == by)
        })
    }

    /// Sends a message of the server to one client's subscriptions of `inbox`.
    pub(crate) fn send(&mut self, output: &Output, inbox: &str, message: &Message) -> bool {
        let Message { subject, reply, headers, body } = message;
        let reply = reply.as_deref().unwrap_or_default();
        let mut is_sent = false;
        for one in self.matching_own(output, inbox) {
            is_sent |= output.message(&one.sid, subject, reply, headers, body);
            self.count(&one, 1);
        }
        is_sent
    }

    /// Applies what another server has sent.
    pub(crate) fn receive(&mut self, link: &Arc<Link>, change: Change, granted: GrantCheck<'_>) {
        match change {
            _ if link.closed.is_cancelled() => {}
            Change::Subscribe(new) => self.insert(Target::Server(link.clone()), new, false),
            Change::Unsubscribe(id) => self.unsubscribe(link.id, &id, 0),
            Change::Publish(message) => {
                self.route(&message, None, granted);
            }
        }
    }

    /// Delivers and forwards a message, except to the connection `skip`.
    pub(crate) fn route(
        &mut self,
        message: &NatsMessage,
        skip: Option<u64>,
        granted: GrantCheck<'_>,
    ) -> RouteOutcome {
        let mut outcome = RouteOutcome::default();
        let is_origin = message.hops == 0;
        let found = self.matching(&message.subject);
        let mut groups: BTreeMap<&str, Vec<&Subscription>> = BTreeMap::new();
        let mut remote: Vec<&Subscription> = Vec::new();
        for one in found.iter().map(|one| &**one).filter(|one| Some(one.owner()) != skip) {
            // `groups` is sorted.
            if !is_origin && message.groups.binary_search(&one.group).is_err() {
                continue;
            }
            if !one.group.is_empty() {
                groups.entry(&one.group).or_default().push(one);
            } else if one.is_local() {
                self.deliver(one, message, granted, &mut outcome);
            } else if is_origin {
                remote.push(one);
            }
        }
        for mut members in groups.into_values() {
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let first = (self.random >> 33) as usize % members.len();
            members.rotate_left(first);
            if !is_origin {
                // It is forwarded again only if this server's members have left meanwhile.
                members.sort_by_key(|one| !one.is_local());
            }
            let chosen = members
                .into_iter()
                .find(|one| !one.is_local() || self.deliver(one, message, granted, &mut outcome));
            remote.extend(chosen.filter(|one| !one.is_local() && message.hops < HOPS_MAX));
        }
        for link in self.links.values() {
            let there = remote.iter().filter(|one| one.owner() == link.id);
            let mut groups: Vec<String> = there.map(|one| one.group.clone()).collect();
            groups.dedup();
            if !groups.is_empty() {
                let copy = NatsMessage { groups, hops: message.hops + 1, ..message.clone() };
                outcome.is_congested |= link.push(Change::Publish(copy));
                outcome.has_receiver = true;
            }
        }
        outcome
    }

    fn deliver(
        &mut self,
        one: &Subscription,
        message: &NatsMessage,
        granted: GrantCheck<'_>,
        outcome: &mut RouteOutcome,
    ) -> bool {
        let Target::Client(output) = &one.target else { return false };
        let is_owner = subject::split(&message.subject).0 == output.project.as_str();
        if !is_owner && !granted(&output.project, &message.subject) {
            return false;
        }
        let reply = if message.reply.is_empty() || message.project == output.project.as_str() {
            message.reply.clone()
        } else if is_owner {
            let reply = format!("@{}.{}", message.project, message.reply);
            output.allow_reply(reply.clone());
            reply
        } else {
            // A project that may only listen must not answer in the owner's place.
            String::new()
        };
        let shown = match message.stored_subject.as_str() {
            "" => written(&message.subject, one.has_prefix),
            stored => stored.to_owned(),
        };
        let is_sent = output.message(&one.sid, &shown, &reply, &message.headers, &message.body);
        self.count(one, 1);
        outcome.has_receiver |= is_sent;
        outcome.is_congested |= output.is_congested();
        is_sent
    }
}

fn written(qualified: &str, has_prefix: bool) -> String {
    if has_prefix { format!("@{qualified}") } else { subject::split(qualified).1.to_owned() }
}
