//! What befalls the servers of a simulation while the storm lasts.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use orch::limits::CLOCK_DIFFERENCE_MS;

use super::chance::{below, between};
use super::cluster::{Cluster, server_ip};
use super::ensemble;
use super::operator::Operator;
use super::run::CLIENTS;
use super::wires::Way;

/// Milliseconds by which a clock is wrong at most.
const CLOCK_WRONG: u64 = 3_600_000;

/// Until a server is replaced that was being replaced when the storm ended.
const REPLACED: Duration = Duration::from_secs(120);

/// What can be undone later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Later {
    Start(usize),
    Resume(usize),
    Join(IpAddr, IpAddr),
    Quicken(IpAddr, IpAddr),
    Calm,
    SetRight(usize),
    Clear(usize),
}

/// Who decides what happens next, and undoes it in time.
pub struct Nemesis {
    next: Duration,
    later: Vec<(Duration, Later)>,
    operator: Operator,
    /// What was done, and how often.
    pub done: BTreeMap<&'static str, u64>,
}

impl Nemesis {
    /// Nothing has happened yet.
    pub fn new(cluster: &mut Cluster) -> Self {
        let operator = Operator::new(cluster);
        Self { next: Duration::ZERO, later: Vec::new(), operator, done: BTreeMap::new() }
    }

    /// Does what is due.
    pub fn act(&mut self, cluster: &mut Cluster) {
        let now = cluster.kernel.now;
        let (due, later) = self.later.drain(..).partition(|(at, _)| *at <= now);
        self.later = later;
        let due: Vec<(Duration, Later)> = due;
        for (_, what) in due {
            undo(cluster, what);
        }
        self.operator.act(cluster);
        if now >= self.next {
            self.next = now + between(200, 2500);
            self.strike(cluster);
        }
    }

    /// Undoes everything: from here on the cluster is left in peace. A server that is just being
    /// replaced is in its place then.
    pub fn rest(&mut self, cluster: &mut Cluster) {
        self.later.clear();
        cluster.kernel.wires.mend();
        for number in 0..cluster.servers.len() {
            let host = cluster.servers[number].host;
            cluster.servers[number].disk.clear();
            cluster.kernel.drift(host, 0);
            cluster.kernel.set_wrong(host, 0);
            if cluster.kernel.is_paused(host) {
                cluster.kernel.pause(host, false);
            }
            if !cluster.kernel.is_up(host) {
                cluster.start(number);
            }
        }
        let deadline = cluster.kernel.now + REPLACED;
        while !self.operator.is_free() {
            assert!(cluster.kernel.now < deadline, "in vain waited {REPLACED:?} for a replacement");
            self.operator.act(cluster);
            cluster.tick();
        }
    }

    fn at(&mut self, cluster: &Cluster, after: Duration, what: Later) {
        self.later.push((cluster.kernel.now + after, what));
    }

    fn did(&mut self, cluster: &Cluster, what: &'static str, whom: impl std::fmt::Display) {
        *self.done.entry(what).or_default() += 1;
        cluster.trace.say(format_args!("-- {what}: {whom}"));
    }

    fn strike(&mut self, cluster: &mut Cluster) {
        let count = cluster.servers.len();
        let any = below(count as u64) as usize;
        // Leaders are hit more often: there is more to lose.
        let victim = cluster.leader().filter(|_| below(2) == 0).unwrap_or(any);
        let host = cluster.servers[victim].host;
        let name = format!("s{}", victim + 1);
        let is_up = cluster.kernel.is_up(host);
        match below(28) {
            0..4 if is_up => {
                self.did(cluster, "kill", &name);
                cluster.crash(victim, false);
                self.at(cluster, between(0, 3000), Later::Start(victim));
            }
            4..7 if is_up => {
                self.did(cluster, "power", &name);
                cluster.crash(victim, true);
                self.at(cluster, between(500, 6000), Later::Start(victim));
            }
            7 => {
                self.did(cluster, "power of all", "all");
                for number in 0..count {
                    if cluster.kernel.is_up(cluster.servers[number].host) {
                        cluster.crash(number, true);
                        self.at(cluster, between(500, 4000), Later::Start(number));
                    }
                }
            }
            8..10 if is_up && !cluster.kernel.is_paused(host) => {
                self.did(cluster, "pause", &name);
                cluster.kernel.pause(host, true);
                self.at(cluster, between(100, 5000), Later::Resume(victim));
            }
            10..13 => {
                let one_way = below(2) == 0;
                self.did(cluster, if one_way { "cut one way" } else { "cut" }, &name);
                for other in (0..count).filter(|other| *other != victim).map(server_ip) {
                    self.cut(cluster, server_ip(victim), other);
                    if !one_way {
                        self.cut(cluster, other, server_ip(victim));
                    }
                }
            }
            13 => {
                let other = (victim + 1) % count;
                self.did(cluster, "cut between two", format_args!("{name} and s{}", other + 1));
                self.cut(cluster, server_ip(victim), server_ip(other));
                self.cut(cluster, server_ip(other), server_ip(victim));
            }
            14 => {
                self.did(cluster, "slow network", "all");
                let (loss, latency) = (below(100), between(5, 150));
                cluster.kernel.wires.change_usual(|way| {
                    way.loss = loss;
                    way.latency.1 = latency;
                    way.bytes_per_milli = 2000;
                });
                self.at(cluster, between(1000, 6000), Later::Calm);
            }
            15 => {
                let other = (victim + 1) % count;
                self.did(cluster, "connections lost", format_args!("{name} and s{}", other + 1));
                let (a, b) = (cluster.kernel.ip(host), server_ip(other).into());
                cluster.kernel.wires.forget(a, b);
            }
            16 => {
                let length = between(100, 2500);
                self.did(cluster, "disk stalls", &name);
                cluster.servers[victim].disk.stall(length);
            }
            17 if is_up => {
                self.did(cluster, "disk full", &name);
                cluster.servers[victim].disk.fill();
                self.at(cluster, between(1000, 5000), Later::Clear(victim));
            }
            18 if self.operator.is_free() => {
                let is_dead = below(2) == 0;
                let what = if is_dead { "disk lost" } else { "server taken out" };
                self.did(cluster, what, &name);
                if is_dead {
                    cluster.lose_disk(victim);
                }
                self.operator.replace(cluster, victim);
            }
            19 if is_up && self.operator.is_free() && cluster.servers[victim].disk.rot() => {
                self.did(cluster, "disk rots", &name);
                cluster.crash(victim, false);
                self.operator.watch(victim);
                self.at(cluster, between(0, 3000), Later::Start(victim));
            }
            20 => {
                self.did(cluster, "clock", &name);
                cluster.kernel.drift(host, below(200_000) as i64 - 100_000);
                cluster.kernel.set_wrong(host, below(CLOCK_WRONG * 2) as i64 - CLOCK_WRONG as i64);
                self.at(cluster, between(2000, 10_000), Later::SetRight(victim));
            }
            27 => {
                self.did(cluster, "clocks of all", "all");
                // Enough to be corrected; more would only make up for more runs of a schedule.
                let wrong = (CLOCK_DIFFERENCE_MS * 3 / 2) as i64 * [-1, 1][below(2) as usize];
                let lasts = between(2000, 10_000);
                for number in 0..count {
                    cluster.kernel.set_wrong(cluster.servers[number].host, wrong);
                    self.at(cluster, lasts, Later::SetRight(number));
                }
                self.operator.set_time(cluster);
            }
            21 | 22 => {
                self.did(cluster, "cut off from the ensemble", &name);
                for source in (0..ensemble::SERVERS).map(ensemble::server_ip) {
                    self.cut(cluster, server_ip(victim), source);
                    self.cut(cluster, source, server_ip(victim));
                }
            }
            23 => {
                let other = (victim + 1) % count;
                self.did(cluster, "slow link", format_args!("{name} and s{}", other + 1));
                let (a, b) = (cluster.kernel.ip(host), server_ip(other).into());
                let latency = (between(0, 20), between(20, 400));
                let slow = Way { latency, loss: below(50), bytes_per_milli: 500 };
                cluster.kernel.wires.set_own(a, b, Some(slow));
                self.at(cluster, between(1000, 8000), Later::Quicken(a, b));
            }
            24 | 25 => {
                // One that writes variables, or a session.
                let client = [10, 0, 2 + below(2) as u8, 1 + below(CLIENTS) as u8];
                self.did(cluster, "client cut off", IpAddr::from(client));
                let from_all = below(2) == 0;
                for server in (0..count).filter(|server| from_all || *server == victim) {
                    self.cut(cluster, client, server_ip(server));
                    self.cut(cluster, server_ip(server), client);
                }
            }
            _ => {
                if let Some(consensus) = cluster.consensus(victim).cloned() {
                    self.did(cluster, "leadership handed over", &name);
                    cluster.kernel.run_on(host, async move {
                        let _ = consensus.transfer_leadership(None).await;
                    });
                }
            }
        }
    }

    fn cut(&mut self, cluster: &Cluster, from: [u8; 4], to: [u8; 4]) {
        let (from, to) = (from.into(), to.into());
        cluster.kernel.wires.cut(from, to);
        self.at(cluster, between(200, 5000), Later::Join(from, to));
    }
}

fn undo(cluster: &mut Cluster, what: Later) {
    match what {
        Later::Start(number) => {
            if !cluster.kernel.is_up(cluster.servers[number].host) {
                cluster.start(number);
            }
        }
        Later::Resume(number) => {
            let host = cluster.servers[number].host;
            if cluster.kernel.is_paused(host) {
                cluster.trace.say(format_args!("s{} goes on", number + 1));
                cluster.kernel.pause(host, false);
            }
        }
        Later::Join(from, to) => cluster.kernel.wires.join(from, to),
        Later::Quicken(a, b) => cluster.kernel.wires.set_own(a, b, None),
        Later::Clear(number) => cluster.servers[number].disk.clear(),
        Later::Calm => cluster.kernel.wires.change_usual(|way| *way = Default::default()),
        Later::SetRight(number) => {
            let host = cluster.servers[number].host;
            cluster.kernel.drift(host, 0);
            cluster.kernel.set_wrong(host, 0);
        }
    }
}
