//! The survey of a drain that moves volumes, which names the anonymous volumes to take along.
//!
//! A replica stays with the data that its agent reports (`volumes/homes`). One without such a report
//! stays until the survey shows that its anonymous volumes are empty, or a move has taken them.

use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired, StopReason};
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::volumes::survey::{VolumeContents, VolumeSurvey};
use crate::state::State;
use crate::state::format::Rule;

impl State {
    /// The allocations of a node whose anonymous volumes may end with their containers, as all but
    /// Compose's do with an agent of 0.5.0: those that run or were the last to,
    /// and those that a drain, a move or the loss of the node has ended `since`.
    pub fn container_volume_allocs(
        &self,
        node: &NodeName,
        since: Option<Timestamp>,
    ) -> Vec<&Allocation> {
        let all = self.allocs_on(node).map(|alloc| &**alloc).filter(|alloc| {
            let is_evicted = alloc.status == AllocStatus::Lost
                || matches!(alloc.desired, Desired::Stop(StopReason::Drained | StopReason::Moved));
            let is_recent = since.is_some_and(|since| !alloc.ended() || alloc.changed_at >= since);
            self.spec_of(alloc).is_some_and(|spec| !spec.is_compose())
                && self.has_unchecked_anonymous(alloc)
                && (alloc.is_active() || (is_evicted && is_recent) || self.is_last_started(alloc))
        });
        all.collect()
    }

    /// Whether the container of an allocation has the last files of a replica that may start again,
    /// as in a stopped service. A new version would not get those on any node.
    fn is_last_started(&self, alloc: &Allocation) -> bool {
        let Some(job) = self.job(&alloc.job) else { return false };
        let is_started =
            |other: &Allocation| other.index == alloc.index && other.began_at.is_some();
        !job.purged
            && job.runs_current(alloc.version)
            && (job.replicas() == 0 || alloc.index < job.replicas())
            && self.newest_of(&alloc.job).find(|it| is_started(it)).map(|it| it.id)
                == Some(alloc.id)
    }

    /// Whether a replica runs on a node, has anonymous volumes there, or has had to leave them.
    pub fn concerns_survey(&self, id: &JobId, index: u32, node: &NodeName) -> bool {
        let Some(job) = self.job(id) else { return false };
        let live = || self.live_in(id, index);
        // One that has started elsewhere without a new record no longer has any.
        let is_recorded = job.volume_nodes.get(&index) == Some(node)
            && live().all(|alloc| alloc.began_at.is_none());
        !job.purged
            && job.spec().kind != JobKind::System
            && (is_recorded
                || job.volumes_left_on.as_ref() == Some(node)
                || live().any(|alloc| alloc.node == *node))
    }

    /// The jobs that may have anonymous volumes on a node, sorted. `since` is the start of its drain.
    pub fn anonymous_jobs(&self, node: &NodeName, since: Option<Timestamp>) -> Vec<&JobId> {
        let recorded = self.jobs().filter(|(_, job)| {
            job.volume_nodes.values().chain(&job.volumes_left_on).any(|own| own == node)
        });
        let live = self.allocs_on(node).map(|alloc| &**alloc);
        let live = live.filter(|alloc| alloc.is_active() && self.may_have_anonymous(alloc));
        let allocs = live.chain(self.container_volume_allocs(node, since));
        let mut all: Vec<_> =
            recorded.map(|(id, _)| id).chain(allocs.map(|alloc| &alloc.job)).collect();
        all.sort();
        all.dedup();
        all
    }

    /// The survey of a node whose drain moves volumes.
    pub fn drain_survey(&self, node: &NodeName) -> Option<&VolumeSurvey> {
        let drain = self.node(node)?.drain.as_ref()?;
        (drain.moves_volumes && self.has(Rule::AnonymousMoves)).then_some(&drain.survey)
    }

    /// What the drain of a node knows of a replica's anonymous volumes, while that node is ready.
    fn drained_contents(&self, id: &JobId, index: u32, node: &NodeName) -> Option<VolumeContents> {
        self.node(node).filter(|node| node.state == NodeState::Ready)?;
        self.drain_survey(node)?.contents_of(id, index)
    }

    /// Whether a drain leaves an allocation running, since it may have files in anonymous volumes.
    pub fn stays_with_anonymous(&self, alloc: &Allocation) -> bool {
        let contents = self.drained_contents(&alloc.job, alloc.index, &alloc.node);
        contents.is_some_and(|contents| contents != VolumeContents::Empty)
            && self.has_unchecked_anonymous(alloc)
    }

    /// The draining node that a replica may not leave without its anonymous volumes.
    pub(super) fn anonymous_home(&self, id: &JobId, index: u32) -> Option<&NodeName> {
        if self.draining.is_empty() {
            return None;
        }
        let job = self.job(id)?;
        let active = || self.live_in(id, index).filter(|alloc| alloc.is_active());
        // A new version is not bound by the volumes of a container, which it would not get anyway.
        let kept = active()
            .find(|alloc| job.runs_current(alloc.version) && self.stays_with_anonymous(alloc));
        if let Some(alloc) = kept {
            return Some(&alloc.node);
        }
        let node = job.volume_nodes.get(&index)?;
        let contents = self.drained_contents(id, index, node)?;
        // A task may write its files when it stops, so its replacement waits for the next survey.
        let may_have_files = contents != VolumeContents::Empty || active().next().is_none();
        (may_have_files && self.has_anonymous_on(id, index, node)).then_some(node)
    }
}
