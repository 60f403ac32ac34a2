//! Chooses the node for a set of volumes, by placing its replicas on trial beside those that
//! earlier sets and recoveries in progress have brought there.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::missing::{MissingVolume, Replicas, replicas_of, with_companions};
use super::sources::RecoverySource;
use super::{NodeInventory, RecoveryObstacle, VolumeRecoveryInputs, VolumeRecoveryScope};
use crate::limits::MOVE_VOLUMES_MAX;
use crate::model::jobs::job::{JobKind, JobSpec, VolumeSource};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::values::resources::ByteSize;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::moves::InactiveStatus;
use crate::model::volumes::volume::VolumeId;
use crate::scheduler::{Fleet, NodeRefusal, PlacementRequest, PreparedNodes, refusal_when_empty};
use crate::state::State;
use crate::state::volumes::{
    CopyId, CopyStatus, OperationKind, OperationOrder, OperationSource, OperationVolume,
    job_in_words,
};

/// A missing volume with the data that it gets.
pub(super) type SourcedVolume<'v> = (&'v MissingVolume, &'v RecoverySource<'v>);

/// A replica of a service, with a specification that does not wait for its volumes.
struct TrialReplica {
    id: JobId,
    index: u32,
    spec: JobSpec,
}

impl TrialReplica {
    fn all(state: &State, members: &Replicas) -> Vec<Self> {
        let each = members.iter().filter_map(|(id, index)| {
            let job = state.job(id).filter(|job| job.active() && *index < job.replicas())?;
            let mut spec = JobSpec::clone(job.spec());
            spec.placement.together = None;
            spec.placement.with.retain(|other| members.iter().all(|(id, _)| id != other));
            for task in &mut spec.tasks {
                task.volumes.retain(|mount| mount.source == VolumeSource::Tmpfs);
            }
            let is_service = matches!(spec.kind, JobKind::Service { .. });
            is_service.then(|| Self { id: id.clone(), index: *index, spec })
        });
        each.collect()
    }

    fn on<'r>(&'r self, state: &'r State, node: Option<&'r NodeName>) -> PlacementRequest<'r> {
        PlacementRequest {
            id: &self.id,
            version: state.job(&self.id).map_or(0, |job| job.current().version),
            spec: &self.spec,
            index: self.index,
            node,
            previous: state.live_in(&self.id, self.index).next().map(|alloc| &**alloc),
            failed: None,
            refused: None,
            prepared: PreparedNodes::default(),
            now: state.stamp().at,
            step: None,
        }
    }
}

/// The search for nodes, with what it has given to each so far.
pub(super) struct NodeChoice<'s> {
    state: &'s State,
    scope: &'s VolumeRecoveryScope,
    inputs: &'s VolumeRecoveryInputs,
    placed: Vec<(NodeName, TrialReplica)>,
    names: BTreeSet<(NodeName, VolumeId)>,
    /// Bytes, for containers and processes together, since those are often on one disk.
    written: BTreeMap<NodeName, u64>,
}

impl<'s> NodeChoice<'s> {
    pub(super) fn new(
        state: &'s State,
        scope: &'s VolumeRecoveryScope,
        inputs: &'s VolumeRecoveryInputs,
    ) -> Self {
        let mut placed = Vec::new();
        let mut names = BTreeSet::new();
        let mut written = BTreeMap::<NodeName, u64>::new();
        for one in state.volumes().open_operations() {
            let node = &one.order.node;
            let mut members = Replicas::new();
            for part in &one.order.volumes {
                names.insert((node.clone(), part.volume.clone()));
                let volume = state.volumes().get(&CopyId::parse(&part.volume, node).0);
                if let Some((volume, lost)) = volume.zip(part.replaces.as_ref()) {
                    members.extend(replicas_of(volume, lost, false));
                }
            }
            let replicas = TrialReplica::all(state, &with_companions(state, members));
            placed.extend(replicas.into_iter().map(|replica| (node.clone(), replica)));
            *written.entry(node.clone()).or_default() +=
                one.progress.total.saturating_sub(one.progress.done);
        }
        Self { state, scope, inputs, placed, names, written }
    }

    /// The orders that bring a set to the first node that fits, or else the obstacle of the node
    /// that was the most likely.
    pub(super) fn place(
        &mut self,
        set: &[SourcedVolume<'_>],
        members: &Replicas,
    ) -> Result<Vec<OperationOrder>, RecoveryObstacle> {
        let replicas = TrialReplica::all(self.state, members);
        let mut first = None;
        for node in self.candidates(set, members, &replicas)? {
            let checked = self.check_node(&node, set, members, &replicas);
            match checked.and_then(|()| self.orders(&node, set, members)) {
                Ok(orders) => {
                    let bytes = self.bytes(&node, set);
                    *self.written.entry(node.clone()).or_default() += bytes;
                    let parts = orders.iter().flat_map(|order| &order.volumes);
                    self.names.extend(parts.map(|part| (node.clone(), part.volume.clone())));
                    self.placed.extend(replicas.into_iter().map(|one| (node.clone(), one)));
                    return Ok(orders);
                }
                Err(why) => first = first.or(Some(why)),
            }
        }
        Err(first.unwrap_or(RecoveryObstacle::NoNode))
    }

    /// Whether a node has listed a current anonymous volume of a replica.
    fn has_anonymous(&self, node: &NodeName, job: &JobId, index: u32) -> bool {
        let mut listed = self.inputs.nodes.get(node).into_iter().flat_map(|it| &it.volumes);
        listed.any(|(named, one)| {
            one.anonymous.as_ref().is_some_and(|own| own.job == *job && own.index == index)
                && self.state.volumes().inactive_copy(node, named).is_none()
        })
    }

    /// The node that had the anonymous volumes of a replica, if they are known to be gone.
    pub(super) fn lost_anonymous(&self, job: &JobId, index: u32) -> Option<&'s NodeName> {
        let home = self.state.job(job)?.volume_nodes.get(&index)?;
        let is_known = self.state.node(home).is_none() || self.inputs.nodes.contains_key(home);
        (is_known && !self.has_anonymous(home, job, index)).then_some(home)
    }

    /// The nodes to which the members are bound by what they still have.
    fn bound_nodes(&self, members: &Replicas) -> BTreeSet<NodeName> {
        let state = self.state;
        let mut nodes = BTreeSet::new();
        for (id, index) in members {
            let Some(job) = state.job(id).filter(|job| !job.purged) else { continue };
            for mount in state.volume_uses(job.spec()) {
                if let Some(volume) = state.volumes().get(&mount.id)
                    && let Some(copy) = volume.users.get(id).and_then(|it| it.replicas.get(index))
                    && !mount.is_disposable
                    && !state.is_gone(volume, copy)
                {
                    nodes.insert(copy.node.clone());
                }
            }
            if state.has_home(job.spec()) {
                nodes.extend(job.homes.get(index).cloned());
            }
            if let Some(home) = state.data_home(id, job.spec(), *index)
                && home.mounts(job.spec()).any(|mount| matches!(mount, DataMount::HostPath(_)))
            {
                nodes.insert(home.node.clone());
            }
            if let Some(home) = job.volume_nodes.get(index)
                && self.has_anonymous(home, id, *index)
                && !self.scope.allow_empty
            {
                nodes.insert(home.clone());
            }
            if job.spec().placement.together.is_some() {
                let live = state.live_in(id, *index).filter(|alloc| alloc.is_active());
                nodes.extend(live.map(|alloc| alloc.node.clone()));
            }
        }
        nodes.retain(|node| state.node(node).is_some());
        nodes
    }

    /// The nodes to try, best first.
    fn candidates(
        &self,
        set: &[SourcedVolume<'_>],
        members: &Replicas,
        replicas: &[TrialReplica],
    ) -> Result<Vec<NodeName>, RecoveryObstacle> {
        let mut bound = Vec::from_iter(self.bound_nodes(members));
        bound.extend(self.scope.node.clone());
        bound.dedup();
        match &bound[..] {
            [] => {}
            [_] => return Ok(bound),
            [one, other, ..] => return Err(RecoveryObstacle::Apart(one.clone(), other.clone())),
        }
        let shown = set.iter().filter_map(|(one, _)| one.shown_node(self.scope));
        let copies = set.iter().filter_map(|(_, source)| source.node());
        let old = set.iter().map(|(one, _)| &one.copy.node);
        let mut wishes = Vec::from_iter(shown.chain(copies).chain(old).cloned());
        if let Some(replica) = replicas.first() {
            let mut fleet = self.fleet(None, replicas);
            wishes.extend(fleet.try_place(&replica.on(self.state, None)).map(|it| it.node));
        }
        let mut all = Vec::from_iter(self.inputs.nodes.keys().cloned());
        all.retain(|node| self.inventory(node, set).is_some());
        all.sort_by_cached_key(|node| {
            let wish = wishes.iter().position(|wish| wish == node).unwrap_or(usize::MAX);
            let used = self.names.iter().filter(|(other, _)| other == node).count();
            (wish, Reverse(self.free_bytes(node, set)), used)
        });
        Ok(all)
    }

    /// The listing of a node that takes new work, and volumes of these kinds.
    fn inventory(&self, name: &NodeName, set: &[SourcedVolume<'_>]) -> Option<&'s NodeInventory> {
        let node = self.state.node(name)?;
        let is_suitable = node.eligible
            && node.blocking_fault().is_none()
            && (node.has_engine() || set.iter().all(|(one, _)| one.id.is_process));
        if is_suitable { self.inputs.nodes.get(name) } else { None }
    }

    fn free_bytes(&self, node: &NodeName, set: &[SourcedVolume<'_>]) -> Option<u64> {
        let known = &self.inputs.nodes.get(node)?.free_bytes;
        let free = set.iter().filter_map(|(one, _)| known.get(&one.id.is_process)).min()?;
        Some(free.saturating_sub(self.written.get(node).copied().unwrap_or_default()))
    }

    /// The bytes that a set needs on a node. A snapshot only has the size of all its volumes.
    fn bytes(&self, to: &NodeName, set: &[SourcedVolume<'_>]) -> u64 {
        let mut snapshots = BTreeSet::new();
        let each = set.iter().filter_map(|(_, source)| match source {
            RecoverySource::Snapshot { snapshot, .. } => {
                snapshots.insert(snapshot.id.clone()).then_some(snapshot.bytes)
            }
            RecoverySource::Copy { node, .. } if node == to => None,
            RecoverySource::Copy { node, volume, .. } => self.inputs.listed(node, volume)?.size,
        });
        each.fold(0, u64::saturating_add)
    }

    /// The fleet with the earlier replicas that matter to these: those of their jobs, and those on
    /// one node or on any.
    fn fleet<'f>(&'f self, only: Option<&NodeName>, replicas: &[TrialReplica]) -> Fleet<'f> {
        let mut fleet = Fleet::new(self.state);
        for (node, earlier) in &self.placed {
            if only.is_none_or(|only| only == node) || replicas.iter().any(|it| it.id == earlier.id)
            {
                // One that does not fit takes no capacity.
                let _ = fleet.place_after(&earlier.on(self.state, Some(node)));
            }
        }
        fleet
    }

    fn check_node(
        &self,
        name: &NodeName,
        set: &[SourcedVolume<'_>],
        members: &Replicas,
        replicas: &[TrialReplica],
    ) -> Result<(), RecoveryObstacle> {
        let state = self.state;
        let node = self.inventory(name, set).and(state.node(name));
        let node = node.ok_or_else(|| RecoveryObstacle::UnsuitableNode(name.clone()))?;
        let refused = |id: &JobId, why: NodeRefusal| RecoveryObstacle::JobRefused {
            job: job_in_words(id, self.scope.project.as_ref().unwrap_or(&id.project)),
            node: name.clone(),
            why: Box::new(why),
        };
        for (id, _) in members {
            let job = state.job(id).filter(|job| !job.purged);
            let mut parts = job.into_iter().flat_map(|job| job.spec().parts());
            if let Some(why) = parts.find_map(|spec| refusal_when_empty(state, spec, node)) {
                return Err(refused(id, why));
            }
        }
        let mut fleet = self.fleet(Some(name), replicas);
        for replica in replicas {
            let refusals = fleet.place_after(&replica.on(state, Some(name))).err();
            match refusals.as_ref().and_then(|refusals| refusals.most_frequent()) {
                // It waits on any node.
                None | Some(NodeRefusal::Volume(_) | NodeRefusal::Project(_)) => {}
                Some(why) => return Err(refused(&replica.id, why.clone())),
            }
        }
        // Sparse files need less than a snapshot says, so the operator has the last word.
        let needed = self.bytes(name, set);
        match self.free_bytes(name, set) {
            Some(free) if free < needed && self.scope.node.is_none() => {
                let node = name.clone();
                Err(RecoveryObstacle::NoSpace {
                    node,
                    free: ByteSize(free),
                    needed: ByteSize(needed),
                })
            }
            _ => Ok(()),
        }
    }

    /// The first name of a volume under which a node keeps nothing. That of a discarded copy is
    /// refused until the copy is removed, since a further number would stay for good.
    fn free_name(&self, node: &NodeName, one: &MissingVolume, taken: &[VolumeId]) -> VolumeId {
        let table = self.state.volumes();
        let is_free = |number: &u32| {
            let named = one.id.copy(*number);
            let copy = CopyId { node: node.clone(), number: *number };
            let known = table.get(&one.id).and_then(|volume| volume.copies.get(&copy));
            let is_unused = match table.inactive_copy(node, &named) {
                Some(inactive) => inactive.status == InactiveStatus::Discarded,
                None => self.inputs.listed(node, &named).is_none(),
            };
            known.is_none_or(|known| known.status == CopyStatus::Missing && copy == one.copy)
                && is_unused
                && !taken.contains(&named)
                && !self.names.contains(&(node.clone(), named))
        };
        let own = (one.lost().is_some() && one.copy.node == *node).then_some(one.copy.number);
        one.id.copy(own.into_iter().chain(0..u32::MAX).find(is_free).unwrap_or_default())
    }

    /// The outdated anonymous volumes that a replica has beside the copies which the set gets.
    fn anonymous_parts(
        &self,
        to: &NodeName,
        set: &[SourcedVolume<'_>],
        job: &JobId,
        index: u32,
    ) -> Vec<OperationVolume> {
        let Some(from) = set.iter().find_map(|(_, source)| source.node()) else {
            return Vec::new();
        };
        let listed = self.inputs.nodes.get(from).into_iter().flat_map(|it| &it.volumes);
        let own = listed.filter(|(named, one)| {
            one.anonymous.as_ref().is_some_and(|own| own.job == *job && own.index == index)
                && self.state.volumes().outdated_copy(from, named).is_some()
        });
        let parts = own.map(|(named, one)| OperationVolume {
            exists: from == to,
            source: Some(OperationSource::Copy { node: from.clone(), volume: named.clone() }),
            anonymous: one.anonymous.clone(),
            ..OperationVolume::new(named.clone())
        });
        parts.collect()
    }

    /// One order for each project of the set, unless that has too many volumes for one.
    fn orders(
        &self,
        node: &NodeName,
        set: &[SourcedVolume<'_>],
        members: &Replicas,
    ) -> Result<Vec<OperationOrder>, RecoveryObstacle> {
        let mut parts = BTreeMap::<&ProjectName, Vec<OperationVolume>>::new();
        let mut taken = Vec::new();
        let mut users = Replicas::new();
        for (one, source) in set {
            if let Some((volume, lost)) = self.state.volumes().get(&one.id).zip(one.lost()) {
                users.extend(replicas_of(volume, lost, false));
            }
            let volume = match source {
                RecoverySource::Copy { node: from, volume, .. } if from == node => volume.clone(),
                _ => self.free_name(node, one, &taken),
            };
            taken.push(volume.clone());
            parts.entry(&one.project).or_default().push(OperationVolume {
                exists: source.node() == Some(node),
                source: Some(source.to_operation(self.scope.allow_damaged)),
                replaces: one.lost().cloned(),
                ..OperationVolume::new(volume)
            });
        }
        for (id, index) in members {
            let Some(home) = self.state.job(id).and_then(|job| job.volume_nodes.get(index)) else {
                continue;
            };
            if home == node && self.has_anonymous(node, id, *index) {
                continue;
            }
            let own = self.anonymous_parts(node, set, id, *index);
            // A replica without a named volume never waits for anonymous ones that are gone.
            let waits =
                users.contains(&(id.clone(), *index)) || self.lost_anonymous(id, *index).is_none();
            if own.is_empty() && waits && !self.scope.allow_empty {
                let reader = self.scope.project.as_ref().unwrap_or(&id.project);
                return Err(RecoveryObstacle::AnonymousLost(job_in_words(id, reader)));
            }
            parts.entry(&id.project).or_default().extend(own);
        }
        let mut orders = Vec::new();
        for (project, all) in parts {
            orders.extend(all.chunks(MOVE_VOLUMES_MAX).map(|volumes| OperationOrder {
                kind: OperationKind::Recovery,
                project: project.clone(),
                node: node.clone(),
                by: self.scope.by.clone(),
                volumes: volumes.to_vec(),
                allow_empty: self.scope.allow_empty,
            }));
        }
        let checked = self.state.check_operations(&orders);
        checked.map_err(|rejected| RecoveryObstacle::Rejected(rejected.message))?;
        Ok(orders)
    }
}
