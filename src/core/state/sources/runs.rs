//! What a source learns from runs: their results, and what they have deployed.

use std::sync::Arc;

use crate::limits::PROJECT_SOURCES_MAX;
use crate::model::job::JobKind;
use crate::model::reason::Reason;
use crate::model::run::RunStatus;
use crate::model::source::{ItemKey, SourceCommit, SourceEvent};
use crate::model::work;
use crate::model::workflow::StepAction;
use crate::runs::Run;
use crate::{ApplyContext, cost};

impl ApplyContext<'_> {
    /// Reports the end of a run for a commit, if a push or a caller has started it.
    pub(crate) fn report_run(&mut self, run: &Run) -> Option<()> {
        let text = |name: &str| run.trigger.get(name).map(ToString::to_string).unwrap_or_default();
        let (id, commit) =
            run.commit().filter(|_| matches!(text("kind").as_str(), "push" | "hand"))?;
        let mut source = (**self.state.sources.get(&id)?).clone();
        self.work.add(4 * cost::ROW);
        let event = match run.status {
            RunStatus::Succeeded => SourceEvent::RunSucceeded,
            RunStatus::Cancelled => SourceEvent::RunCancelled,
            _ => SourceEvent::RunFailed,
        };
        let mut detail = format!("run {} {}", run.id, run.status.as_str());
        if let Reason::StepFailed { step, .. } = &run.reason {
            detail.push_str(&format!(" in step {step}"));
        }
        let (author, subject) = (text("author"), text("subject"));
        let commit = SourceCommit { id: commit, author, subject, signer: None };
        self.report_result(&id, &mut source, event, Arc::new(commit), &detail);
        // A source without a webhook has no reports.
        Arc::make_mut(source.reports.last_mut()?).run = Some(run.id.clone());
        self.state.sources.all.insert(id, Arc::new(source));
        Some(())
    }

    /// Records what a step that has succeeded has set, if one source owns both jobs.
    pub(crate) fn note_deployed(&mut self, run: &Run, index: u16) -> Option<()> {
        let step = run.workflow.steps.get(usize::from(index))?;
        let StepAction::Job(step) = &step.action else { return None };
        let workflow = ItemKey::Job(run.id.job.name.clone());
        let owner = self.state.sources.owner(&run.id.job.project, &workflow);
        let id = owner.filter(|(_, item)| item.drift.is_none())?.0.clone();
        let key = ItemKey::Job(step.job.clone());
        let mut item = self.state.sources.get(&id)?.items.get(&key)?.clone();
        let spec = self.state.job(&id.job(&step.job))?.spec();
        if !matches!(spec.kind, JobKind::Service { .. } | JobKind::System) {
            return None;
        }
        self.work.add(work::of(spec) + PROJECT_SOURCES_MAX as u64 * cost::LOOKUP);
        item.deployed = item.deployed.unwrap_or_default().updated(spec, Some(step)).map(Arc::new);
        self.state.sources.edit(&id, |source| drop(source.items.insert(key, item)));
        Some(())
    }
}
