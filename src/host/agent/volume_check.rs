//! Keeps a task from starting on an empty or outdated volume in place of the one with its data.
//!
//! The runtimes list each volume with an identity, which `records` changes if the directory with the
//! files is not there, as when its disk is not mounted.

mod history;
mod marks;
mod mounts;
mod probe;
mod records;
mod scan;
mod times;

pub(crate) use self::mounts::{MountEntry, mounts_in, sandbox_of};
pub(crate) use self::probe::{DiskEvidence, DiskLayout, ProbeMoment, VolumeProbe};
pub(crate) use self::records::DirectoryRecords;
pub(crate) use self::scan::{
    KERNEL_TYPES, RECOVERED_FILES, directory_key, has_files, is_reachable,
};
pub(crate) use self::times::{FileTimes, PathTimes, lacks_change};
use super::launch_spec::{LaunchSpec, TaskOwner};
use super::runtime::{Runtime, RuntimeError};
use super::volume_staging::exchanged_volume;
use crate::model::allocation::ReportKind;
use crate::model::job::TaskSpec;
use crate::model::volume::{VolumeId, VolumeIdentity, remedies, rolled_back_text};

/// The start of the warning for a volume whose mounts can't be read. It is a task's last warning.
const UNREAD_MOUNTS: &str = "can't check that the disks of volume";

/// Checks that each volume which the cluster knows on this node is still there, and the same.
///
/// # Errors
/// One is not, or that can't be found out.
pub(super) async fn check(runtime: &dyn Runtime, order: &LaunchSpec) -> Result<(), RuntimeError> {
    for name in order.expected_volumes.keys() {
        probe_volume(runtime, &order.owner, name, ProbeMoment::BeforeUse).await?;
    }
    check_identities(runtime, order).await
}

/// Like [`check`], for a start that is checked again later: only a refusal is worth a probe.
///
/// # Errors
/// As for [`check`].
pub(super) async fn check_early(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
) -> Result<(), RuntimeError> {
    match check_identities(runtime, order).await {
        Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, _)) => {
            check(runtime, order).await
        }
        checked => checked,
    }
}

/// Updates the record of a volume whose directory no listing can scan.
///
/// # Errors
/// The volume can no longer be read.
pub(super) async fn probe_volume(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    name: &str,
    moment: ProbeMoment,
) -> Result<(), RuntimeError> {
    match runtime.volume_store() {
        Some(store) => store.probe_volume(owner, name, moment).await,
        None => Ok(()),
    }
}

async fn check_identities(runtime: &dyn Runtime, order: &LaunchSpec) -> Result<(), RuntimeError> {
    // The other volumes are new, disposable or without a record, and may be created.
    for (name, expected) in &order.expected_volumes {
        // An error refuses the start too, since the volume may be gone.
        let Some(found) = exchanged_volume(runtime, &order.owner, name).await? else {
            // The task would start on an empty volume.
            return Err(missing(order, name));
        };
        // If either identity is unknown, the name is all that can be compared.
        if expected.differs_from(&VolumeIdentity(found.identity)) {
            let mut why = format!("on {} is not the one with its data", order.owner.node);
            if !found.replaced_path.is_empty() {
                why += &format!(" at its subdirectory {}", found.replaced_path);
            }
            return Err(refusal(order, name, &why));
        }
        let id = VolumeId { name: found.name, is_process: found.process };
        if let Some(mark) = order.expected_marks.get(&id)
            && found.marks.is_some_and(|marks| mark.is_missing_from(&marks.times))
        {
            let text = rolled_back_text(name, &order.owner.node, &order.job.project);
            return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
        }
    }
    // The agent does not create one that is removed after this check. Docker's engine does, which
    // `docker/volumes/expected` undoes.
    Ok(())
}

/// Records that a task has started, and so may write files before its volumes are listed again.
/// Returns a warning for the task's status if one of them could not be checked.
pub(super) async fn record_start(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
    records: &DirectoryRecords,
) -> Option<String> {
    let mut warning = None;
    for mount in &order.spec.volumes {
        let Some(volume) = order.spec.volume_of(mount, None) else { continue };
        // A listing records the directory, and `check` has listed only the expected ones.
        if !order.expected_volumes.contains_key(&volume.name)
            && let Err(error) = runtime.volumes(&order.owner, &volume.name, false).await
        {
            tracing::warn!(volume = volume.name, %error, "can't record the directory of a volume");
        }
        records.record_start(&volume, !mount.read_only).await;
        let probed = probe_volume(runtime, &order.owner, &volume.name, ProbeMoment::AfterStart);
        if let Err(error) = probed.await {
            tracing::warn!(volume = volume.name, %error, "can't record the contents of a volume");
        }
        warning = unread_mounts_warning(records, &order.owner, &volume).await.or(warning);
    }
    warning
}

/// Records the volumes of a task that this agent has not started. Returns its `warnings`, with that
/// of [`record_start`] as it applies now.
pub(super) async fn check_running(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    spec: &TaskSpec,
    records: &DirectoryRecords,
    warnings: &str,
) -> String {
    let mut warning = None;
    for mount in &spec.volumes {
        let Some(volume) = spec.volume_of(mount, None) else { continue };
        let listed = runtime.volumes(owner, &volume.name, false).await.map(drop);
        let probed = probe_volume(runtime, owner, &volume.name, ProbeMoment::InUse).await;
        if let Err(error) = listed.and(probed) {
            tracing::warn!(volume = volume.name, %error, "can't check the contents of a volume");
        }
        warning = unread_mounts_warning(records, owner, &volume).await.or(warning);
    }
    let others = warnings.split(UNREAD_MOUNTS).next().unwrap_or_default().trim_end_matches("; ");
    let all = [others, warning.as_deref().unwrap_or_default()];
    Vec::from_iter(all.into_iter().filter(|text| !text.is_empty())).join("; ")
}

async fn unread_mounts_warning(
    records: &DirectoryRecords,
    owner: &TaskOwner,
    volume: &VolumeId,
) -> Option<String> {
    records.history(volume).await.ok()?.has_unread_mounts.then(|| {
        format!(
            "{UNREAD_MOUNTS} {} are mounted, so only their times can show old files; run the \
             agent of {} as root with the engine's directory",
            volume.name, owner.node
        )
    })
}

/// The error for a volume that must not be created.
pub(super) fn missing(order: &LaunchSpec, name: &str) -> RuntimeError {
    refusal(order, name, &format!("is missing on {}", order.owner.node))
}

fn refusal(order: &LaunchSpec, name: &str, why: &str) -> RuntimeError {
    let remedies = remedies(name, &order.owner.node, &order.job.project, true);
    RuntimeError::VolumeNotReady(
        ReportKind::VolumeMissing,
        format!(
            "volume {name} {why}; its disk may not be mounted, or an old one is mounted over it: \
             mount or unmount that, or {remedies}"
        ),
    )
}
