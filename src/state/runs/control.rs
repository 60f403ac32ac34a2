//! Pauses, resumes, cancels and repeats runs, one or many at once, and does what is due.

use serde::{Deserialize, Serialize};

use super::{Run, WHOLE};
use crate::limits::TIMERS_PER_COMMAND_MAX;
use crate::model::allocation::StopReason;
use crate::model::job::JobKind;
use crate::model::name::{JobId, JobName, ProjectName};
use crate::model::run::{RunId, RunStatus, StepStatus};
use crate::model::time::Timestamp;
use crate::model::workflow::Action;
use crate::state::apply::Change;
use crate::state::backlog::FollowUp;
use crate::state::bulk::JobAction;
use crate::state::event::RunEvent;
use crate::state::{Rejected, RejectedCode, Reply, cost};

/// Which runs: one, those of a job, or those of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The project.
    pub project: ProjectName,
    /// Only this workflow.
    pub job: Option<JobName>,
    /// Only this run of it.
    pub run: Option<u32>,
}

/// What happens to runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// No step starts any more; what runs goes on.
    Pause,
    /// Steps start again.
    Resume,
    /// Everything stops for good.
    Cancel,
}

/// What is done to a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RunAction {
    /// Pauses or resumes it.
    Pause { paused: bool, by: String },
    /// Cancels it.
    Cancel { by: String, why: String },
}

impl RunAction {
    fn of(verb: Verb, by: &str) -> Self {
        match verb {
            Verb::Cancel => Self::Cancel { by: by.to_owned(), why: format!("cancelled by {by}") },
            _ => Self::Pause { paused: verb == Verb::Pause, by: by.to_owned() },
        }
    }

    /// Whether it would change a run.
    fn changes(&self, run: &Run) -> bool {
        match self {
            Self::Pause { paused, .. } => run.paused != *paused,
            Self::Cancel { .. } => run.active() && !run.cancelled,
        }
    }
}

impl FollowUp {
    /// Whether it pauses or resumes runs of a project.
    fn pauses_in(&self, project: &ProjectName) -> bool {
        match self {
            Self::Runs(job, _, RunAction::Pause { .. }) => job.project == *project,
            Self::Jobs(jobs, JobAction::Control { verb: Verb::Pause | Verb::Resume, .. }) => {
                jobs.first().is_some_and(|job| job.project == *project)
            }
            _ => false,
        }
    }
}

impl Change<'_> {
    pub(super) fn known_run(&self, id: &RunId) -> Result<Run, Rejected> {
        self.run(id).ok_or_else(|| Rejected::not_found("run", id))
    }

    /// Changes the chosen runs. Pausing a whole job also keeps its schedules from starting any.
    pub(super) fn control(
        &mut self,
        of: &Selection,
        verb: Verb,
        by: &str,
    ) -> Result<Reply, Rejected> {
        let job = |name: &JobName| JobId { project: of.project.clone(), name: name.clone() };
        let action = RunAction::of(verb, by);
        // Otherwise the rest of the earlier request could undo this one.
        if verb != Verb::Cancel && self.is_pending(|follow_up| follow_up.pauses_in(&of.project)) {
            let why = format!(
                "runs of project {} are still being paused or resumed; try again in a moment",
                of.project
            );
            return Err(Rejected::new(RejectedCode::Conflict, why));
        }
        if let (Some(name), Some(number)) = (&of.job, of.run) {
            let id = RunId { job: job(name), number };
            let run = self.known_run(&id)?;
            if !run.active() {
                let why = format!("run {id} has ended: {}", run.status.word());
                return Err(Rejected::new(RejectedCode::Conflict, why));
            }
            return Ok(Reply::Runs { changed: u32::from(self.change_run(&id, &action)) });
        }
        let jobs = match of.job.as_ref().map(job) {
            None => self.job_ids(&of.project),
            Some(id) if self.is_workflow(&id) => vec![id],
            Some(id) if self.state.jobs.contains_key(&id) => {
                let why = format!("job {id} is no workflow, and has no runs");
                return Err(Rejected::new(RejectedCode::Invalid, why));
            }
            Some(id) => return Err(Rejected::not_found("job", &id)),
        };
        let mut changed = self.each_job(&jobs, &JobAction::Control { verb, by: by.to_owned() });
        if self.must_pause() {
            // Those that later entries change.
            let all = jobs.iter().flat_map(|job| self.state.runs.of(job));
            changed += all.filter(|run| run.active() && action.changes(run)).count() as u32;
        }
        Ok(Reply::Runs { changed })
    }

    /// Changes the runs and schedules of a job, if it is a workflow; returns the number of runs.
    pub(crate) fn control_job(&mut self, id: &JobId, verb: Verb, by: &str) -> u32 {
        if !self.is_workflow(id) {
            return 0;
        }
        if verb != Verb::Cancel {
            self.work.add(cost::ROW);
            self.state.runs.change_job(id, |of_job| {
                of_job.paused = verb == Verb::Pause;
                if verb == Verb::Resume {
                    // What was due in between was not wanted.
                    of_job.planned.clear();
                }
            });
            let version = self.state.jobs.get(id).map_or(0, |job| job.current().version);
            let change = if verb == Verb::Pause { RunEvent::Paused } else { RunEvent::Resumed };
            // Planners look at its schedules again.
            self.emit(crate::state::Event::RunChanged {
                job: id.clone(),
                run: 0,
                step: String::new(),
                change,
                message: format!("version {version}: all runs and schedules, by {by}"),
            });
        }
        self.all_runs(id, &RunAction::of(verb, by))
    }

    /// Changes the runs of a job that have not ended; returns the number of those changed so far.
    pub(super) fn all_runs(&mut self, job: &JobId, action: &RunAction) -> u32 {
        let numbers: Vec<u32> = self.state.runs.active_of(job).iter().copied().collect();
        self.each_run(job, &numbers, action)
    }

    /// Changes some runs of a job; returns the number of those changed so far.
    pub(crate) fn each_run(&mut self, job: &JobId, numbers: &[u32], action: &RunAction) -> u32 {
        let mut changed = 0;
        let rest = |numbers| FollowUp::Runs(job.clone(), numbers, action.clone());
        self.each(numbers, rest, |change, number| {
            changed +=
                u32::from(change.change_run(&RunId { job: job.clone(), number: *number }, action));
        });
        changed
    }

    fn change_run(&mut self, id: &RunId, action: &RunAction) -> bool {
        match action {
            _ if !self.state.runs.get(id).is_some_and(|run| action.changes(run)) => false,
            RunAction::Pause { paused, by } => self.pause(id, *paused, by),
            RunAction::Cancel { by, why } => self.cancel(id, by, why),
        }
    }

    fn pause(&mut self, id: &RunId, paused: bool, by: &str) -> bool {
        let Some(mut run) = self.run(id) else { return false };
        run.paused = paused;
        let (what, change) = match paused {
            true => ("paused", RunEvent::Paused),
            false => ("resumed", RunEvent::Resumed),
        };
        self.note(&mut run, String::new(), what, by, "");
        self.emit_run(&run, "", change, by);
        // Steps that could have started meanwhile.
        self.advance(&mut run);
        self.keep(run);
        true
    }

    /// Ends a run: what has not begun does not begin, and tasks are stopped.
    pub(super) fn cancel(&mut self, id: &RunId, by: &str, why: &str) -> bool {
        let Some(mut run) = self.run(id).filter(|run| run.active() && !run.cancelled) else {
            return false;
        };
        run.cancelled = true;
        why.clone_into(&mut run.reason);
        self.note(&mut run, String::new(), "cancelling", by, why);
        self.emit_run(&run, "", RunEvent::Cancelling, why);
        // One that has not begun has nothing to stop.
        run.status = RunStatus::Running;
        self.cancel_cells(&mut run, by, (0, 0));
        self.keep(run);
        true
    }

    /// Continues to cancel a run, unless it has ended and was started again.
    pub(crate) fn resume_cancel(&mut self, id: &RunId, by: &str, from: (u16, u32)) {
        if let Some(mut run) = self.run(id).filter(|run| run.active() && run.cancelled) {
            self.cancel_cells(&mut run, by, from);
            self.keep(run);
        }
    }

    /// Ends the cells of a cancelled run from a step and cell on, and then its other steps.
    fn cancel_cells(&mut self, run: &mut Run, by: &str, from: (u16, u32)) {
        let (workflow, why) = (run.workflow.clone(), run.reason.clone());
        for (index, step) in (0..).zip(&workflow.steps).skip(usize::from(from.0)) {
            let state = run.steps[usize::from(index)].clone();
            if state.status == StepStatus::Running && !state.has_open_cells() {
                // Its next cells were left to a later entry.
                self.end_step(run, index, StepStatus::Cancelled, "");
            }
            let cells = state.cells.range(if index == from.0 { from.1 } else { 0 }..);
            for (at, cell) in cells.take_while(|_| state.has_open_cells()) {
                if self.must_pause() {
                    let (run, by) = (run.id.clone(), by.to_owned());
                    return self.later(FollowUp::CancelCells { run, by, from: (index, *at) });
                }
                self.work.add(cost::SCAN);
                let alloc = cell.allocs.first().filter(|_| cell.status == StepStatus::Running);
                match (&step.action, alloc, &cell.child) {
                    _ if cell.status.ended() => {}
                    // It has ended when its tasks have.
                    (Action::Task(_), Some(alloc), _) => {
                        self.ask_to_stop(*alloc, StopReason::JobStopped)
                    }
                    (_, _, Some((child, number))) if self.is_workflow(child) => {
                        self.end_cell(run, index, *at, StepStatus::Cancelled, "");
                        let number = u32::try_from(*number).unwrap_or_default();
                        self.cancel(&RunId { job: child.clone(), number }, by, &why);
                    }
                    _ => self.end_cell(run, index, *at, StepStatus::Cancelled, ""),
                }
            }
        }
        self.advance(run);
    }

    fn is_workflow(&self, id: &JobId) -> bool {
        self.state.jobs.get(id).is_some_and(|job| job.spec().kind == JobKind::Workflow)
    }

    /// Runs steps again, with all that need them.
    pub(super) fn retry_run(
        &mut self,
        id: &RunId,
        from: Option<&str>,
        by: &str,
    ) -> Result<Reply, Rejected> {
        let mut run = self.known_run(id)?;
        let refused = |code, why: String| Err(Rejected::new(code, why));
        if run.active() && run.cancelled {
            let why = format!("{id} is being cancelled; try again once it has ended");
            return refused(RejectedCode::Conflict, why);
        }
        if !self.state.jobs.get(&id.job).is_some_and(|job| job.active()) {
            let why = format!("job {} is stopped; submit it again first", id.job);
            return refused(RejectedCode::Conflict, why);
        }
        let workflow = run.workflow.clone();
        let first: Vec<u16> = match from {
            Some(name) => match workflow.step(name) {
                Some((index, _)) => vec![index],
                None => {
                    let names: Vec<_> =
                        workflow.steps.iter().map(|step| step.name.as_str()).collect();
                    let why = format!("{id} has no step {name}; it has {}", names.join(", "));
                    return refused(RejectedCode::NotFound, why);
                }
            },
            None => {
                let bad = |status| matches!(status, StepStatus::Failed | StepStatus::Cancelled);
                let steps = (0..).zip(&run.steps).filter(|(_, step)| bad(step.status));
                steps.map(|(index, _)| index).collect()
            }
        };
        if first.is_empty() {
            let why = format!("no step of {id} has failed; name one with --from STEP");
            return refused(RejectedCode::Conflict, why);
        }
        let again = (0..).zip(workflow.with_dependents(&first));
        let again: Vec<u16> = again.filter_map(|(index, is)| is.then_some(index)).collect();
        self.work
            .add_each(workflow.steps.iter().map(|step| 1 + step.needs.len()).sum(), cost::SCAN);
        let runs = |index: &&u16| run.steps[usize::from(**index)].has_open_cells();
        if let Some(index) = again.iter().find(runs) {
            let name = &workflow.steps[usize::from(*index)].name;
            let why = format!("{name} of {id} has not ended; wait for it, or cancel the run first");
            return refused(RejectedCode::Conflict, why);
        }
        for index in &again {
            self.reset_step(&mut run, *index);
            std::sync::Arc::make_mut(&mut run.steps[usize::from(*index)]).began_at = None;
        }
        let more = if run.active() { 0 } else { run.size() };
        if let Some(why) = self.project_is_full(&id.job.project, more).filter(|_| more > 0) {
            return Err(self.beyond_bound(format!("{id} can't start again: {why}")));
        }
        (run.status, run.cancelled, run.untold) = (RunStatus::Running, false, false);
        run.paused = false;
        run.started_at = Some(self.stamp.at);
        run.ended_at = None;
        run.reason.clear();
        let names: Vec<_> = first.iter().map(|index| run.label(*index, 0)).collect();
        self.note(&mut run, String::new(), "retried", by, &format!("from {}", names.join(", ")));
        self.emit_run(&run, "", RunEvent::Created, by);
        self.advance(&mut run);
        self.keep(run);
        Ok(Reply::Done)
    }

    /// Does what is due. Repeating it changes nothing.
    pub(super) fn timers(&mut self, up_to: Timestamp) -> Result<Reply, Rejected> {
        let up_to = up_to.min(self.stamp.at);
        for _ in 0..TIMERS_PER_COMMAND_MAX {
            let first = self.state.runs.timers.get_min().filter(|(at, ..)| *at <= up_to).cloned();
            // The planner asks again for the others.
            let Some((_, id, step, cell)) = first.filter(|_| !self.must_pause()) else { break };
            if step == WHOLE {
                let timeout =
                    self.run(&id).and_then(|run| run.workflow.timeout).unwrap_or_default();
                let why = format!("took longer than its timeout of {timeout}");
                if !self.cancel(&id, "", &why) {
                    // Its tasks are being stopped.
                    let Some(mut run) = self.run(&id) else { break };
                    run.started_at = Some(self.stamp.at);
                    self.keep(run);
                }
                continue;
            }
            let Some(mut run) = self.run(&id) else { break };
            let workflow = run.workflow.clone();
            let status = run.cell(step, cell).map(|cell| cell.status);
            match (&workflow.steps[usize::from(step)].action, status) {
                (Action::Gate(gate), Some(StepStatus::Waiting)) => {
                    self.gate_due(&mut run, step, gate, self.stamp.at);
                }
                (Action::Job(_), Some(StepStatus::Running)) => self.child_late(&mut run, step),
                (Action::Job(job), Some(StepStatus::Retrying)) => {
                    let timeout = workflow.steps[usize::from(step)].timeout;
                    self.start_child(&mut run, step, job, timeout);
                }
                (_, Some(StepStatus::Running)) => self.time_out(&mut run, step, cell),
                _ => self.change_cell(&mut run, step, cell, |cell| {
                    cell.status = StepStatus::Queued;
                    cell.due = None;
                }),
            }
            self.advance(&mut run);
            self.emit_run(&run, "", RunEvent::Due, "");
            self.keep(run);
        }
        Ok(Reply::Done)
    }

    /// Cancels the runs of a job that is stopped.
    pub(crate) fn stop_runs(&mut self, job: &JobId) {
        let why = "the job was stopped".to_owned();
        self.all_runs(job, &RunAction::Cancel { by: String::new(), why });
    }

    /// Removes the runs of a workflow; returns whether this entry could remove all.
    pub(crate) fn forget_runs(&mut self, job: &JobId) -> bool {
        loop {
            let first = self.state.runs.of(job).next().map(|run| run.id.clone());
            match first {
                None => return true,
                Some(_) if self.must_pause() => return false,
                Some(first) => self.forget_run(&first),
            }
        }
    }
}
