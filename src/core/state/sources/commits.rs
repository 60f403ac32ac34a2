//! Applied commits, each with what its pipeline has deployed. From format 4 on, a source keeps
//! that for each applied commit, and brings it back when it returns to one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Source;
use crate::format::Rule;
use crate::machine::cost;
use crate::model::name::{JobName, SourceId};
use crate::model::runs::workflow::{DeployedValues, StepAction};
use crate::model::sources::source::{
    AppliedCommit, ItemKey, OwnedItem, PipelineResult, SourceCommit,
};
use crate::runs::{RunAction, RunVerb, TriggerKey};
use crate::{ApplyContext, Job, State};

impl Source {
    pub(super) fn applied_commit(&self, commit: &str) -> Option<&AppliedCommit> {
        self.applied.iter().find(|one| one.commit.id == commit)
    }

    /// Whether a sync of this commit brings back what was deployed for it.
    pub fn returns_to(&self, commit: &str) -> bool {
        self.synced() != Some(commit)
            && self.applied_commit(commit).is_some_and(|one| one.has_values)
    }

    /// The deployed values that a job has with this commit.
    pub fn deployed_for<'i>(
        &self,
        item: &'i OwnedItem,
        commit: &str,
    ) -> Option<&'i Arc<DeployedValues>> {
        if self.returns_to(commit) {
            item.earlier_values.get(commit)
        } else {
            item.deployed.as_ref()
        }
    }

    /// The last commit with an effect, and those that have followed it.
    pub fn running_commits(&self) -> &[AppliedCommit] {
        let first = self.applied.iter().rposition(|one| !one.is_unchanged).unwrap_or(0);
        let last = self.applied.last().map(|last| &last.commit.id);
        let is_current = last == self.current.as_ref().map(|commit| &commit.id);
        if is_current { &self.applied[first..] } else { &[] }
    }

    /// Before the entry of a commit moves to the end: if it had an effect, the unchanged commit after
    /// it takes its place.
    pub(super) fn pass_on_effect(&mut self, commit: &str) {
        let mut from = self.applied.iter_mut().skip_while(|one| one.commit.id != commit);
        if let (Some(moved), Some(next)) = (from.next(), from.next()) {
            next.is_unchanged &= moved.is_unchanged;
        }
    }

    /// Changes the items that have, or had, deployed values.
    fn edit_deployed(&mut self, edit: impl Fn(&mut OwnedItem)) {
        for (key, item) in &self.items.clone() {
            if item.deployed.is_some() || !item.earlier_values.is_empty() {
                self.items.get_mut(key).into_iter().for_each(&edit);
            }
        }
    }
}

impl State {
    /// The jobs that still count as untried, but are up with a replica.
    pub fn newly_tried(&self, id: &SourceId, source: &Source) -> Vec<ItemKey> {
        let is_up = |key: &&ItemKey| {
            key.job_name()
                .map(|name| id.job(name))
                .is_some_and(|job| self.is_up(&job) && self.totals_of(&job).available > 0)
        };
        let untried = source.items.iter().filter(|(_, item)| item.is_untried);
        untried.map(|(key, _)| key).filter(is_up).cloned().collect()
    }

    /// Whether a source can undo what the pipeline of a commit has changed: it owns each workflow,
    /// and each job in which they set something.
    fn owns_pipeline(&self, id: &SourceId, source: &Source, applied: &AppliedCommit) -> bool {
        let owns = |name: &JobName| source.items.contains_key(&ItemKey::Job(name.clone()));
        applied.pipeline.keys().all(|name| {
            let workflow = self.job(&id.job(name)).and_then(|job| job.spec().workflow.as_ref());
            let mut steps = workflow.into_iter().flat_map(|workflow| &workflow.steps);
            owns(name)
                && steps.all(|step| match &step.action {
                    StepAction::Job(step) => step.set.is_empty() || owns(&step.job),
                    _ => true,
                })
        })
    }
}

impl ApplyContext<'_> {
    /// Ends the time in which the last applied commit runs.
    pub(super) fn leave_commit(&mut self, source: &mut Source) {
        let was_complete = std::mem::take(&mut source.complete);
        if !was_complete {
            return;
        }
        let Some(last) = source.applied.last_mut() else { return };
        last.healthy_for = last.healthy_since.take().map(|since| self.stamp.at.since(since));
        if !self.state.has(Rule::SourceCommits) {
            return;
        }
        last.has_values = true;
        let left = last.commit.id.clone();
        let kept = Vec::from_iter(source.applied.iter().map(|one| one.commit.id.clone()));
        self.work.add_each(source.items.len(), cost::LOOKUP);
        source.edit_deployed(|item| {
            item.earlier_values.retain(|commit, _| *commit != left && kept.contains(commit));
            item.earlier_values.extend(item.deployed.clone().map(|values| (left.clone(), values)));
        });
    }

    /// Notes the jobs that have run. A failure counts for all running commits.
    pub(super) fn note_health(&self, id: &SourceId, source: &mut Source, is_healthy: bool) {
        self.work.add_each(source.items.len(), cost::LOOKUP);
        for key in self.state.newly_tried(id, source) {
            if let Some(item) = source.items.get_mut(&key) {
                item.is_untried = false;
            }
        }
        if !is_healthy {
            let first = source.applied.len() - source.running_commits().len();
            source.applied[first..].iter_mut().for_each(|one| one.healthy_for = None);
        }
    }

    /// The services in which these workflows set values, but that have only those of their files.
    fn without_values<'n>(
        &self,
        id: &SourceId,
        source: &Source,
        workflows: impl IntoIterator<Item = &'n JobName>,
    ) -> Vec<Arc<Job>> {
        let deployed = self.pipeline_of(id, workflows).deployed;
        let lacks_values = |name: &&JobName| {
            let item = source.items.get(&ItemKey::Job((*name).clone()));
            item.is_some_and(|item| item.deployed.is_none())
        };
        let jobs = deployed.iter().filter(lacks_values);
        let jobs = jobs.filter_map(|name| self.state.job(&id.job(name)).cloned());
        jobs.filter(|job| job.spec().is_long_running()).collect()
    }

    /// Gives a new commit the last results of the workflows whose paths it has not changed, so that a
    /// failure stays one. Returns those that its push does not start.
    fn inherit_runs(
        &self,
        id: &SourceId,
        source: &Source,
        new: &mut AppliedCommit,
    ) -> BTreeSet<JobName> {
        let commit = new.commit.id.clone();
        if new.paths.is_empty() {
            return BTreeSet::new();
        }
        let Some(last) = source.applied.last() else { return BTreeSet::new() };
        // The commit follows the one that a rollback has left, and that one's runs were undone.
        let undone = source.applied.iter().nth_back(1).filter(|one| one.rolled_back);
        let is_same = |name: &JobName| {
            last.pipeline.contains_key(name)
                && source.has_same_paths(&commit, name)
                && undone.is_none_or(|one| one.run_commit(name) == last.run_commit(name))
        };
        let (skipped, started): (BTreeSet<_>, BTreeSet<_>) =
            self.state.push_workflows(id).into_iter().partition(is_same);
        let is_written =
            |job: &Arc<Job>| job.current().commit.as_ref().is_some_and(|own| own.id == commit);
        if self.without_values(id, source, &skipped).iter().any(is_written) {
            return BTreeSet::new();
        }
        let mut inherited = self.pipeline_of(id, &skipped).workflows;
        let fresh = self.pipeline_of(id, &started).workflows;
        inherited.retain(|name| skipped.contains(name) || !fresh.contains(name));
        for (name, result) in last.pipeline.iter().filter(|(name, _)| inherited.contains(*name)) {
            new.pipeline.insert(name.clone(), *result);
            new.inherited.insert(name.clone(), last.run_commit(name).to_owned());
        }
        skipped
    }

    /// Makes a commit the one that the source writes.
    pub(super) fn enter_commit(&mut self, source: &mut Source, commit: &Arc<SourceCommit>) {
        self.leave_commit(source);
        if source.returns_to(&commit.id) {
            // Unless it ends a rollback, it goes back, as by a force-push.
            let from = source.applied.iter_mut().skip_while(|one| one.commit.id != commit.id);
            let mut later = from.peekable();
            if later.next_if(|one| !one.rolled_back).is_some() {
                later.for_each(|one| one.rolled_back = true);
            }
            self.work.add_each(source.items.len(), cost::LOOKUP);
            source
                .edit_deployed(|item| item.deployed = item.earlier_values.get(&commit.id).cloned());
        }
        source.current = Some(commit.clone());
    }

    /// The entry for a commit that was written completely. Starts its pipeline, unless that has
    /// succeeded before and its values are back.
    pub(super) fn begin_commit(
        &mut self,
        id: &SourceId,
        source: &Source,
        commit: &Arc<SourceCommit>,
    ) -> AppliedCommit {
        let known = source.applied_commit(&commit.id);
        let paths = source.inputs_of(&commit.id).map(|inputs| &inputs.paths);
        let paths = paths.or(known.map(|known| &known.paths)).cloned().unwrap_or_default();
        let mut new = AppliedCommit { commit: commit.clone(), paths, ..AppliedCommit::default() };
        let is_last = source.applied.last().is_some_and(|last| last.commit.id == commit.id);
        let is_back = |known: &&AppliedCommit| {
            known.has_values
                && known.pipeline.values().all(|result| *result == PipelineResult::Succeeded)
                && self.state.owns_pipeline(id, source, known)
                // A job that was pruned meanwhile has lost them.
                && (!self.state.has(Rule::CommitEffects)
                    || self.without_values(id, source, known.pipeline.keys()).is_empty())
        };
        let keeps_commits = self.state.has(Rule::SourceCommits);
        self.work.add_each(known.map_or(0, |known| known.pipeline.len()), cost::JOB);
        if let Some(known) = known.filter(|known| !keeps_commits || is_last || is_back(known)) {
            new.pipeline.clone_from(&known.pipeline);
            if is_last {
                new.inherited.clone_from(&known.inherited);
            }
            return new;
        }
        let skipped =
            if known.is_none() { self.inherit_runs(id, source, &mut new) } else { BTreeSet::new() };
        self.queue_push(id, source, commit, &skipped);
        if keeps_commits {
            for (name, pending) in self.pending_runs(id, &TriggerKey::Push(id.clone())) {
                new.pipeline.entry(name).or_insert(pending);
            }
        }
        new
    }

    /// The workflows that a trigger starts with the commit of this source.
    pub(super) fn pending_runs(
        &self,
        id: &SourceId,
        key: &TriggerKey,
    ) -> Vec<(JobName, PipelineResult)> {
        let listeners = self.state.runs.listeners(key);
        self.work.add_each(listeners.len(), cost::ROW);
        let keeps_commit = |job: &&Job| {
            let named =
                Vec::from_iter(job.spec().workflow.iter().flat_map(|one| one.push_sources()));
            named.is_empty() || named.contains(&&id.name)
        };
        let jobs = listeners.iter().filter_map(|(job, _)| self.state.job(job).map(|job| &**job));
        jobs.filter(keeps_commit)
            .map(|job| (job.spec().name.clone(), PipelineResult::Pending))
            .collect()
    }

    /// Cancels the pipelines of the commits that a source has gone back from: they would deploy them.
    pub(super) fn cancel_other_pipelines(&mut self, id: &SourceId, commit: &str) {
        let Some(source) = self.state.sources.get(id).cloned() else { return };
        let action = RunAction::of(RunVerb::Cancel, &format!("source:{id}"));
        for other in source.applied.iter().filter(|other| other.commit.id != commit) {
            let pending = other.pipeline.iter().filter(|row| *row.1 == PipelineResult::Pending);
            for job in pending.map(|(name, _)| id.job(name)) {
                self.work.add_each(self.state.runs.active_of(&job).len(), cost::LOOKUP);
                let runs = self.state.active_runs_for(&job, &other.commit.id);
                let numbers = Vec::from_iter(runs.map(|run| run.id.number));
                self.each_run(&job, &numbers, &action);
            }
        }
    }
}
