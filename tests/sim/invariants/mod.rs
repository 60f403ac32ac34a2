//! What must hold all the while, one file each with its reason.

mod agreement;
mod batches;
mod capacity;
mod copies;
mod doubles;
pub mod formats;
mod images;
mod jobs;
mod leaders;
mod places;
mod promises;
mod quotas;
pub mod releases;
mod runs;
mod timers;
mod traffic;
mod znodes;

use orch::model::name::AllocId;
use orch::state::State;

use self::agreement::Agreement;
use self::copies::Copies;
use self::jobs::Jobs;
use self::leaders::Leaders;
use super::ensemble::Ensemble;
use super::machine::Task;

/// All of them.
#[derive(Default)]
pub struct Invariants {
    leaders: Leaders,
    agreement: Agreement,
    copies: Copies,
    jobs: Jobs,
    /// Entries that were looked at.
    pub entries: u64,
    /// Reasons for which servers stopped themselves.
    pub stopped: Vec<String>,
}

impl Invariants {
    /// A server starts with an empty state.
    pub fn starts(&mut self, server: usize) {
        self.agreement.starts(server);
    }

    /// A server has applied an entry.
    pub fn applied(&mut self, server: usize, index: u64, state: &State) {
        if self.agreement.applied(server, index, state) {
            self.entries += 1;
            znodes::check(index, state);
            self.copies.check(index, state);
        }
        self.jobs.applied(index, state);
    }

    /// A copy of that ensemble may be made.
    pub fn follows(&mut self, source: Ensemble) {
        self.copies.follows(source);
    }

    /// That runs on the machines: by node, the allocation and what runs of it. How many rightly
    /// stand beside another.
    pub fn runs(&self, running: &[(String, AllocId, Task)]) -> u64 {
        images::check(&self.jobs, running);
        doubles::check(&self.jobs, running)
    }

    /// What is known of jobs.
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// A server takes another, or itself, for the leader of a term.
    pub fn leads(&mut self, term: u64, leader: u64) {
        self.leaders.leads(term, leader);
    }

    /// Terms that had a leader.
    pub fn terms(&self) -> usize {
        self.leaders.terms()
    }

    /// A server has stopped by itself.
    pub fn stopped_itself(&mut self, why: &str) {
        let allowed = [
            "StorageFull",
            "no storage space",
            "damaged",
            "checksum",
            "was taken out",
            "was removed",
            // It was no member yet when the others were upgraded: it is started as a newer one then.
            "runs release",
            // It was rotated while the server joined, which is then started with the new one.
            "the join token was ended",
        ];
        let expected = allowed.iter().any(|word| why.contains(word));
        assert!(expected, "a server stopped itself without a fault of its disk: {why}");
        self.stopped.push(why.to_owned());
    }
}
