//! Scenarios of rules on values of attributes, and of delays that grow by a factor.

use super::*;

fn zones(cluster: &Cluster) -> Vec<u32> {
    let mut zones = BTreeMap::new();
    for alloc in cluster.running("web") {
        let node = cluster.state.node(&alloc.node).unwrap();
        *zones.entry(&node.attributes["zone"]).or_default() += 1;
    }
    zones.into_values().collect()
}

#[test]
fn a_limit_for_each_value_holds_and_lets_an_update_through() {
    let mut cluster = Cluster::new(6);
    let mut spec = service("web", 7);
    spec.placement.max_per = [("attr.zone".parse().unwrap(), 2)].into();
    cluster.submit(spec.clone());
    cluster.settle();
    assert_eq!(zones(&cluster), [2, 2, 2]);
    assert!(cluster.waits("web").contains("max_per attr.zone: 2"), "{}", cluster.waits("web"));
    spec.kind = JobKind::Service { replicas: 6 };
    cluster.submit(spec.clone());
    cluster.settle();
    spec.tasks[0].command = vec!["better".into()];
    cluster.submit(spec);
    cluster.settle();
    assert_eq!(zones(&cluster), [2, 2, 2]);
    assert!(cluster.running("web").iter().all(|alloc| alloc.version == 3));
}

#[test]
fn all_replicas_follow_the_first_to_its_zone() {
    let mut cluster = Cluster::new(6);
    let mut spec = service("web", 4);
    spec.placement.same = vec!["attr.zone".parse().unwrap()];
    cluster.submit(spec);
    cluster.settle();
    assert_eq!(zones(&cluster), [4]);
}

#[test]
fn a_delay_grows_by_its_factor() {
    let mut cluster = Cluster::new(1);
    let mut spec = service("web", 1);
    (spec.reschedule.delay_min, spec.reschedule.factor) = (Millis(10_000), Some(1500));
    cluster.submit(spec);
    cluster.settle();
    let alloc = (**cluster.running("web")[0]).clone();
    let failed = Allocation { status: AllocStatus::Failed, failures: 2, ..alloc };
    let RescheduleTime::At(at) = reschedule_time(cluster.state.job(&failed.job).unwrap(), &failed)
    else {
        panic!()
    };
    assert!((22_500..=24_750).contains(&at.since(failed.changed_at).0));
}
