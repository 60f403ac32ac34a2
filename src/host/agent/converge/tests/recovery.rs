//! Orders of a recovered leader that lacks later writes.

use super::*;

const RECOVERY: u64 = 1000;

/// The assignments after the recovery, which has renewed their orders.
fn recovered(bench: &mut Bench, ids: &[u64]) {
    let run = ids.iter().map(|id| service(*id, RECOVERY)).collect();
    let everything = AssignmentSnapshot { run, recovery: RECOVERY, ..Default::default() };
    bench.handle_event(Event::Sync(everything));
}

#[test]
fn what_runs_continues_and_what_has_ended_is_not_started_again() {
    let mut bench = synced();
    bench.order(vec![service(1, 1), service(2, 1)], Vec::new());
    bench.settle();
    let running = bench.world.tasks[&key(1, "web")].0.clone();
    bench.order(Vec::new(), vec![(2, 5)]);
    bench.settle();

    // The agent has no record of the third any more.
    recovered(&mut bench, &[1, 2, 3]);
    bench.settle();
    assert!(bench.runs(&key(1, "web")));
    assert_eq!(bench.world.tasks[&key(1, "web")].0, running);
    for id in [2, 3] {
        let report = bench.report(id);
        assert_eq!((report.status, report.generation), (AllocStatus::Stopped, RECOVERY));
    }

    // The leader renews the orders before it has those reports.
    bench.order(vec![service(2, RECOVERY + 1), service(3, RECOVERY + 1)], Vec::new());
    bench.settle();
    for id in [2, 3] {
        assert!(!bench.runs(&key(id, "web")));
        assert_eq!(bench.report(id).generation, RECOVERY + 1);
    }
}

#[test]
fn a_new_allocation_starts_only_after_an_undone_one_has_ended() {
    let mut bench = synced();
    bench.order(vec![service(7, 9)], Vec::new());
    bench.settle();
    recovered(&mut bench, &[RECOVERY + 1]);
    let new = key(RECOVERY + 1, "web");
    while !bench.waiting.is_empty() {
        // The last action first, so that a start would overtake the stop.
        bench.carry_out(bench.waiting.len() - 1);
        assert!(!bench.runs(&key(7, "web")) || !bench.runs(&new));
    }
    assert!(bench.runs(&new));
}
