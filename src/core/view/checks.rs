//! The steps of a deployment, and the figures of its check.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::checks::{
    CanaryReport, CheckVerdict, StepProgress, UpdateChecks, VersionFigures, percent,
};
use crate::model::deployment::Deployment;

/// The steps of a canary deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentSteps {
    /// All steps, for example `traffic 5%`.
    pub all: Vec<String>,
    /// The number of steps that are done.
    pub done: usize,
    /// The canaries' share of the requests, for example `5%`; absent if they have none of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<String>,
    /// Whether the deployment is at a manual pause before further steps, which a promotion would
    /// skip.
    pub needs_resume: bool,
    /// The current or last check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<DeploymentCheck>,
}

/// A comparison of the old and the new version over the same time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentCheck {
    /// The number of the check's step, from 1.
    pub step: usize,
    /// The time that the figures cover, in seconds.
    pub seconds: u64,
    /// The figures of the old version.
    pub old: CheckFigures,
    /// The figures of the new version.
    pub new: CheckFigures,
    /// The figures as text, with their limits and results.
    pub criteria: Vec<CheckCriterion>,
}

/// What a check has measured of one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckFigures {
    /// The number of attempts that proxies made on the version's replicas.
    pub requests: u64,
    /// The number of attempts that failed, also if a retry succeeded.
    pub errors: u64,
    /// The 95th percentile of the time until a response began, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p95_micros: Option<u32>,
    /// The number of restarts of the version's tasks.
    pub restarts: u64,
}

/// A row of the comparison. What does not apply is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckCriterion {
    /// The criterion: `requests`, `errors`, `latency`, `restarts`, `query` or `job`.
    pub name: String,
    /// The old version's value.
    pub old: String,
    /// The new version's value.
    pub new: String,
    /// The result: `pending`, `passed`, `failed` or `inconclusive`.
    pub result: String,
    /// The limit that `update.checks` requires.
    pub limit: String,
}

/// The steps of a deployment, if it has any.
pub fn steps(deployment: &Deployment) -> Option<DeploymentSteps> {
    let steps = deployment.steps.as_deref()?;
    let has_canaries = deployment.active() && deployment.promoted_at.is_none();
    Some(DeploymentSteps {
        all: steps.spec.steps.iter().map(ToString::to_string).collect(),
        done: steps.done,
        traffic: if has_canaries { steps.share().map(percent) } else { None },
        needs_resume: deployment.running_steps().is_some_and(StepProgress::awaits_operator)
            && steps.done + 1 < steps.spec.steps.len(),
        check: steps.report.as_ref().map(|report| check(report, &steps.spec.checks)),
    })
}

fn check(report: &CanaryReport, checks: &UpdateChecks) -> DeploymentCheck {
    let row = |name: &str,
               value: fn(&VersionFigures) -> String,
               verdict: Option<CheckVerdict>,
               limit: Option<String>| CheckCriterion {
        name: name.to_owned(),
        old: value(&report.old),
        new: value(&report.new),
        result: verdict.map_or("", <&str>::from).to_owned(),
        limit: limit.unwrap_or_default(),
    };
    let more = |limit: u16| format!("+{}", percent(limit));
    let mut criteria = vec![
        row("requests", |one| one.requests.to_string(), None, None),
        row("errors", VersionFigures::error_rate, report.errors, checks.errors.map(more)),
        row("latency", VersionFigures::latency, report.latency, checks.latency.map(more)),
        row("restarts", |one| one.restarts.to_string(), Some(report.restarts), None),
        row("query", |_| String::new(), report.query, checks.query.clone()),
        row("job", |_| String::new(), report.job, checks.job.as_ref().map(ToString::to_string)),
    ];
    criteria.retain(|row| !(row.new.is_empty() && row.result.is_empty()));
    let [old, new] = [report.old, report.new].map(|figures| {
        let VersionFigures { requests, errors, p95_micros, restarts } = figures;
        CheckFigures { requests, errors, p95_micros, restarts }
    });
    DeploymentCheck { step: report.step, seconds: report.elapsed.0 / 1000, old, new, criteria }
}
