//! Warns of the data that a commit leaves behind. With `--separate`, a folder's name is part of its
//! volumes' names, so there the commit also waits for a confirmation.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use super::CommitTrial;
use crate::control::admission::keep_directory_volumes;
use crate::limits::SYNC_DETAILS_KEPT;
use crate::model::job::JobSpec;
use crate::model::source::{ItemKey, short_commit};
use crate::query::volumes::unused_data;
use crate::repository::CommitContents;
use crate::state::State;
use crate::state::format::Rule;
use crate::state::sources::{ItemContent, WriteAction};

impl CommitTrial {
    /// Puts its warnings first, since only some warnings are kept.
    pub(super) fn check_data(&mut self, before: &State, contents: &CommitContents) {
        let mut jobs = Vec::new();
        for write in &contents.wanted {
            if let WriteAction::Put(ItemContent::Job(spec)) = &write.action {
                jobs.push(JobSpec::clone(spec));
            }
        }
        keep_directory_volumes(before, &mut jobs);
        let jobs = Vec::from_iter(&jobs);
        let source = &self.source;
        let mut warnings = unused_data::of_commit(before, &jobs, &|job| {
            source.items.contains_key(&ItemKey::Job(job.name.clone()))
        });
        warnings.truncate(SYNC_DETAILS_KEPT);
        warnings.append(&mut self.plan.warnings);
        self.plan.warnings = warnings;

        let commit = contents.commit.id.as_str();
        let is_accepted = source.request.as_ref().is_some_and(|request| request.accept_empty)
            || source.spec.preview_of.is_some()
            || source.synced() == Some(commit);
        if !source.spec.separate || is_accepted || !before.has(Rule::AcceptedEmptyVolumes) {
            return;
        }
        let mut command = self.retry_command(commit);
        if !self.is_rollback(commit) {
            command.push_str(&format!(" --commit {}", short_commit(commit)));
        }
        if source.request.as_ref().is_some_and(|request| request.prune) {
            command.push_str(" --prune");
        }
        let owned = source.items.iter().filter(|(_, item)| !item.orphaned);
        let owned: BTreeSet<_> =
            owned.filter_map(|(key, _)| Some(self.id.job(key.job_name()?))).collect();
        for (job, what) in unused_data::replaced_by_commit(before, &jobs, &owned) {
            let message = format!(
                "{what}; to keep the data after a rename, put the earlier name into name: of the \
                 Compose file or the volume; to start without it: {command} --accept-empty"
            );
            self.plan.problems.push(contents.problem(&ItemKey::Job(job.name), message));
        }
    }
}
