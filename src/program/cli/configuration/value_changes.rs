//! Names the deployments that follow a change of a secret or variable, and waits for them.

use clap::Args;
use reqwest::Response;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::{count, job_name, printable};
use crate::deployments::report;
use crate::model::time::Millis;
use crate::view::configuration::value_change::{ValueDeployment, ValueDeployments};
use crate::view::jobs::follow::{Follow, VersionGoal};

/// The query parameter that asks for all deployments.
const PARAMETER: &str = "deployments";

/// Flags of the commands that change a value.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct ValueWaitFlags {
    /// Wait until the jobs that it restarts are up, and fail if one of them fails
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, for example 5m; the deployments continue
    #[arg(long, value_name = "DURATION", requires = "wait")]
    timeout: Option<Millis>,
}

impl ValueWaitFlags {
    /// Sends a write. With `--wait`, it asks for all deployments.
    pub(crate) async fn send(self, call: ApiCall, context: &Context) -> Result<Response, Failure> {
        context.client.send(if self.wait { call.parameter(PARAMETER, "true") } else { call }).await
    }

    /// With `--wait`, waits for the deployments, and prints their results.
    pub(crate) async fn follow(self, deployments: &ValueDeployments, context: &Context) -> Outcome {
        if !self.wait || deployments.is_empty() {
            return Ok(Exit::DONE);
        }
        let mut follow = Follow::default();
        for one in &deployments.jobs {
            let job = job_name(&one.project, &one.job);
            follow.extend(Follow::version(job, one.version, VersionGoal::Up));
        }
        let exit = if follow.is_empty() {
            Exit::DONE
        } else {
            report::follow(&follow, self.timeout, context).await?
        };
        if exit == Exit::DONE && deployments.hidden > 0 {
            let jobs = count(deployments.hidden, "job", "jobs");
            return Err(Failure::failed(format!(
                "the value has changed, but the result of {jobs} is unknown; --wait needs read:job"
            )));
        }
        Ok(exit)
    }
}

/// Sends a write whose response only has a body if the request asks for the deployments.
pub(super) async fn send_removal(
    call: ApiCall,
    context: &Context,
) -> Result<ValueDeployments, Failure> {
    context.client.json(call.parameter(PARAMETER, "true")).await
}

const RESTARTING: &str = "restarting";
const UNFINISHED: &str = "not yet up with an earlier change:";
const BLOCKED: &str = "not restarted until a job that it depends on is fixed:";

fn label_of(deployment: &ValueDeployment) -> &'static str {
    match (deployment.blocked, deployment.restarted) {
        (true, _) => BLOCKED,
        (false, true) => RESTARTING,
        (false, false) => UNFINISHED,
    }
}

/// The clauses that follow the result of a write, for example `; restarting web`. The jobs of
/// `project`, which the result has named, are named without it.
pub(crate) fn describe(deployments: &ValueDeployments, project: Option<&str>) -> String {
    let name = |one: &ValueDeployment| match project {
        Some(project) if one.project == project => one.job.clone(),
        _ => job_name(&one.project, &one.job),
    };
    let mut text = String::new();
    for label in [RESTARTING, UNFINISHED, BLOCKED] {
        let jobs = deployments.jobs.iter().filter(|one| label_of(one) == label);
        let names: Vec<String> = jobs.map(name).collect();
        if !names.is_empty() {
            text.push_str(&format!("; {label} {}", printable(&names.join(", "))));
        }
    }
    if deployments.hidden > 0 {
        let jobs = count(deployments.hidden, "job", "jobs");
        text.push_str(&format!("; affects {jobs} that you may not read"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const WAIT: ValueWaitFlags = ValueWaitFlags { wait: true, timeout: None };

    #[test]
    fn a_blocked_job_is_not_said_to_restart() {
        let jobs = json!([
            {"project": "shop", "job": "db", "version": 2, "restarted": true},
            {"project": "shop", "job": "web", "version": 3, "restarted": true, "blocked": true}
        ]);
        let deployments: ValueDeployments =
            serde_json::from_value(json!({"jobs": jobs, "hidden": 0})).unwrap();
        assert_eq!(describe(&deployments, Some("shop")), format!("; restarting db; {BLOCKED} web"));
    }

    #[tokio::test]
    async fn jobs_that_the_caller_may_not_read_are_counted_and_never_a_success() {
        let deployments = ValueDeployments { jobs: Vec::new(), hidden: 2 };
        assert_eq!(describe(&deployments, None), "; affects 2 jobs that you may not read");
        let failure = WAIT.follow(&deployments, &Context::for_tests()).await.unwrap_err();
        assert!(failure.message.contains("2 jobs is unknown"), "{failure:?}");
    }
}
