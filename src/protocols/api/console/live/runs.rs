//! Runs of workflows: all of them with what waits for approval, and one with its steps.

use std::collections::BTreeMap;
use std::mem::take;

use super::contents::ViewKey;
use crate::limits::API_PAGE_ROWS_MAX;
use crate::model::runs::run::{RunId, StepStatus};
use crate::model::runs::workflow::{GateCondition, StepAction};
use crate::model::time::Timestamp;
use crate::query::access::values::ReportRedactor;
use crate::query::runs::run;
use crate::state::State;
use crate::state::runs::Run;
use crate::view::console::live::{GateLine, RunView, RunsView};
use crate::view::runs::run::{StepKind, StepRow, StepRowState};

/// Runs, gates and schedules.
pub(super) fn runs(state: &State, now: Timestamp, key: &ViewKey) -> RunsView {
    let redactor = &key.redactor();
    let mut all: Vec<&Run> =
        state.runs().all().map(|run| &**run).filter(|run| shows(key, run)).collect();
    let total = u32::try_from(all.len()).unwrap_or(u32::MAX);
    // An old run that still goes on is not pushed out by new ones.
    fn order(run: &Run) -> (bool, Timestamp, &RunId) {
        (run.active(), run.created_at, &run.id)
    }
    all.sort_by(|one, other| order(other).cmp(&order(one)));
    all.truncate(API_PAGE_ROWS_MAX);
    let rows =
        all.into_iter().map(|known| (name(&known.id), run::row(state, now, known, redactor)));
    let gates = gates(state, now, key).take(API_PAGE_ROWS_MAX);
    let jobs = state.jobs().filter(|(id, _)| key.shows(id));
    let schedules = jobs.flat_map(|(id, job)| {
        let rows = run::schedules(state, now, id, job, redactor).into_iter().enumerate();
        rows.map(move |(index, row)| (format!("{}/{}.{index}", id.project, id.name), row))
    });
    RunsView {
        runs: rows.collect(),
        total,
        gates: gates
            .map(|gate| (format!("{}/{}/{}", gate.project, gate.id, gate.step.step), gate))
            .collect(),
        schedules: schedules.take(API_PAGE_ROWS_MAX).collect(),
    }
}

fn shows(key: &ViewKey, run: &Run) -> bool {
    key.shows(&run.id.job)
}

fn name(id: &RunId) -> String {
    format!("{}/{}.{}", id.job.project, id.job.name, id.number)
}

/// Steps that wait for approval.
pub(super) fn gates<'a>(
    state: &'a State,
    now: Timestamp,
    key: &'a ViewKey,
) -> impl Iterator<Item = GateLine> + 'a {
    let waiting = state.runs().active().filter(|run| shows(key, run) && awaits_approval(run));
    waiting.flat_map(move |known| {
        let tree = run::status(state, now, known, &ReportRedactor::default()).tree.into_iter();
        let open = tree
            .filter(|step| step.kind == StepKind::Approve && step.state == StepRowState::Waiting);
        open.map(|step| GateLine {
            project: known.id.job.project.to_string(),
            job: known.id.job.name.to_string(),
            id: format!("{}.{}", known.id.job.name, known.id.number),
            step: StepRow { shown: Vec::new(), ..step },
        })
    })
}

fn awaits_approval(run: &Run) -> bool {
    run.workflow.steps.iter().zip(&run.steps).any(|(step, known)| {
        matches!(&step.action, StepAction::Gate(gate) if matches!(gate.awaits, GateCondition::Approve { .. }))
            && known.cells.iter().any(|(_, cell)| cell.status == StepStatus::Waiting)
    })
}

/// A run with its steps.
pub(super) fn one_run(state: &State, now: Timestamp, key: &ViewKey, id: &RunId) -> Option<RunView> {
    let mut status = run::status(state, now, state.runs().get(id)?, &key.redactor());
    let mut steps = BTreeMap::new();
    let mut cells = BTreeMap::new();
    for (mut step, position) in take(&mut status.tree).into_iter().zip(0..) {
        let key = format!("{position:04}");
        let shown = take(&mut step.shown).into_iter();
        cells.insert(key.clone(), shown.map(|cell| (cell.cell.to_string(), cell)).collect());
        steps.insert(key, step);
    }
    Some(RunView { status, steps, cells })
}
