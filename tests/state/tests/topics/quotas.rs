//! The project that acts pays.

use super::*;
use crate::tests::{of_format, upgrade};
use crate::topics::TopicLimit;

fn quota(name: &str, bytes: u64) -> Command {
    let max = [(Measure::Messages, Some(bytes))].into();
    let change = ProjectChange::Set(Box::new(SettingsPatch { max, ..SettingsPatch::default() }));
    Command::ChangeProject { project: project(name), change }
}

fn publishes(by: &str, count: usize, bytes: usize) -> Command {
    let message = Message { body: vec![0; bytes].into(), ..Message::default() };
    batch(by, vec![TopicOp::Publish(Arc::new(message)); count])
}

fn let_billing_publish(shop: &mut Shop) {
    shop.grant_billing();
    let rights = [TopicRight::Publish].into();
    shop.apply(TopicChange::Grant { topic: topic(), to: project("billing"), rights }.into());
}

#[test]
fn a_subscriber_that_reads_nothing_does_not_stop_the_owner() {
    // Format 3 has let the owner pay for it.
    for (start, expected) in
        [(of_format(3), Err(TopicErrorKind::Quota)), (State::newest(), Ok((301, false)))]
    {
        let mut shop = Shop::on(start, plain(), once());
        shop.apply(quota("shop", 120_000));
        shop.apply(publishes("shop", 300, 0));
        shop.grant_billing();
        shop.apply(subscribe("billing", once()));
        assert_eq!(shop.publish(keyed("a")), expected);
        upgrade(&mut shop.0);
        shop.wait(1);
        assert!(shop.publish(keyed("a")).is_ok());
    }
}

#[test]
fn a_subscriber_without_quota_still_gets_every_message() {
    let mut shop = Shop::new(plain(), once());
    shop.grant_billing();
    shop.apply(quota("billing", 1));
    shop.apply(subscribe("billing", SubscriptionSpec { auto_ack: true, ..jetstream() }));
    shop.apply(publishes("shop", 300, 0));
    assert_eq!(shop.0.topics().used_by(&project("billing")), 100 * 96);
    assert_eq!(
        shop.topic().backlog_of(shop.topic().subscription(&worker("billing")).unwrap()),
        300
    );
    shop.reload();
    let delivered = (0..31).flat_map(|_| match shop.op("billing", pull_op()) {
        Ok(TopicOutcome::Pulled(leases)) => leases,
        other => panic!("{other:?}"),
    });
    assert!(delivered.map(|one| (one.receipt.seq, one.pending)).eq((1..=300).zip((0..300).rev())));
}

#[test]
fn a_publisher_uses_its_own_quota_and_its_refusals_are_counted() {
    let mut shop = Shop::new(plain(), once());
    shop.apply(quota("shop", 100_000));
    let_billing_publish(&mut shop);
    shop.apply(quota("billing", 100_000));
    shop.apply(publishes("billing", 20, 10_000));
    shop.reload();
    assert_eq!(shop.topic().refusals.as_ref().map(|all| all.count), Some(11));
    let rights = [TopicRight::Publish].into();
    shop.apply(TopicChange::Revoke { topic: topic(), from: project("billing"), rights }.into());
    let large = Message { body: vec![0; 10_000].into(), ..Message::default() };
    assert!(shop.publish(large).is_ok());
}

#[test]
fn a_new_project_has_neither_the_ids_nor_the_bytes_of_a_deleted_one() {
    let mut shop = Shop::new(plain(), once());
    let message = Arc::new(Message { id: Some("1".into()), ..Message::default() });
    for seq in 1..=2 {
        let_billing_publish(&mut shop);
        assert_eq!(shop.0.topics().used_by(&project("billing")), 0);
        let stored = shop.op("billing", TopicOp::Publish(message.clone()));
        assert_eq!(stored, Ok(TopicOutcome::Published(PublishAck { seq, duplicate: false })));
        let change = ProjectChange::Delete { cascade: true };
        shop.apply(Command::ChangeProject { project: project("billing"), change });
        shop.reload();
    }
}

#[test]
fn a_project_leaves_the_others_their_share_of_the_clusters_limit() {
    let mut shop = Shop::new(plain(), once());
    let_billing_publish(&mut shop);
    shop.apply(TopicChange::SetLimit { bytes: 1 << 20 }.into());
    shop.apply(publishes("shop", 110, 10_000));
    shop.apply(publishes("shop", 100, 0));
    shop.reload();
    assert_eq!(shop.publish(keyed("a")), Err(TopicErrorKind::Quota));
    assert_eq!(shop.0.nearly_full_of_messages(&project("shop")).unwrap().0, TopicLimit::Cluster);
    assert!(shop.op("billing", TopicOp::Publish(keyed("a").into())).is_ok());
    shop.apply(TopicChange::SetLimit { bytes: 2 << 20 }.into());
    assert!(shop.publish(keyed("a")).is_ok());
}
