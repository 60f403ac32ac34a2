//! On which nodes the anonymous volumes of replicas are.
//!
//! A replica of a Compose service prefers that node. Any replica is bound to it once it has
//! written to one (`volumes/homes`), or during a drain (`volumes/moves/anonymous`).

use std::sync::Arc;

use crate::format::Rule;
use crate::machine::cost;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired};
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::{ApplyContext, State};

impl State {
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
