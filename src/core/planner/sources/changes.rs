//! What a sync writes and prunes.
//!
//! A definition is compared with the one that the source has last written, not with what runs. So
//! a batch job is not started again, and what autoscaling or a workflow has set stays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::removals::readiness;
use super::work::CommitProgress;
use crate::model::deployments::release::RemovalCause;
use crate::model::jobs::dependency::{DependencyCondition, topological_ranks};
use crate::model::jobs::job::JobKind;
use crate::model::name::SourceId;
use crate::model::projects::privileges::host_privileges;
use crate::model::runs::workflow::JobStep;
use crate::model::sources::source::{CommitInputs, ItemKey};
use crate::state::sources::{ItemContent, ItemWrite, Source, WriteAction};
use crate::state::{Job, State};

#[derive(Debug)]
pub struct SyncChanges {
    /// In their order.
    pub writes: Vec<ItemWrite>,
    /// Whether pruning needs a confirmation.
    pub blocked: bool,
}

/// The writes that apply a commit; `wanted` puts all its definitions.
pub fn changes(
    state: &State,
    id: &SourceId,
    source: &Source,
    commit: &str,
    wanted: &[ItemWrite],
) -> SyncChanges {
    let digest = CommitInputs::digest_of(wanted.iter().map(|write| write.digest));
    let has_effect = state.has_effect(id, source, commit, digest);
    let may_end_hold = source.may_end_hold(commit);
    if may_end_hold && !has_effect {
        return SyncChanges { writes: Vec::new(), blocked: false };
    }
    let is_due = |write: &&ItemWrite| match source.items.get(&write.key) {
        Some(item) if item.digest == write.digest && !item.orphaned => match &item.reverted {
            Some(at) => (at != commit && has_effect) || source.request.is_some(),
            None => item.drift.is_some(),
        },
        _ => true,
    };
    // Also what a step has set that did not succeed, and so was not recorded.
    let is_restored = |write: &&ItemWrite| match &write.action {
        WriteAction::Put(ItemContent::Job(spec)) if source.returns_to(commit) => {
            let has_values =
                source.items.get(&write.key).is_some_and(|item| item.deployed.is_some());
            matches!(spec.kind, JobKind::Service { .. } | JobKind::System)
                && (has_values
                    || job_steps(wanted).any(|step| step.job == spec.name && !step.set.is_empty()))
        }
        _ => false,
    };
    let mut writes: Vec<_> =
        wanted.iter().filter(|one| is_due(one) || is_restored(one)).cloned().collect();
    writes.iter_mut().for_each(|write| keep_deployed(state, (source, commit), wanted, write));
    if source.hold.as_deref() == Some(commit) {
        skip_migrations(state, (source, commit), wanted, &mut writes);
    }
    let ranks = topological_ranks(wanted.iter().filter_map(|write| match &write.action {
        WriteAction::Put(ItemContent::Job(spec)) => Some(&**spec),
        _ => None,
    }));
    writes.sort_by_cached_key(|write| match &write.key {
        ItemKey::Job(name) => (ranks.get(&id.job(name)).copied(), write.key.clone()),
        key => (None, key.clone()),
    });

    let kept: BTreeSet<_> = wanted.iter().map(|write| &write.key).collect();
    let exists = |key: &ItemKey| state.item_content(id, key).is_some();
    // The removal of these was decided by an earlier sync.
    let is_leaving = |key: &ItemKey| source.leaving.contains_key(key) && !kept.contains(key);
    let items = source.items.iter().filter(|(key, _)| !is_leaving(key));
    let items = Vec::from_iter(items);
    let live: Vec<&ItemKey> = items.iter().map(|(key, _)| *key).filter(|key| exists(key)).collect();
    let is_too_much = |only_jobs: bool| {
        let all = live.iter().filter(|key| !only_jobs || matches!(key, ItemKey::Job(_)));
        all.clone().filter(|key| !kept.contains(**key)).count() * 3 > all.count()
    };
    let gone: Vec<_> = items.into_iter().filter(|(key, _)| !kept.contains(*key)).collect();
    // What a later commit adds must not make the share small enough.
    let still_waits = source.blocked && gone.iter().any(|(key, item)| item.orphaned && exists(key));
    let is_confirmed = source.request.as_ref().is_some_and(|request| request.prune);
    let blocked = source.spec.prune
        && source.spec.preview_of.is_none()
        && !is_confirmed
        && (still_waits || is_too_much(true) || is_too_much(false));
    let prunes = is_confirmed || (source.spec.prune && !blocked);
    let mut remaining = Vec::from_iter(source.leaving.keys().filter(|key| is_leaving(key)));
    if prunes && !gone.is_empty() && prunes_last(state, id, (source, commit), &writes) {
        remaining.extend(gone.iter().map(|(key, _)| *key));
    }
    // A workflow goes at once, since this commit or its schedule would start it beside its successor.
    let services = remaining.into_iter().filter_map(|key| {
        let job = state.job(&id.job(key.job_name()?))?;
        (job.active() && job.spec().is_long_running()).then_some((key, &**job))
    });
    let services = BTreeMap::from_iter(services);
    let mut first = Vec::new();
    for (key, item) in gone.into_iter().rev() {
        if prunes && let Some(action) = leave_action(state, id, key, &services) {
            first.push(ItemWrite::removal(key.clone(), action));
            continue;
        }
        let action = if prunes || !exists(key) { WriteAction::Prune } else { WriteAction::Orphan };
        if action == WriteAction::Prune || !item.orphaned {
            writes.push(ItemWrite::removal(key.clone(), action));
        }
    }
    // Successors are stored with the knowledge of what leaves.
    first.append(&mut writes);
    if may_end_hold && first.is_empty() {
        // The commit has the definitions that run, as after a revert in Git. A write ends the hold.
        let claim = |write: &ItemWrite| ItemWrite { action: WriteAction::Claim, ..write.clone() };
        first.extend(wanted.first().map(claim));
    }
    SyncChanges { writes: first, blocked }
}

/// Marks the writes of a rollback whose migrations have completed before. The health of the commit
/// says so even if the batch job has expired since.
fn skip_migrations(
    state: &State,
    (source, commit): (&Source, &str),
    wanted: &[ItemWrite],
    writes: &mut [ItemWrite],
) {
    let was_healthy = source.applied.iter().any(|one| one.commit.id == commit && one.was_healthy);
    let mut awaited = BTreeSet::new();
    let mut waiting = BTreeSet::new();
    for write in wanted {
        let WriteAction::Put(ItemContent::Job(spec)) = &write.action else { continue };
        for needed in &spec.depends_on {
            if needed.until == DependencyCondition::Completed {
                awaited.insert(&needed.job);
                waiting.insert(&spec.name);
            }
        }
    }
    for write in writes {
        let WriteAction::Put(ItemContent::Job(spec)) = &write.action else { continue };
        let id = spec.id();
        let is_concerned = match spec.kind {
            JobKind::Batch { .. } => awaited.contains(&id),
            _ => spec.is_long_running() && waiting.contains(&spec.name),
        };
        let mut versions = state.job(&id).into_iter().flat_map(|job| &job.versions);
        write.skips_migrations = is_concerned
            && (was_healthy
                || versions.any(|known| {
                    let is_of_commit = known.commit.as_ref().is_some_and(|own| own.id == commit);
                    (known.had_completed || known.was_healthy)
                        && (is_of_commit || known.spec.runs_the_same_as(spec))
                }));
    }
}

/// Whether pruning has anything to wait for after `puts`.
fn prunes_last(
    state: &State,
    id: &SourceId,
    (source, commit): (&Source, &str),
    puts: &[ItemWrite],
) -> bool {
    let starts_pipeline = source.synced() != Some(commit)
        && source.applied.last().is_some_and(|last| !last.pipeline.is_empty());
    !puts.is_empty() || starts_pipeline || readiness(state, id, source) != CommitProgress::Done
}

/// The action for one of the `services` that are pruned last, or for what they use until then.
fn leave_action(
    state: &State,
    id: &SourceId,
    key: &ItemKey,
    services: &BTreeMap<&ItemKey, &Job>,
) -> Option<WriteAction> {
    if services.is_empty() {
        return None;
    }
    let is_used = match state.item_content(id, key)? {
        ItemContent::Job(spec) => {
            let job = services.get(key)?;
            let was_up = job.stable.is_some()
                || state.is_up(&spec.id())
                || state.live_of(&spec.id()).any(|alloc| alloc.available());
            // The commit could give it what it waits for.
            return Some(WriteAction::Leave((!was_up).then_some(RemovalCause::NeverUp)));
        }
        ItemContent::Variable { key, .. } => {
            services.values().any(|job| state.reads_variable(job.spec(), &key))
        }
        ItemContent::Rules(_) => true,
        // It may refuse the jobs of the commit.
        ItemContent::Policy(_) => false,
    };
    is_used.then_some(WriteAction::Leave(None))
}

/// Leaves a job the values that were deployed, as long as a workflow of the commit sets their keys.
fn keep_deployed(
    state: &State,
    (source, commit): (&Source, &str),
    wanted: &[ItemWrite],
    write: &mut ItemWrite,
) {
    let deployed = source.items.get(&write.key).and_then(|item| source.deployed_for(item, commit));
    let (Some(deployed), WriteAction::Put(ItemContent::Job(spec))) = (deployed, &mut write.action)
    else {
        return;
    };
    // No step could set them on such a job.
    if state.access().signer().is_some()
        && (spec.has_identity() || !host_privileges(spec).is_empty())
    {
        return;
    }
    for step in job_steps(wanted) {
        if step.job == spec.name {
            deployed.restore(Arc::make_mut(spec), step);
        }
    }
}

/// The steps of a commit's workflows that start a job.
fn job_steps(wanted: &[ItemWrite]) -> impl Iterator<Item = &JobStep> {
    let workflows = wanted.iter().filter_map(|other| match &other.action {
        WriteAction::Put(ItemContent::Job(other)) => other.workflow.as_ref(),
        _ => None,
    });
    workflows.flat_map(|workflow| workflow.job_steps())
}
