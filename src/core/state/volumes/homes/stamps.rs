//! The records of the stamps on host directories and anonymous volumes, and what an agent has to
//! find before a start.
//!
//! A record begins when a running task reports the path, and ends when no job, purged or not, needs
//! it. The first stamp goes only on a directory that has a file and a writer; until then nothing is
//! compared. Who has written those files does not matter: their times show neither that, nor
//! whether a task of an earlier version has.
//!
//! A move, a restore or a new image gives an anonymous volume another directory, so only an older
//! stamp counts against it, and any other begins a new record. Its agent notices one that is gone.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::model::backups::MountName;
use crate::model::jobs::allocation::{AllocStatus, Allocation, ReportKind, StopReason};
use crate::model::jobs::job::{JobSpec, TaskSpec};
use crate::model::name::{JobId, NodeName, TaskName};
use crate::model::reason::Reason;
use crate::model::time::Timestamp;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::stamp::{
    ExpectedData, FoundStamp, StampAction, StampOrder, StampRecord, StampRelation,
};
use crate::model::volumes::volume::{VolumeEvent, VolumeId, VolumeIdentity};
use crate::state::machine::cost;
use crate::state::{AllocChange, ApplyContext, Event, Rejected, RejectedCode, State};
use crate::volumes::AnonymousMount;

/// A host path or an anonymous volume with data, which has its path or its [`MountName`] as its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountRecord {
    pub stamp: StampRecord,
    /// Those whose tasks have reported it.
    pub jobs: BTreeSet<JobId>,
}

impl MountRecord {
    /// Whether the directory has an older or a forked stamp.
    fn is_outdated(&self) -> bool {
        self.stamp.mismatch().and_then(FoundStamp::stamp).is_some()
    }
}

/// Marathon's apps and Mesos' tasks have their own rules.
fn checked_paths<'s>(alloc: &Allocation, spec: &'s JobSpec) -> impl Iterator<Item = &'s str> {
    let is_checked = alloc.grant.mesos_task.is_none() && !spec.is_from_marathon();
    let tasks = if is_checked { &spec.tasks[..] } else { &[] };
    tasks.iter().flat_map(TaskSpec::host_data_paths)
}

impl State {
    /// Those of a node.
    pub fn stamped_mounts_on<'s>(
        &'s self,
        node: &'s NodeName,
    ) -> impl Iterator<Item = (&'s str, &'s MountRecord)> {
        let all = self.volumes.mounts.range((node.clone(), String::new())..);
        let here = all.take_while(move |((other, _), _)| other == node);
        here.map(|((_, path), record)| (path.as_str(), record))
    }

    /// Those that an allocation can write to.
    pub fn stamped_mounts_of<'s>(
        &'s self,
        alloc: &'s Allocation,
    ) -> impl Iterator<Item = (&'s str, &'s MountRecord)> {
        self.stamped_mounts_on(&alloc.node).filter(move |(path, _)| self.writes_path(alloc, path))
    }

    fn writes_path(&self, alloc: &Allocation, path: &str) -> bool {
        if let Some(MountName::Anonymous { job, index, .. }) = MountName::parse(path) {
            return alloc.job == job && alloc.index == index;
        }
        // A mount becomes disposable in place.
        let current = || Some(self.job(&alloc.job)?.policies_of(alloc.version));
        let spec = alloc.own_spec.as_ref().or_else(current);
        spec.is_some_and(|spec| checked_paths(alloc, spec).any(|own| own == path))
    }

    fn path_writers<'s>(
        &'s self,
        node: &NodeName,
        path: &'s str,
    ) -> impl Iterator<Item = &'s Allocation> + use<'s> {
        self.allocs_on(node).map(|alloc| &**alloc).filter(move |it| self.writes_path(it, path))
    }

    fn needs_path(&self, id: &JobId, node: &NodeName, path: &str) -> bool {
        let mount = DataMount::HostPath(path.to_owned());
        if self.has_purged(id, node, &mount) {
            return true;
        }
        self.job(id).is_some_and(|job| {
            if let Some(name @ MountName::Anonymous { index, .. }) = &MountName::parse(path) {
                let spec = job.spec();
                let home = self.data_home(id, spec, *index).filter(|home| home.node == *node);
                let mut mounts = home.into_iter().flat_map(|home| &home.mounts);
                return name.is_of(id, spec)
                    && mounts.any(|(task, own)| MountName::of(spec, *index, task, own) == *name);
            }
            let mut here = job.data_homes.values().filter(|home| home.node == *node);
            here.any(|home| {
                self.is_needed(job, job.spec(), home)
                    && home.mounts(job.spec()).any(|own| *own == mount)
            })
        })
    }

    /// What the next listing of a node does with their stamps.
    pub fn mount_orders(&self, node: &NodeName, now: Timestamp) -> Vec<StampOrder> {
        let each = self.stamped_mounts_on(node).filter_map(|(path, known)| {
            let record = known.stamp.clone();
            let is_written = self.path_writers(node, path).any(|alloc| {
                // An agent raises that of a host path itself when a writer ends, but writes no first.
                let has_risen = !record.is_first() && path.starts_with('/');
                let at = if has_risen { alloc.began_at } else { Some(alloc.changed_at) };
                alloc.began_at.is_some() && (!alloc.ended() || at >= Some(record.stamp().at))
            });
            (is_written || !record.is_first()).then(|| StampOrder {
                id: VolumeId::of_mount(node, path),
                number: 0,
                action: StampAction::Follow { record, rise: is_written.then_some(now) },
                identity: VolumeIdentity::default(),
                mark: None,
            })
        });
        each.collect()
    }

    /// Whether a node has listed an outdated one; none if a task writes to another.
    pub(in crate::volumes) fn has_only_older_paths(&self, node: &NodeName) -> Option<bool> {
        let mut stamped = self.stamped_mounts_on(node).filter(|(_, known)| !known.stamp.is_first());
        stamped.try_fold(false, |has_older, (path, known)| {
            let runs = self.path_writers(node, path).any(|it| it.status == AllocStatus::Running);
            (known.is_outdated() || !runs).then_some(has_older || known.is_outdated())
        })
    }

    /// The anonymous volumes with data that the replica of an allocation has on its node.
    pub fn expected_anonymous<'s>(
        &'s self,
        alloc: &'s Allocation,
    ) -> impl Iterator<Item = &'s (TaskName, DataMount)> {
        let home =
            self.spec_of(alloc).and_then(|spec| self.data_home(&alloc.job, spec, alloc.index));
        let here = home.into_iter().filter(move |home| home.node == alloc.node);
        here.flat_map(|home| &home.mounts).filter(|(_, mount)| mount.is_anonymous())
    }

    /// An allocation of a job whose agent does not find the data of a host path or an anonymous volume.
    pub fn awaiting_mount(&self, id: &JobId) -> Option<&Allocation> {
        self.live_of(id).map(|alloc| &**alloc).find(|alloc| {
            let lacks_stamp =
                || self.stamped_mounts_of(alloc).any(|(_, it)| it.stamp.mismatch().is_some());
            alloc.is_active()
                && alloc.message.report_kind() == Some(ReportKind::VolumeMissing)
                && (lacks_stamp() || self.expected_anonymous(alloc).next().is_some())
        })
    }

    pub(crate) fn expected_data(&self, alloc: &Allocation) -> ExpectedData {
        let stamped = self.stamped_mounts_of(alloc).filter(|(_, known)| !known.stamp.is_first());
        let mounts = stamped.map(|(name, known)| (name.to_owned(), known.stamp.clone()));
        let is_own = |spec: &JobSpec, at: &str| {
            spec.tasks.iter().any(|task| task.anonymous_volumes(&[]).any(|own| own == at))
        };
        // An agent mounts these even if the image no longer declares them. To take a mount out of the
        // file has needed consent.
        let is_kept = |(_, mount): &&(TaskName, DataMount)| {
            let (DataMount::Anonymous(at) | DataMount::HostPath(at)) = mount;
            let mut versions = self.job(&alloc.job).into_iter().flat_map(|job| &job.versions);
            self.spec_of(alloc).is_some_and(|spec| is_own(spec, at))
                || !versions.any(|known| is_own(&known.spec, at))
        };
        let anonymous = self.expected_anonymous(alloc).filter(is_kept).cloned().collect();
        ExpectedData { mounts: mounts.collect(), anonymous }
    }
}

impl ApplyContext<'_> {
    /// Follows the report of an allocation, once its job has the home.
    pub(crate) fn record_stamped_mounts(&mut self, alloc: &Allocation) {
        for (task, mount) in alloc
            .tasks
            .iter()
            .flat_map(|(name, task)| task.data.iter().flatten().map(move |mount| (name, mount)))
        {
            let Some(job) = self.state.job(&alloc.job) else { return };
            let path = &match mount {
                DataMount::HostPath(path) => path.clone(),
                _ => MountName::of(job.spec(), alloc.index, task, mount).to_string(),
            };
            let key = (alloc.node.clone(), path.clone());
            self.work.add(cost::LOOKUP);
            let known = self.state.volumes.mounts.get(&key);
            if known.is_none_or(|known| !known.jobs.contains(&alloc.job))
                && self.state.needs_path(&alloc.job, &alloc.node, path)
                && let Some(stamp) = self.first_stamp()
            {
                let first = MountRecord { stamp, jobs: BTreeSet::new() };
                let known = self.state.volumes.mounts.entry(key).or_insert(first);
                known.jobs.insert(alloc.job.clone());
            }
        }
    }

    /// Ends the records that no job needs, so that the next one starts with what is there.
    pub(in crate::volumes) fn prune_mounts(&mut self, node: &NodeName) {
        let all =
            self.state.stamped_mounts_on(node).map(|(path, it)| (path.to_owned(), it.clone()));
        for (path, mut known) in Vec::from_iter(all) {
            self.work.add_each(known.jobs.len(), cost::LOOKUP);
            known.jobs.retain(|id| self.state.needs_path(id, node, &path));
            if known.jobs.is_empty() {
                self.forget_mount(node, &path);
            } else {
                self.state.volumes.mounts.insert((node.clone(), path), known);
            }
        }
    }

    /// Ends a record, also for the allocations that wait because of it.
    pub(in crate::volumes) fn forget_mount(&mut self, node: &NodeName, path: &str) {
        let known = self.state.volumes.mounts.remove(&(node.clone(), path.to_owned()));
        if known.is_some_and(|known| !known.stamp.is_first()) {
            self.renew_path_writers(node, path, None);
        }
    }

    /// Sends a changed record to the agent of a path's writers, and stops those that run on `wrong`.
    fn renew_path_writers(&mut self, node: &NodeName, path: &str, wrong: Option<&FoundStamp>) {
        self.work.add_each(self.state.allocs_on(node).count(), cost::SCAN);
        let active = self.state.path_writers(node, path).filter(|alloc| alloc.is_active());
        for mut alloc in Vec::from_iter(active.cloned()) {
            let id = alloc.id;
            // A container keeps its directory when a disk is unmounted, whereas a process finds another.
            let mut tasks = self.state.spec_of(&alloc).into_iter().flat_map(|spec| &spec.tasks);
            let must_stop = wrong
                .is_some_and(|it| it.stamp().is_some() || tasks.any(|task| task.image().is_none()));
            if must_stop && alloc.status == AllocStatus::Running {
                let why = Reason::VolumeChanged { volume: path.into() };
                self.request_stop_with_message(id, StopReason::Moved, &why);
                continue;
            }
            let message = (*alloc.message).clone();
            alloc.grant.generation = self.stamp.index;
            self.state.put_alloc(alloc);
            self.emit_alloc(id, AllocChange::Message, &message);
        }
    }

    /// Follows what a listing has found.
    pub(in crate::volumes) fn observe_mounts(
        &mut self,
        node: &NodeName,
        listed: &[(String, FoundStamp)],
    ) {
        self.prune_mounts(node);
        for (path, found) in listed {
            let key = (node.clone(), path.clone());
            let first = self.first_stamp();
            let Some(known) = self.state.volumes.mounts.get_mut(&key) else { continue };
            let before = known.clone();
            match (known.stamp.compare(found), first) {
                (StampRelation::Absent, _) if known.stamp.is_first() => continue,
                (StampRelation::Absent | StampRelation::Forked, Some(first))
                    if !path.starts_with('/') =>
                {
                    known.stamp = first;
                }
                _ => known.stamp.observe(found),
            }
            let wrong = known.stamp.mismatch().map(|_| found);
            if !known.stamp.continues(&before.stamp) {
                self.renew_path_writers(node, path, wrong);
            }
        }
    }

    /// Accepts what a host path has in place of its data, and gives up that of purged jobs.
    pub(in crate::volumes) fn reset_host_path(
        &mut self,
        node: &NodeName,
        path: &str,
    ) -> Result<(), Rejected> {
        let branch = self.first_stamp().map(|first| first.stamp().branch);
        let was_purged = self.release_purged_path(node, path);
        if was_purged {
            self.prune_mounts(node);
        }
        let known = self.state.volumes.mounts.get_mut(&(node.clone(), path.to_owned()));
        let Some((known, branch)) = known.filter(|it| it.stamp.mismatch().is_some()).zip(branch)
        else {
            if was_purged {
                return Ok(());
            }
            let message = format!("the host path {path} on {node} is not known to lack its data");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        };
        let found = known.stamp.mismatch().and_then(FoundStamp::stamp);
        let parent = found.unwrap_or(known.stamp.stamp());
        known.stamp = StampRecord::branched(Some(parent), found, branch, self.stamp.at);
        let project = known.jobs.first().map(|job| job.project.clone());
        self.renew_path_writers(node, path, None);
        let name = path.to_owned();
        self.emit(Event::VolumeChanged {
            project,
            name,
            node: node.clone(),
            change: VolumeEvent::Reset,
        });
        Ok(())
    }

    /// Lets a replica that waits for an anonymous volume start with what is there, or a new one.
    pub(in crate::volumes) fn reset_anonymous(
        &mut self,
        node: &NodeName,
        own: &AnonymousMount,
    ) -> Result<(), Rejected> {
        let AnonymousMount { job, index, path } = own;
        let mount = DataMount::Anonymous(path.clone());
        let waiting = self.state.live_in(job, *index).find(|alloc| {
            alloc.node == *node
                && alloc.message.report_kind() == Some(ReportKind::VolumeMissing)
                && self.state.expected_anonymous(alloc).any(|(_, it)| *it == mount)
        });
        let Some(alloc) = waiting.cloned() else {
            let message = format!("{job}.{index} on {node} does not wait for {mount}");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        };
        self.forget_anonymous_data(own, node);
        self.prune_mounts(node);
        self.emit_alloc(alloc.id, AllocChange::Message, &alloc.message);
        Ok(())
    }
}
