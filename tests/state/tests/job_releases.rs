//! The records of releases. Their progress has scenarios in the planner's tests.

use std::collections::BTreeSet;

use super::*;
use crate::limits::{JOB_VERSIONS_KEPT, RELEASE_JOBS_MAX, RELEASES_KEPT};
use crate::model::deployments::release::{ReleaseEnd, ReleaseId};
use crate::model::proxies::expose::{ExposeSpec, Mode};
use crate::state::deployments::releases::{ReleaseChange, ReleaseSubmission, UndoRefusal};
use crate::state::projects::ProjectChange;

fn numbered(number: u64) -> ReleaseId {
    ReleaseId { project: ProjectName::default(), number }
}

/// A service without replicas, which needs no agent.
fn idle(name: &str, command: &str) -> Arc<JobSpec> {
    spec(name, JobKind::Service { replicas: 0 }, command)
}

fn exposed(name: &str) -> Arc<JobSpec> {
    let hosts = vec!["shop.example".parse().unwrap()];
    let http = ExposeSpec { hosts, ..ExposeSpec::new(Mode::Http) };
    let expose = [("http".parse().unwrap(), http)].into();
    Arc::new(JobSpec { expose, ..(*idle(name, "a")).clone() })
}

fn in_shop(spec: &JobSpec) -> Arc<JobSpec> {
    Arc::new(JobSpec { project: "shop".parse().unwrap(), ..spec.clone() })
}

fn release(specs: &[Arc<JobSpec>], removes: &[&str]) -> Command {
    let removes = removes.iter().map(|name| id(name)).collect();
    let submission = ReleaseSubmission { specs: specs.to_vec(), removes, ..Default::default() };
    ReleaseChange::Submit(submission).into()
}

fn both(command: &str) -> Command {
    release(&[idle("web", command), idle("worker", command)], &[])
}

fn submit(spec: Arc<JobSpec>) -> Command {
    Command::SubmitJob { spec, if_version: None }
}

fn undo(number: u64) -> Command {
    let except = BTreeSet::new();
    ReleaseChange::Undo { release: numbered(number), except, by: "ann".into() }.into()
}

pub(super) fn return_to(number: u64) -> Command {
    let except = BTreeSet::new();
    ReleaseChange::Return { release: numbered(number), except, by: "ann".into() }.into()
}

#[track_caller]
fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) {
    for applied in run(state, commands) {
        applied.reply.unwrap();
    }
}

/// Applies a command, completes all deployments, and ends the releases.
#[track_caller]
fn deploy(state: &mut State, command: Command) {
    apply(state, [command]);
    let active = state.deployments().filter(|one| one.active());
    let done = Vec::from_iter(active.map(|one| Command::CompleteDeployment { deployment: one.id }));
    apply(state, done);
    let open = state.releases().open().map(|one| ReleaseChange::End(one.id.clone()).into());
    let ends: Vec<Command> = open.collect();
    apply(state, ends);
}

fn numbers(state: &State) -> Vec<u64> {
    state.releases().all().map(|release| release.id.number).collect()
}

fn restore(state: &mut State, saved: &State) {
    let bytes = bytes_of(saved);
    let length = bytes.len() as u64;
    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes);
    let commit = Command::RestoreCommit { length, checksum, keep_zk: false };
    apply(state, [Command::RestoreChunk { offset: 0, bytes }, commit]);
}

fn standby(state: &State, name: &str) -> Option<u64> {
    state.job(&id(name)).unwrap().spec().expose.values().next().unwrap().standby
}

pub(super) fn arb_change() -> impl Strategy<Value = Command> {
    (0..6_u8, 1..4_u64, 0..3_u8).prop_map(|(kind, number, job)| {
        let name = |offset: u8| format!("j{}", (job + offset) % 3);
        let batch = spec(&name(1), JobKind::once(None), &number.to_string());
        match kind {
            0 => release(&[service(&name(0), number as u32), batch], &[]),
            1 => release(&[exposed(&name(0))], &[name(2).as_str()]),
            2 => ReleaseChange::End(numbered(number)).into(),
            3 => return_to(number),
            4 => {
                let specs = vec![service(&name(0), number as u32), batch];
                let submission =
                    ReleaseSubmission { specs, undoes_by_default: true, ..Default::default() };
                ReleaseChange::Submit(submission).into()
            }
            _ => undo(number),
        }
    })
}

#[test]
fn a_release_is_accepted_whole_or_not_at_all() {
    let mut state = State::newest();
    deploy(&mut state, submit(exposed("front")));
    let too_many = Vec::from_iter((0..=RELEASE_JOBS_MAX).map(|i| idle(&format!("j{i}"), "a")));
    let atomic = ReleaseSubmission {
        specs: vec![idle("web", "a"), in_shop(&idle("web", "a"))],
        atomic: true,
        ..Default::default()
    };
    let applied = run(
        &mut state,
        [
            release(&[idle("web", "a"), exposed("rival")], &[]),
            release(&[idle("web", "a"), idle("web", "b")], &[]),
            release(&[idle("web", "a")], &["web"]),
            ReleaseChange::Submit(atomic).into(),
            release(&too_many, &[]),
        ],
    );
    let invalid = Some(RejectedCode::Invalid);
    assert_eq!(codes(&applied), [Some(RejectedCode::Conflict), invalid, invalid, invalid, None]);
    assert_eq!(applied[4].reply, Ok(Reply::ReleaseTooLarge));
    assert_eq!(state.jobs().count(), 1);
    assert!(state.releases().is_empty());
}

#[test]
fn each_project_with_a_change_gets_a_release() {
    let mut state = State::newest();
    let file = |command| release(&[idle("web", "a"), in_shop(&idle("web", command))], &[]);
    for command in ["a", "a", "b"] {
        deploy(&mut state, file(command));
    }
    let ids = Vec::from_iter(state.releases().all().map(|release| release.id.to_string()));
    assert_eq!(ids, ["1 of project default", "1 of project shop", "2 of project shop"]);
    assert!(state.releases().all().all(|release| release.end == Some(ReleaseEnd::Succeeded)));

    let read = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
    assert_eq!(bytes_of(&read), bytes_of(&state));
    assert_eq!(read.releases().of_job(&id("shop/web")).count(), 2);

    let change = ProjectChange::Delete { cascade: true };
    apply(&mut state, [Command::ChangeProject { project: "shop".parse().unwrap(), change }]);
    assert_eq!(numbers(&state), [1]);
}

#[test]
fn single_jobs_write_nothing_of_releases() {
    let mut state = State::newest();
    for command in [submit(exposed("web")), Command::RestartJob { job: id("web") }] {
        deploy(&mut state, command);
    }
    let bytes = bytes_of(&state);
    assert!(!bytes.windows(7).any(|word| word == b"Release" || word == b"standby"));
}

#[test]
fn old_releases_are_kept_only_for_their_jobs() {
    let mut state = State::newest();
    deploy(&mut state, release(&[idle("db", "a"), idle("web", "a")], &[]));
    for round in 0..RELEASES_KEPT + 5 {
        deploy(&mut state, both(&round.to_string()));
    }
    assert_eq!(numbers(&state).len(), RELEASES_KEPT + 1);
    assert_eq!(numbers(&state)[..2], [1, 7]);
}

#[test]
fn an_undo_outlasts_many_restarts() {
    let mut state = State::newest();
    deploy(&mut state, both("a"));
    deploy(&mut state, both("b"));
    for _ in 0..2 * JOB_VERSIONS_KEPT {
        deploy(&mut state, Command::RestartJob { job: id("web") });
    }
    deploy(&mut state, undo(2));
    assert_eq!(state.job(&id("web")).unwrap().spec().tasks[0].command, ["a"]);
    let again = state.preview_undo(&state.undo_of(&numbered(2)).unwrap(), &BTreeSet::new());
    assert_eq!(again, Err(UndoRefusal::NothingLeft(numbered(2))));
}

#[test]
fn a_new_job_of_a_purged_name_is_not_undone() {
    let mut state = State::newest();
    deploy(&mut state, both("a"));
    deploy(&mut state, both("b"));
    let jobs = vec![id("web")];
    let expire = Command::CollectGarbage { allocs: Vec::new(), jobs, replies_before: Timestamp(0) };
    apply(&mut state, [Command::StopJob { job: id("web"), purge: true }, expire]);
    // It reaches the version numbers of the release again.
    apply(&mut state, [submit(idle("web", "x")), submit(idle("web", "y"))]);
    let preview = |except: &[&str]| {
        let except = except.iter().map(|name| name.parse().unwrap()).collect();
        state
            .preview_undo(&state.undo_of(&numbered(2)).unwrap(), &except)
            .map(|plan| plan.returns.len())
    };
    assert_eq!(preview(&[]), Err(UndoRefusal::Purged(id("web"))));
    assert_eq!(preview(&["wbe"]), Err(UndoRefusal::UnknownException(id("wbe"))));
    assert_eq!(preview(&["web"]), Ok(1));
}

#[test]
fn restores_and_recoveries_end_releases_and_use_no_number_again() {
    let mut state = State::newest();
    deploy(&mut state, submit(exposed("web")));
    apply(&mut state, [release(&[exposed("site")], &["web"])]);
    let saved = state.clone();
    deploy(&mut state, release(&[idle("x", "a"), idle("y", "a")], &[]));
    assert!(state.job(&id("web")).unwrap().stopped);

    let mut whole = state.clone();
    restore(&mut whole, &saved);
    let first = whole.releases().get(&numbered(1)).unwrap().clone();
    assert_eq!(first.end, Some(ReleaseEnd::Superseded));
    assert_eq!(whole.removals_left_undone(&first), [id("web")]);
    deploy(&mut whole, both("a"));
    assert_eq!(numbers(&whole), [1, 3]);

    // The job that had the host name gets it back, although its successor comes first by name.
    apply(&mut state, [Command::StopJob { job: id("site"), purge: false }]);
    restore(&mut state, &saved.of_project(&ProjectName::default()).unwrap());
    assert!(standby(&state, "web").is_none() && standby(&state, "site").is_some());
    deploy(&mut state, both("a"));
    assert_eq!(numbers(&state), [3]);

    let mut recovered = recovery::recover(&saved, 1_800_000_000_000);
    assert_eq!(recovered.releases().open().count(), 0);
    deploy(&mut recovered, both("a"));
    assert_eq!(numbers(&recovered), [1, recovered.recovery_number()]);
}

#[test]
fn a_successor_keeps_its_place_behind_the_job_that_leaves() {
    let mut state = State::newest();
    deploy(&mut state, submit(exposed("web")));
    apply(&mut state, [release(&[exposed("site")], &["web"])]);
    assert!(standby(&state, "web") < standby(&state, "site"));
    let applied = run(&mut state, [submit(exposed("site")), submit(exposed("third"))]);
    assert_eq!(applied[0].reply, Ok(Reply::Job { version: 1, changed: false }));
    assert_eq!(codes(&applied)[1], Some(RejectedCode::Conflict));
    deploy(&mut state, release(&[exposed("site")], &["web"]));
    assert_eq!(numbers(&state), [1]);

    // Each job that returns waits in its turn.
    apply(&mut state, [undo(1)]);
    assert!(standby(&state, "site") < standby(&state, "web"));
    deploy(&mut state, ReleaseChange::End(numbered(2)).into());
    apply(&mut state, [undo(2)]);
    assert!(standby(&state, "web") < standby(&state, "site"));
    deploy(&mut state, ReleaseChange::End(numbered(3)).into());
    let applied = run(&mut state, [Command::RestartJob { job: id("web") }]);
    assert_eq!(codes(&applied), [Some(RejectedCode::Conflict)]);
}
