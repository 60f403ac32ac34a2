//! Tests that a simulated agent always ends up with the assignments in the state.

use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Assignment, Health, StopReason};
use crate::model::jobs::job::{JobKind, JobSpec, TaskRuntime, TaskSpec};
use crate::model::name::JobId;
use crate::model::nodes::node::{Node, NodeSpec, NodeState};
use crate::model::time::Timestamp;
use crate::model::volumes::volume::{VolumeGrant, VolumeId};
use crate::state::{Adoption, Command, Event, Placement, Placements, Stamp};

const REPLICAS: u32 = 6;

fn node_name() -> NodeName {
    "n1".parse().expect("a valid name")
}

fn job_spec(command: &str) -> Arc<JobSpec> {
    let task = TaskSpec {
        command: vec![command.to_owned()],
        ..TaskSpec::new("web".parse().expect("a valid name"), TaskRuntime::Process)
    };
    Arc::new(JobSpec::new(
        "web".parse().expect("a valid name"),
        JobKind::Service { replicas: REPLICAS },
        vec![task],
    ))
}

/// The cluster's state with a log that goes on.
struct Cluster {
    state: State,
    index: u64,
    /// The last event that the agent's orders cover.
    cursor: u64,
    encoder: AssignmentEncoder,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            state: State::newest(),
            index: 0,
            cursor: 0,
            encoder: AssignmentEncoder::default(),
        };
        cluster.apply(Command::RegisterNode { spec: Node::example("n1").spec });
        cluster.apply(Command::SubmitJob { spec: job_spec("1"), if_version: None });
        cluster
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let stamp = Stamp { index: self.index, at: Timestamp(self.index) };
        // What is refused changes nothing; that is a step too.
        let _ = self.state.apply(stamp, &command.into());
    }

    fn sync(&mut self, sent: &mut SentAssignments) -> Vec<v1::Sync> {
        self.cursor = self.state.last_event();
        sent.sync(&self.state, &node_name(), BTreeSet::new(), &mut self.encoder).expect("encodes")
    }

    fn changes(&mut self, sent: &mut SentAssignments) -> Vec<v1::Orders> {
        let mut ids = Vec::new();
        for record in self.state.events_after(self.cursor).expect("events") {
            if let Event::AllocChanged { alloc, .. } = &record.event {
                ids.push(*alloc);
            }
        }
        self.cursor = self.state.last_event();
        sent.changes(&self.state, ids, &mut self.encoder).expect("encodes")
    }

    fn place(&mut self, index: u32) {
        let job: JobId = "web".parse().expect("a valid name");
        let version = self.state.job(&job).map_or(0, |job| job.current().version);
        let mut rows = Placements::default();
        rows.push(Placement {
            job,
            version,
            index,
            node: node_name(),
            ports: Vec::new(),
            gpus: Vec::new(),
            previous: None,
            step: None,
        });
        self.apply(Command::Place(Box::new(rows)));
    }

    /// One of the allocations there are, if there are any.
    fn pick(&self, number: u64) -> AllocId {
        let ids: Vec<_> = self.state.allocs().map(|alloc| alloc.id).collect();
        let count = ids.len().max(1);
        ids.get(number as usize % count).copied().unwrap_or_default()
    }

    fn step(&mut self, step: &Step) {
        let example = Node::example("n1");
        let node = node_name();
        let agent_id = example.agent_id;
        match step {
            Step::Place(index) => self.place(*index),
            Step::Stop(number) => {
                let stops = vec![(self.pick(*number), StopReason::ScaledDown)];
                self.apply(Command::StopAllocs { stops });
            }
            Step::Report(number, status) => {
                let report = AllocReport {
                    id: self.pick(*number),
                    generation: u64::MAX,
                    status: *status,
                    health: Health::Unknown,
                    ready: false,
                    tasks: BTreeMap::new(),
                    message: String::new(),
                    kind: None,
                };
                self.apply(Command::ReportAllocs { node, agent_id, reports: vec![report] });
            }
            Step::Submit(command) => {
                let spec = job_spec(&command.to_string());
                self.apply(Command::SubmitJob { spec, if_version: None });
            }
            Step::LoseNode => {
                let state = NodeState::Lost;
                let reason = "".into();
                self.apply(Command::SetNodeState { node, agent_id, state, reason });
            }
            Step::NodeBack => self.apply(Command::RegisterNode { spec: example.spec }),
            Step::Collect(number) => {
                let allocs = vec![self.pick(*number)];
                let jobs = Vec::new();
                let replies_before = Timestamp(0);
                self.apply(Command::CollectGarbage { allocs, jobs, replies_before });
            }
            Step::SendChanges | Step::Sync => {}
        }
    }
}

/// What an agent makes of its messages.
#[derive(Debug, Default)]
struct Agent {
    knows: BTreeMap<AllocId, LastSentOrder>,
    synced: BTreeMap<AllocId, LastSentOrder>,
}

impl Agent {
    fn take_run(into: &mut BTreeMap<AllocId, LastSentOrder>, run: &[bytes::Bytes]) {
        for bytes in run {
            let order: Assignment = codec::from_bytes(bytes).expect("an assignment");
            let sent = LastSentOrder::Run(order.grant.generation, order.is_canary, 0);
            let old = into.insert(order.id, sent);
            if let Some(LastSentOrder::Run(before, ..) | LastSentOrder::Stop(before)) = old {
                assert!(before < order.grant.generation, "an order is newer than the one before");
            }
        }
    }

    fn take_stop(into: &mut BTreeMap<AllocId, LastSentOrder>, stop: &[v1::StopOrder]) {
        for order in stop {
            let old = into.insert(AllocId(order.alloc), LastSentOrder::Stop(order.generation));
            if let Some(LastSentOrder::Run(before, ..) | LastSentOrder::Stop(before)) = old {
                assert!(before < order.generation, "an order is newer than the one before");
            }
        }
    }

    fn sync(&mut self, pieces: Vec<v1::Sync>) {
        assert!(!pieces.is_empty(), "a sync is sent even if there is nothing to run");
        for piece in pieces {
            Self::take_run(&mut self.synced, &piece.run);
            Self::take_stop(&mut self.synced, &piece.stop);
            for id in piece.ended {
                self.synced.insert(AllocId(id), LastSentOrder::Ended);
            }
            if !piece.more {
                self.knows = std::mem::take(&mut self.synced);
            }
        }
        assert!(self.synced.is_empty(), "the last piece says that it is the last");
    }

    fn orders(&mut self, pieces: Vec<v1::Orders>) {
        for piece in pieces {
            Self::take_run(&mut self.knows, &piece.run);
            Self::take_stop(&mut self.knows, &piece.stop);
            for id in piece.forget {
                self.knows.remove(&AllocId(id));
            }
        }
    }

    fn check(&self, state: &State) {
        for alloc in state.allocs_on(&node_name()) {
            let known = self.knows.get(&alloc.id);
            match LastSentOrder::of(state, alloc) {
                // The agent reported the end itself, or never got the assignment.
                LastSentOrder::Ended => {}
                sent => assert_eq!(known, Some(&sent), "allocation {}", alloc.id),
            }
        }
        for id in self.knows.keys() {
            assert!(state.alloc(*id).is_some(), "allocation {id} is to be forgotten");
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Place(u32),
    Stop(u64),
    Report(u64, AllocStatus),
    Submit(u8),
    LoseNode,
    NodeBack,
    Collect(u64),
    /// The changes are sent to the agent.
    SendChanges,
    /// The agent reconnects.
    Sync,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let status = prop_oneof![
        Just(AllocStatus::Starting),
        Just(AllocStatus::Running),
        Just(AllocStatus::Stopped),
        Just(AllocStatus::Failed),
    ];
    let step = prop_oneof![
        4 => (0..REPLICAS).prop_map(Step::Place),
        2 => any::<u64>().prop_map(Step::Stop),
        4 => (any::<u64>(), status).prop_map(|(number, status)| Step::Report(number, status)),
        1 => any::<u8>().prop_map(Step::Submit),
        1 => Just(Step::LoseNode),
        2 => Just(Step::NodeBack),
        2 => any::<u64>().prop_map(Step::Collect),
        6 => Just(Step::SendChanges),
        1 => Just(Step::Sync),
    ];
    proptest::collection::vec(step, 1..80)
}

proptest! {
    #[test]
    fn an_agent_knows_what_the_state_has(steps in steps()) {
        let mut cluster = Cluster::new();
        let mut sent = SentAssignments::default();
        let mut agent = Agent::default();
        agent.sync(cluster.sync(&mut sent));
        for step in &steps {
            cluster.step(step);
            match step {
                Step::SendChanges => {
                    agent.orders(cluster.changes(&mut sent));
                    agent.check(&cluster.state);
                    prop_assert_eq!(sent.find_changed(&cluster.state, &node_name()), Some(vec![]));
                }
                Step::Sync => {
                    agent = Agent::default();
                    agent.sync(cluster.sync(&mut sent));
                    agent.check(&cluster.state);
                }
                _ => {}
            }
        }
    }
}

#[test]
fn only_what_changed_is_sent() {
    let mut cluster = Cluster::new();
    let mut sent = SentAssignments::default();
    let syncs = cluster.sync(&mut sent);
    assert_eq!(syncs, [v1::Sync::default()]);
    cluster.place(0);
    cluster.place(1);
    let orders = cluster.changes(&mut sent);
    assert_eq!(orders.iter().map(|piece| piece.run.len()).collect::<Vec<_>>(), [2]);
    cluster.step(&Step::Report(0, AllocStatus::Running));
    assert_eq!(cluster.changes(&mut sent), []);
    cluster.step(&Step::Stop(0));
    let orders = cluster.changes(&mut sent);
    let order = v1::StopOrder { alloc: 1, generation: cluster.index, ..Default::default() };
    let stop = vec![v1::StopOrder { job_continues: true, ..order }];
    assert_eq!(orders, [v1::Orders { stop, ..Default::default() }]);
    cluster.step(&Step::Report(0, AllocStatus::Stopped));
    assert_eq!(cluster.changes(&mut sent), []);
    cluster.step(&Step::Collect(0));
    let orders = cluster.changes(&mut sent);
    assert_eq!(orders, [v1::Orders { forget: vec![1], ..Default::default() }]);
    cluster.apply(Command::StopJob { job: "web".parse().expect("a valid name"), purge: false });
    cluster.step(&Step::Stop(0));
    assert!(!cluster.changes(&mut sent)[0].stop[0].job_continues);
}

#[test]
fn an_ended_writer_is_stopped_again_when_its_job_stops() {
    let mut cluster = Cluster::new();
    cluster.place(0);
    cluster.step(&Step::Stop(0));
    cluster.step(&Step::Report(0, AllocStatus::Stopped));
    let mut alloc = Allocation::clone(cluster.state.alloc(AllocId(1)).expect("an allocation"));
    let id = VolumeId { name: "data".to_owned(), is_process: true };
    alloc.grant.volumes = vec![VolumeGrant::new(id, 0, true)].into();
    let mut sent = SentAssignments::default();
    let mut orders = |state: &State| {
        let mut pieces = OrderChunks::default();
        let mut encoder = AssignmentEncoder::default();
        sent.update(state, &alloc, &mut encoder, &mut pieces).expect("encodes");
        pieces.finish()
    };
    assert_eq!(orders(&cluster.state), []);
    cluster.apply(Command::StopJob { job: "web".parse().expect("a valid name"), purge: false });
    let generation = alloc.grant.generation;
    let stop = vec![v1::StopOrder { alloc: 1, generation, ..Default::default() }];
    assert_eq!(orders(&cluster.state), [v1::Orders { stop, ..Default::default() }]);
}

#[test]
fn what_was_taken_over_is_named_whole_to_who_is_to_end_it() {
    let mut cluster = Cluster::new();
    let runtime =
        TaskRuntime::Docker { image: "a:1".into(), pull: Default::default(), registry: None };
    let tasks = vec![TaskSpec::new("old".parse().expect("a valid name"), runtime)];
    let kind = JobKind::Service { replicas: 2 };
    let spec = Arc::new(JobSpec::new("old".parse().expect("a valid name"), kind, tasks));
    let adoption = |index: u32| Adoption {
        index,
        node: node_name(),
        ports: Vec::new(),
        containers: [("old".parse().expect("a valid name"), format!("c{index}"))].into(),
        origin: String::new(),
    };
    cluster.apply(Command::AdoptJob { spec, adoptions: vec![adoption(0), adoption(1)] });
    let named = |orders: &[v1::StopOrder]| {
        let containers = |order: &v1::StopOrder| {
            let assignment: Assignment = codec::from_bytes(&order.assignment).expect("one");
            assignment.grant.adopted.values().cloned().collect::<String>()
        };
        orders.iter().map(containers).collect::<Vec<_>>()
    };
    let mut sent = SentAssignments::default();
    cluster.sync(&mut sent);
    cluster.step(&Step::Stop(0));
    let orders = cluster.changes(&mut sent);
    assert_eq!(named(&orders[0].stop), ["c0"]);
    // Another agent is there, without memory: the state has given up what ran there.
    cluster.step(&Step::LoseNode);
    let spec = NodeSpec { agent_id: 77, ..Node::example("n1").spec };
    cluster.apply(Command::RegisterNode { spec });
    let sync = cluster.sync(&mut sent);
    assert_eq!((named(&sync[0].stop), sync[0].ended.len()), (vec!["c0".into(), "c1".into()], 2));
}

#[test]
fn what_is_too_much_for_one_message_comes_in_pieces() {
    let mut cluster = Cluster::new();
    let long = "x".repeat(ORDERS_BYTES / 2);
    cluster.apply(Command::SubmitJob { spec: job_spec(&long), if_version: None });
    for index in 0..3 {
        cluster.place(index);
    }
    let mut sent = SentAssignments::default();
    let syncs = cluster.sync(&mut sent);
    assert_eq!(syncs.iter().map(|piece| piece.more).collect::<Vec<_>>(), [true, true, false]);
    let mut agent = Agent::default();
    agent.sync(syncs);
    agent.check(&cluster.state);
}

#[test]
fn a_reconnecting_agent_receives_only_what_it_lacks() {
    let mut cluster = Cluster::new();
    (0..3).for_each(|index| cluster.place(index));
    let assignments = cluster.state.assignments(&node_name());
    let encoded: Vec<_> = assignments.iter().map(|one| codec::to_bytes(one).unwrap()).collect();
    let hash = xxh3_64(&encoded[0]);
    let syncs = SentAssignments::default()
        .sync(&cluster.state, &node_name(), [hash, 7].into(), &mut cluster.encoder)
        .unwrap();
    let run = encoded.into_iter().skip(1).map(Into::into).collect();
    assert_eq!(syncs, [v1::Sync { run, kept: vec![hash], ..Default::default() }]);
}

#[test]
fn missed_events_need_a_sync_only_if_something_has_ended() {
    let mut cluster = Cluster::new();
    let mut sent = SentAssignments::default();
    cluster.place(0);
    cluster.sync(&mut sent);
    cluster.place(1);
    assert_eq!(sent.find_changed(&cluster.state, &node_name()), Some(vec![AllocId(2)]));
    assert_eq!(sent.find_changed(&Cluster::new().state, &node_name()), None);
    cluster.step(&Step::Report(0, AllocStatus::Failed));
    assert_eq!(sent.find_changed(&cluster.state, &node_name()), None);
}

#[test]
fn only_a_repeated_report_counts_as_recorded() {
    let mut cluster = Cluster::new();
    cluster.place(0);
    cluster.step(&Step::Report(0, AllocStatus::Running));
    let is_recorded = |change: fn(&mut AllocReport)| {
        let mut report = AllocReport {
            id: AllocId(1),
            generation: u64::MAX,
            status: AllocStatus::Running,
            health: Health::Unknown,
            ready: false,
            tasks: Default::default(),
            message: String::new(),
            kind: None,
        };
        change(&mut report);
        crate::agents::reports::is_recorded(&cluster.state, &report)
    };
    assert!(is_recorded(|_| {}));
    assert!(!is_recorded(|report| report.ready = true));
    assert!(!is_recorded(|report| report.message.push('x')));
    assert!(!is_recorded(|report| {
        report.tasks.insert("web".parse().unwrap(), Default::default());
    }));
}
