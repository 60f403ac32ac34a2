//! Keeps a task from starting on an empty or outdated volume in place of the one with its data.
//!
//! The runtimes list each volume with an identity, which `records` changes if the directory with the
//! files is not there, as when its disk is not mounted.

mod disks;
mod history;
mod marks;
mod mounts;
mod probe;
mod records;
mod scan;

pub(crate) use self::disks::{MissingDisks, is_on_share, is_share, missing_disks_in};
pub(crate) use self::mounts::{MountEntry, MountOwner, mounts_in, sandbox_of, shown_devices};
pub(crate) use self::probe::{DiskLayout, UNKNOWN_WORD, VolumeProbe};
pub(crate) use self::records::DirectoryRecords;
pub(crate) use self::scan::{
    KERNEL_TYPES, directory_key, has_files, has_files_since, is_reachable,
};
use super::staging::exchanged_volume;
use crate::model::jobs::allocation::ReportKind;
use crate::model::jobs::job::TaskSpec;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity, recover_command, rolled_back_text};
use crate::tasks::launch_spec::{LaunchSpec, TaskOwner};
use crate::tasks::runtime::{Runtime, RuntimeError};

/// The start of the text for a volume whose mounts can't be read. It is a task's last warning.
const UNREAD_MOUNTS: &str = "can't check that the disks of volume";

/// Checks that each volume which the cluster knows on this node is still there, and the same.
/// `container` is the one that the task already has, or its image.
///
/// # Errors
/// One is not, or that can't be found out.
pub(crate) async fn check(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
    container: Option<&str>,
) -> Result<(), RuntimeError> {
    probe_expected(runtime, order, container).await?;
    check_identities(runtime, order).await
}

/// Like [`check`], for a start that is checked again later: only a refusal is worth a probe.
///
/// # Errors
/// As for [`check`].
pub(crate) async fn check_early(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
) -> Result<(), RuntimeError> {
    match check_identities(runtime, order).await {
        Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, _)) => {
            match probe_expected(runtime, order, None).await {
                Ok(()) => check_identities(runtime, order).await,
                // It may need the task's image, which the later check has.
                Err(_) => Ok(()),
            }
        }
        checked => checked,
    }
}

async fn probe_expected(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
    container: Option<&str>,
) -> Result<(), RuntimeError> {
    let image = probe_image(&order.spec, container.or(order.image_id.as_deref()));
    for name in order.expected_volumes.keys() {
        probe_volume(runtime, &order.owner, name, image).await?;
    }
    Ok(())
}

/// A probe has the engine's default runtime, so it must not run an image that needs a sandbox.
fn probe_image<'a>(spec: &TaskSpec, image: Option<&'a str>) -> Option<&'a str> {
    if spec.options.runtime.is_none() { image } else { None }
}

/// Updates the record of a volume whose directory no listing can scan. It may run `image`, which is
/// the ID of an image, or a container that has one.
///
/// # Errors
/// The volume's mounts can't be read.
pub(crate) async fn probe_volume(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    name: &str,
    image: Option<&str>,
) -> Result<(), RuntimeError> {
    match runtime.volume_store() {
        Some(store) => store.probe_volume(owner, name, image).await,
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
            if found.unchecked {
                let node = &order.owner.node;
                let text = format!(
                    "volume {name} on {node} had a separate disk, so --no-volume-disks does not \
                     apply; run the agent as root with the engine's directory, or run: {}",
                    recover_command(&order.job.project)
                );
                return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
            }
            let mut why = format!("on {} is not the one with its data", order.owner.node);
            if !found.replaced_path.is_empty() {
                why += &format!(" at its subdirectory {}", found.replaced_path);
            }
            return Err(refusal(order, name, &why));
        }
        let id = VolumeId { name: found.name, is_process: found.process };
        let Some(grant) = order.grants.get(&id) else { continue };
        let mut gap = None;
        if let Some(record) = &grant.stamp
            && let Some(stamp) = super::stamps::read(runtime, name).await
            && !record.compare(&stamp).is_whole()
        {
            gap = Some((stamp.at, record.at));
        }
        let marks = found.marks.zip(grant.mark);
        if gap.is_some() || marks.is_some_and(|(marks, mark)| mark.is_missing_from(&marks.times)) {
            let text = rolled_back_text(name, &order.owner.node, &order.job.project, gap);
            return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
        }
    }
    // The agent does not create one that is removed after this check. Docker's engine does, which
    // `docker/volumes/expected` undoes.
    Ok(())
}

/// Records the disks of a volume that a task's `container` has. Returns a warning for the task's
/// status if they can't be checked.
async fn record_disks(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    spec: &TaskSpec,
    container: Option<&str>,
    name: &str,
) -> Option<String> {
    if let Err(error) = runtime.volumes(owner, name, false).await {
        tracing::warn!(volume = name, %error, "can't record the directory of a volume");
    }
    let probed = probe_volume(runtime, owner, name, probe_image(spec, container)).await;
    let is_disposable = spec.volumes.iter().any(|mount| {
        spec.volume_of(mount, None).is_some_and(|volume| volume.name == name)
            && spec.options.mounts.get(&mount.target).is_some_and(|how| how.disposable)
    });
    let error = match probed.err()? {
        error @ RuntimeError::VolumeNotReady(..) => error,
        why => unread_mounts(name, &why, None),
    };
    (!is_disposable).then(|| error.to_string())
}

/// Records that a task has started, and so may write files before its volumes are listed again.
/// Returns a warning for the task's status if one of them could not be checked.
pub(crate) async fn record_start(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
    container: &str,
    records: &DirectoryRecords,
) -> Option<String> {
    let mut warning = None;
    for mount in &order.spec.volumes {
        let Some(volume) = order.spec.volume_of(mount, None) else { continue };
        // `check` has recorded the expected ones.
        if !order.expected_volumes.contains_key(&volume.name) {
            let recorded =
                record_disks(runtime, &order.owner, &order.spec, Some(container), &volume.name);
            warning = recorded.await.or(warning);
        }
        records.record_start(&volume, !mount.read_only).await;
        if !mount.read_only {
            super::stamps::record_start(runtime, &volume.name).await;
        }
    }
    warning
}

/// Records the volumes of a task that this agent has not started. Returns its `warnings`, with that
/// of [`record_start`] as it applies now.
pub(crate) async fn check_running(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    spec: &TaskSpec,
    container: Option<&str>,
    warnings: &str,
) -> String {
    let mut warning = None;
    for mount in &spec.volumes {
        let Some(volume) = spec.volume_of(mount, None) else { continue };
        warning = record_disks(runtime, owner, spec, container, &volume.name).await.or(warning);
    }
    let others = warnings.split(UNREAD_MOUNTS).next().unwrap_or_default().trim_end_matches("; ");
    let all = [others, warning.as_deref().unwrap_or_default()];
    Vec::from_iter(all.into_iter().filter(|text| !text.is_empty())).join("; ")
}

/// The error for a volume whose mounts can't be read, and the warning for a task that runs on it.
/// A cause that may pass by itself has no `remedy`.
pub(crate) fn unread_mounts(name: &str, why: &RuntimeError, remedy: Option<&str>) -> RuntimeError {
    let remedy = remedy.unwrap_or("the agent tries again");
    let text = format!(
        "{UNREAD_MOUNTS} {name} are mounted, so no task can start on its data: {why}; {remedy}"
    );
    RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text)
}

/// Whether a task's error or warnings have the text of [`unread_mounts`].
pub(crate) fn has_unread_mounts(text: &str) -> bool {
    text.contains(UNREAD_MOUNTS)
}

/// The error for a volume that must not be created.
pub(crate) fn missing(order: &LaunchSpec, name: &str) -> RuntimeError {
    refusal(order, name, &format!("is missing on {}", order.owner.node))
}

fn refusal(order: &LaunchSpec, name: &str, why: &str) -> RuntimeError {
    let command = recover_command(&order.job.project);
    RuntimeError::VolumeNotReady(
        ReportKind::VolumeMissing,
        format!(
            "volume {name} {why}; its disk may not be mounted, or an old one is mounted over it: \
             mount or unmount that, or run: {command}"
        ),
    )
}
