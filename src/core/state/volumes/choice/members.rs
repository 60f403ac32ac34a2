//! Which copies and jobs belong to a choice, and why a copy can't be chosen.

use std::collections::{BTreeMap, BTreeSet};

use super::CopyChoice;
use crate::limits::{MOVE_REPLICAS_MAX, MOVE_VOLUMES_MAX};
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::volumes::volume::{VolumeId, VolumeUse};
use crate::state::State;
use crate::state::volumes::{CopyId, CopyState, OperationKind, job_in_words};

/// Why a copy can't be chosen. Each `job` is a name as the project of the request may see it.
#[derive(Debug, thiserror::Error)]
pub enum CopyChoiceError {
    #[error("node {0} is not connected; start its agent, or choose another copy")]
    NodeDown(NodeName),
    #[error("volume {name} on {node} {why}; see: orch volume status {name}")]
    Unusable { name: String, node: NodeName, why: &'static str },
    #[error("volume {0} is being moved; wait, or: orch volume move {0} --cancel")]
    Moving(String),
    #[error("volume {name} is part of {kind} {id}; wait for it or cancel it, see: orch status")]
    Busy { name: String, kind: OperationKind, id: u64 },
    #[error(
        "{job} has a copy of volume {name} for each replica, so that none can be chosen for all; \
         to give a replica other data, stop the job, then: orch volume save {name} FILE --node \
         {node} -p {project}, and for the replica's copy: orch volume restore {name} FILE --node \
         NODE -p {project}"
    )]
    PerReplica { job: String, name: String, node: NodeName, project: ProjectName },
    #[error(
        "{node} lacks a whole copy of {missing}, which the same jobs need; choose another node, or \
         bring the data there with orch volume save and orch volume restore --node {node}"
    )]
    Apart { node: NodeName, missing: String },
    #[error("{0} runs on another copy, on a node that its framework chooses; end its task first")]
    Framework(String),
    #[error(
        "more than {MOVE_VOLUMES_MAX} volumes or {MOVE_REPLICAS_MAX} jobs belong together; use \
         orch volume save and restore"
    )]
    TooLarge,
}

/// A job or a step of it, with the volumes that keep it on a node.
pub(super) struct BoundPart<'s> {
    pub(super) id: &'s JobId,
    pub(super) job: &'s JobSpec,
    /// That of the job or the step.
    pub(super) spec: &'s JobSpec,
    pub(super) uses: Vec<VolumeUse>,
}

impl BoundPart<'_> {
    pub(super) fn mount_of(&self, id: &VolumeId) -> Option<&VolumeUse> {
        self.uses.iter().find(|mount| mount.id == *id)
    }
}

/// Whether the placement rules of two jobs keep all their replicas on one node.
fn run_together(one: &BoundPart<'_>, other: &BoundPart<'_>) -> bool {
    let follows = |first: &BoundPart<'_>, second: &BoundPart<'_>| {
        first.job.placement.with.contains(second.id)
    };
    let is_group = one.id.project == other.id.project
        && one.job.placement.together.is_some()
        && one.job.placement.together == other.job.placement.together;
    is_group
        || (one.spec.runs_alone()
            && other.spec.runs_alone()
            && (follows(one, other) || follows(other, one)))
}

impl State {
    /// The copy `named` on a node, with all that has to be on the same node.
    ///
    /// # Errors
    /// Why it can't be chosen, in words for the project `reader`.
    pub fn plan_choice(
        &self,
        named: &VolumeId,
        node: &NodeName,
        reader: &ProjectName,
    ) -> Result<CopyChoice, CopyChoiceError> {
        self.check_choosable(named, node)?;
        let (id, _) = CopyId::parse(named, node);
        let mut parts = self.bound_parts();
        let mut choice = CopyChoice {
            project: reader.clone(),
            node: node.clone(),
            copies: vec![named.clone()],
            jobs: BTreeSet::new(),
            scope: self.spare_pinned(&mut parts, &id, node),
        };
        let separate = parts.iter().find(|part| {
            part.mount_of(&id).is_some_and(|mount| self.has_copy_per_replica(part, mount))
        });
        match separate {
            Some(part) => self.add_replica(&mut choice, named, part, &parts)?,
            None => self.add_members(&mut choice, named, &parts)?,
        }
        choice.copies.iter().try_for_each(|named| self.check_choosable(named, node))?;
        let task = self
            .displaced_allocs(&choice)
            .into_iter()
            .find(|alloc| !alloc.ended() && self.frameworks.of_job(&alloc.job).is_some());
        match task {
            Some(task) => Err(CopyChoiceError::Framework(job_in_words(&task.job, reader))),
            None => Ok(choice),
        }
    }

    /// Adds the jobs that mount the copy `named` or run beside those, with their other volumes.
    fn add_members(
        &self,
        choice: &mut CopyChoice,
        named: &VolumeId,
        parts: &[BoundPart<'_>],
    ) -> Result<(), CopyChoiceError> {
        let node = &choice.node;
        let (id, _) = CopyId::parse(named, node);
        let is_outdated = self.volumes.outdated_copy(node, named).is_some();
        let mut missing = Vec::new();
        let mut volumes = BTreeSet::from([id]);
        let mut members: BTreeMap<usize, &BoundPart<'_>> = BTreeMap::new();
        loop {
            let next = parts.iter().enumerate().find(|(place, part)| {
                !members.contains_key(place)
                    && (part.uses.iter().any(|mount| volumes.contains(&mount.id))
                        || members.values().any(|member| run_together(part, member)))
            });
            let Some((place, part)) = next else { break };
            members.insert(place, part);
            for mount in &part.uses {
                if self.has_copy_per_replica(part, mount) {
                    return Err(self.per_replica_refusal(choice, part, &mount.id));
                }
                if volumes.insert(mount.id.clone()) && self.has_kept_data(&mount.id) {
                    let job = job_in_words(part.id, &choice.project);
                    // If the chosen copy is outdated, an outdated one has the data of the same moment.
                    let further =
                        self.whole_copies(&mount.id, node).into_iter().min_by_key(|copy| {
                            self.volumes.outdated_copy(node, copy).is_some() != is_outdated
                        });
                    match further {
                        Some(copy) => choice.copies.push(copy),
                        None => missing.push(format!("volume {} of {job}", mount.id.name)),
                    }
                }
            }
            if volumes.len() > MOVE_VOLUMES_MAX || members.len() > MOVE_REPLICAS_MAX {
                return Err(CopyChoiceError::TooLarge);
            }
        }
        if !missing.is_empty() {
            return Err(CopyChoiceError::Apart { node: node.clone(), missing: missing.join(", ") });
        }
        choice.jobs = members.values().map(|part| part.id.clone()).collect();
        Ok(())
    }

    pub(super) fn per_replica_refusal(
        &self,
        choice: &CopyChoice,
        part: &BoundPart<'_>,
        id: &VolumeId,
    ) -> CopyChoiceError {
        CopyChoiceError::PerReplica {
            job: job_in_words(part.id, &choice.project),
            name: id.name.clone(),
            node: choice.node.clone(),
            project: self.volume_project(id),
        }
    }

    /// Only a copy that is known to be there and whole can be chosen.
    pub(super) fn check_choosable(
        &self,
        named: &VolumeId,
        node: &NodeName,
    ) -> Result<(), CopyChoiceError> {
        if self.node(node).is_none_or(|node| node.state != NodeState::Ready) {
            return Err(CopyChoiceError::NodeDown(node.clone()));
        }
        if let Some(one) = self.volumes.operation_against_choice(node, named) {
            let name = named.name.clone();
            return Err(CopyChoiceError::Busy { name, kind: one.order.kind, id: one.id });
        }
        let (id, _) = CopyId::parse(named, node);
        // The choice cancels a move back, whose source may be lost.
        let open =
            self.volumes.moves().filter(|one| one.phase.is_open() && !one.replaces(node, named));
        let mut moving = open.flat_map(|one| &one.members.volumes);
        if let Some(source) = moving.find(|source| CopyId::parse(source, node).0 == id) {
            // Its switch would give the jobs yet another copy.
            return Err(CopyChoiceError::Moving(source.name.clone()));
        }
        self.defect_of(named, node).map_or(Ok(()), |why| {
            Err(CopyChoiceError::Unusable { name: named.name.clone(), node: node.clone(), why })
        })
    }

    pub(in crate::volumes) fn defect_of(
        &self,
        named: &VolumeId,
        node: &NodeName,
    ) -> Option<&'static str> {
        let (id, copy) = CopyId::parse(named, node);
        let volume = self.volumes.get(&id);
        let known = volume.and_then(|volume| volume.copies.get(&copy));
        match self.state_of_copy(node, named) {
            None => Some("is not a recorded copy of a named volume"),
            Some(CopyState::Left) => None,
            Some(CopyState::Incoming | CopyState::Discarded) => {
                Some("is incomplete, or is being removed")
            }
            Some(CopyState::Gone(_)) => Some("has lost its data"),
            Some(CopyState::New) if !self.is_unreachable(volume?, &copy) => {
                Some("has not been used yet")
            }
            _ if known?.is_disposable => Some("is disposable, and keeps no job there"),
            _ if known?.is_unlisted => Some("has not been listed by its node yet"),
            Some(CopyState::New | CopyState::Current | CopyState::Aside(_)) => None,
        }
    }

    /// The jobs and steps that a volume or another job may keep on a node.
    fn bound_parts(&self) -> Vec<BoundPart<'_>> {
        let followed =
            BTreeSet::from_iter(self.jobs().flat_map(|(_, job)| job.spec().placement.with.iter()));
        let mut parts = Vec::new();
        for (id, known) in self.jobs() {
            let job: &JobSpec = known.spec();
            if known.purged || matches!(job.kind, JobKind::System | JobKind::Framework) {
                continue;
            }
            let is_service = matches!(job.kind, JobKind::Service { .. });
            let has_rules = job.placement.together.is_some()
                || !job.placement.with.is_empty()
                || followed.contains(id);
            for part in job.parts() {
                let mut uses = self.volume_uses(part);
                uses.retain(|mount| match self.volumes.get(&mount.id) {
                    Some(volume) => !volume.is_disposable_for(id, mount),
                    None => !mount.is_disposable,
                });
                if !uses.is_empty() || (has_rules && is_service) {
                    parts.push(BoundPart { id, job, spec: part, uses });
                }
            }
        }
        parts
    }

    pub(super) fn has_copy_per_replica(&self, part: &BoundPart<'_>, mount: &VolumeUse) -> bool {
        let user = self.volumes.get(&mount.id).and_then(|volume| volume.users.get(part.id));
        let own = BTreeSet::from_iter(user.into_iter().flat_map(|user| user.replicas.values()));
        !part.spec.runs_alone() && (mount.is_per_replica || own.len() > 1)
    }

    /// Whether any node has data of a volume, or had it.
    fn has_kept_data(&self, id: &VolumeId) -> bool {
        self.volumes.get(id).is_some_and(|volume| volume.kept_copies().next().is_some())
            || self.volumes.inactive_copies().any(|(node, named, _)| {
                CopyId::parse(named, node).0 == *id
                    && self.volumes.outdated_copy(node, named).is_some()
            })
    }

    /// The copies of a volume on a node that can be chosen.
    pub(super) fn whole_copies(&self, id: &VolumeId, node: &NodeName) -> Vec<VolumeId> {
        let recorded = self.volumes.get(id).into_iter().flat_map(|volume| volume.on(node));
        let recorded = recorded.map(|(copy, _)| id.copy(copy.number));
        let inactive = self.volumes.inactive_copies();
        let inactive =
            inactive.filter(|(at, named, _)| *at == node && CopyId::parse(named, node).0 == *id);
        let inactive = inactive.map(|(_, named, _)| named.clone());
        recorded.chain(inactive).filter(|named| self.defect_of(named, node).is_none()).collect()
    }
}
