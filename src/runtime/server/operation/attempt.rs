//! The attempts at one record: their fence, their progress, and the delays between them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Operation;
use crate::AgentCallError;
use crate::consensus::{Consensus, ProposeError};
use crate::env::retry::Backoff;
use crate::state::{Command, State};

const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The state is read at most this often while an attempt waits.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why an attempt has ended.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    /// Another may succeed.
    #[error("{0}")]
    Interrupted(String),
    #[error("{0}")]
    Failed(String),
}

impl OperationError {
    /// An error of a call about `subject`.
    pub(crate) fn of_call(subject: &str, error: &AgentCallError) -> Self {
        let why = format!("{subject}: {error}");
        if error.is_passing() { Self::Interrupted(why) } else { Self::Failed(why) }
    }
}

/// What an attempt has of the cluster.
pub(crate) struct OperationAttempt {
    consensus: Consensus,
    fence: AtomicU64,
}

impl OperationAttempt {
    pub(crate) fn new(consensus: Consensus, fence: u64) -> Self {
        Self { consensus, fence: AtomicU64::new(fence) }
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.consensus.views().borrow().state.clone()
    }

    /// The fence that its commands have to name.
    pub(crate) fn fence(&self) -> u64 {
        self.fence.load(SeqCst)
    }

    /// Returns when this server has applied the command.
    pub(crate) async fn propose(&self, command: Command) -> Result<(), OperationError> {
        let proposed = propose(&self.consensus, command).await;
        proposed.map_err(|error| OperationError::Interrupted(error.to_string()))
    }

    /// Like [`Self::propose`], for a command whose refusal no other attempt would change.
    pub(crate) async fn conclude(&self, command: Command) -> Result<(), OperationError> {
        propose(&self.consensus, command).await.map_err(|error| match error {
            ProposeError::Rejected(refusal) => OperationError::Failed(refusal.message),
            other => OperationError::Interrupted(other.to_string()),
        })
    }

    /// Proposes a command that raises the fence by one, and continues with that fence.
    pub(crate) async fn raise_fence(&self, command: Command) -> Result<(), OperationError> {
        // It is raised first, so that the attempt's own command does not drop it.
        let before = self.fence.fetch_add(1, SeqCst);
        self.propose(command).await.inspect_err(|_| self.fence.store(before, SeqCst))
    }

    /// Waits until a condition holds, and returns whether it had to.
    pub(crate) async fn wait_for(&self, holds: impl Fn(&State) -> bool) -> bool {
        let mut views = self.consensus.views();
        let mut has_waited = false;
        while !holds(&self.state()) {
            has_waited = true;
            sleep(POLL_INTERVAL).await;
            let _ = views.changed().await;
        }
        has_waited
    }

    /// Writes each change of the progress into the log, so that every server can show it. It only
    /// ends with an error, which `on_stall` may return for the time since the last change.
    pub(crate) async fn report<P: Copy + PartialEq>(
        &self,
        progress: impl Fn() -> P,
        record: impl Fn(P) -> Command,
        on_stall: impl Fn(Duration) -> Result<(), OperationError>,
    ) -> Result<(), OperationError> {
        let mut last = progress();
        let mut since = Instant::now();
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let now = progress();
            if now == last {
                on_stall(since.elapsed())?;
            } else {
                last = now;
                since = Instant::now();
                self.propose(record(now)).await?;
            }
        }
    }
}

pub(super) async fn propose(consensus: &Consensus, command: Command) -> Result<(), ProposeError> {
    let index = consensus.propose(command.into()).await?.index;
    let _ = consensus.views().wait_for(|view| view.applied_index >= index).await;
    Ok(())
}

/// Makes attempts until one succeeds, or the record has ended.
pub(super) async fn repeat<O: Operation>(operation: O, key: O::Key, consensus: Consensus) {
    let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
    let mut views = consensus.views();
    let attempt = OperationAttempt::new(consensus, 0);
    loop {
        let Some(fence) = O::fence(&attempt.state(), &key) else { return };
        attempt.fence.store(fence, SeqCst);
        let began = Instant::now();
        let superseded = async {
            let _ = views.wait_for(|it| O::fence(&it.state, &key) > Some(attempt.fence())).await;
        };
        let ended = tokio::select! {
            biased;
            () = superseded => None,
            ended = operation.attempt(&key, &attempt) => Some(ended),
        };
        if let Some(ended) = ended {
            let Err(error) = ended else { return };
            tracing::warn!(%error, controller = O::NAME, "an attempt has ended early");
            if let Some(command) = O::record_error(&key, attempt.fence(), error) {
                // If it is not applied, the next attempt finds the record as it was.
                let _ = attempt.propose(command).await;
            }
        }
        backoff.reset_after(began.elapsed());
        backoff.wait().await;
    }
}
