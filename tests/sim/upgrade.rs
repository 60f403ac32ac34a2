//! A rolling upgrade, in half of the seeds: from some point in the storm on, servers start with a
//! new release. Until the last one is upgraded, servers of both releases write one log and read one
//! another's snapshots; then the cluster writes the newer format. A server that finds data that it
//! can't read stops itself, which is no disk fault and so fails the seed.

use std::time::Duration;

use super::cluster::Cluster;
use super::random::{between, has_workload};

const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a cluster to write the format that all of its servers know.
const FORMAT_RAISE_TIMEOUT: Duration = Duration::from_secs(30);

/// See the module.
pub struct Upgrade {
    /// When the release comes out, unless it has.
    at: Option<Duration>,
}

impl Upgrade {
    /// One that is to begin within the storm, or never.
    pub fn new(cluster: &Cluster, storm: Duration) -> Self {
        let within = between(0, storm.as_millis() as u64);
        Self { at: has_workload("upgrade", 2).then(|| cluster.kernel.now + within) }
    }

    /// Begins the upgrade when it is due.
    pub fn tick(&mut self, cluster: &mut Cluster) {
        if self.at.take_if(|at| *at <= cluster.kernel.now).is_some() {
            cluster.trace.log("-- a new release");
            cluster.release();
        }
    }

    /// Restarts the servers of the old release, one after another. Returns how many there were, if
    /// there is a new release.
    pub fn end(self, cluster: &mut Cluster) -> Option<u64> {
        if !cluster.has_release() {
            return None;
        }
        let old: Vec<usize> =
            (0..cluster.servers.len()).filter(|number| cluster.is_old(*number)).collect();
        for number in &old {
            cluster.crash(*number, false);
            cluster.start(*number);
            cluster.until("an upgraded server to be back", RESTART_TIMEOUT, |cluster| {
                cluster.consensus(*number).is_some()
            });
        }
        cluster.until("the newer format", FORMAT_RAISE_TIMEOUT, |cluster| cluster.writes_newest());
        Some(old.len() as u64)
    }
}
