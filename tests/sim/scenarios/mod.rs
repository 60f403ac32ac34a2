//! Short scenarios that follow the storm of a seed. Each has a cluster of its own, since it needs
//! one fault without any other, or breaks invariants that the storm must keep.

mod images;
mod lasting_fault;
mod recovery;
mod releases;
mod rollback;
mod volumes;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::{API, Cluster, server_addr};
use super::http::{self, Client, HttpResponse};
use super::run::RECOVERY_TIMEOUT;
use super::trace::Trace;

/// Longer than a server takes to say that it is not ready.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2200);

/// See the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum ShortScenario {
    LastingFault,
    Rollback,
    Recovery,
    Volumes,
    Backups,
    Releases,
    Images,
}

impl ShortScenario {
    /// Those that follow the storm of a seed. Those of volumes and backups are the longest, and so
    /// follow only one seed in eight and in sixteen.
    pub fn after_storm(seed: u64) -> impl Iterator<Item = Self> {
        let volumes = (seed % 8 == 4).then_some(Self::Volumes);
        let backups = (seed % 16 == 2).then_some(Self::Backups);
        [Self::LastingFault, Self::Rollback, Self::Recovery]
            .into_iter()
            .chain(volumes)
            .chain(backups)
    }

    /// The one that a seed runs alone, so that CI has it without the time of another storm.
    pub fn instead_of_storm(seed: u64) -> Option<Self> {
        match seed % 16 {
            8 => Some(Self::Images),
            9 => Some(Self::Releases),
            _ => None,
        }
    }

    /// Runs it; returns the kinds of events that have happened. The seed's remainder chooses the
    /// main kind, so that a few seeds have them all.
    pub fn run(self, seed: u64, trace: &Trace) -> impl Iterator<Item = (String, u64)> + use<> {
        let happened = match self {
            Self::LastingFault => lasting_fault::run(seed, trace),
            Self::Rollback => rollback::run(seed, trace),
            Self::Recovery => recovery::run(seed, trace),
            Self::Volumes => volumes::run(seed, trace),
            Self::Backups => volumes::backups::run(trace),
            Self::Releases => releases::run(trace),
            Self::Images => images::run(trace),
        };
        happened.into_iter().map(|what| (what.to_owned(), 1))
    }
}

/// What must have happened at least once in the fixed seeds, and in any larger number of others.
pub fn expected() -> impl Iterator<Item = &'static str> {
    lasting_fault::EXPECTED
        .into_iter()
        .chain(rollback::EXPECTED)
        .chain(recovery::EXPECTED)
        .chain(volumes::EXPECTED)
        .chain(volumes::backups::EXPECTED)
        .chain(releases::EXPECTED)
        .chain(images::EXPECTED)
}

/// Starts the servers, and waits until all of them vote.
fn found(cluster: &mut Cluster) {
    cluster.kernel.use_calm_slices();
    cluster.bootstrap();
    let count = cluster.servers.len();
    cluster.until("all servers to be full members", RECOVERY_TIMEOUT, |cluster| {
        let mut servers = (0..count).map(|number| cluster.consensus(number));
        servers
            .all(|own| own.is_some_and(|own| own.is_full_member() && own.voters().len() == count))
            && cluster.writes_newest()
    });
}

/// Writes a variable through a server; returns whether that was acknowledged.
async fn put(api: &Client, server: usize, name: &str, value: &str) -> bool {
    let path = format!("/v1/variables/{name}");
    let addr = server_addr(server, API);
    let answer = http::send(api, addr, ("PUT", &path), value.as_bytes(), REQUEST_TIMEOUT).await;
    answer.is_ok_and(|answer| answer.status == 200)
}

/// A server's answer, if it gives one in time.
async fn get(api: &Client, server: usize, path: &str) -> Option<HttpResponse> {
    http::send(api, server_addr(server, API), ("GET", path), &[], REQUEST_TIMEOUT).await.ok()
}
