//! Volumes of frameworks, Git sources and previews. The planner's tests have those of other jobs.

use super::{
    TaskState, bytes_of, frameworks, id, of_format, old_node, place, previews, register,
    register_old, report, run, sources, upgrade,
};
use crate::jobfile::{Format, read};
use crate::mesos::frameworks::{FrameworkChange, TaskLaunch};
use crate::model::jobs::allocation::{AllocStatus, Desired};
use crate::model::jobs::job::JobSpec;
use crate::model::nodes::node::{NodeSpec, NodeState};
use crate::model::sources::source::ItemKey;
use crate::model::time::Timestamp;
use crate::model::volumes::volume::VolumeId;
use crate::sources::{
    ItemContent, ItemWrite, PreviewStep, SourceAction, SyncFence, SyncStep, WriteAction,
};
use crate::state::projects::ProjectChange;
use crate::volumes::{
    AnonymousMount, OperationChange, OperationFault, OperationKind, OperationOrder, OperationPhase,
    OperationStep, OperationVolume, VolumeWait,
};
use crate::{Command, Reply, State};

fn with_data(keys: &str) -> std::sync::Arc<JobSpec> {
    let file = format!("{{ {keys}, image: a, volumes: ['data:/d'] }}");
    read(&file, Format::Yaml).unwrap().remove(0).into()
}

fn cluster() -> State {
    let mut state = State::newest();
    run(&mut state, [register("n1"), register("n2")]);
    state
}

#[track_caller]
fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) -> Reply {
    run(state, commands)
        .into_iter()
        .map(|one| one.reply.unwrap())
        .collect::<Vec<_>>()
        .pop()
        .unwrap()
}

fn restore(state: &mut State, bytes: Vec<u8>) {
    let length = bytes.len() as u64;
    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes);
    let commit = Command::RestoreCommit { length, checksum, keep_zk: false };
    apply(state, [Command::RestoreChunk { offset: 0, bytes }, commit]);
}

/// The report of an allocation whose task has started.
fn started(node: &str, alloc: u64, task: &str, status: AllocStatus) -> Command {
    let mut command = report(node, alloc, status);
    if let Command::ReportAllocs { reports, .. } = &mut command {
        let state = TaskState { started_at: Some(Timestamp(1)), ..TaskState::default() };
        reports[0].tasks.insert(task.parse().unwrap(), state);
    }
    command
}

#[test]
fn a_task_of_a_framework_only_begins_a_copy_beside_another_task() {
    let mut state = cluster();
    apply(&mut state, [frameworks::subscribe(Some("f"))]);
    let epoch = state.frameworks().find("f").unwrap().epoch;
    let launch = |state: &mut State, task: &str, node: &str| {
        let spec = with_data("job: my-batch");
        let tasks = vec![TaskLaunch { id: task.into(), node: node.parse().unwrap(), spec }];
        let launch = FrameworkChange::Launch { job: id("my-batch"), epoch, tasks };
        format!("{:?}", apply(state, [launch.into()]))
    };
    launch(&mut state, "first", "n1");
    apply(&mut state, [started("n1", 1, "my-batch", AllocStatus::Complete)]);
    assert!(launch(&mut state, "second", "n2").contains("volume data is on n1"));
    for (number, node) in [(2, "n1"), (3, "n2")] {
        launch(&mut state, node, node);
        apply(&mut state, [started(node, number, "my-batch", AllocStatus::Running)]);
    }

    let bytes = bytes_of(&state);
    restore(&mut state, bytes);
    let running = state.allocs().filter(|one| !one.ended() && one.desired == Desired::Run);
    assert_eq!(running.count(), 2);
}

#[test]
fn a_task_of_a_framework_waits_for_a_node_that_has_not_listed_its_volumes() {
    for (is_lost, waits) in [(false, true), (true, false)] {
        let mut state = of_format(3);
        let spec = NodeSpec { version: "0.3.0".into(), ..old_node("n2") };
        let lose = Command::SetNodeState {
            node: spec.name.clone(),
            agent_id: spec.agent_id,
            state: NodeState::Lost,
            reason: "silent".into(),
        };
        let register_new = Command::RegisterNode { spec };
        apply(&mut state, [register_old("n1"), register_new]);
        if is_lost {
            apply(&mut state, [lose]);
        }
        upgrade(&mut state);
        apply(&mut state, [frameworks::subscribe(Some("f"))]);
        let epoch = state.frameworks().find("f").unwrap().epoch;
        let spec = with_data("job: my-batch");
        let tasks = vec![TaskLaunch { id: "first".into(), node: "n1".parse().unwrap(), spec }];
        let launch = FrameworkChange::Launch { job: id("my-batch"), epoch, tasks };
        let reply = format!("{:?}", apply(&mut state, [launch.into()]));
        assert_eq!(reply.contains("waiting for n2 to list its volumes"), waits, "{reply}");
    }
}

#[test]
fn a_task_of_a_framework_waits_for_a_node_that_was_lost_before_format_4() {
    for has_run in [false, true] {
        let mut state = of_format(3);
        let spec = NodeSpec { version: "0.3.0".into(), ..old_node("n2") };
        let lose = Command::SetNodeState {
            node: spec.name.clone(),
            agent_id: spec.agent_id,
            state: NodeState::Lost,
            reason: "silent".into(),
        };
        let remove = Command::RemoveNode { node: spec.name.clone() };
        let register_new = Command::RegisterNode { spec };
        apply(&mut state, [register_old("n1"), register_new]);
        apply(&mut state, [frameworks::subscribe(Some("f"))]);
        let epoch = state.frameworks().find("f").unwrap().epoch;
        let launch = |state: &mut State, task: &str, node: &str| {
            let spec = with_data("job: my-batch");
            let tasks = vec![TaskLaunch { id: task.into(), node: node.parse().unwrap(), spec }];
            let launch = FrameworkChange::Launch { job: id("my-batch"), epoch, tasks };
            format!("{:?}", apply(state, [launch.into()]))
        };
        if has_run {
            launch(&mut state, "first", "n2");
            let statuses = [AllocStatus::Running, AllocStatus::Complete];
            apply(&mut state, statuses.map(|status| started("n2", 1, "my-batch", status)));
        }
        apply(&mut state, [lose]);
        upgrade(&mut state);
        let reply = launch(&mut state, "second", "n1");
        assert!(reply.contains("waiting for n2 to list its volumes"), "{reply}");
        apply(&mut state, [remove]);
        assert!(launch(&mut state, "second", "n1").contains("Ok("));
    }
}

#[test]
fn a_restore_keeps_what_an_agent_has_said_since() {
    let mut state = cluster();
    let bytes = bytes_of(&state);
    let mut spec = state.nodes().next().unwrap().spec.clone();
    spec.version = "9.0.0".into();
    apply(&mut state, [Command::RegisterNode { spec: spec.clone() }]);
    restore(&mut state, bytes);
    assert_eq!(state.node(&spec.name).unwrap().spec, spec);
}

#[test]
fn a_job_that_a_commit_may_have_renamed_waits_for_the_old_one() {
    let mut state = cluster();
    let epoch = state.stamp().index + 2;
    let write = ItemWrite::put(ItemContent::Job(with_data("job: old, replicas: 1")));
    let write = SourceAction::Step(SyncFence { term: 1, epoch }, SyncStep::Write(1, vec![write]));
    apply(&mut state, sources::changes(epoch).drain(..3).chain([write.on(&previews::parent())]));
    apply(&mut state, [place("old", 1, 0, "n1"), started("n1", 1, "old", AllocStatus::Running)]);
    let node = |state: &State| {
        let spec = with_data("job: new, replicas: 1");
        state.data_node(&id("new"), &spec, 0).map(|node| node.unwrap().to_string())
    };
    assert!(matches!(node(&state), Err(VolumeWait::InUse { .. })));
    // A job that is pruned last would wait for the new one, so only its stop is waited for.
    let mut leaving = state.clone();
    let key = ItemKey::Job(id("old").name);
    let leave = SyncStep::Write(1, vec![ItemWrite::removal(key, WriteAction::Leave(None))]);
    let leave = SourceAction::Step(SyncFence { term: 1, epoch }, leave).on(&previews::parent());
    apply(&mut leaving, [leave]);
    assert!(!matches!(node(&leaving), Err(VolumeWait::InUse { .. })));
    apply(&mut leaving, [Command::StopJob { job: id("old"), purge: false }]);
    assert!(matches!(node(&leaving), Err(VolumeWait::InUse { .. })));
    // The commit has both.
    apply(&mut state, [sources::changes(epoch).remove(4)]);
    assert_eq!(node(&state), Ok("n1".to_owned()));
}

#[test]
fn the_volumes_of_an_ended_preview_keep_no_node() {
    let mut state = cluster();
    let epoch = state.stamp().index + 1;
    apply(&mut state, previews::changes(epoch).drain(..3));
    let (own, _) = state.preview(&previews::parent(), "pr/1").unwrap();
    let spec = with_data(&format!("job: db, replicas: 1, project: {}", own.project));
    let place = place(&spec.id().to_string(), 1, 0, "n1");
    let submit = Command::SubmitJob { spec, if_version: None };
    apply(&mut state, [submit, place, started("n1", 1, "db", AllocStatus::Running)]);
    let node = "n1".parse().unwrap();
    assert!(state.volume_on(&node).is_some());

    let step =
        |epoch, step| SourceAction::Step(SyncFence { term: 1, epoch }, SyncStep::Preview(step));
    let closed = PreviewStep::Branches { changed: [("pr/1".to_owned(), None)].into(), error: None };
    apply(&mut state, [step(epoch, closed).on(&previews::parent())]);
    let epoch = state.sources().get(&own).unwrap().epoch;
    apply(&mut state, [step(epoch, PreviewStep::End).on(&own)]);
    assert_eq!(state.volume_on(&node), None);
}

/// The start of the removal of the volume `data` on n1.
fn removal(anonymous: Option<AnonymousMount>) -> Command {
    removal_in("default", anonymous)
}

fn removal_in(project: &str, anonymous: Option<AnonymousMount>) -> Command {
    let volume = OperationVolume::new(VolumeId { name: "data".into(), is_process: false });
    let order = OperationOrder {
        kind: OperationKind::Removal,
        project: project.parse().unwrap(),
        node: "n1".parse().unwrap(),
        by: "ann".into(),
        volumes: vec![OperationVolume { exists: true, anonymous, ..volume }],
        allow_empty: false,
    };
    OperationChange::Start(vec![order]).into()
}

fn first_step(step: OperationStep) -> Command {
    OperationChange::Step { id: 1, attempt: 0, step }.into()
}

#[test]
fn a_task_of_a_framework_waits_for_an_operation_on_its_node() {
    let mut state = cluster();
    apply(&mut state, [frameworks::subscribe(Some("f"))]);
    apply(&mut state, [removal(None)]);
    let epoch = state.frameworks().find("f").unwrap().epoch;
    for (node, waits) in [("n1", true), ("n2", false)] {
        let spec = with_data("job: my-batch");
        let tasks = vec![TaskLaunch { id: node.into(), node: node.parse().unwrap(), spec }];
        let launch = FrameworkChange::Launch { job: id("my-batch"), epoch, tasks };
        let reply = format!("{:?}", apply(&mut state, [launch.into()]));
        assert_eq!(reply.contains("waiting for the removal of volume data"), waits, "{reply}");
    }
}

#[test]
fn only_its_own_replica_waits_for_an_operation_on_an_anonymous_volume() {
    let mut state = cluster();
    let own = AnonymousMount { job: id("db"), index: 1, path: "/cache".into() };
    apply(&mut state, [removal(Some(own))]);
    let spec = read("{ job: db, replicas: 2, image: a }", Format::Yaml).unwrap().remove(0);
    assert_eq!(state.data_node(&id("db"), &spec, 0), Ok(None));
    assert!(matches!(state.data_node(&id("db"), &spec, 1), Err(VolumeWait::Operation { .. })));
}

#[test]
fn the_operation_of_a_deleted_project_holds_its_volume_until_the_agent_has_stopped() {
    let mut state = cluster();
    let shop = |change| Command::ChangeProject { project: "shop".parse().unwrap(), change };
    let create =
        ProjectChange::Create { edit: Default::default(), inactive: false, by: "ann".into() };
    apply(&mut state, [shop(create), removal_in("shop", None)]);
    let delete = shop(ProjectChange::Delete { cascade: true });
    apply(&mut state, [first_step(OperationStep::Begin(0)), delete]);
    assert_eq!(state.volumes().operation(1).unwrap().phase, OperationPhase::Stopping);
    assert!(run(&mut state, [removal(None)])[0].reply.is_err());
    apply(&mut state, [first_step(OperationStep::End), removal(None)]);
}

#[test]
fn a_removal_that_its_agent_has_failed_to_finish_is_no_success() {
    for (fault, phase) in [
        (OperationFault::Failed, OperationPhase::Failed),
        (OperationFault::NotFound, OperationPhase::Done),
    ] {
        let mut state = cluster();
        apply(&mut state, [removal(None)]);
        let steps = [
            OperationStep::Begin(0),
            OperationStep::Fail(fault, "busy".into()),
            OperationStep::Written(0, Default::default()),
        ];
        apply(&mut state, steps.map(first_step));
        assert_eq!(state.volumes().operation(1).unwrap().phase, phase);
    }
}

#[test]
fn an_operation_stops_if_its_node_gets_another_agent() {
    let mut state = cluster();
    apply(&mut state, [removal(None)]);
    let mut spec = state.nodes().next().unwrap().spec.clone();
    let lose = Command::SetNodeState {
        node: spec.name.clone(),
        agent_id: spec.agent_id,
        state: NodeState::Lost,
        reason: "silent".into(),
    };
    spec.agent_id += 1;
    apply(&mut state, [first_step(OperationStep::Begin(0)), lose, Command::RegisterNode { spec }]);
    assert_eq!(state.volumes().operation(1).unwrap().phase, OperationPhase::Stopping);
}
