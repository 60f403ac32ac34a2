//! When allocations end, and how long they are kept for their output.

use super::*;
use crate::limits::{AGENT_ENDED_KEPT, ENDED_ALLOCATION_KEPT_MS};

/// A replica that fails at its first exit.
fn brittle(id: u64, index: u32) -> Assignment {
    let mut order = service(id, 1);
    order.index = index;
    Arc::make_mut(&mut order.spec).restart.attempts = 0;
    order
}

fn kept(bench: &Bench) -> Vec<u64> {
    bench.converge.allocs().keys().map(|id| id.0).collect()
}

#[test]
fn the_last_output_of_a_replica_that_failed_outlives_the_hour() {
    let mut bench = synced();
    for (id, code) in [(1, 3), (2, 4)] {
        bench.order(vec![brittle(id, 0)], Vec::new());
        bench.settle();
        bench.die(key(id, "web"), exit(code));
        bench.pass(1000);
    }
    // One that worked, and was stopped.
    bench.order(vec![brittle(3, 1)], Vec::new());
    bench.settle();
    bench.order(Vec::new(), vec![(3, 2)]);
    bench.settle();
    bench.pass(ENDED_ALLOCATION_KEPT_MS / 2);
    assert_eq!(kept(&bench), [1, 2, 3]);
    bench.pass(3 * ENDED_ALLOCATION_KEPT_MS);
    assert_eq!(kept(&bench), [2]);
    assert!(bench.world.tasks.contains_key(&key(2, "web")));
    assert_eq!(bench.converge.next_deadline(Timestamp(bench.world.now)), None);
    // The next agent keeps it too, until the leader deletes it.
    bench.restart();
    bench.list();
    let ended = [AllocId(2)].into();
    bench.handle_event(Event::Sync(AssignmentSnapshot { ended, ..AssignmentSnapshot::default() }));
    bench.pass(3 * ENDED_ALLOCATION_KEPT_MS);
    assert_eq!(kept(&bench), [2]);
    bench.handle_event(Event::Orders {
        run: Vec::new(),
        stop: Vec::new(),
        forget: vec![AllocId(2)],
    });
    bench.settle();
    assert!(kept(&bench).is_empty() && bench.world.tasks.is_empty());
}

#[test]
fn what_was_never_ready_leaves_its_last_lines() {
    let mut bench = synced();
    let mut order = service(1, 1);
    Arc::make_mut(&mut order.spec).tasks[0].readiness = Some(check());
    bench.order(vec![order, service(2, 1)], Vec::new());
    bench.settle();
    bench.order(Vec::new(), vec![(1, 2), (2, 2)]);
    bench.settle();
    let tail = |id| bench.report(id).tasks.values().next().unwrap().output_tail.clone();
    assert_eq!((tail(1).as_str(), tail(2).as_str()), ("its last words", ""));
    bench.pass(3 * ENDED_ALLOCATION_KEPT_MS);
    assert_eq!(kept(&bench), [1]);
}

#[test]
fn the_limit_holds_for_failed_ones_too() {
    let mut bench = synced();
    let max = AGENT_ENDED_KEPT as u64;
    for id in 1..=max + 2 {
        bench.order(vec![brittle(id, id as u32)], Vec::new());
        bench.settle();
        bench.die(key(id, "web"), exit(3));
        bench.pass(10);
    }
    bench.pass(2 * ENDED_ALLOCATION_KEPT_MS);
    bench.handle_event(Event::Tick);
    bench.settle();
    assert_eq!(kept(&bench), (3..=max + 2).collect::<Vec<_>>());
}

#[test]
fn a_service_that_ends_well_is_started_again_but_a_batch_job_is_complete() {
    let mut bench = synced();
    let batch = assignment(2, 1, JobKind::once(None), &["first", "second"]);
    bench.order(vec![service(1, 1), batch], Vec::new());
    bench.settle();
    bench.die(key(1, "web"), exit(0));
    assert!(bench.runs(&key(1, "web")));
    bench.die(key(2, "first"), exit(0));
    assert_eq!(bench.report(2).status, AllocStatus::Running);
    bench.die(key(2, "second"), exit(0));
    assert_eq!(bench.report(2).status, AllocStatus::Complete);
    assert_eq!(restarts(bench.report(2)), 0);
}
