//! Endpoints: the ready replicas of a job, which receive traffic.

use std::sync::Arc;

use super::{Job, JobVersion, State};
use crate::model::allocation::Allocation;
use crate::model::deployment::DeploymentStatus;
use crate::model::job::UpdateStrategy;
use crate::model::name::JobId;
use crate::model::node::NodeState;

impl State {
    /// The replicas that receive traffic, by number: ready, not stopping, on a connected node. Of a
    /// blue-green deployment only the active set, of a canary deployment both versions.
    pub fn endpoints<'s>(
        &'s self,
        id: &JobId,
        job: &'s Job,
    ) -> impl Iterator<Item = &'s Arc<Allocation>> + use<'s> {
        let mut ready: Vec<_> = self
            .live_of(id)
            .filter(|alloc| alloc.available())
            .take(self.totals_of(id).available as usize)
            .filter(|alloc| self.serves(job, alloc) && !alloc.has_exited())
            .filter(|alloc| {
                self.node(&alloc.node).is_some_and(|node| node.state == NodeState::Ready)
            })
            .collect();
        ready.sort_by_key(|alloc| (alloc.index, alloc.id));
        ready.into_iter()
    }

    /// The number of a job's allocations that [serve](Self::serves).
    pub fn serving_count(&self, id: &JobId, job: &Job) -> u32 {
        let mut updates = job.versions.iter().map(|known| &known.spec.update);
        if updates
            .all(|update| update.strategy == UpdateStrategy::Rolling && update.steps.is_none())
        {
            self.totals_of(id).available
        } else if self.is_steady(id, job) {
            job.replicas()
        } else {
            self.live_of(id).filter(|alloc| self.serves(job, alloc)).count() as u32
        }
    }

    /// The two sets of a blue-green deployment; none if there isn't one.
    fn blue_green_sets(&self, job: &Job) -> Option<BlueGreenSets> {
        let latest = self.latest_deployment(job)?;
        if latest.status == DeploymentStatus::Successful {
            return None;
        }
        let blue_green = |version: u64| {
            let update = &job.spec_of(version).update;
            matches!(update.strategy, UpdateStrategy::BlueGreen { .. })
        };
        let current = job.current().version;
        let taken_back = latest.reverts.and_then(|failed| self.deployment(failed));
        if let Some(failed) = taken_back.filter(|failed| blue_green(failed.version)) {
            // The old set keeps serving while nothing has replaced it.
            let stands_by = failed.promoted_at.is_none().then_some(failed.version);
            return Some(BlueGreenSets { active: current, standby: stands_by });
        }
        let from = latest.from.filter(|from| !job.runs_current(*from))?;
        blue_green(latest.version).then_some(match latest.promoted_at {
            Some(_) => BlueGreenSets { active: current, standby: Some(from) },
            None => BlueGreenSets { active: from, standby: Some(current) },
        })
    }

    /// Whether an allocation can receive traffic and belongs to the active set. If a replica has no
    /// allocation in that set, one of an earlier deployment serves instead.
    pub fn serves(&self, job: &Job, alloc: &Allocation) -> bool {
        if !alloc.available()
            || self.was_never_promoted(job, alloc)
            || self.is_withdrawn_canary(job, alloc)
        {
            return false;
        }
        let Some(sets) = self.blue_green_sets(job) else { return true };
        let of = |set: u64, alloc: &Allocation| job.runs_alike(set, alloc.version);
        let better = |other: &Arc<Allocation>| other.available() && of(sets.active, other);
        of(sets.active, alloc)
            || !(sets.standby.is_some_and(|set| of(set, alloc))
                || self.live_in(&alloc.job, alloc.index).any(better))
    }

    /// Whether it belongs to a second set, or to canaries with steps, aborted before the promotion.
    pub fn was_never_promoted(&self, job: &Job, alloc: &Allocation) -> bool {
        if self.is_withdrawn_canary(job, alloc) {
            return !job.runs_current(alloc.version);
        }
        let has_served =
            |known: &JobVersion| known.was_healthy && job.runs_alike(known.version, alloc.version);
        if job.runs_current(alloc.version) || job.versions.iter().any(has_served) {
            return false;
        }
        let mut deployments = self.deployments_of(job).rev();
        let own = deployments.find(|known| job.runs_alike(known.version, alloc.version));
        own.is_some_and(|own| {
            let update = &job.spec_of(own.version).update;
            matches!(update.strategy, UpdateStrategy::BlueGreen { .. })
                && own.promoted_at.is_none()
                && own.status != DeploymentStatus::Successful
                && own.from.is_some_and(|from| !job.runs_alike(from, own.version))
        })
    }
}

/// Two versions that run side by side.
struct BlueGreenSets {
    /// Receives traffic.
    active: u64,
    /// Never receives traffic, whatever happens to the other.
    standby: Option<u64>,
}
