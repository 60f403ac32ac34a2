//! Declared clusters: servers with the same settings start in any order and under faults, and must
//! become one cluster without an operator. At the end a majority loses its disks, and must wait.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use orch::auth::config::Config as Security;
use orch::auth::shared_secret::SecretFile;
use orch::auth::store;

use super::access::ClusterCredentials;
use super::administrator::first_tokens;
use super::cluster::{Cluster, Setup, server_ip};
use super::operator::wait_for_voters;
use super::random::FaultRandom;
use super::run::RECOVERY_TIMEOUT;
use super::trace::Trace;

pub const ADMIN_TOKEN: &str = "the-token-of-the-administrator";
/// Clusters that a seed only founds: that takes little time, and has many possible orders.
const EXTRA_FOUNDINGS: usize = 3;
/// The longest time with faults before all servers serve.
const STORM: Duration = Duration::from_secs(15);
/// How long the servers of a lost majority are observed in each situation.
const OBSERVATION: Duration = Duration::from_secs(4);

/// What must have happened at least once in any larger number of seeds.
pub const EXPECTED: [&str; 8] = [
    "clusters on new hosts",
    "declared clusters",
    "founding: crash",
    "founding: cut",
    "founding: disk lost",
    "founding: disk stalls",
    "founding: disk with a log lost",
    "founding: pause",
];

/// What happened, and how often.
type Counts = BTreeMap<&'static str, u64>;

/// Writes the secrets into a directory that outlives all disks; returns the servers' settings.
pub fn security(dir: &Path) -> Security {
    let file = |name: &str, secret: &str| {
        std::fs::write(dir.join(name), secret).unwrap();
        Some(SecretFile::new(dir.join(name)))
    };
    Security {
        bootstrap_secret: file("bootstrap", "the-secret-of-the-servers"),
        agent_secret: file("agent", "the-secret-of-the-agents"),
        admin_token: file("admin", ADMIN_TOKEN),
        ..Security::default()
    }
}

/// Founds several clusters in turn, and returns the last one.
pub fn found(servers: usize, trace: &Trace) -> (Cluster, Counts) {
    super::hosts::run(trace);
    let mut counts = Counts::from([("clusters on new hosts", 1)]);
    let mut random = FaultRandom::new("foundings");
    for _ in 0..EXTRA_FOUNDINGS {
        let count = if random.below(3) == 0 { 5 } else { 3 };
        let mut cluster = found_one(count, random.split(), trace, &mut counts);
        (0..cluster.servers.len()).for_each(|number| cluster.crash(number, false));
    }
    (found_one(servers, random, trace, &mut counts), counts)
}

fn found_one(
    servers: usize,
    mut random: FaultRandom,
    trace: &Trace,
    counts: &mut Counts,
) -> Cluster {
    trace.log(format_args!("-- a declared cluster of {servers}"));
    *counts.entry("declared clusters").or_default() += 1;
    let mut cluster = Cluster::new(servers, Setup::Declared, trace.clone());
    super::topics::begin();
    let starts = (0..servers).map(|number| (random.between(0, 1500), Recovery::Start(number)));
    FoundingStorm { recoveries: starts.collect(), wiped: BTreeSet::new(), counts }
        .run(&mut cluster, random);
    cluster.until("the servers to be one cluster", RECOVERY_TIMEOUT, |cluster| all_serve(cluster));
    let dir = cluster.data_dir(0);
    cluster.until("the declared token to be valid", RECOVERY_TIMEOUT, |cluster| {
        cluster.read(|state| {
            state.access().tokens().any(|token| token.name.as_str() == "admin-declared")
        }) && store::local(&dir).is_some()
    });
    let mut own = ClusterCredentials::on_server(&dir).with(ADMIN_TOKEN);
    own.agent_secret = cluster.declared.as_ref().and_then(|all| all.agent_secret.clone());
    let host = cluster.kernel.host("founder", [10, 0, 9, 1]);
    cluster.access = Some(first_tokens(&mut cluster, host, own));
    wait_for_voters(&mut cluster, host, RECOVERY_TIMEOUT);
    cluster
}

fn all_serve(cluster: &Cluster) -> bool {
    (0..cluster.servers.len()).all(|number| cluster.consensus(number).is_some())
}

/// An action that undoes a fault.
#[derive(Clone, Copy)]
enum Recovery {
    Start(usize),
    Resume(usize),
    Reconnect(IpAddr, IpAddr),
}

impl Recovery {
    fn apply(self, cluster: &mut Cluster) {
        match self {
            Self::Start(number) if !cluster.kernel.is_up(cluster.servers[number].host) => {
                cluster.rejoin(number);
            }
            Self::Resume(number) if cluster.kernel.is_paused(cluster.servers[number].host) => {
                cluster.kernel.pause(cluster.servers[number].host, false);
            }
            Self::Reconnect(from, to) => cluster.kernel.network.restore(from, to),
            Self::Start(_) | Self::Resume(_) => {}
        }
    }
}

/// The faults while a cluster is founded. The steps of that are milliseconds apart, so most faults
/// directly follow a write to a disk.
struct FoundingStorm<'a> {
    recoveries: Vec<(Duration, Recovery)>,
    /// The servers that have lost a disk: a minority, or the cluster might rightly wait for good.
    wiped: BTreeSet<usize>,
    counts: &'a mut Counts,
}

/// Changes with each durable step that a server takes towards its cluster.
fn progress(cluster: &Cluster, number: usize) -> (usize, u64) {
    let files = std::fs::read_dir(cluster.data_dir(number)).map_or(0, Iterator::count);
    (files, cluster.servers[number].disk.last_index().map_or(0, |index| index.min(4) + 1))
}

impl FoundingStorm<'_> {
    fn run(mut self, cluster: &mut Cluster, mut random: FaultRandom) {
        let count = cluster.servers.len();
        let mut seen = vec![(0, 0); count];
        let mut at_steps: Vec<FaultRandom> = (0..count).map(|_| random.split()).collect();
        let mut next = random.between(0, 3000);
        while cluster.kernel.now < STORM && !all_serve(cluster) {
            let now = cluster.kernel.now;
            for (_, recovery) in self.recoveries.extract_if(.., |(at, _)| *at <= now) {
                recovery.apply(cluster);
            }
            for (number, last) in seen.iter_mut().enumerate() {
                let current = progress(cluster, number);
                let random = &mut at_steps[number];
                if std::mem::replace(last, current) < current && random.below(3) == 0 {
                    let any = random.below(count as u64) as usize;
                    let victim = if random.below(2) == 0 { number } else { any };
                    self.inject_fault(cluster, victim, random.split());
                }
            }
            if now >= next {
                next = now + random.between(200, 3000);
                self.inject_fault(cluster, random.below(count as u64) as usize, random.split());
            }
            cluster.tick();
        }
        self.recoveries.into_iter().for_each(|(_, recovery)| recovery.apply(cluster));
    }

    fn inject_fault(&mut self, cluster: &mut Cluster, victim: usize, mut random: FaultRandom) {
        let count = cluster.servers.len();
        let host = cluster.servers[victim].host;
        if !cluster.kernel.is_up(host) || cluster.kernel.is_paused(host) {
            return;
        }
        let longest = [200, 4000][random.below(2) as usize];
        let until = cluster.kernel.now + random.between(0, longest);
        let what = match random.below(10) {
            0..3 if self.wiped.contains(&victim) || self.wiped.len() < count / 2 => {
                let has_log = cluster.servers[victim].disk.last_index().is_some();
                self.wiped.insert(victim);
                cluster.lose_disk(victim);
                self.recoveries.push((until, Recovery::Start(victim)));
                if has_log { "founding: disk with a log lost" } else { "founding: disk lost" }
            }
            0..6 => {
                cluster.crash(victim, random.below(2) == 0);
                self.recoveries.push((until, Recovery::Start(victim)));
                "founding: crash"
            }
            6 => {
                cluster.kernel.pause(host, true);
                self.recoveries.push((until, Recovery::Resume(victim)));
                "founding: pause"
            }
            7 => {
                cluster.servers[victim].disk.stall(random.between(50, 1000));
                "founding: disk stalls"
            }
            _ => {
                for other in (0..count).filter(|other| *other != victim) {
                    let [a, b] = [victim, other].map(|number| IpAddr::from(server_ip(number)));
                    for (from, to) in [(a, b), (b, a)].into_iter().filter(|_| random.below(3) > 0) {
                        cluster.kernel.network.cut(from, to);
                        self.recoveries.push((until, Recovery::Reconnect(from, to)));
                    }
                }
                "founding: cut"
            }
        };
        *self.counts.entry(what).or_default() += 1;
        cluster.trace.log(format_args!("-- {what}: s{}", victim + 1));
    }
}

/// Empties all servers but one. They must wait while that one runs, is down, and starts again.
pub fn lose_majority(cluster: &mut Cluster) {
    let count = cluster.servers.len();
    let mut random = FaultRandom::new("majority");
    let survivor = random.below(count as u64) as usize;
    cluster.trace.log(format_args!("-- all disks are lost but that of s{}", survivor + 1));
    let emptied: Vec<usize> = (0..count).filter(|number| *number != survivor).collect();
    emptied.iter().for_each(|number| cluster.lose_disk(*number));
    emptied.iter().for_each(|number| cluster.rejoin(*number));
    let observe = |cluster: &mut Cluster| {
        let end = cluster.kernel.now + OBSERVATION;
        while cluster.kernel.now < end {
            cluster.tick();
            for &number in &emptied {
                let is_empty = cluster.servers[number].disk.last_index().is_none();
                assert!(is_empty, "s{} has a log, though the majority is lost", number + 1);
            }
        }
    };
    observe(cluster);
    cluster.crash(survivor, random.below(2) == 0);
    observe(cluster);
    Recovery::Start(survivor).apply(cluster);
    observe(cluster);
}
