//! The services that wrote to a copy side by side before agents allowed only one on a database.
//!
//! An agent pairs those that it finds at its upgrade, but has no record of stopped ones. So the state
//! records the pairs when its format is raised to 5, and each later grant has them.

use std::collections::BTreeSet;

use crate::model::images::image::repository;
use crate::model::jobs::allocation::ReportKind;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::volume::VolumeId;
use crate::model::volumes::writers::WriteMount;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};
use crate::volumes::CopyId;

/// A service that has outlasted another by more than this may be its successor.
const STOP_INTERVAL: Millis = Millis::from_secs(3600);
/// With more writers of a volume, none is recorded, since their pairs grow by the square. Internal.
const WRITERS_MAX: usize = 16;

/// A service that has written to a volume with its current version.
struct EarlierWriter<'s> {
    id: &'s JobId,
    copies: BTreeSet<&'s CopyId>,
    mounts: Vec<WriteMount<'s>>,
    start: Timestamp,
    /// When it was stopped, or the present time.
    end: Timestamp,
}

impl EarlierWriter<'_> {
    fn has_shared_with(&self, other: &EarlierWriter<'_>) -> bool {
        let end = self.end.min(other.end);
        self.start.max(other.start) <= end
            && self.end.max(other.end) <= end + STOP_INTERVAL
            && !self.copies.is_disjoint(&other.copies)
            && !may_both_serve(&self.mounts, &other.mounts)
    }
}

fn may_both_serve(own: &[WriteMount<'_>], others: &[WriteMount<'_>]) -> bool {
    own.iter().any(|one| others.iter().any(|other| may_be_same_server(one, other)))
}

/// A server with its data at the same path may only have got other options, or another image.
fn may_be_same_server(one: &WriteMount<'_>, other: &WriteMount<'_>) -> bool {
    let images = one.task.image().zip(other.task.image());
    let is_same_image =
        images.is_some_and(|((one, _), (other, _))| repository(one) == repository(other));
    let is_same_command =
        one.task.entrypoint == other.task.entrypoint && one.task.command == other.task.command;
    one.task.has_same_command(other.task)
        || (one.target == other.target && (is_same_image || is_same_command))
}

impl State {
    /// The services with which a job has shared a volume before the upgrade.
    pub(crate) fn earlier_sharers(&self, job: &JobId, spec: &JobSpec, id: &VolumeId) -> Vec<JobId> {
        let Some(volume) = self.volumes.get(id) else { return Vec::new() };
        let all = volume.users.get(job).into_iter().flat_map(|user| &user.sharers);
        let is_mutual =
            |other: &&JobId| volume.users.get(*other).is_some_and(|it| it.sharers.contains(job));
        // An update may have made a second server of one of them.
        let is_other_program = |other: &&JobId| {
            self.job(other).is_some_and(|other| {
                let others = self.mounts_of_volume(other.spec(), id);
                !may_both_serve(&self.mounts_of_volume(spec, id), &others)
            })
        };
        all.filter(is_mutual).filter(is_other_program).cloned().collect()
    }

    /// Whether a service has replicas, and no upgraded agent has kept the newest from starting.
    fn was_admitted(&self, id: &JobId, job: &Job) -> bool {
        matches!(job.spec().kind, JobKind::Service { replicas: 1.. })
            && self.newest_of(id).next().is_none_or(|alloc| {
                alloc.began_at.is_some()
                    && alloc.message.report_kind() != Some(ReportKind::WaitingForJob)
            })
    }

    fn mounts_of_volume<'j>(&self, spec: &'j JobSpec, id: &VolumeId) -> Vec<WriteMount<'j>> {
        let mut mounts = self.recorded_write_mounts(spec);
        mounts.retain(|mount| mount.directory.volume == *id);
        mounts
    }
}

impl ApplyContext<'_> {
    /// Records the services with different programs that share a copy, or did until they were stopped.
    pub(crate) fn record_sharers(&mut self) {
        let mut pairs = Vec::new();
        for (id, volume) in self.state.volumes.all().filter(|(_, one)| one.users.len() > 1) {
            let mut writers = Vec::new();
            for (name, user) in volume.users.iter().filter(|(_, user)| user.is_service) {
                let Some(job) = self.state.job(name) else { continue };
                let mounts = self.state.mounts_of_volume(job.spec(), id);
                if !mounts.is_empty() && self.state.was_admitted(name, job) {
                    let start = job.current().at;
                    let end = if job.stopped { job.changed_at } else { self.stamp.at };
                    let copies = user.replicas.values().collect();
                    self.work.add_each(user.replicas.len(), cost::LOOKUP);
                    writers.push(EarlierWriter { id: name, copies, mounts, start, end });
                }
            }
            self.work.add_each(volume.users.len(), cost::ROW);
            if writers.len() > WRITERS_MAX {
                continue;
            }
            self.work.add_each(writers.len() * writers.len(), cost::ROW);
            for own in &writers {
                let others = writers.iter().filter(|other| own.has_shared_with(other));
                pairs.extend(others.map(|other| (id.clone(), own.id.clone(), other.id.clone())));
            }
        }
        for (id, job, other) in pairs {
            let volume = self.state.volumes.get_mut(&id);
            if let Some(user) = volume.and_then(|volume| volume.users.get_mut(&job)) {
                user.sharers.insert(other);
            }
        }
    }
}
