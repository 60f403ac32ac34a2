//! Converts a job's incidents to the API's JSON type, and reports failed scrapes.

use crate::model::jobs::allocation::TaskPhase;
use crate::model::jobs::incident::Incident;
use crate::model::name::JobId;
use crate::model::time::{Millis, Timestamp};
use crate::query::access::values::ReportRedactor;
use crate::state::{Job, State};
use crate::view::encoding::time::Time;
use crate::view::jobs::incident::IncidentRow;
use crate::view::next_step::NextStep;

/// The output before the last failure that the suggested command shows.
const OUTPUT_BEFORE: Millis = Millis::from_secs(60);

fn times(count: u32) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

/// Rounded up, so that "in 8 minutes" is true.
fn span(length: Millis) -> String {
    match length.0.div_ceil(1000) {
        0..=1 => "1 second".to_owned(),
        seconds @ 2..=90 => format!("{seconds} seconds"),
        seconds @ 91..=7200 => format!("{} minutes", seconds.div_ceil(60)),
        seconds @ 7201..=172_800 => format!("{} hours", seconds.div_ceil(3600)),
        seconds => format!("{} days", seconds.div_ceil(86_400)),
    }
}

/// For example `restarted 14 times in 8 minutes; last: exit code 1`.
pub fn summary(job: &Job, incident: &Incident, redactor: &ReportRedactor) -> String {
    let Incident { first_at, failures, restarts, oom_kills, last, .. } = incident;
    let survived = incident.survived_kills.unwrap_or(0);
    let mut text = match restarts {
        _ if *failures == 0 => format!("lost a process {}", times(survived)),
        0 => format!("failed {}", times(*failures)),
        _ => format!("restarted {}", times(*restarts)),
    };
    if failures.saturating_add(survived) > 1 {
        text.push_str(&format!(" in {}", span(last.at.since(*first_at))));
        if *oom_kills > survived {
            text.push_str(&format!(", killed for memory {}", times(oom_kills - survived)));
        }
        if *failures > 0 && survived > 0 {
            text.push_str(&format!(", a child process killed for memory {}", times(survived)));
        }
    }
    let has_several = job.spec_of(last.version).tasks.len() > 1;
    let task = if has_several { format!("{}: ", last.task) } else { String::new() };
    let reason = redactor.shown(&job.spec().id(), &last.reason);
    text.push_str(&format!("; last: {task}{}", reason.lines().next().unwrap_or_default()));
    if !job.runs_current(last.version) {
        text.push_str(&format!(" (version {})", last.version));
    }
    text
}

/// An incident as a row.
pub fn row(
    now: Timestamp,
    id: &JobId,
    job: &Job,
    incident: &Incident,
    redactor: &ReportRedactor,
) -> IncidentRow {
    let last = &incident.last;
    let since = Time(last.at - OUTPUT_BEFORE);
    let until = Time(last.at + Millis::from_secs(1));
    IncidentRow {
        project: id.project.to_string(),
        job: id.name.to_string(),
        first_at: incident.first_at.into(),
        last_at: last.at.into(),
        failures: incident.failures.saturating_add(incident.survived_kills.unwrap_or(0)),
        oom_kills: incident.oom_kills,
        ongoing: job.active() && incident.is_ongoing(now),
        summary: summary(job, incident, redactor),
        index: last.index,
        allocation: last.alloc.to_string(),
        node: last.node.to_string(),
        task: last.task.to_string(),
        version: last.version,
        output_tail: redactor.shown(id, &last.output_tail),
        next_step: NextStep {
            command: format!("orch logs {id}.{} --since {since} --until {until}", last.index),
            why: "show the output before the last failure".to_owned(),
        },
    }
}

/// A warning if the metrics of running tasks can't be read.
pub(crate) fn scrape_warning(
    state: &State,
    id: &JobId,
    redactor: &ReportRedactor,
) -> Option<String> {
    let mut failing = state.live_of(id).filter(|alloc| alloc.is_active()).filter_map(|alloc| {
        let mut running = alloc.tasks.values().filter(|task| task.phase == TaskPhase::Running);
        Some((alloc.index, &running.find(|task| !task.scrape_error.is_empty())?.scrape_error))
    });
    let (index, error) = failing.next()?;
    let more = match failing.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let error = redactor.shown(id, error);
    Some(format!("can't scrape the metrics of {}.{index}{more}: {error}", id.name))
}
