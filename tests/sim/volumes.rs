//! A database that is purged and renamed, while its nodes are drained and lose their disks. No task
//! may start on another copy than the known one, unless its operator has asked for that.

use std::cell::RefCell;
use std::time::Duration;

use orch::model::volume::{VolumeId, VolumeIdentity};
use orch::state::State;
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
pub const EXPECTED: [&str; 2] = ["starts on a known volume", "volumes reset"];

#[derive(Default)]
struct KnownData {
    /// The last copy that the cluster has had a record of.
    identity: Option<VolumeIdentity>,
    is_missing: bool,
    /// A reset was requested since.
    is_given_up: bool,
    counts: [u64; 2],
}

thread_local! {
    static KNOWN: RefCell<KnownData> = RefCell::default();
}

/// Notes the copy that the database has.
pub fn observe(state: &State) {
    let volume = state.volumes().get(&VolumeId { name: "rows".into(), is_process: false });
    let copies = || volume.iter().flat_map(|volume| volume.copies.values());
    KNOWN.with_borrow_mut(|known| {
        known.is_missing = copies().any(|copy| copy.is_gone());
        let written = copies()
            .filter(|copy| copy.status == CopyStatus::Present && copy.identity.is_assigned());
        if let Some(copy) = written.max_by_key(|copy| copy.last_write.as_ref().map(|last| last.at))
            && known.identity.as_ref() != Some(&copy.identity)
            && (known.identity.is_none() || known.is_given_up)
        {
            known.identity = Some(copy.identity.clone());
            known.is_given_up = false;
        }
    });
}

/// Checks the copy on which a task starts.
pub fn check_start(identity: &VolumeIdentity) {
    KNOWN.with_borrow_mut(|known| {
        if let Some(own) = known.identity.as_ref().filter(|_| !known.is_given_up) {
            assert_eq!(identity, own, "a task starts on another copy than that with its data");
            known.counts[0] += 1;
        }
    });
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
    loop {
        let name = format!("db{}", below(2));
        let job = json!({
            "job": name,
            "project": PROJECT,
            "replicas": 1,
            "image": "db:1",
            "volumes": ["rows:/data"],
            "resources": { "cpu": 0.05, "memory": "16Mi" },
            "stop_grace_period": "1500ms",
            "reschedule": { "delay": "500ms..8s" },
        });
        send("POST", "/v1/jobs".into(), job).await;
        sleep(between(2000, 9000)).await;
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
pub fn end(cluster: &mut Cluster) -> [u64; 2] {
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
