//! A step `test` with a service `web`.

use super::*;

fn with_first_check(finding: CheckOutcome) -> Bench {
    let mut step = assignment(1, 1, JobKind::once(None), &["test", "web"]);
    let spec = Arc::make_mut(&mut step.spec);
    spec.restart = spec.kind.restart_default();
    spec.tasks[1].options.step.service = true;
    spec.tasks[1].healthcheck = Some(check());
    let mut bench = synced();
    bench.order(vec![step], Vec::new());
    bench.settle();
    assert!(bench.runs(&key(1, "web")) && !bench.runs(&key(1, "test")));
    // The wait is no busy loop.
    assert_ne!(bench.converge.next_deadline(Timestamp(0)), Some(Timestamp(0)));
    bench.handle_event(checked_event(1, CheckKind::Liveness, finding));
    bench.settle();
    bench
}

#[test]
fn services_are_stopped_when_their_step_has_ended() {
    for (code, status) in [(0, AllocStatus::Complete), (1, AllocStatus::Failed)] {
        let mut bench = with_first_check(CheckOutcome::Passes);
        assert!(bench.runs(&key(1, "test")));
        bench.die(key(1, "test"), exit(code));
        assert!(!bench.runs(&key(1, "web")));
        assert_eq!(bench.report(1).status, status);
    }
}

#[test]
fn an_unhealthy_service_fails_the_step_with_its_output() {
    let bench = with_first_check(CheckOutcome::Fails("refused".to_owned()));
    let report = bench.report(1);
    assert_eq!((report.status, bench.world.started), (AllocStatus::Failed, 1));
    assert!(report.message.starts_with("web: ") && report.message.contains("refused"));
    assert_eq!(report.tasks[&key(1, "web").task].output_tail.as_str(), "its last words");
}

#[test]
fn a_service_that_exits_with_0_does_not_complete_the_step() {
    let mut bench = with_first_check(CheckOutcome::Passes);
    bench.die(key(1, "web"), exit(0));
    assert!(!bench.runs(&key(1, "test")));
    assert_eq!(bench.report(1).status, AllocStatus::Failed);
}

#[test]
fn the_wait_for_a_shared_network_is_no_busy_loop_outside_steps_either() {
    let mut job = assignment(1, 1, JobKind::Service { replicas: 1 }, &["web", "side"]);
    Arc::make_mut(&mut job.spec).tasks[1].options.network_of = Some(key(1, "web").task);
    let mut bench = synced();
    bench.order(vec![job], Vec::new());
    let now = Timestamp(bench.world.now);
    assert_ne!(bench.converge.next_deadline(now), Some(now));
    bench.settle();
    assert!(bench.runs(&key(1, "side")));
}
