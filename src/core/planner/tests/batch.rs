//! Scenarios of batch jobs, and of preemption.

use super::*;
use crate::state::JobOutcome;

fn runs(completions: u32) -> JobSpec {
    let parallelism = completions;
    job("bills", JobKind::Batch { timeout: None, completions, parallelism, retries: 1 })
}

fn outcome(cluster: &Cluster) -> Option<JobOutcome> {
    cluster.state.job(&"bills".parse().unwrap()).unwrap().outcome
}

#[test]
fn a_run_that_came_back_and_is_complete_is_not_repeated() {
    let mut cluster = Cluster::new(2);
    cluster.submit(runs(2));
    cluster.settle();
    let first = Allocation::clone(cluster.running("bills").iter().find(|a| a.index == 0).unwrap());
    let other = cluster.state.nodes().find(|node| node.name != first.node).unwrap().name.clone();
    for node in [&first.node, &other] {
        cluster.silent.insert(node.clone());
        cluster.now = cluster.now + Millis::from_secs(20);
        cluster.settle();
    }
    let tries = |cluster: &Cluster| {
        let all = cluster.state.allocs_of(&first.job);
        all.filter(|alloc| alloc.index == 0).count()
    };
    assert_eq!(tries(&cluster), 2, "it was begun again elsewhere, and lost there too");
    cluster.silent.remove(&first.node);
    let spec = cluster.state.node(&first.node).unwrap().spec.clone();
    cluster.apply(Command::RegisterNode { spec });
    for _ in 0..10 {
        cluster.step(|alloc| {
            if alloc.id == first.id { AllocStatus::Complete } else { AllocStatus::Running }
        });
        cluster.now = cluster.now + Millis::from_secs(10);
    }
    assert_eq!(cluster.state.alloc(first.id).unwrap().status, AllocStatus::Complete);
    assert_eq!(tries(&cluster), 2);
}

#[test]
fn a_job_that_wants_fewer_runs_than_it_has_is_complete() {
    let mut cluster = Cluster::new(2);
    cluster.submit(runs(5));
    for _ in 0..3 {
        cluster.step(
            |alloc| if alloc.index < 3 { AllocStatus::Complete } else { AllocStatus::Running },
        );
    }
    assert_eq!((outcome(&cluster), cluster.running("bills").len()), (None, 2));
    cluster.submit(runs(3));
    cluster.settle();
    assert_eq!(
        (outcome(&cluster), cluster.running("bills").len()),
        (Some(JobOutcome::Complete), 0)
    );
}

/// A node has capacity for eight.
#[test]
fn who_capacity_is_made_for_is_informed_though_another_of_the_job_finds_none() {
    let mut cluster = Cluster::new(1);
    let mut weak = service("web", 8);
    weak.priority = 20;
    cluster.submit(weak);
    cluster.settle();
    let mut strong = service("ledger", 2);
    strong.priority = 90;
    strong.tasks[0].resources.cpu_milli = Some(2500);
    cluster.submit(strong);
    let plan = cluster.plan();
    assert!(plan.commands.iter().any(|command| matches!(command, Command::PreemptAllocs { .. })));
    let unplaced = &plan.unplaced[&"ledger".parse().unwrap()];
    assert_eq!((unplaced.count, unplaced.is_capacity_pending()), (2, true), "{unplaced:?}");
}
