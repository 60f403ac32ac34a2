//! `orch source ls`, `status` and `diff`, and the sources in `orch status`.

use super::{previews, read};
use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::job_status::commit_line;
use crate::common::output::format::{age, age_or_dash, job_name, or_dash, printable};
use crate::common::output::{Cell, Output, warn};
use crate::deployments::manual_change::rows;
use crate::jobs::plan::change_lines;
use crate::model::name::SourceId;
use crate::model::reason::search;
use crate::model::sources::source::short_commit;
use crate::view::sources::source::{
    SourceDiff, SourceItemRow, SourceItemState, SourceProblem, SourceRow, SourceStatus, SyncRow,
};

const HEADERS: &[&str] =
    &["SOURCE", "REF", "COMMIT", "STATE", "HEALTH", "JOBS", "SYNCED", "MESSAGE"];
/// Rows of what a source owns, without `-o wide`.
const ITEMS_SHOWN: usize = 30;

fn cells(row: &SourceRow, output: &Output) -> Vec<Cell> {
    vec![
        job_name(&row.project, &row.name).into(),
        row.r#ref.clone().into(),
        row.commit.as_ref().map_or("-", |commit| short_commit(&commit.id)).into(),
        Cell::state(row.state.as_str()),
        Cell::state(&row.health),
        Cell::number(row.jobs),
        age_or_dash(output.now, row.synced_at).into(),
        row.message.clone().into(),
    ]
}

pub(super) async fn list(project: Option<String>, context: &Context) -> Result<(), Failure> {
    let rows = rows(project, context).await?;
    let output = &context.output;
    let nothing = "no sources; add one with: orch source put NAME --git URL";
    output.rows(&rows, HEADERS, nothing, |row| cells(row, output))
}

/// The table below the jobs of `orch status`.
pub(crate) async fn overview(project: Option<String>, context: &Context) -> String {
    let rows = context.optional("the sources", rows(project, context).await).unwrap_or_default();
    section(HEADERS, rows.iter().map(|row| cells(row, &context.output)).collect(), &context.output)
}

/// A table after a blank line; nothing without rows.
pub(super) fn section(headers: &[&str], rows: Vec<Vec<Cell>>, output: &Output) -> String {
    if rows.is_empty() { String::new() } else { format!("\n{}\n", output.table(headers, rows)) }
}

pub(super) fn summary(row: &SourceRow) -> String {
    printable(&row.summary())
}

pub(super) fn problem_line(problem: &SourceProblem) -> String {
    format!("  {}\n", printable(&problem.text))
}

pub(super) fn refusal(id: &SourceId, commit: &str, problems: &[SourceProblem]) -> Failure {
    Failure::failed(format!("source {id} can't apply commit {}", short_commit(commit)))
        .details(problems.iter().map(problem_line).collect::<String>())
}

pub(super) async fn status(id: &SourceId, context: &Context) -> Result<(), Failure> {
    let status: SourceStatus = context.client.json(read(id, None, context)).await?;
    context.output.value(&status, || describe(&status, &context.output))
}

fn settings(status: &SourceStatus) -> String {
    let put = &status.settings;
    let branches = put.previews.as_ref().map(|one| one.branches.clone());
    let values = [
        ("ref", &put.r#ref),
        ("path", &put.path),
        ("every", &put.every),
        ("after", &put.after),
        ("soak", &put.soak),
        ("credentials", &put.credentials),
        ("notify", &put.notify),
        ("previews", &branches),
        ("preview of", &status.preview_of),
    ];
    let switches = [
        (", prune", put.prune),
        (", manual", put.manual),
        (", signed commits only", put.signed_by.is_some()),
        (", own CA", put.ca.is_some()),
        (", webhook", status.hook),
    ];
    let mut text = put.git.clone();
    for (name, value) in values {
        let value = value.as_ref().filter(|value| !value.is_empty());
        text.extend(value.map(|value| format!(", {name} {value}")));
    }
    text.extend(switches.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)));
    printable(&text)
}

fn describe(status: &SourceStatus, output: &Output) -> String {
    let row = &status.row;
    let mut text = summary(row) + "\n";
    let others = status
        .problems
        .iter()
        .filter(|problem| !search::mentions_problem(&row.message, &problem.text));
    text.extend(others.map(problem_line));
    text.push_str(&format!("git: {}\n", settings(status)));
    let roles = or_dash(status.roles.join(", "));
    let put_by = printable(&status.put_by);
    text.push_str(&format!("roles: {roles}, within the permissions of {put_by}\n"));
    if let Some(commit) = &row.commit {
        let since = match status.healthy_since {
            Some(at) if row.health == "healthy" => format!(" for {}", age(output.now, at)),
            _ => String::new(),
        };
        let health = output.state(&row.health);
        text.push_str(&format!("applied: {}\njobs: {health}{since}\n", commit_line(commit)));
    }
    text.extend(status.put_by_warning.iter().map(|why| format!("warning: {}\n", printable(why))));
    if let Some(error) = &status.notify_error {
        text.push_str(&format!("warning: a result was not delivered: {}\n", printable(error)));
    }
    let warnings = status.history.iter().take(1).flat_map(|sync| &sync.warnings);
    text.extend(warnings.map(|warning| format!("warning: {}\n", printable(warning))));
    text.push_str(&previews::describe(status, output));

    let (fine, notable): (Vec<&SourceItemRow>, Vec<&SourceItemRow>) =
        status.items.iter().partition(|item| {
            item.state == SourceItemState::Synced
                && item.health.as_deref().is_none_or(|word| word == "healthy")
        });
    let shown = if output.is_wide() { usize::MAX } else { ITEMS_SHOWN };
    let items = notable.into_iter().chain(fine).take(shown).map(|item| item_cells(item, output));
    let headers = ["KIND", "NAME", "STATE", "HEALTH", "CHANGED BY"];
    text.push_str(&section(&headers, items.collect(), output));
    if status.items.len() > shown {
        text.push_str(&format!("and {} more; -o wide shows all\n", status.items.len() - shown));
    }
    let syncs = status.history.iter().map(|sync| sync_cells(sync, output));
    let headers = ["SYNC", "AGE", "COMMIT", "AUTHOR", "CAUSE", "STATE", "RESULT"];
    text + &section(&headers, syncs.collect(), output)
}

fn item_cells(item: &SourceItemRow, output: &Output) -> Vec<Cell> {
    let change = item.changed_by.as_ref().zip(item.changed_at);
    let change = change.map(|(by, at)| format!("{by}, {} ago", age(output.now, at)));
    vec![
        item.kind.as_str().into(),
        item.name.clone().into(),
        Cell::state(item.state.as_str()),
        Cell::state(item.health.as_deref().unwrap_or("-")),
        or_dash(change.unwrap_or_default()).into(),
    ]
}

fn sync_cells(sync: &SyncRow, output: &Output) -> Vec<Cell> {
    let by = sync.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
    let result = match (sync.problems.first(), sync.changes.first()) {
        (Some(problem), _) => problem.text.clone(),
        (None, Some(first)) if sync.changed > 1 => {
            format!("{first}, and {} more", sync.changed - 1)
        }
        (None, Some(only)) => only.clone(),
        (None, None) => "no changes".to_owned(),
    };
    vec![
        Cell::number(sync.number),
        age(output.now, sync.at).into(),
        short_commit(&sync.commit.id).into(),
        or_dash(sync.commit.author.split(" <").next().unwrap_or_default()).into(),
        format!("{}{by}", sync.cause).into(),
        Cell::state(sync.state.as_str()),
        result.into(),
    ]
}

pub(super) async fn diff(id: &SourceId, context: &Context) -> Result<(), Failure> {
    // The server bounds the time of its fetch.
    let call = read(id, Some("diff"), context).without_timeout();
    let diff: SourceDiff = context.client.json(call).await?;
    context.output.value(&diff, || describe_diff(&diff))?;
    diff.warnings.iter().for_each(|warning| warn(warning));
    if diff.blocked {
        let sync = id.command("sync");
        warn(&format!("more than a third would be pruned; confirm with: {sync} --prune"));
    }
    if diff.problems.is_empty() {
        Ok(())
    } else {
        Err(refusal(id, &diff.commit.id, &diff.problems))
    }
}

fn describe_diff(diff: &SourceDiff) -> String {
    let mut lines = vec![commit_line(&diff.commit)];
    for item in &diff.items {
        let mut line = format!("{} {} {}", item.action, item.kind, item.name);
        if !item.file.is_empty() {
            line.push_str(&format!(" ({})", item.file));
        }
        line.extend(item.changed_by.iter().map(|by| format!(", changed by {by}")));
        lines.push(printable(&line));
        lines.extend(item.changes.iter().flat_map(change_lines).map(|line| format!("  {line}")));
    }
    if diff.items.is_empty() && diff.problems.is_empty() {
        lines.push("no changes".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_is_shown_among_many_jobs() {
        let item = |state: &str| SourceItemRow { state: state.into(), ..SourceItemRow::default() };
        let mut items = vec![item("synced"); ITEMS_SHOWN];
        items.push(item("drifted"));
        let status = SourceStatus { items, ..SourceStatus::default() };
        let text = describe(&status, &Context::for_tests().output);
        assert!(text.contains("drifted") && text.contains("and 1 more"), "{text}");
    }
}
