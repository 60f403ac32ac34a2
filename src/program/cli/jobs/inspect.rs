//! `orch inspect`: prints a job as a job file.

use clap::Args;
use serde_json::Value;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Outcome};
use crate::common::output::format::printable;
use crate::common::target::{JobRef, ProjectFlag};
use crate::view::query::ReadSpec;

/// Flags of `orch inspect`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch inspect web > web.yaml                  save the current version as a job file
  orch inspect web --version 2 | orch run -    submit an older version again
Values of variables, commands and files are hidden unless you have write:job.")]
pub(crate) struct InspectArgs {
    /// The job
    #[arg(value_name = "JOB")]
    job: JobRef,
    #[command(flatten)]
    project: ProjectFlag,
    /// Version to print; see orch history [default: the current one]
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
}

/// The reservations and limits of a job file's tasks, one line for each task that has limits.
pub(crate) fn limits(spec: &Value) -> String {
    let amounts = |task: &Value, key: &str| -> String {
        let map = task[key].as_object().into_iter().flatten();
        let texts = map.map(|(key, value)| match value {
            Value::String(text) => format!("{key} {text}"),
            other => format!("{key} {other}"),
        });
        texts.collect::<Vec<_>>().join(", ")
    };
    let line = |name: &str, task: &Value| {
        let reserved = amounts(task, "resources");
        let limits = amounts(task, "limits");
        if limits.is_empty() {
            return String::new();
        }
        let text = if reserved.is_empty() {
            format!("{name} has limits: {limits}")
        } else {
            format!("{name} reserves {reserved}; limits: {limits}")
        };
        format!("{}\n", printable(&text))
    };
    match spec["tasks"].as_object() {
        Some(tasks) => tasks.iter().map(|(name, task)| line(name, task)).collect(),
        None => line("Each replica", spec),
    }
}

pub(crate) async fn run(args: InspectArgs, context: &Context) -> Outcome {
    let id = args.job.id(&args.project)?;
    let query = ReadSpec {
        project: Some(id.project.to_string()),
        version: args.version,
        consistency: context.consistency,
    };
    let call = ApiCall::get(["jobs", id.name.as_str(), "spec"])
        .query(&query)
        .hint(format!("orch history {id} for its versions, orch status for all jobs"));
    let spec: Value = context.client.json(call).await?;
    let yaml = crate::common::output::yaml(&spec)?;
    context.output.value(&spec, || yaml)?;
    Ok(Exit::DONE)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limits_are_shown_beside_what_is_reserved() {
        let task = json!({ "resources": { "cpu": 0.5, "memory": "64Mi" }, "limits": { "cpu": 2 } });
        let reserved = "reserves cpu 0.5, memory 64Mi; limits: cpu 2\n";
        assert_eq!(limits(&task), format!("Each replica {reserved}"));
        let several = json!({ "tasks": { "web": task, "side": { "resources": { "cpu": 1 } } } });
        assert_eq!(limits(&several), format!("web {reserved}"));
    }

    #[test]
    fn limits_without_reservations_are_a_whole_sentence() {
        let task = json!({ "limits": { "memory": "128Mi" } });
        assert_eq!(limits(&task), "Each replica has limits: memory 128Mi\n");
    }
}
