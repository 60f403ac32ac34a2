//! Applies the leader's steps, unless they are outdated.

use std::sync::Arc;

use super::change::{conflict, push_bounded};
use super::{Source, SyncFence, SyncStep};
use crate::model::source::{
    AppliedCommit, SourceEvent, SourceId, SyncRecord, SyncState, short_commit,
};
use crate::{ApplyContext, Rejected, Reply};

impl ApplyContext<'_> {
    pub(super) fn sync_step(
        &mut self,
        id: &SourceId,
        mut source: Source,
        fence: SyncFence,
        step: &SyncStep,
    ) -> Result<Reply, Rejected> {
        let now = self.stamp.at;
        let running = source.running().map(|one| one.number).filter(|_| fence.term == source.term);
        let is_valid = match step {
            SyncStep::Observe { .. } | SyncStep::Decline(_) | SyncStep::Preview(_) => true,
            SyncStep::Record(record) if record.number == source.last_sync() + 1 => {
                (source.request.is_some() || source.is_automatic(now))
                    && !self.has_pending_push(id)
                    && [source.target(), source.synced()].contains(&Some(record.commit.id.as_str()))
            }
            SyncStep::Record(record) => running == Some(record.number),
            SyncStep::Write(number, _) => running == Some(*number),
            SyncStep::Health(commit, _) => source.synced() == Some(commit.as_str()),
        };
        if !is_valid || fence.epoch != source.epoch || fence.term < source.term {
            return Err(conflict(format!("the sync of source {id} is superseded")));
        }
        source.term = fence.term;
        match step {
            SyncStep::Preview(step) => return self.preview_step(id, source, step),
            SyncStep::Write(_, writes) => return self.write_items(id, source.current, writes),
            SyncStep::Observe { head, error } => {
                self.observe(id, &mut source, head.as_ref(), error.as_ref())
            }
            SyncStep::Decline(why) => {
                (source.request, source.declined) = (None, Some(why.clone()));
                source.supersede();
                source.abandon_rollback();
            }
            SyncStep::Record(record) => self.record_sync(id, &mut source, record),
            SyncStep::Health(_, is_healthy) => {
                if let Some(last) = source.applied.last_mut() {
                    last.healthy_since = last.healthy_since.or(Some(now)).filter(|_| *is_healthy);
                    if *is_healthy && !std::mem::replace(&mut last.was_healthy, true) {
                        let (commit, detail) = (last.commit.clone(), "all jobs are healthy");
                        self.report_result(id, &mut source, SourceEvent::Healthy, commit, detail);
                    }
                }
            }
        }
        self.state.sources.all.insert(id.clone(), Arc::new(source));
        Ok(Reply::Done)
    }

    fn observe(
        &mut self,
        id: &SourceId,
        source: &mut Source,
        head: Option<&String>,
        error: Option<&String>,
    ) {
        if let Some(error) = error.filter(|_| source.error.as_ref() != error) {
            self.emit_source(id, SourceEvent::Unreachable, error);
        }
        (source.error, source.awaits_poll) = (error.cloned(), false);
        if let Some(head) = head.filter(|_| source.head.as_ref() != head) {
            (source.head, source.hold, source.failure) = (Some(head.clone()), None, None);
            source.next_epoch(self.stamp.index);
            self.emit_source(id, SourceEvent::Commit, short_commit(head));
        }
    }

    fn record_sync(&mut self, id: &SourceId, source: &mut Source, record: &SyncRecord) {
        let record = Arc::new(SyncRecord { at: self.stamp.at, ..record.clone() });
        let (commit, has_failed) = (record.commit.clone(), record.state == SyncState::Failed);
        source.history.retain(|known| known.number != record.number);
        source.supersede();
        push_bounded(&mut source.history, record.clone());
        if source.target() == Some(commit.id.as_str()) {
            source.failure = has_failed.then(|| record.clone());
            if has_failed {
                source.abandon_rollback();
            }
        }
        if !has_failed && source.synced() != Some(commit.id.as_str()) {
            source.leave_commit(self.stamp.at);
            source.current = Some(commit.clone());
        }
        let (event, detail) = match record.state {
            SyncState::Running | SyncState::Superseded => return,
            SyncState::Failed => {
                let first = record.problems.first().map(ToString::to_string);
                (SourceEvent::Failed, first.unwrap_or_default())
            }
            SyncState::Blocked => {
                (SourceEvent::Blocked, "more than a third would be pruned".to_owned())
            }
            SyncState::Applied => match record.changes.as_slice() {
                [only] => (SourceEvent::Applied, only.clone()),
                _ => (SourceEvent::Applied, format!("{} changes", record.changed)),
            },
        };
        source.request = None;
        if !has_failed {
            source.blocked = record.state == SyncState::Blocked;
            if !std::mem::replace(&mut source.complete, true) {
                if source.applied.iter().all(|known| known.commit.id != commit.id) {
                    self.queue_push(id, source, &commit);
                }
                source.applied.retain(|known| known.commit.id != commit.id);
                let applied = AppliedCommit { commit: commit.clone(), ..AppliedCommit::default() };
                push_bounded(&mut source.applied, applied);
            }
        }
        self.report_result(id, source, event, commit, &detail);
    }
}
