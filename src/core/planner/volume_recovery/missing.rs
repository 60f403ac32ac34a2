//! Finds the volumes whose data is gone, and the sets of them that have to be on one node.

use std::collections::{BTreeMap, BTreeSet};

use super::{RecoveryObstacle, RepositoryContents, VolumeRecoveryInputs, VolumeRecoveryScope};
use crate::model::backups::{BackupItem, BackupItemKind, is_mount_name};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::time::Timestamp;
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::state::volumes::{CopyId, Volume};

pub(super) type Replicas = BTreeSet<(JobId, u32)>;

/// A copy that is gone, or may be.
#[derive(Debug)]
pub(super) struct MissingVolume {
    pub(super) id: VolumeId,
    pub(super) project: ProjectName,
    /// The node that had it, and its number there.
    pub(super) copy: CopyId,
    /// Whether the cluster has a record of it, and not only a repository.
    pub(super) is_recorded: bool,
    /// The time of its last snapshot, if no replica has had it. That is all that ties it to others.
    pub(super) saved_at: Option<Timestamp>,
    pub(super) writers: Replicas,
    /// Its replicas, and those that have to run beside them.
    pub(super) members: Replicas,
    /// Its node is not connected, and was not removed.
    pub(super) is_unreachable: bool,
    pub(super) obstacle: Option<RecoveryObstacle>,
}

impl MissingVolume {
    pub(super) fn name(&self) -> String {
        self.id.copy_name(self.copy.number)
    }

    pub(super) fn lost(&self) -> Option<&CopyId> {
        self.is_recorded.then_some(&self.copy)
    }

    /// Whether backups save the two at the same moment.
    pub(super) fn is_saved_with(&self, other: &Self) -> bool {
        !self.writers.is_disjoint(&other.writers)
            || (self.saved_at.is_some() && self.saved_at == other.saved_at)
    }

    fn is_tied_to(&self, other: &Self) -> bool {
        // Without replicas, nothing shows which volumes of a project may be apart.
        let is_unknown =
            self.saved_at.is_some() && other.saved_at.is_some() && self.project == other.project;
        self.copy.node == other.copy.node
            && (is_unknown
                || self.is_saved_with(other)
                || !self.members.is_disjoint(&other.members))
    }

    /// The node that it had in the plan that was shown.
    pub(super) fn shown_node<'s>(&self, scope: &'s VolumeRecoveryScope) -> Option<&'s NodeName> {
        scope.shown.get(&(self.id.name.clone(), self.copy.node.to_string(), self.copy.number))
    }

    fn is_in(&self, scope: &VolumeRecoveryScope) -> bool {
        match &scope.job {
            Some(job) => self.members.iter().any(|(member, _)| member == job),
            None => scope.project.as_ref().is_none_or(|project| *project == self.project),
        }
    }
}

/// The volume of which an item of a snapshot is a copy.
pub(super) fn volume_of(item: &BackupItem) -> VolumeId {
    VolumeId::of_copy(&item.name, item.kind == BackupItemKind::ProcessVolume).0
}

/// Divides items into the sets that `is_linked` connects.
pub(super) fn connected<T>(
    items: impl IntoIterator<Item = T>,
    is_linked: impl Fn(&T, &T) -> bool,
) -> Vec<Vec<T>> {
    let mut sets: Vec<Vec<T>> = Vec::new();
    for item in items {
        let joined = sets.extract_if(.., |set| set.iter().any(|other| is_linked(other, &item)));
        let mut set = Vec::from_iter(joined.flatten());
        set.push(item);
        sets.push(set);
    }
    sets
}

/// The sets that have a volume in the scope.
pub(super) fn missing_sets(
    state: &State,
    scope: &VolumeRecoveryScope,
    inputs: &VolumeRecoveryInputs,
) -> Vec<Vec<MissingVolume>> {
    let mut all = unrecorded(state, inputs);
    for (id, volume) in state.volumes().all() {
        all.extend(volume.kept_copies().filter_map(|(copy, _)| recorded(state, inputs, id, copy)));
    }
    let mut sets = connected(all, MissingVolume::is_tied_to);
    sets.retain(|set| set.iter().any(|one| one.is_in(scope)));
    if scope.only_shown {
        sets.retain(|set| set.iter().any(|one| one.shown_node(scope).is_some()));
    }
    sets.iter_mut().for_each(|set| set.sort_by_key(MissingVolume::name));
    sets
}

/// The replicas that have a copy; with `writers`, only those that write to it.
pub(super) fn replicas_of(volume: &Volume, copy: &CopyId, writers: bool) -> Replicas {
    let users = volume.users.iter().filter(|(_, user)| user.writes || !writers);
    let each = users.flat_map(|(job, user)| {
        let own = user.replicas.iter().filter(move |(_, own)| *own == copy);
        own.map(move |(index, _)| (job.clone(), *index))
    });
    each.collect()
}

/// Adds the replicas of their groups, and of the jobs that follow them with `placement.with`.
pub(super) fn with_companions(state: &State, mut members: Replicas) -> Replicas {
    let mut open = Vec::from_iter(members.iter().map(|(job, _)| job.clone()));
    let mut seen = BTreeSet::from_iter(open.clone());
    while let Some(id) = open.pop() {
        let group = state.job(&id).and_then(|job| job.spec().placement.together.as_ref());
        for (other, job) in state.jobs().filter(|(_, job)| !job.purged) {
            let placement = &job.spec().placement;
            let is_in_group = other.project == id.project
                && group.is_some_and(|group| placement.together.as_ref() == Some(group));
            // One with several replicas may also follow other replicas of that job.
            let follows = placement.with.contains(&id)
                && job.spec().runs_alone()
                && state.job(&id).is_some_and(|job| job.spec().runs_alone());
            if is_in_group || follows {
                members.extend((0..job.replicas().max(1)).map(|index| (other.clone(), index)));
                if seen.insert(other.clone()) {
                    open.push(other.clone());
                }
            }
        }
    }
    members
}

/// The first replica of each job that mounts a volume.
fn waiting_jobs(state: &State, id: &VolumeId) -> Replicas {
    let users = state.jobs().filter(|(_, job)| {
        !job.purged && state.volume_uses(job.spec()).iter().any(|mount| mount.id == *id)
    });
    users.map(|(job, _)| (job.clone(), 0)).collect()
}

fn recorded(
    state: &State,
    inputs: &VolumeRecoveryInputs,
    id: &VolumeId,
    copy: &CopyId,
) -> Option<MissingVolume> {
    let volume = state.volumes().get(id)?;
    let mut others = volume.kept_copies().filter(|(other, _)| *other != copy);
    let is_spare = !volume.is_assigned(copy)
        && others.any(|(other, _)| volume.is_assigned(other) || !state.is_gone(volume, other));
    if is_spare {
        return None;
    }
    let is_unreachable = state.is_unreachable(volume, copy);
    let mut obstacle = None;
    if !is_unreachable && !state.is_gone(volume, copy) {
        state.node(&copy.node).filter(|node| node.lists_volumes())?;
        let is_unlisted = state.is_at_hand(volume, copy)
            && inputs.listed(&copy.node, &id.copy(copy.number)).is_none();
        obstacle = Some(match inputs.nodes.get(&copy.node) {
            None => RecoveryObstacle::SilentNode(copy.node.clone()),
            Some(_) if is_unlisted => RecoveryObstacle::Unrecorded(copy.node.clone()),
            Some(_) => return None,
        });
    }
    let mut users = replicas_of(volume, copy, false);
    let mut saved_at = None;
    if users.is_empty() {
        users = waiting_jobs(state, id);
        saved_at = volume.copies.get(copy)?.backup.as_ref().map(|last| last.at);
    }
    Some(MissingVolume {
        id: id.clone(),
        project: state.volume_project(id),
        copy: copy.clone(),
        is_recorded: true,
        saved_at,
        writers: replicas_of(volume, copy, true),
        members: with_companions(state, users),
        is_unreachable,
        obstacle,
    })
}

/// The volumes that only a repository knows. A backup is paused if its repository may be newer than
/// the state; in any other, and before its last run, such a volume was removed on purpose.
fn unrecorded(state: &State, inputs: &VolumeRecoveryInputs) -> Vec<MissingVolume> {
    let mut found = BTreeMap::new();
    for plan in state.backup_plans().all().filter(|plan| plan.is_paused) {
        let Some(RepositoryContents::Listed { snapshots, .. }) = inputs.repositories.get(&plan.id)
        else {
            continue;
        };
        let since = plan.last_success.map(|(at, _)| at).unwrap_or_default();
        let mut newer = Vec::from_iter(snapshots.iter().filter(|one| one.at >= since));
        newer.sort_by_key(|one| one.is_unused);
        for snapshot in newer {
            let Ok(node) = snapshot.host.parse::<NodeName>() else { continue };
            for item in snapshot.items.iter().filter(|item| !is_mount_name(&item.name)) {
                let id = volume_of(item);
                let has_data =
                    state.volumes().get(&id).is_some_and(|it| it.kept_copies().next().is_some());
                if has_data || found.contains_key(&id) {
                    continue;
                }
                let is_refused =
                    inputs.refused_names.contains(&(item.project.clone(), item.name.clone()));
                let missing = MissingVolume {
                    id: id.clone(),
                    project: item.project.clone(),
                    copy: CopyId { node: node.clone(), number: 0 },
                    is_recorded: false,
                    saved_at: Some(snapshot.at),
                    writers: Replicas::new(),
                    members: with_companions(state, waiting_jobs(state, &id)),
                    is_unreachable: state.node(&node).is_some()
                        && !inputs.nodes.contains_key(&node),
                    obstacle: is_refused.then_some(RecoveryObstacle::RefusedName),
                };
                found.insert(id, missing);
            }
        }
    }
    found.into_values().collect()
}
