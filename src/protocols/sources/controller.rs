//! Runs a task for each source on the leader, so that a slow repository delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};

use super::{poll, previews, sync};
use crate::consensus::CommittedReply;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::control::admission::{AdmittedJob, require_admitted};
use crate::control::{Context, Problem};
use crate::model::source::SourceId;
use crate::state::State;
use crate::state::sources::{Source, SourceAction, SourceTable, SyncFence, SyncStep};

/// How often a source's times and health are checked.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Fetches that start at once, as when many sources follow one repository.
const CONCURRENT_FETCHES: usize = 8;

/// Polls and syncs all sources.
#[derive(Debug)]
pub(super) struct SourceController(pub(super) Context);

impl Controller for SourceController {
    const NAME: &'static str = "sources";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let (mut views, mut known) = (self.0.consensus.event_views(), SourceTable::default());
            let (mut tasks, fetches) =
                (JoinSet::new(), Arc::new(Semaphore::new(CONCURRENT_FETCHES)));
            let mut workers = BTreeMap::<SourceId, (watch::Sender<()>, AbortHandle)>::new();
            loop {
                let table = views.borrow_and_update().state.sources().clone();
                if !table.is_same(&known) {
                    for (id, _) in known.all().filter(|(id, _)| table.get(id).is_none()) {
                        if let Some((_, task)) = workers.remove(id) {
                            task.abort();
                        }
                    }
                    for (id, source) in table.all() {
                        if known.get(id).is_some_and(|old| Arc::ptr_eq(old, source)) {
                            continue;
                        }
                        let (sender, _) = workers.entry(id.clone()).or_insert_with(|| {
                            let (sender, changes) = watch::channel(());
                            let worker = SourceWorker {
                                context: self.0.clone(),
                                id: id.clone(),
                                term: context.term,
                                changes,
                            };
                            let syncs = sync::run(worker.clone(), fetches.clone());
                            let syncs = futures::future::join(syncs, previews::run(worker.clone()));
                            (sender, tasks.spawn(futures::future::join(poll::run(worker), syncs)))
                        });
                        sender.send_replace(());
                    }
                    known = table;
                }
                tokio::select! {
                    changed = views.changed() => if changed.is_err() { return Ok(()) },
                    Some(ended) = tasks.join_next() => {
                        if ended.is_err_and(|error| error.is_panic()) {
                            return Err("the task of a source has panicked".into());
                        }
                    }
                }
            }
        })
    }
}

/// What the loops of one source share.
#[derive(Clone)]
pub(super) struct SourceWorker {
    pub(super) context: Context,
    pub(super) id: SourceId,
    term: u64,
    changes: watch::Receiver<()>,
}

impl SourceWorker {
    pub(super) fn state(&self) -> Arc<State> {
        self.context.consensus.views().borrow().state.clone()
    }

    /// Waits for a change of the source, at most this long.
    pub(super) async fn wait(&mut self, time: Duration) {
        if let Ok(Err(_)) = tokio::time::timeout(time, self.changes.changed()).await {
            // The task is being aborted.
            tokio::time::sleep(time).await;
        }
    }

    /// Runs `work`, unless the source gets another epoch first.
    pub(super) async fn in_epoch<T>(
        &self,
        source: &Source,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut watcher = self.clone();
        let superseded = async {
            while self.state().sources().get(&self.id).map(|now| now.epoch) == Some(source.epoch) {
                watcher.wait(TICK).await;
            }
        };
        tokio::select! {
            biased;
            () = superseded => None,
            done = work => Some(done),
        }
    }

    /// Proposes a step that was decided on `source`, and waits until this server's state has it.
    pub(super) async fn step(
        &self,
        source: &Source,
        step: SyncStep,
    ) -> Result<CommittedReply, Problem> {
        self.step_with_jobs(source, step, &[]).await
    }

    /// The same for a step that writes jobs.
    pub(super) async fn step_with_jobs(
        &self,
        source: &Source,
        step: SyncStep,
        admitted: &[AdmittedJob],
    ) -> Result<CommittedReply, Problem> {
        let action = SourceAction::Step(SyncFence { term: self.term, epoch: source.epoch }, step);
        let command = action.on(&self.id);
        require_admitted(&command, admitted)?;
        let consensus = &self.context.consensus;
        let done = consensus.propose(command.into()).await?;
        drop(consensus.views().wait_for(|view| view.applied_index >= done.index).await);
        Ok(done)
    }
}
