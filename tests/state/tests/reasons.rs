//! Reasons: texts below format 3 and values from it on; their encoding, codes and bounds.

use std::collections::BTreeSet;

use super::golden::{golden, read_golden};
use super::*;
use crate::model::reason::{Reason, legacy};
use crate::model::time::Millis;

/// The first column of `reasons.txt`, which has a line for each variant.
fn examples() -> Vec<Reason> {
    let pinned = String::from_utf8(read_golden("reasons.txt")).unwrap();
    let encoded = pinned.lines().map(|line| line.split('\t').next().unwrap());
    encoded.map(|json| serde_json::from_str(json).unwrap()).collect()
}

fn read_again(reason: &Reason) -> Reason {
    codec::from_bytes(&codec::to_bytes(reason).unwrap()).unwrap()
}

#[test]
fn encodings_codes_and_the_texts_of_older_formats_are_pinned() {
    let examples = examples();
    let mut lines = String::new();
    assert_eq!(examples.len(), Reason::TAGS.len(), "add an example to reasons.txt");
    for (reason, tag) in examples.iter().zip(Reason::TAGS) {
        let json = serde_json::to_value(reason).unwrap();
        assert_eq!(json[0], *tag);
        assert_eq!(read_again(reason), *reason);
        assert_ne!(reason.sentence(), *tag, "add its sentence to view::reason");
        lines += &format!("{json}\t{}\t{}\n", reason.code().unwrap(), legacy::text(reason));
    }
    golden("reasons.txt", lines.as_bytes());
}

#[test]
fn the_manual_lists_every_code() {
    let (_, table) =
        include_str!("../../../src/manual/api.md").split_once("| `reason_code` |").unwrap();
    let listed = table.lines().skip(2).map_while(|row| row.split('`').nth(1));
    // The kinds of reports have a table of their own.
    let others = examples().into_iter().filter(|reason| reason.report_kind().is_none());
    let codes: BTreeSet<_> = others.filter_map(|reason| reason.code()).collect();
    assert_eq!(listed.collect::<BTreeSet<_>>(), codes);
}

#[test]
fn a_refusal_is_stored_as_a_value_from_format_4_on() {
    let sentence = "there is no job web";
    for format in [3, 4] {
        let mut state = State::default();
        let stamp = |index| Stamp { index, at: Timestamp(0) };
        state.apply(stamp(1), &Command::RaiseFormat { format }.into());
        let stop = Command::StopJob { job: service("web", 1).id(), purge: false };
        let request = Request { idempotency_key: Some("key".into()), ..Request::from(stop) };
        let refused = state.apply(stamp(2), &request).reply.unwrap_err();
        assert_eq!(refused.message, sentence);
        assert_eq!(refused.reason_code(), (format == 4).then_some("not_found"));
        assert_eq!(state.apply(stamp(3), &request).reply, Err(refused));
        let stored = bytes_of(&state);
        let has_sentence = stored.windows(sentence.len()).any(|part| part == sentence.as_bytes());
        assert_eq!(has_sentence, format == 3);
    }
}

#[test]
fn a_reason_is_a_text_until_the_cluster_has_format_3() {
    let value = Reason::NoHeartbeat { timeout: Millis::from_secs(10) };
    for (format, stored, needs) in [(2, "no heartbeat for 10s".into(), 1), (3, value.clone(), 3)] {
        let mut state = State::default();
        let submit = Command::SubmitJob { spec: service("web", 1), if_version: None };
        run(
            &mut state,
            [Command::RaiseFormat { format }, register("n1"), submit, place("web", 1, 0, "n1")],
        );
        let node = Node::example("n1");
        let lost = Command::SetNodeState {
            node: node.name.clone(),
            agent_id: node.agent_id,
            state: NodeState::Lost,
            reason: state.stored_reason(value.clone()),
        };
        assert_eq!(lost.format(), needs);
        run(&mut state, [lost, Command::RaiseFormat { format: 3 }]);
        let state = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
        let alloc = state.alloc(AllocId(1)).unwrap();
        assert_eq!(*alloc.message, stored);
        let note = &alloc.notes.last().unwrap().text;
        assert_eq!(note.sentence(), "lost: no heartbeat for 10s");
        assert_eq!(note.code(), stored.code());
    }
}

#[test]
fn a_long_chain_of_causes_is_bounded_and_can_be_read() {
    let chain = |depth| {
        let wrap = |cause: Reason, _| Reason::StepFailed { step: "a".into(), cause: cause.into() };
        (0..depth).fold(Reason::from("é".repeat(5000)), wrap)
    };
    assert!((900..1100).contains(&chain(3).truncated(1000).sentence().len()));
    let mut state = State::default();
    run(&mut state, [Command::RaiseFormat { format: 3 }]);
    let stored = state.stored_reason(chain(200));
    assert_eq!(read_again(&stored), stored);
    let of_runs = chain(2 * crate::limits::RUN_DEPTH_MAX + 4);
    assert_eq!(state.stored_reason(of_runs.clone()), of_runs);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_value_is_stored_below_format_3(commands in prop::collection::vec(arb_command(), 1..80)) {
        let mut state = State::default();
        let raises = |command: &Command| matches!(command, Command::RaiseFormat { format: 3.. });
        for command in commands.into_iter().filter(|command| !raises(command)) {
            let records = run(&mut state, [command]).remove(0).events;
            let mut events: Vec<_> = records.iter().map(|record| record.event.clone()).collect();
            let notes = state.allocs().flat_map(|alloc| &alloc.notes).map(|note| &note.text);
            let mut all = notes
                .chain(state.allocs().map(|alloc| &*alloc.message))
                .chain(state.nodes().map(|node| &node.reason))
                .chain(state.deployments().map(|deployment| &deployment.reason))
                .chain(events.iter_mut().filter_map(testing::reason_of));
            prop_assert_eq!(all.find(|reason| !reason.is_text()), None);
        }
    }
}
