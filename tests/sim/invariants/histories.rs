//! After a disk was rolled back, two histories may have different entries at one index, and different
//! leaders in one term. Still no server applies an entry of one on top of the other: its state would
//! be one that no log has. So an entry must give the same state wherever it is applied.

use std::collections::BTreeMap;

use orch::model::time::Timestamp;
use orch::state::State;

/// The states of both histories.
pub struct Histories {
    /// The histories are written one after the other, so the time of a later entry tells them apart.
    parted_at: Timestamp,
    /// The server that has the history that the majority forgets.
    pub outvoted: usize,
    /// The checksum after each entry, by its index and time.
    checksums: BTreeMap<(u64, Timestamp), u64>,
}

impl Histories {
    pub fn new(parted_at: Timestamp, outvoted: usize) -> Self {
        Self { parted_at, outvoted, checksums: BTreeMap::new() }
    }

    pub fn applied(&mut self, server: usize, index: u64, state: &State) {
        let at = state.stamp().at;
        if at <= self.parted_at {
            return;
        }
        let checksum = state.checksum();
        let known = *self.checksums.entry((index, at)).or_insert(checksum);
        assert!(
            known == checksum,
            "s{} applies entry {index} on top of another history",
            server + 1
        );
    }
}
