//! Scenarios in which a replica has to stop before its replacement starts, whose images its node
//! lacks.

use super::deployments::{web, web_and_its_next};
use super::maintenance::name;
use super::*;

/// `web` with so many replicas, and its next version; each stops first.
fn stop_first(replicas: u32) -> (JobSpec, JobSpec) {
    let order = Some(UpdateOrder::StopFirst);
    web_and_its_next(replicas, UpdatePolicy { order, ..UpdatePolicy::default() })
}

/// The nodes on which replicas run, with their versions.
fn places(cluster: &Cluster) -> Vec<(String, u64)> {
    let running = cluster.running("web");
    running.iter().map(|alloc| (alloc.node.to_string(), alloc.version)).collect()
}

#[test]
fn an_image_that_can_not_be_had_stops_nothing() {
    let (old, new) = stop_first(2);
    let mut cluster = Cluster::new(2);
    cluster.submit(old);
    cluster.settle();
    let before: Vec<_> = cluster.running("web").iter().map(|alloc| alloc.id).collect();
    cluster.cut_off = [name("n0"), name("n1")].into();
    cluster.submit(new);
    cluster.live_through(Millis::from_secs(120));
    let after: Vec<_> = cluster.running("web").iter().map(|alloc| alloc.id).collect();
    assert_eq!(after, before);
    let failed = cluster.state.deployments().find(|deployment| deployment.version == 2).unwrap();
    assert_eq!(failed.status, DeploymentStatus::Failed);
    assert!(
        failed.reason.sentence().contains("can't be pulled: no route"),
        "{}",
        failed.reason.sentence()
    );
    // Nothing is kept of what is no longer needed.
    assert_eq!(cluster.successors.images, BTreeMap::new());
}

#[test]
fn another_node_is_chosen_if_one_can_not_fetch() {
    let (old, _) = stop_first(1);
    let mut cluster = Cluster::new(3);
    cluster.submit(old);
    cluster.settle();
    let from = cluster.running("web")[0].node.clone();
    let others: Vec<_> = ["n0", "n1", "n2"].map(name).into_iter().filter(|n| *n != from).collect();
    for cut_off in &others {
        let from = cluster.running("web")[0].node.clone();
        cluster.cut_off = [cut_off.clone()].into();
        cluster.apply(Command::DrainNode { node: from.clone(), deadline: None });
        cluster.live_through(Millis::from_secs(120));
        let now = cluster.running("web")[0].node.clone();
        assert!(now != from && now != *cut_off, "{now}");
        cluster.apply(Command::SetEligibility { node: from, eligible: true });
    }
}

#[test]
fn the_successor_starts_where_its_images_are() {
    let (old, new) = stop_first(4);
    let mut cluster = Cluster::new(8);
    cluster.submit(old);
    cluster.settle();
    cluster.submit(new);
    let mut fetched = BTreeSet::new();
    for _ in 0..200 {
        cluster.step(|_| AllocStatus::Running);
        let done = cluster.successors.images.iter().filter(|(_, fetch)| fetch.done);
        fetched.extend(done.map(|(on, _)| on.node.to_string()));
        cluster.now = cluster.now + Millis(100);
    }
    let places = places(&cluster);
    assert_eq!(places.len(), 4);
    assert!(places.iter().all(|(node, version)| *version == 2 && fetched.contains(node)));
}

#[test]
fn a_version_that_fits_nowhere_stops_nothing() {
    let (old, mut new) = stop_first(2);
    new.tasks[0].resources.cpu_milli = Some(1_000_000);
    let mut cluster = Cluster::new(2);
    cluster.submit(old);
    cluster.settle();
    let before = places(&cluster);
    cluster.submit(new);
    cluster.settle();
    assert_eq!(places(&cluster), before);
    assert!(cluster.waits("web").contains("a node that can take another replica"));
}

#[test]
fn a_system_job_goes_on_beside_one_node_that_can_not_fetch() {
    let mut old = job("web", JobKind::System);
    old.update.max_parallel = 2;
    let mut new = old.clone();
    new.tasks[0].command = vec!["better".into()];
    let mut cluster = Cluster::new(12);
    cluster.submit(old);
    cluster.settle();
    cluster.cut_off = [name("n0")].into();
    cluster.submit(new);
    cluster.live_through(Millis::from_secs(120));
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Successful);
    let old = || places(&cluster).into_iter().filter(|(_, version)| *version == 1);
    assert_eq!(old().map(|(node, _)| node).collect::<Vec<_>>(), ["n0"]);
    cluster.cut_off.clear();
    cluster.live_through(Millis::from_secs(120));
    let job = cluster.state.job(&web()).unwrap();
    assert!(cluster.running("web").iter().all(|alloc| job.runs_current(alloc.version)));
}
