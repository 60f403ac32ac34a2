//! Polls a repository, on time and on request, and records only what has changed.

use tokio::time::Instant;

use super::controller::{SourceWorker, TICK};
use super::repository::Repository;
use crate::env::retry::Backoff;
use crate::planner::sources::observation;

pub(super) async fn run(mut worker: SourceWorker) {
    let mut repository = Repository::new(&worker.context, &worker.id);
    let mut retries = Backoff::new(2 * TICK, 300 * TICK);
    let (mut due, mut polls) = (Instant::now(), 0);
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
        let Some(polled) = worker.in_epoch(&source, repository.head(&state, &source)).await else {
            continue;
        };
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
