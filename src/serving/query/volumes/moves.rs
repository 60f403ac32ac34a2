//! Moves of volumes as the API shows them.

use super::choice::{return_advice, way_back};
use super::held::drain_without;
use crate::model::jobs::job::{JobKind, VolumeSource};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::time::Millis;
use crate::model::time::Timestamp;
use crate::model::values::resources::ByteSize;
use crate::model::volumes::moves::{
    InactiveStatus, MoveMembers, MoveOrder, MovePhase, MoveUndo, OutdatedTarget, VolumeMove,
};
use crate::model::volumes::volume::VolumeId;
use crate::planner::volume_moves::{DrainedVolume, copying_moves, drained_volumes};
use crate::state::State;
use crate::state::volumes::job_in_words;
use crate::view::encoding::time::Time;
use crate::view::volumes::moves::{DrainVolume, VolumeMoveRow, VolumeMoveState};
use crate::view::volumes::volume::CopyRecord;

/// What the estimate of a pause assumes: the time to stop and to start a job, the files and the bytes
/// that a pass compares in a second, the bytes that it sends, and which part of them has changed.
const RESTART_MS: u64 = 3000;
const FILES_PER_SECOND: u64 = 100_000;
const COMPARED_PER_SECOND: u64 = 500 << 20;
const SENT_PER_SECOND: u64 = 100 << 20;
const CHANGED_PART: u64 = 20;
const FAILURE_SHOWN: Millis = Millis::from_secs(3600);

/// The jobs of a move that exist.
pub fn jobs(state: &State, members: &MoveMembers, reader: &ProjectName) -> Vec<String> {
    let known = members.jobs().into_iter().filter(|job| state.job(job).is_some());
    let mut all: Vec<_> = known.map(|job| job_in_words(job, reader)).collect();
    all.dedup();
    all
}

pub fn row(state: &State, one: &VolumeMove) -> VolumeMoveRow {
    let MoveOrder { project, volume, from, to, bandwidth, .. } = &one.order;
    let others = one.members.volumes.iter().filter(|other| *other != volume);
    VolumeMoveRow {
        id: one.id,
        project: project.to_string(),
        volumes: [volume].into_iter().chain(others).map(|id| id.name.clone()).collect(),
        jobs: jobs(state, &one.members, project),
        from: from.to_string(),
        to: to.to_string(),
        status: match one.phase {
            MovePhase::Copying => VolumeMoveState::Copying,
            MovePhase::Stopping => VolumeMoveState::Stopping,
            MovePhase::Verifying => VolumeMoveState::Verifying,
            MovePhase::Switched if one.is_active() => VolumeMoveState::Starting,
            MovePhase::Switched => VolumeMoveState::Done,
            MovePhase::Failed if one.undo == MoveUndo::Done => VolumeMoveState::Undone,
            MovePhase::Failed => VolumeMoveState::Failed,
            MovePhase::Cancelled => VolumeMoveState::Cancelled,
        },
        message: message(state, one),
        cancellable: one.phase.is_open(),
        ended: !one.is_active(),
        error: one.error.clone(),
        pass: one.progress.pass,
        size: one.progress.size,
        compared: one.progress.compared,
        sent: one.progress.sent,
        bandwidth: *bandwidth,
        started_at: Time(one.started_at),
        pause_ms: one.pause.map(|pause| pause.0),
    }
}

fn message(state: &State, one: &VolumeMove) -> String {
    let MoveOrder { project, volume: VolumeId { name, .. }, from, to, .. } = &one.order;
    let sent = ByteSize(one.progress.sent);
    let mut text = match one.phase {
        MovePhase::Copying if one.progress.pass == 0 => format!("volume {name} is moving to {to}"),
        MovePhase::Copying => format!(
            "volume {name} is copying to {to}: pass {}, {} of {} compared, {sent} sent",
            one.progress.pass,
            ByteSize(one.progress.compared),
            ByteSize(one.progress.size)
        ),
        MovePhase::Stopping => {
            format!("volume {name} is stopping its jobs for the last pass to {to}")
        }
        MovePhase::Verifying => format!("volume {name} is verifying on {to}: {sent} sent"),
        MovePhase::Switched if one.undo == MoveUndo::Stopping => {
            format!("volume {name} is going back from {to} to {from}")
        }
        MovePhase::Failed if one.undo == MoveUndo::Done => {
            format!("volume {name} is back on {from}, its move to {to} was undone")
        }
        MovePhase::Switched => format!("volume {name} moved from {from} to {to}: {sent} sent"),
        MovePhase::Failed => format!("volume {name} stays on {from}, its move to {to} failed"),
        MovePhase::Cancelled => {
            format!("volume {name} stays on {from}, its move to {to} was cancelled")
        }
    };
    match (&one.error, one.pause) {
        (Some(why), _) if one.phase.is_open() => text += &format!("; interrupted: {why}"),
        (Some(why), _) => text += &format!(": {why}"),
        (None, Some(pause)) if !one.is_active() => {
            text += &format!(", its jobs paused for {:.1}s", pause.as_duration().as_secs_f64());
        }
        _ => {}
    }
    let is_down = |name: &&NodeName| state.node(name).is_none_or(|it| it.state != NodeState::Ready);
    let awaited = match [from, to].into_iter().find(is_down) {
        Some(node) if one.phase.is_open() => Some(format!("node {node} to connect")),
        _ if one.phase.is_paused() || !one.is_active() => None,
        _ if one.undo == MoveUndo::Stopping => Some(format!("its jobs to stop on {to}")),
        _ if one.stopped_at.is_some() => state.unready_member(one).map(|job| {
            format!("{} to be ready on {}", job_in_words(job, project), one.data_node())
        }),
        _ if copying_moves(state).iter().all(|it| it.id != one.id) => {
            state.move_turn_wait(one).or(Some("earlier moves".to_owned()))
        }
        _ if one.progress.pass == 0 => Some("its size, and the images of its jobs".to_owned()),
        _ if one.progress.compared >= one.progress.size => state.move_stop_wait(one),
        _ => None,
    };
    text.extend(awaited.map(|what| format!("; waiting for {what}")));
    text.extend(way_back(state, one).map(|advice| format!("; {advice}")));
    text
}

/// The active moves of a job, and those that have just failed, for its status.
pub(crate) fn of_job<'s>(state: &'s State, job: &'s JobId) -> impl Iterator<Item = String> {
    let all = || state.volumes().moves();
    let own = all().filter(move |one| {
        one.is_active()
            || (one.unready.contains(job) && state.keeps_old_copy(one))
            || (one.phase == MovePhase::Failed
                && state.stamp().at.since(one.changed_at) < FAILURE_SHOWN
                && all().all(|other| other.id <= one.id || other.order.volume != one.order.volume))
    });
    own.filter(move |one| one.members.jobs().contains(job)).filter_map(|one| {
        if one.order.project == job.project {
            Some(message(state, one))
        } else {
            one.is_active()
                .then(|| format!("a volume that it shares is moving to {}", one.order.to))
        }
    })
}

pub fn drain_volume(state: &State, node: &NodeName, one: &DrainedVolume<'_>) -> DrainVolume {
    let name = one.volume.name.clone();
    DrainVolume {
        message: match (one.current, &one.order) {
            (Some(current), _) => message(state, current),
            (None, Ok(order)) => {
                format!("volume {name} waits for its turn to move to {}", order.to)
            }
            (None, Err(why)) => match &one.replica {
                Some((job, index)) => format!(
                    "anonymous volume {name} of {job}.{index} can't move: {why}{}",
                    drain_without(node)
                ),
                None => format!("volume {name} can't move: {why}"),
            },
        },
        name,
        project: one.project.to_string(),
        to: one.order.as_ref().ok().map(|order| order.to.to_string()),
        plan: None,
    }
}

/// The record of a copy that a move writes, or has left behind.
pub(super) fn inactive_record(state: &State, node: &NodeName, id: &VolumeId) -> Option<CopyRecord> {
    let copy = state.volumes().inactive_copy(node, id)?;
    let is_move_target = state.volumes().moves().any(|one| one.replaces(node, id));
    // A copy that no replica had may be much older than its move.
    let stamp = copy.stamp.as_ref().and_then(|record| record.written_stamp());
    let as_of = |since: &Timestamp| stamp.map_or(*since, |stamp| stamp.at.min(*since)).to_rfc3339();
    let mut warning = match (&copy.status, state.outdated_until(copy)) {
        (InactiveStatus::Incomplete(id), _) => message(state, state.volumes().get_move(*id)?),
        (InactiveStatus::Discarded, _) => {
            "it is removed once no container has it, and nothing is mounted in it".to_owned()
        }
        (InactiveStatus::Outdated { since, .. }, _) if is_move_target => {
            format!(
                "it has the data of {}, and no job gets it; it is kept until the switch of the move \
                 back",
                as_of(since)
            )
        }
        (InactiveStatus::Outdated { since, node, is_partial, .. }, until) => format!(
            "it has {} data of {}, and no job gets it; {}",
            if *is_partial { "only part of the" } else { "the" },
            as_of(since),
            until.map_or_else(
                || match state.move_keeping(copy) {
                    Some(_) => format!("it is kept, since a job has not been ready on {node}"),
                    None =>
                        format!("it is kept, since the copy on {node} is not known to be there"),
                },
                |until| format!("it is removed at {}", until.to_rfc3339())
            )
        ),
    };
    if !is_move_target {
        warning.extend(return_advice(state, node, id).map(|it| format!("; to return to it: {it}")));
    }
    Some(CopyRecord {
        status: super::records::status_of((&copy.status).into()),
        warning: Some(warning),
        ..CopyRecord::default()
    })
}

/// The directories of the host to which the jobs of a move may write, the runs that delay it, the
/// volumes that have ended with a container, and the copies that it overwrites.
pub fn warnings(state: &State, order: &MoveOrder, members: &MoveMembers) -> Vec<String> {
    let jobs = members.jobs().into_iter().filter_map(|id| Some((id, state.job(id)?)));
    let each = jobs.flat_map(|(id, job)| {
        let mounts = job.spec().all_tasks().flat_map(|task| &task.volumes);
        mounts.filter_map(move |mount| match &mount.source {
            VolumeSource::Path(path) if !mount.read_only => Some(format!(
                "{} mounts {path} of the host, which is not copied; it gets that of {}",
                job_in_words(id, &order.project),
                order.to
            )),
            _ => None,
        })
    });
    let runs = members.jobs().into_iter().filter(|id| {
        state.job(id).is_some_and(|job| !matches!(job.spec().kind, JobKind::Service { .. }))
            && state.live_of(id).any(|alloc| alloc.node == order.from)
    });
    let runs = runs.map(|id| {
        format!("the move waits until the run of {} has ended", job_in_words(id, &order.project))
    });
    let ended = members.jobs().into_iter().flat_map(|id| ended_volumes(state, id, &order.project));
    each.chain(runs).chain(ended).chain(overwrite_warnings(state, order, members)).collect()
}

/// A warning for each service that follows its volume in a drain, while its image stays behind.
pub(crate) fn drain_image_warnings(state: &State, node: &Node) -> Vec<String> {
    let Some(drain) = &node.drain else { return Vec::new() };
    let name = &node.name;
    let mut warnings = Vec::new();
    for one in drained_volumes(state, node, drain.moves_volumes).take(VOLUMES_SHOWN) {
        for (id, _, spec) in state.moved_services(&one.members) {
            for (image, _) in spec.tasks.iter().filter_map(|task| task.image()) {
                let pinned = state.job(id).and_then(|job| job.pin(image)?.for_node(name));
                let warning = format!(
                    "{id}: image {image} was built or loaded on {name}; after its move, the job runs \
                     the new node's image of that name, which may be another"
                );
                if pinned.is_some_and(|it| it.digest.is_none()) && !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
    }
    warnings
}

/// One warning for each outdated copy that a move overwrites.
fn overwrite_warnings(state: &State, order: &MoveOrder, members: &MoveMembers) -> Vec<String> {
    let to = &order.to;
    let mut warnings = Vec::new();
    for (volume, target) in state.outdated_targets(order, members) {
        if matches!(target, OutdatedTarget::Kept) {
            continue;
        }
        warnings.push(format!(
            "the move overwrites the outdated copy of volume {} on {to}, which is lost if the move \
             fails",
            volume.name
        ));
    }
    warnings
}

/// The anonymous volumes of a stopped app of Marathon, which its next start lacks on any node.
fn ended_volumes(state: &State, id: &JobId, reader: &ProjectName) -> Vec<String> {
    let Some(job) = state.job(id) else { return Vec::new() };
    let spec = job.spec();
    if job.active() || spec.passes_on_anonymous() || !matches!(spec.kind, JobKind::Service { .. }) {
        return Vec::new();
    }
    let paths = spec.tasks.iter().flat_map(|task| {
        let pin = task.image().and_then(|(name, _)| job.last_pin(name));
        task.anonymous_volumes(pin.map_or(&[][..], |pin| &pin.config.volumes))
    });
    let name = job_in_words(id, reader);
    let warning = |path: &str| {
        format!(
            "{name} is stopped, and starts on any node without the files that it had at {path}; to \
             keep such files, mount a named volume there"
        )
    };
    paths.map(warning).collect()
}

/// `active_bytes` are those of the files that the last pass has to read.
pub fn estimate_pause(
    state: &State,
    (order, members): (&MoveOrder, &MoveMembers),
    files: u64,
    active_bytes: u64,
) -> Millis {
    let delay = state.moved_services(members).map(|(.., spec)| spec.shutdown_delay.0).max();
    let rate = order.bandwidth.map_or(SENT_PER_SECOND, |limit| limit.clamp(1, SENT_PER_SECOND));
    let parts = [
        (files, FILES_PER_SECOND),
        (active_bytes, COMPARED_PER_SECOND),
        (active_bytes / CHANGED_PART, rate),
    ];
    let pass: u64 = parts.iter().map(|(count, rate)| count.saturating_mul(1000) / rate).sum();
    Millis(delay.map_or(0, |delay| (delay + RESTART_MS + pass).next_multiple_of(1000)))
}

/// Each of them is placed on trial.
pub(crate) const VOLUMES_SHOWN: usize = 50;
