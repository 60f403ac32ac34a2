//! Lost contact with the servers, or with a runtime.

use super::*;
use crate::limits::ENDED_ALLOCATION_KEPT_MS;

fn cut_off_after(seconds: u64) -> Assignment {
    let mut order = service(1, 1);
    let spec = Arc::make_mut(&mut order.spec);
    spec.disconnect.stop_after = Some(Millis::from_secs(seconds));
    order
}

fn line_down(bench: &mut Bench) {
    bench.handle_event(Event::Disconnected { silent_for: Millis(3000) });
}

#[test]
fn what_may_not_run_without_a_server_ends_and_begins_again_with_one() {
    let mut bench = synced();
    bench.order(vec![cut_off_after(30), service(2, 1)], Vec::new());
    bench.settle();
    bench.world.now = 10_000;
    line_down(&mut bench);
    // Lines that don't come up change nothing.
    bench.pass(20_000);
    line_down(&mut bench);
    assert!(bench.runs(&key(1, "web")));
    bench.pass(60_000);
    assert_eq!(bench.world.stopped_at, Some(37_000), "thirty seconds after it was last heard");
    assert!(!bench.runs(&key(1, "web")) && bench.runs(&key(2, "web")));
    let report = bench.report(1);
    assert_eq!((report.status, report.ready), (AllocStatus::Starting, false));
    assert_eq!(
        report.message,
        "stopped: no contact with any server for 30s (disconnect.stop_after)"
    );

    bench.sync(vec![cut_off_after(30), service(2, 1)]);
    bench.settle();
    let report = bench.report(1);
    assert_eq!((report.status, report.ready), (AllocStatus::Running, true));
    assert_eq!((restarts(report), report.message.as_str()), (0, ""));
    // With a server for long.
    bench.pass(600_000);
    assert!(bench.runs(&key(1, "web")));
}

#[test]
fn what_is_not_wanted_when_the_server_is_back_stays_ended() {
    let mut bench = synced();
    bench.order(vec![cut_off_after(30)], Vec::new());
    bench.settle();
    line_down(&mut bench);
    bench.pass(60_000);
    let mut everything = AssignmentSnapshot::default();
    everything.stop.push(stop_order(1, 2));
    bench.handle_event(Event::Sync(everything));
    bench.settle();
    assert_eq!(bench.report(1).status, AllocStatus::Stopped);
    assert_eq!(bench.world.started, 1);
}

#[test]
fn a_server_that_is_back_in_time_is_all_that_counts() {
    let mut bench = synced();
    bench.order(vec![cut_off_after(30)], Vec::new());
    bench.settle();
    for _ in 0..10 {
        line_down(&mut bench);
        bench.pass(20_000);
        bench.sync(vec![cut_off_after(30)]);
    }
    assert_eq!(bench.world.stopped_at, None);
    // While it is on its way down it is wanted once more.
    line_down(&mut bench);
    let deadline = bench.converge.next_deadline(Timestamp(bench.world.now)).unwrap();
    bench.world.now = deadline.0;
    bench.handle_event(Event::Tick);
    assert_eq!(bench.waiting.len(), 1, "{:?}", bench.waiting);
    bench.sync(vec![cut_off_after(30)]);
    bench.settle();
    let report = bench.report(1);
    assert_eq!((report.status, restarts(report)), (AllocStatus::Running, 0));
}

#[test]
fn a_clone_runs_nothing_until_a_leader_accepts_it() {
    let mut bench = synced();
    bench.order(vec![service(1, 1)], Vec::new());
    bench.settle();
    bench.handle_event(Event::RefusedAsClone);
    bench.pass(60_000);
    assert!(!bench.runs(&key(1, "web")));
    assert_eq!(bench.report(1).message, "stopped: another host was connected as this node");
    bench.restart();
    bench.list();
    bench.pass(60_000);
    assert!(!bench.runs(&key(1, "web")));
    bench.sync(vec![service(1, 1)]);
    bench.settle();
    assert!(bench.runs(&key(1, "web")));
}

#[test]
fn a_new_agent_goes_on_counting() {
    let mut bench = synced();
    bench.order(vec![cut_off_after(30)], Vec::new());
    bench.settle();
    bench.world.now = 3000;
    line_down(&mut bench);
    bench.pass(20_000);
    bench.restart();
    bench.list();
    bench.pass(60_000);
    assert_eq!(bench.world.stopped_at, Some(30_000));
    // And keeps it down.
    bench.restart();
    bench.list();
    bench.pass(60_000);
    assert!(!bench.runs(&key(1, "web")));
    bench.sync(vec![cut_off_after(30)]);
    bench.settle();
    assert!(bench.runs(&key(1, "web")));
}

#[test]
fn what_ended_while_no_server_answered_does_not_run_again() {
    let batch = || assignment(1, 1, JobKind::once(None), &["web"]);
    let mut bench = synced();
    bench.order(vec![batch()], Vec::new());
    bench.settle();
    line_down(&mut bench);
    bench.die(key(1, "web"), exit(0));
    bench.pass(2 * ENDED_ALLOCATION_KEPT_MS);
    // The leader knows no better than that it runs.
    bench.sync(vec![batch()]);
    bench.settle();
    assert_eq!((bench.report(1).status, bench.world.started), (AllocStatus::Complete, 1));
    assert!(!bench.world.dropped.contains(&AllocId(1)));
    bench.pass(2 * ENDED_ALLOCATION_KEPT_MS);
    assert!(bench.world.dropped.contains(&AllocId(1)), "it is not kept for ever");
}

#[test]
fn a_runtime_that_is_away_is_no_fault_of_the_task() {
    let mut bench = synced();
    bench.order(vec![service(1, 1)], Vec::new());
    bench.settle();
    bench.world.away = true;
    bench.handle_event(Event::Down { runtime: RUNTIME, message: "no answer".to_owned() });
    bench.order(vec![service(2, 1)], vec![(1, 2)]);
    bench.pass(600_000);
    assert_eq!(bench.report(1).status, AllocStatus::Running);
    assert_eq!(restarts(bench.report(2)), 0);
    bench.world.away = false;
    bench.list();
    bench.settle();
    assert_eq!(bench.report(1).status, AllocStatus::Stopped);
    assert_eq!(bench.report(2).status, AllocStatus::Running);
}

#[test]
fn what_a_runtime_ran_that_is_away_for_long_is_unknown_and_goes_on_being_called() {
    let mut bench = synced();
    let with = |id: u64, probe: Probe| {
        let mut order = service(id, 1);
        Arc::make_mut(&mut order.spec).tasks[0].healthcheck = Some(HealthCheck::new(probe));
        order
    };
    let by_itself = with(2, Probe::Tcp { port: "http".parse().unwrap() });
    let within = with(3, Probe::Command { command: vec!["check".to_owned()] });
    bench.order(vec![service(1, 1), by_itself, within], Vec::new());
    bench.settle();
    for id in [2, 3] {
        let run = bench.converge.allocs()[&AllocId(id)].tasks.values().next().unwrap().run;
        let kind = CheckKind::Liveness;
        let finding = CheckOutcome::Passes;
        bench.handle_event(Event::Checked { key: key(id, "web"), run, kind, finding });
    }
    bench.handle_event(Event::Down { runtime: RUNTIME, message: "no answer".to_owned() });
    assert_eq!(bench.report(1).health, Health::Healthy);
    bench.handle_event(Event::Unreachable { runtime: RUNTIME });
    let report = bench.report(1);
    assert_eq!((report.status, report.health), (AllocStatus::Running, Health::Unknown));
    assert!(report.ready && report.message.contains("does not answer"), "{report:?}");
    // A check that needs no runtime says how it is; one within the container can't.
    assert_eq!((bench.report(2).health, bench.report(2).message.as_str()), (Health::Healthy, ""));
    assert_eq!((bench.report(3).health, bench.report(3).ready), (Health::Unknown, true));
    bench.list();
    bench.settle();
    let report = bench.report(1);
    assert_eq!((report.health, report.message.as_str()), (Health::Healthy, ""));
}

#[test]
fn what_ran_before_the_host_started_anew_does_not_count_until_it_is_seen() {
    for anew in [false, true] {
        let mut bench = synced();
        bench.order(vec![service(1, 1)], Vec::new());
        bench.settle();
        bench.world.reports.clear();
        if anew {
            bench.converge.allocs.values_mut().for_each(Alloc::on_reboot);
        }
        bench.restart();
        // The leader gives it back before the runtime answers.
        bench.sync(vec![service(1, 2)]);
        let report = bench.report(1);
        let expected = if anew { AllocStatus::Starting } else { AllocStatus::Running };
        assert_eq!((report.status, report.ready), (expected, !anew));
        bench.list();
        bench.settle();
        assert_eq!((bench.report(1).status, bench.report(1).ready), (AllocStatus::Running, true));
    }
}
