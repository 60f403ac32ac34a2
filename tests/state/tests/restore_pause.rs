//! What a restore pauses, and what resumes it.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::monitoring::receiver;
use super::{bytes_of, codes, id, of_format, pools, register, run, service, spec, upgrade};
use crate::alerts::AlertChange;
use crate::backups::BackupAction;
use crate::model::alerts::alert::{Alert, AlertId};
use crate::model::backups::{BackupId, BackupSpec};
use crate::model::jobs::job::JobKind;
use crate::model::name::SourceId;
use crate::model::nodes::node::{Node, NodeSpec};
use crate::model::sources::source::SourceSpec;
use crate::model::time::Timestamp;
use crate::model::values::raw_bytes::RawBytes;
use crate::notifications::NotificationChange;
use crate::snapshots::restore_pause::PausedObject;
use crate::snapshots::snapshot;
use crate::sources::SourceAction;
use crate::{Command, RejectedCode, RestoreOptions, State};

fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) {
    for outcome in run(state, commands) {
        outcome.reply.unwrap();
    }
}

fn cluster(cluster_id: u64) -> State {
    founded(State::newest(), cluster_id)
}

fn founded(mut state: State, cluster_id: u64) -> State {
    apply(&mut state, [Command::FoundCluster { cluster_id }]);
    state
}

fn backup(name: &str) -> BackupId {
    BackupId { project: Default::default(), name: name.parse().unwrap() }
}

fn source(name: &str) -> SourceId {
    SourceId::parse_relative(&Default::default(), name).unwrap()
}

/// An operator has paused the backup and the source `off`.
fn production() -> State {
    let put = |start| BackupAction::Put {
        spec: BackupSpec::example().into(),
        sealed: RawBytes(vec![1]),
        start,
    };
    let mut state = cluster(1);
    let commands = [
        register("n1"),
        Command::SubmitJob { spec: spec("once", JobKind::once(None), "bill"), if_version: None },
        NotificationChange::PutReceiver(receiver(Some(Default::default()), "ops")).into(),
        put(true).on(&backup("on")),
        put(false).on(&backup("off")),
        pools::changes(0).remove(0),
        SourceAction::Put(SourceSpec::default().into()).on(&source("on")),
        SourceAction::Put(SourceSpec::default().into()).on(&source("off")),
        SourceAction::Suspend { by: "ann".into(), duration: None }.on(&source("off")),
    ];
    apply(&mut state, commands);
    state
}

fn restore(state: &mut State, saved: &State, rehearsal: bool) -> Option<RejectedCode> {
    let bytes = bytes_of(saved);
    let options = RestoreOptions { rehearsal, ..RestoreOptions::default() };
    let commit =
        Command::Restore { length: bytes.len() as u64, checksum: xxh3_64(&bytes), options };
    codes(&run(state, [Command::RestoreChunk { offset: 0, bytes }, commit]))[1]
}

fn join(name: &str, agent_id: u64) -> Command {
    Command::RegisterNode { spec: NodeSpec { agent_id, ..Node::example(name).spec } }
}

fn paused(state: &State) -> String {
    let names = state.paused_by_restore().into_iter().map(|object| match object {
        PausedObject::Receiver(id) => format!("receiver {}", id.name),
        PausedObject::Backup(id) => format!("backup {}", id.name),
        PausedObject::Pool(name) => format!("pool {name}"),
        PausedObject::Source(id) => format!("source {}", id.name),
    });
    names.collect::<Vec<_>>().join(", ")
}

const ALL: &str = "receiver ops, backup on, pool w, source on";

#[test]
fn receivers_wait_for_a_new_agent_and_then_get_what_still_fires() {
    let mut state = cluster(2);
    apply(&mut state, [join("dev", 70)]);
    assert_eq!(restore(&mut state, &production(), false), None);
    let alert = |fingerprint| {
        let id = AlertId { project: Some(Default::default()), fingerprint };
        Arc::new(Alert { id, firing_since: Some(Timestamp(1)), ..Alert::default() })
    };
    let fire = AlertChange::Activate(vec![alert(1), alert(2)]).into();
    let resolve = AlertChange::Resolve(vec![alert(1).id.clone()]).into();
    apply(&mut state, [fire, resolve, join("dev", 70)]);
    assert_eq!(paused(&state), ALL);

    apply(&mut state, [join("n2", 71)]);
    assert_eq!(paused(&state), "backup on, pool w, source on");
    assert_eq!(state.notifications().queues().next().unwrap().undelivered(), 1);
    // The receiver is this cluster's own by now.
    assert_eq!(restore(&mut state, &production(), false), None);
    assert_eq!(paused(&state), "backup on, pool w, source on");
}

#[test]
fn a_rehearsal_lasts_until_it_is_resumed_which_leaves_an_operators_pauses() {
    let mut state = cluster(2);
    assert_eq!(restore(&mut state, &production(), true), None);
    assert_eq!(restore(&mut state, &production(), false), None);
    let own = Command::SubmitJob { spec: spec("own", JobKind::once(None), "ls"), if_version: None };
    apply(&mut state, [join("n2", 71), own]);
    let mut state = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
    assert!(state.is_rehearsal());
    assert_eq!(paused(&state), ALL);
    let waits = ["once", "own"].map(|name| state.is_batch_paused(state.job(&id(name)).unwrap()));
    assert_eq!(waits, [true, false]);
    let by_hand = [
        BackupAction::Run.on(&backup("on")),
        BackupAction::AcceptExpiry.on(&backup("on")),
        SourceAction::Resume.on(&source("on")),
    ];
    assert_eq!(codes(&run(&mut state, by_hand)), [Some(RejectedCode::Conflict); 3]);

    apply(&mut state, [Command::ResumeRestore]);
    assert!(!state.is_rehearsal());
    assert_eq!(paused(&state), "");
    assert!(state.pools().all().all(|pool| !pool.paused));
    assert!(state.backup_plans().all().all(|plan| plan.expiry.is_guest));
    for (name, stays) in [("on", false), ("off", true)] {
        assert_eq!(state.backup_plans().get(&backup(name)).unwrap().is_paused, stays);
        assert_eq!(state.sources().get(&source(name)).unwrap().suspension.is_some(), stays);
    }
}

#[test]
fn each_restore_of_a_rehearsal_pauses_its_services_from_format_6_on() {
    for (format, holds) in [(5, false), (6, true)] {
        let submit = |name| Command::SubmitJob { spec: service(name, 1), if_version: None };
        let mut saved = founded(of_format(format), 1);
        apply(&mut saved, [submit("web")]);
        let mut state = founded(of_format(format), 2);
        let is_paused =
            |state: &State, name| state.is_service_paused(state.job(&id(name)).unwrap());
        for is_first in [true, false] {
            assert_eq!(restore(&mut state, &saved, is_first), None);
            let update = Command::SubmitJob { spec: service("web", 2), if_version: None };
            apply(&mut state, [update, submit("own")]);
            state = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
            assert_eq!([is_paused(&state, "web"), is_paused(&state, "own")], [holds, false]);
            if holds {
                apply(&mut state, [Command::ResumeServices]);
            }
            assert!(state.is_rehearsal() && !is_paused(&state, "web"));
        }
    }
}

#[test]
fn a_project_of_another_cluster_pauses_only_its_own_receivers() {
    let saved = production().of_project(&Default::default()).unwrap();
    let mut state = cluster(2);
    apply(&mut state, [NotificationChange::PutReceiver(receiver(None, "own")).into()]);
    assert_eq!(restore(&mut state, &saved, false), None);
    assert_eq!(paused(&state), "receiver ops, source on");
}

#[test]
fn a_rehearsal_is_refused_in_a_cluster_that_is_in_use() {
    let saved = production();
    let project = saved.of_project(&Default::default()).unwrap();
    let mut other = cluster(2);
    let mut job = service("web", 1);
    Arc::make_mut(&mut job).project = "shop".parse().unwrap();
    apply(&mut other, [Command::SubmitJob { spec: job, if_version: None }]);
    for (mut state, saved) in [(saved.clone(), &saved), (other, &project)] {
        assert_eq!(restore(&mut state, saved, true), Some(RejectedCode::Conflict));
        assert!(!state.is_rehearsal());
    }
}

#[test]
fn a_backup_that_was_restored_and_run_at_format_4_is_a_guest_after_the_upgrade() {
    let spec = BackupSpec::example().into();
    let put = BackupAction::Put { spec, sealed: RawBytes(vec![1]), start: true };
    let mut first = founded(of_format(4), 1);
    apply(&mut first, [put.on(&backup("on"))]);
    let mut second = founded(of_format(4), 2);
    assert_eq!(restore(&mut second, &first, false), None);
    apply(&mut second, [BackupAction::Run.on(&backup("on"))]);
    for (mut state, is_guest) in [(first, false), (second, true)] {
        let plan = |state: &State| state.backup_plans().get(&backup("on")).unwrap().clone();
        assert!(plan(&state).expiry.is_empty());
        upgrade(&mut state);
        assert_eq!(plan(&state).expiry.is_guest, is_guest);
        assert_eq!(plan(&state).expiry.began_at, Some(plan(&state).created_at));
    }
}
