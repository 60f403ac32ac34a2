//! A version that takes a service from its volume to another one, which lacks its later writes.
//!
//! That needs the consent of `orch volume use`, of a reset or of a restore. A consent lasts until a
//! job leaves that volume again.

use std::path::Path;

use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use crate::model::volumes::volume::VolumeId;
use crate::model::volumes::writers::WriteMount;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::volumes::table::CopyId;
use crate::state::{ApplyContext, State};

/// Both sides of such a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("job {job} would leave {left_copy} for {older_copy}, which lacks its later writes")]
pub struct OlderVolume {
    pub job: JobId,
    /// The name of the volume with the later writes.
    pub left: String,
    left_copy: String,
    older_copy: String,
    /// The command that agrees.
    command: String,
}

impl OlderVolume {
    /// The sentence of a refusal, with its remedy.
    pub fn refusal(&self) -> String {
        format!("{self}; to continue with that data, first: {}", self.command)
    }
}

impl State {
    /// The copy of a volume that was last mounted for writing, with that time if it is known.
    fn last_written(&self, id: &VolumeId) -> Option<(Option<Timestamp>, &CopyId)> {
        let volume = self.volumes.get(id)?;
        let copies = volume.kept_copies().filter(|(copy, _)| !self.is_gone(volume, copy));
        copies.map(|(copy, known)| (known.last_write.as_ref().map(|last| last.at), copy)).max()
    }

    fn mounts_for_writing<'s>(&self, spec: &'s JobSpec) -> Vec<WriteMount<'s>> {
        spec.write_mounts(self.isolated_as(&spec.id()).map(|_| &spec.project))
    }

    /// The mounts through which the current version of a service writes to a volume that `spec`
    /// does not mount.
    fn left_mounts(&self, spec: &JobSpec) -> Vec<WriteMount<'_>> {
        let stored = self.job(&spec.id()).filter(|job| !job.purged).map(|job| job.spec());
        let Some(stored) = stored.filter(|it| matches!(it.kind, JobKind::Service { .. })) else {
            return Vec::new();
        };
        let mut left = self.mounts_for_writing(stored);
        left.retain(|old| self.mounts_of(spec, &old.directory.volume).is_empty());
        left
    }

    /// The older volume that a service would get in place of its own with this as its next version.
    pub fn older_volume(&self, spec: &JobSpec) -> Option<OlderVolume> {
        if !self.has(Rule::OlderVolumes) {
            return None;
        }
        let left = self.left_mounts(spec);
        if left.is_empty() {
            return None;
        }
        let stored = self.job(&spec.id())?.spec();
        let mut added = self.mounts_for_writing(spec);
        added.retain(|new| self.mounts_of(stored, &new.directory.volume).is_empty());
        let mut pairs = left.iter().flat_map(|old| added.iter().map(move |new| (old, new)));
        pairs.find_map(|(old, new)| {
            let [one, other] = [old.target, new.target].map(Path::new);
            (one.starts_with(other) || other.starts_with(one)).then_some(())?;
            self.compare_volumes(spec.id(), &old.directory.volume, &new.directory.volume)
        })
    }

    fn compare_volumes(&self, job: JobId, old: &VolumeId, new: &VolumeId) -> Option<OlderVolume> {
        let (old_time, old_copy) = self.last_written(old)?;
        let (new_time, new_copy) = self.last_written(new)?;
        let (old_record, new_record) = self.volumes.get(old).zip(self.volumes.get(new))?;
        let has_written = old_record.users.get(&job).is_some_and(|user| user.writes);
        // The time is that of a start, so a service that runs on it may have written just now.
        let is_in_use = self.writing_services(new).iter().any(|other| **other != job);
        let is_agreed = new_record.kept_copies().any(|(_, copy)| copy.is_agreed);
        if !has_written || old_time <= new_time || is_in_use || is_agreed {
            return None;
        }
        let project = &job.project;
        Some(OlderVolume {
            left: old.name.clone(),
            left_copy: format!("volume {} {}", old.name, old_record.describe(old_copy, project)),
            older_copy: format!("volume {} {}", new.name, new_record.describe(new_copy, project)),
            command: self.use_command(&new.copy(new_copy.number), new_copy.node.as_str()),
            job,
        })
    }
}

impl ApplyContext<'_> {
    /// Records an operator's consent that jobs continue with a copy.
    pub(in crate::volumes) fn record_consent(&mut self, id: &VolumeId, copy: &CopyId) {
        if self.state.has(Rule::OlderVolumes)
            && let Some(known) = self.state.volumes.copy_mut(id, copy)
        {
            known.is_agreed = true;
        }
    }

    /// Ends the consents to the volumes that the next version of a service leaves.
    pub(crate) fn end_consents(&mut self, spec: &JobSpec) {
        if !self.state.has(Rule::OlderVolumes) {
            return;
        }
        let left = self.state.left_mounts(spec).into_iter().map(|mount| mount.directory.volume);
        for id in Vec::from_iter(left) {
            let Some(volume) = self.state.volumes.get_mut(&id) else { continue };
            self.work.add_each(volume.copies.len(), cost::LOOKUP);
            volume.copies.values_mut().for_each(|copy| copy.is_agreed = false);
        }
    }
}
