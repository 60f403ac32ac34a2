//! Renders reasons: the sentence for people, and the `reason_code` for programs.
//!
//! A sentence is worded as older formats stored it, unless it has a case here. To reword one, add a
//! case: from format 3 on, the state has only the value.

use crate::model::jobs::allocation::StopReason;
use crate::model::reason::{Reason, stored_text};
use crate::model::runs::workflow::budget::Amount;

/// A reason as the API shows it.
pub trait Render {
    /// The reason in words; empty if there is none.
    fn sentence(&self) -> String;

    /// Its stable code; none for free text.
    fn reason_code(&self) -> Option<String>;
}

impl Render for Reason {
    fn sentence(&self) -> String {
        match self {
            Self::SecretNotReverted { secret, version, reverts, cause } => {
                let name = &secret.name;
                let project = &secret.project;
                let verb = if *reverts { "does not bring back" } else { "can't help without" };
                format!(
                    "{}; a revert {verb} the earlier value of secret {name}; write a working one, \
                     for example: orch secret get {name} -p {project} --version {version} | orch \
                     secret put {name} -p {project}",
                    cause.sentence()
                )
            }
            Self::MigrationUndone { job } => {
                format!(
                    "withdrawn before its start, since {job} is back at an earlier definition or \
                     was purged"
                )
            }
            Self::CanaryStep { detail }
            | Self::CanaryFailed { detail }
            | Self::NodeFault { detail }
            | Self::CanaryInconclusive { detail } => detail.to_string(),
            Self::StartsFailing { until, error } => {
                format!("on probation until {}: a task {error}", until.time_of_day())
            }
            Self::KilledByFramework => "its framework killed it".into(),
            Self::GroupBusy { group } => format!("waits for its turn in the group {group}"),
            Self::TriggerPaused { kind, failures: 1 } => {
                format!("its {kind} trigger is paused after a failed run")
            }
            Self::TriggerPaused { kind, failures } => {
                format!("its {kind} trigger is paused after {failures} failed runs in a row")
            }
            Self::CleanupFailed { step, cancel, cause } => {
                format!("{}; {step} failed: {}", cancel.sentence(), cause.sentence())
            }
            Self::CleanupStopped { cancel, cause } => {
                format!("{}; its cleanup was stopped: {}", cancel.sentence(), cause.sentence())
            }
            Self::CleanupTimedOut { timeout } => {
                format!("took longer than its cleanup_timeout of {timeout}")
            }
            Self::OutputIgnored { name } => format!(
                "ignored {name:?} in $ORCH_OUTPUT, which is not in outputs; write a value of \
                 several lines as NAME<<END, the lines, and END"
            ),
            Self::TaskExited { task, how } | Self::TaskFailed { task, how } => of_task(task, how),
            Self::ExitsOmitted { task, count } => {
                of_task(task, &format!("{count} more since the last report, without details"))
            }
            Self::CertificateExpired { at } => {
                format!("its certificate expired at {}", at.to_rfc3339())
            }
            Self::RunTimedOut => "stopped by the timeout of the run".into(),
            Self::BudgetWarning { budget, percent, limit } => {
                format!("{budget} has reached {percent}% of its budget of {}", Amount(*limit))
            }
            Self::BudgetExhausted { budget, spent, estimate, limit } => {
                let next = match estimate {
                    0 => String::new(),
                    _ => format!(
                        ", and the next step has an estimate of {}; if it needs less, set its estimate",
                        Amount(*estimate)
                    ),
                };
                let spent = Amount(*spent);
                let limit = Amount(*limit);
                format!("the budget for {budget} is exhausted: {spent} of {limit} spent{next}")
            }
            Self::BudgetReserved { budget } => {
                format!("waits for running steps, which have reserved the budget for {budget}")
            }
            Self::EstimateUnknown { budget } => format!(
                "waits for the step's first attempt, since {budget} has a budget; set estimate"
            ),
            Self::BudgetSet { of, limits } if limits.is_empty() => {
                format!("budget of {of} removed")
            }
            Self::BudgetSet { of, limits } => format!("budget of {of} set to {limits}"),
            Self::AfterRejection { cause } => format!("{}, after a rejection", cause.sentence()),
            Self::VolumeChanged { volume } => {
                format!("its copy of volume {volume} may be another now")
            }
            Self::DataNotReverted { volume, cause } => format!(
                "{}; not reverted, since the earlier version lacks what was written to volume {volume}",
                cause.sentence()
            ),
            Self::VolumeMoving { to } => format!("it moves to {to} with a volume"),
            Self::NameClaimed { name } => format!("{name} claimed"),
            Self::NameReleased { name } => format!("{name} released"),
            Self::NameShared { name, with } => format!("{name} shared with {with}"),
            Self::NameUnshared { name, with } => format!("{name} no longer shared with {with}"),
            _ => stored_text::with(self, Self::sentence),
        }
    }

    fn reason_code(&self) -> Option<String> {
        self.code().map(str::to_owned)
    }
}

fn of_task(task: &str, text: &str) -> String {
    if task.is_empty() { text.to_owned() } else { format!("{task}: {text}") }
}

impl Render for StopReason {
    fn sentence(&self) -> String {
        Reason::from(*self).sentence()
    }

    fn reason_code(&self) -> Option<String> {
        Reason::from(*self).reason_code()
    }
}
