//! Two of three servers acknowledge writes. Then one of them is away, and the other's disk is put
//! back to an older copy. With the third server it begins a second history, in a lower, equal or
//! higher term, and with a shorter or longer log. Then the first returns.
//!
//! Two servers never serve different states: once the second history has an acknowledged write, a
//! server that is ready, or answers a linearizable read, must have that history. So the server that
//! returns has to take it over or to stop, and is then replaced. `invariants::histories` checks that
//! no server mixes the two.

use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use orch::state::format::FORMAT;
use tokio::time::sleep;

use super::{found, get, put};
use crate::cluster::{Cluster, Setup, server_ip};
use crate::http::{Client, HttpResponse};
use crate::kernel::HostId;
use crate::operator::Operator;
use crate::random::{FaultRandom, below, between};
use crate::run::RECOVERY_TIMEOUT;
use crate::trace::Trace;

const SERVERS: usize = 3;
/// The variable that each history writes once, with its name.
const HISTORY: &str = "history";
const FIRST: &str = "first";
const SECOND: &str = "second";
/// The variable whose writes make a log longer.
const FILLER: &str = "filler";
const RETRY_DELAY: Duration = Duration::from_millis(50);

const LOWER: &str = "rollback: lower term";
const EQUAL: &str = "rollback: equal term";
const HIGHER: &str = "rollback: higher term";
const SHORTER: &str = "rollback: shorter log";
const LONGER: &str = "rollback: longer log";
const DOWN: &str = "rollback: server down";
const CUT_OFF: &str = "rollback: server cut off";
const REPLACED: &str = "rollback: server replaced";
pub const EXPECTED: [&str; 8] = [LOWER, EQUAL, HIGHER, SHORTER, LONGER, DOWN, CUT_OFF, REPLACED];

/// The two servers that write a history.
type Majority = [usize; 2];

/// The cluster, and the host of its clients.
struct RollbackScenario {
    cluster: Cluster,
    client: HostId,
}

/// The end of a history.
#[derive(Debug)]
struct HistoryEnd {
    term: u64,
    index: u64,
    leader: usize,
}

impl HistoryEnd {
    /// That of the newest leader among these servers, once it has applied all earlier terms.
    fn find(cluster: &Cluster, servers: &[usize]) -> Option<Self> {
        let ends = servers.iter().filter_map(|&leader| {
            let consensus = cluster.consensus(leader)?;
            let leadership = consensus.leadership().borrow().clone();
            let index = consensus.views().borrow().applied_index;
            leadership.ready.then_some(Self { term: leadership.term, index, leader })
        });
        ends.max_by_key(|end| end.term)
    }
}

pub fn run(seed: u64, trace: &Trace) -> Vec<&'static str> {
    trace.log("-- a cluster for a rollback");
    let mut random = FaultRandom::new("rollback");
    let is_cut_off = random.below(2) == 0;
    let is_shorter = seed.is_multiple_of(2);
    let mut cluster = Cluster::new(SERVERS, Setup::Insecure, trace.clone());
    // In earlier formats, nothing shows that two entries of one term differ.
    cluster.release(FORMAT);
    if random.below(3) == 0 {
        // The entry at which the histories part may then be purged.
        cluster.snapshot_entries = 8;
    }
    found(&mut cluster);
    let client = cluster.kernel.host("rest", [10, 0, 2, 1]);
    cluster.kernel.start(client, async {});
    let mut this = RollbackScenario { cluster, client };
    let mut servers = Vec::from_iter(0..SERVERS);
    let away = servers.swap_remove(random.below(3) as usize);
    let rolled_back = servers.swap_remove(random.below(2) as usize);
    let unaware = servers[0];

    this.write(away, FILLER, "common");
    this.cluster.settle(RECOVERY_TIMEOUT);
    let common = this.history_end(&[away, rolled_back, unaware]);
    let parted_at = this.cluster.consensus(common.leader).unwrap().log_time();
    this.cluster.invariants().expect_rollback(parted_at, away);
    let copy = this.cluster.servers[rolled_back].disk.copy();
    this.cluster.crash(unaware, false);
    let majority = [away, rolled_back];
    this.raise_term(majority, common.term + 4 + random.below(3));
    this.write(away, HISTORY, FIRST);
    this.fill(away, random.below(8) + if is_shorter { 16 } else { 0 });
    let first = this.history_end(&majority);
    this.cluster.pass(random.between(0, 400));

    trace.log(format_args!("-- s{} is away, and s{} is rolled back", away + 1, rolled_back + 1));
    if is_cut_off {
        for other in [rolled_back, unaware].map(server_ip) {
            this.cluster.kernel.network.cut(server_ip(away).into(), other.into());
            this.cluster.kernel.network.cut(other.into(), server_ip(away).into());
        }
    } else {
        this.cluster.crash(away, random.below(2) == 0);
    }
    this.cluster.crash(rolled_back, false);
    this.cluster.servers[rolled_back].disk = copy;
    let majority = [rolled_back, unaware];
    majority.into_iter().for_each(|server| this.cluster.start(server));
    let terms = [common.term + 1 + random.below(3), first.term, first.term + 1 + random.below(2)];
    this.raise_term(majority, terms[(seed % 3) as usize]);
    this.write(unaware, HISTORY, SECOND);
    let missing = first.index.saturating_sub(this.history_end(&majority).index);
    this.fill(unaware, random.below(8) + if is_shorter { 0 } else { missing + 1 });
    let second = this.history_end(&majority);

    trace.log(format_args!("-- s{} returns with {first:?} to {second:?}", away + 1));
    this.start_clients();
    if is_cut_off {
        this.cluster.kernel.network.restore_all();
    } else {
        this.cluster.start(away);
    }
    let mut happened = vec![
        match second.term.cmp(&first.term) {
            Ordering::Less => LOWER,
            Ordering::Equal => EQUAL,
            Ordering::Greater => HIGHER,
        },
        if second.index < first.index { SHORTER } else { LONGER },
        if is_cut_off { CUT_OFF } else { DOWN },
    ];
    if this.wait_for_stop(away) {
        // Its supervisor restarts it meanwhile.
        this.cluster.pass(random.between(0, 3000));
        this.replace(away);
        happened.push(REPLACED);
    }
    (0..SERVERS).for_each(|server| this.write(server, FILLER, "last"));
    this.cluster.settle(RECOVERY_TIMEOUT);
    this.cluster.kernel.end_all();
    happened
}

impl RollbackScenario {
    /// Writes a variable through a server, until that is acknowledged.
    fn write(&mut self, server: usize, name: &'static str, value: &'static str) {
        let api = self.cluster.client(self.client);
        let written = Arc::<OnceLock<()>>::default();
        let result = written.clone();
        self.cluster.kernel.run_on(self.client, async move {
            while !put(&api, server, name, value).await {
                sleep(RETRY_DELAY).await;
            }
            let _ = result.set(());
        });
        let what = format!("a write through s{}", server + 1);
        self.cluster.until(&what, RECOVERY_TIMEOUT, |_| written.get().is_some());
    }

    /// Adds so many entries to the log.
    fn fill(&mut self, server: usize, entries: u64) {
        (0..entries).for_each(|_| self.write(server, FILLER, "more"));
    }

    /// Waits until one of these servers leads, and returns what it has applied.
    fn history_end(&mut self, servers: &[usize]) -> HistoryEnd {
        self.cluster.until("a leader", RECOVERY_TIMEOUT, |cluster| {
            HistoryEnd::find(cluster, servers).is_some()
        });
        HistoryEnd::find(&self.cluster, servers).unwrap()
    }

    /// Hands the leadership back and forth until it has at least this term.
    fn raise_term(&mut self, majority: Majority, term: u64) {
        loop {
            let end = self.history_end(&majority);
            if end.term >= term {
                return;
            }
            let other = majority[usize::from(majority[0] == end.leader)];
            let name = self.cluster.servers[other].name.clone();
            let consensus = self.cluster.consensus(end.leader).unwrap().clone();
            self.cluster.kernel.run_on(self.cluster.servers[end.leader].host, async move {
                while consensus.transfer_leadership(Some(&name)).await.is_err() {
                    sleep(RETRY_DELAY).await;
                }
            });
            self.cluster.until("a handover", RECOVERY_TIMEOUT, |cluster| {
                HistoryEnd::find(cluster, &majority).is_some_and(|now| now.term > end.term)
            });
        }
    }

    /// Starts the clients that check what each server serves, and one that keeps writing.
    fn start_clients(&self) {
        let api = self.cluster.client(self.client);
        for server in 0..SERVERS {
            self.cluster.kernel.run_on(self.client, check_reads(api.clone(), server));
            self.cluster.kernel.run_on(self.client, check_readiness(api.clone(), server));
        }
        self.cluster.kernel.run_on(self.client, async move {
            loop {
                sleep(between(100, 400)).await;
                put(&api, below(SERVERS as u64) as usize, FILLER, "later").await;
            }
        });
    }

    /// Waits until a server has stopped itself, or has the second history; true if it has stopped.
    fn wait_for_stop(&mut self, server: usize) -> bool {
        let has_stopped = |cluster: &Cluster| !cluster.invariants().stopped.is_empty();
        let what = format!("s{} to stop, or to have the second history", server + 1);
        self.cluster.until(&what, RECOVERY_TIMEOUT, |cluster| {
            let history = cluster.variable_on(server, HISTORY);
            has_stopped(cluster) || history.is_some_and(|(_, value)| value == SECOND.as_bytes())
        });
        has_stopped(&self.cluster)
    }

    fn replace(&mut self, server: usize) {
        let cluster = &mut self.cluster;
        cluster.trace.log(format_args!("-- s{} is replaced", server + 1));
        cluster.lose_disk(server);
        cluster.damaged = None;
        let mut operator = Operator::new(cluster);
        operator.replace(cluster, server);
        cluster.until("the replacement", RECOVERY_TIMEOUT, |cluster| {
            operator.tick(cluster);
            operator.is_idle()
        });
    }
}

/// Requires that an answer that was read from the state is one of the second history.
fn check_history(answer: Option<HttpResponse>, server: usize, how: &str) {
    let Some(answer) = answer.filter(|answer| matches!(answer.status, 200 | 404)) else { return };
    assert!(
        answer.body == SECOND.as_bytes(),
        "servers serve different states: s{} {how} with {:?} at entry {:?}, after the others have \
         acknowledged {SECOND:?}",
        server + 1,
        String::from_utf8_lossy(&answer.body),
        answer.index
    );
}

async fn check_reads(api: Client, server: usize) {
    let path = format!("/v1/variables/{HISTORY}");
    loop {
        check_history(get(&api, server, &path).await, server, "answers a linearizable read");
        sleep(between(100, 500)).await;
    }
}

async fn check_readiness(api: Client, server: usize) {
    let path = format!("/v1/variables/{HISTORY}?consistency=stale");
    loop {
        if get(&api, server, "/readyz").await.is_some_and(|answer| answer.status == 200) {
            check_history(get(&api, server, &path).await, server, "is ready");
        }
        sleep(between(100, 500)).await;
    }
}
