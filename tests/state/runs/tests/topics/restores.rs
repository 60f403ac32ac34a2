//! Restores leave live data alone.

use super::*;
use crate::state::{Rejected, RestoreOptions};

fn restore(played: &mut Played, saved: &State, replace_topics: bool) -> Result<Reply, Rejected> {
    let mut bytes = Vec::new();
    snapshot::write(saved, &mut bytes).unwrap();
    let length = bytes.len() as u64;
    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes);
    played.apply(Command::RestoreChunk { offset: 0, bytes });
    let options = RestoreOptions { replace_topics, ..RestoreOptions::default() };
    let plain = Command::RestoreCommit { length, checksum, keep_zk: false };
    played
        .apply(if replace_topics { Command::Restore { length, checksum, options } } else { plain })
        .reply
}

fn own_part(played: &Played) -> State {
    played.state.of_project(&ProjectName::default()).unwrap()
}

fn stored(played: &Played, name: &str) -> Option<u64> {
    played.state.topics().get(&topic(name)).map(|topic| topic.count())
}

/// Three messages, for which another project's workflow has begun its first run.
fn shared() -> Played {
    let mut played = Played::new(SENDER);
    create(&mut played, "orders");
    played.submit(&format!("project: billing\n{}", receiver("order", "")));
    let to = "billing".parse().unwrap();
    let rights = [TopicRight::Subscribe].into();
    played.apply(TopicChange::Grant { topic: topic("orders"), to, rights }.into()).reply.unwrap();
    send(&mut played, 3);
    played
}

#[test]
fn a_restore_of_the_owner_repeats_no_run_of_a_subscriber_and_loses_no_message() {
    let mut played = shared();
    let saved = own_part(&played);
    send(&mut played, 2);
    create(&mut played, "newer");
    assert_eq!(played.work(), 5);
    restore(&mut played, &saved, false).unwrap();
    assert_eq!(
        (played.work(), stored(&played, "orders"), stored(&played, "newer")),
        (0, Some(5), Some(0))
    );
}

#[test]
fn a_project_neither_replaces_nor_brings_back_the_subscription_of_another() {
    let mut played = shared();
    let saved = own_part(&played);
    send(&mut played, 2);
    assert!(restore(&mut played, &saved, true).unwrap_err().message.contains("billing/job.bill"));
    assert_eq!(stored(&played, "orders"), Some(5));
    played.apply(TopicChange::Remove { topic: topic("orders") }.into());
    for replaces in [false, true] {
        restore(&mut played, &saved, replaces).unwrap();
        assert_eq!((stored(&played, "orders"), left(&played, "orders")), (Some(3), None));
        send(&mut played, 1);
    }
}

#[test]
fn a_restore_of_the_cluster_keeps_topics_unless_asked() {
    for (replaces, expected) in
        [(false, (Some(5), Some((4, 0)), true)), (true, (Some(3), Some((2, 0)), false))]
    {
        let mut played = shared();
        let saved = played.state.clone();
        send(&mut played, 2);
        create(&mut played, "later/events");
        played.submit(&receiver("order", ""));
        played.apply(TopicChange::SetLimit { bytes: 5 << 20 }.into());
        restore(&mut played, &saved, replaces).unwrap();
        let has_later = played.state.projects().get(&"later".parse().unwrap()).is_some();
        assert_eq!((stored(&played, "orders"), left(&played, "orders"), has_later), expected);
        let orders = played.state.topics().get(&topic("orders")).unwrap();
        assert_eq!(orders.subscriptions().count(), 1, "that of the removed job is gone");
        assert_eq!(played.state.message_limit().max, 5 << 20);
    }
}

#[test]
fn a_restore_of_the_cluster_keeps_the_progress_of_schedules_and_a_revocation() {
    let mut played = Played::new("job: a\nimage: a\ntrigger: { every: 1h }");
    let job: JobId = "a".parse().unwrap();
    let due = |expected: Option<Timestamp>, next| RunChange::Due {
        job: job.clone(),
        version: 1,
        trigger: 0,
        expected,
        times: Vec::new(),
        next: Some(Timestamp(next)),
    };
    played.change(due(None, 3_600_000)).unwrap();
    played.change(RunChange::Hook { job: job.clone(), hook: Some(HookSecret::default()) }).unwrap();
    let saved = played.state.clone();
    played.change(due(Some(Timestamp(3_600_000)), 7_200_000)).unwrap();
    played.change(RunChange::Hook { job: job.clone(), hook: None }).unwrap();
    played.start("a", &[]).unwrap();
    let expected = played.state.clone();
    restore(&mut played, &saved, false).unwrap();
    assert_eq!(played.state.runs().workflow_state(&job), expected.runs().workflow_state(&job));
}
