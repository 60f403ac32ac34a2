//! Starts runs: manually, from a step of another run, or from a trigger.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::cancel::StopMode;
use super::triggers::run_time::add_time;
use super::triggers::trigger_context;
use super::{Run, RunAction, StepState};
use crate::limits::{
    CHAINED_RUNS_MAX, RUN_DEPTH_MAX, RUN_VALUES_BYTES_MAX, RUNS_ACTIVE_MAX,
    RUNS_STARTED_AT_ONCE_MAX,
};
use crate::model::jobs::job::JobKind;
use crate::model::name::JobId;
use crate::model::reason::{Reason, stored_text};
use crate::model::runs::run::{RunId, RunStatus, StepStatus};
use crate::model::runs::workflow::{OverlapPolicy, Workflow};
use crate::model::values::expression::Value;
use crate::model::values::schedule::RunTime;
use crate::model::values::work;
use crate::state::format::Rule;
use crate::state::machine::apply::ApplyContext;
use crate::state::machine::backlog::FollowUp;
use crate::state::machine::cost;
use crate::state::machine::event::RunEvent;
use crate::state::{Job, JobVersion, Rejected, RejectedCode, Reply};

/// The parameters of a new run.
#[derive(Debug, Clone)]
pub(super) struct RunRequest {
    pub(super) inputs: BTreeMap<String, Value>,
    pub(super) trigger: BTreeMap<String, Value>,
    pub(super) by: String,
    pub(super) depth: u8,
    /// None: both run.
    pub(super) overlap: Option<OverlapPolicy>,
}

impl RunRequest {
    fn by_hand(by: &str) -> Self {
        let trigger = trigger_context("hand", []);
        Self { inputs: BTreeMap::new(), trigger, by: by.to_owned(), depth: 0, overlap: None }
    }
}

impl ApplyContext<'_> {
    /// Starts a run by hand. The reply has no number if an earlier one has not ended.
    pub(super) fn start_alone(&mut self, id: &JobId, by: &str) -> Result<Reply, Rejected> {
        let overlap = Some(OverlapPolicy::Skip);
        self.start_run(id, RunRequest { overlap, ..RunRequest::by_hand(by) })
    }

    /// Records a success, which fires triggers. The run has no start, and so no duration.
    pub(super) fn mark_succeeded(&mut self, id: &JobId, by: &str) -> Result<Reply, Rejected> {
        let job = self.state.jobs.get(id).filter(|job| !job.purged).cloned();
        let job = job.ok_or_else(|| Rejected::not_found("job", id))?;
        // Steps can be approvals, which this would bypass.
        let workflow = job.spec().workflow.clone();
        let Some(workflow) = workflow.filter(|one| one.plain && one.outputs.is_empty()) else {
            let why = format!("job {id} has steps, outputs or no trigger; run it instead");
            return Err(Rejected::new(RejectedCode::Invalid, why));
        };
        if let Some(why) = self.state.inactive_block(&id.project) {
            return Err(Rejected::new(RejectedCode::Conflict, why.to_string()));
        }
        let mut run = self.run_without_steps(&job, workflow, RunRequest::by_hand(by));
        self.state.runs.change_job(id, |of_job| of_job.completed.clear());
        let number = Some(run.id.number);
        self.end_run(&mut run);
        self.store_run(run);
        Ok(Reply::Run { number })
    }

    /// Creates a run, which begins at once unless it has to wait for another one. A reply without a
    /// number means that it was skipped.
    pub(super) fn start_run(
        &mut self,
        id: &JobId,
        mut order: RunRequest,
    ) -> Result<Reply, Rejected> {
        let refused = |code, why: String| Err(Rejected::new(code, why));
        let Some(job) = self.state.jobs.get(id).cloned() else {
            return Err(Rejected::not_found("job", id));
        };
        let JobVersion { version, spec, .. } = self.state.version_for_runs(&job, &self.work);
        let workflow = if spec.kind == JobKind::Workflow { spec.workflow.clone() } else { None };
        let Some(workflow) = workflow else {
            let why =
                format!("job {id} is no workflow, and has no runs to start: orch restart {id}");
            return refused(RejectedCode::Invalid, why);
        };
        if job.stopped {
            let why = format!("job {id} is stopped; submit it again to start it");
            return refused(RejectedCode::Conflict, why);
        }
        if let Some(why) = self.state.inactive_block(&id.project) {
            return refused(RejectedCode::Conflict, why.to_string());
        }
        if order.depth > RUN_DEPTH_MAX {
            let why = format!("{id} was started by a chain of more than {RUN_DEPTH_MAX} runs");
            return refused(RejectedCode::Invalid, why);
        }
        self.choose_commit(spec, &mut order.trigger)?;
        // Runs that the request starts itself are no more than there are triggers.
        let max = if !self.state.has(Rule::BoundedRuns) {
            Some(RUNS_STARTED_AT_ONCE_MAX)
        } else if order.depth > 0 {
            Some(CHAINED_RUNS_MAX)
        } else {
            None
        };
        if let Some(max) = max.filter(|max| self.started >= *max) {
            let why = format!(
                "one event would start more than {max} runs; do workflows start each other?"
            );
            return refused(RejectedCode::TooLarge, why);
        }
        self.started += u32::from(max.is_some());
        self.work.add(4 * cost::ROW + work::of(&workflow.inputs) + work::of(&order.trigger));
        let inputs =
            workflow.fill_inputs(std::mem::take(&mut order.inputs), self.state.long_numbers());
        let inputs = inputs.map_err(|why| Rejected::new(RejectedCode::Invalid, why))?;
        let bytes: usize = inputs.iter().map(|(name, value)| name.len() + value.bytes()).sum();
        if bytes > RUN_VALUES_BYTES_MAX {
            let why =
                format!("the inputs have {bytes} bytes; the maximum is {RUN_VALUES_BYTES_MAX}");
            return refused(RejectedCode::TooLarge, why);
        }
        let earlier = self.state.runs.active_of(id);
        if earlier.len() >= RUNS_ACTIVE_MAX {
            let why =
                format!("{id} has {RUNS_ACTIVE_MAX} runs that have not ended, the most possible");
            return refused(RejectedCode::TooLarge, why);
        }
        let overlap = match order.overlap.unwrap_or(OverlapPolicy::Allow) {
            OverlapPolicy::Skip | OverlapPolicy::Cancel if self.state.runs.only_backfills(id) => {
                OverlapPolicy::Queue
            }
            overlap => overlap,
        };
        if overlap == OverlapPolicy::Skip && !earlier.is_empty() {
            return Ok(Reply::Run { number: None });
        }
        let by = order.by.clone();
        let mut run = self.new_run(&job, workflow, RunRequest { inputs, ..order });
        run.version = *version;
        run.group = self.group_of(&run)?;
        // A run that takes the place of others must not be refused because of them.
        let replaces = overlap == OverlapPolicy::Cancel && !earlier.is_empty();
        if !replaces && let Some(why) = self.project_is_full(&id.project, run.size()) {
            return Err(Rejected::new(
                RejectedCode::TooLarge,
                format!("{id} can't start: {}", stored_text::of(&why)),
            ));
        }
        if replaces {
            let why = Reason::OverlapReplaced;
            self.change_active_runs(
                id,
                &RunAction::Cancel { by: by.clone(), why, mode: StopMode::CleanUp },
            );
        }
        let waits = matches!(overlap, OverlapPolicy::Queue | OverlapPolicy::Cancel)
            && !self.state.runs.active_of(id).is_empty();
        self.state.runs.change_job(id, |of_job| {
            (of_job.last, of_job.refused, of_job.missed) = (run.id.number, None, None);
            of_job.completed.clear();
        });
        let pairs: Vec<_> =
            run.inputs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        self.add_ledger_entry(&mut run, String::new(), "created", &by, &pairs.join(" ").into());
        self.emit_run(&run, "", RunEvent::Created, &by.into());
        if waits {
            run.reason = Reason::EarlierRunActive;
        } else {
            self.begin(&mut run);
        }
        let number = run.id.number;
        self.store_run(run);
        Ok(Reply::Run { number: Some(number) })
    }

    /// The next run of a job, which is not stored yet.
    fn new_run(&self, job: &Job, workflow: Arc<Workflow>, mut order: RunRequest) -> Run {
        if self.state.has(Rule::RunTimes) {
            add_time(&mut order.trigger, RunTime::utc(self.stamp.at));
        }
        let id = job.spec().id();
        let of_job = self.state.runs.workflow_state(&id).cloned().unwrap_or_default();
        let mut run = Run {
            id: RunId { job: id, number: of_job.last + 1 },
            version: job.current().version,
            steps: std::iter::repeat_n(Arc::<StepState>::default(), workflow.steps.len()).collect(),
            workflow,
            inputs: Arc::new(order.inputs),
            trigger: Arc::new(order.trigger),
            outputs: BTreeMap::new(),
            group: None,
            depth: order.depth,
            overlap: order.overlap.unwrap_or(OverlapPolicy::Allow),
            status: RunStatus::Queued,
            paused: of_job.paused,
            cancelled: false,
            aborted: false,
            stop: None,
            reason: Reason::NONE,
            created_at: self.stamp.at,
            started_at: None,
            ended_at: None,
            untold: false,
            head: Default::default(),
            trace: self.trace,
            ledger: Default::default(),
            value_cells: 0,
            matrix_cells: 0,
        };
        run.compute_size();
        self.work.add_each(run.steps.len(), cost::SCAN);
        run
    }

    /// Records a trigger that could not start a run as a run that has failed, so that it is reported
    /// like one. Returns false if the job is not meant to run, or one request has started too many.
    pub(super) fn add_failed_run(&mut self, id: &JobId, order: RunRequest, why: &Reason) -> bool {
        if self.state.inactive_block(&id.project).is_some() {
            return false;
        }
        let job = self.state.jobs.get(id).filter(|job| !job.stopped).cloned();
        let workflow = job.as_ref().and_then(|job| job.spec().workflow.clone());
        let (Some(job), Some(workflow)) = (job, workflow) else { return false };
        if self.started >= CHAINED_RUNS_MAX {
            return false;
        }
        self.started += 1;
        let mut run = self.run_without_steps(&job, workflow, order);
        (run.aborted, run.reason) = (true, Reason::StartFailed { cause: why.clone().into() });
        self.end_run(&mut run);
        self.store_run(run);
        true
    }

    /// The next run of a job, with all steps skipped. The caller ends and stores it.
    fn run_without_steps(&mut self, job: &Job, workflow: Arc<Workflow>, order: RunRequest) -> Run {
        self.work.add(4 * cost::ROW);
        let by = order.by.clone();
        let mut run = self.new_run(job, workflow, order);
        run.steps
            .fill(Arc::new(StepState { status: StepStatus::Unneeded, ..StepState::default() }));
        self.state.runs.change_job(&run.id.job, |of_job| of_job.last = run.id.number);
        self.add_ledger_entry(&mut run, String::new(), "created", &by, &Reason::NONE);
        run
    }

    /// Starts the first steps of a run.
    pub(super) fn begin(&mut self, run: &mut Run) {
        if self.wait_for_group(run) {
            return;
        }
        run.status = RunStatus::Running;
        run.reason = Reason::NONE;
        run.started_at = Some(self.stamp.at);
        self.advance(run);
    }

    /// Begins the oldest run that waits for its turn.
    pub(crate) fn next_run(&mut self, job: &JobId) {
        self.expire_old_runs(job);
        self.continue_backfill(job);
        let active = self.state.runs.active_of(job);
        // Those before it have ended.
        let next = active.get_min().map(|number| RunId { job: job.clone(), number: *number });
        let is_queued = |id: &RunId| {
            self.state
                .runs
                .get(id)
                .is_some_and(|run| run.status == RunStatus::Queued && !run.waits_for_group())
        };
        if let Some(mut run) = next.filter(is_queued).and_then(|id| self.load_run(&id)) {
            self.begin(&mut run);
            self.store_run(run);
            // It may have ended at once.
            self.defer(FollowUp::NextRun(job.clone()));
        }
    }
}
