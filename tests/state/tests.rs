//! Determinism and refused commands.

mod access;
mod acme;
mod anomalies;
mod authors;
mod autoscale;
mod alerts;
mod bounds;
mod budgets;
mod capabilities;
mod checks;
mod creation;
mod entries;
mod expose;
mod formats;
mod frameworks;
pub(crate) mod golden;
mod images;
mod job_releases;
mod marathon;
mod mesos_masters;
mod monitoring;
mod ownership;
mod networks;
mod parts;
mod placement_rules;
mod permissions;
mod pools;
mod projects;
mod reasons;
pub(crate) mod recovery;
mod refusals;
mod restore_pause;
mod scale;
mod secrets;
mod previews;
mod shares;
mod source_model;
mod sources;
mod time;
mod time_gaps;
mod topics;
mod totals;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_view::reason::Render;
use proptest::prelude::*;

use super::*;
use crate::limits::EVENTS_KEPT;
use crate::model::deployments::deployment::DeploymentId;
use crate::model::jobs::allocation::{
    AllocReport, AllocStatus, Allocation, Health, StopReason, TaskState,
};
use crate::model::jobs::job::{
    HealthCheck, JobKind, JobSpec, LegacyEnvironment, Probe, Promotion, TaskRuntime, TaskSpec,
    UpdatePolicy, UpdateStrategy,
};
use crate::model::name::{AllocId, JobId, ProjectName};
use crate::model::nodes::node::{Node, NodeSpec, NodeState};
use crate::model::time::{Millis, Timestamp};

fn spec(name: &str, kind: JobKind, command: &str) -> Arc<JobSpec> {
    let task = TaskSpec {
        command: vec![command.to_owned()],
        ..TaskSpec::new(name.parse().unwrap(), TaskRuntime::Process)
    };
    as_pinned(JobSpec::new(name.parse().unwrap(), kind, vec![task]))
}

/// The job with the default that it had when the bytes in `tests/golden` were written.
fn as_pinned(mut spec: JobSpec) -> Arc<JobSpec> {
    if spec.reschedule == spec.kind.reschedule_default() {
        spec.reschedule = Default::default();
    }
    Arc::new(spec)
}

fn service(name: &str, replicas: u32) -> Arc<JobSpec> {
    spec(name, JobKind::Service { replicas }, "serve")
}

fn id(name: &str) -> JobId {
    name.parse().unwrap()
}

fn register(name: &str) -> Command {
    Command::RegisterNode { spec: Node::example(name).spec }
}

/// The example node as the first release has described it.
fn old_node(name: &str) -> NodeSpec {
    NodeSpec { version: "0.1.0".into(), capabilities: None, ..Node::example(name).spec }
}

fn register_old(name: &str) -> Command {
    Command::RegisterNode { spec: old_node(name) }
}

/// The example node as a state of this format stores it.
pub(crate) fn node_for(state: &State, name: &str) -> NodeSpec {
    if state.format() < format::FORMAT_MIN { old_node(name) } else { Node::example(name).spec }
}

/// The state after the first entry of a log, which has raised it to this format.
pub(crate) fn of_format(format: u32) -> State {
    let mut state = State::before_log();
    run(&mut state, [Command::RaiseFormat { format }]);
    state
}

/// Raises a state to the newest format.
fn upgrade(state: &mut State) {
    run(state, [Command::RaiseFormat { format: format::FORMAT }]).remove(0).reply.unwrap();
}

fn place(job: &str, version: u64, index: u32, node: &str) -> Command {
    let mut placements = Placements::default();
    placements.push(Placement {
        job: id(job),
        version,
        index,
        node: node.parse().unwrap(),
        ports: Vec::new(),
        gpus: Vec::new(),
        previous: None,
        step: None,
    });
    Command::Place(Box::new(placements))
}

fn report(node: &str, alloc: u64, status: AllocStatus) -> Command {
    let node = Node::example(node);
    let report = AllocReport {
        id: AllocId(alloc),
        generation: u64::MAX,
        status,
        health: Health::Unknown,
        ready: false,
        tasks: BTreeMap::new(),
        message: String::new(),
        kind: None,
    };
    Command::ReportAllocs {
        node: node.name.clone(),
        agent_id: node.agent_id,
        reports: vec![report],
    }
}

/// Applies commands one after another, one entry each.
fn run(state: &mut State, commands: impl IntoIterator<Item = Command>) -> Vec<ApplyOutcome> {
    commands
        .into_iter()
        .map(|command| {
            let index = state.stamp().index + 1;
            state.apply(Stamp { index, at: Timestamp(index * 1000) }, &command.into())
        })
        .collect()
}

fn codes(applied: &[ApplyOutcome]) -> Vec<Option<RejectedCode>> {
    applied.iter().map(|a| a.reply.as_ref().err().map(|rejected| rejected.code)).collect()
}

pub(crate) fn bytes_of(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot::write(state, &mut bytes).unwrap();
    bytes
}

#[test]
fn a_job_of_many_large_versions_can_be_read_again() {
    let mut large = (*service("web", 1)).clone();
    let values = (0..30).map(|i| (format!("V{i}"), "x".repeat(30_000)));
    large.tasks[0].environment = values.collect();
    let mut state = State::newest();
    run(&mut state, [Command::SubmitJob { spec: large.into(), if_version: None }]);
    let scale = |replicas| Command::ScaleJob { job: id("web"), replicas };
    run(&mut state, (2..40).map(scale));
    let bytes = bytes_of(&state);
    assert!(bytes.len() > 16 << 20, "{}", bytes.len());
    assert_eq!(bytes_of(&snapshot::read(&mut bytes.as_slice()).unwrap()), bytes);
}

#[test]
fn the_cluster_is_founded_once() {
    let mut state = State::newest();
    run(&mut state, [7, 8].map(|cluster_id| Command::FoundCluster { cluster_id }));
    assert_eq!(state.cluster_id(), 7);
}

#[test]
fn a_job_gets_a_version_for_each_change_and_none_for_a_repeat() {
    let mut state = State::newest();
    let applied = run(
        &mut state,
        [
            Command::SubmitJob { spec: service("web", 2), if_version: Some(0) },
            Command::SubmitJob { spec: service("web", 2), if_version: None },
            Command::SubmitJob { spec: service("web", 3), if_version: Some(1) },
            Command::SubmitJob { spec: service("web", 4), if_version: Some(1) },
        ],
    );
    assert_eq!(applied[1].reply, Ok(Reply::Job { version: 1, changed: false }));
    assert_eq!(applied[2].reply, Ok(Reply::Job { version: 2, changed: true }));
    assert_eq!(codes(&applied)[3], Some(RejectedCode::Conflict));
    let job = state.job(&id("web")).unwrap();
    assert_eq!((job.current().version, job.current().runs_as), (2, 1), "same work, no restart");
}

#[test]
fn a_placement_is_checked_again() {
    let mut state = State::newest();
    let applied = run(
        &mut state,
        [
            register("n1"),
            Command::SubmitJob { spec: service("web", 2), if_version: None },
            place("web", 1, 0, "n1"),
            place("web", 1, 0, "n1"),
            place("web", 2, 1, "n1"),
            place("web", 1, 1, "n2"),
            Command::SetEligibility { node: "n1".parse().unwrap(), eligible: false },
            place("web", 1, 1, "n1"),
        ],
    );
    let placed: Vec<_> =
        [2, 3, 4, 5, 7].iter().map(|i| applied[*i].reply.clone().unwrap()).collect();
    let yes = Reply::Placed { placed: 1, refused: 0 };
    let no = Reply::Placed { placed: 0, refused: 1 };
    assert_eq!(placed, [yes, no.clone(), no.clone(), no.clone(), no]);
}

#[test]
fn a_stop_that_comes_too_late_for_the_promise_is_left_out() {
    let mut state = State::newest();
    let ready = |alloc| {
        let Command::ReportAllocs { node, agent_id, mut reports } =
            report("n1", alloc, AllocStatus::Running)
        else {
            unreachable!()
        };
        reports[0].ready = true;
        Command::ReportAllocs { node, agent_id, reports }
    };
    let stop = |alloc, reason| Command::StopAllocs { stops: vec![(AllocId(alloc), reason)] };
    let submit = |command| Command::SubmitJob {
        spec: spec("web", JobKind::Service { replicas: 1 }, command),
        if_version: None,
    };
    let setup = [
        register("n1"),
        submit("old"),
        place("web", 1, 0, "n1"),
        ready(1),
        submit("new"),
        place("web", 2, 0, "n1"),
        ready(2),
        // Planned while its successor was well, which has failed since.
        report("n1", 2, AllocStatus::Failed),
        stop(1, StopReason::Updated),
    ];
    assert!(run(&mut state, setup).iter().all(|applied| applied.reply.is_ok()));
    let wanted = |state: &State, alloc| state.alloc(AllocId(alloc)).is_some_and(|a| a.is_active());
    assert!(wanted(&state, 1), "the last one stays");
    run(&mut state, [place("web", 2, 0, "n1"), ready(3), stop(1, StopReason::Updated)]);
    assert!(!wanted(&state, 1), "its place is served by another");
    // What users ask for holds whatever is promised.
    run(&mut state, [stop(3, StopReason::ScaledDown)]);
    assert!(!wanted(&state, 3));
}

#[test]
fn only_the_right_agent_reports_and_an_end_is_final() {
    let mut state = State::newest();
    run(
        &mut state,
        [
            register("n1"),
            Command::SubmitJob { spec: service("web", 1), if_version: None },
            place("web", 1, 0, "n1"),
            report("n1", 1, AllocStatus::Running),
        ],
    );
    assert_eq!(state.alloc(AllocId(1)).unwrap().status, AllocStatus::Running);
    let stranger =
        Command::ReportAllocs { node: "n1".parse().unwrap(), agent_id: 1, reports: Vec::new() };
    assert_eq!(codes(&run(&mut state, [stranger])), [Some(RejectedCode::Conflict)]);
    run(&mut state, [report("n1", 1, AllocStatus::Failed), report("n1", 1, AllocStatus::Running)]);
    assert_eq!(state.alloc(AllocId(1)).unwrap().status, AllocStatus::Failed);
}

#[test]
fn another_agent_under_a_connected_name_is_refused() {
    let mut state = State::newest();
    let mut stranger = Node::example("n1").spec;
    stranger.agent_id = 1;
    let applied =
        run(&mut state, [register("n1"), Command::RegisterNode { spec: stranger.clone() }]);
    assert_eq!(codes(&applied), [None, Some(RejectedCode::NameTaken)]);
    let lost = Command::SetNodeState {
        node: "n1".parse().unwrap(),
        agent_id: Node::example("n1").agent_id,
        state: NodeState::Lost,
        reason: "silent".into(),
    };
    let applied = run(&mut state, [lost, Command::RegisterNode { spec: stranger }]);
    assert_eq!(codes(&applied), [None, None]);
}

#[test]
fn a_repeated_request_gets_the_same_reply_and_changes_nothing() {
    let mut state = State::newest();
    let submit =
        |replicas| Command::SubmitJob { spec: service("web", replicas), if_version: Some(0) };
    let request = |replicas| Request::idempotent("k".into(), submit(replicas)).unwrap();
    let stamp = |index| Stamp { index, at: Timestamp(index) };
    let first = state.apply(stamp(1), &request(2));
    let again = state.apply(stamp(2), &request(2));
    assert_eq!(first.reply, again.reply);
    assert!(again.events.is_empty());
    let other = state.apply(stamp(3), &request(3));
    assert_eq!(codes(&[other]), [Some(RejectedCode::KeyReused)]);
}

#[test]
fn variables_compare_and_set() {
    let mut state = State::newest();
    let put = |value: &str, if_index| Command::PutVariable {
        project: Default::default(),
        path: "db/host".to_owned().try_into().unwrap(),
        value: value.into(),
        if_index,
    };
    let applied =
        run(&mut state, [put("a", Some(0)), put("b", Some(0)), put("b", Some(1)), put("c", None)]);
    assert_eq!(codes(&applied), [None, Some(RejectedCode::Conflict), None, None]);
    assert_eq!(applied[3].reply, Ok(Reply::Variable { index: 3 }));
}

#[test]
fn writes_of_a_variable_in_one_log_entry_are_distinguished() {
    let mut state = State::newest();
    let path = || "v".to_owned().try_into().unwrap();
    let put = |value: &str, if_index| Command::PutVariable {
        project: Default::default(),
        path: path(),
        value: value.into(),
        if_index,
    };
    let project = Default::default();
    let if_index = None;
    let delete = Command::DeleteVariable { project, path: path(), if_index };
    let commands = [put("a", None), put("b", None), put("c", Some(1)), delete, put("d", None)];
    let stamp = Stamp { index: 7, at: Timestamp(7) };
    let one = |command: Command| state.apply(stamp, &command.into()).reply;
    let replies: Vec<_> = commands.map(one).into_iter().collect();
    assert_eq!(replies[0], Ok(Reply::Variable { index: 1 }));
    assert_eq!(replies[1], Ok(Reply::Variable { index: 2 }));
    let code = replies[2].as_ref().map_err(|rejected| rejected.code).err();
    assert_eq!(code, Some(RejectedCode::Conflict), "it did not see the second write");
    assert_eq!(replies[4], Ok(Reply::Variable { index: 4 }), "nor may a deleted one come back");
}

#[test]
fn time_never_runs_back() {
    let mut state = State::newest();
    let command = |cluster_id| Request::from(Command::FoundCluster { cluster_id });
    state.apply(Stamp { index: 1, at: Timestamp(100) }, &command(1));
    state.apply(Stamp { index: 2, at: Timestamp(50) }, &command(1));
    assert_eq!(state.stamp(), Stamp { index: 2, at: Timestamp(100) });
}

#[test]
fn events_resume_without_gap_or_repeat_and_say_when_they_are_gone() {
    let mut state = State::newest();
    let put = |i: usize| Command::PutVariable {
        project: Default::default(),
        path: format!("v{}", i % 10).try_into().unwrap(),
        value: Vec::new(),
        if_index: None,
    };
    run(&mut state, (0..EVENTS_KEPT + 5).map(put));
    let last = state.last_event();
    assert_eq!(last, EVENTS_KEPT as u64 + 5);
    assert_eq!(state.events_after(4), Err(query::EventsGone { oldest: 5 }));
    let all: Vec<u64> = state.events_after(5).unwrap().iter().map(|event| event.index).collect();
    assert_eq!(all, (6..=last).collect::<Vec<_>>());
    assert!(state.events_after(last).unwrap().is_empty());
    assert!(state.events_after(last + 10).unwrap().is_empty());
}

#[test]
fn a_saved_snapshot_comes_back_through_the_log() {
    let mut state = State::newest();
    run(&mut state, [Command::SubmitJob { spec: service("web", 2), if_version: None }]);
    let saved = bytes_of(&state);
    run(&mut state, [Command::StopJob { job: id("web"), purge: false }]);
    let (left, right) = saved.split_at(saved.len() / 2);
    let commit =
        |checksum| Command::RestoreCommit { length: saved.len() as u64, checksum, keep_zk: false };
    let chunk = |offset: usize, bytes: &[u8]| Command::RestoreChunk {
        offset: offset as u64,
        bytes: bytes.to_vec(),
    };
    let checksum = xxhash_rust::xxh3::xxh3_64(&saved);
    let applied = run(&mut state, [chunk(0, left), commit(checksum)]);
    assert_eq!(codes(&applied)[1], Some(RejectedCode::Invalid), "half of it is refused");
    assert!(state.job(&id("web")).unwrap().stopped);
    let events = state.last_event();
    let applied = run(&mut state, [chunk(0, left), chunk(left.len(), right), commit(checksum)]);
    assert_eq!(codes(&applied), [None, None, None]);
    assert!(!state.job(&id("web")).unwrap().stopped);
    assert_eq!(state.last_event(), events + 1, "streams go on");
}

#[test]
fn pieces_that_wait_for_the_rest_are_in_no_saved_state() {
    let mut state = State::newest();
    run(&mut state, [Command::RestoreChunk { offset: 0, bytes: vec![7; 5000] }]);
    let again = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
    assert_eq!(again.last_chunk_at(), Some(Timestamp(1000)), "a server goes on with them");
    let mut saved = Vec::new();
    snapshot::write_for_backup(&state, &mut saved).unwrap();
    assert!(saved.len() < 5000);
    run(&mut state, [Command::RestoreChunk { offset: 0, bytes: Vec::new() }]);
    assert_eq!(state.last_chunk_at(), None);
}

#[test]
fn a_service_that_becomes_a_batch_job_leaves_no_deployment_under_way() {
    let mut state = State::newest();
    let submit = |spec| Command::SubmitJob { spec, if_version: None };
    let kind = JobKind::Batch { timeout: None, completions: 1, parallelism: 1, retries: 0 };
    run(&mut state, [submit(service("web", 1)), submit(spec("web", kind, "count"))]);
    let statuses: Vec<_> = state.deployments().map(|deployment| deployment.status).collect();
    assert_eq!(statuses, [crate::model::deployments::deployment::DeploymentStatus::Superseded]);
}

/// A service of containers without ports.
fn web_of(name: &str, replicas: u32) -> Arc<JobSpec> {
    let runtime =
        TaskRuntime::Docker { image: "a:1".into(), pull: Default::default(), registry: None };
    let task = TaskSpec::new(name.parse().unwrap(), runtime);
    as_pinned(JobSpec::new(name.parse().unwrap(), JobKind::Service { replicas }, vec![task]))
}

fn adoption(job: &str, index: u32, node: &str, container: &str) -> Adoption {
    Adoption {
        index,
        node: node.parse().unwrap(),
        ports: Vec::new(),
        containers: [(job.parse().unwrap(), container.to_owned())].into(),
        origin: "MESOS_TASK_ID t1".into(),
    }
}

#[test]
fn what_runs_already_becomes_copies_of_a_new_job_or_nothing_changes() {
    let mut state = State::newest();
    let adopt = |name: &str, replicas, adoptions| Command::AdoptJob {
        spec: web_of(name, replicas),
        adoptions,
    };
    let applied = run(
        &mut state,
        [
            register("n1"),
            adopt("web", 3, vec![adoption("web", 0, "n1", "c0"), adoption("web", 2, "n1", "c2")]),
            // There is such a job; a container and a copy can't be two; a node must be there.
            adopt("web", 3, Vec::new()),
            adopt("two", 3, vec![adoption("two", 0, "n1", "c0")]),
            adopt("two", 3, vec![adoption("two", 0, "n1", "c3"), adoption("two", 0, "n1", "c4")]),
            adopt("two", 1, vec![adoption("two", 1, "n1", "c3")]),
            adopt("two", 1, vec![adoption("two", 0, "n2", "c3")]),
            adopt("two", 1, vec![adoption("other", 0, "n1", "c3")]),
        ],
    );
    let conflict = Some(RejectedCode::Conflict);
    assert_eq!(codes(&applied)[..2], [None, None]);
    assert!(codes(&applied)[2..].iter().all(|code| *code == conflict), "{:?}", codes(&applied));
    assert!(state.job(&id("two")).is_none());
    let allocs: Vec<_> = state.allocs_of(&id("web")).cloned().collect();
    let adopted: Vec<_> = allocs
        .iter()
        .map(|alloc| (alloc.index, alloc.grant.adopted.values().next().unwrap().as_str()))
        .collect();
    assert_eq!(adopted, [(0, "c0"), (2, "c2")]);
    assert!(allocs[0].notes[1].text.sentence().contains("MESOS_TASK_ID t1"));
    // They are the node's assignments.
    let orders = state.assignments(&"n1".parse().unwrap());
    assert_eq!(orders.iter().filter(|order| !order.grant.adopted.is_empty()).count(), 2);
    // Once it has ended, the container is free for another.
    run(&mut state, [report("n1", 1, AllocStatus::Failed)]);
    let again = adopt("two", 1, vec![adoption("two", 0, "n1", "c0")]);
    assert_eq!(codes(&run(&mut state, [again])), [None]);
}

fn arb_command() -> impl Strategy<Value = Command> {
    let job = || (0..3_u8).prop_map(|i| format!("j{i}"));
    let node = || (0..3_u8).prop_map(|i| format!("n{i}"));
    let status = prop_oneof![
        Just(AllocStatus::Starting),
        Just(AllocStatus::Running),
        Just(AllocStatus::Stopped),
        Just(AllocStatus::Complete),
        Just(AllocStatus::Failed),
        Just(AllocStatus::Lost),
    ];
    prop_oneof![
        (job(), 0..4_u32, 0..3_u8).prop_map(|(name, replicas, kind)| {
            let kind = match kind {
                0 => JobKind::once(None),
                1 => JobKind::System,
                _ => JobKind::Service { replicas },
            };
            Command::SubmitJob { spec: spec(&name, kind, "serve"), if_version: None }
        }),
        Just(Command::MarkTime { confirms: None, started_at: None }),
        Just(Command::ResumeRestore),
        Just(Command::ResumeServices),
        (job(), any::<bool>()).prop_map(|(name, purge)| Command::StopJob { job: id(&name), purge }),
        (job(), 0..4_u32)
            .prop_map(|(name, replicas)| Command::ScaleJob { job: id(&name), replicas }),
        (job(), 0..3_u64, 1..3_u32, 0..4_u32).prop_map(|(name, version, from, to)| match version {
            0 => autoscale::submit(&name),
            _ => autoscale::decide(&name, version, from, to),
        }),
        node().prop_map(|name| register(&name)),
        (node(), any::<bool>()).prop_map(|(name, lost)| Command::SetNodeState {
            node: name.parse().unwrap(),
            agent_id: Node::example(&name).agent_id,
            state: if lost { NodeState::Lost } else { NodeState::Left },
            reason: "silent".into(),
        }),
        (node(), any::<bool>()).prop_map(|(name, eligible)| Command::SetEligibility {
            node: name.parse().unwrap(),
            eligible,
        }),
        node().prop_map(|name| Command::DrainNode {
            node: name.parse().unwrap(),
            deadline: Some(Millis(5))
        }),
        node().prop_map(|name| Command::RemoveNode { node: name.parse().unwrap() }),
        prop::sample::select(formats::examples()),
        (job(), 1..4_u64, 0..4_u32, node())
            .prop_map(|(job, version, index, node)| place(&job, version, index, &node)),
        (0..12_u64).prop_map(|alloc| Command::StopAllocs {
            stops: vec![(AllocId(alloc), StopReason::Drained)]
        }),
        (0..9_u64, 0..6_u8).prop_map(|(deployment, what)| {
            let deployment = DeploymentId(deployment);
            match what {
                0 => Command::PromoteDeployment { deployment },
                1 => Command::PauseDeployment { deployment, paused: true },
                2 => Command::PauseDeployment { deployment, paused: false },
                3 => Command::CompleteDeployment { deployment },
                _ => {
                    let reason = "it failed".into();
                    Command::FailDeployment { deployment, reason, revert: what == 4 }
                }
            }
        }),
        (job(), prop::option::of(0..4_u64))
            .prop_map(|(job, to)| Command::RollbackJob { job: id(&job), to }),
        job().prop_map(|job| Command::RestartJob { job: id(&job) }),
        (0..12_u64, 0..4_u8, job()).prop_map(|(alloc, what, job)| {
            let alloc = AllocId(alloc);
            match what {
                0 => Command::MoveAllocs {
                    moves: vec![AllocMove { alloc, reason: StopReason::Moved, to: None }],
                },
                1 => Command::PreemptAllocs { victims: vec![alloc], by: id(&job) },
                2 => Command::LoseAllocs { allocs: vec![alloc] },
                _ => Command::GiveUpAllocs { allocs: vec![(alloc, "given up".into())] },
            }
        }),
        (node(), 0..12_u64, status).prop_map(|(node, alloc, status)| report(&node, alloc, status)),
        (0..12_u64, job()).prop_map(|(alloc, job)| Command::CollectGarbage {
            allocs: vec![AllocId(alloc)],
            jobs: vec![id(&job)],
            replies_before: Timestamp(3000),
        }),
        (0..3_u8, any::<u8>(), prop::option::of(0..9_u64)).prop_map(|(path, value, if_index)| {
            Command::PutVariable {
                project: Default::default(),
                path: format!("v{path}").try_into().unwrap(),
                value: vec![value],
                if_index,
            }
        }),
        (0..3_u8).prop_map(|path| Command::DeleteVariable {
            project: Default::default(),
            path: format!("v{path}").try_into().unwrap(),
            if_index: None,
        }),
        prop::collection::vec(any::<u8>(), 0..9)
            .prop_map(|bytes| Command::RestoreChunk { offset: 0, bytes }),
    ]
}

/// The same commands with what came later.
fn arb_any_command() -> impl Strategy<Value = Command> {
    let adopt = (0..3_u8, 1..4_u32, prop::collection::vec((0..4_u32, 0..3_u8, 0..5_u8), 0..4));
    let adopt = adopt.prop_map(|(job, replicas, rows)| {
        let adoptions = rows.into_iter().map(|(index, node, container)| {
            adoption(&format!("j{job}"), index, &format!("n{node}"), &format!("c{container}"))
        });
        let spec = web_of(&format!("j{job}"), replicas);
        Command::AdoptJob { spec, adoptions: adoptions.collect() }
    });
    let part = (0..2_u64, 0..3_u32, prop::collection::vec(any::<u8>(), 0..5));
    let part = part.prop_map(|(id, number, bytes)| Command::RequestPart { id, number, bytes });
    let whole = (0..2_u64, 0..3_u32);
    let whole = whole.prop_map(|(id, parts)| Command::WholeRequest { id, parts });
    prop_oneof![27 => arb_command(), 3 => pools::arb_change(), 2 => placement_rules::arb_change(), 2 => budgets::arb_change(), 3 => networks::arb_change(), 2 => mesos_masters::arb_change(), 5 => frameworks::arb_change(), 8 => topics::arb_change(), 3 => sources::arb_change(), 2 => previews::arb_change(), 3 => checks::arb_change(), 3 => adopt, 2 => part, 1 => whole, 4 => access::arb_change(), 8 => monitoring::arb_change(), 9 => projects::arb_change(), 6 => marathon::arb_change(), 6 => secrets::arb_change(), 6 => job_releases::arb_change(), 8 => images::arb_change()]
}

fn arb_request() -> impl Strategy<Value = Request> {
    let parts = (prop::option::weighted(0.3, 0..5_u8), any::<bool>(), arb_any_command());
    parts.prop_map(|(key, is_traced, command)| {
        let request = match key {
            Some(key) => Request::idempotent(format!("key{key}"), command).unwrap(),
            None => command.into(),
        };
        Request { trace: is_traced.then_some(monitoring::SPAN), ..request }
    })
}

/// Requests, with the state before them: mostly a new cluster, or else a log from its first entry,
/// with raises of the format.
fn arb_history(max: usize) -> impl Strategy<Value = (State, Vec<Request>)> {
    let raise =
        (2..=format::FORMAT).prop_map(|format| Request::from(Command::RaiseFormat { format }));
    let with_raises = prop_oneof![12 => arb_request(), 1 => raise];
    prop_oneof![
        3 => (Just(State::newest()), prop::collection::vec(arb_request(), 1..max)),
        1 => (Just(State::before_log()), prop::collection::vec(with_raises, 1..max)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Two replicas, one restored from a snapshot half way: the same replies and the same bytes.
    #[test]
    fn a_restored_replica_goes_on_as_the_other(
        (start, requests) in arb_history(80),
        half in 0..80_usize,
    ) {
        let mut one = start.clone();
        let mut other = start;
        for (i, request) in requests.iter().enumerate() {
            if i == half {
                other = snapshot::read(&mut bytes_of(&other).as_slice()).unwrap();
            }
            let stamp = Stamp { index: i as u64 + 1, at: Timestamp(i as u64 * 700) };
            // Through the bytes of the log, as in life.
            let mut writer = codec::BatchWriter::new(stamp.at);
            writer.push(&codec::encode_request(request).unwrap());
            let (at, decoded) = codec::decode_batch(&writer.finish()).unwrap();
            prop_assert_eq!(&decoded[..], std::slice::from_ref(request));
            let stamp = Stamp { at, ..stamp };
            prop_assert_eq!(one.apply(stamp, request), other.apply(stamp, &decoded[0]));
        }
        prop_assert_eq!(bytes_of(&one), bytes_of(&other));
        prop_assert_eq!(one.checksum(), other.checksum());
        for node in ["n0", "n1", "n2"] {
            let node = node.parse().unwrap();
            prop_assert_eq!(one.node_use(&node), other.node_use(&node));
        }
    }

    /// Bytes that are cut off are an error. Changed ones may still be valid, but never cause a panic.
    #[test]
    fn damaged_bytes_are_refused(
        (mut state, requests) in arb_history(8),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut writer = codec::BatchWriter::new(Timestamp(1));
        for (i, request) in requests.iter().enumerate() {
            state.apply(Stamp { index: i as u64 + 1, at: Timestamp(1) }, request);
            writer.push(&codec::encode_request(request).unwrap());
        }
        let batch = writer.finish();
        let saved = bytes_of(&state);
        prop_assert!(codec::decode_batch(&batch[..cut.index(batch.len())]).is_err());
        prop_assert!(snapshot::read(&mut &saved[..cut.index(saved.len())]).is_err());
        for mut bytes in [batch, saved] {
            for (place, value) in &flips {
                let place = place.index(bytes.len());
                bytes[place] = *value;
            }
            bytes.truncate(cut.index(bytes.len()) + 1);
            let _ = codec::decode_batch(&bytes);
            let _ = snapshot::read(&mut bytes.as_slice());
        }
    }
}
