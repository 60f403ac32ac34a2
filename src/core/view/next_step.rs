//! What a user can do about a job: commands, each with what it does.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::deployments::deployment::{DeploymentRow, DeploymentState};
use super::jobs::allocation::AllocationRow;
use super::jobs::job::{JobState, JobStatus};
use crate::model::backups::is_mount_name;
use crate::volumes::volume::{JobVolume, VolumeCopyState};

/// A command that a response suggests to the user as the next step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NextStep {
    /// The command, as typed in a shell.
    pub command: String,
    /// The effect of the command.
    pub why: String,
}

/// The deployments that explain a job's state: the newest if it is active or failed, and the one that it
/// reverts.
pub fn relevant_deployments(deployments: &[DeploymentRow]) -> Vec<&DeploymentRow> {
    let Some(newest) = deployments.first() else { return Vec::new() };
    let back = deployments.iter().find(|known| Some(&known.id) == newest.reverts.as_ref());
    match newest.status {
        DeploymentState::Successful | DeploymentState::Superseded if back.is_none() => Vec::new(),
        _ => std::iter::once(newest).chain(back).collect(),
    }
}

/// What to do next, for a job that the command line calls `name`.
pub fn next_steps(status: &JobStatus, name: &str) -> Vec<NextStep> {
    let row = &status.row;
    let mut steps = Vec::new();
    let mut add = |command: String, why: &str| {
        steps.push(NextStep { command, why: why.to_owned() });
    };
    let newest = status.deployments.first();
    let under_way = newest
        .filter(|known| matches!(known.status, DeploymentState::Running | DeploymentState::Paused));
    if newest.and_then(|known| known.steps.as_ref()).is_some_and(|steps| steps.needs_resume) {
        add(format!("orch deploy resume {name}"), "continue with the next step");
    } else if newest.is_some_and(|known| known.needs_promotion) {
        add(format!("orch deploy promote {name}"), "complete the deployment");
    }
    if under_way.is_some_and(|known| known.status == DeploymentState::Paused) {
        add(format!("orch deploy resume {name}"), "continue the deployment");
    }
    let crashed = status.failures.iter().find(|failure| failure.exit_code.is_some());
    if let Some(failure) = crashed {
        // Once a replacement was placed, the replica's name stands for that one.
        let replaced = status.allocations.iter().any(|row| {
            row.index == failure.index && row.id.as_ref().is_some_and(|id| *id != failure.id)
        });
        let which = if replaced { failure.id.clone() } else { format!("{name}.{}", failure.index) };
        add(format!("orch logs {which}"), "show its output");
    }
    let is_explained =
        !status.failures.is_empty() || newest.is_some_and(|known| known.reverts.is_some());
    if let Some(incident) = status.incidents.first().filter(|one| one.ongoing && !is_explained) {
        add(incident.next_step.command.clone(), &incident.next_step.why);
    }
    let failing = |copy: &&AllocationRow| copy.checks.iter().any(|check| !check.passing);
    if let (None, Some(copy)) = (crashed, status.allocations.iter().find(failing)) {
        add(format!("orch logs {name}.{}", copy.index), "show its output");
    }
    if let Some(framework) = &status.framework {
        if framework.teardown_at.is_some() {
            add(format!("orch stop {name}"), "remove the framework and stop its tasks now");
        }
        return steps;
    }
    if let Some(unplaced) = &status.unplaced {
        let has = |code| {
            unplaced.refusals.iter().any(|refusal| refusal.reason_code.as_deref() == Some(code))
        };
        if has("no_docker_runtime") {
            add(
                "systemctl start docker".to_owned(),
                "on the nodes without a running Docker engine",
            );
        }
        if ["volume_missing", "volume_ambiguous", "volumes_apart"].into_iter().any(has) {
            add("orch volume ls".to_owned(), "list the copies of volumes")
        } else if has("quota") || has("project_inactive") {
            add(format!("orch project status {}", row.project), "show its state and quota")
        } else {
            add("orch node ls".to_owned(), "list nodes with their free resources")
        }
        if unplaced.never_fits {
            add("orch run FILE".to_owned(), "submit the job again with requirements that fit");
        }
    }
    if under_way.is_some_and(|known| known.from.is_some() && known.reverts.is_none()) {
        add(format!("orch deploy abort {name}"), "revert to the last healthy version");
    }
    let failed = newest.is_some_and(|known| known.status == DeploymentState::Failed);
    if failed && newest.is_some_and(|known| known.from.is_some()) {
        add(format!("orch rollback {name}"), "roll back to the last healthy version");
    }
    if let Some(failed) = relevant_deployments(&status.deployments).into_iter().find(|known| {
        known.reverted_by.is_some() && known.failures.iter().any(|it| !it.output_tail.is_empty())
    }) {
        let version = failed.version;
        let logs = format!("orch logs {name} --version {version}");
        add(logs, "show the output of the version that failed");
    }
    if newest.is_some_and(|known| known.reverts.is_some()) {
        add(format!("orch history {name}"), "show what each version changed");
    }
    let moved = status.volumes.iter().find(|one| one.moved_from.is_some());
    if let Some(volume) = moved {
        let command = format!("orch volume status {} -p {}", volume.name, row.project);
        add(command, "show the copy from before the move, and the way back");
    }
    // The message of a replica has the remedy for a host path or an anonymous volume.
    let named = || status.volumes.iter().filter(|one| !is_mount_name(&one.name));
    let gave_up = status.allocations.iter().any(|copy| copy.gave_up);
    if row.state == JobState::Stopped {
        add(format!("orch start {name}"), "start it again");
    } else if let Some(volume) = named()
        .find(|one| matches!(one.status, VolumeCopyState::Missing | VolumeCopyState::Replaced))
    {
        add(format!("orch volume status {} -p {}", volume.name, row.project), "show its copies");
    } else if gave_up {
        add(format!("orch restart {name}"), "retry with the same version");
    } else if !status.failures.is_empty()
        && crashed.is_none()
        && under_way.is_none()
        && moved.is_none()
    {
        add(format!("orch inspect {name}"), "print the job file");
        add("orch run FILE".to_owned(), "submit the corrected job file");
    }
    let lost = status.volumes.iter().filter(|one| one.status == VolumeCopyState::Unreachable);
    let lost = Vec::from_iter(BTreeSet::from_iter(lost.map(|one| one.node.as_str())));
    if !lost.is_empty() {
        add(format!("orch node remove {}", lost.join(" ")), "only if the host is gone for good");
    }
    let is_gone = |one: &JobVolume| {
        matches!(
            one.status,
            VolumeCopyState::Missing | VolumeCopyState::Replaced | VolumeCopyState::NodeRemoved
        )
    };
    if let Some(id) = status.volumes.iter().find_map(|one| one.recovery) {
        add(format!("orch volume operations {id} -p {}", row.project), "follow its recovery");
    }
    let is_lost = |one: &JobVolume| one.status == VolumeCopyState::Unreachable;
    if named().any(|one| is_lost(one) || (is_gone(one) && one.recovery.is_none())) {
        add(format!("orch volume recover {name}"), "bring back its volumes from their backups");
    }
    steps
}
