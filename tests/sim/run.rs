//! One seed from its beginning to its end.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use orch::clock;
use orch::net::SharedNet;
use orch::state::znodes::Tree;
use serde::{Deserialize, Serialize};

use super::administrator::Administrator;
use super::agents::Fleet;
use super::chance::below;
use super::cluster::Cluster;
use super::http::Client;
use super::kernel::{HostId, Scene, scene};
use super::listeners::{self, Heard};
use super::migration::Migration;
use super::nemesis::Nemesis;
use super::registers::{self, History};
use super::sessions::{self, Ledger};
use super::trace::Trace;
use super::upgrade::Upgrade;
use super::watch;

/// One of so many seeds has certificates and tokens, the first one too.
const SECURE_EVERY: u64 = 3;
/// Clients of each kind.
pub const CLIENTS: u64 = 4;
/// Clients that follow the events.
const LISTENERS: u64 = 2;
/// Of the storm's time: how long nodes are still struck when the servers are left in peace already.
const RESTLESS: f64 = 0.25;
/// Until sessions that have no client and nodes whose time is up must be gone.
const OVER: Duration = Duration::from_secs(120);
/// Until a migration has ended.
const MOVED: Duration = Duration::from_secs(120);
/// Until the cluster must serve again.
const CALM: Duration = Duration::from_secs(90);

/// What must have happened at least once in any larger number of seeds.
pub const EXPECTED: [&str; 33] = [
    "acknowledged writes",
    "client cut off",
    "clock",
    "clusters upgraded",
    "clusters whose time was set",
    "connections lost",
    "copies that became exact",
    "copies that clients went over to",
    "cut",
    "cut off from the ensemble",
    "cut one way",
    "disk full",
    "disk lost",
    "disk rots",
    "disk stalls",
    "kill",
    "leadership handed over",
    "locks held",
    "nodes with a time to live",
    "pause",
    "power",
    "server taken out",
    "sessions expired",
    "sessions moved",
    "sessions taken over",
    "slow link",
    "slow network",
    "stale reads",
    "streams resumed",
    "terms with a leader",
    "variables deleted",
    "watch events",
    "writes repeated",
];

/// What must have happened in hundreds of them.
pub const EXPECTED_RARELY: [&str; 4] = [
    "copies given up",
    "copies stopped by a loss at the source",
    "migrations finished",
    "migrations rolled back",
];

/// How a seed is to be run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Of virtual time.
    pub storm: Duration,
    /// The trace is printed as it comes.
    pub aloud: bool,
    /// The trace has all that Raft says.
    pub with_raft: bool,
}

/// What came of a seed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// What happened, and how often.
    pub counts: BTreeMap<String, u64>,
    /// Index and checksum of all servers' state at the end.
    pub state: (u64, u64),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "entry {}, checksum {:016x}", self.state.0, self.state.1)?;
        for (what, count) in &self.counts {
            writeln!(f, "{count:>12}  {what}")?;
        }
        Ok(())
    }
}

/// Why a seed failed.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    /// Which.
    pub seed: u64,
    /// The invariant's own words.
    pub why: String,
    /// What led there.
    pub trace: String,
}

/// Panics are told by whoever runs the seed, and those of the hosts' tasks are remembered.
pub fn catch_panics() {
    std::panic::set_hook(Box::new(|info| {
        let text = info.to_string();
        scene(|scene| {
            scene.panicked.get_or_insert(text);
        });
    }));
}

fn words(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked").to_owned()
}

/// Runs a seed on this thread.
pub fn seed(seed: u64, plan: &Plan) -> Result<Outcome, Failure> {
    clock::seed_thread(seed);
    scene(|scene| *scene = Scene::default());
    let trace = Trace::new(plan.aloud);
    let _watched = watch::begin(seed, trace.clone());
    let subscriber = trace.subscriber(plan.with_raft);
    let is_secure = seed % SECURE_EVERY == 1;
    let ran = catch_unwind(AssertUnwindSafe(|| {
        tracing::subscriber::with_default(subscriber, || storm_and_calm(is_secure, plan, &trace))
    }));
    ran.map_err(|panic| {
        let place = scene(|scene| scene.panicked.take()).unwrap_or_default();
        let why = words(&*panic);
        let why = if place.contains(&why) { place } else { format!("{why}\n{place}") };
        Failure { seed, why, trace: trace.text() }
    })
}

/// Clients of one kind, each on a host of its own.
fn begin<C: Future<Output = ()> + Send + 'static>(
    cluster: &mut Cluster,
    kind: &str,
    subnet: u8,
    count: u64,
    client: impl Fn(u64, SharedNet) -> C,
) -> Vec<HostId> {
    let hosts = (0..count).map(|number| {
        let ip = [10, 0, subnet, number as u8 + 1];
        let host = cluster.kernel.host(&format!("{kind}{number}"), ip);
        let net = cluster.kernel.ground(host).net;
        cluster.kernel.start(host, client(number, net));
        host
    });
    hosts.collect()
}

fn storm_and_calm(is_secure: bool, plan: &Plan, trace: &Trace) -> Outcome {
    let count = if below(4) == 0 { 5 } else { 3 };
    let mut cluster = Cluster::new(count, is_secure, trace.clone());
    cluster.found();
    let access = cluster.access.clone();
    let history = History::default();
    let (lives, seen) = (cluster.lives.clone(), history.clone());
    let writers = begin(&mut cluster, "rest", 2, CLIENTS, |number, net| {
        registers::client(number, lives.clone(), Client::new(net, access.clone()), seen.clone())
    });
    let migration = Migration::begin(&mut cluster);
    let (ledger, servers) = (Ledger::default(), cluster.servers.len());
    let clients = begin(&mut cluster, "zk", 3, CLIENTS, |number, net| {
        let (door, ledger) = (migration.door(), ledger.clone());
        async move {
            let past = door.opens(number).await;
            sessions::client(number, servers, net, ledger, past).await;
        }
    });
    let heard = Heard::default();
    let listeners = begin(&mut cluster, "ear", 6, LISTENERS, |number, net| {
        listeners::client(number, servers, Client::new(net, access.clone()), heard.clone())
    });
    let mut fleet = Fleet::start(&mut cluster);
    let administrator = Administrator::begin(&mut cluster);
    let mut nemesis = Nemesis::new(&mut cluster);
    let mut upgrade = Upgrade::new(&cluster, plan.storm);
    let end = cluster.kernel.now + plan.storm;
    while cluster.kernel.now < end {
        nemesis.act(&mut cluster);
        fleet.act(&mut cluster);
        upgrade.act(&mut cluster);
        cluster.tick();
    }
    trace.say("-- calm");
    nemesis.rest(&mut cluster);
    cluster.kernel.evenly();
    let upgraded = upgrade.end(&mut cluster);
    let before = history.acknowledged();
    cluster
        .until("writes to be acknowledged again", CALM, |_| history.acknowledged() > before + 20);
    writers.into_iter().for_each(|writer| cluster.kernel.end(writer, false));
    // Each new leader tells the agents everything anew: one that stays has to make good by itself
    // what an agent has missed.
    let end = cluster.kernel.now + plan.storm.mul_f64(RESTLESS);
    while cluster.kernel.now < end {
        fleet.act(&mut cluster);
        cluster.tick();
    }
    let administered = administrator.map(|one| one.end(&mut cluster)).unwrap_or_default();
    migration.end(&mut cluster, MOVED);
    let before = ledger.counted("znodes written");
    cluster.until("znodes to be written again", CALM, |_| {
        ledger.counted("znodes written") > before + 20
    });
    let moved = migration.close(&mut cluster, CALM);
    clients.into_iter().for_each(|client| cluster.kernel.end(client, false));
    fleet.rest(&mut cluster);
    let happened = fleet.end(&mut cluster);
    cluster.until("all that is over to go", OVER, |cluster| cluster.has_nothing_mortal());
    cluster.until("the listeners to hear all events", CALM, |cluster| {
        heard.by_all(LISTENERS) == cluster.last_event()
    });
    listeners.into_iter().for_each(|client| cluster.kernel.end(client, false));
    let state = cluster.settle(CALM);
    history.check(|path| cluster.variable(path));
    match cluster.gone_back() {
        Some((gone, left)) => {
            ledger.check(&gone);
            let empty = Tree::default().node_count();
            assert_eq!(left, empty, "clients made nodes here once they had gone");
        }
        None => cluster.read(|state| ledger.check(state.zk())),
    }
    let mut counts = nemesis.done.clone();
    counts.insert("clusters upgraded", upgraded.is_some().into());
    counts.insert("servers upgraded in the calm", upgraded.unwrap_or_default());
    let was_set = cluster.read(|state| state.time_set().index > 0);
    counts.insert("clusters whose time was set", was_set.into());
    counts.extend(ledger.counts());
    counts.extend(happened);
    counts.extend(moved);
    counts.extend(administered);
    counts.insert("streams resumed", heard.resumed());
    counts.extend(history.counts());
    counts.insert("acknowledged writes", history.acknowledged() as u64);
    counts.insert("terms with a leader", cluster.invariants().terms() as u64);
    counts.insert("entries", cluster.invariants().entries);
    counts.insert("servers that stopped themselves", cluster.invariants().stopped.len() as u64);
    let counts = counts.into_iter().map(|(what, count)| (what.to_owned(), count)).collect();
    Outcome { counts, state }
}
