//! Servers that fail in part: one that can't be called, and one whose disk hangs.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::preload::{Preload, set_fault};
use super::servers::{Servers, Setup};
use crate::support::{Cluster, LONG, SHORT, wait_until};

/// Whether the rows of servers show this fault of `failing`, and another server as the leader.
fn check_replaced(rows: &[Value], failing: &str, fault: &str) -> Result<(), String> {
    let is_shown = rows.iter().any(|row| row["name"] == failing && row["fault"] == fault);
    let is_led = rows.iter().any(|row| row["name"] != failing && row["role"] == "leader");
    if is_shown && is_led { Ok(()) } else { Err(format!("{rows:?}")) }
}

fn check_contains(text: String, wanted: &str) -> Result<(), String> {
    if text.contains(wanted) { Ok(()) } else { Err(text) }
}

/// The value of a series in the text of `/metrics`.
fn series(metrics: &str, name: &str) -> Option<u64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

fn servers_with_agent(count: usize) -> (Servers, usize) {
    let mut servers = Servers::start(Setup { count, ..Setup::default() });
    servers.agent("n1", &[]);
    let leader = wait_until("a leader", SHORT, || servers.leader().ok_or("none".to_owned()));
    wait_for_agent(&servers, leader);
    (servers, leader)
}

fn wait_for_agent(servers: &Servers, at: usize) {
    wait_until("the agent to connect", LONG, || {
        let metrics = String::from_utf8(servers.http("GET", at, "/metrics")?.1).unwrap();
        let connected = series(&metrics, "orch_agents_connected");
        if connected == Some(1) { Ok(()) } else { Err(format!("{connected:?}")) }
    });
}

fn wait_for_alert(servers: &Servers, at: usize, failing: &str) {
    wait_until("the alert", LONG, || {
        let alerts = servers.orch(at, &["alert", "ls", "-o", "json"]).stdout;
        check_contains(alerts, &format!("server {failing} is failing: other servers"))
    });
}

fn assert_no_node_was_lost(servers: &Servers, at: usize) {
    let events = servers.orch(at, &["events", "-o", "json"]).ok().stdout;
    assert!(!events.contains("lost"), "{events}");
}

#[test]
fn a_leader_that_can_not_be_called_hands_over_and_loses_no_node() {
    let (mut servers, old) = servers_with_agent(3);
    let name = servers.name(old).to_owned();
    servers.block_calls(old);
    for at in 0..3 {
        wait_until("each server to show the fault and another leader", SHORT, || {
            let page = servers.json(at, "/v1/servers")?;
            check_replaced(page["items"].as_array().unwrap(), &name, "unreachable")
        });
    }
    let other = (old + 1) % 3;
    assert_eq!(servers.http("GET", old, "/readyz").unwrap().0, 503);
    assert_eq!(servers.http("GET", old, "/v1/nodes").unwrap().0, 503);
    servers.orch(other, &["server", "ls"]).ok().says(&["FAULT", "can't call it"]);
    servers.orch(other, &["var", "put", "k", "v"]).ok();
    wait_for_alert(&servers, other, &name);
    wait_for_agent(&servers, servers.leader().unwrap());
    assert_no_node_was_lost(&servers, other);

    servers.heal();
    servers.wait_ready(old);
    wait_until("it to lead again", SHORT, || servers.lead(old));
}

#[test]
#[ignore = "scripts/test --slow failing-servers"]
fn without_a_successor_a_leader_that_can_not_be_called_stays_and_loses_no_node() {
    let (mut servers, leader) = servers_with_agent(2);
    let name = servers.name(leader).to_owned();
    servers.block_calls(leader);
    wait_for_alert(&servers, leader, &name);
    assert_eq!(servers.http("GET", leader, "/readyz").unwrap().0, 503);
    // Nothing is to happen, for three times the node timeout.
    std::thread::sleep(std::time::Duration::from_secs(24));
    servers.orch(leader, &["var", "put", "k", "v"]).ok();
    servers.heal();
    (0..2).for_each(|at| servers.wait_ready(at));
    wait_for_agent(&servers, leader);
    assert_no_node_was_lost(&servers, leader);
}

/// Starts a server whose disk can hang, and returns the pipe that controls the disk.
fn start_preloaded(cluster: &mut Cluster, preload: &Preload, name: &str) -> PathBuf {
    cluster.add_server(name, &[]);
    let control = cluster.path().join(format!("{name}.control"));
    let data = cluster.member(name).data_dir.clone();
    for (key, value) in preload.environment("orch", &data, &control) {
        cluster.set_environment(name, key, Some(&value));
    }
    cluster.start_member(name);
    control
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_refuses_requests() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let preload = Preload::build(cluster.path());
    let disks = ["s1", "s2", "s3"].map(|name| start_preloaded(&mut cluster, &preload, name));
    cluster.wait_for_voters(3);
    let transfer_to_first = |cluster: &Cluster| {
        wait_until("s1 to lead", SHORT, || {
            let done = cluster.orch_at("s1", &["server", "transfer", "s1"]);
            if done.code == 0 { Ok(()) } else { Err(done.to_string()) }
        });
    };
    transfer_to_first(&cluster);
    let first = cluster.http("s1");

    // The disk of s3 is idle, so that only a check before the transfer can find its fault.
    set_fault(&disks[2], "hang 1");
    let refused = cluster.orch_at("s1", &["server", "transfer", "s3"]);
    assert!(refused.code != 0 && refused.stderr.contains("can't take over"), "{refused}");
    set_fault(&disks[2], "hang 0");

    set_fault(&disks[0], "hang 1");
    cluster.orch_at("s2", &["var", "put", "k", "v"]).ok();
    for server in cluster.servers() {
        wait_until("each server to show the fault and another leader", SHORT, || {
            check_replaced(&cluster.server_rows(&server)?, "s1", "disk_stalled")
        });
    }
    // The last two have rows in the audit log, which hangs too.
    let write = first.json("PUT", "/v1/variables/k", &json!(2));
    for reply in [first.get("/readyz"), first.get("/v1/variables/k"), write] {
        assert!(reply.status == 503 && reply.text().contains("its disk"), "{}", reply.text());
    }
    first.get("/v1/variables/k?consistency=stale").ok();
    wait_until("the alert", LONG, || {
        let alerts = cluster.orch_at("s2", &["alert", "ls", "-o", "json"]).stdout;
        check_contains(alerts, "server s1 is failing: its disk")
    });

    set_fault(&disks[0], "hang 0");
    cluster.wait_ready("s1");
    transfer_to_first(&cluster);
}

#[test]
#[ignore = "scripts/test --slow failing-servers"]
fn a_busy_leader_with_a_slow_disk_causes_no_election() {
    const JOBS: u64 = 200;
    const REPLICAS: u64 = 1000;
    let mut cluster = Cluster::empty();
    let preload = Preload::build(cluster.path());
    for (name, micros) in [("s1", "300000"), ("s2", "20000"), ("s3", "20000")] {
        cluster.add_server(name, &[]);
        for (key, value) in preload.clock(0) {
            cluster.set_environment(name, key, Some(&value));
        }
        cluster.set_environment(name, "FAULTS_DELAY", Some(micros));
        cluster.start_member(name);
    }
    cluster.wait_for_voters(3);
    assert_eq!(cluster.leader(), "s1");
    let value = |cluster: &Cluster, server: &str, name: &str| {
        let metrics = cluster.http(server).timeout(LONG).get("/metrics").ok().text();
        series(&metrics, name).unwrap_or_default()
    };
    let term = value(&cluster, "s1", "orch_raft_term");
    cluster.add_agent("sim", &["--simulate", "1000", "--cpu", "64", "--memory", "256Gi"]);
    cluster.start_member("sim");
    for number in 0..JOBS {
        cluster.submit(&format!(
            "job: web-{number}\nreplicas: {REPLICAS}\ncommand: [serve]\n\
             resources: {{ cpu: 0.1, memory: 64Mi }}\n"
        ));
    }
    wait_until("all replicas to run", LONG * 10, || {
        let running = value(&cluster, "s1", "orch_allocations{status=\"running\"}");
        if running >= JOBS * REPLICAS { Ok(()) } else { Err(running.to_string()) }
    });
    for server in cluster.servers() {
        assert_eq!(value(&cluster, &server, "orch_raft_term"), term, "{server}");
        let log = cluster.log(&server);
        let fault = log.lines().find(|line| line.contains("is failing"));
        assert_eq!(fault, None);
    }
}
