//! Creates and deletes the projects of previews.
//!
//! A source records its branches and starts previews. Each preview ends by a step of its own source,
//! which callers can't put or remove. So no other project is ever deleted, and none is left behind
//! when the parent is gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::conflict;
use super::{Source, SourceAction};
use crate::format::Rule;
use crate::limits::PREVIEW_BRANCHES_MAX;
use crate::machine::cost;
use crate::model::name::SourceId;
use crate::model::sources::preview::{PreviewBranch, PreviewOrigin, project_name};
use crate::model::sources::source::SourceSpec;
use crate::model::time::Timestamp;
use crate::model::values::work;
use crate::projects::{ProjectChange, Template};
use crate::{ApplyContext, Rejected, Reply, State};

/// A step of the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreviewStep {
    /// The branches that have changed; one without a commit is gone.
    Branches { changed: BTreeMap<String, Option<String>>, error: Option<String> },
    /// Creates the preview of a branch, or records why that is refused.
    Start(String),
    /// Of a preview: takes the settings of its parent.
    Update,
    /// Of a preview: deletes its project.
    End,
}

impl State {
    /// The source of the preview of a branch, while that exists.
    pub fn preview(&self, parent: &SourceId, branch: &str) -> Option<(SourceId, &Arc<Source>)> {
        let id =
            SourceId { project: project_name(parent, branch).ok()?, name: parent.name.clone() };
        let source = self.sources.get(&id)?;
        let origin = source.spec.preview_of.as_ref()?;
        (origin.parent == *parent && origin.branch == branch).then_some((id, source))
    }

    /// Whether the previews of a source stay as they are.
    pub fn previews_are_suspended(&self, id: &SourceId, now: Timestamp) -> bool {
        self.inactive_block(&id.project).is_some()
            || self.sources.get(id).is_some_and(|source| source.is_suspended(now))
    }

    /// Whether a source has fewer previews than its limit.
    pub fn can_add_preview(&self, id: &SourceId) -> bool {
        let spec = self.sources.get(id).and_then(|source| source.spec.previews.as_ref());
        let all = self.sources.all().filter_map(|(_, source)| source.spec.preview_of.as_ref());
        all.filter(|origin| origin.parent == *id).count() < spec.map_or(0, |one| one.limit as usize)
    }

    /// The settings that a preview should have.
    pub fn preview_settings(&self, origin: &PreviewOrigin) -> Option<SourceSpec> {
        self.sources.get(&origin.parent)?.spec.for_preview(&origin.parent, &origin.branch)
    }

    /// Whether a preview should be deleted.
    pub fn preview_is_over(&self, origin: &PreviewOrigin, now: Timestamp) -> bool {
        let id = &origin.parent;
        if self.check_writable(&id.project).is_err() {
            return true;
        }
        let parent = self.sources.get(id);
        let Some(parent) = parent.filter(|one| one.spec.previews.is_some()) else { return true };
        let since = parent.branches.get(&origin.branch).and_then(|branch| branch.since);
        let delay = self.held_gaps(now).delay(since.unwrap_or(now));
        !self.previews_are_suspended(id, now)
            && parent.preview_end(&origin.branch).is_none_or(|end| end + delay <= now)
    }
}

impl Source {
    /// When the preview of a branch expires.
    pub fn preview_end(&self, branch: &str) -> Option<Timestamp> {
        Some(self.branches.get(branch)?.since? + self.spec.previews.as_ref()?.lifetime)
    }

    /// Refuses a preview, which only its parent may put or remove.
    pub fn check_not_preview(&self, id: &SourceId) -> Result<(), Rejected> {
        let Some(origin) = &self.spec.preview_of else { return Ok(()) };
        Err(conflict(format!(
            "source {id} is a preview of {}; change that source, or delete the preview: \
             orch project delete {} --cascade",
            origin.parent, id.project
        )))
    }

    /// What a caller's action means for previews; refuses those that only a parent may take.
    pub(super) fn prepare_previews(
        &mut self,
        id: &SourceId,
        action: &SourceAction,
    ) -> Result<(), Rejected> {
        if matches!(action, SourceAction::Put(_) | SourceAction::Remove) {
            self.check_not_preview(id)?;
        }
        match action {
            SourceAction::Put(spec) if spec.previews.is_none() => {
                (self.branches, self.branches_error) = (Arc::default(), None);
            }
            SourceAction::Put(_) | SourceAction::Request(_) => {
                Arc::make_mut(&mut self.branches).values_mut().for_each(|one| one.error = None);
            }
            _ => {}
        }
        Ok(())
    }
}

fn superseded(id: &SourceId) -> Rejected {
    conflict(format!("the change of a preview by source {id} is superseded"))
}

impl ApplyContext<'_> {
    pub(super) fn preview_step(
        &mut self,
        id: &SourceId,
        mut source: Source,
        step: &PreviewStep,
    ) -> Result<Reply, Rejected> {
        let now = self.stamp.at;
        let spec = source.spec.clone();
        let is_active = spec.previews.is_some() && !self.state.previews_are_suspended(id, now);
        self.work.add(work::of(&spec) + self.state.sources.all.len() as u64 * cost::SCAN);
        match (step, &spec.preview_of) {
            (PreviewStep::Branches { changed, error }, _) if is_active => {
                self.work.add_each(changed.len(), 2 * cost::ROW);
                let branches = Arc::make_mut(&mut source.branches);
                branches.retain(|branch, _| !changed.contains_key(branch));
                for (branch, commit) in changed {
                    if let (Some(commit), Ok(project)) = (commit.clone(), project_name(id, branch))
                        && branches.len() < PREVIEW_BRANCHES_MAX
                    {
                        let since = self.state.preview(id, branch).map(|_| now);
                        branches.insert(
                            branch.clone(),
                            PreviewBranch { project, commit, since, error: None },
                        );
                    }
                }
                source.branches_error.clone_from(error);
            }
            (PreviewStep::Start(branch), _) if is_active && self.state.can_add_preview(id) => {
                let known = Arc::make_mut(&mut source.branches).get_mut(branch);
                let known =
                    known.filter(|one| one.since.is_none()).ok_or_else(|| superseded(id))?;
                let own = SourceId { project: known.project.clone(), name: id.name.clone() };
                let started =
                    self.atomically(|change| change.start_preview(id, &spec, branch, &own));
                known.since = started.is_ok().then_some(now);
                known.error = started.err().map(|why| why.message);
            }
            (PreviewStep::Update, Some(origin)) => {
                let new = self.state.preview_settings(origin).ok_or_else(|| superseded(id))?;
                self.put_source(id, &mut source, &Arc::new(new))?;
            }
            (PreviewStep::End, Some(origin)) if self.state.preview_is_over(origin, now) => {
                let reply =
                    self.change_project(&id.project, &ProjectChange::Delete { cascade: true })?;
                self.release_volumes(&id.project);
                self.purge_all_anonymous(&id.project);
                return Ok(reply);
            }
            _ => return Err(superseded(id)),
        }
        self.state.sources.all.insert(id.clone(), Arc::new(source));
        Ok(Reply::Done)
    }

    fn start_preview(
        &mut self,
        parent: &SourceId,
        spec: &SourceSpec,
        branch: &str,
        id: &SourceId,
    ) -> Result<(), Rejected> {
        let (Some(previews), Some(own)) = (&spec.previews, spec.for_preview(parent, branch)) else {
            return Err(superseded(parent));
        };
        let name = &id.project;
        let like = &previews.like;
        if self.state.projects.get(name).is_some() {
            return Err(conflict(format!("project {name} exists already; rename the branch")));
        }
        let max = self.state.projects.get(like).map(|template| template.settings.max.clone());
        let edit = previews.settings(&max.unwrap_or_default(), format!("Preview of {branch}"));
        let with_variables = previews.named_template(&parent.project).is_some()
            || !self.state.has(Rule::PreviewVariables);
        let template = Template { project: like, with_variables };
        self.create_like(name, template, &edit, false, &format!("source:{parent}"))?;
        self.execute(&SourceAction::Put(Arc::new(own)).on(id)).map(drop)
    }
}
