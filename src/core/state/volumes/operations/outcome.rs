//! What an operation changes in the records of its volumes.

use std::sync::Arc;

use super::record::{
    OperationKind, OperationOrder, OperationSource, OperationVolume, OperationVolumeStatus,
};
use crate::machine::cost;
use crate::model::backups::{CopyBackup, MountName, is_mount_name};
use crate::model::name::{AllocId, NodeName};
use crate::model::volumes::data::{DataHome, DataMount};
use crate::model::volumes::moves::{InactiveCopy, InactiveStatus};
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::{VolumeEvent, VolumeId, VolumeIdentity};
use crate::state::ApplyContext;
use crate::state::volumes::table::RecordOrigin;
use crate::state::volumes::{CopyId, CopyOriginKind, CopyStatus, FoundVolume};

impl OperationVolume {
    /// The backup whose series it continues; none if it was restored under another name.
    fn backup(&self) -> Option<CopyBackup> {
        let Some(OperationSource::Snapshot(from)) = &self.source else { return None };
        let saved = VolumeId::of_copy(&from.item.name, self.volume.is_process).0;
        (saved == self.id()).then(|| CopyBackup {
            backup: from.backup.clone(),
            series: from.item.series.clone(),
            at: from.at,
            is_restored: true,
        })
    }
}

impl ApplyContext<'_> {
    /// Records a volume that only a backup has as missing, so that its jobs also wait if its
    /// recovery fails.
    pub(super) fn record_unrecovered(&mut self, order: &OperationOrder, part: &OperationVolume) {
        let (id, copy) = CopyId::parse(&part.volume, &order.node);
        let known = self.state.volumes.add_copy(&id, &order.project, &copy);
        known.status = CopyStatus::Missing;
        known.is_unrecovered = true;
        known.backup = part.backup().map(Into::into);
    }

    /// Records the volumes of an operation that has written or removed all of them.
    pub(super) fn record_results(&mut self, order: &OperationOrder) {
        let node = &order.node;
        for part in &order.volumes {
            let found = part.result().and_then(|result| result.found.as_ref());
            match (found, &part.anonymous) {
                (None, _) => self.record_removed(node, part),
                _ if is_mount_name(&part.volume.name) => self.record_restored_mount(order, part),
                (Some(found), None) => self.record_written(order, part, found),
                (Some(_), Some(own)) if order.kind == OperationKind::Recovery => {
                    self.state.volumes.inactive.remove(&(node.clone(), part.volume.clone()));
                    self.redirect_replicas(&own.job, node, &|index| index == own.index);
                }
                // An anonymous volume has no record.
                (Some(_), Some(_)) => {}
            }
        }
        self.renew_volume_grants(node);
        self.prune_dropped_volumes();
    }

    /// Accepts what a host path has now, and binds to its node the replicas that have lost their own.
    fn record_restored_mount(&mut self, order: &OperationOrder, part: &OperationVolume) {
        let Some(OperationSource::Snapshot(from)) = &part.source else { return };
        let Some(name @ MountName::HostPath(_)) = MountName::parse(&from.item.name) else { return };
        let is_same = |path: &&str| MountName::parse(path).as_ref() == Some(&name);
        let recorded =
            self.state.stamped_mounts_on(&order.node).map(|(path, _)| path).filter(is_same);
        for path in Vec::from_iter(recorded.map(str::to_owned)) {
            self.forget_mount(&order.node, &path);
        }
        let jobs = self.state.jobs_of(&order.project).map(|(id, job)| (id.clone(), job.clone()));
        for (id, mut job) in Vec::from_iter(jobs) {
            let mounts = job.spec().all_tasks().flat_map(|task| {
                let own = task.host_data_paths().filter(is_same);
                own.map(|path| (task.name.clone(), DataMount::HostPath(path.to_owned())))
            });
            let home = DataHome { node: order.node.clone(), mounts: mounts.collect() };
            let count = if home.mounts.is_empty() { 0 } else { job.replicas().max(1) };
            self.work.add_each(1 + count as usize, cost::LOOKUP);
            let is_own = |index: &u32| count == 1 || name.series(&id, *index) == from.item.series;
            if let Some(index) = (0..count).find(is_own)
                && !job.purged
                && !job.data_homes.contains_key(&index)
            {
                Arc::make_mut(&mut job).data_homes.insert(index, home);
                self.work.add(cost::JOB);
                self.state.put_job(id, job);
            }
        }
    }

    fn record_written(
        &mut self,
        order: &OperationOrder,
        part: &OperationVolume,
        found: &FoundVolume,
    ) {
        let node = &order.node;
        let (id, copy) = CopyId::parse(&part.volume, node);
        if part.is_in_place(node) {
            self.reactivate_copy(node, &part.volume, &order.project);
            self.replace_mark(&id, &copy, found.mark);
            if let Some(lost) = &part.replaces {
                self.replace_copy(&id, lost, &copy);
            }
            self.emit_volume(&id, &copy, VolumeEvent::Chosen);
        } else {
            self.record_restore(node, found, part.backup().as_ref(), part.replaces.as_ref());
            let known = self.state.volumes.copy_mut(&id, &copy);
            if let Some(origin) = known.and_then(|known| known.origin.as_mut()) {
                origin.unread = part.result().map_or(0, |result| result.unread_count);
            }
            // Its branch continues the snapshot, and not the writes that it has replaced.
            if let Some(OperationSource::Snapshot(from)) = &part.source
                && let Some(parent) = from.item.stamp.as_deref()
            {
                let written = found.stamp.as_ref().and_then(FoundStamp::stamp);
                self.begin_branch(&id, &copy, Some(parent), written);
            }
        }
        if order.kind != OperationKind::Recovery {
            return;
        }
        let from = part.source_copy().map(|(from, _)| from).filter(|from| *from != node);
        let origin =
            from.and_then(|from| self.origin_now(CopyOriginKind::Moved { from: from.clone() }));
        let has_lost_writes = self.state.volumes.writes_lost_at.is_some();
        let Some(volume) = self.state.volumes.get_mut(&id) else { return };
        // The operator has decided, also if the record is from another cluster's snapshot.
        volume.origin = RecordOrigin::Placement;
        // What had the first name at the start may have been removed since.
        let is_substitute =
            copy.number > 0 && volume.on(node).next().is_some_and(|(first, _)| *first == copy);
        let Some(known) = volume.copies.get_mut(&copy) else { return };
        known.is_confirmed = has_lost_writes;
        known.settle_return();
        known.settle_handover();
        known.is_substitute |= is_substitute;
        if origin.is_some() {
            known.origin = origin;
        }
    }

    fn record_removed(&mut self, node: &NodeName, part: &OperationVolume) {
        let (id, copy) = CopyId::parse(&part.volume, node);
        let is_inactive = self.state.volumes.inactive_copy(node, &part.volume).is_some();
        if let Some(own) = &part.anonymous
            && !is_inactive
        {
            self.forget_anonymous_data(own, node);
            self.record_anonymous_removal_on(own, node);
        } else if self.state.is_unrecovered(node, &part.volume)
            || (self.state.lost_copies(&id).contains(&copy)
                && self.state.job_needing(node, part).is_some())
        {
            // That job would start without its data, which only a reset allows.
            if let Some(known) = self.state.volumes.copy_mut(&id, &copy) {
                known.status = CopyStatus::Missing;
            }
        } else {
            self.remove_copy(&id, &copy);
        }
    }

    /// Keeps replicas from the volumes that an operation may have changed before it failed.
    pub(super) fn doubt_results(&mut self, order: &OperationOrder) {
        // A removed node may return. Only an identity then distinguishes a new volume from one that
        // another host has under these names.
        let has_node = self.state.node(&order.node).is_some();
        let has_identity = |part: &OperationVolume| {
            let found = part.result().and_then(|result| result.found.as_ref());
            found.is_some_and(|found| found.identity.is_assigned())
        };
        for part in
            order.volumes.iter().filter(|part| has_node || part.exists || has_identity(part))
        {
            if part.status != OperationVolumeStatus::Waiting
                && !part.is_in_place(&order.node)
                && !is_mount_name(&part.volume.name)
            {
                self.doubt_result(order, part);
            }
        }
    }

    fn doubt_result(&mut self, order: &OperationOrder, part: &OperationVolume) {
        let key = (order.node.clone(), part.volume.clone());
        if let Some(old) = self.state.volumes.inactive.get_mut(&key) {
            if let InactiveStatus::Outdated { is_partial, .. } = &mut old.status {
                *is_partial = true;
            }
            return;
        }
        let is_recorded = self.state.recorded_copy(&order.node, &part.volume).is_some();
        let found = part.result().and_then(|result| result.found.as_ref());
        let identity = found.map(|found| found.identity.clone()).unwrap_or_default();
        // The disk of a recorded copy may return, and only an identity distinguishes the two.
        let may_return = is_recorded && !self.state.is_unrecovered(&order.node, &part.volume);
        if !part.exists && (!may_return || identity.is_assigned()) {
            let last = AllocId(self.state.next_alloc);
            let replica = part.anonymous.as_ref().map(|own| ((own.job.clone(), own.index), last));
            let copy =
                InactiveCopy { identity, status: InactiveStatus::Discarded, replica, stamp: None };
            self.state.volumes.inactive.insert(key, copy);
        }
        let (id, copy) = CopyId::parse(&part.volume, &order.node);
        let has_driver = self.state.volumes.get(&id).is_some_and(|volume| volume.has_driver);
        if part.anonymous.is_some() || has_driver || !(part.exists || is_recorded) {
            return;
        }
        let known = self.state.volumes.add_copy(&id, &order.project, &copy);
        known.size = None;
        if part.exists {
            // A restore keeps the identity, by which a listing would accept the copy again.
            known.own_series = known.series().map(str::to_owned);
            known.identity = VolumeIdentity::default();
            known.mark = None;
            known.stamp = None;
            known.status = CopyStatus::Replaced;
        } else {
            known.status = CopyStatus::Missing;
        }
        self.emit_volume(&id, &copy, VolumeEvent::Missing);
    }
}
