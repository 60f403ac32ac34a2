//! Saves allocations, so that the next agent on the same data directory finds its tasks.

use tokio::time::Instant;

use super::{Event, EventLoop, SAVE_RETRY_DELAY};
use crate::agent::store;

impl EventLoop {
    pub(super) fn save_if_due(&mut self) {
        if self.saving || self.save_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.save_at = None;
        let changes = self.changes();
        if changes.is_empty() {
            return;
        }
        self.saving = true;
        let events = self.events.clone();
        let offload = self.offload;
        self.jobs.spawn(async move {
            let _ = events.send(Event::Saved(store::write(offload, changes).await)).await;
        });
    }

    /// Retries failed writes: a full disk may have free space later.
    pub(super) fn on_saved(&mut self, unsaved: Vec<store::FailedWrite>) {
        self.saving = false;
        let troubled = std::mem::replace(&mut self.unwritable, !unsaved.is_empty());
        match unsaved.first() {
            Some(first) if !troubled => {
                tracing::error!(error = %first.error, "the agent's data directory can't be \
                    written; if the agent restarts meanwhile, it may not find its tasks");
            }
            None if troubled => tracing::info!("the agent's data directory can be written again"),
            _ => {}
        }
        if !unsaved.is_empty() {
            self.unsaved.extend(unsaved.into_iter().map(|one| one.id));
            self.save_at = Some(Instant::now() + SAVE_RETRY_DELAY);
        }
    }

    pub(super) async fn save_now(&mut self) {
        let changes = self.changes();
        if let Some(first) = store::write(self.offload, changes).await.first() {
            tracing::error!(error = %first.error, "the agent's data directory can't be written");
        }
    }

    fn changes(&mut self) -> Vec<store::AllocWrite> {
        let unsaved = std::mem::take(&mut self.unsaved);
        let change = |id| self.store.change(id, self.converge.allocs().get(&id));
        unsaved.into_iter().filter_map(change).collect()
    }
}
