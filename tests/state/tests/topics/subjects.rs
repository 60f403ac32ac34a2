//! What depends on the earlier messages of a subject.

use super::*;

fn about(subject: &str) -> Message {
    Message { subject: format!("orders.{subject}"), ..Message::default() }
}

fn after(subject: &str, seq: u64) -> Message {
    Message { if_last_of_subject: Some(seq), ..about(subject) }
}

fn publish_all(shop: &mut Shop, subjects: &[&str]) {
    assert!(subjects.iter().all(|subject| shop.publish(about(subject)).is_ok()));
}

fn unsubscribe() -> Command {
    TopicChange::Unsubscribe { topic: topic(), subscription: worker("shop") }.into()
}

/// 10,000 messages of one subject, more than one entry can index, and then one of `rare`.
fn large() -> Shop {
    let mut shop = Shop::new(plain(), jetstream());
    shop.apply(unsubscribe());
    for _ in 0..10 {
        shop.apply(batch("shop", vec![TopicOp::Publish(Arc::new(about("x"))); 1000]));
    }
    assert_eq!(shop.publish(about("rare")), Ok((10_001, false)));
    shop
}

#[test]
fn a_full_subject_refuses_new_tasks_and_keeps_the_confirmed_one() {
    let spec = TopicSpec { retention: TopicRetention::WorkQueue, ..one_per_subject() };
    assert!(TopicSpec { on_full: OnFull::DropOldest, ..spec.clone() }.check().is_err());
    let mut shop = Shop::new(spec, jetstream());
    publish_all(&mut shop, &["x", "y"]);
    shop.reload();
    assert_eq!(shop.publish(about("x")), Err(TopicErrorKind::FullSubject));
    let reason = shop.topic().refusals.as_ref().unwrap().reason.clone();
    assert!(reason.contains("x is full in topic shop/orders"), "{reason}");
    let [first, _] = shop.pull([1, 2]);
    shop.settle(first, Settlement::Ack);
    assert_eq!(shop.publish(about("x")), Ok((3, false)));
    assert_eq!(shop.topic().dropped, 0);
}

#[test]
fn a_publish_can_expect_the_last_stored_message_of_its_subject() {
    let mut shop = Shop::new(plain(), jetstream());
    publish_all(&mut shop, &["x", "y", "x"]);
    assert_eq!(shop.publish(after("x", 1)), Err(TopicErrorKind::WrongSequence(3)));
    assert_eq!(shop.publish(after("z", 3)), Err(TopicErrorKind::WrongSequence(0)));
    assert_eq!(shop.publish(after("y", 2)), Ok((4, false)));
    shop.reload();
    shop.apply(
        TopicChange::Purge { topic: topic(), from: 3, before: Some(4), filter: None }.into(),
    );
    assert_eq!(shop.publish(after("x", 1)), Ok((5, false)));
    assert_eq!(shop.publish(after("z", 0)), Ok((6, false)));
}

#[test]
fn a_condition_and_what_follows_it_wait_for_the_index_of_subjects() {
    let mut shop = large();
    let mut restored = Shop(shop.0.clone());
    let messages = [about("y"), after("rare", 0), after("rare", 10_001), about("y")];
    let ops = messages.map(|one| TopicOp::Publish(Arc::new(one)));
    let mut results = Vec::new();
    let mut entries = 0;
    // As the queue of a server does, and without the backlog's help.
    while results.len() < ops.len() {
        entries += 1;
        assert!(entries < 10, "the index makes no progress");
        let rest = batch("shop", ops[results.len()..].to_vec());
        restored.reload();
        let [reply, other] = [&mut shop, &mut restored]
            .map(|one| run(&mut one.0, [rest.clone()]).remove(0).reply.unwrap());
        assert_eq!((&reply, shop.0.checksum()), (&other, restored.0.checksum()));
        let Reply::Topics(applied) = reply else { panic!() };
        results.extend(applied.into_iter().map(|one| one.map_err(|error| error.kind)));
    }
    assert!(entries > 1);
    let stored = |seq| Ok(TopicOutcome::Published(PublishAck { seq, duplicate: false }));
    let refused = Err(TopicErrorKind::WrongSequence(10_001));
    assert_eq!(results, [stored(10_002), refused, stored(10_003), stored(10_004)]);
}

#[test]
fn a_new_filter_finds_the_last_messages_that_the_first_one_has_passed_over() {
    let filtered =
        |filter: &str| SubscriptionSpec { filters: vec![filter.to_owned()], ..last_per_subject() };
    let mut shop = Shop::new(plain(), jetstream());
    shop.apply(unsubscribe());
    publish_all(&mut shop, &["x", "x", "y", "y"]);
    shop.apply(subscribe("shop", filtered("orders.y")));
    shop.apply(subscribe("shop", filtered("orders.*")));
    shop.pull([2, 4]);
}

#[test]
fn a_subscription_starts_with_what_was_the_last_of_each_subject() {
    let mut shop = Shop::new(plain(), jetstream());
    shop.apply(unsubscribe());
    publish_all(&mut shop, &["x", "x", "y", "x", "z", "z", "y"]);
    shop.apply(subscribe("shop", last_per_subject()));
    assert_eq!(shop.topic().backlog_of(shop.worker()), 3);
    publish_all(&mut shop, &["x", "x"]);
    shop.reload();
    let [first, ..] = shop.pull([4, 6, 7, 8, 9]);
    shop.settle(first, Settlement::Ack);
    assert_eq!(shop.worker().ack_floor().0, 1);

    let mut shop = large();
    shop.apply(subscribe("shop", last_per_subject()));
    shop.pull([10_000, 10_001]);
}
