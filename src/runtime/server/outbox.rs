//! Makes the calls to the outside that the state lists as pending, and proposes each result. A call
//! stays pending until its result is applied, so it is made at least once, also across leaders.
//! A kind of call implements [`Outbox`], and delivers its messages with an [`OutboxSender`].

mod sender;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

pub(crate) use self::sender::OutboxSender;
pub use self::sender::parse_retry_after;
use crate::consensus::Consensus;
use crate::consensus::controller::{ControllerResult, RunContext};
use crate::state::{Command, Reply, State};

/// The delay after a result could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// One kind of call.
pub(crate) trait Outbox: Sync {
    /// Calls in flight, so that an unresponsive receiver does not delay the others.
    const CONCURRENCY: usize;
    /// Identifies a call.
    type Key: Ord + Clone + Send + Sync + 'static;
    /// What a call needs from the state.
    type Input: Send;

    fn pending(state: &State) -> impl Iterator<Item = (&Self::Key, Self::Input)>;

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
    let (views, mut event_views) = (consensus.views(), consensus.event_views());
    let (mut calls, mut in_flight) = (FuturesUnordered::new(), BTreeSet::new());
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
        tokio::select! {
            Some(key) = calls.next() => drop(in_flight.remove(&key)),
            changed = event_views.changed() => if changed.is_err() { return Ok(()) },
        }
    }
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
