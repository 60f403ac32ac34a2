//! The rule on data that a job has left behind.

use super::condition::{Condition, RuleInput};

/// Also fires for a job that was stopped or purged, whose next start would lack the data too.
pub(super) fn unused_data(input: &RuleInput) -> Vec<Condition> {
    let state = &input.state;
    let jobs = state.jobs_with_dropped_volumes();
    let each = jobs.filter(|id| state.inactive_block(&id.project).is_none()).filter_map(|id| {
        let data = state.unused_data(id).into_iter().next()?;
        Some(Condition::of_job(id).describe(
            &format!("{id}: {data}"),
            "Mount the old volume again, or remove it once its data is copied or no longer needed",
            &format!("orch volume ls -p {}", id.project),
        ))
    });
    each.collect()
}
