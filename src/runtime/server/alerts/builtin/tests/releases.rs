//! The rules on what releases have left to an operator.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Scenario, web};
use crate::model::deployments::release::ReleaseId;
use crate::model::reason::Reason;
use crate::state::Command;
use crate::state::deployments::releases::{ReleaseChange, ReleaseSubmission};

fn running_web() -> Scenario {
    let mut scenario = Scenario::new(&["n1"]);
    scenario.submit("v1", "replicas: 1");
    scenario.run();
    scenario
}

fn release(scenario: &mut Scenario, jobs: &[&str], rest: ReleaseSubmission) {
    let spec = |name: &&str| {
        let text = format!("job: {name}\nreplicas: 1\ncommand: [v2]\n");
        Arc::new(orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0))
    };
    let specs = jobs.iter().map(spec).collect();
    scenario.apply(ReleaseChange::Submit(ReleaseSubmission { specs, ..rest }).into());
}

#[test]
fn a_removal_fires_from_the_end_of_its_release_until_the_job_is_stopped() {
    const RULE: &str = "RemovalLeftUndone";
    let mut scenario = running_web();
    let removal = ReleaseSubmission { removes: vec![web()], ..Default::default() };
    release(&mut scenario, &["site"], removal);
    scenario.quiet(RULE);
    scenario.apply(Command::StopJob { job: "site".parse().unwrap(), purge: false });
    scenario.wait(1);
    assert_eq!(scenario.fires(RULE).label("orch_job"), "web");
    scenario.stop();
    scenario.quiet(RULE);
}

#[test]
fn a_refused_undo_fires_until_the_rest_is_undone() {
    const RULE: &str = "ReleaseNotUndone";
    let mut scenario = running_web();
    let atomic = ReleaseSubmission { atomic: true, ..Default::default() };
    release(&mut scenario, &["web", "site"], atomic);
    scenario.quiet(RULE);
    // A purged job can't return.
    scenario.apply(Command::StopJob { job: web(), purge: true });
    let deployment = scenario.state.deployments().find(|one| one.job != web()).unwrap().id;
    scenario.apply(Command::FailDeployment { deployment, reason: Reason::Aborted, revert: true });
    let id = ReleaseId { project: web().project, number: 1 };
    scenario.apply(ReleaseChange::End(id.clone()).into());
    assert_eq!(scenario.fires(RULE).label("orch_job"), "site");
    let except = BTreeSet::from([web().name]);
    scenario.apply(ReleaseChange::Undo { release: id, except, by: "ann".into() }.into());
    scenario.quiet(RULE);
}
