//! The history of copies as the API shows it, and the warnings about copies that await a choice.

use crate::limits::FORMER_COPIES_KEPT;
use crate::model::name::{JobId, ProjectName};
use crate::model::values::resources::ByteSize;
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::state::volumes::{
    CopyEnd, CopyId, CopyOrigin, CopyOriginKind, FormerCopy, Volume, VolumeWrite,
};
use crate::view::encoding::time::Time;
use crate::view::volumes::volume::{
    CopyOriginRow, CopyRecord, FormerCopyRow, FormerCopyState, VolumeCopyOrigin, VolumeCopyState,
};

/// Who reads a history: the project of the volume's row, and the jobs that the caller may see.
#[derive(Clone, Copy)]
pub struct HistoryReader<'r> {
    pub project: &'r ProjectName,
    pub visible: &'r dyn Fn(&JobId) -> bool,
}

impl HistoryReader<'_> {
    fn writer(&self, last: Option<&VolumeWrite>) -> Option<String> {
        let last = last.filter(|last| (self.visible)(&last.job))?;
        Some(format!("{}.{}", last.job, last.index))
    }
}

fn origin_row(origin: &CopyOrigin) -> CopyOriginRow {
    let (kind, from) = match &origin.kind {
        CopyOriginKind::Created => (VolumeCopyOrigin::Created, None),
        CopyOriginKind::Moved { from } => (VolumeCopyOrigin::Moved, Some(from.to_string())),
        CopyOriginKind::File => (VolumeCopyOrigin::File, None),
        CopyOriginKind::Backup { backup, .. } => {
            (VolumeCopyOrigin::Backup, Some(backup.name.to_string()))
        }
        CopyOriginKind::Found => (VolumeCopyOrigin::Found, None),
        CopyOriginKind::Returned => (VolumeCopyOrigin::Returned, None),
    };
    CopyOriginRow { kind, from, at: Time(origin.at), message: origin.to_string() }
}

/// Adds its history to the record of a copy.
pub fn add_history(
    record: &mut CopyRecord,
    state: &State,
    id: &VolumeId,
    copy: &CopyId,
    reader: HistoryReader<'_>,
) {
    let table = state.volumes();
    if let Some(inactive) = table.inactive_copy(&copy.node, &id.copy(copy.number)) {
        let former = table.former_copies(id).iter().find(|it| it.matches(copy, &inactive.identity));
        // A copy that a move has begun to overwrite no longer has that data.
        if let Some(former) = former
            && record.status != VolumeCopyState::Incomplete
        {
            record.origin = former.origin.as_ref().map(origin_row);
            record.last_writer = reader.writer(former.last_write.as_ref());
            record.last_mounted_at = former.last_write.as_ref().map(|last| Time(last.at));
        }
        return;
    }
    let Some(volume) = table.get(id) else { return };
    let Some(known) = volume.copies.get(copy) else { return };
    record.origin = known.origin.as_ref().map(origin_row);
    if record.status == VolumeCopyState::Missing {
        // Its node has just shown that, before the state has it.
        return;
    }
    if let Some(warning) = state.return_warning(id, copy, reader.project) {
        record.returned = true;
        record.warning = Some(warning);
    } else if let Some(warning) = outdated_warning(state, id, volume, copy) {
        record.status = VolumeCopyState::Outdated;
        record.warning = Some(warning);
    } else if let Some(warning) = state.handover_warning(id, copy) {
        record.warning = Some(warning);
    }
}

/// The last copies that a volume no longer has, newest first.
pub fn former_copies(
    state: &State,
    id: &VolumeId,
    reader: HistoryReader<'_>,
) -> Vec<FormerCopyRow> {
    let table = state.volumes();
    let has_own_row = |former: &FormerCopy| {
        let inactive = table.inactive_copy(&former.copy.node, &id.copy(former.copy.number));
        let known = table.get(id).and_then(|volume| volume.copies.get(&former.copy));
        inactive.is_some_and(|it| it.identity == former.identity)
            || known.is_some_and(|it| it.identity == former.identity)
    };
    let all = table.former_copies(id).iter().rev().filter(|former| !has_own_row(former));
    all.filter_map(|former| former_row(id, former, reader)).take(FORMER_COPIES_KEPT).collect()
}

fn former_row(
    id: &VolumeId,
    former: &FormerCopy,
    reader: HistoryReader<'_>,
) -> Option<FormerCopyRow> {
    let (status, end) = match &former.end {
        CopyEnd::Unreachable => return None,
        CopyEnd::Outdated { to, .. } => (FormerCopyState::Moved, format!("moved to {to}")),
        CopyEnd::Replaced { by } => {
            (FormerCopyState::Replaced, format!("replaced by the copy on {by}"))
        }
        CopyEnd::Reset => (FormerCopyState::Reset, "reset".to_owned()),
        CopyEnd::Removed => (FormerCopyState::Removed, "record removed".to_owned()),
    };
    let name = id.copy_name(former.copy.number);
    let node = former.copy.node.to_string();
    let mut facts = Vec::from_iter(former.size.map(|size| ByteSize(size).to_string()));
    facts.extend(former.origin.as_ref().map(ToString::to_string));
    facts.extend(former.last_write.as_ref().map(|last| last.in_words(reader.project)));
    facts.push(format!("{end} at {}", former.ended_at.to_rfc3339()));
    Some(FormerCopyRow {
        message: format!("{name} on {node}: {}", facts.join(", ")),
        name,
        node,
        status,
        ended_at: Time(former.ended_at),
        size: former.size,
        origin: former.origin.as_ref().map(origin_row),
        last_writer: reader.writer(former.last_write.as_ref()),
        last_mounted_at: former.last_write.as_ref().map(|last| Time(last.at)),
    })
}

/// A copy that is outdated by what a restore or recovery has kept.
fn outdated_warning(
    state: &State,
    id: &VolumeId,
    volume: &Volume,
    copy: &CopyId,
) -> Option<String> {
    let since = volume.outdated_since(copy)?.to_rfc3339();
    if state.is_gone(volume, copy) {
        return None;
    }
    Some(format!(
        "volume {} on {} is outdated since {since}, and no job gets it; it does not expire, since \
         the cluster was restored or recovered, and may not know of a move back; to use it: {}",
        id.copy_name(copy.number),
        copy.node,
        state.use_command(&id.copy(copy.number), copy.node.as_str())
    ))
}

/// The warnings in the status of a job about the copies of one of its volumes.
pub(super) fn of_volume(state: &State, job: &JobId, id: &VolumeId, volume: &Volume) -> Vec<String> {
    let returned =
        volume.copies.keys().find_map(|copy| state.return_warning(id, copy, &job.project));
    // Where the agent confirms that the copy is outdated, the job has nothing to decide.
    let mut unconfirmed = volume.copies.iter().filter(|(_, known)| !known.is_unused_since_move());
    let outdated = unconfirmed.find_map(|(copy, _)| outdated_warning(state, id, volume, copy));
    let sent = || volume.copies.keys().find_map(|copy| state.handover_warning(id, copy));
    returned.or_else(sent).into_iter().chain(outdated).collect()
}
