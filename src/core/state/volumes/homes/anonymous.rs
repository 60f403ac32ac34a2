//! On which nodes the anonymous volumes of replicas are.
//!
//! A replica of a Compose service prefers that node. Any replica is bound to it once it has
//! written to one (`volumes/homes`), or during a drain while that is unknown
//! (`volumes/moves/drain`).

use std::sync::Arc;

use crate::format::Rule;
use crate::machine::cost;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired};
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::{ApplyContext, State};

impl State {
    /// The paths of the anonymous volumes of a task that has started; none if its agent was never
    /// asked what its image declares.
    fn anonymous_paths<'s>(
        &'s self,
        alloc: &'s Allocation,
        task: &'s TaskSpec,
    ) -> Option<Vec<&'s str>> {
        let Some((name, _)) = task.image() else { return Some(Vec::new()) };
        let reported = alloc.tasks.get(&task.name).and_then(|state| state.image.as_deref());
        let pinned = || Some(&self.job(&alloc.job)?.pins_of(alloc.version)?.get(name)?.config);
        let declared: &[String] = match reported.map(|image| &image.config).or_else(pinned) {
            Some(config) => &config.volumes,
            None if alloc.grant.images.contains_key(&task.name) => &[],
            None => return None,
        };
        Some(task.anonymous_volumes(declared).collect())
    }

    /// Whether an allocation may have anonymous volumes that matter after it, with or without data.
    /// Those of other runs than Compose's end with the run, and a system job does not leave its node.
    pub fn may_have_anonymous(&self, alloc: &Allocation) -> bool {
        let Some(spec) = self.spec_of(alloc) else { return false };
        let is_replica = match spec.kind {
            JobKind::Service { .. } => true,
            JobKind::Batch { .. } => spec.is_compose(),
            _ => false,
        };
        let has_paths =
            |task| self.anonymous_paths(alloc, task).is_none_or(|paths| !paths.is_empty());
        is_replica && alloc.began_at.is_some() && spec.tasks.iter().any(has_paths)
    }

    /// Whether its agent has not reported what is in those: not yet, or never, as below format 6, in
    /// release 0.5.0, and for Marathon's apps and Compose's runs.
    pub fn has_unchecked_anonymous(&self, alloc: &Allocation) -> bool {
        let is_unchecked = |task: &TaskSpec| {
            alloc.tasks.get(&task.name).is_none_or(|state| state.data.is_none())
                && self.anonymous_paths(alloc, task).is_none_or(|paths| !paths.is_empty())
        };
        self.may_have_anonymous(alloc)
            && self.spec_of(alloc).is_some_and(|spec| spec.tasks.iter().any(is_unchecked))
    }

    /// Whether the last report of an allocation that is being stopped may bind its replica to its node.
    pub fn awaits_last_report(&self, alloc: &Allocation) -> bool {
        alloc.tasks.values().any(|task| task.data.is_some())
            && self.may_have_anonymous(alloc)
            && self
                .node(&alloc.node)
                .is_some_and(|it| it.state == NodeState::Ready && it.has_engine())
    }

    /// Whether the anonymous volumes that a replica has on a node are its current ones.
    pub fn has_anonymous_on(&self, id: &JobId, index: u32, node: &NodeName) -> bool {
        let Some(job) = self.job(id) else { return false };
        let is_there = job.volume_nodes.get(&index) == Some(node)
            || self.live_in(id, index).any(|alloc| alloc.node == *node);
        is_there
            && !job.purged
            && (job.spec().is_compose()
                || (job.spec().passes_on_anonymous() && self.has(Rule::DataStamps)))
            && job.spec().kind != JobKind::System
            && self.live_in(id, index).all(|alloc| !alloc.is_active() || alloc.node == *node)
    }

    /// The node with the anonymous volumes of a replica, or else of another job of its group.
    pub fn volume_node(&self, id: &JobId, spec: &JobSpec, index: u32) -> Option<&NodeName> {
        let job = self.jobs.get(id)?;
        let returned = self.returned_replica(id, index).map(|alloc| &alloc.node);
        let own = returned.or_else(|| self.stopped_after_return(id, index));
        own.or(job.volume_nodes.get(&index)).or_else(|| {
            let group = (id.project.clone(), spec.placement.together.clone()?);
            let mut members = self.groups.get(&group)?.iter().filter_map(|id| self.jobs.get(id));
            members.find_map(|job| job.volume_nodes.values().next())
        })
    }

    /// The allocation that alone runs a replica, if its anonymous volumes are not on the recorded
    /// node. It has outlasted a newer one, as after the return of its node or a failed update.
    pub fn returned_replica(&self, id: &JobId, index: u32) -> Option<&Arc<Allocation>> {
        let recorded = self.jobs.get(id)?.volume_nodes.get(&index)?;
        let mut started =
            self.live_in(id, index).filter(|alloc| alloc.is_active() && alloc.began_at.is_some());
        let alloc = started.next()?;
        let has_returned = started.next().is_none()
            && alloc.node != *recorded
            && alloc.status == AllocStatus::Running
            && self.may_have_anonymous(alloc);
        has_returned.then_some(alloc)
    }
}

impl ApplyContext<'_> {
    /// Records the node of a replica that an older allocation has taken over again, which no start
    /// would do.
    pub(crate) fn record_returned_replica(&mut self, id: AllocId) {
        if !self.state.has(Rule::AnonymousMoves) {
            return;
        }
        let Some(changed) = self.state.allocs.get(&id) else { return };
        let Some(alloc) = self.state.returned_replica(&changed.job, changed.index).cloned() else {
            return;
        };
        let Some(spec) = self.state.spec_of(&alloc).cloned() else { return };
        self.record_volume_node(&alloc, &spec);
    }

    /// Records the node of a replica that has started with anonymous volumes.
    pub(crate) fn record_volume_node(&mut self, alloc: &Allocation, spec: &JobSpec) {
        let has_volumes = |task: &TaskSpec| {
            let image = alloc.tasks.get(&task.name).and_then(|task| task.image.as_ref());
            task.is_compose()
                && image.is_some_and(|image| {
                    task.anonymous_volumes(&image.config.volumes).next().is_some()
                })
        };
        let is_replica = spec.kind != JobKind::System && alloc.grant.attempt.is_none();
        if !is_replica || alloc.desired != Desired::Run || !spec.tasks.iter().any(has_volumes) {
            return;
        }
        let Ok(mut job) = self.require_job(&alloc.job) else { return };
        self.work.add(cost::JOB);
        let before = job.volume_nodes.insert(alloc.index, alloc.node.clone());
        if let Some(before) = before.filter(|before| *before != alloc.node) {
            job.volumes_left_on = Some(before);
        }
        self.state.put_job(alloc.job.clone(), Arc::new(job));
    }
}
