//! The sentences of older formats, and the only code that parses a sentence of orch: one that such
//! a format has stored, or that a server or an agent of its release sends.
//!
//! Never reword a text here: in those formats, all servers have to write the same bytes.

use super::Reason;
use crate::model::allocation::ReportKind;
use crate::model::name::JobId;
use crate::model::run::StepStatus;

const REVERTING: &str = "; going back to version";

/// The refusal of a change through Marathon's API that was drafted from an older state.
const OUTDATED: &str = "apps have changed while the request was checked; try again";

/// The beginning of the stored warning about a port of an app that is not exposed.
pub const NOT_EXPOSED: &str = "labels (lost): orch's proxies don't serve port";

/// The answer of a server to a caller of another cluster, in all releases.
pub const OTHER_CLUSTER: &str = "this server belongs to another cluster";

/// The beginning of the answer to a server that can't become a voter, in all releases.
pub const STANDBY: &str = "this server does not vote";

/// The beginning of the error for data of a backup that can't be decrypted. Older servers recognize
/// that error by these words alone.
pub const DAMAGED_DATA: &str = "damaged data";

/// The parameter for a read without a leader. Command lines look for it in errors.
pub const STALE: &str = "?consistency=stale";

/// Error codes, the query parameters that their messages name, and the flags for those.
const IN_FLAGS: [(&str, &str, &str); 6] = [
    ("no_leader", STALE, "--stale"),
    ("conflict", "?recursive=true", "--recursive"),
    ("bad_request", "?if_version=", "--if-version"),
    ("bad_request", "?where=", "--where "),
    ("bad_request", "?at=", "--at "),
    ("invalid", "name one with ?index=", "name one, for example JOB.0"),
];

/// The clauses of agents' messages that quote nothing; `*` is any word.
const OWN_CLAUSES: [&str; 17] = [
    "* child processes were killed",
    "a child process was killed",
    "complete",
    "could not be started",
    "exit code *",
    "exited with code 0",
    "exited with code 0, but the job has to keep running",
    "gave up after * * within *",
    "health check failed",
    "killed at its limit of *",
    "killed by signal *",
    "killed by signal * *",
    "killed by the kernel",
    "not ready",
    "out of memory",
    "pulling its image",
    "stopped as requested",
];

/// The text that formats 1 and 2 store for a reason.
pub fn text(reason: &Reason) -> String {
    text_with(reason, text)
}

/// The text that formats 1 and 2 store for a reason, with `nested` for the text of its causes.
pub fn text_with(reason: &Reason, nested: fn(&Reason) -> String) -> String {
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

fn before<'t>(text: &'t str, separator: &str) -> &'t str {
    text.split_once(separator).map_or(text, |(head, _)| head)
}

/// The reason of a failed deployment, without the revert that followed.
pub fn without_revert(reason: &str) -> &str {
    before(reason, REVERTING)
}

/// The message of a step that will be retried, without the time until then.
pub fn without_countdown(message: &str) -> &str {
    before(message, "; the next")
}

/// The message about unplaced replicas, without the list of refusals.
pub fn without_refusals(message: &str) -> &str {
    before(message, " (")
}

/// The replica in the message about what is left on a draining node.
pub fn drained_replica(message: &str) -> &str {
    before(message.strip_prefix("batch job ").unwrap_or(message), " ")
}

/// Whether what a deployment waits for is a job that has failed.
pub fn awaits_failed_job(what: &str) -> bool {
    what.starts_with("another job: ") && what.ends_with(" has failed")
}

/// Whether a server has refused a request because it does not know this query parameter.
pub fn refuses_parameter(message: &str, name: &str) -> bool {
    message.starts_with(&format!("unknown query parameter {name:?}"))
}

/// The code of a node's refusal of a replica of `project`, if clients act on it.
pub fn refusal_code(reason: &str, project: &str) -> Option<&'static str> {
    if reason == "no docker runtime" {
        return Some("no_docker_runtime");
    }
    let at = reason.find(&format!("project {project} is "))?;
    Some(if at == 0 { "project_inactive" } else { "quota" })
}

/// The code of a refusal of a command, if programs act on it.
pub fn rejection_code(message: &str) -> Option<&'static str> {
    match message {
        OUTDATED => Some("draft_outdated"),
        _ if message.contains("the tree that clients see here is not empty") => {
            Some("tree_not_empty")
        }
        _ => None,
    }
}

/// Whether a member was refused because its certificate was revoked.
pub fn is_revocation(message: &str) -> bool {
    message.contains("revoked")
}

/// Whether a server has refused a call because it belongs to another cluster.
pub fn is_other_cluster(message: &str) -> bool {
    message == OTHER_CLUSTER
}

/// Whether the answer to a request to join says that the cluster has all its voters.
pub fn is_standby(message: &str) -> bool {
    message.starts_with(STANDBY)
}

/// Whether an older agent, which has no code for it, reports damaged data in a backup.
pub fn is_damaged_data(message: &str) -> bool {
    message.starts_with(DAMAGED_DATA)
}

/// An agent's error without the `--live` that it advises at its end.
pub fn before_live_advice(message: &str) -> Option<&str> {
    message.strip_suffix("--live").filter(|cause| cause.ends_with(": "))
}

/// The same for the advice of an older agent whose pause was too long, which also names a dump.
pub fn before_dump_advice(message: &str) -> Option<&str> {
    message.strip_suffix("--live").filter(|cause| cause.ends_with("--before with "))
}

/// Whether an older agent, which has no fence, reports that a failed restore has changed nothing.
pub fn is_unchanged(message: &str) -> bool {
    message.ends_with("; nothing was changed")
}

/// The job that a server has not found, if that is its error.
pub fn missing_job(message: &str) -> Option<JobId> {
    message.strip_prefix("there is no job ")?.parse().ok()
}

/// The message of an API error with this code, with the command line's flags in place of the query
/// parameters that it names.
pub fn with_flags(code: &str, message: String) -> String {
    let of_code = IN_FLAGS.iter().filter(|(one, ..)| *one == code);
    of_code.fold(message, |message, (_, parameter, flag)| message.replace(parameter, flag))
}

/// Whether a server's message about a source begins with the name of its state.
pub fn begins_with_state(message: &str, state: &str) -> bool {
    message.starts_with(state)
}

/// Whether a server's message about a source includes the text of this problem.
pub fn mentions_problem(message: &str, problem: &str) -> bool {
    message.contains(problem)
}

/// Whether a stored warning about an app says that a port is not exposed.
pub fn is_not_exposed(warning: &str) -> bool {
    warning.starts_with(NOT_EXPOSED)
}

/// The kind of report that an agent's text is, if programs act on it.
pub fn report_kind(text: &str) -> Option<ReportKind> {
    match text {
        _ if text.starts_with("could not") => Some(ReportKind::NotStarted),
        _ if text.starts_with("exited with code 0") => Some(ReportKind::CleanExit),
        _ if text.contains("health check failed") => Some(ReportKind::KilledByCheck),
        _ if text.ends_with("pulling its image") => Some(ReportKind::Pulling),
        _ => None,
    }
}

/// The beginning of an agent's message that quotes no command and no output.
pub fn own_clauses(message: &str) -> &str {
    const ENDS: [char; 2] = [':', ';'];
    let is_own = |clause: &&str| {
        let words: Vec<&str> = clause.trim_end_matches(ENDS).split_whitespace().collect();
        OWN_CLAUSES.iter().any(|own| {
            own.split(' ').count() == words.len()
                && own.split(' ').zip(&words).all(|(own, word)| own == "*" || own == *word)
        })
    };
    let length: usize = message.split_inclusive(ENDS).take_while(is_own).map(str::len).sum();
    &message[..length]
}

/// The agent's message in what a deployment waits for.
pub fn awaited_report(what: &str) -> Option<&str> {
    let (_, message) = what.split_once(" to become ready (")?;
    Some(message.strip_suffix(')').unwrap_or(message))
}

/// Whether an agent's message mentions the restarts of a task.
pub fn mentions_restarts(message: &str) -> bool {
    message.contains("restart")
}

/// Whether an agent's error mentions that a task ran out of memory.
pub fn mentions_memory(error: &str) -> bool {
    error.contains("memory")
}

/// Whether an agent's error mentions an exit code.
pub fn mentions_exit_code(error: &str, code: i32) -> bool {
    error.contains(&code.to_string())
}

/// Whether the error of a task includes how it has ended.
pub fn has_exit_status(error: &str) -> bool {
    ["could not", "code", "signal", "memory"].iter().any(|word| error.contains(word))
}

/// Whether a server of release 0.2.0 refuses a file because it does not know the attempt yet.
pub fn is_unknown_attempt(message: &str) -> bool {
    message.starts_with("there is no attempt")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_a_revert_is_found_in_the_value_and_in_its_text() {
        let reason = Reason::Reverting { to: 3, cause: Reason::Aborted.into() };
        assert_eq!(reason.without_revert(), Reason::Aborted);
        assert_eq!(Reason::Text(text(&reason)).without_revert(), "aborted by a user".into());
    }

    #[test]
    fn refusals_of_released_servers_get_their_codes() {
        for (reason, code) in [
            ("no docker runtime", Some("no_docker_runtime")),
            ("project shop is paused", Some("project_inactive")),
            ("the quota of project shop is max cpu=1", Some("quota")),
            ("reserved for project shop", None),
        ] {
            assert_eq!(refusal_code(reason, "shop"), code, "{reason}");
        }
    }
}
