//! Stops all but the first of the services that run side by side when a database appears in their
//! copy. The pairs that shared one before an upgrade go on, through restarts, updates and moves,
//! unless they have the same program.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::alloc::Alloc;
use super::machine::AllocReconciler;
use super::task::Op;
use super::writers::MountWriter;
use crate::model::jobs::allocation::Assignment;
use crate::model::name::{AllocId, JobId};
use crate::model::time::Timestamp;
use crate::model::volumes::volume::VolumeId;
use crate::model::volumes::writers::{CopyDirectory, WriterPolicy};

/// Two jobs that may write to a copy at once, even if it has a database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SharingPair {
    volume: VolumeId,
    jobs: BTreeSet<JobId>,
}

impl MountWriter<'_> {
    fn pair_with(&self, other: &MountWriter<'_>) -> SharingPair {
        let jobs = [self.alloc.assignment.spec.id(), other.alloc.assignment.spec.id()];
        SharingPair { volume: self.mount.directory.volume.clone(), jobs: jobs.into() }
    }

    pub(super) fn is_paired_with(&self, other: &MountWriter<'_>) -> bool {
        let pair = self.pair_with(other);
        let was_paired = self.alloc.pairs.contains(&pair) || other.alloc.pairs.contains(&pair);
        // An update may have given one of them the program of the other.
        was_paired && !self.has_same_program(other)
    }

    fn has_same_program(&self, other: &MountWriter<'_>) -> bool {
        self.is_same_job(other) || self.mount.task.has_same_command(other.mount.task)
    }

    /// Whether the task runs or is being started, and is meant to go on.
    fn is_active(&self) -> bool {
        self.alloc.should_run()
            && !self.alloc.has_yielded
            && (self.task.running() || self.task.op == Some(Op::Start))
    }

    /// The order of the writers of a copy.
    fn start_order(&self, now: Timestamp) -> (Timestamp, AllocId) {
        let start = if self.task.running() { self.task.started_at() } else { None };
        (start.unwrap_or(now), self.alloc.assignment.id)
    }
}

impl AllocReconciler {
    /// Stops the later writers of a directory which now has a database.
    pub(super) fn on_database_found(&mut self, directory: &CopyDirectory, now: Timestamp) {
        let mut later = Vec::new();
        for own in self.allocs.values().flat_map(Alloc::writers) {
            let yields = |other: &MountWriter<'_>| {
                other.is_active()
                    && own.mount.directory.shared_with(&other.mount.directory) == Some(directory)
                    && own.competes_with(other)
                    && other.start_order(now) < own.start_order(now)
            };
            if own.is_active() && self.sharers(&own).iter().any(yields) {
                later.push(own.alloc.assignment.id);
            }
        }
        for id in later {
            let Some(alloc) = self.allocs.get_mut(&id) else { continue };
            alloc.writer.is_yielding = true;
            alloc.has_yielded = true;
            self.touched.insert(id);
            self.dirty.insert(id);
        }
    }

    /// Pairs the services that an agent of release 0.4.0 has run side by side. Only their records
    /// show that, since the host may have rebooted with the upgrade.
    pub(super) fn pair_unguarded(&mut self) {
        let has_run = |writer: &MountWriter<'_>| {
            !writer.alloc.is_guarded
                && (writer.alloc.should_run() || writer.alloc.only_cut_off())
                && writer.task.started_at().is_some()
        };
        let mut found: Vec<(AllocId, SharingPair)> = Vec::new();
        for own in self.allocs.values().flat_map(Alloc::writers) {
            for other in self.sharers(&own) {
                if has_run(&own)
                    && has_run(&other)
                    && own.competes_with(&other)
                    && own.policy_beside(&other) == WriterPolicy::One
                    && !own.has_same_program(&other)
                {
                    found.push((own.alloc.assignment.id, own.pair_with(&other)));
                }
            }
        }
        for (id, pair) in found {
            let Some(alloc) = self.allocs.get_mut(&id) else { continue };
            alloc.pairs.insert(pair);
            self.dirty.insert(id);
        }
        self.allocs.values_mut().for_each(|alloc| alloc.is_guarded = true);
    }

    /// The pairs of a new allocation: those that its job has here, which end with the last record of
    /// both jobs, and those that it had on its former copies.
    pub(super) fn pairs_of(&self, assignment: &Assignment) -> BTreeSet<SharingPair> {
        let job = assignment.spec.id();
        let kept = self.allocs.values().filter(|alloc| !alloc.gone);
        let all = kept.flat_map(|alloc| &alloc.pairs);
        let mut pairs: BTreeSet<_> = all.filter(|pair| pair.jobs.contains(&job)).cloned().collect();
        for grant in assignment.grant.volumes.iter() {
            pairs.extend(grant.shares_with.iter().map(|other| SharingPair {
                volume: grant.id.copy(grant.number),
                jobs: [job.clone(), other.clone()].into(),
            }));
        }
        pairs
    }
}
