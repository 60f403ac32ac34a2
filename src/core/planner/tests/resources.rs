//! Scenarios of who gets the resources of the nodes, and of what fits nowhere.

use super::*;

#[test]
fn what_fits_nowhere_is_explained() {
    let mut cluster = Cluster::new(4);
    let mut spec = service("big", 1);
    spec.tasks[0].resources.memory = Some(1 << 40);
    spec.placement.require = vec!["attr.zone != c".parse().unwrap()];
    let explanation = scheduler::explain(&cluster.state, &spec);
    assert!(explanation.never);
    let words = explanation.refusals.to_string();
    assert_eq!(words, "3 nodes: too small (memory), 1 node: constraint attr.zone != c");
    cluster.submit(spec);
    let plan = cluster.plan();
    assert_eq!(plan.unplaced.values().map(|unplaced| unplaced.count).sum::<u32>(), 1);
}

#[test]
fn fixed_ports_and_gpus_are_given_once() {
    let mut cluster = Cluster::new(2);
    let mut node = Node::example("n0");
    node.resources.gpu = 2;
    cluster.apply(Command::RegisterNode { spec: node.spec });
    let mut fixed = service("fixed", 3);
    fixed.tasks[0].ports[0].host = Some(8080);
    cluster.submit(fixed);
    let mut gpu = service("gpu", 3);
    gpu.tasks[0].resources.gpu = 1;
    cluster.submit(gpu);
    cluster.settle();
    assert_eq!(cluster.running("fixed").len(), 2);
    let gpus: BTreeSet<u32> =
        cluster.running("gpu").iter().flat_map(|a| a.grant.gpus.to_vec()).collect();
    assert_eq!(gpus, BTreeSet::from([0, 1]));
}

#[test]
fn spread_is_even() {
    let mut cluster = Cluster::new(6);
    let mut spec = service("web", 6);
    spec.placement.spread = vec!["attr.zone".parse().unwrap()];
    cluster.submit(spec);
    cluster.settle();
    let mut zones: BTreeMap<String, u32> = BTreeMap::new();
    for alloc in cluster.running("web") {
        let node = cluster.state.node(&alloc.node).unwrap();
        *zones.entry(node.attributes["zone"].clone()).or_default() += 1;
    }
    assert_eq!(zones.into_values().collect::<Vec<_>>(), [2, 2, 2]);
}

#[test]
fn a_higher_priority_is_placed_first() {
    let mut cluster = Cluster::new(1);
    let mut low = service("aaa", 8);
    low.priority = 10;
    let mut high = service("zzz", 8);
    high.priority = 90;
    cluster.submit(low);
    cluster.submit(high);
    cluster.settle();
    assert_eq!(cluster.running("zzz").len(), 8);
    assert_eq!(cluster.running("aaa").len(), 0);
}
