//! Warns before `orch volume rm` removes data that a job would have used again.

use crate::confirm::{confirm, is_interactive};
use crate::failure::Failure;
use crate::output::warn;
use crate::view::volume::VolumeRow;

/// Prints the warnings, and asks on a terminal. A script continues, as its jobs may not need the data.
pub(super) fn confirm_removal(volumes: &[VolumeRow], yes: bool) -> Result<(), Failure> {
    let warnings: Vec<_> = volumes.iter().filter_map(|one| one.removal_warning.as_ref()).collect();
    warnings.iter().for_each(|text| warn(text));
    if warnings.is_empty() || !is_interactive() {
        return Ok(());
    }
    confirm(yes, "This removes the data for good.")
}
