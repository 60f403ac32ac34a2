//! Keeps a task from starting on an empty or outdated volume in place of the one with its data.
//!
//! The identity shows another volume of the same name, and the stamp (`volumes/stamps`) another
//! directory or an older state of the same one.

mod files;
mod import;
mod mounts;
mod records;

pub(crate) use self::files::{directory_key, has_files, has_files_since};
pub(crate) use self::import::{OldVersion, VolumePlace, is_other_disk};
pub(crate) use self::mounts::{is_on_share, mounts_in};
pub(crate) use self::records::DirectoryRecords;
use super::staging::exchanged_volume;
use super::stamps;
use crate::model::backups::{MountName, name_in_command};
use crate::model::jobs::allocation::ReportKind;
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity, recover_command, rolled_back_text};
use crate::rpc::v1::EngineVolume;
use crate::tasks::launch_spec::LaunchSpec;
use crate::tasks::runtime::{Runtime, RuntimeError};

/// The start of the text for a volume whose stamp can't be read.
const UNREAD_STAMP: &str = "can't check that the disks of volume";

/// Checks that each volume which the cluster knows on this node is still there, and that it and each
/// other mount has its data.
///
/// # Errors
/// One is not, or that can't be found out.
pub(crate) async fn check(runtime: &dyn Runtime, order: &LaunchSpec) -> Result<(), RuntimeError> {
    for found in expected_volumes(runtime, order).await? {
        check_stamp(runtime, order, &found).await?;
    }
    check_mounts(runtime, order).await
}

/// Like [`check`], for a start that is checked again later. It only reads a stamp that the servers
/// know to be wrong, since reading one may take a container.
///
/// # Errors
/// As for [`check`].
pub(crate) async fn check_early(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
) -> Result<(), RuntimeError> {
    let records = order.grants.values().filter_map(|grant| grant.stamp.as_deref());
    let mut records = records.chain(order.expected.mounts.values());
    if records.any(|record| record.mismatch().is_some()) {
        return check(runtime, order).await;
    }
    if order.spec.image().is_none() {
        // The sandbox of a process is filled next, which fails without the directory.
        check_mounts(runtime, order).await?;
    }
    expected_volumes(runtime, order).await.map(drop)
}

async fn check_mounts(runtime: &dyn Runtime, order: &LaunchSpec) -> Result<(), RuntimeError> {
    let node = &order.owner.node;
    for (path, record) in &order.expected.mounts {
        let anonymous = match MountName::parse(path) {
            Some(MountName::Anonymous { task, target, .. })
                if task.is_none_or(|task| task == order.key.task.as_str())
                    && order.spec.keeps_anonymous(target) =>
            {
                Some(target)
            }
            _ if order.spec.host_data_paths().any(|own| own == path) => None,
            _ => continue,
        };
        let recorded = record.stamp().at.to_rfc3339();
        let why = match stamps::mount_mismatch(runtime, &order.owner, path, record).await {
            Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
            Err(why) => return Err(unread_stamp(order, path, &why)),
            Ok(None) => continue,
            Ok(Some(FoundStamp::Stamp(found))) => format!(
                "has the data of {}, and its jobs last had that of {recorded}",
                found.at.to_rfc3339()
            ),
            Ok(Some(_)) => format!("lacks the data that its jobs last had at {recorded}"),
        };
        let what = match anonymous {
            Some(target) => format!("the anonymous volume at {target} on {node} {why}"),
            None => format!(
                "the host path {path} on {node} {why} (if deployments replace that directory, add \
                 :ro or disposable: true to its mount)"
            ),
        };
        let name = anonymous.map_or_else(|| path.clone(), |target| anonymous_name(order, target));
        let text = format!(
            "{what}; mount the disk with that data, or continue with what is there now, which \
             deletes nothing: {}",
            reset_command(order, &name)
        );
        return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
    }
    Ok(())
}

/// The error for an anonymous volume with data that must not be made again.
pub(crate) fn missing_anonymous(order: &LaunchSpec, target: &str) -> RuntimeError {
    let text = format!(
        "the anonymous volume at {target}, which had data, is missing on {}; mount the disk with it, \
         or start with an empty one: {}",
        order.owner.node,
        reset_command(order, &anonymous_name(order, target))
    );
    RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text)
}

fn anonymous_name(order: &LaunchSpec, target: &str) -> String {
    format!("{}.{}:{target}", order.job.name, order.index)
}

fn reset_command(order: &LaunchSpec, name: &str) -> String {
    let word = name_in_command(name);
    format!("orch volume reset {word} --node {} -p {}", order.owner.node, order.job.project)
}

/// The other volumes of the task are new, disposable or without a record, and may be created.
async fn expected_volumes(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
) -> Result<Vec<EngineVolume>, RuntimeError> {
    let mut volumes = Vec::new();
    for (name, expected) in &order.expected_volumes {
        // An error refuses the start too, since the volume may be gone.
        let Some(found) = exchanged_volume(runtime, &order.owner, name).await? else {
            // The task would start on an empty volume.
            return Err(missing(order, name));
        };
        // If either identity is unknown, the name is all that can be compared.
        if expected.differs_from(&VolumeIdentity(found.identity.clone())) {
            return Err(replaced(order, name));
        }
        volumes.push(found);
    }
    // The agent does not create one that is removed after this check. Docker's engine does, which
    // `docker/volumes/expected` undoes.
    Ok(volumes)
}

async fn check_stamp(
    runtime: &dyn Runtime,
    order: &LaunchSpec,
    listed: &EngineVolume,
) -> Result<(), RuntimeError> {
    let name = &listed.name;
    let id = VolumeId { name: name.clone(), is_process: listed.process };
    let Some(grant) = order.grants.get(&id) else { return Ok(()) };
    let record = grant.stamp.as_deref();
    let marks = listed.marks.as_ref().zip(grant.mark);
    let gap = match stamps::mismatch(runtime, listed, record).await {
        Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
        Err(why) => return Err(unread_stamp(order, name, &why)),
        Ok(Some(FoundStamp::Stamp(found))) => record.map(|record| (found.at, record.stamp().at)),
        Ok(Some(_)) => return Err(replaced(order, name)),
        Ok(None) if marks.is_some_and(|(marks, mark)| mark.is_missing_from(&marks.times)) => None,
        Ok(None) => return Ok(()),
    };
    let text = rolled_back_text(name, &order.owner.node, &order.job.project, gap, None);
    Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text))
}

fn unread_stamp(order: &LaunchSpec, name: &str, why: &RuntimeError) -> RuntimeError {
    let text = format!(
        "{UNREAD_STAMP} {name} are mounted, so no task can start on its data: {why}; run the agent \
         of {} as root on the host of its engine, or with --no-volume-disks if no volume there has \
         a separate disk",
        order.owner.node
    );
    RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text)
}

/// Whether a task's error is that of a stamp that can't be read.
pub(crate) fn has_unread_stamp(text: &str) -> bool {
    text.contains(UNREAD_STAMP)
}

/// The error for a volume that must not be created.
pub(crate) fn missing(order: &LaunchSpec, name: &str) -> RuntimeError {
    refusal(order, name, &format!("is missing on {}", order.owner.node))
}

fn replaced(order: &LaunchSpec, name: &str) -> RuntimeError {
    refusal(order, name, &format!("on {} is not the one with its data", order.owner.node))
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
