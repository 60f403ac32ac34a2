//! The records of the stamps on copies (`model/volumes/stamp`).
//!
//! A copy that is behind its record counts as replaced. One without a stamp is judged by its identity
//! and its `marks` alone, and gets a stamp if those accept it.

pub(super) mod marks;

use xxhash_rust::xxh3::xxh3_64;

use super::change::FoundVolume;
use super::table::{CopyId, CopyStatus, VolumeCopy};
use crate::model::name::NodeName;
use crate::model::time::Timestamp;
use crate::model::volumes::stamp::{DataStamp, StampOrder, StampRecord};
use crate::model::volumes::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::{ApplyContext, State};

impl VolumeCopy {
    /// The times of its stamp and of the record, if it is behind that.
    pub fn stamp_gap(&self) -> Option<(Timestamp, Timestamp)> {
        self.stamp.as_ref()?.gap()
    }

    /// When it got the last stamp that is recorded.
    pub fn stamped_at(&self) -> Option<Timestamp> {
        Some(self.stamp.as_ref()?.expected()?.at)
    }

    /// The stamp with which its agent compares it before a start.
    pub(super) fn expected_stamp(&self) -> Option<Box<DataStamp>> {
        if self.is_disposable {
            return None;
        }
        self.stamp.as_ref()?.expected().cloned().map(Box::new)
    }

    /// Follows what a listing has read, before the copy's status is decided.
    pub(super) fn record_stamp(&mut self, listed: &FoundVolume) {
        let Some(record) = self.stamp.as_deref_mut() else { return };
        if self.is_disposable {
            self.stamp = None;
        } else if self.identity.differs_from(&listed.identity) {
            // Another volume in its place says nothing of this one, and one reset has to accept it.
            if let StampRecord::Behind { stamp, .. } = record {
                *record = StampRecord::Written(stamp.clone());
            }
        } else if let Some(reading) = &listed.stamp
            && reading.branch == record.stamp().branch
            && let Some(found) = &reading.found
        {
            *record = record.after(found);
        }
    }
}

impl State {
    /// What the next listing of a node does with the stamps of its copies.
    pub fn stamp_orders(&self, node: &NodeName, now: Timestamp) -> Vec<StampOrder> {
        let copies = self
            .volumes
            .on(node)
            .flat_map(|(id, volume)| volume.on(node).map(move |(copy, known)| (id, copy, known)));
        let each = copies.filter_map(|(id, copy, known)| {
            let record = known.stamp.as_deref()?;
            if known.identity.0.is_empty()
                || self.volumes.is_being_changed(node, &id.copy(copy.number))
            {
                return None;
            }
            let is_written = self.allocs_on(node).any(|alloc| {
                alloc.grant_of(id).is_some_and(|it| it.writes && it.number == copy.number)
                    && alloc.began_at.is_some()
                    && (!alloc.ended() || alloc.changed_at >= record.stamp().at)
            });
            Some(StampOrder {
                id: id.clone(),
                number: copy.number,
                branch: record.stamp().branch,
                action: record.action(is_written, now),
                identity: known.identity.clone(),
                mark: self.expected_mark(node, known),
            })
        });
        each.collect()
    }
}

impl ApplyContext<'_> {
    /// Lets a copy get the first stamp of a new branch: its files are new, or an operator has
    /// accepted them.
    pub(in crate::volumes) fn begin_branch(&mut self, id: &VolumeId, copy: &CopyId) {
        if !self.state.has(Rule::DataStamps) {
            return;
        }
        let now = self.stamp.at;
        // Reverted servers use an index again, but at another time.
        let branch = xxh3_64(&[self.stamp.index.to_le_bytes(), now.0.to_le_bytes()].concat());
        let Some(known) = self.state.volumes.copy_mut(id, copy) else { return };
        known.stamp = Some(Box::new(match &known.stamp {
            Some(record) => record.restarted(branch, now),
            None => StampRecord::Due(DataStamp::begin(None, branch, now)),
        }));
    }

    /// Begins a branch for a listed copy that has no stamp, and is the right one by its other checks.
    pub(super) fn stamp_unstamped(&mut self, id: &CopyId, listed: &FoundVolume) {
        let known = self.state.volumes.get(&listed.id).and_then(|volume| volume.copies.get(id));
        let Some(known) = known.filter(|it| it.status == CopyStatus::Present && !it.is_disposable)
        else {
            return;
        };
        let has_none = match known.stamp.as_deref() {
            None => true,
            Some(StampRecord::Written(stamp)) => listed
                .stamp
                .as_ref()
                .is_some_and(|it| it.branch == stamp.branch && it.found.is_none()),
            Some(StampRecord::Due(_) | StampRecord::Behind { .. }) => false,
        };
        if has_none {
            self.begin_branch(&listed.id, id);
        }
    }

    /// Gives a copy a number for a move, or for its return after one, that is above all earlier ones.
    pub(in crate::volumes) fn number_move(&mut self, id: &VolumeId, copy: &CopyId) {
        if self.state.has(Rule::DataStamps)
            && let Some(known) = self.state.volumes.copy_mut(id, copy)
        {
            known.last_move = Some(self.stamp.index.max(known.last_move.unwrap_or_default() + 1));
        }
    }
}
