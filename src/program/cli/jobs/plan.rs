//! `orch plan`: shows what `orch run` would change, without changing it.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use serde_json::Value;

use super::compose::{
    ComposeFlags, check_network_names, guard_files, note_unplanned_builds, orphans,
    print_differences, print_project,
};
use super::job_file::{JobFiles, read_for_cluster};
use super::lost_variables::losses;
use super::submit::{Attachments, Submission};
use crate::common::context::Context;
use crate::common::failure::{Exit, Outcome};
use crate::common::job_status::why_unplaced;
use crate::common::output::format::{count, job_name, ports, printable, replica_name};
use crate::common::output::{Output, warn};
use crate::common::target::ProjectFlag;
use crate::view::deployments::release::PlannedRemoval;
use crate::view::jobs::job::FieldChange;
use crate::view::jobs::plan::JobPlan;

mod new_service;
mod secrets;

/// Flags of `orch plan`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch plan web.yaml            changed fields, and replicas that would be stopped and placed
  orch plan web.yaml -o json    the same as JSON
  orch plan -o wide             all fields of new Compose services, also defaults
Nothing is changed. The exit code is 0 whether or not there are changes.")]
pub(crate) struct PlanArgs {
    /// Job files or Compose files; - is standard input [default: the Compose file of this directory]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The same as FILE; repeat for more
    #[arg(long, short, value_name = "FILE", conflicts_with = "files")]
    file: Vec<PathBuf>,
    #[command(flatten)]
    project: ProjectFlag,
    #[command(flatten)]
    compose: ComposeFlags,
    /// Show what orch run --pull would change
    #[arg(long)]
    pull: bool,
    /// Show what orch run --remove-orphans would change
    #[arg(long)]
    remove_orphans: bool,
    /// Show the values of variables, commands and files; needs write:job
    #[arg(long)]
    show_passwords: bool,
}

/// An item of a plan, for programs.
#[derive(Serialize)]
#[serde(untagged)]
enum PlanItem<'p> {
    Job(&'p JobPlan),
    Removal {
        /// Always `stop`.
        action: &'static str,
        #[serde(flatten)]
        removal: &'p PlannedRemoval,
    },
}

pub(crate) async fn run(args: PlanArgs, context: &Context) -> Outcome {
    let paths = if args.file.is_empty() { &args.files } else { &args.file };
    let JobFiles { mut files, application, missing, dot_env_refusal, .. } =
        read_for_cluster(paths, &args.project, &args.compose, context).await?;
    if let Some(refusal) = dot_env_refusal {
        refusal.check(context).await?;
    }
    let mut removes = Vec::new();
    if let Some(application) = &application {
        print_project(application);
        check_network_names(application, context).await?;
    }
    if args.remove_orphans {
        removes = orphans(application.as_ref(), &files, true, context).await?;
    }
    guard_files(&mut files, application.as_ref(), context).await?;
    let submission = Submission {
        files: &files,
        project: &args.project,
        removes: &removes,
        atomic: application.as_ref().and_then(|application| application.atomic),
        commit: None,
        pull: args.pull,
        if_version: None,
        accept_empty: false,
        attachments: &Attachments::default(),
    };
    let mut plan = submission.plan_showing(args.show_passwords, context).await?;
    if let Some(application) = &application {
        secrets::add_changes(&mut plan.jobs, application, context).await;
    }
    let removals =
        plan.removals.iter().map(|removal| PlanItem::Removal { action: "stop", removal });
    let items: Vec<_> = plan.jobs.iter().map(PlanItem::Job).chain(removals).collect();
    let is_full = context.output.is_wide() || args.show_passwords;
    let text = |item: &PlanItem<'_>| match item {
        PlanItem::Job(plan) => describe(plan, is_full, &context.output),
        PlanItem::Removal { removal, .. } => {
            printable(&format!("{}: {}", job_name(&removal.project, &removal.job), removal.message))
        }
    };
    context.output.value(&items, || Vec::from_iter(items.iter().map(text)).join("\n"))?;
    for loss in losses(&files, &missing, context).await? {
        warn(&format!("{loss}; orch run needs --yes for that"));
    }
    application.iter().for_each(print_differences);
    application.iter().for_each(note_unplanned_builds);
    Ok(Exit::DONE)
}

/// The line for a volume that the cluster does not have yet. An engine may have it from before.
pub(super) fn new_volume_line(name: &str) -> String {
    format!("volume {name} is new, and starts empty unless its node has it already")
}

/// Without `is_full`, the plan of a new Compose service is short.
pub(super) fn describe(plan: &JobPlan, is_full: bool, output: &Output) -> String {
    let name = job_name(&plan.project, &plan.job);
    let is_short = !is_full && new_service::is_new_service(plan);
    let mut text = match plan.action.as_str() {
        "create" if is_short => format!("{name}: {}", new_service::summary(plan)),
        "create" => format!("{name}: new {} job\n", plan.r#type),
        "none" => format!("{name}: no changes (version {})\n", plan.version_now),
        "start" => format!("{name}: would start again as version {}\n", plan.version_then),
        _ if plan.in_place => format!(
            "{name}: version {} to {}, in place (nothing is restarted)\n",
            plan.version_now, plan.version_then
        ),
        _ => format!("{name}: version {} to {}\n", plan.version_now, plan.version_then),
    };
    if !is_short {
        for line in plan.changes.iter().flat_map(change_lines) {
            text.push_str(&format!("  {line}\n"));
        }
    }
    if !plan.stops.is_empty() {
        let replicas = count(plan.stops.len() as u64, "replica", "replicas");
        text.push_str(&format!("  would stop {replicas}:\n"));
        let rows = plan.stops.iter().map(|stop| {
            let copy = replica_label(plan, &stop.job, stop.index);
            vec![
                format!("    {copy}").into(),
                stop.id.clone().into(),
                stop.node.clone().into(),
                stop.reason.clone().into(),
            ]
        });
        text.push_str(&output.table(&["    REPLICA", "ID", "NODE", "WHY"], rows));
        text.push('\n');
    }
    if !plan.placements.is_empty() && !is_short {
        let replicas = count(plan.placements.len() as u64, "replica", "replicas");
        text.push_str(&format!("  would place {replicas}:\n"));
        let rows = plan.placements.iter().map(|placement| {
            let copy = replica_label(plan, &placement.job, placement.index);
            let replaces = placement.replaces.clone().unwrap_or_else(|| "-".to_owned());
            vec![
                format!("    {copy}").into(),
                placement.node.clone().into(),
                ports(&placement.ports, |_| None).into(),
                replaces.into(),
            ]
        });
        text.push_str(&output.table(&["    REPLICA", "NODE", "PORTS", "REPLACES"], rows));
        text.push('\n');
    }
    if let Some(unplaced) = &plan.unplaced {
        for line in why_unplaced(unplaced).lines() {
            text.push_str(&format!("  {line}\n"));
        }
    }
    if is_short && plan.new_volumes.len() > 1 {
        let names = printable(&plan.new_volumes.join(", "));
        text.push_str(&format!(
            "  volumes {names} are new, and start empty unless their node has them already\n"
        ));
    } else {
        for name in &plan.new_volumes {
            text.push_str(&format!("  {}\n", printable(&new_volume_line(name))));
        }
    }
    for warning in &plan.warnings {
        text.push_str(&format!("  warning: {}\n", printable(warning)));
    }
    if is_short {
        // No empty line follows.
        text.pop();
    }
    text
}

/// The name of a replica. Replicas of other jobs, which may have to move too, come with their own
/// project.
fn replica_label(plan: &JobPlan, job: &str, index: u32) -> String {
    if job == plan.job { replica_name(&plan.project, job, index) } else { format!("{job}.{index}") }
}

/// Bytes shown of a value.
const VALUE_WIDTH: usize = 60;
/// Bytes shown before the first difference.
const VALUE_BEFORE: usize = 20;

/// The value; of a long one, the part around `from`.
fn excerpt(text: &str, from: usize) -> String {
    if text.len() <= VALUE_WIDTH {
        return text.to_owned();
    }
    let start = text.floor_char_boundary(from.saturating_sub(VALUE_BEFORE));
    let end = text.floor_char_boundary(start + VALUE_WIDTH);
    let before = if start > 0 { "…" } else { "" };
    let after = if end < text.len() { "…" } else { "" };
    format!("{before}{}{after}", &text[start..end])
}

/// Formats a changed field, with a line for each mount that is removed or added.
pub(crate) fn change_lines(change: &FieldChange) -> Vec<String> {
    let mut lines = Vec::new();
    if change.field.rsplit('.').next() == Some("volumes") {
        let [before, after] = [&change.before, &change.after]
            .map(|side| side.as_ref().and_then(Value::as_array).cloned().unwrap_or_default());
        for (sign, own, others) in [('-', &before, &after), ('+', &after, &before)] {
            for mount in own.iter().filter(|mount| !others.contains(mount)) {
                let mut text = mount_text(mount);
                if others.iter().any(|other| mount_text(other) == text) {
                    // Only its other options differ.
                    text = mount.to_string();
                }
                lines.push(printable(&format!("{sign} {}: {text}", change.field)));
            }
        }
    }
    if lines.is_empty() { vec![change_line(change)] } else { lines }
}

fn mount_text(mount: &Value) -> String {
    let short = new_service::mount(mount);
    match mount["volume"]["subpath"].as_str() {
        Some(subpath) => format!("{short} (subpath {subpath})"),
        None if mount["type"] == "tmpfs" => format!("{short} (tmpfs)"),
        None => short,
    }
}

/// Formats a changed field: `+ field: value`, `- field: value` or `~ field: before -> after`.
fn change_line(change: &FieldChange) -> String {
    let show = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let text = match (&change.before, &change.after) {
        (None, Some(after)) => format!("+ {}: {}", change.field, excerpt(&show(after), 0)),
        (Some(before), None) => format!("- {}: {}", change.field, excerpt(&show(before), 0)),
        (Some(_), Some(after)) if after == "" => format!("~ {}: is now empty", change.field),
        (Some(before), Some(after)) if before == after => {
            format!("~ {}: changed (hidden)", change.field)
        }
        (Some(before), Some(after)) => {
            let before = show(before);
            let after = show(after);
            let same = before.bytes().zip(after.bytes()).take_while(|(a, b)| a == b).count();
            format!("~ {}: {} -> {}", change.field, excerpt(&before, same), excerpt(&after, same))
        }
        (None, None) => format!("~ {}", change.field),
    };
    printable(&text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::output::Format;
    use crate::model::time::Timestamp;

    #[test]
    fn of_long_values_the_part_is_shown_that_differs() {
        let line = |before: &str, after: &str| {
            change_line(&FieldChange {
                field: "command".to_owned(),
                before: Some(before.into()),
                after: Some(after.into()),
            })
        };
        assert_eq!(line("a", "b"), "~ command: a -> b");
        assert_eq!(line("a (hidden)", "a (hidden)"), "~ command: changed (hidden)");
        let long = "é".repeat(500);
        let shown = line(&format!("{long}one{long}"), &format!("{long}two"));
        assert!(shown.contains("éone") && shown.ends_with("étwo"), "{shown}");
        assert!(shown.len() < 3 * VALUE_WIDTH, "{shown}");
        assert!(line("short", &long).starts_with("~ command: short -> éé"));
    }

    #[test]
    fn each_removed_or_added_mount_has_a_line() {
        let lines = |before: Value, after: Value| {
            let field = "volumes".to_owned();
            change_lines(&FieldChange { field, before: Some(before), after: Some(after) })
        };
        let part = json!({"source": "data", "target": "/up", "volume": {"subpath": "up"}});
        assert_eq!(
            lines(json!(["a:/a", part]), json!(["a:/a", "b:/b:ro"])),
            ["- volumes: data:/up (subpath up)", "+ volumes: b:/b:ro"]
        );
        let shared = json!([{"source": "a", "target": "/a", "writers": "many"}]);
        assert!(lines(json!(["a:/a"]), shared)[1].contains(r#""writers":"many""#));
        assert!(lines(json!(["a:/a", "b:/b"]), json!(["b:/b", "a:/a"]))[0].starts_with('~'));
    }

    #[test]
    fn only_the_plan_of_a_new_compose_service_is_short() {
        let shown = |legacy: &str| {
            let plan: JobPlan = serde_json::from_value(json!({
                "project": "default", "job": "web", "type": "service", "action": "create",
                "version_now": 0, "version_then": 1, "in_place": false,
                "changes": [
                    {"field": "image", "after": "a:1"},
                    {"field": "job", "after": "web"},
                    {"field": "legacy_environment", "after": legacy},
                    {"field": "user", "after": "me"},
                    {"field": "image a:1", "after": "sha256:12"}
                ],
                "placements": [{"job": "web", "index": 0, "node": "n2", "ports": {}}],
                "stops": [], "warnings": [], "new_volumes": ["a", "b"]
            }))
            .unwrap();
            describe(&plan, false, &Output::new(Format::Table, Timestamp(0)))
        };
        assert_eq!(
            shown("compose"),
            "web: new service job; would place 1 replica on n2\n\
             \x20 + image: a:1\n\
             \x20 + image a:1: sha256:12\n\
             \x20 + also user\n\
             \x20 volumes a, b are new, and start empty unless their node has them already"
        );
        let long = shown("marathon");
        assert!(long.contains("job\n  + image: a:1\n  + job: web\n"), "{long}");
        assert!(long.contains("would place 1 replica:\n"), "{long}");
    }

    #[test]
    fn a_plan_shows_fields_stops_and_placements() {
        let plan: JobPlan = serde_json::from_value(json!({
            "project": "default", "job": "web", "type": "service", "action": "update",
            "version_now": 1, "version_then": 2, "in_place": false,
            "changes": [
                {"field": "image", "before": "a:1", "after": "a:2"},
                {"field": "environment.MODE", "after": "prod"},
                {"field": "replicas", "before": 3}
            ],
            "placements": [{"job": "web", "index": 0, "node": "n2", "ports": {"http": 80}, "replaces": "a1"}],
            "stops": [{"job": "web", "id": "a1", "index": 0, "node": "n1", "reason": "a new version"}],
            "warnings": ["careful"]
        }))
        .unwrap();
        assert_eq!(
            describe(&plan, false, &Output::new(Format::Table, Timestamp(0))),
            "web: version 1 to 2\n\
             \x20 ~ image: a:1 -> a:2\n\
             \x20 + environment.MODE: prod\n\
             \x20 - replicas: 3\n\
             \x20 would stop 1 replica:\n\
             \x20   REPLICA  ID  NODE  WHY\n\
             \x20   web.0    a1  n1    a new version\n\
             \x20 would place 1 replica:\n\
             \x20   REPLICA  NODE  PORTS    REPLACES\n\
             \x20   web.0    n2    http=80  a1\n\
             \x20 warning: careful\n"
        );
    }
}
