//! The text of a reason inside the state: in refusals, in other texts that `apply` builds, and for
//! every reason of formats 1 and 2.
//!
//! Never reword a text here: all servers have to write the same bytes.

use super::Reason;
use crate::model::runs::run::StepStatus;

pub(super) const REVERTING: &str = "; going back to version";

/// The refusal of a change through Marathon's API that was drafted from an older state.
pub(super) const OUTDATED: &str = "apps have changed while the request was checked; try again";

/// The text of a reason.
pub fn of(reason: &Reason) -> String {
    with(reason, of)
}

/// The text of a reason, with `nested` for the text of its causes.
pub fn with(reason: &Reason, nested: fn(&Reason) -> String) -> String {
    let labeled = |label: &str, cause: &Reason| {
        if cause.is_empty() { label.to_owned() } else { format!("{label}: {}", nested(cause)) }
    };
    match reason {
        Reason::Text(text) => text.clone(),
        Reason::Placed { node } => format!("placed on {node}"),
        Reason::StepPlaced { step, node } => format!("{step} placed on {node}"),
        Reason::Adopted { origin } => format!("taken over where it runs: {origin}"),
        Reason::JobStopped => "the job was stopped".into(),
        Reason::ScaledDown => "fewer replicas are wanted".into(),
        Reason::Updated => "a new version takes its place".into(),
        Reason::Drained => "its node is being drained".into(),
        Reason::NodeUnfit => "its node no longer fits the job".into(),
        Reason::TimedOut => "it ran longer than its timeout".into(),
        Reason::NodeLost => "its node was lost and it was replaced".into(),
        Reason::Moved => "it was moved".into(),
        Reason::Preempted => "a job of higher priority needs its room".into(),
        Reason::PreemptedBy { by, priority, own } => {
            format!("preempted by {by}, whose priority is {priority} and this one's {own}")
        }
        Reason::Rebalanced => "it fits better elsewhere".into(),
        Reason::Reverted => "its version failed and the job goes back to an earlier one".into(),
        Reason::Reconnected => "the replica that it replaced came back with its node".into(),
        Reason::ProjectPaused => "its project was paused".into(),
        Reason::Reclaimed => {
            "it ran on borrowed capacity, which another project is guaranteed".into()
        }
        Reason::ReclaimedBy { by, guarantee } => format!(
            "preempted by {by}: it ran on borrowed capacity, and project {} is guaranteed \
             {guarantee}",
            by.project
        ),
        Reason::Killed => "it was killed through Marathon's API".into(),
        Reason::Renumbered { from, to } => format!("renumbered from {from} to {to}"),
        Reason::Disconnected { cause } => format!("disconnected: {}", nested(cause)),
        Reason::ConnectedAgain => "connected again".into(),
        Reason::DisconnectExpired { node } => {
            format!("{node} was not heard for as long as the job waits")
        }
        Reason::NodeReturned => "its node came back".into(),
        Reason::NodeReset => "its node came back with an empty data directory".into(),
        Reason::ReschedulesExhausted { attempts, within } => match attempts {
            1 => "gave up after 1 attempt; restart the job to retry".into(),
            _ => format!(
                "gave up after {attempts} attempts within {within}; restart the job to retry"
            ),
        },
        Reason::DelayReset => "the delay of its replacement was reset".into(),
        Reason::StopSettingsChanged => "how it is to end has changed".into(),
        Reason::ConfigChanged => "its configuration has changed".into(),
        Reason::SecretChanged { secret } => format!("secret {secret} has changed"),
        Reason::Status { status, cause } => labeled(status.as_str(), cause),
        Reason::StatusSet { status, cause } => format!("{}: {}", status.as_str(), nested(cause)),
        Reason::Health { health, cause } => labeled(health.as_str(), cause),
        Reason::Ready { ready, cause } => {
            labeled(if *ready { "ready" } else { "not ready" }, cause)
        }
        Reason::Restarted { cause } => labeled("restarted", cause),
        Reason::Stopping { cause } => format!("stopping: {}", nested(cause)),
        Reason::Moving { to, cause } => match to {
            Some(to) => format!("moving to {to}: {}", nested(cause)),
            None => format!("moving: {}", nested(cause)),
        },
        Reason::NoHeartbeat { timeout } => format!("no heartbeat for {timeout}"),
        Reason::AgentStopped => "the agent was stopped".into(),
        Reason::CertificateRevoked => "its certificate was revoked".into(),
        Reason::Probation { until } => format!("on probation until {}", until.time_of_day()),
        Reason::ProbationStarted { until, losses, within } => format!(
            "on probation until {}: lost {losses} times within {within}",
            until.time_of_day()
        ),
        Reason::DataAbandoned { replicas, more } => match more {
            0 => format!("the data there is given up, that of {replicas}"),
            _ => format!("the data there is given up, that of {replicas} and {more} more"),
        },
        Reason::UpdateStarted { from } => format!("from version {from}"),
        Reason::RevertStarted { failed } => format!("takes {failed} back"),
        Reason::Superseded { version } => match version {
            Some(version) => format!("version {version} took its place"),
            None => "another version took its place".into(),
        },
        Reason::PlanSuperseded => "another deployment has superseded it".into(),
        Reason::Recovered => "all replicas became ready after all".into(),
        Reason::ReplicaFailed { job, index, node, cause } => {
            let cause = if cause.is_empty() {
                "failed without an error message".into()
            } else {
                nested(cause)
            };
            format!("{}.{index} on {node}: {cause}", job.name)
        }
        Reason::NoProgress { deadline, awaited } => match &**awaited {
            "" => format!("no progress for {deadline}"),
            _ => format!("no progress for {deadline} while waiting for {awaited}"),
        },
        Reason::Aborted => "aborted by a user".into(),
        Reason::MarathonCancelled => "cancelled through Marathon's API".into(),
        Reason::Reverting { to, cause } => format!("{}{REVERTING} {to}", nested(cause)),
        Reason::NoHealthyVersion { cause } => {
            format!("{}; there is no earlier version that was healthy to go back to", nested(cause))
        }
        Reason::PlanFailed { job, cause } => format!("{job}: {}", nested(cause)),
        Reason::EarlierRunActive => "waits until the earlier run has ended".into(),
        Reason::OverlapSkipped => "left out: an earlier run has not ended".into(),
        Reason::OverlapReplaced => "a newer run takes its place".into(),
        Reason::StartFailed { cause } => format!("could not start: {}", nested(cause)),
        Reason::Cancelled { by } => format!("cancelled by {by}"),
        Reason::Timeout { timeout } => format!("took longer than its timeout of {timeout}"),
        Reason::StepFailed { step, cause } => format!("{step} failed: {}", nested(cause)),
        Reason::WorkflowControlled { version, by } => {
            format!("version {version}: all runs and schedules, by {by}")
        }
        Reason::Retried { steps } => format!("from {steps}"),
        Reason::RunEnded { status, cause } => labeled(status.as_str(), cause),
        Reason::ConditionFalse => "its condition did not hold".into(),
        Reason::NeedUnmet { step, status } => match status {
            StepStatus::Succeeded | StepStatus::Failed => format!("{step} has {}", status.as_str()),
            _ => format!("{step} was {}", status.as_str()),
        },
        Reason::InvalidExpression { key, error } => format!("{key} {error}"),
        Reason::Refused { error } => error.to_string(),
        Reason::ScanPending { error } => error.to_string(),
        Reason::ProjectInactive { error } => error.to_string(),
        Reason::MatrixEmpty => "its matrix is empty".into(),
        Reason::TooManyCells { cells, max } => {
            format!("its matrix has {cells} cells; the maximum is {max}")
        }
        Reason::RunTooLarge { cells, max } => format!(
            "the matrices of the run would have {cells} cells; the maximum is {max}: use \
             smaller matrices, or let each cell do more"
        ),
        Reason::ProjectFull { project, cells, max } => format!(
            "the runs of project {project} that have not ended would have {cells} steps \
             and cells; the maximum is {max}: wait for some, or cancel them"
        ),
        Reason::RequestTooLarge { max } => format!(
            "one request would create {max} cells or more; use smaller matrices, or start \
             fewer workflows at once"
        ),
        Reason::CellsFailed { failed, total } => format!("{failed} of {total} cells failed"),
        Reason::AttemptStarted { number, node, alloc } => {
            format!("attempt {number} on {node} ({alloc})")
        }
        Reason::AttemptFailed { cause } => nested(cause),
        Reason::AttemptsExhausted { attempts, cause } => {
            format!("{}; gave up after {attempts} attempts", nested(cause))
        }
        Reason::OutputMissing { name } => format!(
            "exited with 0, but wrote no {name}; use: echo \"{name}=VALUE\" >> \"$ORCH_OUTPUT\""
        ),
        Reason::OutputInvalid { name, error } => format!("its output {name}: {error}"),
        Reason::OutputsTooLarge { bytes, max } => {
            format!("its outputs have {bytes} bytes; the maximum is {max}")
        }
        Reason::Approved { by } => answer("approved", by),
        Reason::Rejected { by } => answer("rejected", by),
        Reason::NoAnswer { timeout } => format!("nobody answered within {timeout}"),
        Reason::CheckPending { redo } => format!("the condition does not hold; {redo} runs again"),
        Reason::CheckRepeated { redo } => format!("from {redo} on"),
        Reason::CheckTimedOut { timeout } => format!("the condition did not hold within {timeout}"),
        Reason::ChildGone { job, run } => match run {
            Some(run) => format!("run {job}.{run} is gone"),
            None => format!("job {job} is gone"),
        },
        Reason::ChildStopped { job } => format!("job {job} was stopped"),
        Reason::ChildSuperseded { job, version, by } => {
            format!("version {version} of {job} was superseded by version {by}")
        }
        Reason::ChildFailed { job } => format!("job {job} has failed"),
        Reason::ChildDeploymentFailed { job, version, cause } => {
            format!("the deployment of version {version} of {job} failed: {}", nested(cause))
        }
        Reason::ChildRunEnded { job, run, status, cause } => {
            format!("run {job}.{run} was {}: {}", status.as_str(), nested(cause))
        }
        Reason::ChildRunAborted { job, run, cause } => {
            format!("run {job}.{run} has failed: {}", nested(cause))
        }
        Reason::Retrying { failure, cause } => format!("{}: {}", failure.as_str(), nested(cause)),
        Reason::StepEnded { status, cause } => labeled(status.as_str(), cause),
        Reason::OverQuota { measure, reserved, max } => format!(
            "{measure}={} is above its max of {}: what runs is kept, and nothing more is \
             admitted",
            measure.format_amount(*reserved),
            measure.format_amount(*max)
        ),
        Reason::VariableNotApplied { job, path, cause } => {
            format!("job {job} keeps its earlier value of {path}: {}", nested(cause))
        }
        Reason::CopyDiffers { difference } => {
            format!("the copy differs from the source: {difference}")
        }
        Reason::Reported { text, .. } => text.to_string(),
        Reason::NotFound { kind, name } => format!("there is no {kind} {name}"),
        Reason::DraftOutdated => OUTDATED.into(),
        Reason::TreeNotEmpty { nodes, sessions } => format!(
            "the tree that clients see here is not empty ({nodes} nodes, {sessions} sessions); \
             remove it first (orch zk rm -r), or use orch zk import with --existing (only replace \
             brings the source's sessions along)"
        ),
        // These never occur below format 3; their sentences are in `view::reason`.
        Reason::SecretNotReverted { .. }
        | Reason::DataNotReverted { .. }
        | Reason::MigrationUndone { .. }
        | Reason::VolumeChanged { .. }
        | Reason::VolumeMoving { .. }
        | Reason::StartsFailing { .. }
        | Reason::NodeFault { .. }
        | Reason::CertificateExpired { .. }
        | Reason::BudgetWarning { .. }
        | Reason::BudgetExhausted { .. }
        | Reason::BudgetReserved { .. }
        | Reason::EstimateUnknown { .. }
        | Reason::BudgetSet { .. }
        | Reason::CanaryStep { .. }
        | Reason::CanaryFailed { .. }
        | Reason::CanaryInconclusive { .. }
        | Reason::GroupBusy { .. }
        | Reason::TriggerPaused { .. }
        | Reason::CleanupFailed { .. }
        | Reason::CleanupStopped { .. }
        | Reason::CleanupTimedOut { .. }
        | Reason::OutputIgnored { .. }
        | Reason::RunTimedOut
        | Reason::KilledByFramework
        | Reason::TaskExited { .. }
        | Reason::TaskFailed { .. }
        | Reason::ExitsOmitted { .. }
        | Reason::AfterRejection { .. }
        | Reason::NameClaimed { .. }
        | Reason::NameReleased { .. }
        | Reason::NameShared { .. }
        | Reason::NameUnshared { .. } => reason.tag().unwrap_or_default().into(),
    }
}

/// An answer with its author; a cluster without tokens knows none.
fn answer(what: &str, by: &str) -> String {
    match by {
        "" | "everybody" => what.to_owned(),
        by => format!("{what} by {by}"),
    }
}
