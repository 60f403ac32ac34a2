//! Admission of a commit as a whole. One that takes data or the value of a variable from a job waits
//! for a confirmation, and one that changes a network in use for the stop of its services.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use super::{CommitTrial, is_pruned};
use crate::control::admission::keep_directory_volumes;

use crate::limits::SYNC_DETAILS_KEPT;
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
use crate::model::sources::source::{ItemKey, short_commit};
use crate::model::volumes::volume::VolumeId;
use crate::query::admission::lost_values;
use crate::query::volumes::losses;
use crate::query::volumes::writers::new_writer_refusal;
use crate::repository::CommitContents;
use crate::state::State;
use crate::state::sources::{ItemContent, WriteAction};
use crate::state::volumes::MountStorage;

impl CommitTrial {
    /// `orch run` stops the services of a changed network; a sync leaves that outage to a person.
    pub(super) fn check_networks(&mut self, before: &State, contents: &CommitContents) {
        let writes = &self.plan.writes;
        let jobs = Vec::from_iter(writes.iter().filter_map(|write| match &write.action {
            WriteAction::Put(ItemContent::Job(spec)) => Some(&**spec),
            _ => None,
        }));
        // An earlier commit has asked for its stop.
        let has_left = |id: &JobId| {
            let is_own = |key: &ItemKey| key.job_name() == Some(&id.name);
            before.sources().is_leaving(id)
                && writes
                    .iter()
                    .any(|write| write.action == WriteAction::Prune && is_own(&write.key))
        };
        for conflict in before.network_conflicts(&jobs, &has_left) {
            let message = format!(
                "{conflict}, but is in use; stop its services first: {} && {} && {}",
                self.id.command("suspend"),
                conflict.stop_command(),
                self.id.command("resume")
            );
            self.plan.problems.push(contents.problem(&ItemKey::Job(conflict.job.name), message));
        }
    }

    /// Puts its warnings first, since only some warnings are kept.
    pub(super) fn check_data(&mut self, before: &State, contents: &CommitContents) {
        let mut jobs = Vec::new();
        for write in &contents.wanted {
            if let WriteAction::Put(ItemContent::Job(spec)) = &write.action {
                jobs.push(JobSpec::clone(spec));
            }
        }
        keep_directory_volumes(before, &mut jobs);
        let unused = jobs.iter().filter_map(|job| {
            Some(format!("job {}: {}", job.id(), losses::unused_in_project(before, job, &jobs)?))
        });
        let jobs = Vec::from_iter(&jobs);
        let source = &self.source;
        let owned = source.items.iter().filter(|(_, item)| !item.orphaned);
        let owned = owned.filter_map(|(key, _)| Some(self.id.job(key.job_name()?)));
        let leaving = &BTreeSet::from_iter(owned) - &jobs.iter().map(|job| job.id()).collect();
        let losses = losses::of_submission(before, &jobs, &leaving, &BTreeSet::new());
        let mut warnings = Vec::from_iter(losses.iter().map(|(_, text)| text.clone()));
        let of_pruned = self.pruning_warnings(before, &jobs, &warnings);
        warnings.extend(of_pruned.into_iter().chain(unused));
        warnings.truncate(SYNC_DETAILS_KEPT);
        warnings.append(&mut self.plan.warnings);
        self.plan.warnings = warnings;

        for older in jobs.iter().filter_map(|job| before.older_volume(job)) {
            let key = ItemKey::Job(older.job.name.clone());
            self.plan.problems.push(contents.problem(&key, older.refusal()));
        }
        let is_submitted = |id: &JobId| {
            let item = source.items.get(&ItemKey::Job(id.name.clone()));
            item.is_some_and(|item| !item.orphaned) || jobs.iter().any(|job| job.name == id.name)
        };
        for job in &jobs {
            if let Some(refusal) = new_writer_refusal(before, job, &is_submitted) {
                self.plan.problems.push(contents.problem(&ItemKey::Job(job.name.clone()), refusal));
            }
        }
        let commit = contents.commit.id.as_str();
        let is_accepted = source.request.as_ref().is_some_and(|request| request.accept_empty)
            || source.spec.preview_of.is_some()
            || source.synced() == Some(commit);
        if is_accepted {
            return;
        }
        let mut command = self.retry_command(commit);
        if !self.is_rollback(commit) {
            command.push_str(&format!(" --commit {}", short_commit(commit)));
        }
        if source.request.as_ref().is_some_and(|request| request.prune) {
            command.push_str(" --prune");
        }
        for job in &jobs {
            if let Some(loss) = lost_values(before, job, &contents.missing) {
                let message = format!(
                    "{loss}; set it in the repository or use a secret; to run without it: \
                     {command} --accept-empty"
                );
                self.plan.problems.push(contents.problem(&ItemKey::Job(job.name.clone()), message));
            }
        }
        // With `--separate`, a folder's name is part of its volumes' names.
        let remedy = if source.spec.separate {
            "; to keep the data after a rename, put the earlier name into name: of the Compose file \
             or the volume"
        } else {
            ""
        };
        for (job, what) in losses {
            let message = format!("{what}{remedy}; to start without it: {command} --accept-empty");
            self.plan.problems.push(contents.problem(&ItemKey::Job(job.name), message));
        }
    }

    /// Names the volumes that pruning leaves unused, unless one of `warnings` does.
    fn pruning_warnings(
        &self,
        before: &State,
        jobs: &[&JobSpec],
        warnings: &[String],
    ) -> Vec<String> {
        if !self.plan.problems.is_empty() {
            // A refused job may be meant to use the volume.
            return Vec::new();
        }
        let pruned = self.plan.writes.iter().filter(|write| is_pruned(write));
        let pruned = pruned.filter_map(|write| Some(self.id.job(write.key.job_name()?))).collect();
        let mut found = Vec::new();
        for data in before.orphaned_data(jobs, &pruned) {
            let MountStorage::Named(VolumeId { name, .. }) = data.storage() else { continue };
            let job = &data.job;
            if !warnings.iter().any(|text| text.contains(&format!("volume {name} on "))) {
                found.push(format!(
                    "job {job} is pruned, and its volume {name} keeps data that no job uses now; \
                     see: orch volume ls -p {}",
                    job.project
                ));
            }
        }
        found
    }
}
