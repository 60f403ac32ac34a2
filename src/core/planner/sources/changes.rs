//! What a sync writes and prunes.
//!
//! A definition is compared with the one that the source has last written, not with what runs. So
//! a batch job is not started again, and what autoscaling or a workflow has set stays.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::dependency::topological_ranks;
use crate::model::job::JobKind;
use crate::model::privileges::host_privileges;
use crate::model::source::{ItemKey, SourceId};
use crate::model::workflow::{JobStep, StepAction};
use crate::state::State;
use crate::state::sources::{ItemContent, ItemWrite, Source, WriteAction};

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
    let is_due = |write: &&ItemWrite| match source.items.get(&write.key) {
        Some(item) if item.digest == write.digest && !item.orphaned => match &item.reverted {
            Some(at) => at != commit || source.request.is_some(),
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
    let live: Vec<&ItemKey> = source.items.keys().filter(|key| exists(key)).collect();
    let is_too_much = |only_jobs: bool| {
        let all = live.iter().filter(|key| !only_jobs || matches!(key, ItemKey::Job(_)));
        all.clone().filter(|key| !kept.contains(**key)).count() * 3 > all.count()
    };
    let gone: Vec<_> = source.items.iter().filter(|(key, _)| !kept.contains(*key)).collect();
    // What a later commit adds must not make the share small enough.
    let still_waits = source.blocked && gone.iter().any(|(key, item)| item.orphaned && exists(key));
    let is_confirmed = source.request.as_ref().is_some_and(|request| request.prune);
    let blocked = source.spec.prune
        && source.spec.preview_of.is_none()
        && !is_confirmed
        && (still_waits || is_too_much(true) || is_too_much(false));
    let prunes = is_confirmed || (source.spec.prune && !blocked);
    for (key, item) in gone.into_iter().rev() {
        let action = if prunes || !exists(key) { WriteAction::Prune } else { WriteAction::Orphan };
        if action == WriteAction::Prune || !item.orphaned {
            writes.push(ItemWrite { key: key.clone(), action, digest: 0, checked: None });
        }
    }
    SyncChanges { writes, blocked }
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
    workflows.flat_map(|workflow| &workflow.steps).filter_map(|step| match &step.action {
        StepAction::Job(step) => Some(step),
        _ => None,
    })
}
