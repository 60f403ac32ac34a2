//! Updates with `max_unavailable` and `max_surge`.

use super::*;

/// Updates a service whose replicas have this much memory. Returns the fewest that were ready, and the
/// most that were meant to run.
fn update(
    nodes: u32,
    replicas: u32,
    memory: u64,
    limits: (CountOrPercent, CountOrPercent),
) -> (usize, usize) {
    let mut cluster = Cluster::new(nodes);
    let mut spec = service("web", replicas);
    spec.tasks[0].resources.memory = Some(memory);
    spec.update.limits = Some(UpdateLimits { max_unavailable: limits.0, max_surge: limits.1 });
    cluster.submit(spec.clone());
    cluster.settle();
    cluster.slow = 2;
    spec.tasks[0].command.push("better".into());
    cluster.submit(spec);
    let mut fewest = usize::MAX;
    let mut peak = 0;
    while cluster.step(|_| AllocStatus::Running) {
        fewest = fewest.min(cluster.available(&"web".parse().unwrap(), &BTreeSet::new()) as usize);
        peak = peak.max(cluster.running("web").len());
    }
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Successful);
    let versions: Vec<u64> = cluster.running("web").iter().map(|alloc| alloc.version).collect();
    assert_eq!(versions, vec![2; replicas as usize]);
    (fewest, peak)
}

#[test]
fn both_numbers_are_used_and_neither_is_exceeded() {
    use CountOrPercent::{Count, Percent};
    for (limits, expected) in [
        ((Count(1), Count(2)), (9, 12)),
        ((Count(3), Count(0)), (7, 10)),
        ((Count(0), Count(3)), (10, 13)),
        ((Percent(25), Percent(25)), (8, 13)),
        // Rounded down to none, and yet it has to go on.
        ((Percent(5), Percent(0)), (9, 10)),
    ] {
        assert_eq!(update(5, 10, 64 << 20, limits), expected, "{limits:?}");
    }
}

#[test]
fn on_a_full_cluster_old_replicas_make_way() {
    let large_memory = Node::example("n0").resources.memory / 4 * 3;
    for replicas in 2..6 {
        let limits = (CountOrPercent::Count(1), CountOrPercent::Percent(100));
        let (fewest, _) = update(replicas, replicas, large_memory, limits);
        assert_eq!(fewest, replicas as usize - 1);
    }
}
