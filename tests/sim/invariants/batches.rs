//! Completed work of a batch job is not repeated: one requested run must not execute twice.

use orch::model::allocation::AllocStatus;
use orch::model::job::JobKind;
use orch::state::State;

pub fn check(index: u64, before: &State, now: &State) {
    for (id, job) in now.jobs() {
        let JobKind::Batch { .. } = job.spec().kind else { continue };
        for alloc in now.allocs_of(id).filter(|alloc| before.alloc(alloc.id).is_none()) {
            let done = now.allocs_of(id).find(|other| {
                other.status == AllocStatus::Complete
                    && other.index == alloc.index
                    && other.version == alloc.version
            });
            assert!(done.is_none(), "entry {index}: {alloc:#?} does again what is done: {done:#?}");
        }
    }
}
