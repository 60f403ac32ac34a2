//! Chooses the blobs that a server removes, and verifies the others once a day.
//!
//! A blob goes as soon as its row does. But a row can also be missing because an older snapshot, or
//! the wrong one, was restored. So the blobs without a row are held for a while after a restore,
//! and after a start, when the server can't know whether there was one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::store::{BlobId, LocalFileStore};
use super::transfer::CopySource;
use crate::consensus::Consensus;
use crate::state::{Event, ProjectEvent, State};

const HOLD: Duration = Duration::from_secs(12 * 3600);
const VERIFY_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// After this time, a round verifies no further blob.
const VERIFY_TIME_PER_ROUND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct BlobSweep {
    /// The last event of the state of the previous round.
    last_event: Option<u64>,
    held_until: BTreeMap<BlobId, Instant>,
    unverified: Vec<BlobId>,
    next_verification: Option<Instant>,
}

impl BlobSweep {
    /// The store had no files up to this state.
    pub(super) fn start_empty(&mut self, state: &State) {
        self.last_event = Some(state.last_event());
    }

    /// The blobs to remove. `state` is current, and was read after they were listed.
    pub(super) fn unneeded(&mut self, listed: &BTreeSet<BlobId>, state: &State) -> Vec<BlobId> {
        let after = self.last_event.replace(state.last_event());
        let has_no_row = |id: &&BlobId| id.row(state).is_none();
        let mut unneeded: BTreeSet<_> = listed.iter().filter(has_no_row).collect();
        let now = Instant::now();
        self.held_until.retain(|id, until| *until > now && unneeded.contains(id));
        if !unneeded.is_empty() && may_have_been_restored(state, after) {
            for id in &unneeded {
                self.held_until.entry((*id).clone()).or_insert(now + HOLD);
            }
        }
        unneeded.retain(|id| !self.held_until.contains_key(*id));
        unneeded.into_iter().cloned().collect()
    }

    /// Begins to verify these blobs, if that is due.
    pub(super) fn plan_verification(&mut self, stored: &[BlobId]) {
        let now = Instant::now();
        let is_due = self.next_verification.is_none_or(|due| due <= now);
        if is_due && self.unverified.is_empty() && !stored.is_empty() {
            self.unverified = stored.to_vec();
            self.next_verification = Some(now + VERIFY_INTERVAL);
        }
    }

    /// Reads some blobs, which marks those that are corrupt.
    pub(super) async fn verify_some(&mut self, store: &Arc<LocalFileStore>) {
        let began = Instant::now();
        while began.elapsed() < VERIFY_TIME_PER_ROUND
            && let Some(id) = self.unverified.pop()
        {
            if let Ok(source) = CopySource::open(store, &id.file()).await {
                source.check().await;
            }
        }
    }
}

/// Returns after the next restore since this event. A round then holds the blobs that the restore
/// has left without a row, before a removal adds others.
pub(super) async fn wait_for_restore(consensus: &Consensus, mut after: u64) {
    let mut views = consensus.views();
    let restored = views.wait_for(|view| {
        let before = std::mem::replace(&mut after, view.state.last_event());
        before != after && may_have_been_restored(&view.state, Some(before))
    });
    let is_closed = restored.await.is_err();
    if is_closed {
        std::future::pending::<()>().await;
    }
}

fn may_have_been_restored(state: &State, after: Option<u64>) -> bool {
    let Some(events) = after.and_then(|index| state.events_after(index).ok()) else { return true };
    events.iter().any(|record| {
        matches!(
            record.event,
            Event::Restored | Event::ProjectChanged { change: ProjectEvent::Restored, .. }
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::store::tests::{blob_id, put, store_in};
    use super::*;
    use crate::model::time::Timestamp;
    use crate::state::{Command, ImageChange, RestoreOptions};
    use crate::tests::apply;

    fn reserve(state: &mut State, id: &BlobId) {
        let BlobId { project, digest } = id.clone();
        apply(state, Command::ChangeImages(ImageChange::Reserve { project, digest, bytes: 1 }));
    }

    #[tokio::test]
    async fn a_blob_goes_with_its_row_but_is_held_after_a_start() {
        let old = blob_id("default", b"old");
        let new = blob_id("default", b"new");
        let listed = BTreeSet::from([old.clone(), new.clone()]);
        let mut state = State::newest();
        reserve(&mut state, &new);
        let mut sweep = BlobSweep::default();
        assert!(sweep.unneeded(&listed, &state).is_empty());
        let BlobId { project, digest } = new.clone();
        apply(&mut state, Command::ChangeImages(ImageChange::Release { project, digest }));
        assert_eq!(sweep.unneeded(&listed, &state), [new]);
        sweep.held_until.insert(old.clone(), Instant::now());
        assert!(sweep.unneeded(&listed, &state).contains(&old));
    }

    #[tokio::test]
    async fn a_blob_whose_row_a_restore_has_removed_is_held() {
        let id = blob_id("default", b"a");
        let listed = BTreeSet::from([id.clone()]);
        let saved = State::newest();
        let mut sweep = BlobSweep::default();
        sweep.start_empty(&saved);
        let restored = saved.after_restore(&saved, &RestoreOptions::default(), Timestamp(9));
        let restored = restored.unwrap();
        assert!(sweep.unneeded(&listed, &restored).is_empty());
        assert!(sweep.unneeded(&listed, &restored).is_empty());
    }

    #[tokio::test]
    async fn a_corrupt_blob_is_noticed_without_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(store_in(dir.path()));
        let id = blob_id("shop", b"a");
        put(&store, &id.file(), b"abc", 0);
        std::fs::write(store.path(&id.file(), ""), "abd").unwrap();
        assert!(!store.status(&id.file()).damaged);
        let mut sweep = BlobSweep::default();
        sweep.plan_verification(std::slice::from_ref(&id));
        while !sweep.unverified.is_empty() {
            sweep.verify_some(&store).await;
        }
        assert!(store.status(&id.file()).damaged);
    }
}
