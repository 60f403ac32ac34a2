//! Who replaces servers: asks the cluster to take one out, and puts another with an empty disk in
//! its place under the same name. Also sets cluster time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::chance::{below, between};
use super::cluster::{API, Cluster, server_addr};
use super::http::{self, Client};
use super::kernel::HostId;

/// For one answer; longer than a change of members takes at most.
const LIMIT: Duration = Duration::from_secs(15);
/// Between two looks at a new server.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Does one thing after the other: two replacements at a time could be a majority.
pub struct Operator {
    host: HostId,
    busy: Option<Work>,
}

enum Work {
    /// A server whose disk may have rotted: it is seen when it starts.
    Watches(usize),
    /// A server is being taken out; then it is no member any more.
    TakesOut(usize, Arc<AtomicBool>),
    /// Another is being taken in, in its place; then it has a vote, and knows that it has joined. One
    /// that leads is called so before: until the change is complete, its vote is not enough.
    TakesIn(usize, Arc<AtomicBool>),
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
    pub fn is_free(&self) -> bool {
        self.busy.is_none()
    }

    /// Has an eye on a server whose disk was spoilt.
    pub fn watch(&mut self, number: usize) {
        self.busy = Some(Work::Watches(number));
    }

    /// Replaces a server.
    pub fn replace(&mut self, cluster: &Cluster, number: usize) {
        let gone = Arc::<AtomicBool>::default();
        let api = cluster.client(self.host);
        let task = take_out(api, cluster.servers.len(), number, gone.clone());
        cluster.kernel.run_on(self.host, task);
        self.busy = Some(Work::TakesOut(number, gone));
    }

    /// Has cluster time set to the clocks of the servers; that is refused if they disagree.
    pub fn set_time(&self, cluster: &Cluster) {
        let (api, servers) = (cluster.client(self.host), cluster.servers.len() as u64);
        cluster.kernel.run_on(self.host, async move {
            for _ in 0..3 {
                let addr = server_addr(below(servers) as usize, API);
                let _ = http::ask(&api, addr, ("POST", "/v1/time/set"), &[], LIMIT).await;
            }
        });
    }

    /// Goes on with what is to be done.
    pub fn act(&mut self, cluster: &mut Cluster) {
        let damaged = cluster.damaged.take();
        self.busy = match self.busy.take() {
            Some(Work::Watches(number)) if damaged == Some(number) => {
                cluster.trace.say(format_args!("s{}: its disk is replaced", number + 1));
                cluster.lose_disk(number);
                self.replace(cluster, number);
                return;
            }
            Some(Work::Watches(number)) if cluster.consensus(number).is_some() => None,
            Some(Work::TakesOut(number, gone)) if gone.load(Ordering::Relaxed) => {
                cluster.lose_disk(number);
                cluster.come_back(number);
                let votes = Arc::<AtomicBool>::default();
                let api = cluster.client(self.host);
                let id = cluster.servers[number].disk.server_id();
                cluster.kernel.run_on(self.host, look_in(api, number, id, votes.clone()));
                Some(Work::TakesIn(number, votes))
            }
            Some(Work::TakesIn(number, votes))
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

/// Asks a new server what it is, until it has been a voter for a while.
async fn look_in(api: Client, number: usize, id: u64, votes: Arc<AtomicBool>) {
    let (addr, id) = (server_addr(number, API), format!("{id:016x}"));
    let mut times = 0;
    while times < 3 {
        sleep(LOOK_AGAIN).await;
        let asked = http::ask(&api, addr, ("GET", "/v1/servers"), &[], LIMIT).await;
        let Ok(answer) = asked else { continue };
        let page: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let rows = page["items"].as_array().cloned().unwrap_or_default();
        let is_voter = |row: &Value| row["id"] == *id && row["role"] != "learner";
        times = if rows.iter().any(is_voter) { times + 1 } else { 0 };
    }
    votes.store(true, Ordering::Relaxed);
}

async fn take_out(api: Client, servers: usize, number: usize, gone: Arc<AtomicBool>) {
    let path = format!("/v1/servers/s{}", number + 1);
    loop {
        // Another one, whichever answers.
        let server = (number + 1 + below(servers as u64 - 1) as usize) % servers;
        let addr = server_addr(server, API);
        let asked = http::ask(&api, addr, ("DELETE", &path), &[], LIMIT).await;
        // Not found: an earlier request has done it, whose answer was lost.
        if asked.is_ok_and(|answer| matches!(answer.status, 204 | 404)) {
            break;
        }
        sleep(between(100, 500)).await;
    }
    gone.store(true, Ordering::Relaxed);
}
