//! Makes the calls to the outside that the state lists as pending, and proposes each result. A call
//! stays pending until its result is applied, so it is made at least once, also across leaders.
//! A kind of call implements [`Outbox`], and delivers its messages with an [`OutboxSender`].

mod sender;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::sender::OutboxSender;
pub use self::sender::parse_retry_after;
use crate::consensus::Consensus;
use crate::consensus::controller::{ControllerResult, RunContext};
use crate::model::name::ProjectName;
use crate::state::{Command, Reply, State};

/// The delay after a result could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The pause after a search of all pending calls, for each of them.
const SEARCH_PAUSE: Duration = Duration::from_micros(5);

/// One kind of call.
pub(crate) trait Outbox: Sync {
    /// Calls in flight, so that an unresponsive receiver does not delay the others.
    const CONCURRENCY: usize;
    /// Identifies a call.
    type Key: Ord + Clone + Send + Sync + 'static;
    /// What a call needs from the state.
    type Input: Send;

    fn pending(state: &State) -> impl Iterator<Item = (&Self::Key, Self::Input)>;

    /// The project of a call, if one project can have more than [`Self::CONCURRENCY`].
    fn project(_: &Self::Key) -> Option<&ProjectName> {
        None
    }

    /// What a call is about, for errors.
    fn subject(key: &Self::Key) -> String;

    /// Returns the command that records the result, also that of a failure. It may first wait until
    /// the call is due; none: by then it was no longer pending.
    fn call(
        &self,
        key: &Self::Key,
        input: Self::Input,
    ) -> impl Future<Output = Option<Command>> + Send;

    /// Gets the reply to that command.
    fn recorded(&self, _: &Reply) {}
}

/// The loop of a controller on the leader.
pub(crate) async fn run<O: Outbox>(
    outbox: &O,
    consensus: &Consensus,
    context: &RunContext,
) -> ControllerResult {
    let views = consensus.views();
    let mut event_views = consensus.event_views();
    let mut calls = FuturesUnordered::new();
    let mut in_flight = BTreeSet::new();
    let mut next_search = Instant::now();
    loop {
        event_views.mark_unchanged();
        for (key, input) in O::pending(&views.borrow().state) {
            if calls.len() >= O::CONCURRENCY {
                break;
            }
            if in_flight.insert(key.clone()) {
                calls.push(call_and_record(outbox, consensus, context, key.clone(), input));
            }
        }
        let mut must_search = calls.len() >= O::CONCURRENCY;
        if must_search && next_search <= Instant::now() {
            let state = views.borrow().state.clone();
            let mut pause = Duration::ZERO;
            let pending = O::pending(&state).inspect(|_| pause += SEARCH_PAUSE);
            for (key, input) in within_shares(pending, &in_flight, O::CONCURRENCY, O::project) {
                in_flight.insert(key.clone());
                calls.push(call_and_record(outbox, consensus, context, key.clone(), input));
            }
            (next_search, must_search) = (Instant::now() + pause, false);
        }
        tokio::select! {
            () = sleep_until(next_search), if must_search => {}
            Some(key) = calls.next() => drop(in_flight.remove(&key)),
            changed = event_views.changed() => if changed.is_err() { return Ok(()) },
        }
    }
}

/// The calls that start although `limit` are in flight: those of projects that have less than a
/// quarter of it, up to twice the limit.
pub(crate) fn within_shares<'k, K: Ord, I>(
    pending: impl Iterator<Item = (&'k K, I)>,
    in_flight: &BTreeSet<K>,
    limit: usize,
    project: fn(&K) -> Option<&ProjectName>,
) -> Vec<(&'k K, I)> {
    let mut counts = BTreeMap::<_, usize>::new();
    in_flight.iter().for_each(|key| *counts.entry(project(key)).or_default() += 1);
    let admitted = pending.filter(|(key, _)| {
        let own = counts.entry(project(key)).or_default();
        let starts = *own < limit / 4 && !in_flight.contains(key);
        *own += usize::from(starts);
        starts
    });
    admitted.take(limit.saturating_mul(2).saturating_sub(in_flight.len())).collect()
}

async fn call_and_record<O: Outbox>(
    outbox: &O,
    consensus: &Consensus,
    context: &RunContext,
    key: O::Key,
    input: O::Input,
) -> O::Key {
    let Some(command) = outbox.call(&key, input).await else { return key };
    match consensus.propose(command.into()).await {
        // It is no longer pending when this returns.
        Ok(done) => {
            outbox.recorded(&done.reply);
            drop(consensus.views().wait_for(|view| view.applied_index >= done.index).await);
        }
        Err(error) => {
            context.failed(format!("can't record the call for {}: {error}", O::subject(&key)));
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_other_projects_start_while_one_has_all_turns() {
        let of =
            |name: &'static str| (0..20).map(move |n| (name.parse::<ProjectName>().unwrap(), n));
        let pending: Vec<_> = ["a", "b", "c", "d", "e", "f"].into_iter().flat_map(of).collect();
        let in_flight = of("a").take(8).chain(of("b").take(1)).collect();
        let started =
            within_shares(pending.iter().map(|key| (key, ())), &in_flight, 8, |key| Some(&key.0));
        let names: Vec<_> = started.iter().map(|((name, n), ())| format!("{name}{n}")).collect();
        assert_eq!(names.join(" "), "b1 c0 c1 d0 d1 e0 e1");
    }
}
