//! Makes an outdated copy a current one again, and directs replicas to its node.

use std::sync::Arc;

use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::time::Timestamp;
use crate::model::volumes::moves::{InactiveCopy, InactiveStatus};
use crate::model::volumes::volume::VolumeId;
use crate::state::ApplyContext;
use crate::state::machine::cost;
use crate::state::volumes::{CopyId, CopyStatus, VolumeCopy, VolumeTable};

impl VolumeTable {
    /// A whole copy that a move has left on a node, with the time of that move.
    pub fn outdated_copy(
        &self,
        node: &NodeName,
        named: &VolumeId,
    ) -> Option<(&InactiveCopy, Timestamp)> {
        let copy = self.inactive_copy(node, named)?;
        match copy.status {
            InactiveStatus::Outdated { since, is_partial: false, .. } => Some((copy, since)),
            _ => None,
        }
    }
}

impl ApplyContext<'_> {
    /// Gives the outdated copy of a named volume a record again, which ends its expiry.
    pub(in crate::volumes) fn reactivate_copy(
        &mut self,
        node: &NodeName,
        named: &VolumeId,
        project: &ProjectName,
    ) {
        let table = &mut self.state.volumes;
        let Some(old) = table.inactive.remove(&(node.clone(), named.clone())) else { return };
        let (id, copy) = CopyId::parse(named, node);
        let mut record = VolumeCopy {
            status: CopyStatus::Present,
            identity: old.identity.clone(),
            stamp: old.stamp.clone(),
            seen: self.stamp.index,
            ..VolumeCopy::default()
        };
        if let InactiveStatus::Outdated { since, node, volume, current, .. } = &old.status
            && let Some(newer) = table.copy_mut(&id, &CopyId::parse(volume, node).1)
            && !newer.identity.differs_from(current)
        {
            // The move has passed the record on to the newer copy.
            record.last_write = newer.last_write.clone().filter(|last| last.at < *since);
            record.is_chosen = newer.is_chosen;
            record.is_substitute = newer.is_substitute && copy.number > 0;
            if newer.series() != newer.identity.id() {
                // The series of backups is older than the move, and no two copies continue one.
                record.backup = newer.backup.take();
                record.own_series = newer.own_series.take();
            }
        }
        table.recall_history(&id, &copy, &mut record);
        *table.add_copy(&id, project, &copy) = record;
        table.changed = self.stamp.index;
        self.number_move(&id, &copy);
        if let Some(left) = old.stamp.as_ref().and_then(|record| record.written_stamp()) {
            self.begin_branch(&id, &copy, Some(left), Some(left));
        }
    }

    /// Records that these replicas of a job have their anonymous volumes and their home on a node.
    pub(in crate::volumes) fn redirect_replicas(
        &mut self,
        id: &JobId,
        node: &NodeName,
        which: &dyn Fn(u32) -> bool,
    ) {
        let Ok(mut job) = self.require_job(id) else { return };
        self.work.add(cost::JOB);
        self.work.add_each(job.homes.len() + job.volume_nodes.len(), cost::LOOKUP);
        let indices = job.homes.keys().chain(job.volume_nodes.keys()).copied();
        for index in Vec::from_iter(indices.filter(|index| which(*index))) {
            let homes = job.homes.get_mut(&index).into_iter();
            homes.chain(job.volume_nodes.get_mut(&index)).for_each(|home| *home = node.clone());
        }
        for index in Vec::from_iter(job.data_homes.keys().copied().filter(|index| which(*index))) {
            job.move_data_home(index, node);
        }
        if matches!(job.spec().kind, JobKind::Service { .. }) {
            // Its failures on the other copy must neither delay nor prevent its start on this one.
            job.delay_reset_at = Some(self.stamp.at);
        }
        self.state.put_job(id.clone(), Arc::new(job));
    }
}
