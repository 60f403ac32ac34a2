//! At the end of some seeds, snapshots are restored under ZooKeeper's clients, with faults. No lock may
//! have two holders, and no session may see a znode go back: `sessions` checks both.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::cluster::{API, Cluster, server_addr};
use super::http;
use super::nemesis::Nemesis;
use super::random::FaultRandom;
use super::run::{CLIENTS, RECOVERY_TIMEOUT, start_clients};
use super::sessions::{self, Ledger};

/// Duration of the phase with restores.
const STORM: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The newest state, as the file of a snapshot.
fn save(cluster: &Cluster) -> Option<Vec<u8>> {
    let state = cluster.consensus(cluster.leader()?)?.views().borrow().state.clone();
    let mut file = Vec::new();
    orch::backup::write(&state, &mut file).unwrap();
    Some(file)
}

/// Restores snapshots for a while; how many were acknowledged.
pub fn run(cluster: &mut Cluster, nemesis: &mut Nemesis) -> u64 {
    cluster.trace.log("-- restores");
    cluster.invariants().expect_restores();
    let ledger = Ledger::with_restores();
    let servers = cluster.servers.len();
    let clients = start_clients(cluster, "restored", 11, CLIENTS, |number, net| {
        sessions::client(number, servers, net, ledger.clone(), None)
    });
    let host = cluster.kernel.host("restorer", [10, 0, 12, 1]);
    cluster.kernel.start(host, async {});
    let is_busy = Arc::<AtomicBool>::default();
    let restored = Arc::<AtomicU64>::default();
    let mut next = cluster.kernel.now;
    let end = cluster.kernel.now + STORM;
    let mut saved = None;
    let mut random = FaultRandom::new("restores");
    while cluster.kernel.now < end {
        if cluster.kernel.now >= next && !is_busy.load(Ordering::Relaxed) {
            next = cluster.kernel.now + random.between(300, 2000);
            if let Some(file) = std::mem::replace(&mut saved, save(cluster)) {
                is_busy.store(true, Ordering::Relaxed);
                let api = cluster.client(host);
                let is_busy = is_busy.clone();
                let restored = restored.clone();
                let addr = server_addr(random.below(servers as u64) as usize, API);
                let path =
                    if random.below(4) == 0 { "/v1/snapshot?keep_zk=true" } else { "/v1/snapshot" };
                cluster.kernel.run_on(host, async move {
                    let kind = "content-type: application/octet-stream\r\n";
                    let answer = http::exchange(
                        None,
                        kind,
                        &api,
                        addr,
                        ("PUT", path),
                        &file,
                        REQUEST_TIMEOUT,
                    )
                    .await;
                    let is_done = answer.is_ok_and(|answer| answer.status == 200);
                    restored.fetch_add(is_done.into(), Ordering::Relaxed);
                    is_busy.store(false, Ordering::Relaxed);
                });
            }
        }
        nemesis.tick(cluster);
        cluster.tick();
    }
    nemesis.heal(cluster);
    let locks = ledger.counted("places in the lock's queue");
    cluster.until("ephemeral znodes to be created again", RECOVERY_TIMEOUT, |_| {
        ledger.counted("places in the lock's queue") > locks
    });
    clients.into_iter().chain([host]).for_each(|host| cluster.kernel.end(host, false));
    cluster.settle(RECOVERY_TIMEOUT);
    restored.load(Ordering::Relaxed)
}
