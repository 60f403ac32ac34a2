//! `orch history`: lists a job's versions with their changes and deployments.

use clap::Args;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Outcome};
use crate::common::job_status::{commit_line, image_line};
use crate::common::output::Output;
use crate::common::output::format::{age, printable};
use crate::common::target::{JobRef, ProjectFlag};
use crate::jobs::plan::change_lines;
use crate::view::jobs::job::JobVersionRow;
use crate::view::query::ListVersions;

/// Flags of `orch history`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  orch history web    all versions with their changes and deployments")]
pub(crate) struct HistoryArgs {
    /// The job
    #[arg(value_name = "JOB")]
    job: JobRef,
    #[command(flatten)]
    project: ProjectFlag,
    /// Show the values of variables, commands and files; needs write:job
    #[arg(long)]
    show_passwords: bool,
}

pub(crate) async fn run(args: HistoryArgs, context: &Context) -> Outcome {
    let id = args.job.id(&args.project)?;
    let query = ListVersions {
        project: Some(id.project.to_string()),
        consistency: context.consistency,
        show_passwords: args.show_passwords,
        ..ListVersions::default()
    };
    let call =
        ApiCall::get(["jobs", id.name.as_str(), "versions"]).query(&query).hint("orch status");
    let versions: Vec<JobVersionRow> = context.client.list(call).await?;
    let output = &context.output;
    output.value(&versions, || {
        versions.iter().map(|version| describe(version, output)).collect::<String>()
    })?;
    Ok(Exit::DONE)
}

fn describe(version: &JobVersionRow, output: &Output) -> String {
    let current = if version.current { ", current" } else { "" };
    let same = version.same_as.map_or(String::new(), |same| format!(", same as version {same}"));
    let mut text = format!(
        "version {}, {} {} ago{same}{current}\n",
        version.version,
        version.change,
        age(output.now, version.at)
    );
    text.extend(version.commit.iter().map(|commit| format!("  {}\n", commit_line(commit))));
    if let Some(deployment) = &version.deployment {
        let why = match deployment.reason.as_str() {
            "" => String::new(),
            reason => format!(": {}", printable(reason)),
        };
        let status = output.state(deployment.status.as_str());
        text.push_str(&format!("  deployment {} {status}{why}\n", deployment.id));
    } else if version.was_healthy {
        text.push_str("  was healthy\n");
    }
    text.extend(version.images.iter().map(|image| format!("  {}", image_line(image))));
    for line in version.changes.iter().flat_map(change_lines) {
        text.push_str(&format!("  {line}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::output::Format;

    #[test]
    fn a_version_shows_what_made_it_and_how_it_went() {
        let now: crate::view::encoding::time::Time = "2026-11-20T09:00:00Z".parse().unwrap();
        let output = Output::new(Format::Table, now.0);
        let version = |more: serde_json::Value| {
            let mut row = json!({
                "version": 3, "at": "2026-11-20T08:59:00Z", "change": "updated", "current": false,
                "changes": [{"field": "image", "before": "a:1", "after": "a:2"}]
            });
            for (key, value) in more.as_object().unwrap() {
                row[key] = value.clone();
            }
            describe(&serde_json::from_value(row).unwrap(), &output)
        };
        let commit = json!({"id": "0123456789", "author": "Ada <a@b>", "subject": "Use a:2"});
        let text = version(json!({ "commit": commit }));
        assert!(text.contains("\n  commit 01234567 by Ada <a@b>: Use a:2\n"), "{text}");
        assert_eq!(
            version(json!({"deployment": {"id": "d3", "status": "failed", "reason": "no image"}})),
            "version 3, updated 1m ago\n  deployment d3 failed: no image\n  ~ image: a:1 -> a:2\n"
        );
        assert_eq!(
            version(json!({
                "change": "reverted", "same_as": 1, "current": true, "was_healthy": true,
                "changes": []
            })),
            "version 3, reverted 1m ago, same as version 1, current\n  was healthy\n"
        );
    }
}
