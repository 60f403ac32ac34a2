//! Polls a repository, on time and on request, and records only what has changed.

use tokio::time::Instant;

use super::repository::Repository;
use super::worker::{SourceWorker, TICK};
use crate::env::retry::Backoff;
use crate::planner::sources::observation;

pub(super) async fn run(mut worker: SourceWorker) {
    let mut repository = Repository::new(&worker.context, &worker.id);
    let mut retries = Backoff::new(2 * TICK, 300 * TICK);
    let mut due = Instant::now();
    let mut polls = 0;
    let mut is_restarted = false;
    loop {
        let state = worker.state();
        let Some(source) = state.sources().get(&worker.id).cloned() else {
            worker.wait(TICK).await;
            continue;
        };
        if !source.awaits_poll && source.polls == polls && Instant::now() < due {
            drop(state);
            worker.wait(due.saturating_duration_since(Instant::now())).await;
            continue;
        }
        let polled = tokio::select! {
            biased;
            polled = worker.in_epoch(&source, repository.head(&state, &source)) => polled,
            // Only once, so that frequent webhooks can't keep a slow server from answering.
            () = next_webhook(worker.clone(), source.polls), if !is_restarted => None,
        };
        is_restarted = polled.is_none();
        let Some(polled) = polled else { continue };
        let mut pause = source.spec.every.as_duration();
        if source.spec.after.is_some() || source.spec.preview_of.is_some() {
            // It only reads the state.
            pause = TICK;
        } else if polled.is_err() {
            pause = pause.min(retries.next_delay());
        } else {
            retries.reset();
        }
        if let Some(step) = observation(&source, polled)
            && worker.step(&source, step).await.is_err()
        {
            worker.wait(TICK).await;
            continue;
        }
        (due, polls) = (Instant::now() + pause, source.polls);
    }
}

/// Waits until the source's count of webhook calls is no longer `polls`.
async fn next_webhook(mut worker: SourceWorker, polls: u64) {
    while worker.state().sources().get(&worker.id).is_some_and(|source| source.polls == polls) {
        worker.wait(TICK).await;
    }
}
