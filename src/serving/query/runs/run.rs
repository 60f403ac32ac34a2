//! Converts runs of workflows to the API's JSON types, and says what each step waits for.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::jobfile::values::{HIDDEN, hide_value};
use crate::model::access::Digest;
use crate::model::jobs::allocation::ReportKind;
use crate::model::name::JobId;
use crate::model::reason::Reason;
use crate::model::runs::run::{LedgerEntry, RunStatus as Status, StepStatus};
use crate::model::runs::workflow::{Gate, GateCondition, Step, StepAction, TimeoutAction};
use crate::model::time::{Millis, Timestamp};
use crate::model::values::expression::Value;
use crate::query::access::values::{ReportRedactor, Visibility};
use crate::query::allocations::unplaced::no_node_reason;
use crate::server::known_inputs;
use crate::state::runs::{Cell, Run, StepState, chain_hash};
use crate::state::snapshots::restore_pause::REHEARSAL_WAIT;
use crate::state::{Job, State};
use crate::view::encoding::time::Time;
use crate::view::reason::Render;
use crate::view::runs::backfill::{BackfillState, BackfillStatus};
use crate::view::runs::run::{
    CellRow, Ledger, LedgerRow, QuestionRow, RunRow, RunStatus, ScheduleRow, StepKind, StepRow,
    StepRowState,
};

/// Times up to this long from now are shown without a date.
const SHORT_TIME_WINDOW: Millis = Millis::from_secs(12 * 3600);
/// Cells that are shown of a step.
const CELLS_SHOWN: usize = 200;

fn json(values: &BTreeMap<String, Value>) -> BTreeMap<String, Json> {
    let value = |value: &Value| serde_json::to_value(value).unwrap_or_default();
    values.iter().map(|(name, one)| (name.clone(), value(one))).collect()
}

/// The message of a run, step or cell, with the parts of it that clients use alone.
#[derive(Default)]
struct Message {
    text: String,
    code: Option<String>,
    summary: Option<String>,
    command: Option<String>,
    last_failure: Option<String>,
}

impl Message {
    fn plain(text: String) -> Self {
        Self { text, ..Self::default() }
    }

    fn of(reason: &Reason) -> Self {
        Self { code: reason.reason_code(), ..Self::plain(reason.sentence()) }
    }

    fn with_command(summary: String, prefix: &str, command: String) -> Self {
        let text = format!("{summary}; {prefix}{command}");
        Self { summary: Some(summary), command: Some(command), ..Self::plain(text) }
    }
}

/// The reasons of a run, its steps and their cells.
fn reasons(run: &Run) -> Vec<&Reason> {
    let mut all = vec![&run.reason];
    for known in &run.steps {
        all.push(&known.reason);
        all.extend(known.cells.iter().map(|(_, cell)| &cell.reason));
    }
    all
}

/// The sentence of a run's reason, as a caller may see it.
pub(crate) fn reason(run: &Run, redactor: &ReportRedactor) -> String {
    let mut text = run.reason.sentence();
    redactor.hide_of_run(run, &[&run.reason], [&mut text]);
    text
}

/// A run as a row.
pub fn row(state: &State, now: Timestamp, run: &Run, redactor: &ReportRedactor) -> RunRow {
    let mut message = match run.status {
        _ if run.cleanup_until().is_some() => {
            Message { text: cleanup(now, run), ..Message::of(&run.reason) }
        }
        Status::Queued => {
            let mut message = Message::of(&run.reason);
            let holder = state.runs().group_holder(run);
            message.text.extend(holder.map(|holder| format!("; now it is that of {holder}")));
            message
        }
        Status::Running if run.reason.is_empty() => wait_message(state, now, run),
        _ => Message::of(&run.reason),
    };
    let texts = message.summary.iter_mut().chain([&mut message.text]);
    redactor.hide_of_run(run, &reasons(run), texts);
    RunRow {
        project: run.id.job.project.to_string(),
        job: run.id.job.name.to_string(),
        run: run.id.number,
        id: format!("{}.{}", run.id.job.name, run.id.number),
        version: run.version,
        state: run.status.into(),
        paused: run.paused && run.active(),
        message: message.text,
        reason_code: message.code,
        summary: message.summary,
        trigger: run.trigger.get("kind").map(ToString::to_string).unwrap_or_default(),
        commit: run.commit().map(|(_, commit)| commit),
        time: run.trigger.get("at_ms").and(run.trigger.get("time")).map(ToString::to_string),
        steps: run.steps.len() as u32,
        steps_ended: run.steps.iter().filter(|step| step.status.ended()).count() as u32,
        created_at: run.created_at.into(),
        started_at: run.started_at.map(Into::into),
        ended_at: run.ended_at.map(Into::into),
    }
}

/// The reason of a cancelled run, with the cleanup steps that have not ended.
fn cleanup(now: Timestamp, run: &Run) -> String {
    let steps = (0..).zip(run.workflow.steps.iter().zip(&run.steps));
    let open = steps.filter(|(index, (_, known))| !known.status.ended() && !run.stops(*index));
    let names: Vec<&str> = open.take(3).map(|(_, (step, _))| step.name.as_str()).collect();
    match run.cleanup_until() {
        Some(until) if !names.is_empty() => format!(
            "{}; waiting for the cleanup ({}) until {}; stop it with: orch runs cancel {} --now",
            run.reason.sentence(),
            names.join(", "),
            format_time(now, until),
            run.id
        ),
        _ => run.reason.sentence(),
    }
}

/// What a run waits for: the first step that does not run by itself.
fn wait_message(state: &State, now: Timestamp, run: &Run) -> Message {
    let steps = run.workflow.steps.iter().zip(&run.steps).zip(0..);
    let open = steps.filter(|((_, known), _)| known.status == StepStatus::Running);
    let mut messages = open.filter_map(|((step, known), index)| {
        let waits = |cell: &Cell| {
            matches!(cell.status, StepStatus::Queued | StepStatus::Waiting | StepStatus::Retrying)
                || state.open_question(cell).is_some()
                || volume_wait(state, cell).is_some()
        };
        let (_, cell) = known.cells.iter().find(|(_, cell)| waits(cell))?;
        let message = cell_message(state, now, run, index, cell);
        let named = |text| format!("{}: {text}", step.name);
        Some(Message { text: named(message.text), summary: message.summary.map(named), ..message })
    });
    messages.next().unwrap_or_default()
}

/// The agent's reason for not starting a placed attempt: a volume is missing, or in use.
fn volume_wait<'s>(state: &'s State, cell: &Cell) -> Option<&'s Reason> {
    let alloc = state.alloc(*cell.allocs.first()?)?;
    let reason: &Reason = &alloc.message;
    let waits =
        matches!(reason.report_kind(), Some(ReportKind::VolumeMissing | ReportKind::WaitingForJob));
    (waits && cell.status == StepStatus::Running).then_some(reason)
}

/// Why a cell is in its state, or what it waits for.
fn cell_message(state: &State, now: Timestamp, run: &Run, index: u16, cell: &Cell) -> Message {
    let Some(step) = run.workflow.steps.get(usize::from(index)) else { return Message::default() };
    if let Some(question) = question(state, run, index, cell) {
        return of_question(now, run, question);
    }
    if let Some(reason) = volume_wait(state, cell) {
        return Message::of(reason);
    }
    let project = &run.id.job.project;
    match (cell.status, &step.action) {
        (StepStatus::Queued, StepAction::Task(_)) if state.is_rehearsal() => {
            Message::plain(REHEARSAL_WAIT.to_owned())
        }
        (StepStatus::Queued, _) if run.paused => {
            let command = format!("orch runs resume {}", run.id);
            Message::with_command("the run is paused".to_owned(), "continue it with: ", command)
        }
        (StepStatus::Queued, _)
            if cell.awaits_cache() && state.inactive_block(project).is_none() =>
        {
            Message::plain(super::cache::wait_message(state, cell))
        }
        (StepStatus::Queued, action) => Message::plain(match (&cell.group, action) {
            (Some((group, _)), _) if !cell.has_place => {
                let inside = state.runs().slot_holders(project, group);
                let who: Vec<_> = inside
                    .iter()
                    .take(3)
                    .filter_map(|(run, step, cell)| {
                        let label = state.runs().get(run)?.label(*step, *cell);
                        Some(format!("{label} of {run}"))
                    })
                    .collect();
                let turn = match action {
                    StepAction::Job(_) => format!("with {group}"),
                    _ => format!("in the group {group}"),
                };
                format!("waits for its turn {turn}; now it is that of {}", who.join(", "))
            }
            (_, StepAction::Task(task)) => {
                no_node_reason(state, run.sized_spec(index, cell).unwrap_or(&task.spec))
            }
            (_, StepAction::Job(step)) => {
                let job = step.id(&run.id.job);
                format!(
                    "waits until job {job} has ended, which runs already; see: orch status {job}"
                )
            }
            (_, StepAction::Gate(_) | StepAction::Publish(_)) => String::new(),
        }),
        (StepStatus::Retrying, _) => {
            let left = cell.due.map_or(Millis(0), |due| due.since(now));
            let left = Millis(left.0.div_ceil(1000) * 1000);
            let failure = format!("attempt {} failed: {}", cell.attempt, cell.reason.sentence());
            let text = format!("{failure}; the next one starts in {left}");
            Message { text, last_failure: Some(failure), ..Message::of(&cell.reason) }
        }
        (StepStatus::Waiting, _) if matches!(cell.reason, Reason::BudgetExhausted { .. }) => {
            let command = crate::projects::budget::remedy(state, run, index, &cell.reason);
            let message = Message::with_command(cell.reason.sentence(), "raise it with: ", command);
            Message { code: cell.reason.reason_code(), ..message }
        }
        (StepStatus::Waiting, StepAction::Gate(gate)) => {
            of_gate(now, run, (step, &run.steps[usize::from(index)]), gate, cell)
        }
        (StepStatus::Running, StepAction::Job(_)) => Message::plain(match &cell.child {
            Some((child, number)) => format!("waits for {}", state.child_name(child, *number)),
            None => String::new(),
        }),
        _ => Message::of(&cell.reason),
    }
}

/// Formats a time, without the date if it is within the next hours.
fn format_time(now: Timestamp, at: Timestamp) -> String {
    let time = at.time_of_day();
    if at.since(now) < SHORT_TIME_WINDOW {
        return time;
    }
    let whole = Time(at).to_string();
    format!("{time} on {}", whole.split('T').next().unwrap_or_default())
}

fn of_gate(
    now: Timestamp,
    run: &Run,
    (step, known): (&Step, &StepState),
    gate: &Gate,
    cell: &Cell,
) -> Message {
    let until = cell.due.map(|at| format_time(now, at)).unwrap_or_default();
    let answers = gate.awaits.answers().into_iter().flat_map(|answers| answers.keys());
    let answers: String = answers.map(|name| format!(" --answer {name}=VALUE")).collect();
    let then = match gate.otherwise {
        _ if known.was_rejected => "it fails",
        TimeoutAction::Fail => "it fails",
        TimeoutAction::Skip => "steps that need it are skipped",
        TimeoutAction::Continue => "the run goes on",
    };
    let id = &run.id;
    let name = &step.name;
    match &gate.awaits {
        GateCondition::Approve { from, .. } => {
            let from: Vec<_> = from.iter().map(|name| name.as_str()).collect();
            let from =
                if from.is_empty() { String::new() } else { format!(" by {}", from.join(" or ")) };
            let summary = format!("waits for approval{from} until {until}, then {then}");
            Message::with_command(summary, "", format!("orch runs approve {id} {name}{answers}"))
        }
        GateCondition::Signal { .. } => {
            let summary = format!("waits for a signal until {until}, then {then}");
            Message::with_command(summary, "", format!("orch runs signal {id} {name}{answers}"))
        }
        GateCondition::Sleep => Message::plain(format!("sleeps until {until}")),
        GateCondition::Check { .. } => Message {
            text: format!("{}, at {until}", cell.reason.sentence()),
            ..Message::of(&cell.reason)
        },
    }
}

fn question(state: &State, run: &Run, index: u16, cell: &Cell) -> Option<QuestionRow> {
    let (open, until) = state.open_question(cell)?;
    let spec = run.workflow.steps.get(usize::from(index))?.question(&open.asked.name)?;
    Some(QuestionRow {
        step: run.label(index, open.cell),
        name: open.asked.name.clone(),
        kind: spec.kind.into(),
        text: open.asked.text.clone(),
        default: spec.default.clone(),
        until: until.into(),
    })
}

fn of_question(now: Timestamp, run: &Run, question: QuestionRow) -> Message {
    let QuestionRow { step, name, text, default, until, .. } = question;
    let then = default.map(|value| format!(", then takes {value:?}")).unwrap_or_default();
    let summary = format!("asks {text:?} and waits until {}{then}", format_time(now, until.0));
    let command = format!("orch runs signal {} {step} --answer {name}=VALUE", run.id);
    Message::with_command(summary, "", command)
}

/// The tree of a run, as a caller may see it.
pub fn status(state: &State, now: Timestamp, run: &Run, redactor: &ReportRedactor) -> RunStatus {
    let steps = run.workflow.steps.iter().zip(&run.steps).zip(0..);
    let tree = steps.map(|((step, known), index)| step_row(state, now, run, (index, step, known)));
    let mut status = RunStatus {
        row: row(state, now, run, redactor),
        inputs: json(&run.inputs),
        outputs: json(&run.outputs),
        tree: tree.collect(),
        spending: crate::projects::budget::of_run(state, now, run),
        ledger: run.head.to_string(),
    };
    let mut texts = Vec::new();
    for step in &mut status.tree {
        texts.extend(
            step.last_failure.iter_mut().chain(&mut step.summary).chain([&mut step.message]),
        );
        for cell in &mut step.shown {
            texts.extend(cell.summary.iter_mut().chain([&mut cell.message]));
            texts.extend(cell.question.iter_mut().map(|question| &mut question.text));
        }
    }
    redactor.hide_of_run(run, &reasons(run), texts);
    let visibility = redactor.visibility(&run.id.job);
    if visibility == Visibility::Values {
        return status;
    }
    status.inputs.values_mut().for_each(hide_value);
    let inputs = known_inputs(run);
    let without_inputs = |value: &mut Json| {
        let whole = value.to_string();
        let mut text = whole.clone();
        inputs.replace_in(&mut text);
        if text != whole {
            hide_value(value);
        }
    };
    let mut outputs = Vec::from_iter(status.outputs.values_mut());
    for cell in status.tree.iter_mut().flat_map(|step| &mut step.shown) {
        cell.matrix.values_mut().for_each(without_inputs);
        outputs.extend(cell.outputs.values_mut());
    }
    match visibility {
        Visibility::Causes => outputs.into_iter().for_each(hide_value),
        _ => outputs.into_iter().for_each(without_inputs),
    }
    let entries = hidden_entries(run, redactor);
    let head = entries.iter().fold(Digest::default(), |head, one| chain_hash(&head, one));
    status.ledger = head.to_string();
    status
}

/// Release 0.2.0 wrote the address of a run's webhook into the ledger.
fn without_webhook(run: &Run, text: &Reason) -> String {
    let address = run.workflow.on_failure.as_ref().map(|notice| notice.webhook.as_str());
    match address.filter(|address| !address.is_empty()) {
        Some(address) => text.sentence().replace(address, "the webhook"),
        None => text.sentence(),
    }
}

/// The entries of a run's ledger, for a caller that may not see its values.
fn hidden_entries(run: &Run, redactor: &ReportRedactor) -> Vec<LedgerEntry> {
    let mut entries: Vec<_> = run.ledger.iter().map(|entry| (**entry).clone()).collect();
    let mut texts = Vec::from_iter(entries.iter().map(|entry| without_webhook(run, &entry.text)));
    let reasons = Vec::from_iter(run.ledger.iter().map(|entry| &entry.text));
    redactor.hide_of_run(run, &reasons, &mut texts);
    for (entry, text) in entries.iter_mut().zip(texts) {
        if entry.what == "created" && !run.inputs.is_empty() {
            let inputs = run.inputs.keys().map(|name| format!("{name}={HIDDEN}"));
            entry.text = Vec::from_iter(inputs).join(" ").into();
        } else if text != entry.text.sentence() {
            entry.text = text.into();
        }
    }
    entries
}

fn step_row(
    state: &State,
    now: Timestamp,
    run: &Run,
    (index, step, known): (u16, &Step, &StepState),
) -> StepRow {
    let kind = match &step.action {
        StepAction::Task(_) => StepKind::Task,
        StepAction::Job(_) => StepKind::Job,
        StepAction::Publish(_) => StepKind::Publish,
        StepAction::Gate(gate) => StepKind::from(&gate.awaits),
    };
    let answers = match &step.action {
        StepAction::Gate(gate) => gate.awaits.answers(),
        _ => None,
    };
    let answers = answers.into_iter().flatten();
    let mut cells: Vec<_> = known.cells.iter().collect();
    if cells.len() > CELLS_SHOWN {
        cells.sort_by_key(|(at, cell)| (cell.status == StepStatus::Succeeded, **at));
        cells.truncate(CELLS_SHOWN);
    }
    let shown: Vec<CellRow> = cells
        .into_iter()
        .map(|(at, cell)| {
            let alloc = cell.allocs.first().copied();
            let message = cell_message(state, now, run, index, cell);
            CellRow {
                cell: *at,
                matrix: json(&known.values(*at)),
                state: match volume_wait(state, cell) {
                    Some(_) => StepRowState::Waiting,
                    None => cell.status.into(),
                },
                message: message.text,
                reason_code: message.code,
                summary: message.summary,
                attempt: cell.attempt,
                cache: super::cache::status(cell),
                question: question(state, run, index, cell),
                allocation: alloc.map(|alloc| alloc.to_string()),
                node: alloc
                    .and_then(|alloc| state.alloc(alloc))
                    .map(|alloc| alloc.node.to_string()),
                job: match &cell.child {
                    Some((child, number)) if cell.status == StepStatus::Running => {
                        Some(state.child_name(child, *number))
                    }
                    _ => None,
                },
                outputs: json(&cell.outputs),
            }
        })
        .collect();
    // A step without a matrix is its only cell.
    let only = if step.matrix.is_empty() && !known.status.ended() { shown.first() } else { None };
    let needs = step.needs.iter().filter_map(|need| run.workflow.steps.get(usize::from(need.step)));
    let message = match only.and_then(|row| known.cells.get(&row.cell)) {
        Some(cell) => cell_message(state, now, run, index, cell),
        None if known.early.is_some() && !known.status.ended() => {
            Message::plain("has its signal already".to_owned())
        }
        None if step.allow_failure && known.status == StepStatus::Failed => Message {
            text: format!("{} (allowed to fail)", known.reason.sentence()),
            ..Message::of(&known.reason)
        },
        None => Message::of(&known.reason),
    };
    StepRow {
        step: step.name.clone(),
        kind,
        state: only.map_or(known.status.into(), |cell| cell.state.clone()),
        message: message.text,
        reason_code: message.code,
        summary: message.summary,
        command: message.command,
        last_failure: message.last_failure,
        needs: needs.map(|step| step.name.clone()).collect(),
        answers: answers.map(|(name, kind)| (name.clone(), kind.as_str().to_owned())).collect(),
        cells: known.total,
        cells_ended: known.ended,
        cells_failed: known.failed,
        shown,
        started_at: known.began_at.map(Into::into),
        ended_at: known.ended_at.map(Into::into),
    }
}

/// The ledger of a run, with the hash after each entry. The stored hashes would confirm a guess, so
/// a caller that does not see values gets those of the entries as shown.
pub fn ledger(run: &Run, server: String, redactor: &ReportRedactor) -> Ledger {
    let sees_values = redactor.visibility(&run.id.job) == Visibility::Values;
    let hidden = (!sees_values).then(|| hidden_entries(run, redactor));
    let mut hash = Digest::default();
    let entries = run.ledger.iter().enumerate().map(|(index, stored)| {
        let stored: &LedgerEntry = stored;
        let entry = hidden.as_ref().map_or(stored, |all| &all[index]);
        hash = chain_hash(&hash, entry);
        LedgerRow {
            at: entry.at.into(),
            step: entry.step.clone(),
            what: entry.what.clone(),
            by: entry.by.clone(),
            text: without_webhook(run, &entry.text),
            reason_code: stored.text.reason_code(),
            hash: hash.to_string(),
        }
    });
    let entries = entries.collect();
    Ledger {
        entries,
        hash: if sees_values { run.head.to_string() } else { hash.to_string() },
        server,
    }
}

/// The current or last backfill of a job.
pub fn backfill(state: &State, id: &JobId) -> Option<BackfillStatus> {
    let known = state.runs().backfill(id)?;
    let total = known.total;
    let succeeded = known.succeeded;
    let failed = known.started.saturating_sub(succeeded + known.running.len() as u32);
    let (verb, progress) = match failed {
        _ if known.active() => ("is", BackfillState::Running),
        _ if known.cancelled => ("was", BackfillState::Cancelled),
        0 => ("has", BackfillState::Succeeded),
        _ => ("has", BackfillState::Failed),
    };
    let mut message = format!("backfill {verb} {progress}: {succeeded} of {total} runs succeeded");
    message.extend((failed > 0).then(|| format!(", {failed} failed")));
    if known.active() && known.running.is_empty() {
        message.push_str("; waiting for the end of other runs, or of a pause");
    }
    Some(BackfillStatus {
        number: known.number,
        state: progress,
        message,
        total,
        succeeded,
        failed,
        failed_times: known.failed.iter().map(ToString::to_string).collect(),
    })
}

/// The schedules of a job.
pub fn schedules(
    state: &State,
    now: Timestamp,
    id: &JobId,
    job: &Job,
    redactor: &ReportRedactor,
) -> Vec<ScheduleRow> {
    if !job.active() {
        return Vec::new();
    }
    let of_job = state.runs().workflow_state(id);
    let last = state.runs().of(id).next_back();
    let schedules = job.spec().workflow.iter().flat_map(|workflow| workflow.schedules());
    let line = |(index, trigger, schedule): (u16, _, &crate::model::values::schedule::Schedule)| {
        let planned = of_job.and_then(|of_job| of_job.planned.get(&index));
        // Just submitted, it has no plan yet.
        let next = planned.map_or_else(|| schedule.next(now), |planned| planned.next);
        ScheduleRow {
            project: id.project.to_string(),
            job: id.name.to_string(),
            schedule: schedule.describe(),
            next: next.map(Into::into),
            paused: of_job.is_some_and(|of_job| of_job.paused)
                || state.is_rehearsal()
                || state.trigger_pause(id, trigger).is_some(),
            backfill: backfill(state, id),
            last: last.map(|run| row(state, now, run, redactor)),
        }
    };
    schedules.map(line).collect()
}
