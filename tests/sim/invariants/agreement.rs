//! Every server applies the same entry at an index, whatever the faults (Raft, section 5.4: state
//! machine safety); and the same entries make the same state, to the byte, or a change of leaders
//! would change what clients were answered.

use std::collections::BTreeMap;

use orch::state::State;

/// Entries between two comparisons of the whole state.
const CHECKSUM_INTERVAL: u64 = 256;

/// The state that each entry produced.
#[derive(Default)]
pub struct Agreement {
    /// A cheap fingerprint after each entry.
    fingerprints: BTreeMap<u64, StateFingerprint>,
    /// The checksum of everything, now and then.
    checksums: BTreeMap<u64, u64>,
    /// The applied index of each server since its last start.
    applied: BTreeMap<usize, u64>,
}

/// A summary of a state that needs no full scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StateFingerprint {
    at: u64,
    events: u64,
    digest: u64,
}

impl Agreement {
    pub fn starts(&mut self, server: usize) {
        self.applied.remove(&server);
    }

    /// Whether this server is the first at that entry.
    pub fn applied(&mut self, server: usize, index: u64, state: &State) -> bool {
        let last = self.applied.insert(server, index);
        assert!(
            last.is_none_or(|last| last < index),
            "s{} went back from {last:?} to {index}",
            server + 1
        );
        let mark = StateFingerprint {
            at: state.stamp().at.0,
            events: state.last_event(),
            digest: state.zk().digest(),
        };
        let is_first = !self.fingerprints.contains_key(&index);
        let known = *self.fingerprints.entry(index).or_insert(mark);
        assert_eq!(known, mark, "s{} differs after entry {index}", server + 1);
        if index.is_multiple_of(CHECKSUM_INTERVAL) {
            let checksum = state.checksum();
            let known = *self.checksums.entry(index).or_insert(checksum);
            assert_eq!(known, checksum, "the state of s{} differs after entry {index}", server + 1);
        }
        is_first
    }
}
