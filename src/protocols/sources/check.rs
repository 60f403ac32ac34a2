//! Tries a whole commit on a copy of the state, with the source's permissions.

mod data;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::collisions;
use super::identity::{self, WRITE_POLICY};
use super::repository::CommitContents;
use crate::control::admission::schema::check_change;
use crate::control::admission::{
    AdmittedJob, MissingSecret, admit_one, allow_existing, check_directories, check_jobs,
    check_readers_in, keep_directory_volumes,
};
use crate::control::{Caller, Context, Problem, UNCHECKED, work_queues};
use crate::env::work::Cancellation;
use crate::jobfile::sources::UNKNOWN_DOCUMENT;
use crate::jobfile::writer;
use crate::limits::{SOURCE_OWNED_MAX, SYNC_DETAILS_KEPT};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::configuration::variable::Layer;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::SourceId;
use crate::model::projects::policy::ScanVerdict;
use crate::model::sources::source::{ItemKey, SyncProblem, SyncRecord, short_commit};
use crate::model::time::Timestamp;
use crate::planner::sources::{SyncChanges, changes};
use crate::query::access::diff;
use crate::query::jobs::job;
use crate::query::proxies;
use crate::query::runs::warnings;
use crate::state::projects::policies::PolicyChange;
use crate::state::sources::{ItemContent, ItemWrite, Source, WriteAction};
use crate::state::{Command, Stamp, State};
use crate::view::projects::policy::PolicyRow;
use crate::view::sources::source::SourceDiffRow;

/// A refused write is tried again after the others, which may free its route or its quota.
const ROUNDS: usize = 3;

/// What a sync would do.
#[derive(Debug, Default)]
pub(super) struct SyncPlan {
    /// In an order in which all were accepted.
    pub(super) writes: Vec<ItemWrite>,
    pub(super) rows: Vec<SourceDiffRow>,
    pub(super) blocked: bool,
    pub(super) problems: Vec<SyncProblem>,
    /// The jobs of `writes`.
    pub(super) admitted: Vec<AdmittedJob>,
    pub(super) warnings: Vec<String>,
    /// The jobs for which it has assumed that scanners allow them.
    pub(super) unscanned: Vec<Arc<JobSpec>>,
}

/// Plans a commit. The rows have the changed fields that `reader` may see.
pub(super) async fn plan(
    context: &Context,
    state: &Arc<State>,
    (id, source): (&SourceId, &Arc<Source>),
    contents: &Arc<CommitContents>,
    reader: Option<Caller>,
) -> Result<SyncPlan, Problem> {
    let caller = match &context.security {
        Some(_) => identity::caller(state, id, &source.spec)?,
        None => Caller::internal(None, Vec::new()),
    };
    let trial = CommitTrial {
        state: (**state).clone(),
        now: context.consensus.state_time(),
        id: id.clone(),
        source: source.clone(),
        caller,
        reader,
        plan: SyncPlan::default(),
    };
    let timeout = ("the check of the commit", "divide the source");
    let tried = contents.clone();
    let caller = trial.caller.clone();
    let (mut plan, after) =
        work_queues::read(&context.work.commits, timeout, move |cancellation| {
            let mut trial = trial;
            Ok((trial.run(&tried, cancellation)?, trial.state))
        })
        .await?;
    for write in &mut plan.writes {
        let WriteAction::Put(ItemContent::Job(spec)) = &mut write.action else { continue };
        match admit_one(context, &caller, &after, (**spec).clone(), MissingSecret::Refuse).await {
            Ok(job) => {
                *spec = Arc::clone(&job);
                plan.admitted.push(job);
            }
            Err(problem) => plan.problems.push(contents.problem(&write.key, problem.detail)),
        }
    }
    Ok(plan)
}

struct CommitTrial {
    state: State,
    now: Timestamp,
    id: SourceId,
    source: Arc<Source>,
    caller: Caller,
    reader: Option<Caller>,
    plan: SyncPlan,
}

impl CommitTrial {
    fn run(
        &mut self,
        contents: &CommitContents,
        cancellation: &Cancellation,
    ) -> Result<SyncPlan, Problem> {
        if !contents.problems.is_empty() {
            return Ok(SyncPlan {
                problems: contents.problems.clone(),
                ..std::mem::take(&mut self.plan)
            });
        }
        let before = self.state.clone();
        let planned =
            changes(&before, &self.id, &self.source, &contents.commit.id, &contents.wanted);
        if let Some(problem) =
            self.unread_problem(contents, &planned).or_else(|| self.unrecognized_file(contents))
        {
            return Ok(SyncPlan { problems: vec![problem], ..std::mem::take(&mut self.plan) });
        }
        let writes = planned.writes;
        // A diff lists all that `sync --prune` would remove.
        let orphans =
            if self.reader.is_some() { self.earlier_orphans(&writes) } else { Vec::new() };
        let added = writes.iter().filter(|write| !self.source.items.contains_key(&write.key));
        let pruned = writes.iter().filter(|write| is_pruned(write)).count()
            + self.left_earlier(contents).count();
        if self.source.items.len() + added.count() > SOURCE_OWNED_MAX + pruned {
            return Err(Problem::too_large(format!(
                "source {} would own more than {SOURCE_OWNED_MAX} things; divide or prune it",
                self.id
            )));
        }
        (self.plan.blocked, self.plan.warnings) = (planned.blocked, contents.warnings.clone());
        let refused = self.try_commit(&before, contents, &writes, cancellation)?;
        for collision in collisions::find(&before, &self.id, &self.source, contents) {
            if collision.is_applied {
                self.plan.warnings.insert(0, collision.message);
            } else {
                self.plan.problems.push(contents.problem(&collision.key, collision.message));
            }
        }
        if !refused.is_empty()
            && let Some(advice) = self.pruning_advice(&contents.commit.id, &writes)
        {
            // It comes first, since the other problems may advise to stop a job that serves.
            self.plan.problems.insert(0, advice.into());
        }
        self.check_data(&before, contents);
        self.warn_of_references();
        let shown = self.plan.writes.iter().chain(&orphans);
        let rows = shown.filter_map(|write| self.row(&before, contents, write));
        Ok(SyncPlan { rows: rows.collect(), ..std::mem::take(&mut self.plan) })
    }

    fn is_rollback(&self, commit: &str) -> bool {
        self.source.hold.as_deref() == Some(commit) && self.source.synced() != Some(commit)
    }

    /// The command that tries a refused commit again. A refused rollback ends its hold, so a sync
    /// would try another commit.
    fn retry_command(&self, commit: &str) -> String {
        if self.is_rollback(commit) {
            format!("{} --to {}", self.id.command("rollback"), short_commit(commit))
        } else {
            self.id.command("sync")
        }
    }

    /// How to confirm the pruning that a refused commit may need.
    fn pruning_advice(&self, commit: &str, writes: &[ItemWrite]) -> Option<String> {
        let command = self.retry_command(commit);
        if self.plan.blocked {
            return Some(format!(
                "more than a third would be pruned; confirm with: {command} --prune"
            ));
        }
        let orphan = writes.iter().find(|write| write.action == WriteAction::Orphan)?;
        self.is_rollback(commit).then(|| {
            format!("{} is not in this commit; to prune such items: {command} --prune", orphan.key)
        })
    }

    /// What earlier commits have left to be pruned last, unless this one has it again.
    fn left_earlier(&self, contents: &CommitContents) -> impl Iterator<Item = &ItemKey> {
        self.source.leaving.keys().filter(move |key| !contents.positions.contains_key(*key))
    }

    /// Tries the writes, and returns those that are refused. If what is pruned last may be the cause,
    /// it prunes that with the sync instead: first only what the refusals point to, and then all.
    fn try_commit(
        &mut self,
        before: &State,
        contents: &CommitContents,
        writes: &[ItemWrite],
        cancellation: &Cancellation,
    ) -> Result<Vec<ItemWrite>, Problem> {
        let mut refused = self.try_writes(before, contents, writes.to_vec(), cancellation)?;
        let Some(problem) = self.plan.problems.first() else { return Ok(refused) };
        let why = problem.message.clone();
        let new = writes.iter().filter(|write| matches!(write.action, WriteAction::Leave(_)));
        let leaving = new.map(|write| &write.key).chain(self.left_earlier(contents));
        let leaving = BTreeSet::from_iter(leaving.cloned());
        let mut suspects = leaving.clone();
        suspects.retain(|key| refused.iter().any(|write| self.may_block(before, key, write)));
        let mut attempts = vec![suspects, leaving];
        attempts.dedup();
        attempts.retain(|early| !early.is_empty());
        for early in attempts {
            let mut changed = writes.to_vec();
            changed.retain(|write| !early.contains(&write.key));
            let prune = |key: &ItemKey| ItemWrite::removal(key.clone(), WriteAction::Prune);
            changed.extend(early.iter().rev().map(prune));
            self.state = before.clone();
            self.plan.writes.clear();
            self.plan.unscanned.clear();
            self.plan.warnings.clone_from(&contents.warnings);
            refused = self.try_writes(before, contents, changed, cancellation)?;
            if self.plan.problems.is_empty() {
                let warning =
                    |key| format!("{key} is pruned at once, or the commit would fail: {why}");
                self.plan.warnings.splice(..0, early.iter().rev().map(warning));
                break;
            }
        }
        Ok(refused)
    }

    /// Whether something that leaves is a likely cause for the refusal of a write.
    fn may_block(&self, before: &State, leaving: &ItemKey, refused: &ItemWrite) -> bool {
        let WriteAction::Put(content) = &refused.action else { return false };
        match (before.item_content(&self.id, leaving), content) {
            (Some(ItemContent::Job(spec)), ItemContent::Variable { key, .. }) => {
                before.reads_variable(&spec, key)
            }
            (Some(ItemContent::Rules(_)), ItemContent::Rules(_)) => true,
            _ => false,
        }
    }

    /// Makes the writes on the copy, and returns those that are refused.
    fn try_writes(
        &mut self,
        before: &State,
        contents: &CommitContents,
        mut pending: Vec<ItemWrite>,
        cancellation: &Cancellation,
    ) -> Result<Vec<ItemWrite>, Problem> {
        for _ in 0..ROUNDS {
            self.plan.problems.clear();
            for mut write in std::mem::take(&mut pending) {
                cancellation.check()?;
                let Err(Problem { code, mut detail, .. }) = self.try_write(&mut write) else {
                    self.plan.writes.push(write);
                    continue;
                };
                if code == "forbidden" {
                    let by = &self.source.spec.put_by;
                    detail.push_str(&format!("; it gets no more than {by}, who has put it"));
                }
                self.plan.problems.push(contents.problem(&write.key, detail));
                pending.push(write);
            }
        }
        self.try_last_removals(contents);
        self.check_networks(before, contents);
        Ok(pending)
    }

    /// Brings the copy to the end of the commit, so that a removal that would be refused then is a
    /// problem now.
    fn try_last_removals(&mut self, contents: &CommitContents) {
        // A refused write may have been meant to free the item.
        let is_complete = self.plan.problems.is_empty();
        let Some(source) = self.state.sources().get(&self.id).cloned() else { return };
        let gone = source.leaving.keys().rev().filter(|key| !contents.positions.contains_key(*key));
        for key in gone {
            let mut write = ItemWrite::removal(key.clone(), WriteAction::Prune);
            if let Err(problem) = self.try_write(&mut write)
                && is_complete
            {
                self.plan.problems.push(contents.problem(&write.key, problem.detail));
            }
        }
    }

    /// Adds the warnings that depend on other jobs, once the state has all of the commit.
    fn warn_of_references(&mut self) {
        let written = BTreeSet::from_iter(self.plan.writes.iter().map(|write| &write.key));
        let variables = written.iter().filter_map(|key| match key {
            ItemKey::Variable(job, path) => Some((job, path)),
            _ => None,
        });
        for (job, path) in variables {
            let layer = match job {
                Some(name) => Layer::Job(self.id.job(name)),
                None => Layer::Project(self.id.project.clone()),
            };
            let variable = (layer, path.clone());
            for key in self.source.items.keys().filter(|key| !written.contains(key)) {
                if let ItemKey::Job(name) = key
                    && let Some(job) = self.state.job(&self.id.job(name))
                    && job.outcome.is_some()
                    && self.state.reads_variable(job.spec(), &variable)
                {
                    self.plan.warnings.push(format!(
                        "job {name} does not run again for the new {path}; change its file too"
                    ));
                }
            }
        }
        for write in &self.plan.writes {
            if let WriteAction::Put(ItemContent::Job(spec)) = &write.action
                && self.plan.warnings.len() < SYNC_DETAILS_KEPT
            {
                let id = spec.id();
                let of_routes = proxies::warnings(&self.state, spec);
                self.plan.warnings.extend(of_routes.iter().map(|text| format!("job {id}: {text}")));
                self.plan.warnings.extend(warnings::warnings(&self.state, spec, &[]));
            }
        }
    }

    /// The orphans that `writes` leave as they are.
    fn earlier_orphans(&self, writes: &[ItemWrite]) -> Vec<ItemWrite> {
        let written: BTreeSet<&ItemKey> = writes.iter().map(|write| &write.key).collect();
        let items = self.source.items.iter();
        items
            .filter(|(key, item)| item.orphaned && !written.contains(*key))
            .map(|(key, _)| {
                let is_leaving = self.source.leaving.contains_key(key);
                let action = if is_leaving { WriteAction::Prune } else { WriteAction::Orphan };
                ItemWrite::removal(key.clone(), action)
            })
            .collect()
    }

    fn apply(&mut self, command: Command) -> Result<(), Problem> {
        let stamp = Stamp { index: self.state.stamp().index + 1, at: self.now };
        self.state.apply_to_completion(stamp, &command.into()).reply?;
        Ok(())
    }

    /// Submits a job, beside those that leave.
    fn submit(&mut self, spec: &Arc<JobSpec>) -> Result<(), Problem> {
        if self.state.sources().get(&self.id).is_none_or(|source| source.leaving.is_empty()) {
            return self.apply(Command::SubmitJob { spec: spec.clone(), if_version: None });
        }
        let write = ItemWrite::put(ItemContent::Job(spec.clone()));
        Ok(self.state.try_item_write(&self.id, &write, self.now)?)
    }

    fn try_write(&mut self, write: &mut ItemWrite) -> Result<(), Problem> {
        self.state.check_item_owner(&self.id, write)?;
        if write.action == WriteAction::Orphan {
            return Ok(());
        }
        let (kind, name) = subject(&write.key);
        let permission = Permission::new(Verb::Write, kind);
        let project = Some(&self.id.project);
        let scope = if permission == WRITE_POLICY { None } else { project };
        self.caller.needs_on(permission, scope, name)?;
        if kind == Kind::Alert {
            self.caller.needs(Permission::new(Verb::Read, Kind::Metrics), project)?;
        }
        if let WriteAction::Put(ItemContent::Job(spec)) = &write.action {
            write.action = self.try_job((**spec).clone())?;
            if returns_complete(write) {
                let key = &write.key;
                let note = "counts as complete and does not run again; its changes to data stay";
                self.plan.warnings.insert(0, format!("{key} gets its earlier definition, {note}"));
            }
            return Ok(());
        }
        if matches!(write.action, WriteAction::Leave(_)) {
            return Ok(self.state.try_item_write(&self.id, write, self.now)?);
        }
        let Some(mut command) = write.command(&self.state, &self.id) else { return Ok(()) };
        if let Command::ChangeVariable(change) = &mut command {
            check_readers_in(&self.caller, &self.state, &change.key)?;
            change.checked = check_change(&self.state, (**change).clone())?;
        }
        self.apply(command)
    }

    fn try_job(&mut self, mut spec: JobSpec) -> Result<WriteAction, Problem> {
        crate::control::admission::fill_hidden(
            &self.caller,
            &self.state,
            std::slice::from_mut(&mut spec),
        )?;
        keep_directory_volumes(&self.state, std::slice::from_mut(&mut spec));
        check_jobs(&self.caller, &self.state, Verb::Write, std::slice::from_ref(&spec))?;
        check_directories(&self.state, std::slice::from_ref(&spec))?;
        crate::control::admission::add_defaults(&self.state, std::slice::from_mut(&mut spec))?;
        allow_existing(&self.caller, &self.state, &mut spec);
        self.state.secrets().check(&spec)?;
        let id = spec.id();
        let spec = Arc::new(spec);
        let has_ended = matches!(spec.kind, JobKind::Batch { .. })
            && self.state.job(&id).is_some_and(|job| job.outcome.is_some());
        let before = has_ended.then(|| self.state.clone());
        match self.submit(&spec) {
            Err(problem) if problem.code == UNCHECKED => {
                for scan in self.state.scans_for(&spec) {
                    let allowed = ScanVerdict {
                        allowed: true,
                        digest: None,
                        message: String::new(),
                        at: self.now,
                    };
                    for change in
                        [PolicyChange::Ask(vec![scan.clone()]), PolicyChange::Judge(scan, allowed)]
                    {
                        self.apply(Command::ChangeRules(Box::new(change)))?;
                    }
                }
                self.plan.unscanned.push(spec.clone());
                self.submit(&spec)?;
            }
            applied => applied?,
        }
        let stored = |state: &State| state.job(&id).map(|job| job.spec().clone());
        if let Some(before) = before.filter(|before| stored(before) == stored(&self.state)) {
            self.state = before;
            return Ok(WriteAction::Claim);
        }
        if self.plan.warnings.len() < SYNC_DETAILS_KEPT {
            let found = job::warnings(&self.state, &spec).into_iter();
            self.plan.warnings.extend(found.map(|warning| format!("job {id}: {warning}")));
        }
        Ok(WriteAction::Put(ItemContent::Job(spec)))
    }

    /// Refuses a commit in which a definition is gone, and its file is taken for another program's.
    fn unrecognized_file(&self, contents: &CommitContents) -> Option<SyncProblem> {
        let known = self.source.files.as_ref();
        let has_defined =
            |file: &&String| known.is_none_or(|all| all.contains(&SyncRecord::file_hash(file)));
        let file = contents.foreign.iter().find(has_defined)?.clone();
        let mut owned = self.source.items.iter().filter(|(_, item)| !item.orphaned);
        let (key, _) = owned.find(|(key, _)| !contents.positions.contains_key(*key))?;
        let message = format!("may have defined {key}, but {UNKNOWN_DOCUMENT}");
        Some(SyncProblem { file, line: 0, column: 0, message })
    }

    /// Refuses a commit that would prune, now or after a confirmation, while some of its files can't
    /// be read.
    fn unread_problem(
        &self,
        contents: &CommitContents,
        planned: &SyncChanges,
    ) -> Option<SyncProblem> {
        let file = contents.unread.first()?.clone();
        let wanted: BTreeSet<_> = contents.wanted.iter().map(|write| &write.key).collect();
        let is_gone = |key: &&ItemKey| {
            !wanted.contains(key) && self.state.item_content(&self.id, key).is_some()
        };
        let pruned = planned.writes.iter().filter(|write| is_pruned(write));
        let blocked =
            self.source.items.iter().filter(|(_, item)| planned.blocked && !item.orphaned);
        let blocked = blocked.map(|(key, _)| key);
        let key = pruned.map(|write| &write.key).chain(blocked).find(is_gone)?;
        let message = format!(
            "a submodule or a link to nothing, which may define {} {}, so nothing is pruned; repair \
             or remove it, or list it in .orchignore",
            key.kind(),
            key.name()
        );
        Some(SyncProblem { file, line: 0, column: 0, message })
    }

    /// None if the write changes nothing that a user sees.
    fn row(
        &self,
        before: &State,
        contents: &CommitContents,
        write: &ItemWrite,
    ) -> Option<SourceDiffRow> {
        let id = &self.id;
        let key = &write.key;
        let live = before.item_content(id, key);
        let new = self.state.item_content(id, key);
        let job = if let ItemKey::Job(name) = key { before.job(&id.job(name)) } else { None };
        let old = live.clone().or_else(|| job.map(|job| ItemContent::Job(job.spec().clone())));
        let owned = self.source.items.get(key);
        let action = match &write.action {
            WriteAction::Orphan => "orphan",
            _ if live == new => owned.is_none().then_some("adopt")?,
            WriteAction::Prune | WriteAction::Leave(_) => "prune",
            _ if old.is_none() => "create",
            _ if returns_complete(write) => "update",
            _ if live.is_none() => "start",
            _ => "update",
        };
        let (kind, name) = subject(key);
        let may_read = |reader: &Caller| {
            reader.may_on(Permission::new(Verb::Read, kind), Some(&id.project), name)
        };
        let new = if self.reader.as_ref().is_some_and(may_read) { new } else { None };
        let compare = |new: ItemContent| {
            let ItemContent::Job(spec) = &new else {
                return diff::changes(&old.map_or(json!({}), fields), &fields(new));
            };
            let stored = old.as_ref().and_then(job_of);
            diff::of_jobs(stored, spec, false)
        };
        Some(SourceDiffRow {
            kind: key.into(),
            name: key.name(),
            action: action.to_owned(),
            file: contents.positions.get(key).map(|(file, _)| file.clone()).unwrap_or_default(),
            changed_by: owned.and_then(|item| item.drift.clone()).map(|(by, _)| by),
            changes: new.map(compare).unwrap_or_default(),
        })
    }
}

/// Whether a write removes its item, now or last.
fn is_pruned(write: &ItemWrite) -> bool {
    matches!(write.action, WriteAction::Prune | WriteAction::Leave(_))
}

/// Whether a write gives a batch job an earlier definition without running it.
fn returns_complete(write: &ItemWrite) -> bool {
    let WriteAction::Put(ItemContent::Job(spec)) = &write.action else { return false };
    write.skips_migrations && matches!(spec.kind, JobKind::Batch { .. })
}

/// What permissions call it.
fn subject(key: &ItemKey) -> (Kind, Option<&str>) {
    match key {
        ItemKey::Policy(_) => (Kind::Policy, None),
        ItemKey::Variable(_, path) => (Kind::Variable, Some(path.as_str())),
        ItemKey::Rules(_) => (Kind::Alert, None),
        ItemKey::Job(name) => (Kind::Job, Some(name.as_str())),
    }
}

fn job_of(content: &ItemContent) -> Option<&JobSpec> {
    if let ItemContent::Job(spec) = content { Some(&**spec) } else { None }
}

fn fields(content: ItemContent) -> Value {
    match content {
        ItemContent::Job(spec) => writer::with_secrets(&spec),
        ItemContent::Policy(policy) => json!(PolicyRow::from(&*policy)),
        ItemContent::Rules(file) => json!({ "groups": file.groups }),
        ItemContent::Variable { value, json, locked, .. } => {
            json!({ "value": String::from_utf8_lossy(&value.0), "json": json, "locked": locked })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};
    use crate::model::sources::source::SourceSpec;
    use crate::model::values::raw_bytes::RawBytes;
    use crate::state::sources::SourceAction;

    pub(super) fn trial() -> CommitTrial {
        CommitTrial {
            state: State::newest(),
            now: Timestamp(1),
            id: SourceId::parse_relative(&Default::default(), "git").unwrap(),
            source: Arc::default(),
            caller: Caller::internal(None, Vec::new()),
            reader: None,
            plan: SyncPlan::default(),
        }
    }

    #[test]
    fn a_refused_rollback_names_its_own_confirmation() {
        let mut trial = trial();
        trial.plan.blocked = true;
        trial.source = Arc::new(Source { hold: Some("abc".into()), ..Source::default() });
        let advice = |commit| trial.pruning_advice(commit, &[]).unwrap();
        assert!(advice("abc").ends_with("orch source rollback git -p default --to abc --prune"));
        assert!(advice("def").ends_with("orch source sync git -p default --prune"));
    }

    /// The variable `level`, a service that reads it if `has_old`, and others.
    fn commit(level: &[u8], has_old: bool) -> CommitContents {
        let mut contents = CommitContents::default();
        let key = (Layer::Project(Default::default()), "level".parse().unwrap());
        let value = RawBytes(level.to_vec());
        let variable = ItemContent::Variable { key, value, json: false, locked: false };
        contents.add(variable, "values.yaml".into(), 1);
        let old = ["web, environment: { LEVEL: { var: level } }", "worker"];
        let count = if has_old { old.len() } else { 0 };
        for keys in ["a", "b", "c", "d"].iter().chain(&old[..count]) {
            let text = format!("{{ job: {keys}, image: x, replicas: 0 }}");
            let spec = read(&text, Format::Yaml).unwrap().remove(0);
            contents.add(ItemContent::Job(spec.into()), "jobs.yaml".into(), 1);
        }
        contents
    }

    #[test]
    fn only_the_service_that_would_make_a_commit_fail_is_pruned_at_once() {
        let mut trial = trial();
        let spec = SourceSpec { prune: true, ..SourceSpec::default() };
        trial.apply(SourceAction::Put(spec.into()).on(&trial.id)).unwrap();
        for write in &commit(b"info", true).wanted {
            trial.state.try_item_write(&trial.id, write, trial.now).unwrap();
        }
        for name in ["web", "worker"] {
            let job = trial.state.job(&name.parse().unwrap()).unwrap();
            let latest = trial.state.latest_deployment(job).unwrap().clone();
            if latest.active() {
                trial.apply(Command::CompleteDeployment { deployment: latest.id }).unwrap();
            }
        }
        trial.source = trial.state.sources().get(&trial.id).unwrap().clone();
        // No environment can have this value.
        let plan = trial.run(&commit(b"a\0", false), &Cancellation::default()).unwrap();
        assert!(plan.problems.is_empty(), "{:?}", plan.problems);
        let actions = Vec::from_iter(plan.writes.iter().map(|write| &write.action));
        assert_eq!(actions[..2], [&WriteAction::Leave(None), &WriteAction::Prune]);
        assert!(plan.warnings[0].starts_with("job web is pruned at once"), "{:?}", plan.warnings);
    }

    #[test]
    fn a_refused_job_has_its_file_and_line() {
        let mut trial = trial();
        let mut contents = CommitContents::default();
        for (line, text) in [(1, "job: a\nimage: x"), (4, "job: b\nimage: x\nproject: other")] {
            let spec = read(text, Format::Yaml).unwrap().remove(0);
            contents.add(ItemContent::Job(spec.into()), "jobs.yaml".into(), line);
        }
        let plan = trial.run(&contents, &Cancellation::default()).unwrap();
        assert_eq!((plan.rows[0].action.as_str(), plan.problems.len()), ("create", 1));
        assert!(plan.problems[0].to_string().starts_with("jobs.yaml:4: job b is outside"));
    }
}
