//! [`DeploymentDraft`]: turns a request's changes of apps, pods and groups into one command. It
//! checks permissions and locks, chooses names and service ports, and leaves out what would change
//! nothing.
//!
//! The server that receives the request drafts it, with the next number of a plan. If another
//! request came first, the command is refused and drafted again: apply does not translate, and so
//! gives the same result in every release.

mod data;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_marathon::api::{
    AppDocument, InvalidDefinition, TranslatedJob, TranslationContext, backfill, id, merge,
    service_ports, unapplied_parameters,
};
use serde_json::Value;

use super::call::MarathonCall;
use super::catalog::{AppCatalog, AppEntry, instances_of, job_permission};
use super::reply::MarathonError;
use super::{plans, scale_down};
use crate::control::admission::{check_identity, check_jobs, check_rollback};
use crate::limits::{MARATHON_EDITS_MAX, REPLICAS_MAX, SERVICE_PORTS};
use crate::model::access::Verb;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::mesos::marathon::{Declaration, DeploymentPlan, FormerVersion, Group, LABEL_ID};
use crate::model::name::{GroupName, JobId, ProjectName};
use crate::model::projects::quota::Measure;
use crate::model::proxies::expose::RouteKey;
use crate::model::reason::search::{self, NOT_EXPOSED};
use crate::model::time::{Millis, Timestamp};
use crate::state::JobChange;
use crate::state::mesos::marathon::{JobWrite, MarathonDeploy, TargetVersion, VersionDeclaration};
use crate::view::encoding::time::Time;

const SAME_ID: &str = "Groups and Applications may not have the same identifier.";

/// Where a definition comes from, which decides how strictly it is checked.
#[derive(Debug, Clone, Copy)]
enum DefinitionOrigin<'d> {
    Stored,
    New,
    /// A request, which changes this stored definition.
    Replacing(&'d AppDocument),
}

/// A requested change of an app or pod.
#[derive(Debug)]
pub(super) enum AppEdit {
    /// Creates it, also if a job that is not an app has its id.
    Create(AppDocument),
    /// Creates or changes it.
    Put(AppDocument),
    /// Stops these replicas, and scales down by their number.
    Shrink(Vec<u32>),
    Restart,
    /// Rolls it back to this version.
    Rollback(FormerVersion),
    Remove,
}

/// A change under construction.
pub(super) struct DeploymentDraft<'c> {
    pub(super) catalog: &'c AppCatalog<'c>,
    call: &'c MarathonCall,
    edits: BTreeMap<String, AppEdit>,
    /// The own fields of groups; none: it is removed.
    groups: BTreeMap<String, Option<String>>,
    /// Supersede deployments that lock what it changes.
    pub(super) force: bool,
    /// The group that it concerns; without, that of its only app.
    pub(super) group: Option<String>,
    /// The plan that it rolls back.
    pub(super) reverts: Option<u64>,
    /// Warnings for the client.
    pub(super) warnings: Vec<String>,
}

#[derive(Debug)]
pub(super) struct FinishedDraft {
    pub(super) deploy: MarathonDeploy,
    /// The version to report: the app's own, if its only app is unchanged.
    pub(super) version: Timestamp,
    pub(super) warnings: Vec<String>,
    /// An image scan is required first.
    pub(super) needs_scan: bool,
}

impl<'c> DeploymentDraft<'c> {
    pub(super) fn new(call: &'c MarathonCall, catalog: &'c AppCatalog<'c>) -> Self {
        let (edits, groups, warnings) = Default::default();
        let force = call.flag("force") || call.is_dry_run();
        Self { catalog, call, edits, groups, force, group: None, reverts: None, warnings }
    }

    pub(super) fn edit(&mut self, id: &str, edit: AppEdit) -> Result<(), MarathonError> {
        self.check_size()?;
        if let AppEdit::Create(form) | AppEdit::Put(form) = &edit {
            form.check_types()?;
        }
        match self.edits.insert(id.to_owned(), edit) {
            Some(_) => {
                Err(InvalidDefinition::object("/id", format!("{id} is in the request twice"))
                    .into())
            }
            None => Ok(()),
        }
    }

    /// Refuses a request with too many edits.
    pub(super) fn check_size(&self) -> Result<(), InvalidDefinition> {
        let why =
            || format!("a request changes at most {MARATHON_EDITS_MAX} apps, pods and groups");
        let is_within_limit = self.edits.len() + self.groups.len() < MARATHON_EDITS_MAX;
        is_within_limit.then_some(()).ok_or_else(|| InvalidDefinition::object("/", why()))
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.edits.contains_key(id)
    }

    /// Sets the own fields of a group, a JSON object, or removes it.
    pub(super) fn set_group(&mut self, id: &str, json: Option<String>) {
        self.groups.insert(id.to_owned(), json);
    }

    /// The own fields that a group will have.
    fn fields(&self, id: &str) -> Option<&str> {
        let stored = || self.catalog.group(id).map(|group| group.json.as_str());
        self.groups.get(id).map_or_else(stored, Option::as_deref)
    }

    /// The project of what it creates: the caller's own, or the default one.
    fn project(&self) -> ProjectName {
        if let Some(project) = self.catalog.scope.project() {
            return project.clone();
        }
        let caller = &self.catalog.caller;
        let own = caller.own_projects(job_permission(Verb::Write));
        let first = if own.contains(&ProjectName::default()) { None } else { own.first() };
        caller.default_project(&own).or(first).cloned().unwrap_or_default()
    }

    /// A further sentence for a refusal, if the caller would not collide with this id of another
    /// project in a namespace of its own.
    pub(super) fn own_ids_hint(&self, id: &str) -> String {
        let own = self.project();
        let collides =
            self.catalog.any(id).is_some_and(|one| one.is_app() && one.job_id.project != own);
        if !collides || own == ProjectName::default() {
            return String::new();
        }
        format!(
            " If project {own} replaces another Marathon and needs its own {id}, ask an \
             administrator for: orch project set {own} --own-ids"
        )
    }

    pub(super) fn finish(mut self) -> Result<FinishedDraft, MarathonError> {
        let catalog = self.catalog;
        let project = self.project();
        let (last, last_version) = catalog.state.marathon().last();
        let known = self.edits.keys().filter_map(|id| catalog.any(id)).map(|one| one.version());
        let version = catalog.now.max(known.fold(last_version, Timestamp::max) + Millis(1));
        let jobs = self.names(&project)?;
        let mut work = WriteBuilder::new(&self, jobs, (last + 1, version));
        for (id, edit) in &self.edits {
            work.edit(id, edit)?;
        }
        let WriteBuilder { mut writes, declares, warnings, jobs, .. } = work;
        self.warnings.extend(warnings);
        let locks: BTreeSet<String> =
            writes.iter().filter_map(|one| catalog.lock(&one.job)).collect();
        if !self.force && !locks.is_empty() {
            return Err(MarathonError::locked(locks));
        }
        let groups = self.group_rows(&writes, &jobs, &project, version)?;
        if self.edits.is_empty() && groups.is_empty() {
            catalog.caller.needs(job_permission(Verb::Write), Some(&project))?;
        }
        let is_single = self.edits.len() == 1 && self.group.is_none();
        let only = if is_single { self.edits.keys().next() } else { None };
        let plan = DeploymentPlan {
            number: last + 1,
            version,
            project,
            group: self
                .group
                .as_deref()
                .or(only.and_then(|id| id::parent(id)))
                .unwrap_or(id::ROOT)
                .to_owned(),
            uri: self.call.path.chars().take(2 * crate::limits::MARATHON_ID_BYTES_MAX).collect(),
            client: catalog.caller.from.ip().to_canonical().to_string(),
            steps: plans::steps(catalog.state, &mut writes)?,
            own_ids: catalog.scope.project().is_some(),
        };
        let stays = if writes.is_empty() { only.and_then(|id| catalog.any(id)) } else { None };
        let mut targets = writes.iter().filter_map(|write| write.after.as_ref());
        let scans = targets.any(|target| !catalog.state.scans_for(&target.spec).is_empty());
        Ok(FinishedDraft {
            deploy: MarathonDeploy {
                plan: Arc::new(plan),
                writes,
                declares,
                groups,
                reverts: self.reverts,
            },
            version: stays.map_or(version, |one| one.version()),
            warnings: self.warnings,
            needs_scan: scans,
        })
    }

    /// What an edit changes; none if it creates something.
    fn subject(&self, id: &str, edit: &AppEdit) -> Option<AppEntry<'c>> {
        let is_app = match edit {
            AppEdit::Create(_) => true,
            AppEdit::Rollback(former) => orch_marathon::api::is_app(&former.spec, id),
            _ => false,
        };
        self.catalog.any(id).filter(|one| !is_app || one.is_app())
    }

    /// The jobs of all apps and pods after the change, by id.
    fn names(&self, project: &ProjectName) -> Result<BTreeMap<String, JobId>, MarathonError> {
        let mut jobs = self.catalog.jobs.clone();
        let mut given = BTreeSet::new();
        for (id, edit) in &self.edits {
            let names: Vec<JobId> = match (edit, self.subject(id, edit)) {
                (AppEdit::Remove, _) => {
                    jobs.remove(id);
                    continue;
                }
                (_, Some(_)) => continue,
                (AppEdit::Rollback(former), None) => vec![former.spec.id()],
                _ => {
                    id::check(id)?;
                    id::job_names(id).map(|name| JobId { project: project.clone(), name }).collect()
                }
            };
            // A job that is being purged can be brought back by the app that it was.
            let is_free = |job: &&JobId| {
                let known = self.catalog.state.job(job);
                let is_own = |job: &crate::state::Job| {
                    job.purged && job.spec().labels.values().any(|label| label == id)
                };
                !given.contains(*job)
                    && known.is_none_or(|job| is_own(job) || (job.purged && names.len() == 1))
            };
            let Some(job) = names.iter().find(is_free) else {
                let taken = names.first().map(ToString::to_string).unwrap_or_default();
                return Err(InvalidDefinition::object(
                    "/id",
                    format!("its job would be {taken}, which exists"),
                )
                .into());
            };
            given.insert(job.clone());
            jobs.insert(id.clone(), job.clone());
        }
        Ok(jobs)
    }

    /// The groups to write: those of the request, those that new apps are in, and those that lose a
    /// member, since a group stays when it is empty.
    fn group_rows(
        &self,
        writes: &[JobWrite],
        jobs: &BTreeMap<String, JobId>,
        project: &ProjectName,
        version: Timestamp,
    ) -> Result<Vec<(String, Option<Group>)>, MarathonError> {
        let caller = self.catalog.caller;
        let root_owner = self.catalog.scope.project().cloned().unwrap_or_default();
        let new = writes.iter().filter(|write| write.before.is_none());
        let new: BTreeSet<&str> = new.map(|write| write.id.as_str()).collect();
        let is_app = |id: &str| {
            jobs.contains_key(id)
                && (new.contains(id) || self.catalog.any(id).is_some_and(|one| one.is_app()))
        };
        let row = |id: &str, json: Option<&str>| {
            let project = self.catalog.group(id).map_or(project, |known| &known.project).clone();
            json.map(|json| Group { project, version, json: json.to_owned() })
        };
        let mut rows = BTreeMap::new();
        for (id, json) in &self.groups {
            let root = (id == id::ROOT).then_some(&root_owner);
            let owner = self.catalog.group(id).map(|known| &known.project).or(root);
            caller.needs(job_permission(Verb::Write), Some(owner.unwrap_or(project)))?;
            // Its dependencies are those of all its apps.
            if json.is_some() && root.is_none() {
                for member in self.catalog.below(id) {
                    member.needs(Verb::Write)?;
                }
            }
            rows.insert(id.clone(), row(id, json.as_deref()));
        }
        let members = writes.iter().filter(|write| write.before.is_none() || write.after.is_none());
        let members = members.map(|write| (write.id.as_str(), write.after.is_none()));
        let groups = self.groups.iter().map(|(id, json)| (id.as_str(), json.is_none()));
        for (member, is_gone) in members.chain(groups) {
            for (depth, id) in id::ancestors(member).enumerate() {
                let is_new = self.catalog.group(id).is_none() || (is_gone && depth == 0);
                if is_new && !rows.contains_key(id) {
                    let mut group = row(id, self.fields(id).or(Some("{}")));
                    if let Some(root) = group.as_mut()
                        && id == id::ROOT
                    {
                        root.project = root_owner.clone();
                    }
                    rows.insert(id.to_owned(), group);
                }
            }
        }
        for app in &new {
            let has_members = self.catalog.below(app).any(|one| is_app(one.id));
            if has_members || id::ancestors(app).any(is_app) {
                return Err(InvalidDefinition::object("/id", SAME_ID).into());
            }
            // An empty group makes way.
            let empty = self.catalog.groups().filter(|(id, _)| id::is_within(id, app));
            if self.catalog.group(app).is_some() {
                rows.extend(empty.map(|(id, _)| (id.clone(), None)));
            }
        }
        if rows.iter().any(|(id, group)| group.is_some() && is_app(id)) {
            return Err(InvalidDefinition::object("/id", SAME_ID).into());
        }
        Ok(rows.into_iter().collect())
    }
}

/// Turns the edits of a draft into writes.
struct WriteBuilder<'d, 'c> {
    draft: &'d DeploymentDraft<'c>,
    jobs: BTreeMap<String, JobId>,
    /// The number and version of the plan.
    plan: (u64, Timestamp),
    /// The service ports of all apps, once one is needed.
    ports: Option<BTreeSet<u16>>,
    /// The proxy routes that earlier writes take.
    places: BTreeMap<RouteKey, (JobId, Option<GroupName>)>,
    writes: Vec<JobWrite>,
    declares: Vec<VersionDeclaration>,
    warnings: Vec<String>,
}

impl<'d, 'c> WriteBuilder<'d, 'c> {
    fn new(
        draft: &'d DeploymentDraft<'c>,
        jobs: BTreeMap<String, JobId>,
        plan: (u64, Timestamp),
    ) -> Self {
        let (ports, places, writes, declares, warnings) = Default::default();
        Self { draft, jobs, plan, ports, places, writes, declares, warnings }
    }

    /// An error in one of several definitions names it.
    fn invalid(&self, id: &str, invalid: InvalidDefinition) -> MarathonError {
        if self.draft.edits.len() > 1 { invalid.of(id).into() } else { invalid.into() }
    }

    fn edit(&mut self, id: &str, edit: &AppEdit) -> Result<(), MarathonError> {
        let catalog = self.draft.catalog;
        let entry = self.draft.subject(id, edit);
        let job = entry.map(|one| one.job_id).or(self.jobs.get(id)).cloned();
        let job = job.ok_or_else(|| MarathonError::unknown("App", id, None))?;
        let may = |verb| catalog.caller.needs(job_permission(verb), Some(&job.project));
        if let Err(mut problem) = may(Verb::Control).or_else(|_| may(Verb::Write)) {
            let hint = self.draft.own_ids_hint(id);
            if !hint.is_empty() {
                problem.detail =
                    format!("{id} is job {job}, which this token may not change.{hint}");
            }
            return Err(problem.into());
        }
        let before = entry.map(|one| one.current());
        let mut after = match (edit, entry.zip(before.as_ref())) {
            (AppEdit::Remove, _) => may(Verb::Write).map(|()| None)?,
            (AppEdit::Create(form) | AppEdit::Put(form), known) => {
                let again = known.filter(|(entry, _)| entry.is_partly_deployed());
                match (self.put(form, &job, known)?, again) {
                    (Some(target), _) => Some(target),
                    (None, Some((_, before))) => {
                        self.declares.retain(|declare| declare.job != job);
                        Some(TargetVersion { change: JobChange::Updated, ..self.restart(before) })
                    }
                    (None, None) => return Ok(()),
                }
            }
            (AppEdit::Rollback(former), known) => {
                let Some(target) = self.roll_back(id, former, known) else { return Ok(()) };
                Some(target)
            }
            (AppEdit::Shrink(leave), Some(known @ (entry, _))) => {
                let form = entry
                    .form()
                    .with_instances(entry.instances().saturating_sub(leave.len() as u32));
                let Some(target) = self.put(&form, &job, Some(known))? else { return Ok(()) };
                Some(TargetVersion {
                    leave: if entry.is_app() { leave.clone() } else { Vec::new() },
                    ..target
                })
            }
            (AppEdit::Restart, Some((_, before))) => Some(self.restart(before)),
            (AppEdit::Shrink(_) | AppEdit::Restart, None) => {
                return Err(MarathonError::unknown("App", id, None));
            }
        };
        if let Some(target) = &mut after {
            self.keep_own_definition(id, entry.zip(before.as_ref()), target)?;
            if target.change == JobChange::RolledBack && before.is_some() {
                check_identity(catalog.caller, catalog.state, &job)?;
                check_rollback(catalog.caller, catalog.state, &target.spec)?;
            } else if target.change == JobChange::Updated || before.is_none() {
                check_jobs(
                    catalog.caller,
                    catalog.state,
                    Verb::Write,
                    std::slice::from_ref(&target.spec),
                )?;
            }
            self.check_data(id, target)?;
            self.warn_of_volumes(id, before.as_ref().map(|one| &*one.spec), &target.spec);
            self.add_warnings(id, &target.declaration.unmet);
        }
        if let Some(hidden) = catalog.any(id)
            && entry.is_none()
        {
            self.warnings
                .push(format!("{id}: job {} had this id, and is no longer listed", hidden.job_id));
        }
        let if_version = catalog.state.job(&job).map_or(0, |job| job.current().version);
        self.writes.push(JobWrite { id: id.to_owned(), job, if_version, before, after });
        Ok(())
    }

    /// An app that is scaled or restarted as `/PROJECT/JOB` keeps the definition of its own id. With
    /// `own_ids`, only its project can give it another.
    fn keep_own_definition(
        &self,
        id: &str,
        known: Option<(AppEntry<'_>, &FormerVersion)>,
        target: &mut TargetVersion,
    ) -> Result<(), MarathonError> {
        let catalog = self.draft.catalog;
        let project = &target.spec.project;
        let unchanged = known.filter(|(_, before)| match target.change {
            JobChange::Updated => before.declaration.json == target.declaration.json,
            change => change != JobChange::RolledBack,
        });
        if let Some((entry, _)) = unchanged {
            if let Some(stored) = entry.hidden_declaration() {
                target.declaration = Arc::new(self.next(stored, target.change));
            }
        } else if let Some(own) = target.spec.labels.get(LABEL_ID)
            && catalog.scope.is_foreign(catalog.state, project)
        {
            let why = format!(
                "project {project} has its own ids; send this definition as {own}, with a token of \
                 that project"
            );
            return Err(self.invalid(id, InvalidDefinition::object("/id", why)));
        }
        Ok(())
    }

    fn add_warnings(&mut self, id: &str, unmet: &[String]) {
        self.warnings.extend(unmet.iter().map(|sentence| format!("{id}: {sentence}")));
    }

    /// The declaration of a new version that is otherwise like `known`.
    fn next(&self, known: &Declaration, change: JobChange) -> Declaration {
        let (plan, version) = self.plan;
        let configured_at = if change == JobChange::Scaled { known.configured_at } else { version };
        Declaration { version, configured_at, plan: Some(plan), ..known.clone() }
    }

    fn restart(&self, before: &FormerVersion) -> TargetVersion {
        let mut spec = (*before.spec).clone();
        for app_version in spec
            .tasks
            .iter_mut()
            .filter_map(|task| task.environment.get_mut("MARATHON_APP_VERSION"))
        {
            *app_version = Time(self.plan.1).to_string();
        }
        let change = JobChange::Restarted;
        let declaration = Arc::new(self.next(&before.declaration, change));
        TargetVersion { spec: Arc::new(spec), declaration, change, leave: Vec::new() }
    }

    fn roll_back(
        &self,
        id: &str,
        former: &FormerVersion,
        known: Option<(AppEntry<'_>, &FormerVersion)>,
    ) -> Option<TargetVersion> {
        let form = |of: &FormerVersion| AppDocument::from_declaration(id, &of.declaration, 0);
        let mut target = TargetVersion {
            spec: former.spec.clone(),
            declaration: Arc::new(self.next(&former.declaration, JobChange::RolledBack)),
            change: JobChange::RolledBack,
            leave: Vec::new(),
        };
        let Some((entry, now)) = known else { return Some(target) };
        if now.spec.runs_the_same_as(&former.spec) && form(now).is_configured_like(&form(former)) {
            if now.spec.kind == former.spec.kind {
                return None;
            }
            target.change = JobChange::Scaled;
            target.spec = Arc::new(JobSpec { kind: former.spec.kind, ..(*now.spec).clone() });
            target.declaration = Arc::new(self.next(&now.declaration, JobChange::Scaled));
        }
        target.leave = scale_down::surplus(&entry, &form(former), instances_of(former.spec.kind));
        Some(target)
    }

    fn translate(
        &self,
        form: &AppDocument,
        job: &JobId,
        version: Timestamp,
        origin: DefinitionOrigin<'_>,
    ) -> Result<TranslatedJob, MarathonError> {
        let mut needs = BTreeSet::new();
        for group in id::ancestors(form.id()) {
            let fields =
                self.draft.fields(group).and_then(|json| serde_json::from_str::<Value>(json).ok());
            let named = fields.as_ref().and_then(|fields| fields["dependencies"].as_array());
            needs.extend(
                named
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str)
                    .map(|one| id::absolute(one, group)),
            );
        }
        // The setting applies to new definitions. A member stays one, so that a server without
        // the setting can't disconnect it.
        let state = self.draft.catalog.state;
        let is_member =
            state.job(job).is_some_and(|job| !job.purged && job.spec().cluster_task().is_some());
        let is_enabled = self.draft.call.listener.config.cluster_networks;
        let cluster_networks =
            is_member || (is_enabled && !matches!(origin, DefinitionOrigin::Stored));
        let current = state.job(job).filter(|job| !job.purged).map(|job| &**job.spec());
        let around = TranslationContext {
            job,
            version,
            needs: &needs,
            jobs: &self.jobs,
            cluster_networks,
            current,
        };
        let translated = match origin {
            DefinitionOrigin::Stored => form.translate(around),
            DefinitionOrigin::New => form.accept(around),
            DefinitionOrigin::Replacing(stored) => form.accept_change(stored, around),
        };
        let mut translated = translated.map_err(|invalid| self.invalid(form.id(), invalid))?;
        if let Some(max) = state.within_bounds(&job.project, |own| own.max.get(Measure::Memory)) {
            form.limit_shared_memory(&mut translated.spec, max);
        }
        Ok(translated)
    }

    /// Chooses from the end of the range: orch's proxies choose from its beginning.
    fn choose_ports(&mut self, form: &mut AppDocument) -> Result<(), MarathonError> {
        if !form.service_ports().contains(&0) {
            return Ok(());
        }
        let catalog = self.draft.catalog;
        let edits = &self.draft.edits;
        let taken = self.ports.get_or_insert_with(|| {
            let named = edits.values().flat_map(|edit| match edit {
                AppEdit::Create(form) | AppEdit::Put(form) => form.service_ports(),
                AppEdit::Rollback(former) => service_ports(&former.spec),
                _ => Vec::new(),
            });
            // Of all namespaces, which share the proxies.
            let jobs = catalog.state.jobs().filter(|(_, job)| !job.purged);
            jobs.flat_map(|(_, job)| service_ports(job.spec())).chain(named).collect()
        });
        let is_free = |port: &u16| {
            !taken.contains(port) && catalog.state.route_owner(&RouteKey::Port(*port)).is_none()
        };
        let chosen = form.choose_ports(SERVICE_PORTS.rev().filter(is_free));
        taken.extend(form.service_ports());
        chosen.map_err(|invalid| self.invalid(form.id(), invalid))
    }

    /// The new version of a definition; none if it needs none.
    fn put(
        &mut self,
        form: &AppDocument,
        job: &JobId,
        known: Option<(AppEntry<'_>, &FormerVersion)>,
    ) -> Result<Option<TargetVersion>, MarathonError> {
        let mut form = form.clone();
        let (plan, version) = self.plan;
        let Some((entry, before)) = known else {
            self.choose_ports(&mut form)?;
            let TranslatedJob { mut spec, mut unmet } =
                self.translate(&form, job, version, DefinitionOrigin::New)?;
            self.draft.catalog.state.translate_disk(&mut spec);
            self.resolve_route_conflicts(&mut spec, &mut unmet);
            let kind = form.kind();
            let json = form.to_stored();
            let declaration = Declaration {
                kind,
                json,
                version,
                configured_at: version,
                unmet,
                plan: Some(plan),
            };
            let spec = Arc::new(spec);
            let declaration = Arc::new(declaration);
            return Ok(Some(TargetVersion {
                spec,
                declaration,
                change: JobChange::Updated,
                leave: Vec::new(),
            }));
        };
        let id = entry.id;
        let had = entry.instances();
        if entry.kind() != form.kind() {
            return Err(MarathonError::conflict(format!(
                "{id} is the id of a {}",
                entry.kind().as_str()
            )));
        }
        let old = AppDocument::from_declaration(id, &before.declaration, had);
        let instances = form.instances().filter(|count| *count <= REPLICAS_MAX);
        let is_same = old.is_configured_like(&form);
        if is_same && instances == Some(had) {
            self.restate(&entry, &before.declaration, &form);
            return Ok(None);
        }
        if before.spec.kind == JobKind::System && instances != Some(had) {
            let why = format!("job {job} runs one replica on each node, and can't be scaled");
            return Err(self.invalid(id, InvalidDefinition::object("/instances", why)));
        }
        let change =
            if is_same && instances.is_some() { JobChange::Scaled } else { JobChange::Updated };
        let mut declaration = self.next(&before.declaration, change);
        let scaled_to = if is_same { instances } else { None };
        let spec = match scaled_to {
            Some(replicas) if !entry.is_app() => {
                JobSpec { kind: JobKind::Service { replicas }, ..(*before.spec).clone() }
            }
            // The same translation but for the number, of which `update` follows.
            Some(replicas) => {
                let at = declaration.configured_at;
                let [old, new] = [had, replicas].map(|count| {
                    self.translate(
                        &old.clone().with_instances(count),
                        job,
                        at,
                        DefinitionOrigin::Stored,
                    )
                });
                merge(&before.spec, &old?.spec, &new?.spec, &form)
                    .map_err(|why| self.invalid(id, why))?
            }
            None => {
                if entry.is_app() {
                    self.choose_ports(&mut form)?;
                }
                let new = self.translate(&form, job, version, DefinitionOrigin::Replacing(&old))?;
                // The policies of a job that is no app don't follow its number of replicas.
                let count = if entry.is_app() { had } else { instances.unwrap_or(had) };
                let old = old.with_instances(count);
                let old = self.translate(
                    &old,
                    job,
                    before.declaration.configured_at,
                    DefinitionOrigin::Stored,
                )?;
                let is_new = |one: &String| {
                    entry.is_app()
                        || !old.unmet.contains(one)
                        || before.declaration.unmet.contains(one)
                };
                declaration.unmet = new.unmet.into_iter().filter(is_new).collect();
                let base = if entry.is_app() {
                    backfill(&before.spec, &old.spec, &form)
                } else {
                    (*before.spec).clone()
                };
                let merged = merge(&base, &old.spec, &new.spec, &form)
                    .map_err(|why| self.invalid(id, why))?;
                declaration.unmet.extend(unapplied_parameters(&merged, &new.spec));
                merged
            }
        };
        let mut spec = spec;
        self.draft.catalog.state.translate_disk(&mut spec);
        self.resolve_route_conflicts(&mut spec, &mut declaration.unmet);
        declaration.json = form.to_stored();
        let leave = scale_down::surplus(&entry, &form, instances_of(spec.kind));
        Ok(Some(TargetVersion {
            spec: Arc::new(spec),
            declaration: Arc::new(declaration),
            change,
            leave,
        }))
    }

    /// Stores the text of a definition that changes nothing, so that clients read back what they
    /// sent.
    fn restate(&mut self, entry: &AppEntry<'_>, known: &Declaration, form: &AppDocument) {
        self.add_warnings(entry.id, &known.unmet);
        let is_known =
            AppDocument::from_declaration(entry.id, known, 0) == form.clone().with_instances(0);
        if !is_known && entry.hidden_declaration().is_none() && entry.needs(Verb::Write).is_ok() {
            self.declares.push(VersionDeclaration {
                job: entry.job_id.clone(),
                if_version: entry.job.current().version,
                declaration: Arc::new(Declaration { json: form.to_stored(), ..known.clone() }),
            });
        }
    }

    /// Puts a port on standby if another job has its route on orch's proxies: marathon-lb refuses
    /// no app for its labels. A port that can't be on standby is not exposed.
    fn resolve_route_conflicts(&mut self, spec: &mut JobSpec, unmet: &mut Vec<String>) {
        let job = spec.id();
        let catalog = self.draft.catalog;
        let stays =
            |other: &&JobId| catalog.id_of(other).is_none_or(|id| self.jobs.contains_key(id));
        unmet.retain(|sentence| !search::is_not_exposed(sentence));
        spec.expose.retain(|port, exposed| {
            let rival = exposed.route_keys().find_map(|place| {
                let earlier = self.places.get(&place).filter(|(other, share)| {
                    other.project != job.project || share.is_none() || *share != exposed.share
                });
                let stored = catalog.state.jobs_ahead(&job, exposed, &place).find(stays).cloned();
                Some((earlier.map(|(other, _)| other.clone()).or(stored)?, place))
            });
            let Some((other, place)) = rival else {
                exposed.standby = None;
                return true;
            };
            // A host name stays with its project.
            if other.project != job.project {
                unmet.push(format!(
                    "{NOT_EXPOSED} {port}, since job {other} had {place}; change this app again when \
                     that is free"
                ));
                return false;
            }
            exposed.standby.get_or_insert(self.plan.0);
            let id = spec.labels.get(LABEL_ID).cloned().unwrap_or_else(|| job.to_string());
            self.warnings.push(format!("{id}: port {port} waits for {place}, which job {other} has"));
            true
        });
        for exposed in spec.expose.values().filter(|exposed| exposed.standby.is_none()) {
            self.places
                .extend(exposed.route_keys().map(|at| (at, (job.clone(), exposed.share.clone()))));
        }
    }
}
