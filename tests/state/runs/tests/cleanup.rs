//! What happens after the timeout of a run, and after a cancel.

use super::*;

const NIGHTLY: &str = "
job: a
timeout: 1m
cleanup_timeout: 10m
on_failure: { webhook: 'https://x.example/' }
steps:
  work: { command: x }
  test: { needs: work, command: x }
  tidy: { needs: { test: ended }, command: x }
  alarm: { needs: { work: failed }, command: x }
  ship: { needs: tidy, command: x }
  ask: { needs: { work: ended }, gate: approve }
---
job: pager
command: x
trigger: { event: failed, job: a }
";

/// A run whose first step is running.
fn working() -> (Played, AllocId) {
    let mut played = Played::new(NIGHTLY);
    played.start("a", &[]).unwrap();
    let [work] = played.place_as(["work"]);
    (played, work)
}

#[test]
fn a_timeout_is_a_failure_and_cleanup_steps_run() {
    let (mut played, work) = working();
    let started_at = played.run("a.1").started_at;
    played.wait(Millis::from_secs(60));
    played.place_as([]);
    played.wait(Millis::from_secs(120));
    played.stop(work);
    played.place_as(["tidy", "alarm"]).into_iter().for_each(|alloc| played.succeed(alloc));
    assert_eq!(
        played.steps("a.1"),
        "work failed, test cancelled, tidy succeeded, alarm succeeded, ship cancelled, ask cancelled"
    );
    assert_eq!(played.outcome("a.1"), "failed: took longer than its timeout of 1m");
    assert_eq!(played.run("a.1").started_at, started_at);
    assert_eq!(played.state.runs().unnotified().count(), 1);
    played.place_as(["pager"]);
}

#[test]
fn a_cancel_runs_cleanup_steps_also_in_a_paused_run() {
    let (mut played, work) = working();
    played.control("a.1", RunVerb::Pause);
    assert!(played.control("a.1", RunVerb::Cancel));
    played.stop(work);
    let [tidy] = played.place_as(["tidy"]);
    assert!(!played.control("a.1", RunVerb::Cancel));
    played.wait(Millis::from_secs(90));
    played.succeed(tidy);
    assert_eq!(played.outcome("a.1"), "cancelled: cancelled by ann");
    assert_eq!(played.state.runs().unnotified().count(), 0);
    played.retry("a.1", None).unwrap();
    played.place_as(["work"]);
}

#[test]
fn a_cleanup_that_fails_is_reported() {
    let (mut played, work) = working();
    played.control("a.1", RunVerb::Cancel);
    played.stop(work);
    let [tidy] = played.place_as(["tidy"]);
    played.fail(tidy);
    assert!(played.outcome("a.1").starts_with("failed: cancelled by ann; tidy failed"));
    assert_eq!(played.state.runs().unnotified().count(), 1);
}

#[test]
fn a_cleanup_ends_with_its_time_or_at_once() {
    let (mut played, work) = working();
    played.control("a.1", RunVerb::CancelNow);
    played.stop(work);
    assert_eq!(played.outcome("a.1"), "cancelled: cancelled by ann");
    for is_late in [true, false] {
        let (mut played, work) = working();
        played.control("a.1", RunVerb::Cancel);
        played.stop(work);
        let [tidy] = played.place_as(["tidy"]);
        played.wait(Millis::from_secs(599));
        assert!(played.state.alloc(tidy).unwrap().is_active());
        if is_late {
            played.wait(Millis::from_secs(1))
        } else {
            assert!(played.control("a.1", RunVerb::CancelNow))
        }
        played.stop(tidy);
        let outcome = played.outcome("a.1");
        assert!(outcome.starts_with("cancelled: cancelled by ann; its cleanup was stopped"));
        assert_eq!(outcome.ends_with("its cleanup_timeout of 10m"), is_late);
    }
}

#[test]
fn a_step_that_ends_well_after_its_timeout_has_failed() {
    let mut played = Played::new("job: a\nsteps: { one: { command: x, timeout: 10s } }\n");
    played.start("a", &[]).unwrap();
    let [one] = played.place_as(["one"]);
    played.report(one, AllocStatus::Running, &[]);
    played.wait(Millis::from_secs(10));
    played.succeed(one);
    assert_eq!(played.outcome("a.1"), "failed: one failed: took longer than its timeout of 10s");
}

#[test]
fn a_step_that_finishes_during_a_cancel_is_not_repeated() {
    let (mut played, work) = working();
    played.control("a.1", RunVerb::CancelNow);
    played.succeed(work);
    played.retry("a.1", None).unwrap();
    played.place_as(["test"]);
}
