//! Totals and checkpoints agree with the allocations.

use super::*;

#[test]
fn a_checkpoint_finds_only_the_jobs_that_changed() {
    let submit = |name| Command::SubmitJob { spec: service(name, 1), if_version: None };
    let mut state = State::newest();
    run(&mut state, [register("n0"), submit("a"), submit("b")]);
    run(&mut state, [place("a", 1, 0, "n0"), place("b", 1, 0, "n0")]);
    let checkpoint = state.job_checkpoint();
    assert_eq!(state.jobs_changed_since(&checkpoint), Some([].into()));
    let alloc = state.replica(&id("b"), 0).unwrap().id.0;
    run(&mut state, [report("n0", alloc, AllocStatus::Running), submit("c")]);
    assert_eq!(state.jobs_changed_since(&checkpoint), Some([id("b"), id("c")].into()));
    assert_eq!(state.totals_of(&id("b")).count(AllocStatus::Running), 1);
    run(&mut state, [register("n1")]);
    assert_eq!(state.jobs_changed_since(&checkpoint), None);
}

#[test]
fn small_jobs_come_first_and_then_old_ones() {
    let mut state = State::newest();
    run(&mut state, [register("n0")]);
    for (name, replicas) in [("a", 2), ("c", 1), ("b", 1)] {
        let submit = Command::SubmitJob { spec: service(name, replicas), if_version: None };
        run(&mut state, [submit, place(name, 1, 0, "n0")]);
    }
    assert_eq!(state.smallest_jobs_first(), [&id("c"), &id("b"), &id("a")]);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn totals_and_checkpoints_follow_every_command(
        commands in prop::collection::vec(arb_command(), 1..80),
    ) {
        let mut state = State::newest();
        for command in commands {
            let before = state.clone();
            run(&mut state, [command]);
            let changed = state.jobs_changed_since(&before.job_checkpoint());
            for (id, _) in state.jobs().chain(before.jobs()) {
                let totals = state.totals_of(id);
                for status in [AllocStatus::Pending, AllocStatus::Running, AllocStatus::Failed] {
                    let count = state.allocs_of(id).filter(|alloc| alloc.status == status).count();
                    prop_assert_eq!(totals.count(status) as usize, count);
                }
                let available = state.allocs_of(id).filter(|alloc| alloc.available()).count();
                prop_assert_eq!(totals.available as usize, available);
                let memory: u64 = state.live_of(id).map(|alloc| alloc.reserved.memory).sum();
                prop_assert_eq!(totals.reserved.memory, memory);
                if changed.as_ref().is_some_and(|changed| !changed.contains(id)) {
                    prop_assert!(state.allocs_of(id).eq(before.allocs_of(id)));
                }
            }
            for node in state.nodes() {
                let live = state.allocs_on(&node.name).filter(|alloc| !alloc.ended()).count();
                prop_assert_eq!(state.node_use(&node.name).allocations as usize, live);
            }
        }
    }
}
