//! Partitions that cut only a proxy, or some agents, from the servers while they keep serving: under
//! an autoscaled service with checked deployments, on nodes that belong to a pool.
//!
//! The proxies are stand-ins that send a real proxy's reports. All load goes through the first.

use std::cell::Cell;
use std::time::Duration;

use orch::env::Env;
use orch::model::deployments::checks::{AttemptCounts, ProxyCheckCounts};
use orch::model::deployments::deployment::DeploymentStatus;
use orch::model::jobs::allocation::{Desired, StopReason};
use orch::model::name::JobId;
use orch::model::nodes::capability::Capabilities;
use orch::model::proxies::proxy::{ProxyStatus, ServiceTraffic};
use orch::model::time::Timestamp;
use orch::net::MemberClient;
use orch::rpc::v1::proxies_client::ProxiesClient;
use orch::rpc::{pack, v1};
use orch::state::{Job, State};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::agents::{CLASS, HOSTS, host_name};
use super::cluster::{Cluster, RPC, server_addr, server_ip};
use super::outside::PROVIDER;
use super::random::{below, between, has_workload};
use super::user::{UserRequest, UserState, submit};

pub const EXPECTED: &str = "partitions under automation";
const TIMEOUT: Duration = Duration::from_secs(240);
const SECOND: Duration = Duration::from_secs(1);
/// The argument of a version that fails every request.
const BROKEN: &str = "broken";
const FULL_LOAD: f64 = 8.0;
const BUSY_PROXY: [u8; 4] = [10, 0, 24, 1];

thread_local! {
    /// Requests a second.
    static LOAD: Cell<f64> = const { Cell::new(0.0) };
    /// The round of the running check, and whether its version is broken.
    static CHECK: Cell<Option<(u64, bool)>> = const { Cell::new(None) };
}

fn id() -> JobId {
    "edge/front".parse().unwrap()
}

fn is_broken(job: &Job, version: u64) -> bool {
    job.spec_of(version).tasks[0].command.iter().any(|word| word == BROKEN)
}

/// No decision stops the last ready replica, since the service always has load; no version that
/// fails every request is promoted.
pub fn check(index: u64, before: &State, now: &State) {
    let id = id();
    let Some(job) = now.job(&id).filter(|job| job.active()) else { return };
    let is_scaled_down = |one| {
        now.alloc(one).is_some_and(|alloc| alloc.desired == Desired::Stop(StopReason::ScaledDown))
    };
    let has_stopped =
        before.live_of(&id).any(|alloc| alloc.available() && is_scaled_down(alloc.id));
    assert!(
        !has_stopped || now.live_of(&id).any(|alloc| alloc.available()),
        "entry {index} stops the last ready replica of {id} under load: {:?}",
        job.scaling
    );
    let has_shrunk = before.job(&id).is_some_and(|old| old.replicas() > job.replicas());
    assert!(!has_shrunk || LOAD.get() < FULL_LOAD, "entry {index} shrinks {id} under full load");
    let Some(latest) = now.latest_deployment(job) else { return };
    let is_bad = is_broken(job, latest.version);
    assert!(
        !is_bad || latest.promoted_at.is_none(),
        "entry {index} promotes a broken version: {latest:?}"
    );
    CHECK.set(
        latest
            .judged_steps()
            .filter(|steps| steps.is_checking())
            .map(|steps| (steps.round, is_bad)),
    );
}

async fn proxy(env: Env, servers: usize, name: &'static str, is_busy: bool) {
    let mut checked = None::<ProxyCheckCounts>;
    loop {
        let rate = if is_busy { LOAD.get() } else { 0.0 };
        checked = CHECK.get().map(|(round, is_bad)| {
            let mut versions = checked
                .take()
                .filter(|one| one.round == round)
                .map(|one| one.versions)
                .unwrap_or_default();
            let [old, new]: &mut [AttemptCounts; 2] = &mut versions;
            for _ in 0..rate as u64 * 10 {
                old.record(9000);
                if is_bad { new.errors += 1 } else { new.record(9000) }
            }
            ProxyCheckCounts {
                project: id().project.to_string(),
                job: id().name.to_string(),
                round,
                versions,
            }
        });
        let (address, version, ports, groups) = Default::default();
        let status = ProxyStatus {
            name: name.to_owned(),
            address,
            version,
            started_at: Timestamp(0),
            services: 1,
            connections: 0,
            requests: rate,
            ports,
            unshared: Default::default(),
            traffic: vec![ServiceTraffic { job: id(), rate, active: 0, latencies: Vec::new() }],
            groups,
            has_left: LOAD.get() == 0.0,
            capabilities: Some(Capabilities::of_proxy()),
            ..ProxyStatus::default()
        };
        let report = v1::ProxyReport { report: pack(&status).unwrap().into(), access_log: false };
        let counts = v1::ProxyChecks {
            proxy: name.to_owned(),
            counts: pack(&Vec::from_iter(checked.clone())).unwrap().into(),
        };
        let send = async |server| {
            let channel = MemberClient::new(&env.members, SECOND)
                .connect(&server_addr(server, RPC).to_string())
                .await;
            let mut client = ProxiesClient::new(channel.ok()?);
            client.report(report.clone()).await.ok()?;
            client.report_checks(counts.clone()).await.ok()
        };
        let all =
            futures::future::join_all((0..servers).map(|server| timeout(SECOND, send(server))));
        tokio::join!(biased; all, sleep(SECOND));
    }
}

fn version(word: &str, checks: &Value) -> UserRequest {
    let job = json!({
        "job": "front",
        "project": "edge",
        "command": ["serve", word],
        "ports": { "http": "auto" },
        "expose": { "http": { "host": "front.example" } },
        // Simulated tasks open no ports, so the check of a routed port could not pass.
        "readiness": { "command": ["check"], "interval": "400ms" },
        "resources": { "cpu": 0.05, "memory": "16Mi" },
        "shutdown_delay": "0s",
        "disconnect": { "replace_after": "15s" },
        "autoscale": { "min": 0, "max": 4, "requests": "2/s", "down": { "stabilization": "3s" } },
        "update": { "canary": 1, "min_healthy": "1s", "checks": checks, "steps": [{ "traffic": "50%" }, { "check": "5s" }] },
    });
    UserRequest::new("POST", "/v1/jobs".to_owned(), job)
}

fn wait_for(cluster: &mut Cluster, what: &str, holds: impl Fn(&State) -> bool) {
    cluster.until(what, TIMEOUT, |cluster| cluster.invariants().jobs().state().is_some_and(&holds));
}

fn pass(cluster: &mut Cluster, time: Duration) {
    let end = cluster.kernel.now + time;
    cluster.until("time to pass", TIMEOUT, |cluster| cluster.kernel.now >= end);
}

/// Each outage that lasts reaches the receiver.
fn wait_for_alert(cluster: &mut Cluster, name: &str) {
    let deadline = cluster.kernel.now + TIMEOUT;
    let is_it = |message: &Value| {
        message["groupLabels"]["alertname"] == name && message["status"] == "firing"
    };
    while !cluster.kernel.outside.accepted().iter().any(is_it) {
        assert!(cluster.kernel.now < deadline, "the outage has not reached the receiver as {name}");
        pass(cluster, SECOND);
    }
}

/// Cuts hosts from the servers.
fn partition(cluster: &mut Cluster, hosts: &[[u8; 4]]) {
    for (host, server) in
        hosts.iter().flat_map(|host| (0..cluster.servers.len()).map(move |one| (host, one)))
    {
        cluster.kernel.network.cut((*host).into(), server_ip(server).into());
        cluster.kernel.network.cut(server_ip(server).into(), (*host).into());
    }
}

/// The leader may change at some time during a partition.
fn maybe_change_leader(cluster: &mut Cluster) {
    pass(cluster, between(0, 25_000));
    if let Some(leader) = cluster.leader().filter(|_| below(2) == 0) {
        cluster.crash(leader, false);
        pass(cluster, 3 * SECOND);
        cluster.start(leader);
    }
}

/// Runs in the calm phase, on a third of the seeds without certificates.
pub fn run(cluster: &mut Cluster) -> bool {
    if cluster.access.is_some() || !has_workload("automation", 3) {
        return false;
    }
    let id = id();
    let servers = cluster.servers.len();
    LOAD.set(FULL_LOAD);
    let hosts = [("busy", BUSY_PROXY), ("idle", [10, 0, 24, 2])].map(|(name, ip)| {
        let host = cluster.kernel.host(name, ip);
        cluster
            .kernel
            .start(host, proxy(cluster.kernel.env(host), servers, name, ip == BUSY_PROXY));
        host
    });
    let ask = |cluster: &mut Cluster, request| {
        cluster.kernel.run_on(
            hosts[1],
            submit(cluster.client(hosts[1]), servers, request, UserState::default()),
        );
    };
    let checks = if below(2) == 0 { json!({ "errors": "1%" }) } else { json!({}) };
    let is_settled = |replicas: usize| {
        let id = id.clone();
        move |state: &State| {
            let latest = state.job(&id).and_then(|job| state.latest_deployment(job));
            latest.is_some_and(|one| one.status == DeploymentStatus::Successful)
                && state.live_of(&id).count() == replicas
                && state.live_of(&id).all(|alloc| alloc.available())
        }
    };
    ask(cluster, version("good", &checks));
    wait_for(cluster, "the service to grow", is_settled(4));

    ask(cluster, version(BROKEN, &checks));
    pass(cluster, between(0, 6000));
    partition(cluster, &[BUSY_PROXY]);
    maybe_change_leader(cluster);
    wait_for_alert(cluster, "ProxyDown");
    pass(cluster, between(5000, 20_000));
    cluster.kernel.network.restore_all();
    wait_for(cluster, "the revert", |state| {
        state.job(&id).is_some_and(|job| job.current().version > 2) && is_settled(4)(state)
    });

    partition(cluster, &[BUSY_PROXY]);
    pass(cluster, 30 * SECOND);
    cluster.kernel.network.restore_all();

    let pool = json!({ "class": CLASS, "min": HOSTS, "max": HOSTS, "webhook": PROVIDER, "boot_timeout": "5s" });
    ask(cluster, UserRequest::new("PUT", "/v1/pools/workers".to_owned(), pool));
    wait_for(cluster, "the pool", |state| {
        state.pools().all().any(|pool| pool.status.members.len() as u64 == HOSTS)
    });
    let first = cluster.read(|state| state.live_in(&id, 0).next().unwrap().node.clone());
    let first = (0..HOSTS).find(|host| host_name(*host) == first).unwrap();
    partition(cluster, &[first, (first + 1) % HOSTS].map(|host| [10, 0, 1, host as u8 + 1]));
    wait_for(cluster, "the first replica to be lost", |state| {
        state.live_in(&id, 0).all(|one| !one.available())
    });
    LOAD.set(1.0);
    maybe_change_leader(cluster);
    wait_for_alert(cluster, "PoolHalted");
    wait_for(cluster, "the service to shrink", is_settled(1));
    pass(cluster, 10 * SECOND);
    cluster.kernel.network.restore_all();
    wait_for(cluster, "the nodes to return", |state| {
        state.nodes().all(|node| node.state.as_str() == "ready")
    });

    ask(cluster, UserRequest::new("DELETE", "/v1/pools/workers".to_owned(), Value::Null));
    ask(
        cluster,
        UserRequest::new("DELETE", "/v1/projects/edge?cascade=true".to_owned(), Value::Null),
    );
    wait_for(cluster, "the end of the service", |state| {
        state.job(&id).is_none() && state.pools().all().next().is_none()
    });
    LOAD.set(0.0);
    wait_for(cluster, "the proxies to sign off", |state| {
        state.proxies().all().all(|one| one.state.as_str() == "left")
    });
    hosts.into_iter().for_each(|host| cluster.kernel.end(host, false));
    true
}
