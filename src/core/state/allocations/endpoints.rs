//! Endpoints: the ready replicas of a job, which receive traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired, TaskPhase};
use crate::model::jobs::job::UpdateStrategy;
use crate::model::name::JobId;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::projects::project::ProjectState;
use crate::model::time::Timestamp;
use crate::{Job, JobVersion, State};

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

    /// The replicas that received traffic until their nodes were lost, and that nothing has stopped
    /// or replaced since, by number. If only an agent has stopped, they still answer.
    pub fn lost_endpoints(&self, id: &JobId, job: &Job) -> Vec<&Arc<Allocation>> {
        let project = self.projects.get(&id.project);
        if !job.active() || project.is_some_and(|it| it.state == ProjectState::Paused) {
            return Vec::new();
        }
        let standby = self.blue_green_sets(job).and_then(|sets| sets.standby);
        let ended = || self.leaving_of(id).filter(|alloc| alloc.ended());
        let all = || {
            self.live_of(id).chain(ended()).filter(|alloc| {
                alloc.was_ready()
                    && !standby.is_some_and(|set| job.runs_alike(set, alloc.version))
                    && !self.was_never_promoted(job, alloc)
            })
        };
        let mut lost: Vec<_> =
            all().filter_map(|alloc| Some((alloc, self.ready_until_lost(job, alloc)?))).collect();
        if lost.is_empty() {
            return Vec::new();
        }
        let mut by_number = BTreeMap::<_, Vec<_>>::new();
        all().for_each(|alloc| by_number.entry(alloc.index).or_default().push(alloc));
        // Clients must not alternate between a replica and its replacement, whose data differs.
        lost.retain(|(alloc, since)| {
            let mut others = by_number.get(&alloc.index).into_iter().flatten();
            !others.any(|other| other.id > alloc.id && other.ready_since > *since)
        });
        let names: BTreeSet<_> = lost.iter().map(|(alloc, _)| &alloc.node).collect();
        let nodes = names.into_iter().filter_map(|name| self.node(name));
        let trusted: BTreeSet<_> =
            nodes.filter(|node| self.keeps_its_ports(node)).map(|node| &node.name).collect();
        lost.retain(|(alloc, _)| trusted.contains(&alloc.node));
        lost.sort_by_key(|(alloc, _)| (alloc.index, alloc.id));
        lost.into_iter().map(|(alloc, _)| alloc).collect()
    }

    /// When the node of an allocation was lost, if it was ready until then and should still run.
    fn ready_until_lost(&self, job: &Job, alloc: &Allocation) -> Option<Timestamp> {
        let node = self.node(&alloc.node)?;
        let was_ready = match (node.state, alloc.status) {
            (NodeState::Lost, AllocStatus::Running) => alloc.ready,
            // After an earlier loss, its ports may have been given to another job.
            (NodeState::Lost, AllocStatus::Lost) => {
                alloc.ready_since == alloc.changed_at && alloc.changed_at >= node.state_since
            }
            // Its node has returned, and has yet to report. The last notes are loss and return.
            (NodeState::Ready, AllocStatus::Pending) => {
                alloc.notes.iter().rev().nth(1).is_some_and(|loss| loss.at == alloc.ready_since)
            }
            _ => false,
        };
        let has_exited = || {
            !alloc.tasks.is_empty() && alloc.tasks.values().all(|it| it.phase == TaskPhase::Ended)
        };
        let should_run = || {
            alloc.desired == Desired::Run
                && job.version(alloc.version).is_some()
                && self.is_still_needed(alloc)
                && self.has_its_copies(alloc)
        };
        let since =
            if node.state == NodeState::Lost { node.state_since } else { alloc.ready_since };
        (was_ready && !has_exited() && should_run()).then_some(since)
    }

    /// False if a lost node was revoked, or another node has had its address since.
    fn keeps_its_ports(&self, node: &Node) -> bool {
        let took_over = |other: &Node| {
            (other.state == NodeState::Ready || other.state_since > node.state_since)
                && other.advertised_address() == node.advertised_address()
        };
        node.state == NodeState::Ready
            || !(self.is_node_revoked(&node.name) || self.nodes().any(|other| took_over(other)))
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
