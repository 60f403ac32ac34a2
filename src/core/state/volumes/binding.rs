//! Where a replica has to run because of its data, or why it has to wait. The planner asks this,
//! and apply asks again.

use std::collections::BTreeSet;
use std::fmt;

use super::advice::{UNMOUNTED_DISK, listing_advice, use_command};
use super::table::{CopyId, CopyStatus, RecordOrigin, Volume, VolumeCopy, VolumeUser};
use super::{CopyLoss, OperationKind};
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec, VolumeSource};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::Node;
use crate::model::runs::workflow::StepAction;
use crate::model::sources::source::ItemKey;
use crate::model::time::Timestamp;
use crate::model::volumes::volume::{
    VolumeGrant, VolumeId, VolumeUse, recover_command, rolled_back_text,
};
use crate::state::format::Rule;
use crate::state::{Job, State};

/// Copies in one message.
const COPIES_LISTED: usize = 5;

/// Why a replica can run nowhere because of a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeWait {
    /// This node has to list its volumes first.
    Listing { volume: String, node: NodeName, is_connected: bool },
    /// A node that a recovery or restore has left out may have its data.
    Unconfirmed,
    /// Its copy is gone.
    Missing { volume: String, project: ProjectName, node: NodeName, loss: CopyLoss },
    /// Its copy is behind its record, with the times of both; or its agent's data directory is.
    RolledBack {
        volume: String,
        project: ProjectName,
        node: NodeName,
        gap: Option<(Timestamp, Timestamp)>,
        saved_at: Option<Timestamp>,
    },
    /// It has several copies, each in words, and none is the job's.
    Choice { volume: String, copies: Vec<String>, more: usize, command: Option<String> },
    /// Its copy was sent to another node, by a move whose outcome is not known.
    Sent { volume: String, node: NodeName, to: NodeName, project: ProjectName, is_connected: bool },
    /// Its volumes are on different nodes.
    Split { volume: String, node: NodeName, other: NodeName },
    /// A job that is about to end still writes to it.
    InUse { volume: String, job: String },
    /// The last writer of its copy has yet to start on it again.
    WriterFirst { volume: String, job: String },
    /// A move copies the rest.
    Moving { volume: String, to: NodeName },
    /// The copy that it would get, here in words, has returned or is outdated.
    Withheld { volume: String, copy: String, command: String },
    /// An operation has a copy that it could get.
    Operation { volume: String, node: NodeName, kind: OperationKind },
}

impl VolumeWait {
    /// The API's `reason_code`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Listing { .. } | Self::Unconfirmed => "volume_unknown",
            Self::Missing { .. } | Self::RolledBack { .. } => "volume_missing",
            Self::Choice { .. } | Self::Sent { .. } | Self::Withheld { .. } => "volume_ambiguous",
            Self::Split { .. } => "volumes_apart",
            Self::InUse { .. } | Self::WriterFirst { .. } => "volume_in_use",
            Self::Moving { .. } => "volume_moving",
            Self::Operation { .. } => "volume_busy",
        }
    }
}

impl fmt::Display for VolumeWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listing { volume, node, is_connected } => {
                write!(f, "waiting for {node} to list its volumes, since it may have {volume}; ")?;
                f.write_str(&listing_advice(node, *is_connected))
            }
            Self::RolledBack { volume, project, node, gap, saved_at } => {
                f.write_str(&rolled_back_text(volume, node, project, *gap, *saved_at))
            }
            Self::Unconfirmed => f.write_str(
                "its data may be on a node that the cluster has forgotten in its recovery or \
                 restore; start all agents, pin each job with a host directory to the node that has \
                 it, then: orch volume confirm",
            ),
            Self::Missing { volume, project, node, loss } => {
                match *loss {
                    CopyLoss::NodeRemoved => {
                        write!(f, "volume {volume} was on {node}, which was removed")
                    }
                    CopyLoss::Replaced | CopyLoss::Older => {
                        write!(f, "volume {volume} on {node} is not the one with its data")
                    }
                    CopyLoss::Missing => write!(f, "volume {volume} is missing on {node}"),
                }?;
                let hint = if *loss == CopyLoss::NodeRemoved { "" } else { UNMOUNTED_DISK };
                write!(f, "; {hint}run: {}", recover_command(project))
            }
            Self::Choice { volume, copies, more, command } => {
                write!(f, "volume {volume} has several copies: {}", copies.join("; "))?;
                if *more > 0 {
                    write!(f, "; and {more} more")?;
                }
                match command {
                    Some(command) => write!(f, "; choose one: {command}"),
                    None => {
                        write!(f, "; choose one with placement.require: [\"node.name == NODE\"]")
                    }
                }
            }
            Self::Sent { volume, node, to, project, is_connected } => {
                let step = if *is_connected {
                    format!("continue with the data on {to}")
                } else {
                    format!("start the agent of {to}, then")
                };
                write!(
                    f,
                    "volume {volume} on {node} may be outdated, since a move has sent it to {to}; \
                     {step}: {}; or continue with the data on {node}: {}",
                    use_command(volume, to.as_str(), project),
                    use_command(volume, node.as_str(), project)
                )
            }
            Self::Split { volume, node, other } => write!(
                f,
                "volume {volume} is on {node}, and its other data on {other}; bring them together: \
                 orch volume move {volume} --to {other}"
            ),
            Self::Moving { volume, to } => {
                write!(f, "waiting for the move of volume {volume} to {to}")
            }
            Self::Operation { volume, node, kind } => {
                write!(f, "waiting for the {kind} of volume {volume} on {node}; see: orch status")
            }
            Self::InUse { volume, job } => {
                write!(f, "waiting for {job} to end, which still writes to volume {volume}")
            }
            Self::WriterFirst { volume, job } => write!(
                f,
                "waiting for {job} to start, which is the writer of volume {volume}; to take its \
                 place, stop that job"
            ),
            Self::Withheld { volume, copy, command } => write!(
                f,
                "volume {volume} {copy} may not have the newest data; to use that copy: {command}"
            ),
        }
    }
}

/// A replica, as far as its volumes are concerned.
#[derive(Clone, Copy)]
pub(super) struct Replica<'r> {
    pub(super) job: &'r JobId,
    pub(super) spec: &'r JobSpec,
    /// Its number; 0 for all runs and steps that take turns on one copy.
    pub(super) slot: u32,
}

impl<'r> Replica<'r> {
    /// `index` may be `u32::MAX`, for any further replica.
    pub(super) fn new(job: &'r JobId, spec: &'r JobSpec, index: u32) -> Self {
        let is_numbered = matches!(spec.kind, JobKind::Service { .. }) && index != u32::MAX;
        Self { job, spec, slot: if spec.runs_alone() && !is_numbered { 0 } else { index } }
    }

    /// Whether all replicas of its job have the same copy.
    pub(super) fn needs_the_one_copy(&self, mount: &VolumeUse) -> bool {
        let placement = &self.spec.placement;
        // An empty copy is of no use to a reader. With `with`, it follows another job instead.
        let is_reader = !mount.writes && placement.with.is_empty();
        // A group runs on one node, where its replicas share a copy.
        let shares_in_group = placement.together.is_some() && !mount.is_per_replica;
        self.spec.runs_alone() || is_reader || shares_in_group
    }
}

impl Volume {
    /// Whether a replica may start without its data: only if all its jobs say so.
    pub(super) fn is_disposable_for(&self, job: &JobId, mount: &VolumeUse) -> bool {
        mount.is_disposable && self.users.iter().all(|(id, user)| id == job || user.is_disposable)
    }

    /// Whether the copies decide where a job runs. They don't if the data is disposable, nor if
    /// runs have left copies on several nodes before the upgrade, and so never relied on one.
    pub(super) fn binds(&self, job: &JobId, spec: &JobSpec, mount: &VolumeUse) -> bool {
        let is_service = matches!(spec.kind, JobKind::Service { .. });
        !self.is_disposable_for(job, mount) && (is_service || !self.is_scattered())
    }
}

impl State {
    /// The volumes of a job that have a record, or get one.
    pub fn volume_uses(&self, spec: &JobSpec) -> Vec<VolumeUse> {
        if !self.has(Rule::VolumeRecords) || !spec.has_local_data() {
            return Vec::new();
        }
        let is_isolated =
            self.projects.get(&spec.project).is_some_and(|own| own.isolated_as().is_some());
        let mut uses = spec.volume_uses(is_isolated);
        uses.retain(|one| self.volumes.get(&one.id).is_none_or(|volume| !volume.has_driver));
        uses
    }

    /// Whether a job has data that no record covers, so that its replicas stay where they first ran.
    pub fn has_home(&self, spec: &JobSpec) -> bool {
        if !spec.has_local_data() || spec.kind == JobKind::System {
            return false;
        }
        let uses = self.volume_uses(spec);
        let is_isolated = self.isolated_as(&spec.id()).is_some();
        spec.tasks.iter().any(|task| {
            task.volumes.iter().any(|mount| match &mount.source {
                VolumeSource::Named(_) => {
                    let id = task.volume_of(mount, is_isolated.then_some(&spec.project));
                    uses.iter().all(|one| Some(&one.id) != id.as_ref())
                }
                VolumeSource::Path(path) => {
                    task.has_local_data_at(mount)
                        && !(task.is_disposable(mount) && self.has(Rule::DataStamps))
                        && self.job(&spec.id()).is_none_or(|job| !job.shared_paths.contains(path))
                }
                VolumeSource::Tmpfs | VolumeSource::Own => false,
            })
        })
    }

    /// Whether the replicas of a job can't leave their nodes.
    pub fn stays_with_data(&self, id: &JobId, spec: &JobSpec) -> bool {
        let binds = |mount: &VolumeUse| match self.volumes.get(&mount.id) {
            Some(volume) => volume.binds(id, spec, mount),
            None => !mount.is_disposable,
        };
        self.has_home(spec) || self.volume_uses(spec).iter().any(binds)
    }

    /// Whether a node takes a replica because it has its data. A fault or probation only steers the
    /// replicas that have a choice.
    pub fn takes_for_data(&self, node: &Node, id: &JobId, spec: &JobSpec, index: u32) -> bool {
        let has_anonymous =
            || self.job(id).and_then(|job| job.volume_nodes.get(&index)) == Some(&node.name);
        self.has(Rule::StartsWithData)
            && node.is_in_service()
            && (matches!(self.data_node(id, spec, index), Ok(Some(home)) if *home == node.name)
                || has_anonymous())
    }

    /// Whether data that has to be kept is on a node.
    pub fn has_data_on(&self, node: &NodeName) -> bool {
        self.volume_on(node).is_some()
            || self.data_homes_on(node).next().is_some()
            || self.purged_data_on(node).next().is_some()
            || self.jobs().any(|(_, job)| {
                job.homes.values().any(|home| home == node) && self.keeps_homes(job.spec())
            })
    }

    /// Whether the homes of a job say where data is, which its records don't.
    pub fn keeps_homes(&self, spec: &JobSpec) -> bool {
        !self.has(Rule::VolumeRecords) || self.has_home(spec)
    }

    /// A volume whose copy on a node has to be kept.
    pub fn volume_on(&self, node: &NodeName) -> Option<&VolumeId> {
        let mut all = self.volumes.on(node).filter(|(_, volume)| !volume.is_scattered());
        let found = all.find(|(_, volume)| {
            volume.on(node).any(|(id, copy)| volume.is_kept(id, copy) && !copy.is_gone())
        });
        found.map(|(id, _)| id)
    }

    /// The only node on which a replica may run; none: any. `index` may be `u32::MAX`, for a further
    /// one.
    ///
    /// # Errors
    /// It may run nowhere.
    pub fn data_node(
        &self,
        id: &JobId,
        spec: &JobSpec,
        index: u32,
    ) -> Result<Option<&NodeName>, VolumeWait> {
        let replica = Replica::new(id, spec, index);
        let reported = self.data_home(id, spec, index).map(|home| &home.node);
        if !spec.has_local_data() || spec.kind == JobKind::System {
            // It has no named volume, or runs on each node with the copy that is there.
            let node = self.node_during_moves(replica, reported)?;
            let node = self.node_during_operations(replica, &[], node)?;
            return self.unconfirmed_wait(replica, &[]).map_or(Ok(node), Err);
        }
        // An operation may be the remedy for the wait already.
        let remedied = |wait| self.operation_wait(replica, &[], &|_| true).unwrap_or(wait);
        let copies = self.bound_copies(replica).map_err(remedied)?;
        // Data without a record stays on the node where the replica first ran.
        let home = || {
            let node = self.job(id)?.homes.get(&index)?;
            if self.has_home(spec) { Some(node) } else { None }
        };
        let bound = copies.first().map(|(_, copy)| &copy.node).or_else(home).or(reported);
        let node = self.node_during_moves(replica, bound)?;
        let node = self.node_during_operations(replica, &copies, node)?;
        let wait = self.unconfirmed_wait(replica, &copies);
        wait.or_else(|| self.writer_wait(replica, &copies)).map_or(Ok(node), Err)
    }

    /// Why the replicas or steps of a job could not start now.
    pub fn volume_waits(&self, id: &JobId, job: &Job) -> Vec<VolumeWait> {
        let spec = job.spec();
        let is_held = self.volumes.is_unconfirmed && !job.volume_nodes.is_empty();
        let indices = if spec.has_local_data() || is_held { 0..job.replicas() } else { 0..0 };
        let steps = spec.workflow.iter().flat_map(|workflow| &workflow.steps);
        let steps = steps.filter_map(|step| match &step.action {
            StepAction::Task(task) => Some((&*task.spec, 0)),
            _ => None,
        });
        let all = indices.map(|index| (&**spec, index)).chain(steps);
        all.filter_map(|(spec, index)| self.data_node(id, spec, index).err()).collect()
    }

    /// The copies that a replica has to have, all on one node.
    pub(super) fn bound_copies(
        &self,
        replica: Replica<'_>,
    ) -> Result<Vec<(VolumeId, &CopyId)>, VolumeWait> {
        let mut bound: Vec<(VolumeId, &CopyId)> = Vec::new();
        let mut choices = Vec::new();
        for mount in self.volume_uses(replica.spec) {
            let mut copies = self.candidates(replica, &mount)?;
            if let Some(volume) = self.volumes.get(&mount.id) {
                volume.drop_outdated(&mut copies);
                volume.add_targets(&mut copies);
                if self.begins_second_copy(replica, &mount, volume, &copies) {
                    copies.clear();
                }
            }
            choices.push((copies, mount));
        }
        // One volume's node decides between the copies of another.
        choices.sort_by_key(|(copies, _)| copies.len());
        for (mut copies, mount) in choices {
            // A volume without a record has no candidates.
            let Some(volume) = self.volumes.get(&mount.id) else { continue };
            let node = bound.first().map(|(_, copy)| &copy.node);
            if copies.iter().any(|copy| Some(&copy.node) == node) {
                copies.retain(|copy| Some(&copy.node) == node);
            }
            let copy = match copies[..] {
                // `candidates` has found that the replica may begin with an empty copy.
                [] => continue,
                [only] => only,
                // The copies have different data, so only an operator can choose.
                _ => self
                    .chosen(replica.spec, &copies)
                    .or_else(|| volume.chosen_among(&copies))
                    .ok_or_else(|| {
                        choice(self, &mount.id, volume, &copies, &replica.job.project)
                    })?,
            };
            let name = mount.id.copy_name(copy.number);
            if let Some(wait) = self.gone_wait(&mount.id, copy, &replica.job.project) {
                // A start would create an empty copy, or use other data, in its place.
                return Err(wait);
            }
            if let Some(wait) = self.copy_wait(replica, &mount.id, copy) {
                return Err(wait);
            }
            if let Some(other) = node.filter(|node| **node != copy.node) {
                // On either node, the replica would lack a part of its data.
                return Err(VolumeWait::Split {
                    volume: name,
                    node: copy.node.clone(),
                    other: other.clone(),
                });
            }
            if let Some(job) = self.departing_writer(replica, &mount, volume, copy) {
                // Two writers could corrupt the data.
                let job = job_in_words(job, &replica.job.project);
                return Err(VolumeWait::InUse { volume: name, job });
            }
            bound.push((mount.id, copy));
        }
        Ok(bound)
    }

    /// Whether the copies of a volume decide where a replica runs, also before it has a record.
    pub(super) fn is_binding(&self, replica: Replica<'_>, mount: &VolumeUse) -> bool {
        match self.volumes.get(&mount.id) {
            Some(volume) => volume.binds(replica.job, replica.spec, mount),
            None => !mount.is_disposable,
        }
    }

    /// The copies of a volume of which a replica needs one. If there is none, the volume does not
    /// limit its nodes, and it may begin with an empty copy.
    fn candidates(
        &self,
        replica: Replica<'_>,
        mount: &VolumeUse,
    ) -> Result<Vec<&CopyId>, VolumeWait> {
        let record = self.volumes.get(&mount.id);
        if !self.is_binding(replica, mount) {
            // The data is disposable, or its runs have never shared one copy.
            return Ok(Vec::new());
        }
        // The cluster that took the snapshot may have used other copies afterwards.
        let is_doubtful = record.is_some_and(|one| one.origin == RecordOrigin::Snapshot);
        let user = record.and_then(|volume| volume.users.get(replica.job));
        let own = user.and_then(|user| user.copy_of(replica.slot, mount.is_per_replica));
        let knows_own = own.is_some() && !is_doubtful;
        if !knows_own
            && let Some(node) = self
                .awaited_node(is_doubtful)
                .or_else(|| self.returning_node(&mount.id))
                .or_else(|| self.node_with_older_copy(replica, mount))
        {
            // That node may have a copy which the record lacks.
            return Err(self.listing_wait(&mount.id, node));
        }
        let Some(volume) = record else {
            // No replica was placed for the volume, and no node has listed it.
            return Ok(Vec::new());
        };
        // After the snapshot, the only replica may have changed to any other copy.
        let may_have_left = is_doubtful && replica.spec.runs_alone();
        if !may_have_left && let Some(own) = own {
            // A replica stays with its copy, also if that is gone: it then waits.
            let own = self.restored_instead(replica, &mount.id, volume, own).unwrap_or(own);
            let mut copies = vec![own];
            if is_doubtful {
                // A move since the snapshot has made one of the known copies outdated.
                let moved = volume.copies.iter().filter(|(id, copy)| {
                    copy.identity.is_moved() && copy.last_write.is_none() && !volume.is_assigned(id)
                });
                copies.extend(moved.map(|(id, _)| id));
            }
            let mut later = self.later_copies(replica, volume, own);
            later.retain(|copy| !copies.contains(copy));
            copies.extend(later);
            return Ok(copies);
        }
        if let Some(copy) = volume.unrecovered_copy() {
            return Ok(vec![copy]);
        }
        if !replica.needs_the_one_copy(mount) {
            // The job's replicas need not share their data, so a new one has none to lose, unless
            // it continues a replica of a former job.
            return Ok(self.inherited(replica, mount, volume));
        }
        let of_job: BTreeSet<_> = user.iter().flat_map(|user| user.replicas.values()).collect();
        if !of_job.is_empty() && !is_doubtful {
            if mount.is_per_replica && !mount.writes && self.has(Rule::StrictCopyChoice) {
                // An empty copy is of no use to a reader, so it shares one if no other is left.
                let unused = volume.kept_copies().map(|(copy, _)| copy).find(|copy| {
                    !of_job.contains(copy)
                        && !self.is_gone(volume, copy)
                        && !self.excludes_node(replica.spec, &copy.node)
                        && self.copy_wait(replica, &mount.id, copy).is_none()
                });
                return Ok(Vec::from_iter(unused.or(of_job.first().copied())));
            }
            if mount.is_per_replica {
                // Those copies stay with their replicas, which don't share them.
                return Ok(Vec::new());
            }
            // It joins the other replicas of its job.
            return Ok(of_job.into_iter().collect());
        }
        // Any copy with data may be the right one, also one whose first replica is only starting.
        // `bound_copies` does not guess among several.
        let copies = volume.copies.iter().filter(|(id, copy)| {
            volume.is_kept(id, copy)
                || (!copy.is_disposable && self.holders(&mount.id, id).next().is_some())
        });
        Ok(copies.map(|(id, _)| id).collect())
    }

    /// The only one of these copies whose node the job's constraints allow.
    fn chosen<'c>(&self, spec: &JobSpec, copies: &[&'c CopyId]) -> Option<&'c CopyId> {
        let mut allowed = copies.iter().filter(|copy| {
            let rules = &spec.placement.require;
            // Without a constraint, the loss of a node would make the choice.
            self.node(&copy.node)
                .map_or(rules.is_empty(), |node| rules.iter().all(|rule| rule.holds(node)))
        });
        let first = *allowed.next()?;
        if allowed.next().is_some() { None } else { Some(first) }
    }

    /// The copy to which an operator moves a replica that does not run: one that was restored, on
    /// the only node that its constraints now allow.
    fn restored_instead<'v>(
        &self,
        replica: Replica<'_>,
        id: &VolumeId,
        volume: &'v Volume,
        own: &'v CopyId,
    ) -> Option<&'v CopyId> {
        if replica.spec.placement.require.is_empty() {
            // A restore alone does not take a replica from its copy.
            return None;
        }
        let restored =
            volume.copies.iter().filter(|(other, copy)| copy.is_restored && *other != own);
        let copies: Vec<_> = restored.map(|(other, _)| other).chain([own]).collect();
        let chosen = self.chosen(replica.spec, &copies)?;
        // A host that is only cut off runs it too; `volume use` asks whether that is switched off.
        let runs = self.holders(id, own).any(|alloc| alloc.job == *replica.job)
            || (self.has(Rule::DataStamps) && self.is_unreachable(volume, own));
        // What a running replica writes would be missing from the restored copy.
        if runs { None } else { Some(chosen) }
    }

    /// The copy that the replica with the same number had in a job that is gone or about to be, as
    /// after a change of its name; several if former services had different ones.
    fn inherited<'v>(
        &self,
        replica: Replica<'_>,
        mount: &VolumeUse,
        volume: &'v Volume,
    ) -> Vec<&'v CopyId> {
        let former = volume.users.iter().filter(|(id, user)| {
            *id != replica.job
                && user.writes
                && (self.job(id).is_none_or(|job| !job.active()) || self.is_departing(id))
        });
        let former: Vec<_> = former.map(|(_, user)| user).collect();
        let own = |user: &&'v VolumeUser| user.replicas.get(&replica.slot);
        let mut copies: BTreeSet<_> = former.iter().filter_map(own).collect();
        if copies.len() > 1 {
            // Nothing shows which of those jobs this one continues. A service waits for a choice,
            // whereas batch jobs that have run side by side never relied on each other's data.
            let is_service = matches!(replica.spec.kind, JobKind::Service { .. });
            if !is_service || !self.has(Rule::StrictCopyChoice) {
                return Vec::new();
            }
            copies = former.iter().filter(|user| user.is_service).filter_map(own).collect();
        }
        // With `per_replica`, two replicas of a job never get the same copy.
        let user = volume.users.get(replica.job);
        copies.retain(|copy| !(mount.is_per_replica && user.is_some_and(|user| user.has(copy))));
        copies.into_iter().collect()
    }

    /// Whether the commit of a job's source no longer has it, or that is not known yet.
    pub(super) fn leaves_source(&self, id: &JobId) -> bool {
        let owner = self.sources.owner(&id.project, &ItemKey::Job(id.name.clone()));
        owner.is_some_and(|(source, item)| {
            item.orphaned || self.sources.get(source).is_some_and(|one| one.running().is_some())
        })
    }

    /// The job from which a writer takes a copy over, while that still runs.
    fn departing_writer(
        &self,
        replica: Replica<'_>,
        mount: &VolumeUse,
        volume: &Volume,
        copy: &CopyId,
    ) -> Option<&JobId> {
        if !mount.writes || mount.has_many_writers {
            // A reader damages nothing, and `writers: many` declares that sharing is safe.
            return None;
        }
        let is_new = !volume.users.contains_key(replica.job);
        let mut others = self.holders(&mount.id, copy).filter(|alloc| {
            alloc.job != *replica.job && alloc.grant_of(&mount.id).is_some_and(|grant| grant.writes)
        });
        // A job that is meant to stay is not waited for, since that wait would never end. Nor is one
        // that is pruned last: the planner holds back the successors that can't write beside it.
        let found = others.find(|alloc| {
            self.job(&alloc.job).is_none_or(|job| !job.active())
                || (is_new
                    && self.leaves_source(&alloc.job)
                    && !self.sources.is_leaving(&alloc.job))
        });
        found.map(|alloc| &alloc.job)
    }

    /// The allocations that have a copy, and have not ended.
    pub fn holders<'s>(
        &'s self,
        id: &VolumeId,
        copy: &CopyId,
    ) -> impl Iterator<Item = &'s Allocation> + use<'s> {
        let id = id.clone();
        let number = copy.number;
        let allocs = self.alloc_ids_on(&copy.node).into_iter().flatten();
        allocs.filter_map(|alloc| self.allocs.get(alloc)).map(|alloc| &**alloc).filter(
            move |alloc| {
                !alloc.ended() && alloc.grant_of(&id).is_some_and(|grant| grant.number == number)
            },
        )
    }

    /// The nodes with a copy that no replica of a job has; a node once for each.
    pub fn unused_copies(&self, id: &JobId, spec: &JobSpec) -> Vec<&NodeName> {
        let uses = if spec.kind == JobKind::System { Vec::new() } else { self.volume_uses(spec) };
        let replica = Replica::new(id, spec, u32::MAX);
        let each = uses.iter().filter_map(|mount| {
            let volume = self.volumes.get(&mount.id).filter(|one| one.binds(id, spec, mount))?;
            let taken: BTreeSet<_> =
                volume.users.get(id).iter().flat_map(|user| user.replicas.values()).collect();
            let unused = volume.kept_copies().filter(|(copy, known)| {
                !known.is_gone()
                    && (mount.is_per_replica || copy.number == 0)
                    && !taken.contains(copy)
                    && self.copy_wait(replica, &mount.id, copy).is_none()
                    && !self.holders(&mount.id, copy).any(|alloc| alloc.job == *id)
            });
            Some(unused.map(|(copy, _)| &copy.node).collect::<Vec<_>>())
        });
        each.max_by_key(Vec::len).unwrap_or_default()
    }

    /// The copies that a replica gets on a node; none if it may not run there.
    pub fn volume_grants(
        &self,
        id: &JobId,
        spec: &JobSpec,
        index: u32,
        node: &NodeName,
    ) -> Option<Vec<VolumeGrant>> {
        if self.data_node(id, spec, index).ok()?.is_some_and(|only| only != node) {
            return None;
        }
        Some(self.grants_on(Replica::new(id, spec, index), node))
    }

    pub(super) fn grants_on(&self, replica: Replica<'_>, node: &NodeName) -> Vec<VolumeGrant> {
        let uses = self.volume_uses(replica.spec);
        let is_bound = !uses.is_empty() && replica.spec.kind != JobKind::System;
        // An error can be ignored: callers have stopped if `data_node` gave one. The node of a
        // framework's task is checked by `volume_elsewhere` instead.
        let bound =
            if is_bound { self.bound_copies(replica).unwrap_or_default() } else { Vec::new() };
        // An app from before format 4 does not have `per_replica`.
        let is_wiped = |volume: &Volume| {
            let first = volume.on(node).next();
            first.is_some_and(|(_, copy)| copy.is_disposable) && replica.spec.is_from_marathon()
        };
        let has_outdated = |volume: &Volume| {
            volume.on(node).next().is_some_and(|(copy, known)| {
                volume.outdated_since(copy).is_some()
                    || (known.may_be_outdated() && !volume.is_assigned(copy))
            })
        };
        let grant = |mount: VolumeUse| {
            let own = bound.iter().find(|(id, copy)| *id == mount.id && copy.node == *node);
            let number = match (own, self.volumes.get(&mount.id)) {
                (Some((_, copy)), _) => copy.number,
                (None, Some(volume)) if is_bound && (mount.is_per_replica || is_wiped(volume)) => {
                    self.free_number(replica, &mount, volume, node)
                }
                // A system job gets a further copy too, as it does beside one that a move has left.
                (None, Some(volume)) if is_bound || has_outdated(volume) => {
                    self.usable_number(replica, &mount.id, node)
                }
                (None, _) => self.volumes.shared_number(&mount.id, node),
            };
            VolumeGrant::new(mount.id, number, mount.writes)
        };
        let mut grants: Vec<_> = uses.into_iter().map(grant).collect();
        self.expect_identities(&mut grants, node);
        grants
    }

    /// The copy that replicas share on a node, or a further one while that is withheld.
    fn usable_number(&self, replica: Replica<'_>, id: &VolumeId, node: &NodeName) -> u32 {
        let shared = self.volumes.shared_number(id, node);
        let is_usable = |number: &u32| {
            let copy = CopyId { node: node.clone(), number: *number };
            (*number == shared || self.volumes.inactive_copy(node, &id.copy(*number)).is_none())
                && self.copy_wait(replica, id, &copy).is_none()
        };
        (shared..u32::MAX).find(is_usable).unwrap_or(shared)
    }

    /// The first copy on a node that no other replica has, and that is not wiped, gone or withheld.
    fn free_number(
        &self,
        replica: Replica<'_>,
        mount: &VolumeUse,
        volume: &Volume,
        node: &NodeName,
    ) -> u32 {
        let is_cache = volume.is_disposable_for(replica.job, mount);
        let is_free = |number: &u32| {
            let id = CopyId { node: node.clone(), number: *number };
            self.volumes.inactive_copy(node, &mount.id.copy(*number)).is_none()
                && self.copy_wait(replica, &mount.id, &id).is_none()
                && volume.copies.get(&id).is_none_or(|copy| {
                    (is_cache || !(copy.is_disposable || copy.is_gone()))
                        && !volume.users.get(replica.job).is_some_and(|user| user.has(&id))
                        && !self.holders(&mount.id, &id).any(|alloc| alloc.job == *replica.job)
                })
        };
        let free = (0..u32::MAX).find(is_free).unwrap_or_default();
        let is_empty = !volume.copies.contains_key(&CopyId { node: node.clone(), number: free });
        if is_empty && !mount.writes && self.has(Rule::StrictCopyChoice) {
            // A reader that follows another job shares the copy that is there.
            return self.usable_number(replica, &mount.id, node);
        }
        free
    }

    /// Sets what the agent has to find before each start.
    pub(super) fn expect_identities(&self, grants: &mut [VolumeGrant], node: &NodeName) {
        for grant in grants {
            let id = CopyId { node: node.clone(), number: grant.number };
            let copy = self.volumes.get(&grant.id).and_then(|volume| volume.copies.get(&id));
            // The agent may create a copy that is disposable, or on which no task is known to have
            // started.
            let copy = copy.filter(|copy| !copy.is_disposable && copy.status != CopyStatus::New);
            grant.expected = copy.map(|copy| copy.identity.clone());
            let rolled_back = copy.filter(|copy| copy.is_rolled_back());
            grant.mark = rolled_back.and_then(|copy| self.expected_mark(node, copy));
            let record = copy.and_then(VolumeCopy::stamp_record);
            if !record.zip(grant.stamp.as_deref()).is_some_and(|(now, old)| now.continues(old)) {
                grant.stamp = record.cloned().map(Box::new);
            }
        }
    }
}

/// A job in a message for a project, which may not see the names of another's.
pub fn job_in_words(job: &JobId, reader: &ProjectName) -> String {
    if job.project == *reader {
        job.to_string()
    } else {
        format!("a job of project {}", job.project)
    }
}

fn choice(
    state: &State,
    id: &VolumeId,
    volume: &Volume,
    copies: &[&CopyId],
    reader: &ProjectName,
) -> VolumeWait {
    let describe = |copy: &&CopyId| volume.describe(copy, reader);
    VolumeWait::Choice {
        volume: id.name.clone(),
        copies: copies.iter().take(COPIES_LISTED).map(describe).collect(),
        more: copies.len().saturating_sub(COPIES_LISTED),
        command: state.has(Rule::ChosenCopies).then(|| state.use_command(id, "NODE")),
    }
}
