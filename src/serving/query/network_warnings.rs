//! Warnings at submission about networks that will not connect what they seem to.

use std::collections::BTreeSet;

use crate::model::job::{JobSpec, TaskSpec};
use crate::model::workflow::StepAction;
use crate::state::State;

/// Number of warnings for a job.
const WARNINGS_SHOWN: usize = 10;

/// Those of its steps too.
fn tasks(spec: &JobSpec) -> impl Iterator<Item = &TaskSpec> {
    let steps = spec.workflow.iter().flat_map(|workflow| workflow.steps.iter());
    let of_steps = steps.filter_map(|step| match &step.action {
        StepAction::Task(task) => Some(&task.spec.tasks),
        StepAction::Job(_) | StepAction::Gate(_) | StepAction::Publish(_) => None,
    });
    spec.tasks.iter().chain(of_steps.flatten())
}

/// Names a job's networks of one node that have the name of a cluster network of its project. The
/// jobs of its `file` count as submitted.
pub fn warnings(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
    let mut local: BTreeSet<_> = tasks(spec)
        .flat_map(|task| &task.options.networks)
        .filter(|(_, network)| !network.cluster && network.external.is_none())
        .map(|(name, _)| name)
        .collect();
    if local.is_empty() {
        return Vec::new();
    }
    let submitted = file.iter().filter(|job| job.project == spec.project);
    let replaced: BTreeSet<_> = submitted.clone().map(|job| &job.name).collect();
    let stored = state
        .jobs_of(&spec.project)
        .filter(|(id, job)| !job.stopped && !job.purged && !replaced.contains(&id.name))
        .map(|(_, job)| &**job.spec());
    let mut found = Vec::new();
    for other in submitted.chain(stored) {
        for (name, _) in tasks(other).flat_map(TaskSpec::cluster_networks) {
            if found.len() < WARNINGS_SHOWN && local.remove(name) {
                found.push(format!(
                    "job {}: network {name} stays within a node, and is not the cluster network \
                     {name} of {}; add scope: cluster to join that",
                    spec.id(),
                    other.name
                ));
            }
        }
    }
    found
}
