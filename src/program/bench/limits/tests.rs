//! Counts what the cases allocate, which does not depend on the machine or on the estimates that
//! `apply` makes of its own work.

use std::collections::BTreeSet;

use allocation_counter::AllocationInfo;
use serde::Deserialize as _;

use super::*;

/// Allocations that an optimized build makes in about 100 ms, with the work between them.
const ALLOCATIONS_MAX: u64 = 1_000_000;
const BYTES_MAX: u64 = 100_000_000;

/// The allocations of each entry of a case.
fn entries(cluster: &mut StateBuilder, case: &Case) -> (&'static str, Vec<AllocationInfo>) {
    let (state, commands) = cluster.prepare(case);
    let mut entries = Vec::new();
    apply(case, &state, &commands, |entry| entries.push(allocation_counter::measure(entry)))
        .unwrap();
    (commands[0].as_str(), entries)
}

fn case_of(input: &str) -> &'static Case {
    cases().find(|case| case.input.starts_with(input)).expect(input)
}

#[test]
fn every_command_has_a_case_and_no_entry_is_too_much() {
    let mut cluster = StateBuilder::new(20);
    let mut covered = BTreeSet::new();
    for case in cases() {
        let (command, entries) = entries(&mut cluster, case);
        let variant = if command.contains("volume") { "change_volumes" } else { command };
        covered.insert(variant.replace('_', ""));
        for entry in entries.iter().filter(|_| case.outcome != CaseOutcome::Atomic) {
            let is_small = entry.count_total <= ALLOCATIONS_MAX && entry.bytes_max <= BYTES_MAX;
            assert!(is_small, "{command}, {}: {entry:?}", case.input);
        }
    }
    // It has the name and the work of `RestoreCommit`.
    covered.insert("restore".to_owned());
    // serde lists all variants when it meets an unknown one.
    let unknown = serde::de::value::StrDeserializer::<serde::de::value::Error>::new("?");
    let message = Command::deserialize(unknown).unwrap_err().to_string();
    let all: BTreeSet<_> = message.split('`').skip(3).step_by(2).map(str::to_lowercase).collect();
    assert_eq!(covered, all);
}

#[test]
fn ten_times_the_input_takes_at_most_twelve_times_the_work() {
    let inputs = [
        "start 10 steps",
        "start 10,000 cells that each read",
        "cancel a run",
        "a variable that starts",
        "a variable that none",
        "1,000 jobs that each read one",
        "create 10,000 apps",
        "change them all",
        "4,096 containers",
    ];
    assert_linear(&inputs, 10);
    // Larger, since the first of several entries checks jobs that the next ones render again.
    assert_linear(&["a variable that 10,000 jobs read"], 2);
}

fn assert_linear(inputs: &[&str], divisor: usize) {
    let mut small = StateBuilder::new(10 * divisor);
    let mut large = StateBuilder::new(divisor);
    for input in inputs {
        let [small, large] = [&mut small, &mut large].map(|cluster| {
            let (_, entries) = entries(cluster, case_of(input));
            let sum = |of: fn(&AllocationInfo) -> u64| entries.iter().map(of).sum::<u64>();
            [sum(|entry| entry.count_total), sum(|entry| entry.bytes_total)]
        });
        assert!(
            large[0] <= 12 * small[0] && large[1] <= 12 * small[1],
            "{input}: {small:?}, {large:?}"
        );
    }
}
