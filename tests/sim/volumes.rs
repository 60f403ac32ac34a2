//! A database that is moved, purged and renamed, while its nodes are drained and lose their disks. No
//! task may start without all that was written, unless its operator has asked for that.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use orch::model::volume::{VolumeId, VolumeIdentity};
use orch::state::State;
use orch::state::format::Rule;
use orch::state::volumes::CopyStatus;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{API, Cluster, server_addr};
use super::http::{self, Client};
use super::kernel::HostId;
use super::random::{below, between, has_workload};
use super::run::start_clients;
use super::user::{UserRequest, UserState, submit};

const PROJECT: &str = "store";
const TIMEOUT: Duration = Duration::from_secs(300);

/// What must have happened at least once in the fixed seeds, and in any larger number of others.
pub const EXPECTED: [&str; 4] = [
    "starts on a known volume",
    "volumes reset",
    "starts on a moved volume",
    "copies of moves discarded",
];

#[derive(Default)]
struct KnownData {
    /// The origin of the last copy that the cluster has had a record of.
    identity: Option<VolumeIdentity>,
    is_missing: bool,
    /// The format is one of those that have records of volumes, and moves.
    has_records: bool,
    /// A reset was requested since.
    is_given_up: bool,
    /// The name, node and identity of the recorded copy.
    current: Option<(String, String, VolumeIdentity)>,
    last_move: u64,
    /// The identity under which the data of each moved copy began, and the writes to each of those.
    origins: BTreeMap<String, String>,
    writes: BTreeMap<String, u64>,
    counts: [u64; 4],
}

thread_local! {
    static KNOWN: RefCell<KnownData> = RefCell::default();
}

/// Notes the copy that the database has.
pub fn observe(state: &State) {
    let id = VolumeId { name: "rows".into(), is_process: false };
    let volume = state.volumes().get(&id);
    let copies = || volume.iter().flat_map(|volume| volume.copies.values());
    KNOWN.with_borrow_mut(|known| {
        known.has_records = state.has(Rule::VolumeRecords);
        known.is_missing = copies().any(|copy| copy.is_gone());
        let current = volume.and_then(|volume| volume.kept_copies().next());
        known.current = current.map(|(at, copy)| {
            (id.copy_name(at.number), at.node.to_string(), copy.identity.clone())
        });
        known.last_move = state.volumes().moves().next_back().map_or(0, |one| one.id);
        let written = copies()
            .filter(|copy| copy.status == CopyStatus::Present && copy.identity.is_assigned());
        if let Some(copy) = written.max_by_key(|copy| copy.last_write.as_ref().map(|last| last.at))
            && let origin = known.origins.get(&copy.identity.0).unwrap_or(&copy.identity.0)
            && known.identity.as_ref().is_none_or(|own| own.0 != *origin)
            && (known.identity.is_none() || known.is_given_up)
        {
            known.identity = Some(VolumeIdentity(origin.clone()));
            known.is_given_up = false;
        }
    });
}

/// A copy on a machine.
#[derive(Debug, Clone)]
pub struct SimVolume {
    pub identity: VolumeIdentity,
    /// The identity under which its data began, and the number of tasks that have written to it. None
    /// if it is incomplete, or was read while one ran.
    pub contents: Option<(String, u64)>,
}

impl SimVolume {
    pub fn empty() -> Self {
        let identity = VolumeIdentity::assigned(&orch::clock::random().to_string());
        Self { contents: Some((identity.0.clone(), 0)), identity }
    }

    pub fn check_start(&mut self) {
        let (origin, writes) = self.contents.as_mut().expect("a task starts on an incomplete copy");
        KNOWN.with_borrow_mut(|known| {
            if let Some(own) = known.identity.as_ref().filter(|_| !known.is_given_up) {
                assert_eq!(*origin, own.0, "a task starts on another copy than that with its data");
                known.counts[0] += 1;
            }
            let latest = known.writes.insert(origin.clone(), *writes + 1).unwrap_or_default();
            assert_eq!(*writes, latest, "a task starts on an outdated copy");
            *writes += 1;
            known.counts[2] += u64::from(*origin != self.identity.0);
        });
    }

    pub fn receive(&mut self, batch: &[u8]) {
        self.contents = serde_json::from_slice(batch).unwrap();
        let origin = self.contents.clone().map(|(origin, _)| (self.identity.0.clone(), origin));
        KNOWN.with_borrow_mut(|known| known.origins.extend(origin));
    }

    pub fn check_removal(&self) {
        KNOWN.with_borrow_mut(|known| {
            let current = known.current.as_ref().map(|(.., identity)| identity);
            assert_ne!(current, Some(&self.identity), "the current copy is removed");
            known.counts[3] += 1;
        });
    }
}

/// Whether this seed has many moves, in place of many lost disks.
pub fn moves_often() -> bool {
    has_workload("many moves", 2)
}

/// Starts its operator on half of the seeds.
pub fn begin(cluster: &mut Cluster) -> Option<HostId> {
    KNOWN.take();
    let access = cluster.access.clone();
    let servers = cluster.servers.len();
    let count = has_workload("volumes", 2).into();
    start_clients(cluster, "dba", 31, count, |_, net| {
        operate(Client::new(net, access.clone()), servers)
    })
    .pop()
}

async fn operate(api: Client, servers: usize) {
    // Any of them may fail, or be carried out without a response.
    let send = async |method: &'static str, path: String, body: Value| {
        let addr = server_addr(below(servers as u64) as usize, API);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let _ =
            http::send(&api, addr, (method, &path), body.as_bytes(), Duration::from_secs(3)).await;
    };
    let rounds = if moves_often() { 10 } else { 1 };
    loop {
        let name = format!("db{}", below(2));
        let mut job = json!({
            "job": name,
            "project": PROJECT,
            "replicas": 1,
            "image": "db:1",
            "volumes": [{ "source": "rows", "target": "/data", "move": "auto" }],
            "resources": { "cpu": 0.05, "memory": "16Mi" },
            "stop_grace_period": "1500ms",
            "reschedule": { "delay": "500ms..8s" },
        });
        if moves_often() {
            (job["priority"], job["shutdown_delay"]) = (json!(90), json!("0s"));
        }
        if !KNOWN.with_borrow(|known| known.has_records) {
            job["volumes"] = json!([{ "source": "rows", "target": "/data" }]);
        }
        send("POST", "/v1/jobs".into(), job).await;
        sleep(between(2000, 5000)).await;
        for _ in 0..rounds {
            if let Some((volume, from, _)) = KNOWN.with_borrow(|known| known.current.clone()) {
                let request =
                    json!({ "from": from, "to": format!("n{}", 1 + below(super::agents::HOSTS)) });
                send("POST", format!("/v1/volumes/{volume}/move?project={PROJECT}"), request).await;
            }
            sleep(between(0, 9000 / rounds)).await;
            if below(4 * rounds) == 0 {
                let id = KNOWN.with_borrow(|known| known.last_move);
                send(
                    "POST",
                    format!("/v1/volume-moves/{id}/cancel?project={PROJECT}"),
                    Value::Null,
                )
                .await;
            }
        }
        if KNOWN.with_borrow(|known| known.is_missing) {
            KNOWN.with_borrow_mut(|known| {
                known.is_given_up = true;
                known.counts[1] += 1;
            });
            send("POST", format!("/v1/volumes/rows/reset?project={PROJECT}"), Value::Null).await;
        }
        send("DELETE", format!("/v1/jobs/{name}?project={PROJECT}&purge=true"), Value::Null).await;
    }
}

/// Deletes its project; returns the counts of [`EXPECTED`].
pub fn end(cluster: &mut Cluster) -> [u64; 4] {
    let access = cluster.access.clone();
    let servers = cluster.servers.len();
    start_clients(cluster, "dba-end", 32, 1, |_, net| {
        let request =
            UserRequest::new("DELETE", format!("/v1/projects/{PROJECT}?cascade=true"), Value::Null);
        submit(Client::new(net, access.clone()), servers, request, UserState::default())
    });
    cluster.until("the database's project to be deleted", TIMEOUT, |cluster| {
        let invariants = cluster.invariants();
        invariants
            .jobs()
            .state()
            .is_some_and(|state| state.projects().get(&PROJECT.parse().unwrap()).is_none())
    });
    KNOWN.with_borrow(|known| known.counts)
}
