//! When messages and subscriptions are removed.

use super::*;
use crate::tests::{of_format, upgrade};

fn retaining(retention: TopicRetention) -> TopicSpec {
    TopicSpec { retention, ..plain() }
}

#[test]
fn however_a_subscription_ends_what_the_others_have_acknowledged_is_removed() {
    let rights = [TopicRight::Subscribe].into();
    let change = ProjectChange::Delete { cascade: true };
    let ends = [
        (TopicChange::Unsubscribe { topic: topic(), subscription: worker("billing") }.into(), None),
        (TopicChange::Revoke { topic: topic(), from: project("billing"), rights }.into(), None),
        (Command::ChangeProject { project: project("billing"), change }, None),
        (maintain(), Some(Millis(8000))),
    ];
    for retention in [TopicRetention::WorkQueue, TopicRetention::Interest] {
        for (end, idle_timeout) in ends.clone() {
            let mut shop = Shop::new(retaining(retention), once());
            shop.grant_billing();
            shop.apply(subscribe("billing", SubscriptionSpec { idle_timeout, ..once() }));
            shop.publish_keys(&["a", "b"]);
            let [first] = shop.pull([1]);
            shop.settle(first, Settlement::Ack);
            shop.reload();
            assert_eq!(shop.topic().count(), 2);
            shop.apply(end.clone());
            shop.wait(8);
            assert_eq!(shop.topic().count(), 1, "{end:?}");
        }
    }
}

#[test]
fn a_full_queue_names_the_subscription_that_fills_it_to_those_who_may_see_it() {
    let refusal = |shop: &mut Shop, by: &str| {
        assert_eq!(
            shop.op(by, TopicOp::Publish(Arc::default())),
            Err(TopicErrorKind::FullMessages)
        );
        shop.topic().refusals.as_ref().unwrap().reason.clone()
    };
    for retention in [TopicRetention::WorkQueue, TopicRetention::Interest] {
        let spec = TopicSpec { max_messages: Some(1), ..retaining(retention) };
        let mut shop = Shop::new(spec, once());
        shop.grant_billing();
        shop.apply(subscribe("billing", once()));
        testing::ensure_project(&mut shop.0, &project("till"), Timestamp(1));
        let rights = [TopicRight::Publish].into();
        shop.apply(TopicChange::Grant { topic: topic(), to: project("till"), rights }.into());
        shop.publish_keys(&["a"]);
        let plain = refusal(&mut shop, "shop");
        assert!(plain.contains("; raise max_msgs with a"), "{plain}");
        let [first] = shop.pull([1]);
        shop.settle(first, Settlement::Ack);
        let own = refusal(&mut shop, "shop");
        assert!(own.ends_with("orch topic rm shop/orders --as billing/worker"), "{own}");
        assert!(!refusal(&mut shop, "till").contains("billing"));
    }
}

#[test]
fn the_refusal_of_a_large_message_names_its_limit() {
    let spec = TopicSpec { max_message_bytes: Some(1), ..plain() };
    let mut shop = Shop::new(spec, once());
    let message = Message { body: "long".into(), ..Message::default() };
    assert_eq!(shop.publish(message), Err(TopicErrorKind::TooLarge));
    let reason = &shop.topic().refusals.as_ref().unwrap().reason;
    assert!(reason.contains("raise max_msg_size with"), "{reason}");
}

#[test]
fn removing_dead_letters_frees_a_work_queue() {
    let spec = TopicSpec { max_messages: Some(2), ..retaining(TopicRetention::WorkQueue) };
    let mut shop = Shop::new(spec, once());
    shop.publish_keys(&["a", "b"]);
    let [first] = shop.pull([1]);
    shop.settle(first, nack());
    assert_eq!(shop.publish(keyed("c")), Err(TopicErrorKind::FullMessages));
    assert_eq!(shop.apply(discard()), Reply::Written { count: 1 });
    assert_eq!(shop.publish(keyed("c")), Ok((3, false)));
    shop.pull([2]);
}

#[test]
fn a_stored_consumer_keeps_a_strict_order_after_the_upgrade() {
    let mut shop =
        Shop::on(of_format(3), plain(), SubscriptionSpec { max_deliver: None, ..once() });
    shop.publish_keys(&["a", "b"]);
    let [first] = shop.pull([1]);
    upgrade(&mut shop.0);
    shop.settle(first, Settlement::Nack { delay: Millis(5000), reason: String::new() });
    assert_eq!(shop.worker().available(), 0);
    shop.wait(5);
    shop.pull([1]);
}

#[test]
fn an_ephemeral_consumer_outlasts_a_time_without_a_leader() {
    let idle_timeout = Some(Millis(5000));
    let mut shop = Shop::new(plain(), SubscriptionSpec { idle_timeout, ..once() });
    run(&mut shop.0, vec![Command::Continue; 20]);
    shop.wait(3);
    assert!(shop.op("shop", pull_op()).is_ok());
    shop.wait(6);
    assert_eq!(shop.topic().subscriptions().count(), 0);
}

#[test]
fn work_is_bounded_for_a_new_filter_a_limit_of_subjects_and_lost_interest() {
    let interest = || retaining(TopicRetention::Interest);
    let mut full = Shop::new(interest(), jetstream());
    run(&mut full.0, vec![batch("shop", vec![TopicOp::Publish(Arc::default()); 1000]); 10]);
    full.publish(Message { subject: "orders.rare".to_owned(), ..keyed("b") }).unwrap();
    for (change, left) in [
        (
            subscribe(
                "shop",
                SubscriptionSpec { filters: vec!["*.rare".to_owned()], ..jetstream() },
            ),
            1,
        ),
        (put(TopicSpec { max_per_subject: Some(3), ..interest() }), 4),
        (TopicChange::Unsubscribe { topic: topic(), subscription: worker("shop") }.into(), 0),
    ] {
        let mut shop = Shop(full.0.clone());
        shop.apply(change);
        assert_eq!((shop.topic().count(), shop.topic().dropped), (left, 10_001 - left));
    }
}
