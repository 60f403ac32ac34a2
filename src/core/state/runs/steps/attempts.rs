//! Attempts at steps: allocations that run one cell, and what their end means for it.
//!
//! A cell has one attempt at a time, and none after it has succeeded. Its step and cell are in the
//! allocation's `grant.attempt`; its replica number is that of the run.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::{
    FAILED_RUNS_KEPT_PER_JOB, LOST_ATTEMPTS_MAX, RUN_VALUES_BYTES_MAX, STEP_ALLOCATIONS_KEPT,
};
use crate::model::images::image::ImageUpdate;
use crate::model::jobs::allocation::{
    AllocStatus, Allocation, Desired, Grant, Health, StopReason, TaskState,
};
use crate::model::jobs::job::JobSpec;
use crate::model::name::{AllocId, JobId};
use crate::model::projects::policy::{PolicyCheck, images};
use crate::model::reason::Reason;
use crate::model::runs::run::{RunId, StepAttempt, StepStatus};
use crate::model::runs::workflow::{Step, StepAction, StepFailure, TaskStep};
use crate::model::time::Millis;
use crate::model::values::expression::text::{fill_text, has_expression};
use crate::model::values::expression::{LongNumbers, Value};
use crate::model::values::work;
use crate::runs::Run;
use crate::state::format::Rule;
use crate::state::images::{ImageNeeds, ImagePins};
use crate::state::machine::apply::ApplyContext;
use crate::state::machine::cost;
use crate::state::{AllocChange, Placement, Rejected, RejectedCode, State};

/// The number of earlier attempts that are kept, since they may have left a checkpoint.
const ATTEMPTS_REMEMBERED: usize = 10;
/// The delay after an attempt that could not start where it was placed.
const ATTEMPT_RETRY_DELAY: Millis = Millis::from_secs(1);

impl State {
    /// What an allocation runs: its own specification, or that of its job's version.
    pub fn spec_of<'a>(&'a self, alloc: &'a Allocation) -> Option<&'a Arc<JobSpec>> {
        match &alloc.own_spec {
            Some(own) => Some(own),
            None => self.jobs.get(&alloc.job).map(|job| job.spec_of(alloc.version)),
        }
    }

    /// What a node needs for the pushed images of a cell, whose names may have expressions.
    pub fn cell_image_needs(
        &self,
        run: &Run,
        (step, cell): (u16, u32),
        spec: &JobSpec,
    ) -> ImageNeeds {
        let Some(known) = run.steps.get(usize::from(step)) else { return ImageNeeds::default() };
        let fill = |name: &str| {
            if !has_expression(name) {
                return Some(name.to_owned());
            }
            let meter = self.check_meter();
            self.in_scope(run, Some((step, cell)), &meter, |scope| fill_text(name, scope).ok())
        };
        let names = spec.tasks.iter().filter_map(|task| fill(task.image()?.0));
        let pins = self.with_released_images(&known.images, run.version, spec);
        self.needs_of_names(&run.id.job.project, &pins, names)
    }
}

/// The cell that an allocation runs.
fn cell_of(alloc: &Allocation) -> Option<(RunId, u16, u32)> {
    let attempt = alloc.grant.attempt.as_ref()?;
    Some((RunId { job: alloc.job.clone(), number: alloc.index }, attempt.step, attempt.cell))
}

impl ApplyContext<'_> {
    /// Places an attempt at a step, if its cell still waits for one.
    pub(crate) fn place_step(
        &mut self,
        row: Placement,
        (step, cell): (u16, u32),
    ) -> Option<AllocId> {
        let id = RunId { job: row.job.clone(), number: row.index };
        let known = self.state.runs.all.get(&id)?;
        let state = known.cell(step, cell).filter(|cell| !cell.awaits_cache())?;
        let may_run = state.group.is_none() || state.has_place;
        if state.status != StepStatus::Queued || !may_run || known.paused || known.stops(step) {
            return None;
        }
        let sized = known.sized_spec(step, state).cloned();
        let workflow = known.workflow.clone();
        let of_step = workflow.steps.get(usize::from(step))?;
        let StepAction::Task(task) = &of_step.action else { return None };
        if task.cache.is_some() {
            let mut run = self.load_run(&id)?;
            let waits = self.returns_to_cache(&mut run, (step, cell));
            self.store_run(run);
            if waits {
                return None;
            }
        }
        let node = self.state.nodes.get(&row.node)?.clone();
        if !node.is_schedulable() {
            return None;
        }
        self.count_placement(&row.job, &task.spec, &row.node);
        let home = self.state.data_node(&row.job, &task.spec, row.index).ok()?;
        if home.is_some_and(|home| *home != row.node) && self.state.has(Rule::VolumeRecords) {
            return None;
        }
        let (reserved, reserved_ports, ports) =
            self.state.fits_on(&node, sized.as_ref().unwrap_or(&task.spec), &row)?;
        let mut run = self.load_run(&id)?;
        self.work.add(2 * work::of(&task.spec) + work::of(&task.artifacts));
        if !self.admit_spending(&id, step, cell) {
            return None;
        }
        let filled = self.in_scope(&run, Some((step, cell)), |scope| {
            Ok((task.filled(scope)?, task.filled_artifacts(scope)?))
        });
        let filled = filled.map_err(|why: String| Rejected::new(RejectedCode::Invalid, why));
        let accepted = filled
            .and_then(|(spec, artifacts)| Ok((self.accept_step(&id.job, task, spec)?, artifacts)));
        let (spec, artifacts) = match accepted {
            Ok(accepted) => accepted,
            Err(Rejected { code, message, .. }) => {
                match code {
                    RejectedCode::Unchecked => self.wait_for_scanner(&mut run, step, cell, message),
                    _ => self.end_cell(
                        &mut run,
                        step,
                        cell,
                        StepStatus::Failed,
                        &Reason::Refused { error: message.into() },
                    ),
                }
                self.advance(&mut run);
                self.store_run(run);
                return None;
            }
        };
        if self.state.cell_image_needs(&run, (step, cell), &spec).mismatch(&node).is_some() {
            return None;
        }
        let own = &run.steps[usize::from(step)].images;
        let inherited = self.state.with_released_images(own, run.version, &spec);
        if inherited != *own {
            Arc::make_mut(&mut run.steps[usize::from(step)]).images = inherited;
        }
        let pushed = self.state.pushed_for(&spec, &ImageUpdate::default());
        if !pushed.is_empty() {
            let pins = &mut Arc::make_mut(&mut run.steps[usize::from(step)]).images;
            self.state.add_pushed(pins, &row.job.project, pushed);
        }
        let spec = super::resources::resized(spec, sized.as_deref());
        let spec = run.with_time_variables(spec, task.cache.is_some());
        // The cells of a step often run the same.
        let last = self.state.newest_of(&row.job).next().and_then(|alloc| alloc.own_spec.as_ref());
        let spec = last.filter(|last| **last == spec).cloned().unwrap_or(spec);
        let earlier = run.cell(step, cell).cloned().unwrap_or_default();
        let (files, optional_files) = self.state.files_for(&run, step, &self.work);
        let attempt = StepAttempt {
            step,
            name: of_step.name.clone(),
            cell,
            is_cell: !of_step.matrix.is_empty(),
            number: earlier.attempt + 1,
            files,
            optional_files,
            before: earlier.allocs.clone(),
            answer: None,
            outputs: !task.outputs.is_empty(),
            artifacts,
            heartbeat: task.heartbeat,
            span: None,
        };
        let number = attempt.number;
        let label = attempt.label();
        let at = self.stamp.at;
        self.state.next_alloc += 1;
        let alloc = AllocId(self.state.next_alloc);
        let address = self.state.networks.lease(&task.spec, &row.node, alloc);
        let volumes = self.reserve_volumes(&row.job, &spec, row.index, &row.node).into();
        self.state.put_alloc(Allocation {
            id: alloc,
            job: row.job.clone(),
            version: run.version,
            index: row.index,
            node: row.node.clone(),
            grant: Grant {
                ports,
                gpus: row.gpus.into(),
                generation: self.stamp.index,
                attempt: Some(Arc::new(attempt)),
                address,
                volumes,
                isolated_as: self.state.isolated_as(&row.job),
                images: self.state.choices_with_pins(
                    &run.steps[usize::from(step)].images,
                    &spec,
                    &row.node,
                    None,
                ),
                ..Grant::default()
            },
            reserved,
            reserved_ports,
            own_spec: Some(spec),
            desired: Desired::Run,
            status: AllocStatus::Pending,
            health: Health::Unknown,
            ready: false,
            tasks: Default::default(),
            message: Reason::NONE.into(),
            previous: None,
            failures: 0,
            failing_since: None,
            gave_up: false,
            moving: None,
            disconnected_at: None,
            created_at: at,
            changed_at: at,
            began_at: None,
            health_since: at,
            ready_since: at,
            notes: vec![
                self.note(Reason::StepPlaced {
                    step: label.as_str().into(),
                    node: row.node.clone(),
                }),
            ],
        });
        self.emit_alloc(alloc, AllocChange::Placed, &Reason::NONE);
        self.change_cell(&mut run, step, cell, |state| {
            state.status = StepStatus::Running;
            state.reason = Reason::NONE;
            state.attempt = number;
            state.due = None;
            state.allocs.insert(0, alloc);
            state.allocs.truncate(ATTEMPTS_REMEMBERED);
        });
        let text = Reason::AttemptStarted { number, node: row.node.clone(), alloc };
        self.add_ledger_entry(&mut run, label, "started", "", &text);
        self.store_run(run);
        self.open_meter(alloc, step);
        Some(alloc)
    }

    /// Records the image pins of a step.
    pub(crate) fn put_step_pins(&mut self, id: &RunId, step: usize, pins: ImagePins) {
        let Some(mut run) = self.load_run(id) else { return };
        let Some(state) = run.steps.get_mut(step) else { return };
        Arc::make_mut(state).images = pins;
        self.store_run(run);
    }

    /// The specification of a step: with its current configuration, and only with allowed images.
    fn accept_step(
        &mut self,
        job: &JobId,
        task: &TaskStep,
        mut spec: Arc<JobSpec>,
    ) -> Result<Arc<JobSpec>, Rejected> {
        if spec.has_templates() {
            let rendered = self.metered(|state, meter| state.variables.render(job, &spec, meter));
            spec = rendered.map_err(|why| Rejected::new(RejectedCode::Invalid, why))?.into();
        }
        // Those without expressions were checked with the workflow.
        let known = images(&task.spec);
        if images(&spec).is_subset(&known) {
            return Ok(spec);
        }
        let of_images =
            |check: &PolicyCheck| matches!(check, PolicyCheck::Images(_) | PolicyCheck::Digest);
        self.metered(|state, meter| state.check_by(&spec, of_images, meter))?;
        self.request_scans(&spec, &known);
        self.state.with_scanned_digests(&spec, &known)
    }

    /// Retries a cell soon, without counting an attempt, while its image is being scanned.
    pub(super) fn wait_for_scanner(&mut self, run: &mut Run, step: u16, cell: u32, why: String) {
        self.retry_later(
            run,
            (step, cell),
            ATTEMPT_RETRY_DELAY,
            Reason::ScanPending { error: why.into() },
        );
    }

    /// Tries a cell again, without counting an attempt.
    pub(super) fn retry_later(
        &mut self,
        run: &mut Run,
        (step, cell): (u16, u32),
        after: Millis,
        why: Reason,
    ) {
        let due = Some(self.stamp.at + after);
        self.change_cell(run, step, cell, |state| {
            (state.status, state.due, state.reason) = (StepStatus::Retrying, due, why);
        });
    }

    /// Handles a report on an attempt.
    pub(crate) fn handle_attempt_report(&mut self, alloc: &Allocation) {
        let Some((id, step, cell)) = cell_of(alloc) else { return };
        self.track_question(&id, (step, cell), alloc.id);
        let over_budget = self.count_spending(alloc);
        let is_last = |run: &Arc<Run>| {
            let state = run.cell(step, cell);
            state.is_some_and(|cell| {
                cell.status == StepStatus::Running && cell.allocs.first() == Some(&alloc.id)
            })
        };
        let known = self.state.runs.all.get(&id).filter(|run| is_last(run)).cloned();
        let Some(known) = known else { return };
        let of_step = &known.workflow.steps[usize::from(step)];
        if !alloc.ended() {
            // Its time counts from the start of its tasks.
            if let (Some(timeout), Some(began)) = (of_step.timeout, alloc.began_at)
                && known.cell(step, cell).is_some_and(|cell| cell.due.is_none())
            {
                let Some(mut run) = self.load_run(&id) else { return };
                self.change_cell(&mut run, step, cell, |cell| cell.due = Some(began + timeout));
                self.store_run(run);
            }
            return;
        }
        let Some(mut run) = self.load_run(&id) else { return };
        self.work.add(work::of(&alloc.tasks));
        if self.state.has(Rule::FailedArtifacts)
            && alloc.grant.attempt.as_ref().is_some_and(|attempt| !attempt.artifacts.is_empty())
            && alloc
                .tasks
                .iter()
                .any(|(name, task)| name.as_str() == of_step.name && task.exit_code.is_some())
        {
            self.change_cell(&mut run, step, cell, |cell| cell.artifacts_of = Some(alloc.id));
        }
        match outcome(self.state, alloc, of_step) {
            Ok(outputs) => {
                let remark = if self.state.has(Rule::UndeclaredOutputs) {
                    undeclared_output(alloc, &outputs)
                } else {
                    None
                };
                self.change_cell(&mut run, step, cell, |cell| cell.outputs = outputs);
                self.keep_result(&mut run, (step, cell), alloc);
                self.end_cell(
                    &mut run,
                    step,
                    cell,
                    StepStatus::Succeeded,
                    &remark.unwrap_or_default(),
                );
            }
            Err((_, why))
                if (alloc.status, &alloc.desired) == (AllocStatus::Lost, &Desired::Run)
                    && !run.stops(step)
                    && self.state.is_single_run(alloc) =>
            {
                self.end_cell(&mut run, step, cell, StepStatus::Failed, &why);
            }
            Err((failure, why)) => {
                let why = over_budget.unwrap_or(why);
                self.handle_cell_failure(&mut run, (step, cell), of_step, failure, &why)
            }
        }
        self.advance(&mut run);
        self.store_run(run);
        self.expire_old_attempts(&alloc.job);
    }

    /// Tries a failed cell again, or ends it.
    pub(super) fn handle_cell_failure(
        &mut self,
        run: &mut Run,
        (step, cell): (u16, u32),
        of_step: &Step,
        failure: StepFailure,
        why: &Reason,
    ) {
        if run.stops(step) {
            let (status, stopped) = run.status_when_stopped();
            let why =
                if run.stop.is_some() && failure == StepFailure::Lost { &stopped } else { why };
            return self.end_cell(run, step, cell, status, why);
        }
        let known = run.cell(step, cell).map(|cell| (cell.failures, cell.lost));
        let (failures, lost) = known.unwrap_or_default();
        let retry = &of_step.retry;
        let costs = failure != StepFailure::Lost;
        let counts = retry.on.is_empty() || retry.on.contains(&failure);
        let again =
            if costs { counts && failures < retry.attempts } else { lost < LOST_ATTEMPTS_MAX };
        if !again {
            let why = match failures {
                0 => why.clone(),
                _ => {
                    Reason::AttemptsExhausted { attempts: failures + 1, cause: why.clone().into() }
                }
            };
            return self.end_cell(run, step, cell, StepStatus::Failed, &why);
        }
        let doubled = retry.delay_min.0.saturating_mul(1 << failures.min(32));
        let delay = match costs {
            true => Millis(doubled.min(retry.delay_max.0)),
            // The same node may refuse it at once, again and again.
            false if lost > 0 => ATTEMPT_RETRY_DELAY,
            false => Millis(0),
        };
        let due = self.stamp.at + delay;
        self.change_cell(run, step, cell, |state| {
            state.failures += u32::from(costs);
            state.lost += u32::from(!costs);
            why.clone_into(&mut state.reason);
            (state.status, state.due) = match delay {
                Millis(0) => (StepStatus::Queued, None),
                _ => (StepStatus::Retrying, Some(due)),
            };
        });
        let label = run.label(step, cell);
        let retrying = Reason::Retrying { failure, cause: why.clone().into() };
        self.add_ledger_entry(run, label, "retrying", "", &retrying);
    }

    /// Stops the attempt at a cell that has used up its time.
    pub(in crate::runs) fn time_out(&mut self, run: &mut Run, step: u16, cell: u32) {
        if self.time_out_question(run, step, cell) {
            return;
        }
        let alloc = run.cell(step, cell).and_then(|cell| cell.allocs.first().copied());
        self.change_cell(run, step, cell, |cell| cell.due = None);
        if let Some(alloc) = alloc {
            self.request_stop(alloc, StopReason::TimedOut);
        }
    }

    /// Expires the oldest attempts of a workflow, except for some failed ones; agents keep their
    /// output for longer.
    fn expire_old_attempts(&mut self, job: &JobId) {
        if self.state.ended_count(job) <= STEP_ALLOCATIONS_KEPT {
            return;
        }
        let counted = |_: &&Arc<Allocation>| self.work.add(cost::LOOKUP);
        let failed_max =
            if self.state.has(Rule::OlderFailedRuns) { FAILED_RUNS_KEPT_PER_JOB } else { 0 };
        let mut first = None;
        let mut oldest = None;
        let ended = self.state.allocs_of(job).inspect(counted).filter(|alloc| alloc.ended());
        for alloc in ended.take(failed_max + 1) {
            first = first.or(Some(alloc.id));
            if alloc.status != AllocStatus::Failed {
                oldest = Some(alloc.id);
                break;
            }
        }
        if let Some(oldest) = oldest.or(first) {
            self.expire_alloc(oldest);
        }
    }
}

/// The outputs of an attempt that has ended, or why it failed.
fn outcome(
    state: &State,
    alloc: &Allocation,
    step: &Step,
) -> Result<BTreeMap<String, Value>, (StepFailure, Reason)> {
    let StepAction::Task(task) = &step.action else { return Ok(BTreeMap::new()) };
    let is_late =
        alloc.desired == Desired::Stop(StopReason::TimedOut) && state.has(Rule::StrictTimeouts);
    if alloc.status == AllocStatus::Complete && !is_late {
        return outputs(alloc, task, state.long_numbers()).map_err(|why| (StepFailure::Exit, why));
    }
    let any = |is: fn(&TaskState) -> bool| alloc.tasks.values().any(is);
    let cause = match alloc.notes.last() {
        Some(note) if alloc.message.is_empty() => &note.text,
        _ => &*alloc.message,
    };
    let failure = match (alloc.status, alloc.desired.clone()) {
        (AllocStatus::Lost, _) => StepFailure::Lost,
        (_, Desired::Stop(StopReason::TimedOut)) => {
            let timeout = step.timeout.unwrap_or_default();
            return Err((StepFailure::Timeout, Reason::Timeout { timeout }));
        }
        (_, Desired::Stop(reason)) => {
            return Err((StepFailure::Lost, reason.into()));
        }
        // Its agent could not start it there.
        (AllocStatus::Stopped, Desired::Run) => StepFailure::Lost,
        _ if any(|task| task.stalled) => StepFailure::Stall,
        _ if any(|task| task.oom_killed) => StepFailure::Oom,
        _ if any(|task| task.started_at.is_some()) => StepFailure::Exit,
        _ => StepFailure::Start,
    };
    Err((failure, Reason::AttemptFailed { cause: cause.clone().into() }))
}

/// Names an output that no step can read: it may be a line of the value before it.
fn undeclared_output(alloc: &Allocation, declared: &BTreeMap<String, Value>) -> Option<Reason> {
    let mut written = alloc.tasks.values().flat_map(|state| state.outputs.keys());
    let name = written.find(|name| !declared.contains_key(*name))?;
    Some(Reason::OutputIgnored { name: name.as_str().into() })
}

/// Checks a step's outputs against their declaration.
fn outputs(
    alloc: &Allocation,
    task: &TaskStep,
    numbers: LongNumbers,
) -> Result<BTreeMap<String, Value>, Reason> {
    let written: BTreeMap<&str, &str> = alloc
        .tasks
        .values()
        .flat_map(|state| state.outputs.iter())
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let mut found = BTreeMap::new();
    for (name, kind) in &task.outputs {
        let Some(text) = written.get(name.as_str()) else {
            return Err(Reason::OutputMissing { name: name.as_str().into() });
        };
        let value = kind.read(text, numbers).map_err(|why| Reason::OutputInvalid {
            name: name.as_str().into(),
            error: why.into(),
        })?;
        found.insert(name.clone(), value);
    }
    let bytes: usize = found.iter().map(|(name, value)| name.len() + value.bytes()).sum();
    if bytes > RUN_VALUES_BYTES_MAX {
        return Err(Reason::OutputsTooLarge { bytes, max: RUN_VALUES_BYTES_MAX });
    }
    Ok(found)
}
