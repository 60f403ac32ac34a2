//! Long work on agents that the state has a record of, such as a move or a backup. A kind of work
//! implements [`Operation`], and an [`OperationDriver`] on the leader makes attempts until each
//! record has ended. An attempt can be dropped at any point, and the next leader repeats it.

mod attempt;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::attempt::OperationAttempt;
pub use self::attempt::OperationError;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, ProposeError};
use crate::model::name::ProjectName;
use crate::model::time::Timestamp;
use crate::outbox::within_shares;
use crate::state::{Command, State};

/// Events within this time cause one round.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Time between two periodic rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// One kind of long work. The start of a record has to emit an event, which wakes the driver.
pub(crate) trait Operation: Clone + Send + Sync + 'static {
    /// The name of its controller.
    const NAME: &'static str;
    /// Records that are worked on at a time; projects with few of them get further turns.
    const TURNS: usize = usize::MAX;
    /// See [`Controller::ACTS_OUTSIDE`].
    const ACTS_OUTSIDE: bool = false;
    /// Identifies a record. Lower keys get their turn first.
    type Key: Ord + Clone + Send + Sync + 'static;

    /// The records that need an attempt now. The attempts at all others are dropped.
    fn pending(state: &State, now: Timestamp) -> BTreeSet<Self::Key>;

    /// Whether a running attempt goes on although its record is no longer pending.
    fn is_finishing(_: &State, _: &Self::Key) -> bool {
        false
    }

    /// The project of a record, if one project can have more than [`Self::TURNS`].
    fn project(_: &Self::Key) -> Option<&ProjectName> {
        None
    }

    /// The record's fence, whose rise drops the attempt; none once the record has ended.
    fn fence(state: &State, key: &Self::Key) -> Option<u64>;

    /// Does the work, and records its end.
    fn attempt(
        &self,
        key: &Self::Key,
        attempt: &OperationAttempt,
    ) -> impl Future<Output = Result<(), OperationError>> + Send;

    /// The command that interrupts or fails the record after an attempt with this fence.
    fn record_error(_: &Self::Key, _fence: u64, _: OperationError) -> Option<Command> {
        None
    }

    /// Whether [`Self::plan`] or [`Self::pending`] may change without an event.
    fn needs_rounds(state: &State) -> bool;

    /// The commands that need no attempt. At most one round in a second `is_periodic`.
    fn plan(&self, state: &State, now: Timestamp, is_periodic: bool) -> Vec<Command>;
}

/// The controller of one kind.
pub(crate) struct OperationDriver<O>(pub(crate) O, pub(crate) Consensus);

impl<O: Operation> Controller for OperationDriver<O> {
    const NAME: &'static str = O::NAME;
    const SCOPE: Scope = Scope::Leader;
    const ACTS_OUTSIDE: bool = O::ACTS_OUTSIDE;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(drive(&self.0, &self.1, context))
    }
}

async fn drive<O: Operation>(
    operation: &O,
    consensus: &Consensus,
    context: &RunContext,
) -> ControllerResult {
    let mut events = consensus.event_views();
    let mut tasks = BTreeMap::<O::Key, AbortOnDropHandle<()>>::new();
    let mut periodic_at = Instant::now();
    loop {
        let state = consensus.views().borrow().state.clone();
        let now = consensus.state_time();
        let pending = O::pending(&state, now);
        tasks.retain(|key, task| {
            (pending.contains(key) || O::is_finishing(&state, key)) && !task.is_finished()
        });
        for key in next_turns(&pending, tasks.keys().cloned().collect(), O::TURNS, O::project) {
            let task = attempt::repeat(operation.clone(), key.clone(), consensus.clone());
            tasks.insert(key, AbortOnDropHandle::new(tokio::spawn(task)));
        }
        let is_periodic = periodic_at <= Instant::now();
        if is_periodic {
            periodic_at = Instant::now() + ROUND_INTERVAL;
        }
        let commands = operation.plan(&state, now, is_periodic);
        let is_idle = tasks.is_empty() && !O::needs_rounds(&state);
        drop(state);
        for command in commands {
            match attempt::propose(consensus, command).await {
                Ok(()) => {}
                Err(ProposeError::Rejected(error)) => tracing::debug!(%error, "a step was refused"),
                Err(error) => context.failed(format!("can't record a step: {error}")),
            }
        }
        sleep(BATCH_DELAY).await;
        let changed = events.changed();
        let changed =
            if is_idle { Ok(changed.await) } else { timeout(ROUND_INTERVAL, changed).await };
        if matches!(changed, Ok(Err(_))) {
            return Ok(());
        }
    }
}

/// The pending records that begin beside the running ones.
fn next_turns<K: Ord + Clone>(
    pending: &BTreeSet<K>,
    mut running: BTreeSet<K>,
    turns: usize,
    project: fn(&K) -> Option<&ProjectName>,
) -> Vec<K> {
    let free = turns.saturating_sub(running.len());
    let mut keys = Vec::from_iter(pending.difference(&running).take(free).cloned());
    running.extend(keys.iter().cloned());
    let further = within_shares(pending.iter().map(|key| (key, ())), &running, turns, project);
    keys.extend(further.into_iter().map(|(key, ())| key.clone()));
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_with_all_turns_does_not_hold_back_another() {
        let key = |name: &str, number: u8| (name.parse::<ProjectName>().unwrap(), number);
        let pending: BTreeSet<(ProjectName, u8)> =
            (0..6).flat_map(|number| [key("a", number), key("b", number)]).collect();
        let begun = next_turns(&pending, [key("a", 0), key("a", 2)].into(), 4, |key| Some(&key.0));
        assert_eq!(begun, [key("a", 1), key("a", 3), key("b", 0)]);
        assert_eq!(next_turns(&pending, [key("a", 0)].into(), usize::MAX, |_| None).len(), 11);
    }
}
