//! The plan of a recovery: what becomes of each missing volume, and the orders that do it.

use std::collections::BTreeSet;

use super::missing::{MissingVolume, Replicas, missing_sets};
use super::nodes::NodeChoice;
use super::sources::{RecoverySource, SourceSearch};
use super::{
    RecoveryObstacle, RepositoryContents, UnremovedNodes, VolumeRecoveryInputs, VolumeRecoveryScope,
};
use crate::limits::PROJECT_OPERATION_VOLUMES_MAX;
use crate::model::backups::{MountName, name_in_command};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::time::Timestamp;
use crate::state::State;
use crate::state::volumes::{
    CopyId, OperationKind, OperationOrder, OperationPhase, OperationRecord, OperationSource,
    OperationVolume,
};

/// What a recovery does.
#[derive(Debug, Clone, Default)]
pub struct VolumeRecoveryPlan {
    pub volumes: Vec<RecoveryEntry>,
    pub orders: Vec<OperationOrder>,
    /// How many of the planned volumes, in their order, can start together. No set is divided.
    pub batches: Vec<usize>,
    pub warnings: Vec<String>,
    /// Whether a repository can't be read that may have volumes which the cluster does not know, or
    /// has a host path or an anonymous volume of a removed node.
    pub may_lack_volumes: bool,
}

/// A missing volume in a plan.
#[derive(Debug, Clone)]
pub struct RecoveryEntry {
    /// The name that its jobs have for it.
    pub name: String,
    pub project: ProjectName,
    /// The node that had it.
    pub from: NodeName,
    /// Which of the copies on that node it was.
    pub number: u32,
    pub outcome: RecoveryOutcome,
}

/// What becomes of a missing volume.
#[derive(Debug, Clone)]
pub enum RecoveryOutcome {
    /// It gets the data that its source had at that time.
    Planned {
        source: OperationSource,
        at: Timestamp,
        node: NodeName,
    },
    /// An earlier recovery is bringing it back.
    Running {
        operation: u64,
        node: NodeName,
    },
    Left(RecoveryObstacle),
}

/// Plans the recovery of the missing volumes in a scope, and of those that are tied to them.
///
/// # Errors
/// Some of them are on nodes that are only lost.
pub fn plan_recovery(
    state: &State,
    scope: &VolumeRecoveryScope,
    inputs: &VolumeRecoveryInputs,
) -> Result<VolumeRecoveryPlan, UnremovedNodes> {
    let sets = missing_sets(state, scope, inputs);
    let unreachable = sets.iter().flatten().filter(|one| one.is_unreachable);
    let unremoved = BTreeSet::from_iter(unreachable.map(|one| one.copy.node.clone()));
    if !unremoved.is_empty() {
        return Err(UnremovedNodes { nodes: unremoved });
    }
    let mut plan = VolumeRecoveryPlan::default();
    let mut nodes = NodeChoice::new(state, scope, inputs);
    for set in &sets {
        let mut search = SourceSearch { state, inputs, warnings: Vec::new() };
        let sources = search.choose(set);
        let mut outcomes = Vec::from_iter(
            set.iter().zip(&sources).map(|(one, source)| outcome_without_node(state, one, source)),
        );
        let ready = set.iter().zip(&sources).zip(&outcomes).filter(|(_, known)| known.is_none());
        let ready = ready.filter_map(|((one, source), _)| Some((one, source.as_ref().ok()?)));
        let ready = Vec::from_iter(ready);
        // A volume without any source decides nothing, whereas the others may yet bind their jobs.
        let undecided = set.iter().zip(&outcomes).find(|(_, known)| {
            !matches!(known, None | Some(RecoveryOutcome::Left(RecoveryObstacle::NoSource { .. })))
        });
        let members = Replicas::from_iter(set.iter().flat_map(|one| one.members.clone()));
        let placed = match undecided {
            Some((other, _)) => Err(RecoveryObstacle::Companion(other.name())),
            None if ready.is_empty() => Ok(Vec::new()),
            None => nodes.place(&ready, &members),
        };
        for ((one, source), known) in set.iter().zip(&sources).zip(&mut outcomes) {
            let planned = || match (source, &placed) {
                (Err(why), _) | (_, Err(why)) => Some(RecoveryOutcome::Left(why.clone())),
                (Ok(source), Ok(orders)) => Some(RecoveryOutcome::Planned {
                    source: source.to_operation(scope.allow_damaged),
                    at: source.at(),
                    node: orders.first()?.node.clone(),
                }),
            };
            plan.volumes.extend(known.take().or_else(planned).map(|outcome| RecoveryEntry {
                name: one.id.name.clone(),
                project: one.project.clone(),
                from: one.copy.node.clone(),
                number: one.copy.number,
                outcome,
            }));
        }
        if let (Ok(orders), Some(first)) = (placed, set.first()) {
            plan.volumes.extend(anonymous_entries(state, &first.copy.node, &orders));
            plan.add_set(orders);
            plan.warnings.extend(search.warnings);
        }
    }
    let members = Replicas::from_iter(sets.iter().flatten().flat_map(|one| one.members.clone()));
    plan.warn_of_unknown_data(state, scope, inputs, &nodes, &members);
    plan.warn_of_mounts(state, scope, inputs, &members);
    Ok(plan)
}

/// The open operation that has a volume.
fn operation_of<'s>(state: &'s State, one: &MissingVolume) -> Option<&'s OperationRecord> {
    let table = state.volumes();
    if let Some(lost) = one.lost() {
        return table.operation_on(&lost.node, &one.id.copy(lost.number));
    }
    table.open_operations().find(|open| {
        let mut parts = open.order.volumes.iter();
        parts.any(|part| CopyId::parse(&part.volume, &open.order.node).0 == one.id)
    })
}

/// What is decided before a node is looked for; none if the volume only needs that.
fn outcome_without_node(
    state: &State,
    one: &MissingVolume,
    source: &Result<RecoverySource<'_>, RecoveryObstacle>,
) -> Option<RecoveryOutcome> {
    let Some(open) = operation_of(state, one) else {
        return one.obstacle.as_ref().or(source.as_ref().err()).cloned().map(RecoveryOutcome::Left);
    };
    if open.order.kind == OperationKind::Recovery && open.phase == OperationPhase::Running {
        return Some(RecoveryOutcome::Running {
            operation: open.id,
            node: open.order.node.clone(),
        });
    }
    Some(RecoveryOutcome::Left(RecoveryObstacle::Busy(open.id)))
}

fn anonymous_entries(
    state: &State,
    from: &NodeName,
    orders: &[OperationOrder],
) -> Vec<RecoveryEntry> {
    let entry = |order: &OperationOrder, part: &OperationVolume| {
        let (node, named) = part.anonymous.as_ref().and(part.source_copy())?;
        let (_, at) = state.volumes().outdated_copy(node, named)?;
        let source = part.source.clone()?;
        Some(RecoveryEntry {
            name: named.name.clone(),
            project: order.project.clone(),
            from: from.clone(),
            number: 0,
            outcome: RecoveryOutcome::Planned { source, at, node: order.node.clone() },
        })
    };
    let mut all = Vec::new();
    for order in orders {
        all.extend(order.volumes.iter().filter_map(|part| entry(order, part)));
    }
    all
}

impl VolumeRecoveryPlan {
    fn add_set(&mut self, orders: Vec<OperationOrder>) {
        let count: usize = orders.iter().map(|order| order.volumes.len()).sum();
        match self.batches.last_mut() {
            Some(last) if *last + count <= PROJECT_OPERATION_VOLUMES_MAX => *last += count,
            _ if count > 0 => self.batches.push(count),
            _ => {}
        }
        self.orders.extend(orders);
    }

    /// Names the data that may be lost without being a missing volume.
    fn warn_of_unknown_data(
        &mut self,
        state: &State,
        scope: &VolumeRecoveryScope,
        inputs: &VolumeRecoveryInputs,
        choice: &NodeChoice<'_>,
        members: &Replicas,
    ) {
        self.warnings.extend(inputs.warnings.iter().cloned());
        for plan in state.backup_plans().all().filter(|plan| plan.is_paused) {
            if let Some(RepositoryContents::Unreadable(why)) = inputs.repositories.get(&plan.id) {
                self.may_lack_volumes = true;
                self.warnings.push(format!(
                    "backup {} may have further volumes, and can't be read: {why}",
                    plan.id
                ));
            }
        }
        for (id, job) in state.jobs().filter(|(_, job)| !job.purged) {
            let mut replicas = members.range((id.clone(), 0)..=(id.clone(), u32::MAX)).peekable();
            let is_member = replicas.peek().is_some();
            let lost = replicas.find_map(|(_, index)| choice.lost_anonymous(id, *index));
            let is_in_scope = (is_member || scope.job.as_ref().is_none_or(|own| own == id))
                && scope.project.as_ref().is_none_or(|own| *own == id.project);
            let mut nodes = job.volume_nodes.values().chain(&job.volumes_left_on);
            let removed = nodes.find(|node| state.node(node).is_none());
            if is_in_scope && let Some(node) = lost.or(removed) {
                self.warnings.push(format!(
                    "{id} had anonymous volumes on {node}; it runs without those that this plan \
                     does not list"
                ));
            }
        }
    }

    /// Names the saved host paths and anonymous volumes that may be gone, which no recovery restores.
    fn warn_of_mounts(
        &mut self,
        state: &State,
        scope: &VolumeRecoveryScope,
        inputs: &VolumeRecoveryInputs,
        members: &Replicas,
    ) {
        let is_in_scope = |id: &JobId| {
            scope.job.as_ref().is_none_or(|own| own == id)
                && scope.project.as_ref().is_none_or(|own| *own == id.project)
        };
        for (id, _) in state.jobs().filter(|(id, _)| is_in_scope(id)) {
            if state.awaiting_mount(id).is_some() {
                self.may_lack_volumes = true;
                self.warnings.push(format!(
                    "{id} waits for a host path or an anonymous volume, which only orch backup \
                     restore brings back; see: orch status {id}"
                ));
            }
        }
        for plan in state.backup_plans().all() {
            let Some(RepositoryContents::Listed { snapshots, .. }) =
                inputs.repositories.get(&plan.id)
            else {
                continue;
            };
            let mut seen = BTreeSet::new();
            let items = snapshots.iter().flat_map(|one| one.items.iter().map(move |it| (one, it)));
            for (snapshot, item) in items.filter(|(_, item)| seen.insert(&item.series)) {
                let Some(name) = MountName::parse(&item.name) else { continue };
                let is_member = |id: &JobId| members.iter().any(|(member, _)| member == id);
                let mut users = state.jobs_of(&item.project).filter(|(id, job)| {
                    !job.purged
                        && name.is_of(id, job.spec())
                        && (is_member(id) || scope.job.as_ref().is_none_or(|own| own == *id))
                        && scope.project.as_ref().is_none_or(|own| *own == id.project)
                });
                let Some((id, job)) = users.next() else { continue };
                let host = &snapshot.host;
                let is_removed = state.nodes().all(|node| node.name.as_str() != host);
                if is_removed || plan.is_paused || is_member(id) {
                    self.may_lack_volumes |= is_removed;
                    let has_node = !is_removed || state.data_homes(job).next().is_some();
                    let node = if has_node { "" } else { " --node NODE" };
                    self.warnings.push(format!(
                        "{name} of {host} is not recovered; if it is gone, restore it: orch stop {id} \
                         --wait; {} {} --snapshot {} --replace{node}",
                        plan.id.command("restore"),
                        name_in_command(&item.name),
                        snapshot.short_id()
                    ));
                }
            }
        }
    }
}
