//! Which replicas of lost nodes a service keeps.

use std::collections::{BTreeMap, BTreeSet};

use super::convert::{add_affected, service};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Health, StopReason};
use crate::model::name::{AllocId, JobId};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::reason::Reason;
use crate::state::{Command, Placement, Placements, RestoreOptions, State};
use crate::tests::apply;

const WAITS: &str = "disconnect: { replace_after: 5m }";

fn web() -> JobId {
    "default/web".parse().unwrap()
}

fn register(name: &str, address: &str) -> Command {
    let mut spec = Node::example(name).spec;
    spec.address = address.into();
    Command::RegisterNode { spec }
}

fn lose(name: &str) -> Command {
    let node = Node::example(name).spec;
    let (state, reason) = (NodeState::Lost, Reason::NONE);
    Command::SetNodeState { node: node.name, agent_id: node.agent_id, state, reason }
}

fn place(state: &mut State, node: &str) -> AllocId {
    let mut rows = Placements::default();
    rows.push(Placement {
        job: web(),
        version: 1,
        index: 0,
        node: node.parse().unwrap(),
        ports: vec![25_000],
        gpus: Vec::new(),
        previous: None,
        step: None,
    });
    apply(state, Command::Place(Box::new(rows)));
    state.live_of(&web()).last().unwrap().id
}

fn report(state: &mut State, id: AllocId, ready: bool) {
    let alloc = state.alloc(id).unwrap();
    let node = alloc.node.clone();
    let agent_id = state.node(&node).unwrap().agent_id;
    let reports = vec![AllocReport {
        id,
        generation: alloc.grant.generation,
        status: AllocStatus::Running,
        health: Health::Healthy,
        ready,
        tasks: BTreeMap::new(),
        message: String::new(),
        kind: None,
    }];
    apply(state, Command::ReportAllocs { node, agent_id, reports });
}

/// Two nodes, and a ready replica on `n1`.
fn cluster(keys: &str) -> (State, AllocId) {
    let mut state = State::newest();
    apply(&mut state, register("n1", "192.0.2.1"));
    apply(&mut state, register("n2", "192.0.2.2"));
    let file = format!("job: web\nimage: a\nreplicas: 1\nports: {{ http: 80 }}\n{keys}");
    let spec = orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0);
    apply(&mut state, Command::SubmitJob { spec: spec.into(), if_version: None });
    let id = place(&mut state, "n1");
    report(&mut state, id, true);
    (state, id)
}

/// The allocations that get traffic, and whether they are lost.
fn sent(state: &State) -> (Vec<AllocId>, bool) {
    let service = service(state, &web());
    (service.replicas.iter().map(|replica| AllocId(replica.alloc)).collect(), service.is_lost)
}

#[test]
fn a_replica_has_traffic_from_the_loss_of_its_node_to_its_next_report() {
    for keys in ["", WAITS] {
        let (mut state, id) = cluster(keys);
        apply(&mut state, lose("n1"));
        assert_eq!(sent(&state), (vec![id], true), "{keys}");
        apply(&mut state, register("n1", "192.0.2.1"));
        assert_eq!(sent(&state).0, [id], "{keys}");
        report(&mut state, id, true);
        assert_eq!(sent(&state), (vec![id], false), "{keys}");

        report(&mut state, id, false);
        for command in [lose("n1"), register("n1", "192.0.2.1")] {
            apply(&mut state, command);
            assert_eq!(sent(&state), (vec![], false), "{keys}");
        }
    }
}

#[test]
fn a_lost_replica_has_no_traffic_once_its_replacement_was_ready() {
    let (mut state, old) = cluster("");
    apply(&mut state, lose("n1"));
    let new = place(&mut state, "n2");
    assert_eq!(sent(&state), (vec![old], true));
    report(&mut state, new, true);
    assert_eq!(sent(&state), (vec![new], false));
    report(&mut state, new, false);
    assert_eq!(sent(&state), (vec![], false));
}

#[test]
fn a_rehearsal_sends_no_traffic_to_the_replicas_of_the_original_cluster() {
    for (rehearsal, count) in [(false, 1), (true, 0)] {
        let mut copy = State::newest();
        apply(&mut copy, Command::FoundCluster { cluster_id: 2 });
        let (saved, _) = cluster("");
        let options = RestoreOptions { rehearsal, ..RestoreOptions::default() };
        let mut copy = copy.after_restore(&saved, &options, saved.stamp().at).unwrap();
        assert_eq!(sent(&copy).0.len(), count);
        apply(&mut copy, lose("n1"));
        assert_eq!(sent(&copy).0.len(), count);
    }
}

#[test]
fn a_lost_replica_has_no_traffic_if_it_is_unwanted_or_its_port_is_in_doubt() {
    for keys in ["", WAITS] {
        for command in [
            Command::StopJob { job: web(), purge: false },
            Command::ScaleJob { job: web(), replicas: 0 },
            Command::RemoveNode { node: "n1".parse().unwrap() },
            register("n3", "192.0.2.1"),
        ] {
            let (mut state, _) = cluster(keys);
            apply(&mut state, lose("n1"));
            let (since, case) = (state.last_event(), format!("{keys} {command:?}"));
            apply(&mut state, command);
            assert_eq!(sent(&state), (vec![], false), "{case}");
            let mut affected = BTreeSet::new();
            for record in state.events_after(since).unwrap() {
                add_affected(&state, &record.event, &mut affected);
            }
            assert!(affected.contains(&web()), "{case}");
        }
        let (mut state, id) = cluster(keys);
        apply(&mut state, Command::StopAllocs { stops: vec![(id, StopReason::Killed)] });
        apply(&mut state, lose("n1"));
        assert_eq!(sent(&state), (vec![], false), "{keys}");
    }
}
