//! The operations that have not ended, with their progress in one form. Any server can list them.

use crate::model::backup::{BackupId, BackupScope};
use crate::model::name::ProjectName;
use crate::state::State;

/// The record of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationSubject {
    /// The move with this ID; it counts the bytes of its current pass.
    Move(u64),
    /// The run of this backup; it counts saved copies.
    Backup(BackupId),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningOperation {
    pub subject: OperationSubject,
    pub project: ProjectName,
    pub done: u64,
    /// None while it is unknown.
    pub total: Option<u64>,
}

pub fn running_operations(state: &State) -> Vec<RunningOperation> {
    let moves = state.volumes().moves().filter(|one| one.phase.is_open());
    let moves = moves.map(|one| RunningOperation {
        subject: OperationSubject::Move(one.id),
        project: one.order.project.clone(),
        done: one.progress.compared,
        total: (one.progress.size > 0).then_some(one.progress.size),
    });
    let backups = state.backup_plans().all().filter_map(|plan| {
        let done = plan.running()?.report.saved;
        let is_cluster = plan.spec.scope == BackupScope::Cluster;
        let total = if is_cluster { 1 } else { state.backup_sources(plan).len() as u64 };
        let subject = OperationSubject::Backup(plan.id.clone());
        let project = plan.id.project.clone();
        Some(RunningOperation { subject, project, done, total: Some(total.max(done)) })
    });
    moves.chain(backups).collect()
}
