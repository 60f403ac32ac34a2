//! The rule on data that a job has left behind.

use std::collections::BTreeMap;

use super::condition::{Condition, RuleInput};

/// Also fires for a stopped job, whose next start would lack the data too.
pub(super) fn unused_data(input: &RuleInput) -> Vec<Condition> {
    let state = &input.state;
    let all = state.unmounted_data(|id| state.inactive_block(&id.project).is_none());
    let by_job = BTreeMap::from_iter(all.into_iter().map(|(id, volume, _)| (id, volume)));
    let each = by_job.into_iter().map(|(id, volume)| {
        Condition::of_job(id).describe(
            &format!("{id}: volume {} has data that no job mounts any more", volume.name),
            "Mount the old volume again, or remove it once its data is copied or no longer needed",
            &format!("orch volume ls -p {}", id.project),
        )
    });
    each.collect()
}
