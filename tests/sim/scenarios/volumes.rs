//! A database is stopped and started, renamed, and purged and renamed, each time while its node is
//! lost; the node returns, and the old task needs long to shut down. A move of its volume fails,
//! one is undone and one succeeds, and the move back meets each kind of fault. After a lost disk, the
//! operator chooses the outdated copy. With `writers: exclusive`, a second service waits for it.
//! A rebalance moves only a service without data.
//!
//! `invariants::writers` and `invariants::whole_copies` say what must hold meanwhile. After each
//! step, the database has to run again, on all its data or on the chosen copy.

pub mod backups;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use orch::model::jobs::allocation::{Desired, StopReason};
use orch::model::name::NodeName;
use orch::model::nodes::node::NodeState;
use orch::model::volumes::moves::{MovePhase, MoveUndo};
use orch::state::State;
use orch::state::format::FORMAT;
use serde_json::{Value, json};

use super::found;
use crate::administrator::request_once;
use crate::agents::{Fleet, HOSTS, host_name};
use crate::cluster::{API, Cluster, Setup, server_addr};
use crate::http;
use crate::kernel::HostId;
use crate::random::FaultRandom;
use crate::run::RECOVERY_TIMEOUT;
use crate::trace::Trace;
use crate::volumes::{self, JOBS, PROJECT, VOLUME};

const SERVERS: usize = 3;
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Longer than an agent takes to start a task that it does not hold back.
const START_TIME: Duration = Duration::from_secs(4);
/// A move may be refused or fail after a fault, or switch before the next one.
const ATTEMPTS_MAX: usize = 20;

const RESTART_IN_SHUTDOWN: &str = "volumes: agent restarted during a shutdown";
const UNDO: &str = "volumes: move undone";
const CHOICE: &str = "volumes: outdated copy chosen after a lost disk";
pub const EXPECTED: [&str; 13] = [
    VolumeStep::Start.name(),
    VolumeStep::Rename.name(),
    VolumeStep::PurgeAndRename.name(),
    VolumeStep::Moves.name(),
    VolumeStep::Exclusive.name(),
    RESTART_IN_SHUTDOWN,
    UNDO,
    CHOICE,
    MoveFault::Cancel.name(),
    MoveFault::FullDisk.name(),
    MoveFault::ReceiverKilled.name(),
    MoveFault::LeaderKilled.name(),
    MoveFault::SenderOff.name(),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VolumeStep {
    Start,
    Rename,
    PurgeAndRename,
    Moves,
    Exclusive,
}

impl VolumeStep {
    const WITH_PARTITION: [Self; 3] = [Self::Start, Self::Rename, Self::PurgeAndRename];

    const fn name(self) -> &'static str {
        match self {
            Self::Start => "volumes: stop and start in a partition",
            Self::Rename => "volumes: stop and rename in a partition",
            Self::PurgeAndRename => "volumes: purge and rename in a partition",
            Self::Moves => "volumes: move there and back",
            Self::Exclusive => "volumes: two exclusive services",
        }
    }
}

/// What happens to a move back after its first batch.
#[derive(Debug, Clone, Copy)]
enum MoveFault {
    Cancel,
    FullDisk,
    ReceiverKilled,
    LeaderKilled,
    SenderOff,
}

impl MoveFault {
    const ALL: [Self; 5] =
        [Self::Cancel, Self::FullDisk, Self::ReceiverKilled, Self::LeaderKilled, Self::SenderOff];

    const fn name(self) -> &'static str {
        match self {
            Self::Cancel => "volumes: move back cancelled",
            Self::FullDisk => "volumes: move back fills the disk",
            Self::ReceiverKilled => "volumes: move back loses its receiver",
            Self::LeaderKilled => "volumes: move back loses its leader",
            Self::SenderOff => "volumes: move back loses its sender's node",
        }
    }
}

/// The two nodes between which the volume moves.
type NodePair = [usize; 2];

struct VolumeScenario {
    cluster: Cluster,
    fleet: Fleet,
    client: HostId,
    random: FaultRandom,
    /// The name that the database has now.
    job: &'static str,
    happened: Vec<&'static str>,
    /// The last request that may be refused, with its response, for the message of a failure.
    last_response: String,
}

fn node_name(node: usize) -> NodeName {
    host_name(node as u64)
}

/// The node with the current copy.
fn data_node() -> usize {
    let name = volumes::current_node().unwrap();
    (0..HOSTS).position(|host| host_name(host).as_str() == name).unwrap()
}

fn other_node(pair: NodePair) -> usize {
    pair[usize::from(pair[0] == data_node())]
}

pub fn run(seed: u64, trace: &Trace) -> Vec<&'static str> {
    trace.log("-- a cluster for a volume");
    let mut this = VolumeScenario::start(trace);
    let with_restart = VolumeStep::WITH_PARTITION[this.random.below(3) as usize];

    let mut steps = Vec::from(VolumeStep::WITH_PARTITION);
    steps.extend([VolumeStep::Moves, VolumeStep::Exclusive]);
    let first = seed as usize % steps.len();
    steps.rotate_left(first);
    for step in steps {
        trace.log(format_args!("-- {}", step.name()));
        match step {
            VolumeStep::Start | VolumeStep::Rename | VolumeStep::PurgeAndRename => {
                this.replace_in_partition(step, step == with_restart);
            }
            VolumeStep::Moves => this.move_there_and_back(),
            VolumeStep::Exclusive => this.add_exclusive_service(),
        }
        this.wait_for_database();
        this.happened.push(step.name());
    }
    this.rebalance();
    // Without these, the invariants would have had nothing to check.
    let counts = volumes::counts();
    for what in [volumes::SLOW_SHUTDOWNS, volumes::RETURNS] {
        assert!(counts.get(what).is_some_and(|count| *count > 0), "there were no {what}");
    }
    this.cluster.kernel.end_all();
    this.happened
}

impl VolumeScenario {
    /// Starts a cluster, and waits until the database runs.
    fn start(trace: &Trace) -> Self {
        volumes::reset();
        let mut cluster = Cluster::new(SERVERS, Setup::Insecure, trace.clone());
        // Older formats promise less, and the storm has them.
        cluster.release(FORMAT);
        found(&mut cluster);
        let fleet = Fleet::start_agents(&mut cluster);
        fleet.stop_task_faults();
        let client = cluster.kernel.host("dba", [10, 0, 31, 1]);
        cluster.kernel.start(client, async {});
        let mut this = Self {
            cluster,
            fleet,
            client,
            random: FaultRandom::new("volumes"),
            job: JOBS[0],
            happened: Vec::new(),
            last_response: String::new(),
        };
        (0..HOSTS as usize).for_each(|node| this.wait_for_node(node, NodeState::Ready));
        this.submit(volumes::job(this.job));
        this.wait_for_database();
        this
    }

    fn replace_in_partition(&mut self, step: VolumeStep, restarts_agent: bool) {
        let node = data_node();
        self.fleet.cut(&self.cluster, node, true);
        self.wait_for_node(node, NodeState::Lost);
        self.stop(self.job, step == VolumeStep::PurgeAndRename);
        if step != VolumeStep::Start {
            self.job = self.other_job();
        }
        self.submit(volumes::job(self.job));
        self.fleet.cut(&self.cluster, node, false);
        self.wait_for_return(node);
        if restarts_agent {
            self.pass_up_to(3000);
            self.fleet.restart_agent(&mut self.cluster, node);
            self.happened.push(RESTART_IN_SHUTDOWN);
        }
    }

    /// The second service waits, also after a restart of the agent, until the first is stopped.
    fn add_exclusive_service(&mut self) {
        // Only a service that has the volume already is admitted beside an exclusive writer.
        let mut idle = volumes::job(self.other_job());
        idle["replicas"] = json!(0);
        idle["volumes"][0]["writers"] = json!("many");
        self.submit(idle);
        self.submit(volumes::exclusive_job(self.job));
        self.wait_for_database();
        self.submit(volumes::exclusive_job(self.other_job()));
        self.pass(START_TIME);
        self.fleet.restart_agent(&mut self.cluster, data_node());
        self.pass(START_TIME);
        self.wait_for_database();
        self.stop(self.job, false);
        self.job = self.other_job();
    }

    /// A service without data goes to its preferred node, while the database stays.
    fn rebalance(&mut self) {
        let preferred = node_name((data_node() + 1) % HOSTS as usize);
        let path = format!("/v1/nodes/{preferred}/eligibility");
        let database = self.fleet.running();
        self.request("POST", path.clone(), json!({ "eligible": false })).unwrap();
        self.submit(json!({
            "job": "web",
            "replicas": 1,
            "image": "web:1",
            "resources": { "cpu": 0.05, "memory": "16Mi" },
            "placement": { "prefer": [{ format!("node.name == {preferred}"): 100 }] },
        }));
        self.until("the service to run", |this| this.fleet.running().len() == 2);
        self.request("POST", path, json!({ "eligible": true })).unwrap();
        let is_rebalanced = (0..ATTEMPTS_MAX).any(|_| {
            // Nothing is moved until the deployment has ended.
            let api = self.cluster.client(self.client);
            self.cluster.kernel.run_on(self.client, async move {
                let request = ("POST", "/v1/rebalance");
                let _ = http::send(&api, server_addr(0, API), request, b"{}", START_TIME).await;
            });
            self.pass(START_TIME);
            self.read(|state| {
                state.allocs().any(|alloc| alloc.desired == Desired::Stop(StopReason::Rebalanced))
            })
        });
        assert!(is_rebalanced, "the service has not moved to {preferred}");
        let running = self.fleet.running();
        assert!(database.keys().all(|id| running.contains_key(id)), "the database was moved");
        self.happened.push("stops: rebalanced");
    }

    fn move_there_and_back(&mut self) {
        let home = data_node();
        let pair = [home, (home + 1 + self.random.below(HOSTS - 1) as usize) % HOSTS as usize];
        self.fail_first_move(pair);
        self.undo_move(pair);
        self.move_until_switch(pair);
        self.wait_for_database();
        let mut faults = Vec::from(MoveFault::ALL);
        while !faults.is_empty() {
            let fault = faults.swap_remove(self.random.below(faults.len() as u64) as usize);
            let has_hit = (0..ATTEMPTS_MAX).any(|_| self.disturb_move(pair, fault));
            assert!(has_hit, "{fault:?} has had no effect on {ATTEMPTS_MAX} moves");
            self.happened.push(fault.name());
        }
        self.move_until_switch(pair);
        // The receiver may have work left after the switch.
        self.pass_up_to(1500);
        self.fleet.restart_agent(&mut self.cluster, data_node());
        self.wait_for_database();
        self.choose_after_loss(pair);
    }

    /// The other node has no copy yet, and has none again afterwards.
    fn fail_first_move(&mut self, pair: NodePair) {
        let to = other_node(pair);
        self.fleet.machine(to).set_disk_full(true);
        let id = self.begin_move(pair);
        assert_eq!(self.wait_for_end(id), MovePhase::Failed);
        self.fleet.machine(to).set_disk_full(false);
        self.until("the incomplete copy to go", |this| !this.fleet.machine(to).has_volumes());
        self.happened.push(volumes::DISCARDS);
    }

    /// The database runs on its old node again, although it still can't start on the other.
    fn undo_move(&mut self, pair: NodePair) {
        let to = other_node(pair);
        self.fleet.machine(to).set_lacks_program(true);
        let id = self.begin_move(pair);
        self.until("the undo of a move", |this| {
            this.read(|state| state.volumes().get_move(id).unwrap().undo == MoveUndo::Done)
        });
        self.wait_for_database();
        self.fleet.machine(to).set_lacks_program(false);
        self.happened.push(UNDO);
    }

    /// The database waits for its lost copy until the operator chooses the outdated one.
    fn choose_after_loss(&mut self, pair: NodePair) {
        let current = data_node();
        let outdated = other_node(pair);
        let running = self.fleet.running();
        self.choose(current);
        self.pass(START_TIME);
        assert_eq!(self.fleet.running(), running, "a job restarts for the copy that it has");
        self.fleet.power_off(&mut self.cluster, current, true);
        self.wait_for_node(current, NodeState::Lost);
        self.fleet.start_agent(&mut self.cluster, current);
        self.wait_for_return(current);
        self.until("the copy to be missing", |_| volumes::is_missing());
        self.pass(START_TIME);
        volumes::go_back_to(&self.fleet.machine(outdated).volumes()[0]);
        self.choose(outdated);
        self.happened.push(CHOICE);
    }

    fn choose(&mut self, node: usize) {
        let path = format!("/v1/volumes/{VOLUME}/use?project={PROJECT}");
        let body = json!({ "node": node_name(node).to_string() });
        let is_chosen = (0..ATTEMPTS_MAX).any(|_| {
            // It is refused until a restarted agent has connected.
            self.pass(RETRY_DELAY);
            self.request("POST", path.clone(), body.clone()).is_some()
        });
        assert!(is_chosen, "the copy on {} can't be chosen", node_name(node));
    }

    /// Starts a move to the other node, or follows the open one. Returns its ID when a further batch
    /// has arrived.
    fn begin_move(&mut self, pair: NodePair) -> u64 {
        for _ in 0..ATTEMPTS_MAX {
            let batches = volumes::received_batches();
            let from = node_name(data_node()).to_string();
            let to = node_name(other_node(pair)).to_string();
            let path = format!("/v1/volumes/{VOLUME}/move?project={PROJECT}");
            let plan = self.request("POST", path, json!({ "from": from, "to": to }));
            if let Some(id) = plan.and_then(|plan| plan["id"].as_u64()) {
                self.until("a batch", |this| {
                    volumes::received_batches() > batches || !this.phase(id).is_open()
                });
                if self.phase(id).is_open() {
                    return id;
                }
            }
            self.pass(RETRY_DELAY);
        }
        panic!("none of {ATTEMPTS_MAX} moves has sent a batch");
    }

    fn wait_for_end(&mut self, id: u64) -> MovePhase {
        self.until("the end of a move", |this| !this.phase(id).is_open());
        self.phase(id)
    }

    fn move_until_switch(&mut self, pair: NodePair) {
        let has_switched = (0..ATTEMPTS_MAX).any(|_| {
            let id = self.begin_move(pair);
            self.wait_for_end(id) == MovePhase::Switched
        });
        assert!(has_switched, "none of {ATTEMPTS_MAX} moves has switched");
    }

    /// Returns whether the fault has come before the switch.
    fn disturb_move(&mut self, pair: NodePair, fault: MoveFault) -> bool {
        let id = self.begin_move(pair);
        if self.random.below(2) == 0 {
            // The fault then hits a later phase.
            self.pass_up_to(3000);
        }
        if !self.phase(id).is_open() {
            return false;
        }
        self.cluster.trace.log(format_args!("-- {}: {:?}", fault.name(), self.phase(id)));
        let from = data_node();
        let to = other_node(pair);
        match fault {
            MoveFault::Cancel => {
                let path = format!("/v1/volume-moves/{id}/cancel?project={PROJECT}");
                self.request("POST", path, Value::Null);
                return self.wait_for_end(id) == MovePhase::Cancelled;
            }
            MoveFault::FullDisk => {
                self.fleet.machine(to).set_disk_full(true);
                let phase = self.wait_for_end(id);
                self.fleet.machine(to).set_disk_full(false);
                return phase == MovePhase::Failed;
            }
            MoveFault::ReceiverKilled => self.fleet.restart_agent(&mut self.cluster, to),
            MoveFault::LeaderKilled => {
                let Some(leader) = self.cluster.leader() else { return false };
                self.cluster.crash(leader, false);
                self.cluster.start(leader);
            }
            MoveFault::SenderOff => {
                self.fleet.power_off(&mut self.cluster, from, false);
                self.wait_for_node(from, NodeState::Lost);
                self.fleet.start_agent(&mut self.cluster, from);
                self.wait_for_return(from);
            }
        }
        true
    }

    fn other_job(&self) -> &'static str {
        JOBS[usize::from(JOBS[0] == self.job)]
    }

    fn submit(&mut self, job: Value) {
        self.request("POST", "/v1/jobs".to_owned(), job).expect("the database is refused");
    }

    fn stop(&mut self, job: &str, purge: bool) {
        let path = format!("/v1/jobs/{job}?project={PROJECT}&purge={purge}");
        self.request("DELETE", path, Value::Null).expect("the stop is refused");
    }

    /// Sends a request until it is answered; none if it is refused.
    fn request(&mut self, method: &'static str, path: String, body: Value) -> Option<Value> {
        let api = self.cluster.client(self.client);
        let answer = Arc::<OnceLock<Option<Value>>>::default();
        let result = answer.clone();
        self.cluster.kernel.run_on(self.client, async move {
            let response = request_once(&api, SERVERS, (method, &path), &body).await;
            let _ = result.set(response);
        });
        self.until("a response", |_| answer.get().is_some());
        answer.get().cloned().flatten()
    }

    /// Reads the newest state that any server has.
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        let invariants = self.cluster.invariants();
        read(invariants.jobs().state().unwrap())
    }

    fn phase(&self, id: u64) -> MovePhase {
        self.read(|state| state.volumes().get_move(id).unwrap().phase)
    }

    /// Waits until the only task is a ready one of the database's current version.
    fn wait_for_database(&mut self) {
        self.until("the database to run alone", |this| {
            let running = Vec::from_iter(this.fleet.running());
            let [(id, job)] = &running[..] else { return false };
            job.name.as_str() == this.job
                && this.read(|state| {
                    let both = state.alloc(*id).zip(state.job(job));
                    both.is_some_and(|(alloc, job)| {
                        alloc.available() && job.runs_current(alloc.version)
                    })
                })
        });
    }

    fn wait_for_node(&mut self, node: usize, wanted: NodeState) {
        let name = node_name(node);
        self.until(&format!("{name} to be {wanted:?}"), |this| {
            this.read(|state| state.node(&name).is_some_and(|node| node.state == wanted))
        });
    }

    /// Also ends the probation that repeated losses bring.
    fn wait_for_return(&mut self, node: usize) {
        self.wait_for_node(node, NodeState::Ready);
        let path = format!("/v1/nodes/{}/eligibility", node_name(node));
        self.request("POST", path, json!({ "eligible": true }));
    }

    /// Lets time pass, and checks the machines meanwhile.
    fn pass(&mut self, time: Duration) {
        let end = self.cluster.kernel.now + time;
        while self.cluster.kernel.now < end {
            self.cluster.pass(CHECK_INTERVAL);
            self.fleet.check_machines(&self.cluster);
        }
    }

    fn pass_up_to(&mut self, millis: u64) {
        let time = self.random.between(0, millis);
        self.pass(time);
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = self.cluster.kernel.now + RECOVERY_TIMEOUT;
        while !holds(self) {
            assert!(self.cluster.kernel.now < deadline, "timed out waiting for {what}");
            self.pass(CHECK_INTERVAL);
        }
    }
}
