//! Approvals in runs that steps have started.

use super::*;

const NESTED: &str = "job: signoff
steps: { ok: { gate: approve, timeout: 2s, else: skip } }
---
job: middle
steps: { call: { job: signoff } }
---
job: top
steps:
  ask: { job: middle }
  ship: { needs: { ask: passed }, command: x }
  note: { needs: ask, command: x }
";

#[test]
fn passed_does_not_hold_after_an_unanswered_approval_at_any_depth() {
    let mut played = Played::new(NESTED);
    played.start("top", &[]).unwrap();
    played.wait(Millis::from_secs(2));
    played.work();
    assert_eq!(played.steps("top.1"), "ask succeeded, ship skipped, note succeeded");
}

#[test]
fn an_approval_that_is_given_after_a_retry_counts() {
    let mut played = Played::new(NESTED);
    played.start("top", &[]).unwrap();
    played.wait(Millis::from_secs(2));
    played.work();
    assert_eq!(played.run("top.1").steps[1].reason.sentence(), "an approval in ask was skipped");
    played.retry("top.1", Some("ask")).unwrap();
    played.answer("signoff.2", "ok", true).unwrap();
    played.work();
    assert_eq!(played.steps("top.1"), "ask succeeded, ship succeeded, note succeeded");
}
