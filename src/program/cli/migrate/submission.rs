//! Submits the jobs of an import. One that exists already keeps its definition: the import shows
//! how it differs, and changes it only with `--update`.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use super::report::SubmitOutcome;
use super::stored::{differing_keys, is_node_rule, origin, parse, read_file};
use super::{is_suspended, is_triggered, next_run, to_jiff};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::job_status::fetch;
use crate::common::output::format::{count, printable};
use crate::common::output::{note, warn};
use crate::cron::definition::{ChronosDefinition, LABEL, first_translation_label};
use crate::jobfile::writer::redacted;
use crate::jobs::plan::change_lines;
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use crate::view::jobs::job::{FieldChange, JobRow, JobState, SubmitReply};
use crate::view::jobs::plan::{JobPlan, PlanReply};
use crate::view::query::Submit;

/// The fields in which earlier releases translated the same app differently.
const RETRANSLATED_FIELDS: [&str; 4] =
    ["limits.disk", "limits.memory", "logging.", "MARATHON_CONTAINER_"];
/// The keys in which they translated most jobs of Chronos differently.
const RETRANSLATED_KEYS: [&str; 5] =
    ["command", "legacy_environment", "limits", "retry_delay", "trigger"];

/// A job of an import.
#[derive(Clone, Copy)]
pub(super) struct TranslatedJob<'a> {
    /// Its ID in the source.
    pub(super) id: &'a str,
    pub(super) file: &'a str,
    pub(super) spec: &'a JobSpec,
}

/// What an import does with a job that exists.
pub(super) enum ExistingJob {
    /// Submits this file, which changes nothing but starts the job if it is stopped.
    Keep { file: String },
    /// Leaves it alone, since its source was switched off after the move.
    Skip,
    /// Replaces this version.
    Update { version: u64 },
}

/// Decides about the jobs that exist, by their IDs in the source, and prints their differences.
///
/// # Errors
/// A job differs from its source, and may not be updated.
pub(super) async fn check_existing(
    jobs: &[TranslatedJob<'_>],
    update: bool,
    context: &Context,
) -> Result<BTreeMap<String, ExistingJob>, Failure> {
    let now = context.clock.now();
    let mut existing = BTreeMap::new();
    let mut conflicts = Vec::new();
    let mut differences = Vec::new();
    for &job in jobs {
        let Some(mut stored) = read_file(&context.client, &job.spec.id(), None).await? else {
            continue;
        };
        let own = redacted(job.spec);
        let keys = differing_keys(&stored, &own, to_jiff(now));
        let is_unedited = keys.iter().all(|key| RETRANSLATED_KEYS.contains(&key.as_str()));
        if is_unedited {
            add_missing_label(&mut stored, job.spec, keys.is_empty());
        }
        let file = if stored == own { job.file.to_owned() } else { stored.to_string() };
        let keep = ExistingJob::Keep { file };
        let known = parse(&stored);
        let has_run_out = own["trigger"] == json!([])
            && keys.iter().all(|key| key == "trigger" || key == "environment")
            && known.as_ref().is_some_and(|known| is_same_in_chronos(known, job.spec, now));
        if keys.is_empty() || has_run_out {
            // After a way back, Chronos has run the times between the two starts.
            let needs_new_start = stored["trigger"] != own["trigger"]
                && fetch(&job.spec.id(), context).await?.row.state == JobState::Stopped;
            let file = job.file.to_owned();
            let action = if needs_new_start { ExistingJob::Keep { file } } else { keep };
            existing.insert(job.id.to_owned(), action);
            continue;
        }
        let title = printable(&format!("  {} (from {})", job.spec.id(), job.id));
        if !has_same_origin(&stored, &own) {
            conflicts.push(format!("{title}: the name is that of another job"));
            continue;
        }
        // Earlier releases left out Chronos' disabled jobs, and compared all others.
        let may_skip = update || (job.spec.workflow.is_some() && is_suspended(job.spec));
        if may_skip && !is_on(job.spec, now) && known.as_ref().is_none_or(|one| is_on(one, now)) {
            warn(&format!(
                "{}: it is switched off in the source, and stays as it is",
                title.trim()
            ));
            existing.insert(job.id.to_owned(), ExistingJob::Skip);
            continue;
        }
        let plan = match plan(job, context).await {
            Ok(plan) => plan,
            Err(Failure { message, .. }) => {
                conflicts.push(format!("{title}: differs in {}; {message}", keys.join(", ")));
                continue;
            }
        };
        let text = format!("{title}{}", describe(&plan));
        let action = if plan.changes.is_empty() {
            // Only by what the project or the cluster's format changes in each job.
            keep
        } else if has_node_rule(&stored) && !has_node_rule(&own) {
            conflicts.push(format!("{text}\n    the job is bound to a node; repeat its --node"));
            continue;
        } else if update {
            differences.push(text);
            ExistingJob::Update { version: plan.version_now }
        } else if (is_unedited || plan.version_now == 1)
            && known.is_some_and(|known| is_retranslation(&known, job.spec, &plan, now))
        {
            differences.push(text);
            keep
        } else {
            conflicts.push(text);
            continue;
        };
        existing.insert(job.id.to_owned(), action);
    }
    let new: Vec<_> = jobs.iter().filter(|job| !existing.contains_key(job.id)).collect();
    for text in imported_under_other_names(&new, context).await {
        // Two schedulers can have the same ID, so only an update is certainly meant to replace it.
        if update { conflicts.push(format!("  {text}")) } else { warn(&text) }
    }
    if !conflicts.is_empty() {
        let number = count(conflicts.len() as u64, "job exists", "jobs exist");
        let what = format!("{number} with different content; nothing was changed");
        return Err(Failure::new(Exit::REFUSED, what).details(conflicts.join("\n")).hint(
            "--update to apply the differences; for other jobs --rename ID=NAME, or another \
             --project (for a second Marathon or Chronos: orch project create NAME --own-ids)",
        ));
    }
    if !differences.is_empty() {
        let number = count(differences.len() as u64, "job", "jobs");
        if update {
            note(&format!("updating {number}:"));
        } else {
            warn(&format!(
                "keeping the earlier translation of {number}; --update applies these differences:"
            ));
        }
        differences.iter().flat_map(|text| text.lines()).for_each(note);
    }
    Ok(existing)
}

/// A sentence for each active job of the project that has the origin of a new one. Jobs that the
/// caller can't read are left out.
async fn imported_under_other_names(new: &[&TranslatedJob<'_>], context: &Context) -> Vec<String> {
    let files: Vec<_> = new.iter().map(|job| redacted(job.spec)).collect();
    let origins = files.iter().zip(new).filter_map(|(file, job)| Some((origin(file)?, job)));
    let origins: BTreeMap<_, _> = origins.collect();
    let mut found = Vec::new();
    let Some(project) = origins.values().next().map(|job| &job.spec.project) else { return found };
    let call = ApiCall::get(["jobs"]).parameter("project", project.as_str());
    let rows = context.client.list::<JobRow>(call).await;
    for row in context.optional_if_found("the jobs of the project", rows).unwrap_or_default() {
        let Ok(name) = row.job.parse() else { continue };
        let id = JobId { project: project.clone(), name };
        if row.state != JobState::Stopped
            && let Some(Some(file)) =
                context.optional(&format!("job {id}"), read_file(&context.client, &id, None).await)
            && let Some(job) = origin(&file).and_then(|known| origins.get(&known))
            && job.spec.id() != id
        {
            found.push(printable(&format!(
                "{} is already job {id}, and as {} it runs twice; to rename it: orch stop {id}",
                job.id, job.spec.name
            )));
        }
    }
    found
}

/// Whether two job files come from the same app, job or line. A line of a crontab has no ID, so it
/// has to keep its command or its times.
fn has_same_origin(stored: &Value, own: &Value) -> bool {
    let is_same_line = || {
        stored["trigger"]["cron"].is_string()
            && (stored["command"] == own["command"] || stored["trigger"] == own["trigger"])
    };
    origin(stored) == origin(own) && (origin(own).is_some() || is_same_line())
}

/// Whether a job has replicas, or runs that start by themselves.
fn is_on(spec: &JobSpec, now: Timestamp) -> bool {
    if spec.workflow.is_some() { is_triggered(spec, now) } else { !is_suspended(spec) }
}

fn has_node_rule(file: &Value) -> bool {
    let mut rules = file["placement"]["require"].as_array().into_iter().flatten();
    file.get("trigger").is_some() && rules.any(is_node_rule)
}

/// Refuses an import that would stop halfway, since another job has a host name or a port of a new
/// one. Two Marathons choose the same service ports.
pub(super) async fn check_routes(
    jobs: &[TranslatedJob<'_>],
    existing: &BTreeMap<String, ExistingJob>,
    context: &Context,
) -> Result<(), Failure> {
    // An update may free a route.
    if existing.values().any(|action| matches!(action, ExistingJob::Update { .. })) {
        return Ok(());
    }
    let mut refused = Vec::new();
    for &job in jobs.iter().filter(|job| !job.spec.expose.is_empty()) {
        if !existing.contains_key(job.id)
            && let Err(failure) = plan(job, context).await
            && failure.exit == Exit::REFUSED
        {
            refused.push(printable(&format!("  {}: {}", job.id, failure.message)));
        }
    }
    if refused.is_empty() {
        return Ok(());
    }
    let what = format!("{} refused", count(refused.len() as u64, "app is", "apps are"));
    let failure = Failure::new(Exit::REFUSED, format!("{what}; nothing was changed"));
    Err(failure.details(refused.join("\n")).hint(
        "for a port or host name that is taken, set another as the label HAPROXY_0_PORT or \
         HAPROXY_0_VHOST, in Marathon or in its saved JSON",
    ))
}

/// Releases before 0.4.0 imported Chronos' jobs without the label that its API needs.
fn add_missing_label(stored: &mut Value, own: &JobSpec, is_same: bool) {
    let label = if is_same { own.labels.get(LABEL).cloned() } else { first_translation_label(own) };
    if let (Value::Null, Some(label)) = (&stored["labels"][LABEL], label) {
        stored["labels"][LABEL] = json!(label);
    }
}

async fn plan(job: TranslatedJob<'_>, context: &Context) -> Result<JobPlan, Failure> {
    let call = ApiCall::new(Method::POST, ["plan"])
        .without_key()
        .parameter("project", job.spec.project.as_str())
        .body(job.file.to_owned(), "application/yaml");
    let mut reply: PlanReply = context.client.json(call).await?;
    let mut plan = reply.jobs.pop().ok_or_else(|| Failure::failed("the plan has no job"))?;
    // It repeats the other fields.
    plan.changes.retain(|change| change.field.strip_prefix("labels.") != Some(LABEL));
    Ok(plan)
}

/// A line for each change, and one for the replicas that these stop.
fn describe(plan: &JobPlan) -> String {
    let mut lines: Vec<_> = plan.changes.iter().flat_map(lines_of).collect();
    if !plan.stops.is_empty() {
        let replicas = count(plan.stops.len() as u64, "replica", "replicas");
        lines.push(format!("an update replaces or stops {replicas}"));
    }
    lines.iter().flat_map(|line| ["\n    ", line]).collect()
}

/// A script is compared by lines, since an excerpt would only show its first difference.
fn lines_of(change: &FieldChange) -> Vec<String> {
    let [before, after] = [&change.before, &change.after].map(|side| {
        let script = side.as_ref().and_then(|words| words.as_array()?.last()?.as_str());
        Vec::from_iter(script.unwrap_or_default().lines())
    });
    let mut lines = Vec::new();
    if change.field == "command" && before.len() > 1 && after.len() > 1 {
        for (sign, own, others) in [('-', &before, &after), ('+', &after, &before)] {
            let changed = own.iter().filter(|line| !others.contains(line));
            lines.extend(changed.map(|line| printable(&format!("{sign} command: {line}"))));
        }
    }
    if lines.is_empty() { change_lines(change) } else { lines }
}

/// Whether the source has not changed, but an earlier release translated it differently.
/// Repeating its import has succeeded then, and so it does now.
fn is_retranslation(stored: &JobSpec, own: &JobSpec, plan: &JobPlan, now: Timestamp) -> bool {
    let mut fields = plan.changes.iter().map(|change| &change.field);
    let is_same_app = fields.all(|field| RETRANSLATED_FIELDS.iter().any(|one| field.contains(one)));
    stored.placement == own.placement && (is_same_app || is_same_in_chronos(stored, own, now))
}

/// Whether two jobs were made from the same definition of Chronos, and have the same next run.
fn is_same_in_chronos(stored: &JobSpec, own: &JobSpec, now: Timestamp) -> bool {
    let both = ChronosDefinition::of(stored).zip(ChronosDefinition::of(own));
    both.is_some_and(|(before, after)| before.differences(&after).is_empty())
        && next_run(stored, now) == next_run(own, now)
}

/// Submits a job, and prints the server's warnings.
pub(super) async fn submit_job(
    job: TranslatedJob<'_>,
    existing: Option<&ExistingJob>,
    context: &Context,
) -> Result<SubmitOutcome, Failure> {
    let (file, if_version) = match existing {
        None => (job.file, Some(0)),
        Some(ExistingJob::Keep { file }) => (file.as_str(), None),
        Some(ExistingJob::Skip) => return Ok(SubmitOutcome::Unchanged),
        Some(ExistingJob::Update { version }) => (job.file, Some(*version)),
    };
    let project = Some(job.spec.project.to_string());
    let query = Submit { if_version, project, ..Submit::default() };
    let call = ApiCall::new(Method::POST, ["jobs"])
        .query(&query)
        .body(file.to_owned(), "application/yaml");
    let reply: SubmitReply = context.client.json(call).await?;
    for submitted in &reply.jobs {
        for warning in &submitted.warnings {
            warn(&format!("{}: {warning}", submitted.job));
        }
    }
    Ok(match existing {
        _ if reply.jobs.iter().all(|job| !job.changed) => SubmitOutcome::Unchanged,
        Some(ExistingJob::Update { .. }) => SubmitOutcome::Updated,
        Some(_) => {
            note(&format!(
                "{} is submitted again, which starts it if it was stopped",
                job.spec.id()
            ));
            SubmitOutcome::Submitted
        }
        None => SubmitOutcome::Submitted,
    })
}
