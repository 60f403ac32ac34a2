//! Gates, `needs` and `when`: what lets a step run.

use super::*;

#[test]
fn a_rejection_fails_whatever_else_says() {
    for (gate, otherwise) in [("approve", "continue"), ("approve", "skip"), ("signal", "continue")]
    {
        let mut played = Played::new(&format!(
            "job: a\nsteps:\n  veto: {{ gate: {gate}, timeout: 1h, else: {otherwise} }}\n  \
             ship: {{ needs: veto, command: x }}\n"
        ));
        played.start("a", &[]).unwrap();
        played.answer("a.1", "veto", false).unwrap();
        assert_eq!(played.steps("a.1"), "veto failed, ship skipped");
        assert_eq!(played.outcome("a.1"), "failed: veto failed: rejected by bob");
        // Silence does not undo it; an approval does.
        played.retry("a.1", None).unwrap();
        played.wait(Millis::from_secs(3600));
        assert_eq!(played.steps("a.1"), "veto failed, ship skipped");
        played.retry("a.1", None).unwrap();
        played.answer("a.1", "veto", true).unwrap();
        played.place_as(["ship"]);
    }
}

#[test]
fn passed_skips_what_depends_on_a_skipped_step() {
    let mut played = Played::new(
        "job: a
steps:
  sign: { when: 'false', gate: approve }
  list: { when: 'false', command: x, outputs: { all: json } }
  strict: { needs: { sign: passed }, command: x }
  after: { needs: strict, command: x }
  each: { needs: { list: passed }, matrix: { i: '${{ steps.list.all }}' }, command: x }
  guarded: { needs: list, when: 'has(steps.list.all)', matrix: { i: '${{ steps.list.all }}' }, command: x }
  join: { needs: sign, command: x }
",
    );
    played.start("a", &[]).unwrap();
    let [join] = played.place_as(["join"]);
    played.succeed(join);
    assert_eq!(played.outcome("a.1"), "succeeded");
}

#[test]
fn a_signal_is_kept_for_its_gate() {
    let mut played = Played::new(
        "job: a\nsteps:\n  ask: { command: x }\n  back: { needs: ask, gate: signal }\n  \
         may: { needs: back, gate: approve }\n",
    );
    played.start("a", &[]).unwrap();
    let [ask] = played.place_as(["ask"]);
    played.answer("a.1", "back", true).unwrap();
    assert!(played.answer("a.1", "back", true).unwrap_err().message.contains("already"));
    assert!(played.answer("a.1", "may", true).is_err(), "an approval is for what has happened");
    played.fail(ask);
    // It answered the attempt that has failed.
    played.retry("a.1", None).unwrap();
    played.work();
    assert_eq!(played.steps("a.1"), "ask succeeded, back running, may pending");
    played.start("a", &[]).unwrap();
    played.answer("a.2", "back", true).unwrap();
    played.work();
    assert_eq!(played.steps("a.2"), "ask succeeded, back succeeded, may running");
}

#[test]
fn conditions_compare_what_was_meant() {
    let conditions = [
        (r#"steps.good.status == "succeeded" && steps.mixed.status == "failed""#, true),
        (r#"steps.good.status != "succeeded" || steps["mixed"]["status"] != "failed""#, false),
        (r#"steps.mixed[0].status == "succeeded" && steps.mixed.status[1] == "failed""#, true),
        (r#""succeeded" in steps.mixed.status && steps.mixed.status.contains("succeeded")"#, true),
        (r#"size(steps.mixed.status) == 2 && steps.mixed.status == ["succeeded", "failed"]"#, true),
        (r#"steps.none.status == "skipped""#, true),
        ("steps.count.bad != 0", false),
        ("steps.count.bad < 1 && steps.count.bad in [0, 1] && steps.count.bad + 2 == 2", true),
        ("inputs.dry == false && !inputs.dry && inputs.version == 1.1", true),
        ("inputs.dry", false),
        (r#"inputs.version == "1.10" && inputs.dry != 0"#, true),
    ];
    for (condition, holds) in conditions {
        let mut played = Played::new(&format!(
            "job: a
inputs: {{ dry: {{ default: false }}, version: {{ default: 1.10 }} }}
steps:
  good: {{ matrix: {{ i: [1, 2] }}, command: x }}
  mixed: {{ matrix: {{ i: [1, 2] }}, command: x }}
  none: {{ matrix: {{ i: [1] }}, when: 'false', command: x }}
  count: {{ command: x, outputs: [bad] }}
  it: {{ needs: {{ good: ended, mixed: ended, none: ended, count: ended }}, when: '{condition}', command: x }}
"
        ));
        played.start("a", &[]).unwrap();
        let [one, two, three, four, count] =
            played.place_as(["good.0", "good.1", "mixed.0", "mixed.1", "count"]);
        [one, two, three].into_iter().for_each(|alloc| played.succeed(alloc));
        played.fail(four);
        played.report(count, AllocStatus::Complete, &[("bad", "0")]);
        let it = played.run("a.1").steps[4].clone();
        let wanted = if holds { "running" } else { "skipped" };
        assert_eq!(it.status.as_str(), wanted, "{condition}: {}", it.reason.sentence());
    }
}

#[test]
fn a_paused_run_gives_up_its_place_in_a_group() {
    let mut played =
        Played::new("job: a\nsteps: { it: { command: x, concurrency: db, retry: 1 } }\n");
    (0..5).for_each(|_| drop(played.start("a", &[])));
    let only = |played: &mut Played| {
        let [alloc] = played.place_as(["it"]);
        (alloc, played.state.alloc(alloc).unwrap().index)
    };
    let (first, _) = only(&mut played);
    // While it waits for its turn.
    played.control("a.2", RunVerb::Pause);
    played.succeed(first);
    // With its place, before it has a node.
    played.control("a.3", RunVerb::Pause);
    let (fourth, number) = only(&mut played);
    assert_eq!(number, 4);
    // Its task keeps the place, but not its next attempt.
    played.control("a.4", RunVerb::Pause);
    played.control("a.2", RunVerb::Resume);
    played.place_as([]);
    played.fail(fourth);
    assert_eq!(only(&mut played).1, 2, "it was first");
}

#[test]
fn the_smallest_max_in_a_group_holds() {
    let step = |max| {
        format!("steps: {{ it: {{ command: x, concurrency: {{ group: db, max: {max} }} }} }}")
    };
    let mut played = Played::new(&format!("job: a\n{}\n---\njob: b\n{}\n", step(1), step(3)));
    ["a", "b", "b"].into_iter().for_each(|job| drop(played.start(job, &[])));
    let [alone] = played.place_as(["it"]);
    played.succeed(alone);
    played.place_as(["it", "it"]);
}

#[test]
fn long_numbers_are_exact() {
    let file = "job: a\ninputs: { a: number, b: number }\nsteps:\n  \
                differ: { when: inputs.a != inputs.b, command: x, outputs: { n: number } }\n";
    let inputs = |b: &str| [("a", "1700000000000000001".into()), ("b", b.into())];

    let mut played = Played::new(file);
    let why = played.start("a", &inputs("9999999999999999999")).unwrap_err().message;
    assert!(why.contains("use the type string"), "{why}");
    played.start("a", &inputs("1700000000000000002")).unwrap();
    let [differ] = played.place_as(["differ"]);
    played.report(differ, AllocStatus::Complete, &[("n", "18446744073709551615")]);
    assert!(played.outcome("a.1").contains("exceeds the 64 bits"), "{}", played.outcome("a.1"));
}
