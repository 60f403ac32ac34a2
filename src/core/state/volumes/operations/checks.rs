//! Whether operations may start, and whether what an agent has done can be recorded.

use std::collections::{BTreeMap, BTreeSet};

use super::fence::is_in_move;
use super::record::{
    AnonymousMount, OperationKind, OperationOrder, OperationResult, OperationSource,
    OperationVolume, OperationVolumeStatus,
};
use crate::limits::{MOVE_VOLUMES_MAX, PROJECT_OPERATION_VOLUMES_MAX};
use crate::model::backups::is_mount_name;
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::projects::project::ProjectState;
use crate::model::volumes::moves::InactiveStatus;
use crate::model::volumes::volume::VolumeId;
use crate::state::volumes::{CopyId, CopyStatus, VolumeCopy, job_in_words};
use crate::state::{Rejected, RejectedCode, State};

pub(super) fn conflict(why: String) -> Rejected {
    Rejected::new(RejectedCode::Conflict, why)
}

impl OperationOrder {
    /// Whether it has volumes, and each has what its kind needs.
    fn is_valid(&self) -> bool {
        let is_valid = |part: &OperationVolume| {
            let has_own_source = match &part.source {
                None => matches!(self.kind, OperationKind::Upload | OperationKind::Removal),
                Some(OperationSource::Snapshot(_)) => {
                    matches!(self.kind, OperationKind::Restore | OperationKind::Recovery)
                        && (part.anonymous.is_none() || is_mount_name(&part.volume.name))
                }
                Some(OperationSource::Copy { node, volume }) => {
                    self.kind == OperationKind::Recovery
                        && (part.replaces.is_some() || part.anonymous.is_some())
                        && CopyId::parse(volume, node).0 == part.id()
                        && (*node != self.node || *volume == part.volume)
                }
            };
            has_own_source
                && part.status == OperationVolumeStatus::Waiting
                && (part.replaces.is_none() || self.kind == OperationKind::Recovery)
                && (part.exists || self.kind != OperationKind::Removal)
        };
        !self.volumes.is_empty() && self.volumes.iter().all(is_valid)
    }

    fn has_anonymous_of(&self, job: &JobId, index: u32) -> bool {
        let mut all = self.volumes.iter().filter_map(|part| part.anonymous.as_ref());
        all.any(|own| own.job == *job && own.index == index)
    }
}

impl State {
    /// Checks operations that are to start together.
    ///
    /// # Errors
    /// Why one of them can't, with the remedy.
    pub fn check_operations(&self, orders: &[OperationOrder]) -> Result<(), Rejected> {
        self.check_operation_limits(orders)?;
        let mut taken = BTreeSet::new();
        for order in orders {
            let mut copies = order.volumes.iter().flat_map(|part| part.copies(&order.node));
            if !order.is_valid() || !copies.all(|copy| taken.insert(copy)) {
                let why =
                    format!("the {} lacks a volume or a source, or has one twice", order.kind);
                return Err(Rejected::new(RejectedCode::Invalid, why));
            }
            let state = self.projects.get(&order.project).map(|project| project.state);
            if order.kind != OperationKind::Removal || state != Some(ProjectState::Deleting) {
                self.check_writable(&order.project)?;
            }
            self.check_connected(&order.node)?;
            for part in &order.volumes {
                self.check_changeable(order, part)?;
                if order.kind == OperationKind::Recovery {
                    self.check_recovery(order, part)?;
                }
            }
        }
        Ok(())
    }

    fn check_operation_limits(&self, orders: &[OperationOrder]) -> Result<(), Rejected> {
        let too_large = |why: String| Err(Rejected::new(RejectedCode::TooLarge, why));
        let mut counts = BTreeMap::<&ProjectName, usize>::new();
        for order in orders {
            *counts.entry(&order.project).or_default() += order.volumes.len();
        }
        if orders.iter().any(|order| order.volumes.len() > MOVE_VOLUMES_MAX)
            || counts.values().sum::<usize>() > PROJECT_OPERATION_VOLUMES_MAX
        {
            return too_large(format!(
                "the limits are {MOVE_VOLUMES_MAX} volumes that belong together, and \
                 {PROJECT_OPERATION_VOLUMES_MAX} in all; name fewer jobs"
            ));
        }
        for one in self.volumes.open_operations() {
            if let Some(count) = counts.get_mut(&one.order.project) {
                *count += one.order.volumes.len();
            }
        }
        match counts.iter().find(|(_, count)| **count > PROJECT_OPERATION_VOLUMES_MAX) {
            Some((project, _)) => too_large(format!(
                "project {project} would restore or remove more than \
                 {PROJECT_OPERATION_VOLUMES_MAX} volumes at once; wait for some, see: orch status"
            )),
            None => Ok(()),
        }
    }

    fn check_connected(&self, name: &NodeName) -> Result<(), Rejected> {
        match self.node(name) {
            None => Err(Rejected::not_found("node", name)),
            Some(node) if node.state == NodeState::Ready => Ok(()),
            Some(_) => Err(conflict(format!("node {name} is not connected; see: orch node ls"))),
        }
    }

    /// The record of the copy that a node has under a name.
    pub(super) fn recorded_copy(&self, node: &NodeName, named: &VolumeId) -> Option<&VolumeCopy> {
        let (id, copy) = CopyId::parse(named, node);
        self.volumes.get(&id)?.copies.get(&copy)
    }

    /// Whether the copy of this name on a node is one that a recovery has yet to write.
    pub(super) fn is_unrecovered(&self, node: &NodeName, named: &VolumeId) -> bool {
        self.recorded_copy(node, named).is_some_and(|known| known.is_unrecovered)
    }

    /// Refuses to remove the record of a copy that an operation has, or has failed to recover.
    pub(in crate::volumes) fn check_removal(
        &self,
        node: &NodeName,
        named: &VolumeId,
    ) -> Result<(), Rejected> {
        self.check_unfenced(node, named)?;
        if self.is_unrecovered(node, named) {
            return Err(conflict(format!(
                "volume {0} has not been recovered; repeat: orch volume recover; or let its jobs \
                 start without its data: orch volume reset {0} --node {node}",
                named.name
            )));
        }
        Ok(())
    }

    /// Refuses a volume that another operation, a move or a job has.
    fn check_changeable(
        &self,
        order: &OperationOrder,
        part: &OperationVolume,
    ) -> Result<(), Rejected> {
        let node = &order.node;
        let name = &part.volume.name;
        part.copies(node).iter().try_for_each(|(node, named)| self.check_unfenced(node, named))?;
        let mut moves = self.volumes.moves().filter(|one| one.phase.is_open());
        if let Some(one) = moves.find(|one| is_in_move(&one.order, &one.members, node, part)) {
            return Err(conflict(format!(
                "volume {name} is being moved; wait, or: orch volume move {} --cancel",
                one.order.volume.name
            )));
        }
        match self.volumes.inactive_copy(node, &part.volume).map(|copy| &copy.status) {
            Some(InactiveStatus::Discarded) => Err(conflict(format!(
                "{node} is still removing a discarded copy of volume {name}; try again after that"
            ))),
            Some(InactiveStatus::Incomplete(_)) => Err(conflict(format!(
                "volume {name} on {node} is the incomplete copy of a move; see: orch volume moves"
            ))),
            Some(_) if order.kind == OperationKind::Upload && part.anonymous.is_some() => {
                Err(conflict(format!(
                    "volume {name} is outdated there; restore it on the node of its service"
                )))
            }
            Some(_) => Ok(()),
            // The replicas of a copy that is gone wait, and can't be using it.
            None if !part.exists && !is_mount_name(name) => Ok(()),
            None if self.recorded_copy(node, &part.volume).is_some_and(VolumeCopy::is_gone) => {
                Ok(())
            }
            None => match self.job_needing(node, part) {
                Some(job) => Err(in_use(order, name, node, job)),
                None => Ok(()),
            },
        }
    }

    /// A job that has a volume now, or will with its next allocation.
    pub(super) fn job_needing(&self, node: &NodeName, part: &OperationVolume) -> Option<&JobId> {
        if let Some(alloc) = self.holder_of(node, part) {
            return Some(&alloc.job);
        }
        let (id, copy) = CopyId::parse(&part.volume, node);
        let found = self.volumes.get(&id)?.users.iter().find(|(job, user)| {
            self.job(job).is_some_and(|job| {
                job.active()
                    && job.spec().kind != JobKind::Workflow
                    && user.replicas.range(..job.replicas()).any(|(_, own)| *own == copy)
                    && !self.mounts_of(job.spec(), &id).is_empty()
            })
        });
        found.map(|(job, _)| job)
    }

    /// A recovery overwrites no copy, and gives no replica only a part of its volumes.
    fn check_recovery(
        &self,
        order: &OperationOrder,
        part: &OperationVolume,
    ) -> Result<(), Rejected> {
        let node = &order.node;
        let name = &part.volume.name;
        let (id, copy) = CopyId::parse(&part.volume, node);
        self.check_recoverable(part)?;
        let is_own_place = |known: &VolumeCopy| {
            known.status == CopyStatus::Missing && part.replaces.as_ref() == Some(&copy)
        };
        let is_free = !part.exists
            && self.volumes.inactive_copy(node, &part.volume).is_none()
            && self.recorded_copy(node, &part.volume).is_none_or(is_own_place);
        if !is_free && !part.is_in_place(node) {
            return Err(conflict(format!(
                "{node} has another copy of volume {name}, which a recovery does not overwrite; \
                 choose another node, or see: orch volume status {name}"
            )));
        }
        if let Some((from, _)) = part.source_copy() {
            self.check_connected(from)?;
        }
        if let Some(own) = &part.anonymous {
            return self.check_anonymous(order, part, own);
        }
        let Some(volume) = self.volumes.get(&id) else { return Ok(()) };
        let Some(lost) = &part.replaces else {
            let has_data = volume.has_driver
                || volume
                    .copies
                    .values()
                    .any(|known| !known.is_disposable && !known.is_unrecovered);
            return if has_data { Err(not_missing(name)) } else { Ok(()) };
        };
        for (job, user) in &volume.users {
            for (index, _) in user.replicas.iter().filter(|(_, own)| *own == lost) {
                let home = self.job(job).and_then(|job| job.volume_nodes.get(index));
                if home.is_some_and(|home| home != node)
                    && !order.allow_empty
                    && !order.has_anonymous_of(job, *index)
                {
                    return Err(conflict(format!(
                        "{} would start on {node} without its anonymous volumes; to accept that, \
                         add --allow-empty",
                        job_in_words(job, &order.project)
                    )));
                }
            }
        }
        Ok(())
    }

    /// A replica gets all its anonymous volumes of one node, and none of another.
    fn check_anonymous(
        &self,
        order: &OperationOrder,
        part: &OperationVolume,
        own: &AnonymousMount,
    ) -> Result<(), Rejected> {
        if let Some(alloc) = self.live_in(&own.job, own.index).find(|alloc| !alloc.ended()) {
            return Err(in_use(order, &part.volume.name, &alloc.node, &own.job));
        }
        let from = part.source_copy().map(|(from, _)| from);
        let left = self.volumes.inactive_copies().find(|(node, named, copy)| {
            let replica = copy.replica.as_ref().map(|((job, index), _)| (job, *index));
            replica == Some((&own.job, own.index))
                && (**node == order.node || Some(*node) == from)
                && order.volumes.iter().all(|other| other.source_copy() != Some((*node, *named)))
        });
        match left {
            Some((node, VolumeId { name, .. }, _)) => Err(conflict(format!(
                "{} has another anonymous volume on {node}, which the recovery lacks; choose \
                 another node, or see: orch volume status {name}",
                job_in_words(&own.job, &order.project)
            ))),
            None => Ok(()),
        }
    }

    /// Whether the copy that a volume replaces is lost, and the one that it comes from whole and
    /// unused. Both are checked again at the end.
    pub(super) fn check_recoverable(&self, part: &OperationVolume) -> Result<(), Rejected> {
        let id = part.id();
        if let Some(lost) = &part.replaces
            && !self.lost_copies(&id).contains(lost)
        {
            let name = id.copy_name(lost.number);
            let node = &lost.node;
            if self.node(node).is_some_and(|node| node.state != NodeState::Ready) {
                return Err(conflict(format!(
                    "volume {name} may still be on {node}, which is not connected; if that node is \
                     gone for good, first: orch node remove {node}"
                )));
            }
            return Err(not_missing(&name));
        }
        let Some((node, named)) = part.source_copy() else { return Ok(()) };
        let copy = CopyId::parse(named, node).1;
        let is_used = self.volumes.get(&id).is_some_and(|volume| volume.is_assigned(&copy));
        match self.defect_of(named, node).or(is_used.then_some("is the copy of a replica")) {
            Some(why) => Err(conflict(format!(
                "volume {0} on {node} {why}; see: orch volume status {0}",
                named.name
            ))),
            None => Ok(()),
        }
    }

    /// Refuses a result that does not show the volume of the order.
    pub(super) fn check_result(
        &self,
        order: &OperationOrder,
        part: &OperationVolume,
        result: &OperationResult,
    ) -> Result<(), Rejected> {
        let node = &order.node;
        let name = &part.volume.name;
        let inactive = self.volumes.inactive_copy(node, &part.volume).map(|copy| &copy.identity);
        let known = inactive.or_else(|| Some(&self.recorded_copy(node, &part.volume)?.identity));
        let is_right = match &result.found {
            None => order.kind == OperationKind::Removal,
            Some(found) => {
                let is_other = known.is_some_and(|known| known.differs_from(&found.identity));
                order.kind != OperationKind::Removal
                    && found.id.copy(found.number) == part.volume
                    && !(is_other && part.is_in_place(node))
            }
        };
        if !is_right {
            return Err(conflict(format!("{node} does not have the expected volume {name}")));
        }
        let allows_damage =
            matches!(&part.source, Some(OperationSource::Snapshot(from)) if from.allow_damaged);
        if !allows_damage && (result.unread_count > 0 || !result.unread.is_empty()) {
            return Err(conflict(format!("volume {name} on {node} lacks files of its source")));
        }
        Ok(())
    }
}

fn not_missing(name: &str) -> Rejected {
    conflict(format!("volume {name} is not missing; see: orch volume status {name}"))
}

fn in_use(order: &OperationOrder, name: &str, node: &NodeName, job: &JobId) -> Rejected {
    let by = if job.project == order.project {
        format!("{job}; first: orch stop {job} --wait")
    } else {
        format!("project {}; stop its jobs first", job.project)
    };
    conflict(format!("volume {name} on {node} is in use by {by}"))
}
