//! A declared cluster behind one name, on more hosts than `--expect`: its servers are replaced under
//! new names, get new addresses, and are copied. It stays one cluster, and loses no acknowledged write.

use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use super::access::ClusterCredentials;
use super::cluster::{API, Cluster, RPC, Setup, server_addr};
use super::declared::ADMIN_TOKEN;
use super::http::{self, Client};
use super::random::{FaultRandom, below, between};
use super::run::RECOVERY_TIMEOUT;
use super::trace::Trace;

const HOSTS: usize = 7;
const VOTERS: usize = 3;

struct Scenario {
    cluster: Cluster,
    random: FaultRandom,
    /// The hosts of the voters.
    voters: Vec<usize>,
    names: usize,
    /// The paths of the variables whose writes were acknowledged.
    written: Arc<Mutex<Vec<String>>>,
}

async fn write(api: Client, written: Arc<Mutex<Vec<String>>>) {
    for number in 0..u64::MAX {
        let addr = server_addr(below(HOSTS as u64) as usize, API);
        let name = format!("v{number}");
        let path = format!("/v1/variables/{name}");
        let answer = http::send(&api, addr, ("PUT", &path), b"x", Duration::from_millis(500)).await;
        if answer.is_ok_and(|answer| answer.status == 200) {
            written.lock().unwrap().push(name);
        }
        sleep(between(50, 200)).await;
    }
}

pub fn run(trace: &Trace) {
    trace.log("-- a declared cluster on changing hosts");
    let mut cluster = Cluster::new(HOSTS, Setup::Declared, trace.clone());
    cluster.expect = Some(VOTERS);
    super::topics::begin();
    let voters = Vec::from_iter(0..VOTERS);
    let random = FaultRandom::new("hosts");
    let mut this = Scenario { cluster, random, voters, names: HOSTS, written: Arc::default() };
    this.start_voters();
    let dir = this.cluster.data_dir(0);
    this.cluster
        .until("the first token", RECOVERY_TIMEOUT, |_| orch::auth::store::local(&dir).is_some());
    this.cluster.access = Some(ClusterCredentials::on_server(&dir).with(ADMIN_TOKEN));
    let writer = this.cluster.kernel.host("writer", [10, 0, 2, 1]);
    this.cluster.kernel.start(writer, write(this.cluster.client(writer), this.written.clone()));
    let mut steps: Vec<fn(&mut Scenario)> = vec![
        Scenario::start_beside,
        Scenario::replace_all,
        Scenario::replace_hung,
        Scenario::renumber,
        Scenario::move_last_follower,
        Scenario::start_copy,
    ];
    while !steps.is_empty() {
        this.check();
        steps.swap_remove(this.random.below(steps.len() as u64) as usize)(&mut this);
    }
    this.check();
    this.cluster.kernel.end(writer, false);
    this.voters.iter().for_each(|host| this.cluster.crash(*host, false));
}

impl Scenario {
    fn list(&self, hosts: impl IntoIterator<Item = usize>) {
        let addresses = hosts.into_iter().map(|host| server_addr(host, RPC).to_string());
        self.cluster.kernel.network.list_servers(addresses.collect());
    }

    /// Lets `min..max` milliseconds pass.
    fn pass(&mut self, min: u64, max: u64) {
        self.cluster.pass(self.random.between(min, max));
    }

    /// Hosts with empty disks and new names.
    fn spare(&mut self, count: usize) -> Vec<usize> {
        let mut free: Vec<usize> = (0..HOSTS).filter(|host| !self.voters.contains(host)).collect();
        let hosts =
            (0..count).map(|_| free.swap_remove(self.random.below(free.len() as u64) as usize));
        let hosts: Vec<usize> = hosts.collect();
        for host in &hosts {
            self.cluster.lose_disk(*host);
            self.names += 1;
            self.cluster.servers[*host].name = format!("s{}", self.names);
        }
        hosts
    }

    fn start_voters(&mut self) {
        self.list(self.voters.clone());
        for host in self.voters.clone() {
            self.cluster.rejoin(host);
            self.pass(0, 1500);
        }
        self.wait_for_voters();
    }

    fn wait_for_voters(&mut self) {
        let mut wanted: Vec<String> =
            self.voters.iter().map(|host| server_addr(*host, RPC).to_string()).collect();
        wanted.sort();
        let voters = &self.voters;
        self.cluster.until("the expected voters", RECOVERY_TIMEOUT, |cluster| {
            voters.iter().all(|host| {
                cluster.consensus(*host).is_some_and(|own| {
                    let mut known: Vec<String> =
                        own.voters().into_iter().map(|one| one.rpc_addr).collect();
                    known.sort();
                    own.is_full_member() && known == wanted
                })
            })
        });
    }

    /// Waits for further writes, and looks for all on the leader.
    fn check(&mut self) {
        let written = self.written.clone();
        let before = self.written.lock().unwrap().clone();
        self.cluster.until("writes to be acknowledged", RECOVERY_TIMEOUT, |cluster| {
            written.lock().unwrap().len() > before.len() + 3 && cluster.leader().is_some()
        });
        let leader = self.cluster.consensus(self.cluster.leader().unwrap()).unwrap();
        let state = leader.views().borrow().state.clone();
        let project = "default".parse().unwrap();
        for name in before {
            let is_there = state.variable(&project, &name.clone().try_into().unwrap()).is_some();
            assert!(is_there, "the acknowledged write of {name} is lost");
        }
    }

    /// All voters are down, and as many empty servers start while one of them is still listed.
    fn start_beside(&mut self) {
        self.voters.iter().for_each(|host| self.cluster.crash(*host, self.random.below(2) == 0));
        let empty = self.spare(VOTERS);
        let listed = self.voters[self.random.below(VOTERS as u64) as usize];
        self.list(empty.iter().copied().chain([listed]));
        empty.iter().for_each(|host| self.cluster.rejoin(*host));
        self.pass(10_000, 10_000);
        for host in empty {
            assert_eq!(
                self.cluster.servers[host].disk.last_index(),
                None,
                "a second cluster is founded"
            );
            self.cluster.lose_disk(host);
        }
        self.start_voters();
    }

    fn replace_all(&mut self) {
        for place in 0..VOTERS {
            let old = self.voters[place];
            let new = self.spare(1)[0];
            self.list(self.voters.iter().copied().chain([new]));
            self.cluster.rejoin(new);
            self.pass(0, 4000);
            self.cluster.crash(old, true);
            self.voters[place] = new;
            // Around the time of the change.
            self.pass(9000, 13_000);
            if self.random.below(2) == 0
                && let Some(leader) = self.cluster.leader()
            {
                self.cluster.crash(leader, false);
                self.cluster.start(leader);
            }
            self.wait_for_voters();
            if self.random.below(2) == 0 {
                self.cluster.start(old);
                self.cluster.until("the old server to be a learner", RECOVERY_TIMEOUT, |cluster| {
                    cluster.consensus(old).is_some_and(|own| own.standby_reason().is_some())
                });
                self.cluster.crash(old, true);
            }
        }
    }

    /// The disk of a follower hangs, and its server keeps answering.
    fn replace_hung(&mut self) {
        let leader = self.cluster.leader();
        let place = self.voters.iter().position(|host| Some(*host) != leader).unwrap();
        let old = self.voters[place];
        self.cluster.servers[old].disk.hang();
        self.check();
        let new = self.spare(1)[0];
        self.list(self.voters.iter().copied().chain([new]));
        self.cluster.rejoin(new);
        self.voters[place] = new;
        self.wait_for_voters();
        self.cluster.lose_disk(old);
    }

    fn copy_disk(&mut self, from: usize, to: usize) {
        let dirs = [from, to].map(|host| self.cluster.data_dir(host));
        assert!(Command::new("cp").arg("-a").args(dirs).status().unwrap().success());
        self.cluster.servers[to].disk = self.cluster.servers[from].disk.copy();
        self.cluster.servers[to].name = self.cluster.servers[from].name.clone();
    }

    fn renumber(&mut self) {
        self.voters.iter().for_each(|host| self.cluster.crash(*host, true));
        let mut new = self.spare(VOTERS);
        for (from, to) in self.voters.clone().into_iter().zip(new.clone()) {
            self.copy_disk(from, to);
            self.cluster.lose_disk(from);
        }
        // One may get the address that another had.
        if self.random.below(2) == 0 {
            self.copy_disk(new[0], self.voters[1]);
            self.cluster.lose_disk(std::mem::replace(&mut new[0], self.voters[1]));
        }
        self.voters = new;
        self.start_voters();
    }

    /// The leader has lost both followers, and one returns at another address.
    fn move_last_follower(&mut self) {
        let leader = self.cluster.leader();
        let followers: Vec<usize> =
            (0..VOTERS).filter(|at| Some(self.voters[*at]) != leader).collect();
        followers.iter().for_each(|at| self.cluster.crash(self.voters[*at], true));
        self.pass(1000, 3000);
        let from = self.voters[followers[0]];
        let to = self.spare(1)[0];
        self.copy_disk(from, to);
        self.cluster.lose_disk(from);
        self.voters[followers[0]] = to;
        self.list(self.voters.clone());
        self.cluster.rejoin(to);
        self.check();
        followers[1..].iter().for_each(|at| self.cluster.start(self.voters[*at]));
        self.wait_for_voters();
    }

    fn start_copy(&mut self) {
        let original = self.voters[self.random.below(VOTERS as u64) as usize];
        let copy = self.spare(1)[0];
        self.copy_disk(original, copy);
        self.list(self.voters.iter().copied().chain([copy]));
        let stopped = self.cluster.invariants().stopped.len();
        self.cluster.rejoin(copy);
        self.cluster.until("the copy to stop", RECOVERY_TIMEOUT, |cluster| {
            cluster.invariants().stopped.len() > stopped
        });
        assert!(self.cluster.consensus(original).is_some(), "the original has stopped");
        self.cluster.lose_disk(copy);
        self.wait_for_voters();
    }
}
