//! Decides about two services that already run side by side when their copy turns out to have a
//! database.
//!
//! If the earlier one may have just created it, the later one is stopped, and waits. Otherwise
//! nothing shows which of them is the server, and a wait could keep that one down for good. Two
//! servers don't last on one directory, so such a pair goes on sharing, through restarts, updates
//! and moves. Two services with the same program never do, since either can be the one that runs, and
//! neither do a service and a batch job that runs its command.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::alloc::Alloc;
use super::machine::AllocReconciler;
use super::task::Op;
use super::writers::MountWriter;
use crate::model::jobs::allocation::{Assignment, TaskPhase};
use crate::model::name::{AllocId, JobId};
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::volume::VolumeId;
use crate::model::volumes::writers::{CopyDirectory, WriterPolicy};

/// A database that appears later than this after a start is more likely an upload or a backup than
/// the work of a server.
const TRIAL_TIME: Millis = Millis::from_secs(120);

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

    fn start_time(&self, now: Timestamp) -> Timestamp {
        if self.task.running() { self.task.started_at().unwrap_or(now) } else { now }
    }

    /// Whether the task has joined the other one, which may have created the database since.
    fn yields_to(&self, other: &MountWriter<'_>, now: Timestamp) -> bool {
        let own_start = self.start_time(now);
        let other_start = other.start_time(now);
        if self.can_hold() != other.can_hold() && now >= own_start.min(other_start) + TRIAL_TIME {
            // Either may have created it, so the batch job leaves it to the service.
            return other.can_hold();
        }
        let is_later =
            (other_start, other.alloc.assignment.id) < (own_start, self.alloc.assignment.id);
        let may_be_creator =
            self.has_same_program(other) || !other.task.running() || other.is_new(own_start);
        let is_pulling = self.task.state.phase == TaskPhase::Pulling;
        is_later && (is_pulling || (may_be_creator && now < other_start + TRIAL_TIME))
    }
}

impl AllocReconciler {
    /// Stops or pairs the services that run side by side in a directory which now has a database.
    pub(super) fn on_database_found(&mut self, directory: &CopyDirectory, now: Timestamp) {
        let share = |own: &MountWriter<'_>, other: &MountWriter<'_>| {
            own.is_active()
                && other.is_active()
                && own.mount.directory.shared_with(&other.mount.directory) == Some(directory)
        };
        let mut later = Vec::new();
        for own in self.allocs.values().flat_map(Alloc::writers) {
            let yields = |other: &MountWriter<'_>| {
                share(&own, other) && own.competes_with(other) && own.yields_to(other, now)
            };
            if self.sharers(&own).iter().any(yields) {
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
        self.add_pairs(&share);
    }

    /// Pairs the services that an agent of release 0.4.0 has run side by side. Only their records
    /// show that, since the host may have rebooted with the upgrade.
    pub(super) fn pair_unguarded(&mut self) {
        let has_run = |writer: &MountWriter<'_>| {
            !writer.alloc.is_guarded
                && (writer.alloc.should_run() || writer.alloc.only_cut_off())
                && writer.task.started_at().is_some()
        };
        self.add_pairs(&|own, other| has_run(own) && has_run(other));
        self.allocs.values_mut().for_each(|alloc| alloc.is_guarded = true);
    }

    fn add_pairs(&mut self, share: &dyn Fn(&MountWriter<'_>, &MountWriter<'_>) -> bool) {
        let mut found: Vec<(AllocId, SharingPair)> = Vec::new();
        for own in self.allocs.values().flat_map(Alloc::writers) {
            for other in self.sharers(&own) {
                if share(&own, &other)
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
