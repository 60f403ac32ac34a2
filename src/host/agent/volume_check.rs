//! Keeps a task from starting on an empty volume in place of the one with its data.

use super::launch_spec::LaunchSpec;
use super::runtime::{Runtime, RuntimeError};
use super::volume_staging::exchanged_volume;
use crate::model::allocation::ReportKind;
use crate::model::volume::{VolumeIdentity, remedies};

/// Checks that each volume which the cluster knows on this node is still there, and the same.
///
/// # Errors
/// One is not, or that can't be found out.
pub(super) async fn check(runtime: &dyn Runtime, order: &LaunchSpec) -> Result<(), RuntimeError> {
    // The other volumes are new, disposable or without a record, and may be created.
    for (name, expected) in &order.expected_volumes {
        // An error refuses the start too, since the volume may be gone.
        let Some(found) = exchanged_volume(runtime, &order.owner, name).await? else {
            // The task would start on an empty volume.
            return Err(missing(order, name));
        };
        // If either identity is unknown, the name is all that can be compared.
        if expected.differs_from(&VolumeIdentity(found.identity)) {
            return Err(refusal(
                order,
                name,
                &format!("on {} is not the one with its data", order.owner.node),
            ));
        }
    }
    // The agent does not create one that is removed after this check. Docker's engine does, but only
    // between a second check and the creation of the container.
    Ok(())
}

/// The error for a volume that must not be created.
pub(super) fn missing(order: &LaunchSpec, name: &str) -> RuntimeError {
    refusal(order, name, &format!("is missing on {}", order.owner.node))
}

fn refusal(order: &LaunchSpec, name: &str, why: &str) -> RuntimeError {
    let remedies = remedies(name, &order.owner.node, &order.job.project, true);
    RuntimeError::VolumeNotReady(
        ReportKind::VolumeMissing,
        format!("volume {name} {why}; {remedies}"),
    )
}
