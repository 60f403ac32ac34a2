//! Takes a canary deployment through its steps, and decides its checks from measurements.
//!
//! A check may fail at any time, but passes only at its end and with complete data. Start at `decide`.

mod check;
mod statistics;

use super::deployments::{DeploymentMode, mode};
use super::progress::{PendingCondition, promotable_since};
use crate::model::checks::{AttemptCounts, StepProgress, UpdateStep};
use crate::model::deployment::Deployment;
use crate::model::time::Timestamp;
use crate::state::State;
use crate::state::checks::{StepChange, StepDecision};

/// The measurements of a running check.
#[derive(Debug, Clone, Default)]
pub struct CheckInputs {
    /// The sums of all proxies for the old and the new version.
    pub versions: [AttemptCounts; 2],
    /// A proxy that is up, but whose counts are missing or outdated.
    pub missing_proxy: Option<String>,
    /// The values of the [`due_query`], or why it has none; none until it is evaluated.
    pub query: Option<Result<Vec<f64>, String>>,
}

/// The query of a check whose time is over.
pub fn due_query(steps: &StepProgress, now: Timestamp) -> Option<&str> {
    let UpdateStep::Check(time) = steps.current()? else { return None };
    let end = steps.since? + time;
    steps.spec.checks.query.as_deref().filter(|_| end <= now)
}

/// What follows now in the steps of a deployment.
pub fn decide(
    state: &State,
    now: Timestamp,
    deployment: &Deployment,
    inputs: &CheckInputs,
) -> Option<StepChange> {
    let (steps, job) = (deployment.running_steps()?, state.job(&deployment.job)?);
    let is_ready = matches!(mode(state, job, Some(deployment)), DeploymentMode::Beside(_))
        && promotable_since(state, now, job, deployment).is_some();
    let done = || (StepDecision::Finish(format!("{steps} is done").into()), None);
    let (decision, report) = match (steps.current(), steps.since) {
        (Some(UpdateStep::Check(time)), Some(since)) => {
            let elapsed = now.since(since);
            check::RunningCheck { state, job, steps, inputs, time, elapsed, is_ready }.decide()?
        }
        // Until the canaries are ready, the deployment's deadline applies.
        _ if !is_ready => return None,
        (None, _) => (StepDecision::Promote, None),
        (Some(UpdateStep::Traffic(_)), _) => done(),
        (Some(UpdateStep::Pause(time)), Some(since)) if since + time <= now => done(),
        (_, Some(_)) => return None,
        (_, None) => {
            let detail = format!("{steps} has started").into();
            (StepDecision::Begin { detail, restarts: check::restarts(state, job) }, None)
        }
    };
    Some(StepChange { deployment: deployment.id, round: steps.round, decision, report })
}

/// What a deployment waits for while its canaries are ready.
pub(super) fn step_wait(
    deployment: &Deployment,
    steps: &StepProgress,
    now: Timestamp,
) -> PendingCondition {
    let (id, since) = (&deployment.job, steps.since.unwrap_or(deployment.progress_at));
    let (mut what, mut until, mut then) = (steps.to_string(), None, "");
    match steps.since.and(steps.current()) {
        Some(UpdateStep::Manual) => {
            let verb = if steps.done + 1 < steps.spec.steps.len() { "resume" } else { "promote" };
            what = format!("an operator at {steps}: orch deploy {verb} {id}");
        }
        Some(UpdateStep::Check(time)) if since + time <= now => {
            what = format!("the results of {steps}");
        }
        Some(UpdateStep::Check(time)) => {
            (until, then) = (Some(since + time), "the check is decided");
        }
        Some(UpdateStep::Pause(time)) => {
            (until, then) = (Some(since + time), "the deployment continues");
        }
        Some(UpdateStep::Traffic(_)) | None => {}
    }
    PendingCondition { what, since, until, then: then.to_owned() }
}
