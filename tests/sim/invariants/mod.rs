//! The invariants, one file each with its reason.

mod agreement;
pub mod application;
mod autoscale;
pub mod backups;
mod batches;
mod budgets;
mod capacity;
mod zk_import;
mod duplicate_tasks;
pub mod formats;
mod histories;
mod images;
mod jobs;
mod leaders;
mod one_cluster;
mod replica_slots;
mod availability;
pub mod pushed_images;
mod quotas;
pub mod releases;
mod runs;
mod ttl;
mod traffic;
pub mod whole_copies;
pub mod writers;
mod znodes;

use orch::model::name::AllocId;
use orch::model::time::Timestamp;
use orch::state::State;

use self::agreement::Agreement;
use self::histories::Histories;
use self::jobs::JobHistory;
use self::leaders::Leaders;
use self::one_cluster::OneCluster;
use self::zk_import::ImportChecker;
use super::ensemble::Ensemble;
use super::machine::SimTask;
use super::notifications::FiredAlerts;

/// All of them.
#[derive(Default)]
pub struct Invariants {
    leaders: Leaders,
    one_cluster: OneCluster,
    agreement: Agreement,
    import: ImportChecker,
    jobs: JobHistory,
    pub alerts: FiredAlerts,
    /// Only the scenario of releases has it.
    pub application: Option<application::ApplicationHistory>,
    /// A restore reverts jobs, which their invariants forbid.
    has_restores: bool,
    /// Takes the place of the invariants that need one log, if a disk is rolled back.
    histories: Option<Histories>,
    /// Entries that were checked.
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
        self.one_cluster.applied(server, state.cluster_id());
        if let Some(histories) = &mut self.histories {
            histories.applied(server, index, state);
            return;
        }
        if self.agreement.applied(server, index, state) {
            self.entries += 1;
            znodes::check(index, state);
            self.import.check(index, state);
            self.application.iter_mut().for_each(|history| history.applied(index, state));
        }
        if !self.has_restores {
            self.jobs.applied(index, state);
            self.alerts.applied(index, state);
        }
    }

    /// From now on, snapshots are restored.
    pub fn expect_restores(&mut self) {
        self.has_restores = true;
    }

    /// A majority will forget the entries after that time, and only `outvoted` will keep them.
    pub fn expect_rollback(&mut self, parted_at: Timestamp, outvoted: usize) {
        self.histories = Some(Histories::new(parted_at, outvoted));
    }

    /// A copy of that ensemble may be made.
    pub fn follows(&mut self, source: Ensemble) {
        self.import.follows(source);
    }

    /// Checks the tasks on the machines, each with its node and allocation. Returns the number of
    /// permitted overlaps.
    pub fn check_running(&self, running: &[(String, AllocId, SimTask)]) -> u64 {
        images::check(&self.jobs, running);
        duplicate_tasks::check(&self.jobs, running)
    }

    /// What is known of jobs.
    pub fn jobs(&self) -> &JobHistory {
        &self.jobs
    }

    /// Records that a server regards `leader` as the leader of a term.
    pub fn leads(&mut self, term: u64, leader: u64) {
        if self.histories.is_none() {
            self.leaders.leads(term, leader);
        }
    }

    /// Terms that had a leader.
    pub fn terms(&self) -> usize {
        self.leaders.terms()
    }

    /// A server has stopped by itself.
    pub fn stopped_itself(&mut self, server: usize, why: &str, had_bit_flip: bool) {
        let allowed = [
            "StorageFull",
            "no storage space",
            "was taken out",
            "was removed",
            "has a copy of its data directory",
            "has data from before the cluster was recovered",
            // It was no member yet when the others were upgraded: it is started as a newer one then.
            "runs release",
            // It was rotated while the server joined, which is then started with the new one.
            "the join token was ended",
        ];
        let is_damage = had_bit_flip && (why.contains("damaged") || why.contains("checksum"));
        let is_outvoted = self.histories.as_ref().is_some_and(|both| both.outvoted == server)
            && why.contains("the leader lacks acknowledged writes");
        // Its supervisor has started it again after such a stop.
        let stays_out = !self.stopped.is_empty() && why.contains("stays out until it is replaced");
        let expected =
            is_damage || is_outvoted || stays_out || allowed.iter().any(|word| why.contains(word));
        assert!(expected, "s{} stopped itself without a fault of its disk: {why}", server + 1);
        self.stopped.push(why.to_owned());
    }
}
