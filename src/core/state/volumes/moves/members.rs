//! Which volumes and replicas move together, and what keeps them from moving.

use std::collections::BTreeSet;

use crate::limits::{MOVE_REPLICAS_MAX, MOVE_VOLUMES_MAX, PROJECT_MOVES_MAX};
use crate::model::allocation::Allocation;
use crate::model::job::{JobKind, JobSpec, MountOptions};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::node::NodeState;
use crate::model::volume::VolumeId;
use crate::model::volume_move::{MoveMembers, MoveOrder, VolumeMove};
use crate::state::State;
use crate::state::volumes::binding::Replica;
use crate::state::volumes::{CopyId, job_in_words};

type ReplicaKey = (JobId, u32);

impl State {
    /// Checks all but whether the replicas fit on the new node. `own` is the move's ID, if it has begun.
    ///
    /// # Errors
    /// Why it can't be done, with the remedy.
    pub fn check_move(&self, order: &MoveOrder, own: Option<u64>) -> Result<MoveMembers, String> {
        let MoveOrder { project, volume, from, to, .. } = order;
        if from == to {
            return Err(format!("volume {} is on {to} already", volume.name));
        }
        for name in [from, to] {
            let why = match self.node(name) {
                None => "does not exist; see: orch node ls",
                Some(node) if node.is_simulated() => "is simulated; see: orch node ls",
                Some(node) if !node.checks_volumes() => "can't move volumes; upgrade its agent",
                Some(node) if node.state != NodeState::Ready && own.is_none() => {
                    "is not connected; see: orch node ls"
                }
                Some(_) => continue,
            };
            return Err(format!("node {name} {why}"));
        }
        let members = self.move_members(volume, from, project)?;
        // Its caller's permissions were checked for the projects that it had.
        let begun = own.and_then(|id| self.volumes.get_move(id)).filter(|_| !order.is_for_drain);
        let is_foreign = |job: &&JobId| {
            begun.is_some_and(|one| {
                job.project != *project
                    && one.members.jobs().iter().all(|it| it.project != job.project)
            })
        };
        if let Some(job) = members.jobs().into_iter().find(is_foreign) {
            return Err(format!(
                "{} now has to move too; start the move again",
                job_in_words(job, project)
            ));
        }
        let others =
            || self.volumes.moves().filter(|one| one.phase.is_open() && Some(one.id) != own);
        for member in &members.volumes {
            if let Some(other) = others().find(|other| other.reads(from, member)) {
                return Err(format!(
                    "volume {0} is being moved to {1}; wait, or: orch volume move {0} --cancel",
                    member.name, other.order.to
                ));
            }
            self.move_target(member, order, own, &[])?;
        }
        if others().filter(|other| other.order.project == *project).count() >= PROJECT_MOVES_MAX {
            return Err(format!(
                "project {project} has {PROJECT_MOVES_MAX} moves in progress, the limit; wait for one"
            ));
        }
        Ok(members)
    }

    /// All that shares a copy, a replica, a group or `placement.with` with a volume on a node.
    ///
    /// # Errors
    /// Why some of it can't leave the node, in words for the project `reader`.
    pub fn move_members(
        &self,
        volume: &VolumeId,
        node: &NodeName,
        reader: &ProjectName,
    ) -> Result<MoveMembers, String> {
        let mut members = MoveMembers::default();
        let (mut volumes, mut replicas) = (BTreeSet::from([volume.clone()]), BTreeSet::new());
        while !volumes.is_empty() || !replicas.is_empty() {
            if let Some(next) =
                volumes.pop_first().filter(|one| members.volumes.insert(one.clone()))
            {
                replicas.extend(self.replicas_of_copy(&next, node)?);
            }
            let next = replicas.pop_first();
            if let Some(next) = next.filter(|one| members.replicas.insert(one.clone())) {
                self.check_movable(&next.0, node, reader)?;
                volumes.extend(self.copies_of_replica(&next, node));
                let own = (next.0.clone(), 0)..=(next.0.clone(), u32::MAX);
                if members.replicas.range(own).nth(1).is_none() {
                    replicas.extend(self.companions(&next.0, node));
                }
            }
            if members.volumes.len() > MOVE_VOLUMES_MAX
                || members.replicas.len() > MOVE_REPLICAS_MAX
            {
                return Err(format!(
                    "more than {MOVE_VOLUMES_MAX} volumes or {MOVE_REPLICAS_MAX} replicas would have \
                     to move together; use orch volume save and restore"
                ));
            }
        }
        Ok(members)
    }

    fn check_movable(
        &self,
        id: &JobId,
        node: &NodeName,
        reader: &ProjectName,
    ) -> Result<(), String> {
        let Some(spec) = self.job(id).map(|job| job.spec()) else { return Ok(()) };
        let why = match spec.kind {
            JobKind::System => "is a system job; stop it first",
            JobKind::Framework => "runs where its framework chooses; end its task first",
            _ if self.has_home(spec) => {
                "also writes to a directory of the host or a volume with a driver, which can't be \
                 moved; make that a plain named volume, or mount the directory with ro"
            }
            _ => return Ok(()),
        };
        Err(format!("{} has to leave {node} with the volume, and {why}", job_in_words(id, reader)))
    }

    /// The options of each mount that a job or its steps have of a volume.
    pub fn mounts_of<'s>(&self, spec: &'s JobSpec, id: &VolumeId) -> Vec<Option<&'s MountOptions>> {
        let isolated = self.isolated_as(&spec.id()).map(|_| &spec.project);
        let all = spec.all_tasks().flat_map(|task| task.volumes.iter().map(move |one| (task, one)));
        all.filter(|(task, mount)| task.volume_of(mount, isolated).as_ref() == Some(id))
            .map(|(task, mount)| task.options.mounts.get(&mount.target))
            .collect()
    }

    /// A purged job may return, with the volumes that it had.
    fn may_mount(&self, job: &JobId, id: &VolumeId) -> bool {
        self.job(job).is_none_or(|job| !self.mounts_of(job.spec(), id).is_empty())
    }

    fn replica_of(&self, alloc: &Allocation) -> ReplicaKey {
        let slot = self.spec_of(alloc).map(|spec| Replica::new(&alloc.job, spec, alloc.index).slot);
        (alloc.job.clone(), slot.unwrap_or(alloc.index))
    }

    fn replicas_of_copy(
        &self,
        named: &VolumeId,
        node: &NodeName,
    ) -> Result<Vec<ReplicaKey>, String> {
        let (id, copy) = CopyId::parse(named, node);
        let name = &named.name;
        let Some(volume) = self.volumes.get(&id).filter(|one| one.copies.contains_key(&copy))
        else {
            return Err(format!(
                "{node} has no current copy of a named volume {name}; see: orch volume status {name}"
            ));
        };
        let why = match self.copy_status(volume, &copy) {
            _ if volume.copies[&copy].is_disposable => "is disposable, and keeps no job there",
            "present" | "unreachable" => "",
            "new" => "has not been used yet",
            _ => "has lost its data",
        };
        if !why.is_empty() {
            return Err(format!("volume {name} on {node} {why}; see: orch volume status {name}"));
        }
        let users = volume.users.iter().filter(|(job, _)| self.may_mount(job, &id));
        let known = users.flat_map(|(job, user)| {
            let own = user.replicas.iter().filter(|(_, own)| **own == copy);
            own.map(move |(slot, _)| (job.clone(), *slot))
        });
        Ok(known.chain(self.holders(&id, &copy).map(|alloc| self.replica_of(alloc))).collect())
    }

    fn copies_of_replica(&self, (job, slot): &ReplicaKey, node: &NodeName) -> Vec<VolumeId> {
        let spec = self.job(job).map(|job| job.spec());
        // It need not have started yet.
        let bound = spec.and_then(|spec| self.bound_copies(Replica::new(job, spec, *slot)).ok());
        let used = self.volumes.on(node).filter_map(|(id, volume)| {
            let copy = volume.users.get(job)?.replicas.get(slot)?;
            let known = volume.copies.get(copy)?;
            let is_needed = !known.is_disposable && (spec.is_some() || !known.is_gone());
            (is_needed && self.may_mount(job, id)).then(|| (id.clone(), copy))
        });
        let all = used.chain(bound.into_iter().flatten()).filter(|(_, copy)| copy.node == *node);
        all.map(|(id, copy)| id.copy(copy.number)).collect()
    }

    /// The replicas that have to be on the same node as those of a job.
    fn companions(&self, id: &JobId, node: &NodeName) -> Vec<ReplicaKey> {
        let Some(own) = self.job(id).map(|job| &job.spec().placement) else { return Vec::new() };
        let beside = self.allocs_on(node).filter(|alloc| {
            let spec = self.job(&alloc.job).map(|job| job.spec()).filter(|_| alloc.is_active());
            spec.is_some_and(|spec| {
                spec.kind != JobKind::System
                    && (own.with.contains(&alloc.job) || spec.placement.with.contains(id))
            })
        });
        let mut all: Vec<_> = beside.map(|alloc| self.replica_of(alloc)).collect();
        let group =
            own.together.clone().and_then(|name| self.groups.get(&(id.project.clone(), name)));
        for other in group.into_iter().flatten() {
            let Some(job) = self.job(other) else { continue };
            let count = job.replicas().clamp(1, MOVE_REPLICAS_MAX as u32 + 1);
            let slots = (0..count).chain(job.volume_nodes.keys().copied());
            let here = slots.map(|index| Replica::new(other, job.spec(), index).slot).filter(|slot| {
                !matches!(self.data_node(other, job.spec(), *slot), Ok(Some(home)) if home != node)
            });
            all.extend(here.map(|slot| (other.clone(), slot)));
        }
        all
    }

    /// The allocations on the old node that have not ended, and have to before the last pass.
    pub fn move_holders<'s>(&'s self, one: &'s VolumeMove) -> impl Iterator<Item = &'s Allocation> {
        self.allocs_on(&one.order.from).map(|alloc| &**alloc).filter(|alloc| {
            let mut copies = alloc.grant.volumes.iter().map(|grant| grant.id.copy(grant.number));
            !alloc.ended()
                && (copies.any(|copy| one.members.volumes.contains(&copy))
                    || one.members.replicas.contains(&self.replica_of(alloc)))
        })
    }

    /// What a move waits for before it stops its replicas.
    pub fn move_stop_wait(&self, one: &VolumeMove) -> Option<String> {
        let run = self.move_holders(one).find(|alloc| {
            let kind = self.job(&alloc.job).map(|job| job.spec().kind);
            alloc.is_active() && kind.is_some_and(|kind| !matches!(kind, JobKind::Service { .. }))
        });
        let run = run.map(|alloc| job_in_words(&alloc.job, &one.order.project));
        self.move_turn_wait(one).or(run.map(|name| format!("the run of {name} to end")))
    }

    /// That part of it during which it leaves its turn to others, which it may be waiting for.
    pub fn move_turn_wait(&self, one: &VolumeMove) -> Option<String> {
        if one.stopped_at.is_some() {
            return Some(format!("its jobs to be ready on {} again", one.order.from));
        }
        self.move_holders(one).filter(|alloc| alloc.is_active()).find_map(|alloc| {
            let job = self.job(&alloc.job)?;
            let name = job_in_words(&alloc.job, &one.order.project);
            if !matches!(job.spec().kind, JobKind::Service { .. }) {
                return None;
            }
            let stays = |index: &u32| !one.members.replicas.contains(&(alloc.job.clone(), *index));
            let others = || (0..job.replicas()).filter(stays);
            let ready = others().filter(|index| self.is_replica_ready(&alloc.job, *index)).count();
            (alloc.available() && ready < others().count().min(job.min_available() as usize))
                .then(|| format!("the other replicas of {name} to be ready"))
        })
    }

    fn is_replica_ready(&self, job: &JobId, index: u32) -> bool {
        self.live_in(job, index).any(|alloc| alloc.available())
    }

    /// The replicas of services among the members that should run.
    pub fn moved_services<'s>(
        &'s self,
        members: &'s MoveMembers,
    ) -> impl Iterator<Item = (&'s JobId, u32, &'s JobSpec)> {
        members.replicas.iter().filter_map(|(id, index)| {
            let job = self.job(id).filter(|job| job.active() && *index < job.replicas())?;
            matches!(job.spec().kind, JobKind::Service { .. }).then(|| (id, *index, &**job.spec()))
        })
    }

    /// The job of one of those that is not ready.
    pub fn unready_member<'s>(&'s self, one: &'s VolumeMove) -> Option<&'s JobId> {
        let mut all = self.moved_services(&one.members);
        all.find(|(id, index, _)| !self.is_replica_ready(id, *index)).map(|(id, ..)| id)
    }
}
