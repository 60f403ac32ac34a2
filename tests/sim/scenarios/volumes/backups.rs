//! The database is saved while it moves, is restored, and loses an outdated copy by a removal. Then
//! two of its hosts are lost for good, and it is recovered from a snapshot and from an outdated
//! copy. Each of these is cancelled or meets faults, and is repeated until it has succeeded.
//!
//! `invariants::backups`, `machine::backups` and the invariants of volumes say what must hold.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use orch::model::backups::BackupRun;
use orch::model::nodes::node::NodeState;
use orch::state::volumes::{OperationPhase, OperationRecord, OperationSource};
use serde_json::{Value, json};

use super::{ATTEMPTS_MAX, NodePair, RETRY_DELAY, SERVERS, VolumeScenario, data_node, node_name};
use crate::agents::HOSTS;
use crate::cluster::{API, server_addr};
use crate::http;
use crate::invariants::backups::ABSENT_VOLUME;
use crate::machine::MAX_PAUSE;
use crate::repository::{self, RepositoryFault};
use crate::trace::Trace;
use crate::volumes::{self, PROJECT, VOLUME};

const BACKUP: &str = "/v1/backups/nightly";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than a save or a restore takes.
const OUTAGE: Duration = Duration::from_secs(2);

const SAVED: &str = "backups: good run";
const RESTORED: &str = "backups: volume restored";
const REMOVED: &str = "backups: outdated copy removed";
const RECOVERED: &str = "backups: recovered after the loss of a host";
pub const EXPECTED: [&str; 4] = [SAVED, RESTORED, REMOVED, RECOVERED];

/// What happens to a run or an operation that is in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorkFault {
    Cancel,
    Outage,
    AgentKilled,
    LeaderKilled,
    /// The node is cut off until it is lost, while its agent goes on working.
    Partition,
}

impl WorkFault {
    const ALL: [Self; 5] =
        [Self::Cancel, Self::Outage, Self::AgentKilled, Self::LeaderKilled, Self::Partition];
}

/// The node after one, in a ring.
fn next_node(node: usize) -> usize {
    (node + 1) % HOSTS as usize
}

pub fn run(trace: &Trace) -> Vec<&'static str> {
    trace.log("-- a cluster for backups");
    let mut this = VolumeScenario::start(trace);
    this.fail_runs();
    WorkFault::ALL.into_iter().for_each(|fault| this.disturb_run(fault));
    let home = data_node();
    this.save_during_move([home, next_node(home)]);
    this.remove_outdated(home);
    this.restore();
    this.back_up();
    let first = this.lose_host();
    this.recover(None);

    let outdated = data_node();
    let other = if next_node(outdated) == first { next_node(first) } else { next_node(outdated) };
    this.move_until_switch([outdated, other]);
    this.wait_for_database();
    this.lose_host();
    this.recover(Some(outdated));
    this.back_up();
    this.cluster.kernel.end_all();
    this.happened
}

impl VolumeScenario {
    /// Runs in which a volume is missing, the comparison fails, and the pause is too short.
    fn fail_runs(&mut self) {
        self.put_backup(&[VOLUME, ABSENT_VOLUME]);
        self.end_run();
        repository::set_fault(RepositoryFault::Comparison);
        self.put_backup(&[VOLUME]);
        self.end_run();
        repository::set_fault(RepositoryFault::None);
        self.fleet.machine(data_node()).set_disk_slow(true);
        self.begin_run();
        self.end_run();
        self.fleet.machine(data_node()).set_disk_slow(false);
        self.back_up();
    }

    /// Adds or changes the backup, which begins a run.
    fn put_backup(&mut self, names: &[&str]) {
        let settings = json!({
            "to": "s3:https://backups.invalid/bucket",
            "volumes": names,
            "keep": "1s",
            "keep_last": 1,
            "max_pause": format!("{}s", MAX_PAUSE.as_secs()),
        });
        let body = json!({
            "settings": settings,
            "password": "simulated",
            "access_key_id": "simulated",
            "secret_access_key": "simulated",
        });
        self.repeat("putting the backup", |this, _| {
            this.send("PUT", format!("{BACKUP}?project={PROJECT}"), body.clone())
        });
    }

    fn last_run(&self) -> BackupRun {
        self.read(|state| state.backup_plans().all().next().unwrap().runs[0].clone())
    }

    fn begin_run(&mut self) {
        let before = self.last_run().id;
        self.repeat("beginning a run", |this, _| {
            this.send("POST", format!("{BACKUP}/run?project={PROJECT}"), Value::Null);
            this.last_run().id > before
        });
    }

    /// Waits for the end of the last run; returns whether it is good.
    fn end_run(&mut self) -> bool {
        self.until("the end of a run", |this| this.last_run().ended_at.is_some());
        let run = self.last_run();
        self.cluster.trace.log(format_args!("-- {run:?}"));
        run.report.errors.is_empty()
    }

    fn back_up(&mut self) {
        self.repeat("a run of the backup", |this, _| {
            this.begin_run();
            this.end_run()
        });
        self.happened.push(SAVED);
    }

    /// The fault comes during the pause, or a little later.
    fn disturb_run(&mut self, fault: WorkFault) {
        let node = data_node();
        self.begin_run();
        self.until("a pause", |this| {
            this.fleet.machine(node).has_paused_tasks() || this.last_run().ended_at.is_some()
        });
        if self.random.below(3) == 0 {
            self.pass_up_to(1500);
        }
        self.inject(fault, node, format!("{BACKUP}/cancel?project={PROJECT}"));
        self.end_run();
        self.wait_for_database();
    }

    fn save_during_move(&mut self, pair: NodePair) {
        self.begin_move(pair);
        self.repeat("a move during backups", |this, _| {
            this.begin_run();
            this.end_run();
            if data_node() == pair[0] && !this.has_open_move() {
                this.begin_move(pair);
            }
            data_node() == pair[1]
        });
        self.wait_for_database();
        self.back_up();
    }

    fn has_open_move(&self) -> bool {
        self.read(|state| state.volumes().moves().any(|one| one.phase.is_open()))
    }

    fn remove_outdated(&mut self, node: usize) {
        let name = node_name(node);
        let path = format!("/v1/volumes/{VOLUME}?project={PROJECT}&node={name}&detach=true");
        let fault = self.any_fault();
        self.repeat("the removal of the outdated copy", |this, attempt| {
            if let Some(id) = this.begin_operation("DELETE", path.clone(), Value::Null) {
                this.end_operation(id, (attempt == 0).then_some(fault));
            }
            // A cancellation may come too late for the volume.
            !this.fleet.machine(node).has_volumes()
        });
        self.happened.push(REMOVED);
    }

    /// The job is started during each restore, and has to wait for it.
    fn restore(&mut self) {
        let node = data_node();
        let path = format!("{BACKUP}/restore?project={PROJECT}&detach=true");
        let body = json!({ "volume": VOLUME, "node": node_name(node).as_str(), "replace": true });
        let mut faults = Vec::from(WorkFault::ALL);
        self.repeat("a restore", |this, _| {
            this.request("DELETE", format!("/v1/jobs/{}?project={PROJECT}", this.job), Value::Null);
            this.until("the database to stop", |this| {
                this.fleet.running().is_empty()
                    && this.read(|state| state.allocs().all(|alloc| alloc.ended()))
            });
            let Some(id) = this.begin_operation("POST", path.clone(), body.clone()) else {
                return false;
            };
            this.request("POST", "/v1/jobs".to_owned(), volumes::job(this.job));
            this.end_operation(id, faults.pop()) && faults.is_empty()
        });
        self.submit(volumes::job(self.job));
        self.wait_for_database();
        self.happened.push(RESTORED);
    }

    /// The node of the database is lost for good, and is removed. Returns its number.
    fn lose_host(&mut self) -> usize {
        let node = data_node();
        let name = node_name(node);
        self.cluster.trace.log(format_args!("-- {name} is lost for good"));
        self.fleet.power_off(&mut self.cluster, node, true);
        self.wait_for_node(node, NodeState::Lost);
        let early = self.begin_recovery();
        assert_eq!(early, None, "a recovery begins while {name} is only lost");
        self.repeat("the removal of the node", |this, _| {
            this.send("DELETE", format!("/v1/nodes/{name}?switched_off=true"), Value::Null);
            this.read(|state| state.node(&name).is_none())
        });
        node
    }

    fn begin_recovery(&mut self) -> Option<u64> {
        let path = format!("/v1/volume-recoveries?project={PROJECT}");
        self.begin_operation("POST", path, json!({}))
    }

    /// `outdated` is the node with a copy that may be the source.
    fn recover(&mut self, outdated: Option<usize>) {
        let mut faults = vec![self.any_fault(), WorkFault::Cancel];
        self.repeat("a recovery", |this, _| {
            // A restore from a snapshot notes its data itself.
            let copies = outdated.map(|node| this.fleet.machine(node).volumes());
            if let Some(copy) = copies.iter().flatten().find(|it| it.contents.whole().is_some()) {
                volumes::go_back_to(copy);
            }
            this.begin_recovery().is_some_and(|id| this.end_operation(id, faults.pop()))
        });
        self.wait_for_database();
        self.happened.push(RECOVERED);
    }

    fn last_operation(&self) -> Option<u64> {
        self.read(|state| state.volumes().operations().map(|one| one.id).max())
    }

    fn operation(&self, id: u64) -> OperationRecord {
        self.read(|state| state.volumes().operation(id).unwrap().clone())
    }

    /// Returns the ID of the record that this request or an earlier one has made, also if the
    /// response is lost.
    fn begin_operation(&mut self, method: &'static str, path: String, body: Value) -> Option<u64> {
        let before = self.last_operation();
        self.send(method, path, body);
        self.last_operation().filter(|id| Some(*id) > before || self.operation(*id).phase.is_open())
    }

    /// Waits for the end of an operation, after a fault; returns whether it has succeeded.
    fn end_operation(&mut self, id: u64, fault: Option<WorkFault>) -> bool {
        let has_ended = |this: &Self| !this.operation(id).phase.is_open();
        if let Some(fault) = fault {
            let order = self.operation(id).order;
            // Other operations are so short that the fault has to come at once.
            if matches!(order.volumes[0].source, Some(OperationSource::Snapshot(_))) {
                let transfers = repository::transfers();
                let deadline = self.cluster.kernel.now + RETRY_DELAY;
                self.until("a restore to begin", |this| {
                    repository::transfers() > transfers || this.cluster.kernel.now >= deadline
                });
                self.pass_up_to(1200);
            }
            let node = (0..HOSTS as usize).find(|node| node_name(*node) == order.node).unwrap();
            self.inject(
                fault,
                node,
                format!("/v1/volume-operations/{id}/cancel?project={PROJECT}"),
            );
        }
        self.until(&format!("the end of {:?}", self.operation(id)), has_ended);
        let record = self.operation(id);
        self.cluster.trace.log(format_args!("-- {record:?}"));
        record.phase == OperationPhase::Done
    }

    fn any_fault(&mut self) -> WorkFault {
        WorkFault::ALL[self.random.below(WorkFault::ALL.len() as u64) as usize]
    }

    /// `node` does the work, which a request to the path `cancel` cancels.
    fn inject(&mut self, fault: WorkFault, node: usize, cancel: String) {
        self.cluster.trace.log(format_args!("-- backups: {fault:?}"));
        match fault {
            WorkFault::Cancel => {
                self.send("POST", cancel, Value::Null);
            }
            WorkFault::Outage => {
                repository::set_fault(RepositoryFault::Outage);
                self.pass(OUTAGE);
                repository::set_fault(RepositoryFault::None);
            }
            WorkFault::AgentKilled => self.fleet.restart_agent(&mut self.cluster, node),
            WorkFault::LeaderKilled => {
                if let Some(leader) = self.cluster.leader() {
                    self.cluster.crash(leader, false);
                    self.cluster.start(leader);
                }
            }
            WorkFault::Partition => {
                self.fleet.cut(&self.cluster, node, true);
                self.wait_for_node(node, NodeState::Lost);
                self.fleet.cut(&self.cluster, node, false);
                self.wait_for_return(node);
            }
        }
    }

    /// Makes attempts, which get their numbers, until one succeeds.
    fn repeat(&mut self, what: &str, mut attempt: impl FnMut(&mut Self, usize) -> bool) {
        self.cluster.trace.log(format_args!("-- backups: {what}"));
        for number in 0..ATTEMPTS_MAX {
            if attempt(self, number) {
                return;
            }
            self.pass(RETRY_DELAY);
        }
        panic!(
            "{what} has not succeeded in {ATTEMPTS_MAX} attempts\nlast response: {}\nlast run: \
             {:?}\nlast operation: {:?}",
            self.last_response,
            self.read(|state| state.backup_plans().all().next()?.runs.first().cloned()),
            self.last_operation().map(|id| self.operation(id)),
        );
    }

    /// Sends a request once, without a key; returns whether it is known to have succeeded.
    fn send(&mut self, method: &'static str, path: String, body: Value) -> bool {
        let api = self.cluster.client(self.client);
        let addr = server_addr(self.random.below(SERVERS as u64) as usize, API);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = Arc::<OnceLock<(bool, String)>>::default();
        let result = answer.clone();
        self.cluster.kernel.run_on(self.client, async move {
            let request = (method, path.as_str());
            let response = http::send(&api, addr, request, body.as_bytes(), REQUEST_TIMEOUT).await;
            let is_success = response.as_ref().is_ok_and(|it| it.status < 300);
            let shown = response.map(|it| (it.status, String::from_utf8(it.body)));
            let _ = result.set((is_success, format!("{method} {path}: {shown:?}")));
        });
        self.until("a response", |_| answer.get().is_some());
        let (is_success, text) = answer.get().cloned().unwrap();
        self.cluster.trace.log(format_args!("-- {text}"));
        self.last_response = text;
        is_success
    }
}
