//! A running hash of all that the network delivers: time, sender, receiver and bytes. It is noted
//! for each simulated second, so that two runs of a seed show where they begin to differ.

use std::cell::RefCell;
use std::fmt;
use std::hash::Hash;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// A simulated second, as the trace counts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SimSecond {
    /// Some seeds found several clusters in turn, and time begins again for each.
    pub cluster: u32,
    pub second: u64,
}

impl fmt::Display for SimSecond {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "simulated second {} of cluster {}", self.second, self.cluster)
    }
}

/// The hash at the end of each second in which something was delivered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryHashes(Vec<(SimSecond, u64)>);

impl DeliveryHashes {
    /// The first second in which two runs differ.
    pub fn first_difference(&self, other: &Self) -> Option<SimSecond> {
        let equal = self.0.iter().zip(&other.0).take_while(|(own, other)| own == other).count();
        [self, other].iter().filter_map(|run| run.0.get(equal)).map(|(second, _)| *second).min()
    }

    /// The hash of all deliveries.
    pub fn last(&self) -> u64 {
        self.0.last().map_or(0, |(_, hash)| *hash)
    }
}

#[derive(Default)]
struct Recorder {
    cluster: u32,
    hasher: Xxh3,
    hashes: DeliveryHashes,
}

thread_local! {
    static RECORDER: RefCell<Recorder> = RefCell::default();
}

/// Begins the time of the next cluster.
pub fn begin_cluster() {
    RECORDER.with_borrow_mut(|recorder| recorder.cluster += 1);
}

/// Records a delivery; no bytes: the end of a stream.
pub fn record(now: Duration, from: IpAddr, to: IpAddr, bytes: Option<&[u8]>) {
    RECORDER.with_borrow_mut(|recorder| {
        (now, from, to, bytes).hash(&mut recorder.hasher);
        let second = SimSecond { cluster: recorder.cluster, second: now.as_secs() };
        recorder.hashes.0.pop_if(|(last, _)| *last == second);
        recorder.hashes.0.push((second, recorder.hasher.digest()));
    });
}

/// All that was recorded on this thread.
pub fn take() -> DeliveryHashes {
    RECORDER.take().hashes
}
