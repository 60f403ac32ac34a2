//! All containers of a version run the same image, although its name stands for another one on each
//! node and at each moment: otherwise replicas would answer differently.

use std::collections::BTreeMap;

use orch::model::name::AllocId;

use super::jobs::JobHistory;
use crate::machine::SimTask;

/// `running`: the node, allocation and task of all that runs.
pub fn check(jobs: &JobHistory, running: &[(String, AllocId, SimTask)]) {
    let Some(state) = jobs.state() else { return };
    let mut images = BTreeMap::new();
    for (node, id, task) in running {
        let alloc = state.alloc(*id).filter(|alloc| !alloc.grant.images.is_empty());
        let version = alloc.and_then(|alloc| state.job(&alloc.job)?.version(alloc.version));
        if let Some(version) = version {
            let first = *images.entry((&task.job, version.runs_as)).or_insert(&task.image);
            assert!(
                first.is_some() && *first == task.image,
                "{id} on {node} has another image: {alloc:#?}"
            );
        }
    }
}
