//! The records of the stamps on copies (`model/volumes/stamp`).
//!
//! A copy that is behind its record, or lacks its stamp, counts as replaced. Until its first stamp,
//! it is judged by the marks of 0.5.0 (`import`). `ends` has the rises that are yet to be recorded.

mod ends;
pub(super) mod import;

use xxhash_rust::xxh3::xxh3_64;

use super::change::FoundVolume;
use super::table::{CopyId, CopyStatus, VolumeCopy};
use crate::model::jobs::allocation::{Allocation, Grant};
use crate::model::name::NodeName;
use crate::model::time::Timestamp;
use crate::model::volumes::stamp::{
    DataStamp, FoundStamp, StampAction, StampOrder, StampRecord, is_whole,
};
use crate::model::volumes::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::{ApplyContext, State};

impl VolumeCopy {
    /// What its node has listed in place of its data.
    pub fn stamp_mismatch(&self) -> Option<&FoundStamp> {
        self.stamp.as_ref()?.mismatch()
    }

    /// The times of its stamp and of the record, if it is behind that.
    pub fn stamp_gap(&self) -> Option<(Timestamp, Timestamp)> {
        Some((self.stamp_mismatch()?.stamp()?.at, self.stamp.as_ref()?.stamp().at))
    }

    /// When it got the last stamp that is recorded.
    pub fn stamped_at(&self) -> Option<Timestamp> {
        Some(self.stamp.as_ref()?.written_stamp()?.at)
    }

    /// The record with which its agent compares it before a start or a move.
    pub fn stamp_record(&self) -> Option<&StampRecord> {
        if self.is_disposable { None } else { self.stamp.as_deref() }
    }

    /// Whether what its node has just found lacks its writes. The record may be minutes older.
    pub fn is_lacking_in(&self, found: Option<&FoundStamp>) -> bool {
        self.has_data() && found.is_some_and(|found| !is_whole(self.stamp.as_deref(), found))
    }

    fn has_data(&self) -> bool {
        self.status != CopyStatus::New && !self.is_disposable
    }

    /// Follows what a listing has read, before the copy's status is decided. A copy that has no
    /// record gets the `first`.
    pub(super) fn record_stamp(&mut self, listed: &FoundVolume, first: Option<StampRecord>) {
        if !self.has_data() {
            self.stamp = None;
            return;
        }
        self.stamp = self.stamp.take().or(first.map(Box::new));
        let Some(record) = self.stamp.as_deref_mut() else { return };
        if self.identity.differs_from(&listed.identity) {
            // One reset has to accept the other volume.
            record.forget_mismatch();
        } else if let Some(found) = &listed.stamp {
            record.observe(found);
            if record.written_stamp().is_some() {
                self.mark = None;
            }
        }
    }
}

impl State {
    /// The grant of an allocation with the newest marks and stamps, since its tasks start before a listing.
    pub(crate) fn marked_grant(&self, alloc: &Allocation) -> Grant {
        let mut grant = alloc.grant.clone();
        if !grant.volumes.is_empty() {
            let mut volumes = grant.volumes.to_vec();
            for one in &mut volumes {
                let id = CopyId { node: alloc.node.clone(), number: one.number };
                let copy = self.volumes.get(&one.id).and_then(|volume| volume.copies.get(&id));
                one.mark = copy.and_then(|copy| self.expected_mark(&alloc.node, copy));
                one.stamp = copy.and_then(VolumeCopy::stamp_record).cloned().map(Box::new);
                if one.expected.is_some() && self.has(Rule::DataStamps) {
                    one.last_move = copy.map(|copy| copy.last_move.unwrap_or_default());
                }
            }
            grant.volumes = volumes.into();
        }
        grant
    }

    /// What the next listing of a node does with the stamps of its copies.
    pub fn stamp_orders(&self, node: &NodeName, now: Timestamp) -> Vec<StampOrder> {
        let copies = self
            .volumes
            .on(node)
            .flat_map(|(id, volume)| volume.on(node).map(move |(copy, known)| (id, copy, known)));
        let each = copies.filter_map(|(id, copy, known)| {
            if !self.has(Rule::DataStamps)
                || !known.has_data()
                || self.volumes.is_being_changed(node, &id.copy(copy.number))
            {
                return None;
            }
            // Without an identity, nothing shows that the volume is the one of the record.
            let record = if known.identity.0.is_empty() { None } else { known.stamp_record() };
            let action = record.map_or(StampAction::Read, |record| {
                let is_written = self.allocs_on(node).any(|alloc| {
                    alloc.grant_of(id).is_some_and(|it| it.writes && it.number == copy.number)
                        && alloc.began_at.is_some()
                        && (!alloc.ended() || alloc.changed_at >= record.stamp().at)
                });
                StampAction::Follow { record: record.clone(), rise: is_written.then_some(now) }
            });
            Some(StampOrder {
                id: id.clone(),
                number: copy.number,
                action,
                identity: known.identity.clone(),
                mark: self.expected_mark(node, known),
            })
        });
        // Servers that have gone back in time may not know that an outdated copy was used again.
        let left = self.volumes.inactive_on(node).filter(|(_, known)| known.stamp.is_some());
        let left = left.map(|(named, known)| {
            let (id, number) = VolumeId::of_copy(&named.name, named.is_process);
            let identity = known.identity.clone();
            StampOrder { id, number, action: StampAction::Read, identity, mark: None }
        });
        each.chain(left).collect()
    }
}

impl ApplyContext<'_> {
    /// Reverted servers use an index again, but at another time.
    fn new_branch(&self) -> Option<u64> {
        let bytes = [self.stamp.index.to_le_bytes(), self.stamp.at.0.to_le_bytes()].concat();
        self.state.has(Rule::DataStamps).then(|| xxh3_64(&bytes))
    }

    /// The record for a listed copy that has none.
    pub(super) fn first_stamp(&self) -> Option<StampRecord> {
        Some(StampRecord::first(self.new_branch()?, self.stamp.at))
    }

    /// Begins a branch for the files of a copy, which continue `parent`: they are new, or an operator
    /// has accepted them. Its stamp only takes the place of the one that was `found` on them.
    pub(in crate::volumes) fn begin_branch(
        &mut self,
        id: &VolumeId,
        copy: &CopyId,
        parent: Option<&DataStamp>,
        found: Option<&DataStamp>,
    ) {
        let now = self.stamp.at;
        if let Some(branch) = self.new_branch()
            && let Some(known) = self.state.volumes.copy_mut(id, copy)
        {
            known.stamp = Some(StampRecord::branched(parent, found, branch, now).into());
        }
    }

    /// Follows a reset of a copy that lacks writes, with the files that are there.
    pub(super) fn accept_files(&mut self, id: &VolumeId, copy: &CopyId) {
        let index = self.stamp.index;
        let Some(known) = self.state.volumes.copy_mut(id, copy) else { return };
        let mismatch = known.stamp_mismatch().cloned();
        let found = mismatch.as_ref().and_then(FoundStamp::stamp);
        if mismatch.is_some() && found.is_none() {
            // The files may be any, so their snapshots must not displace those of the former data.
            known.backup = None;
            known.own_series =
                Some(format!("{}-{index:x}", known.identity.id().unwrap_or("reset")));
        }
        known.mark = None;
        known.status = CopyStatus::Present;
        let parent = found.or(known.recorded_stamp()).cloned();
        self.begin_branch(id, copy, parent.as_ref(), found);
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
