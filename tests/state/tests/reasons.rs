//! Reasons:  their encoding, codes and bounds.

use std::collections::BTreeSet;

use super::golden::{golden, read_golden};
use super::*;
use crate::model::reason::{Reason, stored_text};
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
        lines += &format!("{json}\t{}\t{}\n", reason.code().unwrap(), stored_text::of(reason));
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
fn a_reason_is_stored_as_a_value_and_a_text_of_format_2_stays() {
    let value = Reason::NoHeartbeat { timeout: Millis::from_secs(10) };
    for (mut state, stored) in
        [(of_format(2), "no heartbeat for 10s".into()), (State::newest(), value)]
    {
        let submit = Command::SubmitJob { spec: service("web", 1), if_version: None };
        run(&mut state, [register("n1"), submit, place("web", 1, 0, "n1")]);
        let node = Node::example("n1");
        let lost = Command::SetNodeState {
            node: node.name.clone(),
            agent_id: node.agent_id,
            state: NodeState::Lost,
            reason: stored.clone(),
        };
        run(&mut state, [lost]);
        upgrade(&mut state);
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
    let stored = chain(200).truncated(usize::MAX);
    assert_eq!(read_again(&stored), stored);
    let of_runs = chain(2 * crate::limits::RUN_DEPTH_MAX + 4);
    assert_eq!(of_runs.clone().truncated(usize::MAX), of_runs);
}
