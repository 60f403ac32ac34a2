//! Maps jobs to apps and pods, and filters them by what a caller may see.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_marathon::api::task::MarathonTaskView;
use orch_marathon::api::{AppDocument, id, is_app};

use super::plans;
use super::reply::{MarathonError, title};
use super::scope::IdScope;
use crate::control::Caller;
use crate::model::access::{self, Permission, Verb};
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::mesos::marathon::{Declaration, DefinitionKind, FormerVersion, Group};
use crate::model::name::{JobId, ProjectName};
use crate::model::time::Timestamp;
use crate::query::access::values::{ReportRedactor, redactor_for};
use crate::query::mesos::apps::{AppIds, app_ids};
use crate::state::{Job, JobVersion, State};
use crate::view::encoding::time::Time;

/// A permission for jobs.
pub(super) const fn job_permission(verb: Verb) -> Permission {
    Permission::new(verb, access::Kind::Job)
}

/// The apps and pods in one namespace of ids.
pub(super) struct AppCatalog<'s> {
    pub(super) state: &'s State,
    pub(super) caller: &'s Caller,
    pub(super) scope: IdScope,
    pub(super) redactor: ReportRedactor,
    pub(super) now: Timestamp,
    /// Their jobs by id, also those that the caller does not see.
    pub(super) jobs: BTreeMap<String, JobId>,
    /// The inverse of `jobs`.
    ids: BTreeMap<&'s JobId, String>,
}

/// An app or pod with its job.
#[derive(Clone, Copy)]
pub(super) struct AppEntry<'c> {
    catalog: &'c AppCatalog<'c>,
    pub(super) id: &'c str,
    pub(super) job_id: &'c JobId,
    pub(super) job: &'c Job,
}

impl<'s> AppCatalog<'s> {
    pub(super) fn new(state: &'s State, caller: &'s Caller, now: Timestamp) -> Self {
        Self::in_scope(state, caller, IdScope::of(caller, state), now)
    }

    pub(super) fn in_scope(
        state: &'s State,
        caller: &'s Caller,
        scope: IdScope,
        now: Timestamp,
    ) -> Self {
        let AppIds { jobs, ids } = app_ids(state, scope.project());
        Self { state, caller, scope, redactor: redactor_for(caller), now, jobs, ids }
    }

    pub(super) fn sees(&self, project: &ProjectName) -> bool {
        self.scope.shows(self.caller, project)
    }

    /// The stored groups, whether the caller sees them or not.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&'s String, &'s Arc<Group>)> + use<'s> {
        self.state.marathon().groups(self.scope.project())
    }

    pub(super) fn group(&self, id: &str) -> Option<&'s Arc<Group>> {
        self.state.marathon().group(self.scope.project(), id)
    }

    /// The definition of a version as the caller may see it.
    pub(super) fn shown(&self, version: &FormerVersion) -> Arc<Declaration> {
        super::values::shown(self.caller, &version.spec, &version.declaration)
    }

    /// The id of a job.
    pub(super) fn id_of(&self, job: &JobId) -> Option<&str> {
        self.ids.get(job).map(String::as_str)
    }

    fn entry<'c>(&'c self, (id, job_id): (&'c String, &'c JobId)) -> Option<AppEntry<'c>> {
        Some(AppEntry { catalog: self, id, job_id, job: self.state.job(job_id)? })
    }

    /// The app or pod with this id, whether the caller sees it or not.
    pub(super) fn any(&self, id: &str) -> Option<AppEntry<'_>> {
        self.entry(self.jobs.get_key_value(id)?)
    }

    /// An app or pod that the caller sees.
    pub(super) fn get(
        &self,
        id: &str,
        kind: DefinitionKind,
    ) -> Result<AppEntry<'_>, MarathonError> {
        let found = self.any(id).filter(|one| one.kind() == kind && self.sees(&one.job_id.project));
        found.ok_or_else(|| MarathonError::unknown(title(kind), id, None))
    }

    /// The apps and pods in a group at any depth, whether the caller sees them or not.
    pub(super) fn below<'c>(
        &'c self,
        group: &str,
    ) -> impl Iterator<Item = AppEntry<'c>> + use<'c, 's> {
        let prefix = format!("{}/", group.trim_end_matches('/'));
        let near =
            self.jobs.range(prefix.clone()..).take_while(move |(id, _)| id.starts_with(&prefix));
        near.filter_map(|known| self.entry(known))
    }

    /// Like [`Self::below`], but only those that the caller sees.
    pub(super) fn within<'c>(
        &'c self,
        group: &str,
    ) -> impl Iterator<Item = AppEntry<'c>> + use<'c, 's> {
        self.below(group).filter(|one| self.sees(&one.job_id.project))
    }

    /// All apps or all pods that the caller sees.
    pub(super) fn all(&self, kind: DefinitionKind) -> impl Iterator<Item = AppEntry<'_>> {
        self.within(id::ROOT).filter(move |one| one.kind() == kind)
    }

    /// The ID of the deployment that locks a job.
    pub(super) fn lock(&self, job: &JobId) -> Option<String> {
        let cluster = self.state.cluster_id();
        if let Some(plan) = self.state.marathon().holder(job) {
            return Some(plans::id(cluster, plan));
        }
        let latest = self.state.latest_deployment(self.state.job(job)?)?;
        latest.active().then(|| plans::native_id(cluster, latest.id))
    }
}

/// Whether a job is an app or a pod: as declared, otherwise a pod only if it came from one.
pub(super) fn kind_of(job: &Job, id: &str) -> DefinitionKind {
    let declared = job.versions.iter().rev().find_map(|known| known.marathon.as_ref());
    let is_pod = || job.spec().tasks.len() > 1 && is_app(job.spec(), id);
    declared.map_or_else(
        || if is_pod() { DefinitionKind::Pod } else { DefinitionKind::App },
        |known| known.kind,
    )
}

/// Marathon's name of a version.
pub(super) fn name_of(version: &JobVersion) -> Timestamp {
    version.marathon.as_ref().map_or(version.at, |known| known.version)
}

/// Whether a definition was sent for this id. That is its first field, so that lists parse none.
pub(super) fn is_declared_as(declared: &Declaration, id: &str) -> bool {
    let own = declared.json.strip_prefix(r#"{"id":""#).and_then(|rest| rest.split('"').next());
    own.is_none_or(|own| own == id)
}

/// The definition of a job under this id: the stored one, or else one that is derived from the job.
pub(super) fn declared_as(
    id: &str,
    spec: &JobSpec,
    declared: &Arc<Declaration>,
    id_of: &dyn Fn(&JobId) -> Option<String>,
) -> Arc<Declaration> {
    if is_declared_as(declared, id) {
        return declared.clone();
    }
    let form = AppDocument::of_job(id, declared.kind, spec, instances_of(spec.kind), id_of);
    Arc::new(Declaration { json: form.to_stored(), ..(**declared).clone() })
}

/// An allocation of a job as a task.
pub(super) fn task<'t>(
    (state, now): (&'t State, Timestamp),
    (app, job): (&'t str, &'t Job),
    alloc: &'t Allocation,
    service_ports: &'t [u16],
) -> MarathonTaskView<'t> {
    let known = job.version(alloc.version).unwrap_or(job.current());
    let node = state.node(&alloc.node).map(|node| &**node);
    MarathonTaskView {
        app,
        alloc,
        spec: &known.spec,
        version: name_of(known),
        node,
        service_ports,
        now,
        restarts: u32::MAX,
    }
}

impl<'c> AppEntry<'c> {
    pub(super) fn kind(&self) -> DefinitionKind {
        kind_of(self.job, self.id)
    }

    /// Whether it came from Marathon or through its API, unlike a native job that is only listed
    /// here.
    pub(super) fn is_app(&self) -> bool {
        is_app(self.job.spec(), self.id)
    }

    /// The definition that an app has under its own id, if it is listed here as `/PROJECT/JOB`.
    pub(super) fn hidden_declaration(&self) -> Option<&'c Declaration> {
        let stored = self.job.current().marathon.as_deref();
        stored.filter(|stored| !self.is_app() && !is_declared_as(stored, self.id))
    }

    /// Its number of instances; 0 while it is stopped.
    pub(super) fn instances(&self) -> u32 {
        match self.job.spec().kind {
            JobKind::System => self.live().filter(|alloc| alloc.is_active()).count() as u32,
            _ => self.job.replicas(),
        }
    }

    /// Whether its last deployment was ended before it had replaced all tasks.
    pub(super) fn is_partly_deployed(&self) -> bool {
        let latest = self.catalog.state.latest_deployment(self.job);
        latest.is_some_and(|latest| latest.status == DeploymentStatus::Failed)
            && self.live().any(|alloc| alloc.is_active() && !self.job.runs_current(alloc.version))
    }

    pub(super) fn version(&self) -> Timestamp {
        name_of(self.job.current())
    }

    /// The version with this name.
    pub(super) fn at(&self, name: &str) -> Result<FormerVersion, MarathonError> {
        let at = name.parse::<Time>().ok().map(|time| time.0);
        let found = self.job.versions.iter().rev().find(|known| Some(name_of(known)) == at);
        let found =
            found.ok_or_else(|| MarathonError::unknown(title(self.kind()), self.id, Some(name)))?;
        Ok(self.former(found))
    }

    /// The names of its versions, the newest first.
    pub(super) fn versions(&self) -> Vec<Time> {
        let mut names: Vec<Time> = self.job.versions.iter().rev().map(name_of).map(Time).collect();
        names.dedup();
        names
    }

    fn former(&self, known: &JobVersion) -> FormerVersion {
        let id_of = |job: &JobId| self.catalog.id_of(job).map(str::to_owned);
        let stored = |declared| declared_as(self.id, &known.spec, declared, &id_of);
        let derived = || {
            let instances = instances_of(known.spec.kind);
            let form = AppDocument::of_job(self.id, self.kind(), &known.spec, instances, &id_of);
            Arc::new(Declaration {
                kind: self.kind(),
                json: form.to_stored(),
                version: known.at,
                configured_at: self.job.version(known.runs_as).map_or(known.at, name_of),
                unmet: Vec::new(),
                plan: None,
            })
        };
        FormerVersion {
            spec: known.spec.clone(),
            declaration: known.marathon.as_ref().map_or_else(derived, stored),
        }
    }

    /// Its current version. A stopped service is one without replicas.
    pub(super) fn current(&self) -> FormerVersion {
        let mut former = self.former(self.job.current());
        if self.job.stopped && former.spec.kind != JobKind::System {
            Arc::make_mut(&mut former.spec).kind = JobKind::Service { replicas: 0 };
        } else if self.job.scaling.is_some() {
            Arc::make_mut(&mut former.spec).kind = self.job.kind();
        }
        former
    }

    pub(super) fn form(&self) -> AppDocument {
        AppDocument::from_declaration(self.id, &self.current().declaration, self.instances())
    }

    pub(super) fn live(&self) -> impl Iterator<Item = &'c Arc<Allocation>> + use<'c> {
        self.catalog.state.live_of(self.job_id)
    }

    /// An allocation of it as a task.
    pub(super) fn task<'t>(
        &self,
        alloc: &'t Allocation,
        service_ports: &'t [u16],
    ) -> MarathonTaskView<'t>
    where
        'c: 't,
    {
        task((self.catalog.state, self.catalog.now), (self.id, self.job), alloc, service_ports)
    }

    /// Its tasks that have not ended.
    pub(super) fn tasks<'t>(&self, service_ports: &'t [u16]) -> Vec<MarathonTaskView<'t>>
    where
        'c: 't,
    {
        self.live().map(|alloc| self.task(alloc, service_ports)).collect()
    }

    /// Refuses a caller without this permission on it.
    pub(super) fn needs(&self, verb: Verb) -> Result<(), MarathonError> {
        Ok(self.catalog.caller.needs(job_permission(verb), Some(&self.job_id.project))?)
    }
}

/// The number of instances that a job's type implies.
pub(super) fn instances_of(kind: JobKind) -> u32 {
    if let JobKind::Service { replicas } = kind { replicas } else { 0 }
}
