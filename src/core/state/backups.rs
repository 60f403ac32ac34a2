//! When a snapshot of the whole cluster was last saved; `plans` has the scheduled backups.
//!
//! May use `volumes`.

mod expiry;
mod mounts;
mod plans;
mod selection;

pub use self::plans::{BackupAction, BackupChange, BackupPlanTable};
pub use self::selection::{BackupSource, consistency_groups};
use super::machine::table::Table;
use super::{ApplyContext, Reply, State};
use crate::model::time::{TimeShift, Timestamp};

#[derive(Debug, Clone, Default)]
pub(crate) struct BackupTable {
    saved_at: Option<Timestamp>,
}

impl Table for BackupTable {
    type Row = Timestamp;

    fn rows(&self) -> impl Iterator<Item = Timestamp> {
        self.saved_at.into_iter()
    }

    fn put_row(&mut self, row: Timestamp) {
        self.saved_at = Some(row);
    }

    fn shift_times(&mut self, by: &TimeShift) {
        self.saved_at = self.saved_at.map(|at| by.apply(at));
    }

    fn merge_current(&mut self, now: &State, _from_other_cluster: bool) {
        self.saved_at = self.saved_at.max(now.backups.saved_at);
    }
}

impl State {
    /// When a server last sent a complete snapshot of the cluster; none below format 3.
    pub fn last_backup(&self) -> Option<Timestamp> {
        self.backups.saved_at
    }
}

impl ApplyContext<'_> {
    pub(super) fn record_backup(&mut self) -> Reply {
        self.state.backups.saved_at = Some(self.stamp.at);
        Reply::Done
    }
}
