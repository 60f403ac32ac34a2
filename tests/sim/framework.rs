//! A Mesos framework, in a quarter of the seeds: it launches and kills tasks, acknowledges most
//! updates, subscribes again and reconciles.
//!
//! A task ID never gets two allocations. A task that was reported as unknown or refused never has
//! one, and one that was reported as ended never runs again: a framework would have replaced it.
//! Every task gets a terminal update.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use orch::model::name::AllocId;
use orch::net::Connection;
use orch::state::State;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::cluster::{Cluster, MESOS, server_addr};
use super::http::{self, Client};
use super::kernel::HostId;
use super::machine::WORKS;

/// One of so many seeds has a framework.
const SEED_PERIOD: u64 = 4;
/// Fixed, so that a first `SUBSCRIBE` without an answer leaves no second framework.
const ID: &str = "5f0c1f6e-0000-4000-8000-000000000000-0001";
const PATH: &str = "/api/v1/scheduler";
const OPEN_TASKS_MAX: usize = 6;
/// Longer than any leap of cluster time.
const FAILOVER_TIMEOUT_SECS: u64 = 1_000_000_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the interval of heartbeats.
const STREAM_TIMEOUT: Duration = Duration::from_secs(20);
const END_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FrameworkPhase {
    #[default]
    Launching,
    Killing,
    Teardown,
}

/// What the framework has sent and received, and what the state has shown.
#[derive(Default)]
struct TaskLedger {
    seed: u64,
    draws: u64,
    phase: FrameworkPhase,
    launched: u64,
    /// Tasks without a terminal update.
    open: BTreeSet<String>,
    /// The first terminal update of each other task.
    ended: BTreeMap<String, Value>,
    /// Tasks with a terminal update that asked for an acknowledgement.
    delivered: BTreeSet<String>,
    allocs: BTreeMap<String, AllocId>,
}

thread_local! {
    static LEDGER: RefCell<TaskLedger> = RefCell::default();
}

/// A number in `0..bound`, from a sequence that no other workload draws from.
fn draw(bound: usize) -> usize {
    LEDGER.with_borrow_mut(|ledger| {
        ledger.draws += 1;
        xxh3_64_with_seed(&ledger.draws.to_le_bytes(), ledger.seed) as usize % bound
    })
}

fn phase() -> FrameworkPhase {
    LEDGER.with_borrow(|ledger| ledger.phase)
}

/// The open tasks, as `KILL` and `RECONCILE` name them.
fn open_tasks() -> Vec<Value> {
    let named = |task: &String| json!({ "task_id": { "value": task } });
    LEDGER.with_borrow(|ledger| ledger.open.iter().map(named).collect())
}

/// Begins a seed.
pub fn reset(seed: u64) {
    LEDGER.set(TaskLedger { seed, ..TaskLedger::default() });
}

/// Whether this seed has a framework.
pub fn is_enabled() -> bool {
    LEDGER.with_borrow(|ledger| ledger.seed % SEED_PERIOD == SEED_PERIOD - 1)
}

/// Starts the framework, if this seed has one. It runs until [`end`] stops its host.
pub fn begin(cluster: &mut Cluster) -> Option<HostId> {
    let host = is_enabled().then(|| cluster.kernel.host("framework", [10, 0, 62, 1]))?;
    let api = cluster.client(host);
    let servers = cluster.servers.len();
    cluster.kernel.start(host, async move {
        loop {
            let opening = FrameworkSession::open(api.clone(), server_addr(draw(servers), MESOS));
            if let Ok(Some(session)) = timeout(REQUEST_TIMEOUT, opening).await {
                session.run().await;
            }
            sleep(Duration::from_millis(50 + draw(400) as u64)).await;
        }
    });
    Some(host)
}

/// From now on the framework kills its tasks, and acknowledges every update.
pub fn stop_launches() {
    LEDGER.with_borrow_mut(|ledger| ledger.phase = FrameworkPhase::Killing);
}

/// Waits for all terminal updates and the teardown. Returns how many tasks had an allocation.
pub fn end(cluster: &mut Cluster, host: HostId) -> u64 {
    let mut until = |what: &str, holds: fn(&State) -> bool| {
        cluster.until(what, END_TIMEOUT, |cluster| {
            cluster.invariants().jobs().state().is_some_and(holds)
        });
    };
    until("the framework to subscribe", |state| state.frameworks().all().next().is_some());
    until("a terminal update of each task", |_| open_tasks().is_empty());
    until("the framework's acknowledgements", |state| {
        state.frameworks().all().all(|one| state.frameworks().open_tasks(&one.job) == 0)
    });
    LEDGER.with_borrow_mut(|ledger| ledger.phase = FrameworkPhase::Teardown);
    until("the framework's teardown", |state| {
        state.frameworks().all().all(|one| state.job(&one.job).is_none_or(|job| !job.active()))
    });
    cluster.kernel.end(host, false);
    LEDGER.with_borrow(|ledger| {
        for (task, alloc) in &ledger.allocs {
            let status = &ledger.ended[task];
            let was_denied =
                status["state"] == "TASK_UNKNOWN" || status["reason"] == "REASON_INVALID_OFFERS";
            assert!(!was_denied, "{task} had {alloc}, and was reported as {status}");
            assert!(ledger.delivered.contains(task), "{task} ended only by {status}");
        }
        ledger.allocs.len() as u64
    })
}

/// Checks the state after an entry.
pub fn observe(index: u64, state: &State) {
    LEDGER.with_borrow_mut(|ledger| {
        for alloc in state.frameworks().all().flat_map(|one| state.allocs_of(&one.job)) {
            let task = alloc.framework_task().expect("an allocation of a framework has a task ID");
            let first = *ledger.allocs.entry(task.to_owned()).or_insert(alloc.id);
            assert_eq!(first, alloc.id, "entry {index}: {task} has two allocations");
            if let Some(status) = ledger.ended.get(task) {
                assert!(!alloc.is_active(), "entry {index}: {alloc:#?} runs after {status}");
            }
        }
    });
}

/// One subscription. It ends at the first call that fails: an `ACCEPT` without an answer may arrive
/// at any later time, and only a new subscription makes it invalid.
struct FrameworkSession {
    api: Client,
    addr: SocketAddr,
    /// The header line with the stream's ID.
    header: String,
    stream: BufReader<Connection>,
    offers: Vec<Value>,
}

impl FrameworkSession {
    async fn open(api: Client, addr: SocketAddr) -> Option<Self> {
        let info = json!({
            "id": { "value": ID }, "name": "framework", "user": "",
            "failover_timeout": FAILOVER_TIMEOUT_SECS,
            "capabilities": [{ "type": "PARTITION_AWARE" }],
        });
        let body = call_body("subscribe", json!({ "framework_info": info }));
        let token = api.authorization(None);
        let length = body.len();
        // In HTTP/1.0 the response has no chunks.
        let request = format!(
            "POST {PATH} HTTP/1.0\r\nhost: {addr}\r\n{token}content-type: application/json\r\n\
             content-length: {length}\r\n\r\n{body}"
        );
        let mut stream = BufReader::new(api.connect(addr, REQUEST_TIMEOUT).await.ok()?);
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        let mut head = String::new();
        while stream.read_line(&mut head).await.ok()? > "\r\n".len() {}
        assert!(!matches!(head.split(' ').nth(1), Some("400" | "500")), "SUBSCRIBE: {head}");
        let is_id = |line: &&str| line.to_ascii_lowercase().starts_with("mesos-stream-id:");
        let header = format!("{}\r\n", head.strip_suffix("\r\n\r\n")?.lines().find(is_id)?);
        Some(Self { api, addr, header, stream, offers: Vec::new() })
    }

    async fn run(mut self) -> Option<()> {
        self.call("reconcile", json!({ "tasks": open_tasks() })).await?;
        let mut last_event = Instant::now();
        let mut next_action = Instant::now();
        while last_event.elapsed() < STREAM_TIMEOUT {
            if timeout_at(next_action, self.stream.fill_buf()).await.is_ok() {
                let event = timeout(REQUEST_TIMEOUT, self.read_event()).await.ok()??;
                last_event = Instant::now();
                self.handle_event(&event).await?;
            } else {
                self.act().await?;
                next_action = Instant::now() + Duration::from_millis(100 + draw(1500) as u64);
            }
        }
        None
    }

    async fn read_event(&mut self) -> Option<Value> {
        let mut length = String::new();
        self.stream.read_line(&mut length).await.ok()?;
        let mut record = vec![0; length.strip_suffix('\n')?.parse().unwrap()];
        self.stream.read_exact(&mut record).await.ok()?;
        Some(serde_json::from_slice(&record).unwrap())
    }

    async fn handle_event(&mut self, event: &Value) -> Option<()> {
        match event["type"].as_str().unwrap() {
            "OFFERS" => {
                self.offers.extend_from_slice(event["offers"]["offers"].as_array().unwrap())
            }
            "RESCIND" => self.offers.retain(|offer| offer["id"] != event["rescind"]["offer_id"]),
            "UPDATE" => self.handle_status(&event["update"]["status"]).await?,
            "ERROR" => {
                let is_removed = event["error"]["message"] == "Framework has been removed";
                assert!(!is_removed || phase() == FrameworkPhase::Teardown, "{event}");
                return None;
            }
            _ => {}
        }
        Some(())
    }

    async fn handle_status(&self, status: &Value) -> Option<()> {
        tracing::info!(%status, "an update for the framework");
        let task = status["task_id"]["value"].as_str().unwrap();
        let has_uuid = status["uuid"].is_string();
        if status["state"] != "TASK_STAGING" && status["state"] != "TASK_RUNNING" {
            LEDGER.with_borrow_mut(|ledger| {
                ledger.open.remove(task);
                ledger.ended.entry(task.to_owned()).or_insert_with(|| status.clone());
                ledger.delivered.extend(has_uuid.then(|| task.to_owned()));
            });
        }
        if !has_uuid || (phase() == FrameworkPhase::Launching && draw(8) == 0) {
            return Some(());
        }
        let fields = ["task_id", "agent_id", "uuid"].map(|key| (key, status[key].clone()));
        self.call("acknowledge", Value::from_iter(fields)).await
    }

    async fn act(&mut self) -> Option<()> {
        use FrameworkPhase::{Killing, Launching, Teardown};
        let open = open_tasks();
        match (phase(), draw(16)) {
            (Teardown, _) => self.call("teardown", Value::Null).await,
            (Launching, 0) => None,
            (Launching, 1) => self.call("reconcile", json!({ "tasks": open })).await,
            (Launching, 2..6) | (Killing, _) if !open.is_empty() => {
                self.call("kill", open[draw(open.len())].clone()).await
            }
            (Launching, _) if open.len() < OPEN_TASKS_MAX && !self.offers.is_empty() => {
                let offer = self.offers.swap_remove(draw(self.offers.len()));
                let tasks: Vec<_> = (0..=draw(2)).map(|_| new_task(&offer)).collect();
                let accept = json!({
                    "offer_ids": [offer["id"]], "filters": { "refuse_seconds": draw(2) },
                    "operations": [{ "type": "LAUNCH", "launch": { "task_infos": tasks } }],
                });
                self.call("accept", accept).await
            }
            _ => Some(()),
        }
    }

    async fn call(&self, call: &str, fields: Value) -> Option<()> {
        let body = call_body(call, fields);
        let Self { api, addr, header, .. } = self;
        let sent = http::exchange(
            None,
            header,
            api,
            *addr,
            ("POST", PATH),
            body.as_bytes(),
            REQUEST_TIMEOUT,
        );
        let answer = sent.await.ok();
        let status = answer.as_ref().map(|answer| answer.status);
        tracing::info!(body, ?status, "a call of the framework");
        let text = String::from_utf8_lossy(&answer.as_ref()?.body);
        assert!(!matches!(status, Some(400 | 500)), "{body}: {text}");
        (status == Some(202)).then_some(())
    }
}

fn call_body(call: &str, fields: Value) -> String {
    let mut body = json!({ "framework_id": { "value": ID }, "type": call.to_ascii_uppercase() });
    if !fields.is_null() {
        body[call] = fields;
    }
    body.to_string()
}

/// Records a task as open, and returns its description.
fn new_task(offer: &Value) -> Value {
    let id = LEDGER.with_borrow_mut(|ledger| {
        ledger.launched += 1;
        let id = format!("task-{}", ledger.launched);
        ledger.open.insert(id.clone());
        id
    });
    let scalar = |name: &str, value: f64| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } });
    let arguments =
        json!(["run", if draw(3) == 0 { "serve" } else { WORKS }, draw(5000).to_string()]);
    json!({
        "task_id": { "value": id }, "name": id, "agent_id": offer["agent_id"],
        "resources": [scalar("cpus", 0.05), scalar("mem", 32.0)],
        "command": { "shell": false, "value": "run", "arguments": arguments },
    })
}
