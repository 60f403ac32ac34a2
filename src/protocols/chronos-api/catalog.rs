//! The jobs of Chronos that a caller may see, by their names there.

use crate::control::{Caller, Context, Problem, blocking};
use crate::cron::definition::ChronosDefinition;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::{JobId, ProjectName};
use crate::query::access::values;
use crate::state::{Job, State};

pub(super) const READ: Permission = Permission::new(Verb::Read, Kind::Job);
pub(super) const WRITE: Permission = Permission::new(Verb::Write, Kind::Job);
pub(super) const CONTROL: Permission = Permission::new(Verb::Control, Kind::Job);

/// A request of an authenticated caller.
pub(super) struct ChronosCall {
    pub(super) context: Context,
    pub(super) caller: Caller,
}

impl ChronosCall {
    /// Refuses a caller that has the permission for no job.
    pub(super) fn needs_some(&self, permission: Permission) -> Result<(), Problem> {
        let own = self.caller.own_projects(permission);
        if self.caller.may_some(permission, own.first()) {
            return Ok(());
        }
        self.caller.needs(permission, own.first())
    }

    /// Reads the newest state on a thread of its own.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ChronosCatalog<'_>) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        self.needs_some(READ)?;
        let state = self.context.newest().await?.state;
        let caller = self.caller.clone();
        blocking(&self.context, move || read(&ChronosCatalog::new(&state, &caller))).await?
    }
}

/// A job with its definition.
pub(super) struct ChronosJob<'s> {
    pub(super) id: &'s JobId,
    pub(super) job: &'s Job,
    pub(super) definition: ChronosDefinition,
}

impl ChronosJob<'_> {
    pub(super) fn is_disabled(&self) -> bool {
        self.job.stopped || self.definition.flag("disabled")
    }
}

/// The jobs that a caller may read. A project with its own IDs is a Chronos of its own.
pub(super) struct ChronosCatalog<'s> {
    pub(super) state: &'s State,
    pub(super) caller: &'s Caller,
    pub(super) jobs: Vec<ChronosJob<'s>>,
}

fn may(caller: &Caller, permission: Permission, id: &JobId) -> bool {
    caller.may_on(permission, Some(&id.project), Some(id.name.as_str()))
}

impl<'s> ChronosCatalog<'s> {
    pub(super) fn new(state: &'s State, caller: &'s Caller) -> Self {
        let scope = caller.id_scope(state);
        let is_in_scope = |id: &JobId| match &scope {
            Some(project) => id.project == *project,
            None => !state.projects().has_own_ids(&id.project),
        };
        let visible = state
            .jobs()
            .filter(|(id, job)| !job.purged && is_in_scope(id) && may(caller, READ, id));
        let jobs = visible.filter_map(|(id, job)| {
            let mut definition = ChronosDefinition::of(job.spec())?;
            if !values::may_see(caller, id) {
                let shown = values::hide(definition.0.into());
                definition = ChronosDefinition(shown.as_object()?.clone());
            }
            Some(ChronosJob { id, job, definition })
        });
        Self { state, caller, jobs: jobs.collect() }
    }

    /// The caller's own project, or the default one.
    pub(super) fn project(&self, permission: Permission) -> ProjectName {
        if let Some(project) = self.caller.id_scope(self.state) {
            return project;
        }
        let mut own = self.caller.own_projects(permission);
        own.retain(|project| !self.state.projects().has_own_ids(project));
        let first = if own.contains(&ProjectName::default()) { None } else { own.first() };
        self.caller.default_project(&own).or(first).cloned().unwrap_or_default()
    }

    /// The job of that name in the caller's project, or else the only one.
    pub(super) fn find(
        &self,
        name: &str,
        permission: Permission,
    ) -> Result<&ChronosJob<'s>, Problem> {
        let project = self.project(permission);
        let mut named: Vec<_> =
            self.jobs.iter().filter(|one| one.definition.name() == name).collect();
        if named.iter().any(|one| one.id.project == project) {
            named.retain(|one| one.id.project == project);
        }
        match named[..] {
            [] => Err(unknown_job(name)),
            [only] => {
                let JobId { project, name } = only.id;
                self.caller.needs_on(permission, Some(project), Some(name.as_str())).map(|()| only)
            }
            [one, other, ..] => Err(Problem::conflict(format!(
                "job {name:?} can be {} or {}; use a token of one project",
                one.id, other.id
            ))),
        }
    }
}

/// Chronos answers 400 for it.
pub(super) fn unknown_job(name: &str) -> Problem {
    Problem::bad_request(format!("job {name:?} not found"))
}
