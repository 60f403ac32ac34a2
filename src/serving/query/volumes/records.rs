//! The records of volumes as the API shows them, and warnings that follow from them.

use std::collections::BTreeSet;

use super::writers::{overlapping_update, second_writer, shared_copy};
use super::{choice, constraints, history, moves, operations};
use crate::limits::OPERATION_KEPT_MS;
use crate::model::jobs::allocation::ReportKind;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::runs::workflow::StepAction;
use crate::model::time::Millis;
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::{VolumeId, VolumeUse, recover_command, rolled_back_text};
use crate::planner::scheduler::refusal_when_empty;
use crate::state::volumes::{
    AsideCause, CopyId, CopyLoss, CopyState, OperationKind, OperationRecord, Volume,
};
use crate::state::{Job, State};
use crate::view::encoding::time::Time;
use crate::view::volumes::volume::{CopyRecord, JobVolume, VolumeCopyState};

/// Copies in the status of a job, and replicas in the row of a copy.
const SHOWN: usize = 20;

/// The record of a copy, with the replicas of the jobs that are `visible`.
pub fn record(
    state: &State,
    id: &VolumeId,
    copy: &CopyId,
    visible: &dyn Fn(&JobId) -> bool,
) -> Option<CopyRecord> {
    if let Some(record) = moves::inactive_record(state, &copy.node, &id.copy(copy.number)) {
        return Some(record);
    }
    let volume = state.volumes().get(id)?;
    let known = volume.copies.get(copy)?;
    let loss = state.copy_loss(volume, copy);
    let users = volume.users.iter().filter(|(job, _)| visible(job));
    let replicas = users.flat_map(|(job, user)| {
        let own = user.replicas.iter().filter(|(_, own)| *own == copy);
        own.map(move |(index, _)| format!("{job}.{index}"))
    });
    Some(CopyRecord {
        status: copy_status(state, volume, copy),
        disposable: known.is_disposable,
        only_copy: volume.kept_copies().map(|(id, _)| id).eq([copy]),
        replicas: replicas.take(SHOWN).collect(),
        last_writer: known
            .last_write
            .as_ref()
            .filter(|last| visible(&last.job))
            .map(|last| format!("{}.{}", last.job, last.index)),
        stamped_at: known.stamped_at().map(Time),
        last_mounted_at: known.last_write.as_ref().map(|last| Time(last.at)),
        last_backup_at: known.backup.as_ref().map(|last| Time(last.at)),
        warning: if let Some(one) = recovery_of(state, id, copy) {
            Some(operations::row(state, one).message)
        } else if loss == Some(CopyLoss::Older) {
            lost_copy_advice(state, id, copy)
        } else if loss.is_some() {
            let recover = || format!("run: {}", recover_command(&state.volume_project(id)));
            Some(lost_copy_advice(state, id, copy).unwrap_or_else(recover))
        } else {
            scattered(state, id, volume)
        },
        ..CopyRecord::default()
    })
}

/// The status in the API of one of the copies in the record of a volume.
pub(crate) fn copy_status(state: &State, volume: &Volume, copy: &CopyId) -> VolumeCopyState {
    if state.is_unreachable(volume, copy) {
        return VolumeCopyState::Unreachable;
    }
    status_of(state.copy_state(volume, copy))
}

pub(super) fn status_of(state: CopyState) -> VolumeCopyState {
    match state {
        CopyState::New => VolumeCopyState::New,
        CopyState::Left | CopyState::Aside(AsideCause::Outdated) => VolumeCopyState::Outdated,
        CopyState::Current | CopyState::Aside(_) => VolumeCopyState::Present,
        CopyState::Gone(CopyLoss::Missing) => VolumeCopyState::Missing,
        CopyState::Gone(CopyLoss::NodeRemoved) => VolumeCopyState::NodeRemoved,
        CopyState::Gone(CopyLoss::Replaced | CopyLoss::Older) => VolumeCopyState::Replaced,
        CopyState::Incoming => VolumeCopyState::Incomplete,
        CopyState::Discarded => VolumeCopyState::Discarded,
    }
}

/// The recovery that is bringing a copy back.
fn recovery_of<'s>(state: &'s State, id: &VolumeId, copy: &CopyId) -> Option<&'s OperationRecord> {
    let one = state.volumes().operation_on(&copy.node, &id.copy(copy.number));
    one.filter(|one| one.order.kind == OperationKind::Recovery)
}

/// Warns of a copy that lacks paths of its snapshot. After a day, only its history says so.
fn incomplete(state: &State, id: &VolumeId, copy: &CopyId) -> Option<String> {
    let origin = state.volumes().get(id)?.copies.get(copy)?.origin.as_ref()?;
    let is_recent = state.stamp().at < origin.at + Millis(OPERATION_KEPT_MS);
    (origin.unread > 0 && is_recent)
        .then(|| format!("volume {} on {} was {origin}", id.copy_name(copy.number), copy.node))
}

/// The ways to get the data of a copy that is gone or can't be reached, the best one first.
fn lost_copy_advice(state: &State, id: &VolumeId, copy: &CopyId) -> Option<String> {
    if recovery_of(state, id, copy).is_some() {
        return None;
    }
    let ways = [
        unmounted(state, id, copy),
        from_backup(state, id, copy),
        choice::fallback(state, id, copy),
    ];
    ways.into_iter().flatten().reduce(|first, next| format!("{first}; or {next}"))
}

/// How a lost copy returns from its last backup.
fn from_backup(state: &State, id: &VolumeId, copy: &CopyId) -> Option<String> {
    let known = state.volumes().get(id)?.copies.get(copy)?;
    let has_node = state.node(&copy.node).is_some();
    // The text for a copy that is behind its record has weighed its backup.
    if has_node && (!known.is_gone() || known.stamp_gap().is_some()) {
        return None;
    }
    let last = known.backup.as_ref()?;
    let name = &id.name;
    let at = last.at.to_rfc3339();
    let recover = recover_command(&state.volume_project(id));
    Some(format!("volume {name} has a backup of {at}: {recover}"))
}

/// The first thing to check if a node no longer has a copy.
fn unmounted(state: &State, id: &VolumeId, copy: &CopyId) -> Option<String> {
    let volume = state.volumes().get(id)?;
    let known = volume.copies.get(copy)?;
    let loss = state.copy_loss(volume, copy).filter(|loss| *loss != CopyLoss::NodeRemoved)?;
    let name = id.copy_name(copy.number);
    let node = &copy.node;
    if loss == CopyLoss::Older {
        let saved_at = if volume.is_unused(copy) { None } else { known.newer_backup() };
        return Some(rolled_back_text(&name, node, &volume.project, known.stamp_gap(), saved_at));
    }
    let place = match known.stamp_mismatch() {
        Some(FoundStamp::MissingDisk(path)) if !path.is_empty() => {
            format!("subdirectory {path} of volume {name}")
        }
        _ => format!("volume {name}"),
    };
    let mut text = format!(
        "the disk of {place} may not be mounted on {node}, or an old one is mounted over it; \
         mount or unmount that, and its jobs continue"
    );
    if loss == CopyLoss::Replaced {
        text += &format!(
            "; or continue with the files that are there now, which may be outdated: orch volume \
             reset {name} --node {node} -p {}",
            volume.project
        );
    }
    Some(text)
}

fn scattered(state: &State, id: &VolumeId, volume: &Volume) -> Option<String> {
    volume.is_scattered().then(|| {
        let command = state.use_command(id, "NODE");
        format!(
            "volume {} was on several nodes before the upgrade, so that each run may get another \
             copy; choose one with {command}",
            id.name
        )
    })
}

/// The nodes on which a system job has no replica because of a volume.
fn waiting_nodes(state: &State, id: &JobId, spec: &JobSpec) -> Vec<String> {
    if spec.kind != JobKind::System || !spec.has_local_data() {
        return Vec::new();
    }
    let used: BTreeSet<_> = state.live_of(id).map(|alloc| &alloc.node).collect();
    let free = state.nodes().filter(|node| {
        !used.contains(&node.name)
            && node.is_schedulable()
            && refusal_when_empty(state, spec, node).is_none()
    });
    let each = free.filter_map(|node| {
        let wait = state.system_volume_wait(id, spec, &node.name)?;
        Some(format!("no replica starts on {}: {wait}", node.name))
    });
    each.take(SHOWN).collect()
}

/// The volumes of a job and of its steps.
fn uses_of(state: &State, spec: &JobSpec) -> Vec<VolumeUse> {
    let mut uses = state.volume_uses(spec);
    for step in spec.workflow.iter().flat_map(|workflow| &workflow.steps) {
        if let StepAction::Task(task) = &step.action {
            uses.extend(state.volume_uses(&task.spec));
        }
    }
    uses.sort_by(|one, other| one.id.cmp(&other.id));
    uses.dedup_by(|one, other| one.id == other.id);
    uses
}

/// The copies of a job's replicas, and the warnings for its status.
pub(crate) fn of_job(state: &State, id: &JobId, job: &Job) -> (Vec<JobVolume>, Vec<String>) {
    let mut rows = Vec::new();
    let mut warnings = Vec::from_iter(moves::of_job(state, id));
    warnings.extend(constraints::of_job(state, id, job.spec()));
    if job.active() {
        warnings.extend(overlapping_update(state, job.spec()));
        warnings.extend(waiting_nodes(state, id, job.spec()));
    }
    // The message of a replica that waits names the other writer, and the same remedies.
    let is_waiting = state
        .live_of(id)
        .any(|alloc| alloc.message.report_kind() == Some(ReportKind::WaitingForJob));
    let stalled = state
        .volumes()
        .moves()
        .find(|one| one.unready.contains(id) && choice::way_back(state, one).is_some());
    for mount in uses_of(state, job.spec()) {
        let Some(volume) = state.volumes().get(&mount.id) else { continue };
        let own = volume.users.get(id).into_iter().flat_map(|user| user.replicas.values());
        let own: BTreeSet<_> = own.collect();
        warnings.extend(history::of_volume(state, id, &mount.id, volume));
        warnings.extend(scattered(state, &mount.id, volume));
        warnings.extend(still_shared(id, &mount, volume));
        if job.active() && !is_waiting {
            warnings.extend(second_writer(state, job.spec(), &mount.id));
        }
        warnings.extend(own.iter().find_map(|copy| lost_copy_advice(state, &mount.id, copy)));
        warnings.extend(own.iter().find_map(|copy| incomplete(state, &mount.id, copy)));
        rows.extend(own.into_iter().take(SHOWN).map(|copy| {
            JobVolume {
                name: mount.id.copy_name(copy.number),
                node: copy.node.to_string(),
                status: copy_status(state, volume, copy),
                last_backup_at: volume
                    .copies
                    .get(copy)
                    .and_then(|one| Some(Time(one.backup.as_ref()?.at))),
                moved_from: stalled
                    .filter(|one| one.order.to == copy.node)
                    .map(|one| one.order.from.to_string()),
                recovery: recovery_of(state, &mount.id, copy).map(|one| one.id),
            }
        }));
    }
    rows.truncate(SHOWN);
    (rows, warnings)
}

/// What a job does to its volumes that may not be meant.
pub fn warnings(state: &State, spec: &JobSpec) -> Vec<String> {
    let id = spec.id();
    let mut warnings = Vec::from_iter(overlapping_update(state, spec));
    for mount in state.volume_uses(spec).iter().filter(|mount| mount.writes) {
        let volume = state.volumes().get(&mount.id);
        let held = second_writer(state, spec, &mount.id);
        warnings.extend(held.or_else(|| shared_copy(state, spec, mount)));
        warnings.extend(volume.and_then(|volume| still_shared(&id, mount, volume)));
        warnings.extend(new_copies(state, &id, spec, mount, volume));
    }
    warnings
}

/// Replicas that shared a copy before their job had `per_replica`, and have not restarted since.
fn still_shared(id: &JobId, mount: &VolumeUse, volume: &Volume) -> Option<String> {
    if !mount.is_per_replica || !mount.writes {
        return None;
    }
    let replicas = &volume.users.get(id)?.replicas;
    (BTreeSet::from_iter(replicas.values()).len() < replicas.len()).then(|| {
        format!(
            "replicas still share a copy of volume {}; all but the first get a new, empty one when \
             they are replaced: orch restart {id}",
            mount.id.name
        )
    })
}

/// The replicas of a job with several that have no copy yet, and find no unused one.
fn new_copies(
    state: &State,
    id: &JobId,
    spec: &JobSpec,
    mount: &VolumeUse,
    volume: Option<&Volume>,
) -> Option<String> {
    let count = match spec.kind {
        _ if spec.runs_alone() || mount.is_disposable => return None,
        JobKind::Service { replicas } => replicas,
        JobKind::Batch { completions, .. } => completions,
        _ => return None,
    };
    if spec.placement.together.is_some() && !mount.is_per_replica {
        return None;
    }
    let own = volume
        .and_then(|volume| volume.users.get(id))
        .map_or(0, |user| user.replicas.range(..count).count());
    let mut unused = state.unused_copies(id, spec);
    unused.retain(|node| state.node(node).is_some_and(|node| node.is_schedulable()));
    let name = &mount.id.name;
    let replicas = match (count as usize).saturating_sub(own + unused.len()) {
        0 => return None,
        1 => "1 replica gets".to_owned(),
        new => format!("{new} replicas get"),
    };
    let unless = if mount.is_per_replica { "" } else { ", unless on a node that has one" };
    Some(format!(
        "{replicas} a new, empty copy of volume {name}{unless}; data is not copied between replicas"
    ))
}
