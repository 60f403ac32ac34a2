//! Bounds the cells of a run and of a project, and fails runs that would exceed them.
//!
//! Format 2 has no such bounds. There, only a request that would create so many cells that no server
//! could apply it fails its runs; see [`CellCount`].

use super::Run;
use super::cancel::StopMode;
use crate::limits::{FORMAT_2_CELLS_MAX, PROJECT_CELLS_MAX, RUN_CELLS_MAX};
use crate::model::name::ProjectName;
use crate::model::reason::Reason;
use crate::model::run::RunId;
use crate::model::workflow::{Step, StepAction};
use crate::state::apply::ApplyContext;
use crate::state::cost;
use crate::state::format::Rule;

/// The number of matrix values that take as much memory as a cell.
const VALUES_PER_CELL: usize = 10;

/// How a request of format 2 handles its cells. It is applied again, to the same state, until
/// [`CellCount::next_mode`] returns none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CellCount {
    /// It counts them, and creates only the first ones.
    Trial(usize),
    /// It creates all.
    All,
    /// It fails every run that would start a matrix or another job.
    TooMany,
}

impl CellCount {
    /// Whether cells are counted instead of created.
    pub(super) fn skips(self) -> bool {
        matches!(self, Self::Trial(count) if count > RUN_CELLS_MAX)
    }

    /// How the request has to be applied again; none if it was applied as it should.
    pub(crate) fn next_mode(self) -> Option<Self> {
        match self {
            Self::Trial(FORMAT_2_CELLS_MAX..) => Some(Self::TooMany),
            _ => self.skips().then_some(Self::All),
        }
    }

    /// Counts a step with `total` cells and `values` values in its matrix.
    pub(super) fn add(&mut self, step: &Step, total: u32, values: usize) {
        if let Self::Trial(count) = self {
            let begun = total.min(step.max_parallel.unwrap_or(u32::MAX)) as usize;
            *count += begun.max(values / VALUES_PER_CELL);
        }
    }

    /// Why a step must not start.
    pub(super) fn refusal(self, step: &Step) -> Option<Reason> {
        let multiplies = !step.matrix.is_empty() || matches!(step.action, StepAction::Job(_));
        (multiplies && [Some(self), self.next_mode()].contains(&Some(Self::TooMany)))
            .then_some(Reason::RequestTooLarge { max: FORMAT_2_CELLS_MAX })
    }
}

impl ApplyContext<'_> {
    /// Why a run can't have an additional matrix of `cells` cells.
    pub(super) fn too_many_cells(&self, run: &Run, cells: usize) -> Option<Reason> {
        let all = run.matrix_cells + cells;
        if self.state.has(Rule::BoundedRuns) && all > RUN_CELLS_MAX {
            return Some(Reason::RunTooLarge { cells: all, max: RUN_CELLS_MAX });
        }
        let stored = self.state.runs.get(&run.id).filter(|stored| stored.active());
        let more = (run.size() + cells).saturating_sub(stored.map_or(0, |stored| stored.size()));
        self.project_is_full(&run.id.job.project, more)
    }

    /// Why the runs of a project can't have `more` additional steps and cells.
    pub(super) fn project_is_full(&self, project: &ProjectName, more: usize) -> Option<Reason> {
        let all = self.state.runs.active_size(project) + more;
        (self.state.has(Rule::BoundedRuns) && all > PROJECT_CELLS_MAX).then(|| {
            Reason::ProjectFull {
                project: project.as_str().into(),
                cells: all,
                max: PROJECT_CELLS_MAX,
            }
        })
    }

    /// Marks a run that exceeds a bound at this step to fail, before anything else starts.
    pub(super) fn abort_later(&mut self, run: &Run, step: u16, why: &Reason) {
        let name = &run.workflow.steps[usize::from(step)].name;
        self.exceeded.set(true);
        let why = Reason::StepFailed { step: name.as_str().into(), cause: why.clone().into() };
        self.aborts.push((run.id.clone(), why));
    }

    /// Fails a run and those that have started it, and stops their other steps: they can't succeed,
    /// and would hold resources that other runs need.
    pub(crate) fn abort(&mut self, id: &RunId, why: &Reason) {
        let mut chain = vec![(id.clone(), why.clone())];
        while let Some((last, _)) = chain.last()
            && let Some((parent, ..)) =
                self.state.runs.parents_of(&last.job, Some(last.number)).pop()
            && chain.iter().all(|(known, _)| *known != parent)
        {
            let job = id.job.clone().into();
            let cause = why.clone().into();
            chain.push((parent, Reason::ChildRunAborted { job, run: id.number, cause }));
        }
        for (id, _) in &chain {
            self.work.add(cost::ROW);
            if let Some(mut run) = self.load_run(id).filter(|run| run.active() && !run.cancelled) {
                run.aborted = true;
                self.store_run(run);
            }
        }
        for (id, why) in &chain {
            self.cancel(id, "", why, StopMode::Now);
        }
    }
}
