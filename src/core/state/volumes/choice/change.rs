//! The command that gives jobs the chosen copies, and stops them on the others.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired, StopReason};
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::reason::Reason;
use crate::model::volumes::volume::{VolumeEvent, VolumeId};
use crate::state::machine::cost;
use crate::state::volumes::table::RecordOrigin;
use crate::state::volumes::{CopyId, Volume};
use crate::state::{ApplyContext, Rejected, RejectedCode, State};

/// The copies on a node that jobs get from now on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyChoice {
    /// The project of a volume that has no record any more.
    pub project: ProjectName,
    pub node: NodeName,
    /// The named volumes, with the names that their copies have on the node.
    pub copies: Vec<VolumeId>,
    /// The jobs that mount them, or have to run beside those.
    pub jobs: BTreeSet<JobId>,
    pub scope: ChoiceScope,
}

/// The replicas that get the chosen copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChoiceScope {
    /// Those of all jobs, also of purged ones.
    #[default]
    All,
    /// Those of the choice's jobs, since other jobs have data of their own.
    Jobs,
    /// The replica with this number of the choice's job, since the others have data of their own.
    Replica(u32),
}

impl CopyChoice {
    /// The chosen copy of each volume.
    pub(in crate::volumes) fn by_volume(&self) -> BTreeMap<VolumeId, CopyId> {
        self.copies.iter().map(|named| CopyId::parse(named, &self.node)).collect()
    }

    /// Whether a replica gets the chosen copies.
    pub fn includes(&self, job: &JobId, index: u32) -> bool {
        match self.scope {
            ChoiceScope::All => true,
            ChoiceScope::Jobs => self.jobs.contains(job),
            ChoiceScope::Replica(own) => own == index && self.jobs.contains(job),
        }
    }

    /// Whether a copy stays with a replica that is not part of the choice.
    pub fn spares(&self, volume: &Volume, copy: &CopyId) -> bool {
        volume.users.iter().any(|(job, user)| {
            user.replicas.iter().any(|(index, own)| own == copy && !self.includes(job, *index))
        })
    }
}

impl Volume {
    /// The one of these copies that an operator has chosen, unless another may have been used since.
    pub(in crate::volumes) fn chosen_among<'c>(&self, copies: &[&'c CopyId]) -> Option<&'c CopyId> {
        let is_chosen = |id: &&CopyId| self.copies.get(*id).is_some_and(|copy| copy.is_chosen);
        let chosen = copies.iter().copied().find(is_chosen)?;
        let is_outdated = self.origin == RecordOrigin::Snapshot
            || copies.iter().any(|id| *id != chosen && self.is_assigned(id));
        if is_outdated { None } else { Some(chosen) }
    }
}

impl State {
    /// The nodes that have a copy of a chosen volume.
    fn nodes_with_copies(&self, choice: &CopyChoice) -> BTreeSet<&NodeName> {
        let volumes = choice.by_volume().into_keys().filter_map(|id| self.volumes.get(&id));
        volumes.flat_map(|volume| volume.copies.keys()).map(|copy| &copy.node).collect()
    }

    /// The allocations that have to end for a choice, also lost ones that would run again with
    /// their node. A system job stays, since it uses the copy of each node.
    pub fn displaced_allocs(&self, choice: &CopyChoice) -> Vec<&Allocation> {
        let chosen = choice.by_volume();
        let has_other_copy = |alloc: &Allocation| {
            alloc.grant.volumes.iter().any(|grant| {
                let copy = chosen.get(&grant.id);
                copy.is_some_and(|copy| copy.node != alloc.node || copy.number != grant.number)
            })
        };
        let is_displaced =
            |alloc: &Allocation| match self.job(&alloc.job).map(|job| job.spec().kind) {
                None | Some(JobKind::System) => false,
                Some(JobKind::Service { .. }) if choice.jobs.contains(&alloc.job) => {
                    alloc.node != choice.node || has_other_copy(alloc)
                }
                Some(_) => has_other_copy(alloc),
            };
        let on_nodes = self.nodes_with_copies(choice).into_iter().flat_map(|it| self.allocs_on(it));
        let of_jobs = choice.jobs.iter().flat_map(|job| self.allocs_of(job));
        let mut found = BTreeMap::new();
        for alloc in on_nodes.chain(of_jobs) {
            let may_return = alloc.status == AllocStatus::Lost && alloc.desired == Desired::Run;
            if (!alloc.ended() || may_return)
                && choice.includes(&alloc.job, alloc.index)
                && is_displaced(alloc)
            {
                found.insert(alloc.id, &**alloc);
            }
        }
        found.into_values().collect()
    }
}

impl ApplyContext<'_> {
    pub(in crate::volumes) fn choose_copies(
        &mut self,
        choice: &CopyChoice,
    ) -> Result<(), Rejected> {
        let node = &choice.node;
        for named in &choice.copies {
            self.work.add_each(self.state.volumes.moves.len(), cost::LOOKUP);
            let checked = self.state.check_choosable(named, node);
            checked.map_err(|error| Rejected::new(RejectedCode::Conflict, error.to_string()))?;
        }
        self.end_moves_for(choice);
        self.stop_displaced(choice);
        self.reactivate_anonymous(choice);
        for named in &choice.copies {
            self.reactivate_copy(node, named, &choice.project);
            let (id, copy) = CopyId::parse(named, node);
            self.assign_chosen(choice, &id, &copy);
            self.record_consent(&id, &copy);
        }
        for job in &choice.jobs {
            self.redirect_replicas(job, node, &|index| choice.includes(job, index));
        }
        Ok(())
    }

    fn stop_displaced(&mut self, choice: &CopyChoice) {
        let Some(first) = choice.copies.first() else { return };
        for node in self.state.nodes_with_copies(choice) {
            self.work.add_each(self.state.allocs_on(node).count(), 2 * cost::LOOKUP);
        }
        choice.jobs.iter().for_each(|job| self.count_allocs_of(job));
        let why = Reason::VolumeChanged { volume: first.name.as_str().into() };
        for mut alloc in Vec::from_iter(self.state.displaced_allocs(choice).into_iter().cloned()) {
            if alloc.ended() {
                self.work.add(cost::ALLOCATION);
                alloc.desired = Desired::Stop(StopReason::Moved);
                self.add_note(&mut alloc, Reason::Stopping { cause: why.clone().into() });
                self.state.put_alloc(alloc);
                continue;
            }
            let mut volumes = alloc.grant.volumes.iter().map(|it| self.state.volumes.get(&it.id));
            if volumes.any(|volume| volume.is_some_and(|it| !it.users.contains_key(&alloc.job))) {
                // Otherwise a late report of its first start would bind the job to the other copy.
                self.assign_volumes(&alloc);
            }
            self.request_stop_with_message(alloc.id, StopReason::Moved, &why);
        }
    }

    /// Lets the replicas that return to the node mount the anonymous volumes that a move has left.
    fn reactivate_anonymous(&mut self, choice: &CopyChoice) {
        let state = &*self.state;
        self.work.add_each(state.volumes.inactive.len(), cost::SCAN);
        let returns = |job: &JobId, index: &u32| {
            let known = state.job(job).and_then(|job| job.volume_nodes.get(index));
            choice.jobs.contains(job) && choice.includes(job, *index) && known != Some(&choice.node)
        };
        let own = state.volumes.inactive_copies().filter(|(node, named, copy)| {
            **node == choice.node
                && copy.replica.as_ref().is_some_and(|((job, index), _)| returns(job, index))
                && state.volumes.outdated_copy(node, named).is_some()
        });
        for key in Vec::from_iter(own.map(|(node, named, _)| (node.clone(), named.clone()))) {
            self.state.volumes.inactive.remove(&key);
        }
    }

    fn assign_chosen(&mut self, choice: &CopyChoice, id: &VolumeId, chosen: &CopyId) {
        let mut lost = self.state.lost_copies(id);
        let has_lost_writes = self.state.volumes.writes_lost_at.is_some();
        let Some(volume) = self.state.volumes.get_mut(id) else { return };
        lost.retain(|copy| {
            let is_unrecovered = volume.copies.get(copy).is_some_and(|it| it.is_unrecovered);
            is_unrecovered || (volume.is_assigned(copy) && !choice.spares(volume, copy))
        });
        if let ChoiceScope::Replica(index) = choice.scope {
            for job in &choice.jobs {
                volume.users.entry(job.clone()).or_default().replicas.insert(index, chosen.clone());
            }
        } else {
            for (_, user) in volume.users.iter_mut().filter(|(job, _)| choice.includes(job, 0)) {
                self.work.add_each(1 + user.replicas.len(), cost::LOOKUP);
                if BTreeSet::from_iter(user.replicas.values()).len() > 1 {
                    // The job was purged or scaled down. If those replicas return, they must not share.
                    user.replicas.retain(|slot, _| *slot == 0);
                }
                user.replicas.values_mut().for_each(|own| *own = chosen.clone());
            }
        }
        volume.origin = RecordOrigin::Placement;
        for (other, copy) in &mut volume.copies {
            copy.is_chosen = other == chosen;
            if copy.is_chosen {
                copy.is_confirmed = has_lost_writes;
                copy.settle_handover();
            }
            // A returned copy of a replica that keeps its own still awaits a choice.
            let last = copy.last_write.as_ref();
            let own = last.and_then(|last| volume.users.get(&last.job)?.replicas.get(&last.index));
            if copy.is_chosen || own.is_none_or(|own| own == chosen) {
                copy.settle_return();
            }
        }
        // As after a restore, nothing waits for a lost copy any more.
        lost.iter().for_each(|lost| self.replace_copy(id, lost, chosen));
        self.emit_volume(id, chosen, VolumeEvent::Chosen);
    }
}
