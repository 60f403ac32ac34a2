//! The scenario of the rule on copies that have returned.

use super::Scenario;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::state::Command;
use crate::state::volumes::{CopyId, FoundVolume, VolumeChange, VolumeListing};

const RULE: &str = "VolumeCopyReturned";

fn found(node: &str) -> FoundVolume {
    FoundVolume {
        id: VolumeId { name: "data".into(), is_process: false },
        number: 0,
        project: Default::default(),
        identity: VolumeIdentity::assigned(node),
        size: None,
        has_driver: false,
        sent_to: None,
        mark: None,
        stamp: None,
    }
}

#[test]
fn a_copy_that_returns_after_a_restore_has_an_alert_until_it_is_removed() {
    let mut scenario = Scenario::new(&["n1", "n2"]);
    let restore = |node: &str| -> Command {
        VolumeChange::Restored { node: node.parse().unwrap(), volume: found(node) }.into()
    };
    let spec = Node::example("n1").spec;
    scenario.apply(restore("n1"));
    scenario.set_node("n1", NodeState::Lost);
    scenario.apply(Command::RemoveNode { node: spec.name.clone() });
    scenario.apply(restore("n2"));
    scenario.register("n1");
    scenario.quiet(RULE);

    let listing = VolumeListing {
        node: spec.name.clone(),
        agent_id: spec.agent_id,
        since: scenario.state.stamp().index,
        has_containers: true,
        has_processes: true,
        mounts: Vec::new(),
        volumes: vec![found("n1")],
    };
    scenario.apply(VolumeChange::Listed(listing).into());
    let alert = scenario.fires(RULE);
    let summary = &alert.annotations["summary"];
    assert!(summary.contains("has returned on n1") && summary.contains("copy on n2"), "{summary}");

    scenario.set_node("n2", NodeState::Lost);
    scenario.apply(Command::RemoveNode { node: "n2".parse().unwrap() });
    let without = scenario.fires(RULE);
    let summary = &without.annotations["summary"];
    assert!(!summary.contains("--node n2"), "{summary}");
    scenario.register("n3");
    scenario.apply(restore("n3"));
    let recovered = scenario.fires(RULE);
    assert!(recovered.annotations["summary"].contains("--node n3"));
    assert!(alert.labels != without.labels && alert.labels != recovered.labels);

    let copy = CopyId { node: spec.name, number: 0 };
    scenario.apply(VolumeChange::Removed { id: found("n1").id, copy }.into());
    scenario.quiet(RULE);
}
