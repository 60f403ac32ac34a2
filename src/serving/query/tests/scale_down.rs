//! Scaling down beside a replica that is not ready.

use super::*;

#[test]
fn a_replica_that_serves_beyond_the_number_is_named_and_not_up_to_date() {
    let mut cluster = Cluster::new(1);
    let web = cluster.submit(WEB);
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    cluster.now = cluster.now + Millis::from_secs(60);
    cluster.plan();
    let alloc = cluster.state.live_in(&web, 0).next().unwrap().clone();
    let report = AllocReport {
        id: alloc.id,
        generation: alloc.grant.generation,
        status: AllocStatus::Running,
        health: Health::Healthy,
        ready: false,
        tasks: alloc.tasks.iter().map(|(name, task)| (name.clone(), task.clone())).collect(),
        message: String::new(),
        kind: None,
    };
    let node = alloc.node.clone();
    let agent_id = cluster.state.node(&node).unwrap().agent_id;
    cluster.apply(Command::ReportAllocs { node, agent_id, reports: vec![report] });
    cluster.apply(Command::ScaleJob { job: web.clone(), replicas: 1 });
    cluster.plan();
    let status = job::status(
        &cluster.state,
        cluster.now,
        &web,
        cluster.state.job(&web).unwrap(),
        &Default::default(),
    );
    assert_eq!((status.row.state, status.row.up_to_date), (JobState::Degraded, 0));
    let sentence = status.sentence;
    assert!(sentence.contains("can't scale down to 1 replica yet: web.0"), "{sentence}");
    assert!(sentence.contains("web.1 serves in the meantime"), "{sentence}");
}
