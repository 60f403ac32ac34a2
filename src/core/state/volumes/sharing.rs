//! The services that wrote to a copy side by side before agents allowed only one on a database.
//!
//! An agent pairs those that it finds at its upgrade, but has no record of stopped ones. So the state
//! records the pairs when its format is raised, and each later grant has them.

use super::table::VolumeUser;
use crate::model::allocation::ReportKind;
use crate::model::image::repository;
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::time::{Millis, Timestamp};
use crate::model::volume::VolumeId;
use crate::model::writers::WriteMount;
use crate::state::{ApplyContext, Job, State, cost};

/// A service that has outlasted another by more than this may be its successor.
const STOP_INTERVAL: Millis = Millis::from_secs(3600);

/// A service that has written to a volume with its current version.
struct EarlierWriter<'s> {
    id: &'s JobId,
    user: &'s VolumeUser,
    mounts: Vec<WriteMount<'s>>,
    start: Timestamp,
    /// When it was stopped, or the present time.
    end: Timestamp,
}

impl EarlierWriter<'_> {
    fn has_shared_with(&self, other: &EarlierWriter<'_>) -> bool {
        let end = self.end.min(other.end);
        let is_same_server = |own: &WriteMount<'_>| {
            other.mounts.iter().any(|theirs| may_be_same_server(own, theirs))
        };
        self.start.max(other.start) <= end
            && self.end.max(other.end) <= end + STOP_INTERVAL
            && self.user.replicas.values().any(|copy| other.user.has(copy))
            && !self.mounts.iter().any(is_same_server)
    }
}

/// An image with its data at the same path may only have got other options.
fn may_be_same_server(one: &WriteMount<'_>, other: &WriteMount<'_>) -> bool {
    let images = one.task.image().zip(other.task.image());
    let is_same_image =
        images.is_some_and(|((one, _), (other, _))| repository(one) == repository(other));
    one.task.has_same_command(other.task) || (is_same_image && one.target == other.target)
}

impl State {
    /// The services with which a job has shared a volume before the upgrade.
    pub(super) fn earlier_sharers(&self, job: &JobId, id: &VolumeId) -> Vec<JobId> {
        let Some(volume) = self.volumes.get(id) else { return Vec::new() };
        let all = volume.users.get(job).into_iter().flat_map(|user| &user.sharers);
        let is_mutual =
            |other: &&JobId| volume.users.get(*other).is_some_and(|it| it.sharers.contains(job));
        all.filter(is_mutual).cloned().collect()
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
                    writers.push(EarlierWriter { id: name, user, mounts, start, end });
                }
            }
            self.work.add_each(volume.users.len(), cost::ROW);
            self.work.add_each(writers.len() * writers.len(), cost::SCAN);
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
