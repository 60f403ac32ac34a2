//! Scenarios of canary and blue-green deployments that are interrupted by other changes.

use super::deployments::{versions, web, web_and_its_next};
use super::*;

/// `web` on so many nodes, with a second set of three that waits for its promotion.
fn with_second_set(nodes: u32, keep_old: u64) -> Cluster {
    let keep_old = Millis::from_secs(keep_old);
    let strategy = UpdateStrategy::BlueGreen { promote: Promotion::Manual, keep_old };
    with_next(nodes, strategy, |_| {})
}

/// The same by any strategy; `change` is made to the next version.
fn with_next(nodes: u32, strategy: UpdateStrategy, change: impl Fn(&mut JobSpec)) -> Cluster {
    let update = UpdatePolicy { strategy, ..UpdatePolicy::default() };
    let (old, mut new) = web_and_its_next(3, update);
    change(&mut new);
    let mut cluster = Cluster::new(nodes);
    for spec in [old, new] {
        cluster.submit(spec);
        cluster.settle();
    }
    cluster
}

/// The node of one replica does not come back.
fn lose(cluster: &mut Cluster, is_there: impl Fn(&Allocation) -> bool) {
    let node = cluster.running("web").iter().rfind(|alloc| is_there(alloc)).unwrap().node.clone();
    cluster.silent.insert(node);
    cluster.now = cluster.now + Millis::from_secs(11);
    cluster.settle();
}

#[test]
fn a_set_that_has_stood_for_long_has_its_time_when_one_is_missing() {
    for promoted in [false, true] {
        let mut cluster = with_second_set(4, 3600);
        let begun = cluster.deployment("web").id;
        if promoted {
            cluster.apply(Command::PromoteDeployment { deployment: begun });
        }
        cluster.live_through(Millis::from_secs(600));
        cluster.apply(Command::ScaleJob { job: web(), replicas: 4 });
        cluster.settle();
        cluster.live_through(Millis::from_secs(600));
        lose(&mut cluster, |alloc| alloc.version > 1);
        let now = cluster.deployment("web");
        assert_eq!((now.id, now.active()), (begun, true), "{now:?}");
    }
}

#[test]
fn a_promoted_set_serves_on_until_the_one_before_is_back() {
    let mut cluster = with_second_set(3, 60);
    let deployment = cluster.deployment("web").id;
    cluster.apply(Command::PromoteDeployment { deployment });
    // One place never gets well, so that the deployment is not over when the old set has gone.
    let sick = cluster.running("web").iter().rfind(|a| a.version == 2).unwrap().id;
    for _ in 0..40 {
        cluster.step(
            |alloc| if alloc.id == sick { AllocStatus::Starting } else { AllocStatus::Running },
        );
        cluster.now = cluster.now + Millis::from_secs(3);
    }
    assert_eq!(versions(&cluster).iter().filter(|version| **version == 2).count(), 2);
    let reason = "aborted".into();
    cluster.apply(Command::FailDeployment { deployment, reason, revert: true });
    assert!(versions(&cluster).len() >= 2, "{:?}", versions(&cluster));
    cluster.live_through(Millis::from_secs(60));
    let job = cluster.state.job(&web()).unwrap();
    assert!(cluster.running("web").iter().all(|alloc| job.runs_current(alloc.version)));
}

#[test]
fn a_version_that_fits_nowhere_holds_up_no_replacement_of_the_one_before() {
    let canary = UpdateStrategy::Canary { count: 1, promote: Promotion::Manual };
    let mut cluster = with_next(3, canary, |spec| spec.tasks[0].resources.memory = Some(1 << 50));
    lose(&mut cluster, |alloc| alloc.index == 2);
    let old_ones = cluster.running("web").into_iter().filter(|a| a.version == 1 && a.available());
    assert_eq!(old_ones.count(), 3);
}

#[test]
fn a_second_set_of_nothing_is_over_at_once() {
    let keep_old = Millis::from_secs(60);
    let blue_green = UpdateStrategy::BlueGreen { promote: Promotion::Manual, keep_old };
    let mut cluster = with_next(2, blue_green, |spec| spec.kind = JobKind::Service { replicas: 0 });
    cluster.live_through(Millis::from_secs(120));
    assert_eq!(cluster.deployment("web").status, DeploymentStatus::Successful);
    assert!(cluster.running("web").is_empty());
}

#[test]
fn scaling_down_promotes_no_set_that_is_not_there() {
    let promote = Promotion::After(Millis(0));
    let keep_old = Millis::from_secs(60);
    let strategy = UpdateStrategy::BlueGreen { promote, keep_old };
    let update = UpdatePolicy { strategy, ..UpdatePolicy::default() };
    let (old, new) = web_and_its_next(6, update);
    let mut cluster = Cluster::new(4);
    cluster.submit(old);
    cluster.settle();
    cluster.submit(new);
    // Of the second set only those are ready that are to go.
    let fate = |alloc: &Allocation| {
        if alloc.version > 1 && alloc.index < 3 {
            AllocStatus::Starting
        } else {
            AllocStatus::Running
        }
    };
    for turn in 0..20 {
        if turn == 10 {
            cluster.apply(Command::ScaleJob { job: web(), replicas: 3 });
        }
        cluster.step(fate);
        cluster.now = cluster.now + Millis::from_secs(1);
        assert!(versions(&cluster).len() >= 3, "turn {turn}: {:?}", versions(&cluster));
    }
}

#[test]
fn scaling_is_no_reason_to_go_on_with_what_was_given_up() {
    let mut cluster = with_next(3, UpdateStrategy::Rolling, |_| {});
    let (_, mut worse) = web_and_its_next(3, UpdatePolicy::default());
    worse.tasks[0].command = vec!["serve".into(), "worse".into()];
    cluster.submit(worse);
    // One replica is new when somebody stops it there.
    while cluster.running("web").iter().all(|alloc| alloc.version != 3 || !alloc.available()) {
        cluster.step(|_| AllocStatus::Running);
    }
    let deployment = cluster.deployment("web").id;
    let reason = "enough".into();
    cluster.apply(Command::FailDeployment { deployment, reason, revert: false });
    cluster.settle();
    let old = |cluster: &Cluster| cluster.running("web").iter().filter(|a| a.version == 2).count();
    let before = old(&cluster);
    assert!(before > 0);
    cluster.apply(Command::ScaleJob { job: web(), replicas: 4 });
    cluster.live_through(Millis::from_secs(60));
    // The new place has what serves in the others.
    assert_eq!((old(&cluster), cluster.deployment("web").id), (before + 1, deployment));
}

#[test]
fn while_a_switch_is_paused_the_set_that_serves_is_kept_whole() {
    let mut cluster = with_second_set(5, 3600);
    let deployment = cluster.deployment("web").id;
    cluster.apply(Command::PromoteDeployment { deployment });
    cluster.settle();
    cluster.apply(Command::PauseDeployment { deployment, paused: true });
    lose(&mut cluster, |alloc| alloc.version == 2);
    assert_eq!(versions(&cluster), [2, 2, 2]);
}

#[test]
fn a_set_that_was_never_promoted_serves_nobody_on_its_way_out() {
    let mut cluster = with_second_set(3, 60);
    assert_eq!(versions(&cluster), [1, 1, 1]);
    cluster.apply(Command::RollbackJob { job: web(), to: Some(1) });
    assert_eq!(versions(&cluster), [1, 1, 1]);
}

/// Each of the two nodes has capacity for eight.
#[test]
fn a_set_that_was_never_promoted_keeps_no_capacity_from_the_one_before() {
    let strategy =
        UpdateStrategy::BlueGreen { promote: Promotion::Manual, keep_old: Millis::from_secs(60) };
    let update = UpdatePolicy { strategy, ..UpdatePolicy::default() };
    let (old, new) = web_and_its_next(8, update);
    let mut cluster = Cluster::new(2);
    for spec in [old, new] {
        cluster.submit(spec);
        cluster.settle();
    }
    lose(&mut cluster, |alloc| alloc.version == 1);
    cluster.apply(Command::RollbackJob { job: web(), to: Some(1) });
    cluster.live_through(Millis::from_secs(60));
    assert_eq!(versions(&cluster).len(), 8);
}
