//! Injects faults into the servers during the storm.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use orch::limits::CLOCK_DIFFERENCE_MS;

use super::cluster::{Cluster, server_ip};
use super::ensemble;
use super::network::LinkProfile;
use super::operator::Operator;
use super::random::FaultRandom;
use super::run::CLIENTS;

/// The largest clock skew, in milliseconds.
const CLOCK_SKEW_MS: u64 = 3_600_000;

/// Timeout for a server replacement that is in progress when the storm ends.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);

/// An action that undoes a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recovery {
    Start(usize),
    Resume(usize),
    Reconnect(IpAddr, IpAddr),
    ResetLink(IpAddr, IpAddr),
    ResetDefaultLink,
    ResetClock(usize),
    FreeDisk(usize),
}

/// Chooses the next fault, and undoes it later.
pub struct Nemesis {
    random: FaultRandom,
    next: Duration,
    /// Faults that are due, and wait for a victim that runs, or for the end of a replacement.
    waiting: Vec<FaultRandom>,
    recoveries: Vec<(Duration, Recovery)>,
    operator: Operator,
    /// What was done, and how often.
    pub done: BTreeMap<&'static str, u64>,
}

impl Nemesis {
    pub fn new(cluster: &mut Cluster) -> Self {
        Self {
            random: FaultRandom::new("servers"),
            next: Duration::ZERO,
            waiting: Vec::new(),
            recoveries: Vec::new(),
            operator: Operator::new(cluster),
            done: BTreeMap::new(),
        }
    }

    /// Chooses the next fault when that is due, and [advances](Self::advance) all of them.
    pub fn tick(&mut self, cluster: &mut Cluster) {
        if cluster.kernel.now >= self.next {
            self.next = cluster.kernel.now + self.random.between(200, 2500);
            self.waiting.push(self.random.split());
        }
        self.advance(cluster);
    }

    /// Injects and undoes the faults that are due.
    pub fn advance(&mut self, cluster: &mut Cluster) {
        let now = cluster.kernel.now;
        let (due, later) = self.recoveries.drain(..).partition(|(at, _)| *at <= now);
        self.recoveries = later;
        let due: Vec<(Duration, Recovery)> = due;
        for (_, what) in due {
            undo(cluster, what);
        }
        self.operator.tick(cluster);
        for fault in std::mem::take(&mut self.waiting) {
            if !self.try_inject(cluster, fault.clone()) {
                self.waiting.push(fault);
            }
        }
    }

    pub fn has_waiting_faults(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Undoes all faults, and injects no more. A server replacement in progress is completed.
    pub fn heal(&mut self, cluster: &mut Cluster) {
        self.waiting.clear();
        self.recoveries.clear();
        cluster.kernel.network.restore_all();
        for number in 0..cluster.servers.len() {
            let host = cluster.servers[number].host;
            cluster.servers[number].disk.clear();
            cluster.kernel.drift(host, 0);
            cluster.kernel.set_skew(host, 0);
            if cluster.kernel.is_paused(host) {
                cluster.kernel.pause(host, false);
            }
            if !cluster.kernel.is_up(host) {
                cluster.start(number);
            }
        }
        let deadline = cluster.kernel.now + REPLACEMENT_TIMEOUT;
        while !self.operator.is_idle() {
            assert!(
                cluster.kernel.now < deadline,
                "in vain waited {REPLACEMENT_TIMEOUT:?} for a replacement"
            );
            self.operator.tick(cluster);
            cluster.tick();
        }
    }

    fn schedule(&mut self, cluster: &Cluster, after: Duration, what: Recovery) {
        self.recoveries.push((cluster.kernel.now + after, what));
    }

    fn record(&mut self, cluster: &Cluster, what: &'static str, whom: impl std::fmt::Display) {
        *self.done.entry(what).or_default() += 1;
        cluster.trace.log(format_args!("-- {what}: {whom}"));
    }

    /// Injects the fault that these numbers choose; false if that is not possible now.
    fn try_inject(&mut self, cluster: &mut Cluster, mut random: FaultRandom) -> bool {
        let count = cluster.servers.len();
        let any = random.below(count as u64) as usize;
        // Leaders are hit more often: there is more to lose.
        let victim = if random.below(2) == 0 { cluster.leader().unwrap_or(any) } else { any };
        let host = cluster.servers[victim].host;
        let name = format!("s{}", victim + 1);
        let is_up = cluster.kernel.is_up(host);
        match random.below(28) {
            0..4 if is_up => {
                self.record(cluster, "kill", &name);
                cluster.crash(victim, false);
                self.schedule(cluster, random.between(0, 3000), Recovery::Start(victim));
            }
            4..7 if is_up => {
                self.record(cluster, "power", &name);
                cluster.crash(victim, true);
                self.schedule(cluster, random.between(500, 6000), Recovery::Start(victim));
            }
            7 => {
                self.record(cluster, "power of all", "all");
                for number in 0..count {
                    if cluster.kernel.is_up(cluster.servers[number].host) {
                        cluster.crash(number, true);
                        self.schedule(cluster, random.between(500, 4000), Recovery::Start(number));
                    }
                }
            }
            8..10 if is_up && !cluster.kernel.is_paused(host) => {
                self.record(cluster, "pause", &name);
                cluster.kernel.pause(host, true);
                self.schedule(cluster, random.between(100, 5000), Recovery::Resume(victim));
            }
            10..13 => {
                let one_way = random.below(2) == 0;
                self.record(cluster, if one_way { "cut one way" } else { "cut" }, &name);
                for other in (0..count).filter(|other| *other != victim).map(server_ip) {
                    self.cut(cluster, &mut random, server_ip(victim), other);
                    if !one_way {
                        self.cut(cluster, &mut random, other, server_ip(victim));
                    }
                }
            }
            13 => {
                let other = (victim + 1) % count;
                self.record(cluster, "cut between two", format_args!("{name} and s{}", other + 1));
                self.cut(cluster, &mut random, server_ip(victim), server_ip(other));
                self.cut(cluster, &mut random, server_ip(other), server_ip(victim));
            }
            14 => {
                self.record(cluster, "slow network", "all");
                let loss = random.below(100);
                let latency = random.between(5, 150);
                cluster.kernel.network.change_default_link(|way| {
                    way.loss = loss;
                    way.latency.1 = latency;
                    way.bytes_per_milli = 2000;
                });
                self.schedule(cluster, random.between(1000, 6000), Recovery::ResetDefaultLink);
            }
            15 => {
                let other = (victim + 1) % count;
                self.record(cluster, "connections lost", format_args!("{name} and s{}", other + 1));
                let a = cluster.kernel.ip(host);
                let b = server_ip(other).into();
                cluster.kernel.network.reset_connections(a, b);
            }
            16 => {
                let length = random.between(100, 2500);
                self.record(cluster, "disk stalls", &name);
                cluster.servers[victim].disk.stall(length);
            }
            17 if is_up => {
                self.record(cluster, "disk full", &name);
                cluster.servers[victim].disk.fill();
                self.schedule(cluster, random.between(1000, 5000), Recovery::FreeDisk(victim));
            }
            18 if self.operator.is_idle() => {
                let is_dead = random.below(2) == 0;
                let what = if is_dead { "disk lost" } else { "server taken out" };
                self.record(cluster, what, &name);
                if is_dead {
                    cluster.lose_disk(victim);
                }
                self.operator.replace(cluster, victim);
            }
            19 if is_up
                && self.operator.is_idle()
                && cluster.servers[victim].disk.flip_bit(&mut random) =>
            {
                self.record(cluster, "disk rots", &name);
                cluster.crash(victim, false);
                self.operator.watch(victim);
                self.schedule(cluster, random.between(0, 3000), Recovery::Start(victim));
            }
            20 => {
                self.record(cluster, "clock", &name);
                cluster.kernel.drift(host, random.below(200_000) as i64 - 100_000);
                cluster
                    .kernel
                    .set_skew(host, random.below(CLOCK_SKEW_MS * 2) as i64 - CLOCK_SKEW_MS as i64);
                self.schedule(cluster, random.between(2000, 10_000), Recovery::ResetClock(victim));
            }
            27 => {
                self.record(cluster, "clocks of all", "all");
                // Enough to be corrected; more would only make up for more runs of a schedule.
                let wrong =
                    (CLOCK_DIFFERENCE_MS * 3 / 2) as i64 * [-1, 1][random.below(2) as usize];
                let lasts = random.between(2000, 10_000);
                for number in 0..count {
                    cluster.kernel.set_skew(cluster.servers[number].host, wrong);
                    self.schedule(cluster, lasts, Recovery::ResetClock(number));
                }
                self.operator.set_time(cluster);
            }
            21 | 22 => {
                self.record(cluster, "cut off from the ensemble", &name);
                for source in (0..ensemble::SERVERS).map(ensemble::server_ip) {
                    self.cut(cluster, &mut random, server_ip(victim), source);
                    self.cut(cluster, &mut random, source, server_ip(victim));
                }
            }
            23 => {
                let other = (victim + 1) % count;
                self.record(cluster, "slow link", format_args!("{name} and s{}", other + 1));
                let a = cluster.kernel.ip(host);
                let b = server_ip(other).into();
                let latency = (random.between(0, 20), random.between(20, 400));
                let slow = LinkProfile { latency, loss: random.below(50), bytes_per_milli: 500 };
                cluster.kernel.network.set_link(a, b, Some(slow));
                self.schedule(cluster, random.between(1000, 8000), Recovery::ResetLink(a, b));
            }
            24 | 25 => {
                // One that writes variables, or a session.
                let client = [10, 0, 2 + random.below(2) as u8, 1 + random.below(CLIENTS) as u8];
                self.record(cluster, "client cut off", IpAddr::from(client));
                let from_all = random.below(2) == 0;
                for server in (0..count).filter(|server| from_all || *server == victim) {
                    self.cut(cluster, &mut random, client, server_ip(server));
                    self.cut(cluster, &mut random, server_ip(server), client);
                }
            }
            26 => {
                let Some(consensus) = cluster.consensus(victim).cloned() else { return false };
                self.record(cluster, "leadership handed over", &name);
                cluster.kernel.run_on(host, async move {
                    let _ = consensus.transfer_leadership(None).await;
                });
            }
            _ => return false,
        }
        true
    }

    fn cut(&mut self, cluster: &Cluster, random: &mut FaultRandom, from: [u8; 4], to: [u8; 4]) {
        let from = from.into();
        let to = to.into();
        cluster.kernel.network.cut(from, to);
        self.schedule(cluster, random.between(200, 5000), Recovery::Reconnect(from, to));
    }
}

fn undo(cluster: &mut Cluster, what: Recovery) {
    match what {
        Recovery::Start(number) => {
            if !cluster.kernel.is_up(cluster.servers[number].host) {
                cluster.start(number);
            }
        }
        Recovery::Resume(number) => {
            let host = cluster.servers[number].host;
            if cluster.kernel.is_paused(host) {
                cluster.trace.log(format_args!("s{} goes on", number + 1));
                cluster.kernel.pause(host, false);
            }
        }
        Recovery::Reconnect(from, to) => cluster.kernel.network.restore(from, to),
        Recovery::ResetLink(a, b) => cluster.kernel.network.set_link(a, b, None),
        Recovery::FreeDisk(number) => cluster.servers[number].disk.clear(),
        Recovery::ResetDefaultLink => {
            cluster.kernel.network.change_default_link(|way| *way = Default::default())
        }
        Recovery::ResetClock(number) => {
            let host = cluster.servers[number].host;
            cluster.kernel.drift(host, 0);
            cluster.kernel.set_skew(host, 0);
        }
    }
}
