//! Which volumes and replicas move together, and what keeps them from moving.

use std::collections::{BTreeMap, BTreeSet};

use super::ties::{MoveMember, MoveTies, TieCause};
use crate::limits::{MOVE_REPLICAS_MAX, MOVE_VOLUMES_MAX, PROJECT_MOVES_MAX};
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec, MountOptions};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::data::DataMount;
use crate::model::volumes::moves::{MoveMembers, MoveOrder, VolumeMove};
use crate::model::volumes::volume::VolumeId;
use crate::replay::AgentFeature;
use crate::state::State;
use crate::state::format::Rule;
use crate::state::volumes::binding::Replica;
use crate::state::volumes::{AsideCause, CopyId, CopyState, job_in_words};

type ReplicaKey<'s> = (&'s JobId, u32);

/// What keeps the volumes and replicas of one node together.
#[derive(Default)]
struct NodeLinks<'s> {
    replicas: BTreeMap<VolumeId, Vec<ReplicaKey<'s>>>,
    volumes: BTreeMap<ReplicaKey<'s>, Vec<VolumeId>>,
    running: BTreeMap<&'s JobId, Vec<ReplicaKey<'s>>>,
    /// The replicas that name a job in `placement.with`.
    followers: BTreeMap<&'s JobId, Vec<ReplicaKey<'s>>>,
}

impl<'s> NodeLinks<'s> {
    fn add(&mut self, volume: VolumeId, replica: ReplicaKey<'s>) {
        self.replicas.entry(volume.clone()).or_default().push(replica);
        self.volumes.entry(replica).or_default().push(volume);
    }
}

/// The search for the members of a move, up to the first that can't leave the node.
#[derive(Default)]
struct MemberSearch {
    members: MoveMembers,
    ties: MoveTies,
    refusal: Option<String>,
}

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
                Some(node) if AgentFeature::MovesVolumes.is_missing_on(node) => {
                    "can't move volumes; upgrade its agent"
                }
                // A move that has begun waits for the node, and `require_stopped` guards its
                // switch.
                Some(node) if node.state != NodeState::Ready && own.is_none() => {
                    "is not connected; see: orch node ls"
                }
                Some(_) => continue,
            };
            return Err(format!("node {name} {why}"));
        }
        let members = self.move_members(volume, order.replica.as_ref(), from, project)?;
        self.check_move_unfenced(order, &members).map_err(|refusal| refusal.message)?;
        // Its caller's permissions were checked for the projects that it had.
        let begun =
            if order.is_for_drain { None } else { own.and_then(|id| self.volumes.get_move(id)) };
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
        if order.replica.is_some() && own.is_none() {
            // Until an earlier move has settled, it decides where its replicas run.
            let mut active = self.volumes.moves().filter(|one| one.is_active());
            if let Some(other) =
                active.find(|one| !one.members.replicas.is_disjoint(&members.replicas))
            {
                return Err(format!(
                    "the jobs of volume {} are in a move to {}; wait for it, see: orch volume moves",
                    volume.name, other.order.to
                ));
            }
        }
        for member in &members.volumes {
            let explained = |why: String| why + &self.why_volume_moves(order, member);
            if let Some(other) = others().find(|other| other.reads(from, member)) {
                // Two moves would each make their own copy the current one.
                return Err(explained(format!(
                    "volume {0} is being moved to {1}; wait, or: orch volume move {0} --cancel",
                    member.name, other.order.to
                )));
            }
            let has_runtime = self.node(to).is_some_and(|node| {
                if member.is_process {
                    node.runtimes.contains("process")
                } else {
                    node.has_engine()
                }
            });
            if !has_runtime && own.is_none() {
                return Err(explained(format!(
                    "{to} lacks the runtime of volume {}; choose another node",
                    member.name
                )));
            }
            self.move_target(member, order, own, &[]).map_err(explained)?;
        }
        if others().filter(|other| other.order.project == *project).count() >= PROJECT_MOVES_MAX {
            return Err(format!(
                "project {project} has {PROJECT_MOVES_MAX} moves in progress, the limit; wait for one"
            ));
        }
        Ok(members)
    }

    /// All that shares a copy, a replica, a group or `placement.with` with a volume on a node.
    /// `replica` is that of an anonymous volume.
    ///
    /// # Errors
    /// Why some of it can't leave the node, in words for the project `reader`.
    pub fn move_members(
        &self,
        volume: &VolumeId,
        replica: Option<&(JobId, u32)>,
        node: &NodeName,
        reader: &ProjectName,
    ) -> Result<MoveMembers, String> {
        if let Some((id, index)) = replica {
            let name = &volume.name;
            if !self.has(Rule::AnonymousMoves) {
                return Err(format!(
                    "anonymous volume {name} only moves with a named one before format {}; upgrade \
                     all servers, see: orch help upgrade",
                    Rule::AnonymousMoves.format()
                ));
            }
            if !self.has_anonymous_on(id, *index, node)
                || self.volumes.inactive_copy(node, volume).is_some()
            {
                return Err(format!(
                    "volume {name} on {node} is not the current one of {id}.{index}; see: orch volume ls"
                ));
            }
        }
        let search = self.search_members(volume, replica, node, reader);
        search.refusal.map_or(Ok(search.members), Err)
    }

    /// Why each volume and job of a move but the requested one has to move, in words.
    pub fn move_reasons(&self, order: &MoveOrder) -> Vec<String> {
        self.ties_of(order).into_sentences()
    }

    /// The end of a refusal that is about a job of a move: the links that make it a member.
    pub fn why_job_moves(&self, order: &MoveOrder, job: &JobId) -> String {
        self.explain_member(&self.ties_of(order), &MoveMember::Job(job.clone()))
    }

    /// The same for a named volume.
    pub fn why_volume_moves(&self, order: &MoveOrder, volume: &VolumeId) -> String {
        self.explain_member(&self.ties_of(order), &MoveMember::Volume(volume.clone()))
    }

    fn ties_of(&self, order: &MoveOrder) -> MoveTies {
        self.search_members(&order.volume, order.replica.as_ref(), &order.from, &order.project).ties
    }

    fn explain_member(&self, ties: &MoveTies, member: &MoveMember) -> String {
        if self.has(Rule::MoveTies) { ties.explain(member) } else { String::new() }
    }

    fn search_members(
        &self,
        volume: &VolumeId,
        replica: Option<&(JobId, u32)>,
        node: &NodeName,
        reader: &ProjectName,
    ) -> MemberSearch {
        let links = self.links_on(node);
        let mut search = MemberSearch::default();
        let mut jobs = BTreeSet::new();
        let mut groups = BTreeSet::new();
        let mut volumes: Vec<(&VolumeId, TieCause<'_>)> = Vec::new();
        let mut replicas: Vec<(ReplicaKey<'_>, TieCause<'_>)> = Vec::new();
        match replica {
            Some((id, index)) => replicas.push(((id, *index), TieCause::Requested)),
            None => volumes.push((volume, TieCause::Requested)),
        }
        while !volumes.is_empty() || !replicas.is_empty() {
            if let Some((next, cause)) = volumes.pop()
                && search.members.volumes.insert(next.clone())
            {
                search.ties.add(self, MoveMember::Volume(next.clone()), cause, reader);
                if let Err(why) = self.check_source(next, node) {
                    let member = MoveMember::Volume(next.clone());
                    search.refusal = Some(why + &self.explain_member(&search.ties, &member));
                    break;
                }
                let users = links.replicas.get(next).into_iter().flatten();
                replicas.extend(users.map(|user| (*user, TieCause::Volume(next))));
            }
            if let Some(((id, slot), cause)) = replicas.pop()
                && search.members.replicas.insert((id.clone(), slot))
            {
                let mounted = links.volumes.get(&(id, slot)).into_iter().flatten();
                volumes.extend(mounted.map(|volume| (volume, TieCause::Mount(id))));
                if jobs.insert(id) {
                    search.ties.add(self, MoveMember::Job(id.clone()), cause, reader);
                    if let Err(why) = self.check_movable(id, node, reader) {
                        let member = MoveMember::Job(id.clone());
                        search.refusal = Some(why + &self.explain_member(&search.ties, &member));
                        break;
                    }
                    let placement = self.job(id).map(|job| &job.spec().placement);
                    let with = placement.into_iter().flat_map(|placement| &placement.with);
                    let with = with.filter_map(|other| links.running.get(other));
                    let followers = placement.and(links.followers.get(id));
                    let with = with.chain(followers).flatten();
                    replicas.extend(with.map(|other| (*other, TieCause::With(id))));
                    let group = placement.and_then(|placement| placement.together.clone());
                    let group = group.map(|name| (id.project.clone(), name));
                    let group = group.filter(|group| groups.insert(group.clone()));
                    let others =
                        group.and_then(|group| self.groups.get(&group)).into_iter().flatten();
                    let others = others
                        .take(MOVE_REPLICAS_MAX + 1)
                        .flat_map(|other| self.group_replicas(other, node));
                    replicas.extend(others.map(|other| (other, TieCause::Group(id))));
                }
            }
            if search.members.volumes.len() > MOVE_VOLUMES_MAX
                || search.members.replicas.len() > MOVE_REPLICAS_MAX
            {
                search.refusal = Some(format!(
                    "more than {MOVE_VOLUMES_MAX} volumes or {MOVE_REPLICAS_MAX} replicas would have \
                     to move together; use orch volume save and restore"
                ));
                break;
            }
        }
        search
    }

    fn check_movable(
        &self,
        id: &JobId,
        node: &NodeName,
        reader: &ProjectName,
    ) -> Result<(), String> {
        let Some(job) = self.job(id) else { return Ok(()) };
        let spec = job.spec();
        let here = self.data_homes(job).filter(|(_, home)| home.node == *node);
        let mut mounts = here.flat_map(|(_, home)| home.mounts(spec));
        let has_host_data = mounts.any(|mount| matches!(mount, DataMount::HostPath(_)));
        let why = match spec.kind {
            JobKind::System => "is a system job; stop it first",
            JobKind::Framework => "runs where its framework chooses; end its task first",
            _ if self.has_home(spec) || has_host_data => {
                "also writes to a directory of the host or a volume with a driver, which can't be \
                 moved; make that a plain named volume, or mount the directory with ro"
            }
            _ => return Ok(()),
        };
        Err(format!("{} has to leave {node} with the volume, and {why}", job_in_words(id, reader)))
    }

    /// The options of each mount that a job or its steps have of a volume.
    pub fn mounts_of<'s>(&self, spec: &'s JobSpec, id: &VolumeId) -> Vec<Option<&'s MountOptions>> {
        self.named_mounts(spec).filter(|(own, _)| own == id).map(|(_, how)| how).collect()
    }

    pub(in crate::volumes) fn named_mounts<'s>(
        &self,
        spec: &'s JobSpec,
    ) -> impl Iterator<Item = (VolumeId, Option<&'s MountOptions>)> + use<'s> {
        let isolated = self.isolated_as(&spec.id()).map(|_| &spec.project);
        let all = spec.all_tasks().flat_map(|task| task.volumes.iter().map(move |one| (task, one)));
        all.filter_map(move |(task, mount)| {
            Some((task.volume_of(mount, isolated)?, task.options.mounts.get(&mount.target)))
        })
    }

    pub(super) fn slot_of(&self, alloc: &Allocation) -> u32 {
        let slot = self.spec_of(alloc).map(|spec| Replica::new(&alloc.job, spec, alloc.index).slot);
        slot.unwrap_or(alloc.index)
    }

    fn check_source(&self, named: &VolumeId, node: &NodeName) -> Result<(), String> {
        let (id, copy) = CopyId::parse(named, node);
        let name = &named.name;
        let Some(volume) = self.volumes.get(&id).filter(|one| one.copies.contains_key(&copy))
        else {
            return Err(format!(
                "{node} has no current copy of a named volume {name}; see: orch volume status {name}"
            ));
        };
        let why = match self.copy_state(volume, &copy) {
            _ if volume.copies[&copy].is_disposable => "is disposable, and keeps no job there",
            CopyState::New if !self.is_unreachable(volume, &copy) => "has not been used yet",
            CopyState::Gone(_) => "has lost its data",
            // Its replicas would go with it, and it would seem the newer of the two.
            CopyState::Aside(AsideCause::Sent)
                if self.has(Rule::DataStamps) && volume.is_assigned(&copy) =>
            {
                "may be outdated, and awaits a choice"
            }
            _ => return Ok(()),
        };
        Err(format!("volume {name} on {node} {why}; see: orch volume status {name}"))
    }

    fn links_on(&self, node: &NodeName) -> NodeLinks<'_> {
        let mut links = NodeLinks::default();
        let mut mounted = BTreeMap::new();
        let mut of_purged = Vec::new();
        for (id, volume) in self.volumes.on(node) {
            for (job, user) in &volume.users {
                let mounted: &Option<BTreeSet<_>> = mounted.entry(job).or_insert_with(|| {
                    Some(self.named_mounts(self.job(job)?.spec()).map(|(id, _)| id).collect())
                });
                for (slot, copy) in user.replicas.iter().filter(|(_, copy)| copy.node == *node) {
                    let known = volume.copies.get(copy).filter(|known| !known.is_disposable);
                    let is_linked = known.is_some_and(|it| {
                        mounted.as_ref().map_or(!it.is_gone(), |all| all.contains(id))
                    });
                    let is_purged = self.job(job).is_none_or(|known| known.purged);
                    if is_linked && is_purged && self.has(Rule::MoveTies) {
                        of_purged.push((id.copy(copy.number), (job, *slot)));
                    } else if is_linked {
                        links.add(id.copy(copy.number), (job, *slot));
                    }
                }
            }
        }
        for alloc in self.allocs_on(node).filter(|alloc| !alloc.ended()) {
            let replica = (&alloc.job, self.slot_of(alloc));
            for grant in alloc.grant.volumes.iter() {
                let copy = CopyId { node: node.clone(), number: grant.number };
                let known = self.volumes.get(&grant.id).and_then(|volume| volume.copies.get(&copy));
                if known.is_some_and(|known| !known.is_disposable) {
                    links.add(grant.id.copy(grant.number), replica);
                }
            }
            let spec = self.job(&alloc.job).map(|job| job.spec());
            if let Some(spec) =
                spec.filter(|spec| alloc.is_active() && spec.kind != JobKind::System)
            {
                links.running.entry(&alloc.job).or_default().push(replica);
                for other in &spec.placement.with {
                    links.followers.entry(other).or_default().push(replica);
                }
            }
        }
        // A purged job may return, with those of its volumes that no other job uses.
        of_purged.retain(|(volume, _)| !links.replicas.contains_key(volume));
        for (volume, replica) in of_purged {
            links.add(volume, replica);
        }
        links
    }

    /// The replicas of a job in a group, except those with data on another node.
    fn group_replicas<'s>(&self, id: &'s JobId, node: &NodeName) -> Vec<ReplicaKey<'s>> {
        let Some(job) = self.job(id) else { return Vec::new() };
        let volumes =
            self.named_mounts(job.spec()).filter_map(|(volume, _)| self.volumes.get(&volume));
        let users =
            volumes.filter_map(|volume| volume.users.get(id)).filter(|user| !user.is_disposable);
        let copies = users.flat_map(|user| &user.replicas).filter(|(_, copy)| copy.node != *node);
        let elsewhere: BTreeSet<_> = copies.map(|(slot, _)| *slot).collect();
        let count = job.replicas().clamp(1, MOVE_REPLICAS_MAX as u32 + 1);
        let indices = (0..count).chain(job.volume_nodes.keys().copied());
        let slots = indices.map(|index| Replica::new(id, job.spec(), index).slot);
        slots.filter(|slot| !elsewhere.contains(slot)).map(|slot| (id, slot)).collect()
    }

    /// The allocations on the old node that have not ended, and have to before the last pass.
    pub fn move_holders<'s>(&'s self, one: &'s VolumeMove) -> impl Iterator<Item = &'s Allocation> {
        self.allocs_on(&one.order.from).map(|alloc| &**alloc).filter(|alloc| {
            let mut copies = alloc.grant.volumes.iter().map(|grant| grant.id.copy(grant.number));
            !alloc.ended()
                && (copies.any(|copy| one.members.volumes.contains(&copy))
                    || one.members.replicas.contains(&(alloc.job.clone(), self.slot_of(alloc))))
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

    /// Those that a move waits for: all but the ones that wait for another member to stop writing.
    pub(super) fn expected_services<'s>(
        &'s self,
        members: &'s MoveMembers,
    ) -> impl Iterator<Item = (&'s JobId, u32, &'s JobSpec)> {
        self.moved_services(members).filter(move |(id, index, _)| {
            self.awaited_writer(id, *index).is_none_or(|writer| !members.replicas.contains(writer))
        })
    }

    /// Since when each of those is ready, with its `min_healthy`.
    pub fn ready_members(&self, one: &VolumeMove) -> Vec<(Timestamp, Millis)> {
        let each = self.moved_services(&one.members).filter_map(|(id, index, spec)| {
            let alloc = self.live_in(id, index).find(|alloc| alloc.available())?;
            Some((alloc.ready_since, spec.update.min_healthy))
        });
        each.collect()
    }

    /// The job of one of those that is not ready.
    pub fn unready_member<'s>(&'s self, one: &'s VolumeMove) -> Option<&'s JobId> {
        let mut all = self.expected_services(&one.members);
        all.find(|(id, index, _)| !self.is_replica_ready(id, *index)).map(|(id, ..)| id)
    }
}
