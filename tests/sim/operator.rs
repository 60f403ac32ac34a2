//! The operator that replaces servers: removes one from the cluster, and adds another with an empty
//! disk under the same name. Also sets cluster time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::cluster::{API, Cluster, server_addr};
use super::http::{self, Client};
use super::kernel::HostId;
use super::random::{below, between};

/// Longer than any membership change takes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval of checks of a new server.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Does one thing after the other: two replacements at a time could be a majority.
pub struct Operator {
    host: HostId,
    busy: Option<ReplacementPhase>,
}

enum ReplacementPhase {
    /// A server whose disk may be corrupt, which shows when it starts.
    Watching(usize),
    /// A server is being removed; the flag is set once it is no longer a member.
    Removing(usize, Arc<AtomicBool>),
    /// Its replacement is being added; the flag is set once that is a voter and knows that it has
    /// joined. A leader is reported as such earlier: until the change is complete, its vote is not
    /// enough.
    Adding(usize, Arc<AtomicBool>),
}

impl Operator {
    /// On a host of its own.
    pub fn new(cluster: &mut Cluster) -> Self {
        let host = cluster.kernel.host("operator", [10, 0, 5, 1]);
        // Its tasks come later.
        cluster.kernel.start(host, async {});
        Self { host, busy: None }
    }

    /// Whether nothing is being done.
    pub fn is_idle(&self) -> bool {
        self.busy.is_none()
    }

    /// Watches a server whose disk was corrupted.
    pub fn watch(&mut self, number: usize) {
        self.busy = Some(ReplacementPhase::Watching(number));
    }

    /// Replaces a server. In a declared cluster, one without its disk removes its old self.
    pub fn replace(&mut self, cluster: &Cluster, number: usize) {
        let gone = Arc::<AtomicBool>::default();
        if cluster.declared.is_some() && cluster.servers[number].absent {
            gone.store(true, Ordering::Relaxed);
        } else {
            let api = cluster.client(self.host);
            let task = remove_server(api, cluster.servers.len(), number, gone.clone());
            cluster.kernel.run_on(self.host, task);
        }
        self.busy = Some(ReplacementPhase::Removing(number, gone));
    }

    /// Requests that cluster time be set to the clocks of the servers; that is refused if they
    /// disagree.
    pub fn set_time(&self, cluster: &Cluster) {
        let api = cluster.client(self.host);
        let servers = cluster.servers.len() as u64;
        cluster.kernel.run_on(self.host, async move {
            for _ in 0..3 {
                let addr = server_addr(below(servers) as usize, API);
                let _ =
                    http::send(&api, addr, ("POST", "/v1/time/set"), &[], REQUEST_TIMEOUT).await;
            }
        });
    }

    /// Advances the current replacement.
    pub fn tick(&mut self, cluster: &mut Cluster) {
        let damaged = cluster.damaged.take();
        self.busy = match self.busy.take() {
            Some(ReplacementPhase::Watching(number)) if damaged == Some(number) => {
                cluster.trace.log(format_args!("s{}: its disk is replaced", number + 1));
                cluster.lose_disk(number);
                self.replace(cluster, number);
                return;
            }
            Some(ReplacementPhase::Watching(number)) if cluster.consensus(number).is_some() => None,
            Some(ReplacementPhase::Removing(number, gone)) if gone.load(Ordering::Relaxed) => {
                cluster.lose_disk(number);
                cluster.rejoin(number);
                let votes = Arc::<AtomicBool>::default();
                let api = cluster.client(self.host);
                let id = cluster.servers[number].disk.server_id();
                cluster.kernel.run_on(self.host, wait_until_voter(api, number, id, votes.clone()));
                Some(ReplacementPhase::Adding(number, votes))
            }
            Some(ReplacementPhase::Adding(number, votes))
                if votes.load(Ordering::Relaxed) && cluster.consensus(number).is_some() =>
            {
                None
            }
            busy => {
                assert_eq!(damaged, None, "a disk is damaged that nobody spoilt");
                busy
            }
        };
    }
}

/// Runs until every server is a voter, as seen from a host that is down so far.
pub fn wait_for_voters(cluster: &mut Cluster, host: HostId, limit: Duration) {
    cluster.kernel.start(host, async {});
    let mut flags = Vec::new();
    for (number, server) in cluster.servers.iter().enumerate() {
        let api = cluster.client(host);
        let votes = Arc::<AtomicBool>::default();
        flags.push(votes.clone());
        cluster.kernel.run_on(host, wait_until_voter(api, number, server.disk.server_id(), votes));
    }
    cluster.until("all servers to be voters", limit, |_| {
        flags.iter().all(|votes| votes.load(Ordering::Relaxed))
    });
    cluster.kernel.end(host, false);
}

/// Polls a new server until it has been a voter for a while.
async fn wait_until_voter(api: Client, number: usize, id: u64, votes: Arc<AtomicBool>) {
    let addr = server_addr(number, API);
    let id = format!("{id:016x}");
    let mut times = 0;
    while times < 3 {
        sleep(POLL_INTERVAL).await;
        let asked = http::send(&api, addr, ("GET", "/v1/servers"), &[], REQUEST_TIMEOUT).await;
        let Ok(answer) = asked else { continue };
        let page: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let rows = page["items"].as_array().cloned().unwrap_or_default();
        let is_voter = |row: &Value| row["id"] == *id && row["role"] != "learner";
        times = if rows.iter().any(is_voter) { times + 1 } else { 0 };
    }
    votes.store(true, Ordering::Relaxed);
}

async fn remove_server(api: Client, servers: usize, number: usize, gone: Arc<AtomicBool>) {
    let path = format!("/v1/servers/s{}?force=true", number + 1);
    loop {
        // Another one, whichever answers.
        let server = (number + 1 + below(servers as u64 - 1) as usize) % servers;
        let addr = server_addr(server, API);
        let asked = http::send(&api, addr, ("DELETE", &path), &[], REQUEST_TIMEOUT).await;
        // Not found: an earlier request has done it, whose answer was lost.
        if asked.is_ok_and(|answer| matches!(answer.status, 204 | 404)) {
            break;
        }
        sleep(between(100, 500)).await;
    }
    gone.store(true, Ordering::Relaxed);
}
