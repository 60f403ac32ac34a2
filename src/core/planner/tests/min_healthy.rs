//! Scenarios of replicas without checks, which are ready for a moment before each crash.

use super::deployments::web_and_its_next;
use super::*;

const SECOND: Millis = Millis::from_secs(1);

/// `web` with so many replicas runs, and its next version is submitted.
fn updating(replicas: u32, update: UpdatePolicy) -> Cluster {
    let (old, new) = web_and_its_next(replicas, UpdatePolicy { min_healthy: SECOND, ..update });
    let mut cluster = Cluster::new(2);
    cluster.submit(old);
    cluster.live_through(Millis::from_secs(5));
    cluster.submit(new);
    cluster
}

/// Lets a replica of the second version crash twice a second, for ten seconds. With `is_seen_down`,
/// a report shows it between two starts.
fn crash_loop(cluster: &mut Cluster, index: u32, is_seen_down: bool) {
    for restarts in 1..=20 {
        cluster.step(|_| AllocStatus::Running);
        cluster.step(|_| AllocStatus::Running);
        cluster.now = cluster.now + Millis(500);
        let running = cluster.running("web").into_iter();
        let own = running.filter(|one| one.version > 1 && one.index == index && one.ready);
        for alloc in own.cloned().collect::<Vec<_>>() {
            if is_seen_down {
                cluster.report(&alloc, |report| report.ready = false);
            }
            cluster.report(&alloc, |report| {
                report.tasks.values_mut().for_each(|task| task.restarts = restarts);
            });
        }
    }
}

#[test]
fn a_replica_that_stays_up_makes_no_success_of_one_that_crashes() {
    let mut cluster = updating(2, UpdatePolicy::default());
    crash_loop(&mut cluster, 1, true);
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Running);
    assert_eq!(cluster.waits("web"), "web.1 to stay ready for 1s");
    cluster.live_through(SECOND);
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Successful);
}

#[test]
fn a_replica_that_has_crashed_holds_up_the_rolling_update() {
    let mut cluster = updating(8, UpdatePolicy::default());
    crash_loop(&mut cluster, 1, true);
    let old = cluster.running("web").into_iter().filter(|alloc| alloc.version == 1);
    assert!(old.count() >= 5);
}

#[test]
fn a_canary_that_crashes_is_not_promoted_for_one_that_stays_up() {
    let strategy = UpdateStrategy::Canary { count: 2, promote: Promotion::After(Millis(0)) };
    let mut cluster = updating(3, UpdatePolicy { strategy, ..UpdatePolicy::default() });
    cluster.step(|alloc| match (alloc.version, alloc.index) {
        (2, 1) => AllocStatus::Starting,
        _ => AllocStatus::Running,
    });
    crash_loop(&mut cluster, 1, true);
    assert_eq!(cluster.deployment("web").promoted_at, None);
}

#[test]
fn an_added_replica_that_crashes_is_no_success() {
    let mut cluster = updating(1, UpdatePolicy::default());
    cluster.live_through(Millis::from_secs(5));
    cluster.apply(Command::ScaleJob { job: "web".parse().unwrap(), replicas: 2 });
    crash_loop(&mut cluster, 1, true);
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Running);
}

#[test]
fn a_restart_between_two_ready_reports_begins_min_healthy_again() {
    let mut cluster = updating(1, UpdatePolicy::default());
    crash_loop(&mut cluster, 0, false);
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Running);
}

#[test]
fn a_replica_whose_agent_is_silent_neither_replaces_another_nor_ends_a_deployment() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut cluster =
            updating(1, UpdatePolicy { order: Some(order), ..UpdatePolicy::default() });
        cluster.settle();
        let running = cluster.running("web");
        let count = running.len();
        let new = running.iter().find(|alloc| alloc.version == 2).unwrap().node.clone();
        cluster.suspect.insert(new);
        cluster.live_through(Millis::from_secs(5));
        assert_eq!(cluster.running("web").len(), count);
        assert_eq!(cluster.deployment("web").status, DeploymentStatus::Running);
        cluster.suspect.clear();
        cluster.live_through(SECOND);
        assert_eq!(cluster.deployment("web").status, DeploymentStatus::Successful);
    }
}

#[test]
fn an_old_replica_stays_until_the_proxies_reach_its_successor() {
    let mut cluster = updating(1, UpdatePolicy::default());
    cluster.settle();
    let running = cluster.running("web");
    let new = running.iter().find(|alloc| alloc.version == 2).unwrap().id;
    cluster.unreached.insert(new);
    cluster.live_through(Millis::from_secs(5));
    assert_eq!(cluster.running("web").len(), 2);
    cluster.unreached.clear();
    cluster.live_through(SECOND);
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Successful);
}
