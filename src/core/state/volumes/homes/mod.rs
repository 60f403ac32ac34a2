//! The node on which a replica of a service has data outside of named volumes, as its agent reports.
//!
//! The replica runs only there, until that node is removed, a move takes the data along, or the job
//! no longer needs those mounts. `anonymous` has the nodes and purges of all anonymous volumes of
//! Compose services, with or without data.

mod anonymous;

use std::sync::Arc;

use crate::model::jobs::allocation::{Allocation, Desired};
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::data::{DataHome, DataMount};
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};

impl Job {
    /// Whether data may decide where its replicas run.
    pub fn may_have_data(&self) -> bool {
        self.spec().has_local_data() || !self.data_homes.is_empty()
    }

    /// Follows a replica whose anonymous volumes are on another node now.
    pub(super) fn move_data_home(&mut self, index: u32, to: &NodeName) {
        if let Some(home) = self.data_homes.get_mut(&index) {
            home.node = to.clone();
        }
    }
}

impl State {
    /// Where a replica has such data, if `spec` needs it.
    pub fn data_home(&self, id: &JobId, spec: &JobSpec, index: u32) -> Option<&DataHome> {
        let job = self.job(id).filter(|job| !job.purged)?;
        let home = job.data_homes.get(&index)?;
        // The anonymous volumes of a job file end with their container.
        let is_left = |mount: &DataMount| {
            matches!(mount, DataMount::HostPath(_))
                || spec.is_compose()
                || (job.active() && index < job.replicas())
        };
        (self.node(&home.node).is_some() && home.mounts(spec).any(is_left)).then_some(home)
    }

    /// The same for each replica of a job's current version.
    pub fn data_homes<'s>(
        &'s self,
        id: &'s JobId,
        job: &'s Job,
    ) -> impl Iterator<Item = (u32, &'s DataHome)> {
        let indices = job.data_homes.keys();
        indices.filter_map(|index| Some((*index, self.data_home(id, job.spec(), *index)?)))
    }

    /// The replicas that have such data on a node, each with one of its mounts.
    pub fn data_homes_on<'s>(
        &'s self,
        node: &'s NodeName,
    ) -> impl Iterator<Item = (&'s JobId, u32, &'s DataMount)> {
        self.jobs().flat_map(move |(id, job)| {
            let here = self.data_homes(id, job).filter(move |(_, home)| home.node == *node);
            here.filter_map(move |(index, home)| Some((id, index, home.mounts(job.spec()).next()?)))
        })
    }

    /// Whether a replica can't leave its node.
    pub fn replica_stays(&self, id: &JobId, spec: &JobSpec, index: u32) -> bool {
        self.stays_with_data(id, spec) || self.data_home(id, spec, index).is_some()
    }
}

impl ApplyContext<'_> {
    /// Follows the report of an allocation.
    pub(crate) fn record_data_home(&mut self, alloc: &Allocation) {
        let looked =
            alloc.tasks.iter().filter_map(|(name, task)| Some((name, task.data.as_ref()?)));
        let looked = Vec::from_iter(looked);
        // The replacement of one that is being stopped may run elsewhere.
        if looked.is_empty() || alloc.desired != Desired::Run {
            return;
        }
        let Some(known) = self.state.jobs.get(&alloc.job) else { return };
        let before = known.data_homes.get(&alloc.index);
        let here = before.filter(|home| home.node == alloc.node);
        let mut mounts = here.map(|home| home.mounts.clone()).unwrap_or_default();
        // What a task has found replaces what it, or one of an earlier version, has found before.
        mounts.retain(|(name, _)| alloc.tasks.get(name).is_some_and(|task| task.data.is_none()));
        for (name, found) in looked {
            self.work.add_each(found.len(), cost::LOOKUP);
            mounts.extend(found.iter().map(|mount| (name.clone(), mount.clone())));
        }
        if here.map_or(mounts.is_empty(), |home| home.mounts == mounts) {
            return;
        }
        let mut job = Job::clone(known);
        if mounts.is_empty() {
            job.data_homes.remove(&alloc.index);
        } else {
            job.data_homes.insert(alloc.index, DataHome { node: alloc.node.clone(), mounts });
        }
        self.work.add(cost::JOB);
        self.state.put_job(alloc.job.clone(), Arc::new(job));
    }
}
