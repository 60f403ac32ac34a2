//! The capabilities of agents and proxies: sent or derived, stored from format 5 on.

use std::collections::BTreeSet;

use super::{bytes_of, run};
use crate::model::capability::{Capabilities, Capability};
use crate::model::name::NodeName;
use crate::model::node::{Node, NodeSpec, NodeState};
use crate::pools::{PoolChange, PoolDecision};
use crate::proxies::ProxyChange;
use crate::{Command, State, codec, snapshot};

fn name() -> NodeName {
    "n1".parse().unwrap()
}

fn set_of(names: &[&str]) -> Capabilities {
    names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>().into()
}

fn agent(version: &str, capabilities: Option<Capabilities>) -> NodeSpec {
    NodeSpec { version: version.into(), capabilities, ..Node::example("n1").spec }
}

fn apply(state: &mut State, command: Command) {
    assert!(command.format() <= state.format(), "{command:?}");
    run(state, [command]).remove(0).reply.unwrap();
}

fn cluster(format: u32) -> State {
    let mut state = State::default();
    apply(&mut state, Command::RaiseFormat { format });
    state
}

/// Registers a node as the leader does.
fn register(state: &mut State, spec: NodeSpec) {
    let spec = state.stored_spec(spec);
    apply(state, Command::RegisterNode { spec });
}

fn stored(state: &State) -> Option<Capabilities> {
    state.node(&name()).unwrap().capabilities.clone()
}

fn add_set(version: &str) -> Command {
    let capabilities = Capabilities::of_agent();
    Command::SetNodeCapabilities { node: name(), version: version.into(), capabilities }
}

#[test]
fn an_absent_set_is_derived_and_an_empty_one_is_not() {
    let asked = [Capability::LabelsOwners, Capability::ChecksVolumes];
    for (version, expected) in [
        ("0.1.0", [false, false]),
        ("0.2.0", [false, false]),
        ("0.3.0", [true, false]),
        ("0.4.0", [true, true]),
        ("0.10.0", [true, true]),
    ] {
        assert_eq!(asked.map(|one| agent(version, None).can(one)), expected, "{version}");
    }
    let mut spec = agent("0.1.0", None);
    assert!(!spec.can(Capability::TaskOptions));
    spec.attributes.insert(NodeSpec::OPTIONS.into(), "yes".into());
    assert!(spec.can(Capability::TaskOptions));

    let spec = NodeSpec { version: "0.5.0".into(), capabilities: Some(set_of(&[])), ..spec };
    let spec: NodeSpec = codec::from_bytes(&codec::to_bytes(&spec).unwrap()).unwrap();
    assert!(!spec.can(Capability::TaskOptions) && !spec.can(Capability::ChecksVolumes));
}

#[test]
fn the_names_of_released_capabilities_stay() {
    let released = "checks_networks checks_volumes custom_exec default_working_dir \
        extended_health_checks extended_task_options inspects_images labels_canaries labels_owners \
        lists_volumes mounts_sandbox process_volumes reports_usage runs_framework_tasks \
        shares_gpus task_options";
    let names = Capabilities::of_agent().to_strings();
    for name in released.split(' ') {
        assert!(names.contains(&name.to_owned()), "{name}");
    }
    assert!(Capabilities::of_proxy().to_strings().contains(&"route_rules".to_owned()));
}

#[test]
fn a_set_changes_no_byte_below_format_5_and_is_added_afterwards() {
    let mut with_set = cluster(4);
    let mut without = cluster(4);
    register(&mut with_set, agent("0.5.0", Some(Capabilities::of_agent())));
    register(&mut without, agent("0.5.0", None));
    assert_eq!(bytes_of(&with_set), bytes_of(&without));

    apply(&mut with_set, Command::RaiseFormat { format: 5 });
    apply(&mut with_set, add_set("0.5.0"));
    assert_eq!(stored(&with_set), Some(Capabilities::of_agent()));
}

#[test]
fn every_command_with_a_set_needs_format_5() {
    let spec = agent("0.5.0", Some(set_of(&[])));
    let mut decision = PoolDecision::default();
    decision.status.template = Some(spec.clone());
    for command in [
        Command::RegisterNode { spec },
        add_set("0.5.0"),
        PoolChange::Decide("w".parse().unwrap(), decision.into()).into(),
        ProxyChange::SetCapabilities(name(), None).into(),
    ] {
        assert_eq!(command.format(), 5, "{command:?}");
    }
}

#[test]
fn a_downgrade_removes_the_set_and_a_late_command_does_not_bring_it_back() {
    let mut state = cluster(5);
    register(&mut state, agent("0.5.0", Some(Capabilities::of_agent())));
    assert!(stored(&state).is_some());
    register(&mut state, agent("0.4.0", None));
    apply(&mut state, add_set("0.5.0"));
    assert_eq!(stored(&state), None);
}

#[test]
fn a_snapshot_keeps_unknown_names_in_their_order() {
    let names = ["a_later_one", "checks_volumes", "some_later_one"];
    let mut state = cluster(5);
    register(&mut state, agent("0.9.0", Some(set_of(&names))));
    let read = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
    let node = read.node(&name()).unwrap();
    assert!(node.can(Capability::ChecksVolumes) && !node.can(Capability::LabelsOwners));
    let encoded = codec::to_bytes(&node.capabilities).unwrap();
    assert_eq!(encoded, codec::to_bytes(&names.to_vec()).unwrap());
}

#[test]
fn a_restore_keeps_the_set_of_a_connected_agent() {
    let mut state = cluster(4);
    apply(&mut state, Command::FoundCluster { cluster_id: 7 });
    register(&mut state, agent("0.4.0", None));
    let bytes = bytes_of(&state);
    apply(&mut state, Command::RaiseFormat { format: 5 });
    register(&mut state, agent("0.5.0", Some(Capabilities::of_agent())));

    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes);
    let commit = Command::RestoreCommit { length: bytes.len() as u64, checksum, keep_zk: false };
    apply(&mut state, Command::RestoreChunk { offset: 0, bytes });
    apply(&mut state, commit);
    assert_eq!(stored(&state), Some(Capabilities::of_agent()));
}

#[test]
fn a_proxy_keeps_its_set_until_it_sends_another() {
    let stored = |state: &State| state.proxies().get(&name()).unwrap().capabilities.clone();
    let mut state = cluster(5);
    for change in [
        ProxyChange::Report(name(), Vec::new()),
        ProxyChange::SetCapabilities(name(), Some(Capabilities::of_proxy())),
        ProxyChange::SetState(name(), NodeState::Lost),
        ProxyChange::Report(name(), Vec::new()),
    ] {
        apply(&mut state, change.into());
    }
    assert_eq!(stored(&state), Some(Capabilities::of_proxy()));
    apply(&mut state, ProxyChange::SetCapabilities(name(), None).into());
    assert_eq!(stored(&state), None);
}
