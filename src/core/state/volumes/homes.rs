//! The node on which a replica or a batch job has data outside of named volumes, as its agent reports.
//!
//! It runs only there, until that node is removed, a move takes the data along, or the job no longer
//! needs those mounts. That of a system job binds no replica, and only holds its node in a drain or a
//! pool. `anonymous` has the nodes of anonymous volumes, `purged` those that outlast their jobs,
//! and `stamps` the records with which their agents compare them.

mod anonymous;
mod purged;
mod stamps;

use std::sync::Arc;

pub(crate) use self::purged::PurgedDataTable;
pub use self::purged::PurgedVolume;
pub use self::stamps::MountRecord;
use crate::model::jobs::allocation::{Allocation, Desired};
use crate::model::jobs::job::{
    JobKind, JobSpec, TaskSpec, UpdatePolicy, UpdateStrategy, VolumeSource,
};
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::data::{DataHome, DataMount};
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};

impl Job {
    /// Whether data may decide where its replicas run.
    pub fn may_have_data(&self) -> bool {
        self.spec().has_local_data() || (!self.data_homes.is_empty() && !self.is_per_node())
    }

    fn is_per_node(&self) -> bool {
        self.spec().kind == JobKind::System
    }

    /// Whether two containers of a replica would get the same anonymous volume with data, and the job
    /// does not ask for that, which a job file can't. Without a stated order, one that is still empty
    /// counts too, since a task may write its first file when it stops.
    pub(super) fn stops_first_for_anonymous(&self) -> bool {
        let spec = self.spec();
        let mut homes = self.volume_nodes.keys().filter_map(|index| self.data_homes.get(index));
        if !spec.is_compose() && homes.any(|home| home.mounts(spec).any(DataMount::is_anonymous)) {
            return true;
        }
        let may_keep = |declared| spec.tasks.iter().any(|task| task.may_keep_anonymous(declared));
        let mut pins = self.images.values().flat_map(|pins| pins.all());
        self.guards_host_data
            && overlaps_by_default(spec)
            && (may_keep(&[]) || pins.any(|pin| may_keep(&pin.config.volumes)))
    }

    /// A home without mounts is removed.
    fn set_data_home(&mut self, index: u32, home: DataHome) {
        // A Compose service has its node recorded from its start, with or without data.
        if self.spec().passes_on_anonymous() && !self.spec().is_compose() && !self.is_per_node() {
            if home.mounts.iter().any(|(_, mount)| mount.is_anonymous()) {
                self.volume_nodes.insert(index, home.node.clone());
            } else {
                self.volume_nodes.remove(&index);
            }
        }
        if home.mounts.is_empty() {
            self.data_homes.remove(&index);
        } else {
            self.data_homes.insert(index, home);
        }
    }

    /// Follows a replica whose anonymous volumes are on another node now.
    pub(super) fn move_data_home(&mut self, index: u32, to: &NodeName) {
        if !self.is_per_node()
            && let Some(home) = self.data_homes.get_mut(&index)
        {
            home.node = to.clone();
        }
    }
}

impl State {
    /// Where a replica has such data, if `spec` needs it.
    pub fn data_home(&self, id: &JobId, spec: &JobSpec, index: u32) -> Option<&DataHome> {
        let job = self.job(id).filter(|job| !job.is_per_node())?;
        let home = match &job.spec().workflow {
            None => job.data_homes.get(&index)?,
            Some(workflow) if workflow.plain => job.data_homes.values().next()?,
            // Steps and the cells of a matrix may each be meant for another node.
            Some(_) => return None,
        };
        self.is_needed(job, spec, home).then_some(home)
    }

    fn is_needed(&self, job: &Job, spec: &JobSpec, home: &DataHome) -> bool {
        !job.purged && self.node(&home.node).is_some() && home.mounts(spec).next().is_some()
    }

    /// Those that a job's current version needs: by replica, or numbered for a workflow.
    pub fn data_homes<'s>(&'s self, job: &'s Job) -> impl Iterator<Item = (u32, &'s DataHome)> {
        let all = (!job.is_per_node()).then_some(&job.data_homes).into_iter().flatten();
        let needed = all.filter(|(_, home)| self.is_needed(job, job.spec(), home));
        needed.map(|(index, home)| (*index, home))
    }

    /// The nodes on which system jobs have such data, each with one of the mounts.
    pub fn system_data(&self) -> impl Iterator<Item = (&NodeName, &JobId, &DataMount)> {
        self.jobs().filter(|(_, job)| job.is_per_node()).flat_map(move |(id, job)| {
            let homes = job.data_homes.values();
            let needed = homes.filter(|home| self.is_needed(job, job.spec(), home));
            needed.filter_map(move |home| Some((&home.node, id, home.mounts(job.spec()).next()?)))
        })
    }

    /// The replicas that have such data on a node, each with one of its mounts.
    pub fn data_homes_on<'s>(
        &'s self,
        node: &'s NodeName,
    ) -> impl Iterator<Item = (&'s JobId, u32, &'s DataMount)> {
        self.jobs().flat_map(move |(id, job)| {
            let here = self.data_homes(job).filter(move |(_, home)| home.node == *node);
            here.filter_map(move |(index, home)| Some((id, index, home.mounts(job.spec()).next()?)))
        })
    }

    /// Whether a replica can't leave its node.
    pub fn replica_stays(&self, id: &JobId, spec: &JobSpec, index: u32) -> bool {
        self.stays_with_data(id, spec) || self.data_home(id, spec, index).is_some()
    }
}

impl ApplyContext<'_> {
    /// Follows the report of an allocation, also its last: a task may write its first file when it
    /// stops.
    pub(crate) fn record_data_home(&mut self, alloc: &Allocation) {
        let looked =
            alloc.tasks.iter().filter_map(|(name, task)| Some((name, task.data.as_ref()?)));
        let looked = Vec::from_iter(looked);
        if looked.is_empty() {
            return;
        }
        let Some(known) = self.state.jobs.get(&alloc.job) else { return };
        if known.purged {
            return self.record_purged_data(alloc);
        }
        let is_step = alloc.grant.attempt.is_some();
        // The index of a step is the number of its run, and a system job's names no node.
        let is_by_node = is_step || known.is_per_node();
        let index = if is_by_node {
            self.work.add_each(known.data_homes.len(), cost::SCAN);
            index_on(&known.data_homes, &alloc.node)
        } else {
            alloc.index
        };
        let here = known.data_homes.get(&index).filter(|home| home.node == alloc.node);
        let mut mounts = here.map(|home| home.mounts.clone()).unwrap_or_default();
        // What a task has found replaces what it, or one of an earlier version, has found before.
        mounts.retain(|(name, mount)| match alloc.tasks.get(name) {
            _ if is_step => known.spec().all_tasks().any(|task| task.keeps_data(mount)),
            task => task.is_some_and(|task| task.data.is_none()),
        });
        let mut shared_paths = known.shared_paths.clone();
        let spec = self.state.spec_of(alloc).filter(|spec| spec.kind != JobKind::System);
        let tasks = spec.map_or(&[][..], |spec| &spec.tasks);
        for (name, found) in looked {
            self.work.add_each(found.len(), cost::LOOKUP);
            let found = found.iter().filter(|mount| {
                // A path that the inputs of one run have filled in is none of the job.
                !is_step || known.spec().all_tasks().any(|task| task.keeps_data(mount))
            });
            let found = Vec::from_iter(found);
            for path in tasks.iter().filter(|task| task.name == *name).flat_map(created_paths) {
                if found.contains(&&DataMount::HostPath(path.clone())) {
                    shared_paths.remove(path);
                } else {
                    shared_paths.insert(path.clone());
                }
            }
            mounts.extend(found.into_iter().map(|mount| (name.clone(), mount.clone())));
        }
        shared_paths
            .retain(|path| known.spec().all_tasks().flat_map(created_paths).any(|it| it == path));
        let has_changed = here.map_or(!mounts.is_empty(), |home| home.mounts != mounts);
        let guards_host_data = known.guards_host_data || self.state.may_have_anonymous(alloc);
        if !has_changed
            && shared_paths == known.shared_paths
            && guards_host_data == known.guards_host_data
        {
            return;
        }
        let mut job = Job { shared_paths, guards_host_data, ..Job::clone(known) };
        let mut is_replaced = false;
        if has_changed && !is_by_node && alloc.desired != Desired::Run {
            let mut all = self.state.allocs_of(&alloc.job).inspect(|_| self.work.add(cost::SCAN));
            is_replaced = (here.is_none() && known.data_homes.contains_key(&index))
                || all.any(|other| other.index == index && replaces(other, alloc));
        }
        if is_replaced {
            mounts.retain(|found| here.is_none_or(|home| !home.mounts.contains(found)));
            if !mounts.iter().any(|(_, mount)| mount.is_anonymous()) {
                return;
            }
            job.volumes_left_on = Some(alloc.node.clone());
        } else if has_changed {
            job.set_data_home(index, DataHome { node: alloc.node.clone(), mounts });
        }
        self.work.add(cost::JOB);
        self.state.put_job(alloc.job.clone(), Arc::new(job));
    }
}

/// Whether a service that passes on its anonymous volumes is start-first without having asked for it.
fn overlaps_by_default(spec: &JobSpec) -> bool {
    if spec.is_compose() {
        return spec.overlaps_without_data();
    }
    let UpdatePolicy { strategy, order, limits, .. } = spec.update;
    (strategy, order, limits) == (UpdateStrategy::Rolling, None, None) && spec.passes_on_anonymous()
}

/// The index of the home on a node, or else an unused one.
fn index_on<'h>(homes: impl IntoIterator<Item = (&'h u32, &'h DataHome)>, node: &NodeName) -> u32 {
    let mut unused = 0;
    for (index, home) in homes {
        if home.node == *node {
            return *index;
        }
        unused = index + 1;
    }
    unused
}

/// Whether a replica continues in `other`, without what `stopped` still writes.
fn replaces(other: &Allocation, stopped: &Allocation) -> bool {
    let has_begun = other.began_at.is_some();
    if other.is_active() {
        has_begun || other.node != stopped.node
    } else {
        has_begun && other.id > stopped.id
    }
}

/// The directories of the host that are made for a task, and that its agent checks for data.
fn created_paths(task: &TaskSpec) -> impl Iterator<Item = &String> {
    let created = task.volumes.iter().filter(|mount| task.has_local_data_at(mount));
    created.filter_map(|mount| match &mount.source {
        VolumeSource::Path(path) if task.host_data_paths().any(|own| own == path) => Some(path),
        _ => None,
    })
}
