//! Mesos' API, as frameworks and tools use it.

mod access;
mod clients;
pub mod framework;
mod master;
mod offers;
mod tasks;

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::{Cluster, Http, Output, SHORT, wait_until};

const MESOS_PORT: u16 = 5050;
const ZOOKEEPER_PORT: u16 = 2181;
const SLEEP: &str = "exec sleep 1000";

/// Starts a server with Mesos' API and a ZooKeeper endpoint; returns the address of the API.
fn server(cluster: &mut Cluster, name: &str, more: &[&str]) -> SocketAddr {
    let host = cluster.add_server(name, more);
    for (flag, port) in [("--mesos-addr", MESOS_PORT), ("--zk-addr", ZOOKEEPER_PORT)] {
        cluster.arguments(name).extend([flag.to_owned(), host.port(port).to_string()]);
    }
    cluster.start_member(name);
    let address = host.port(MESOS_PORT);
    wait_until("Mesos' port", SHORT, || Http::new(address).try_get("/health"));
    address
}

/// One server, and a node `n1` with four cores for processes.
fn start() -> (Cluster, SocketAddr) {
    let mut cluster = Cluster::empty();
    let master = server(&mut cluster, "s1", &[]);
    cluster.agent("n1", &["--runtime", "process", "--cpu", "4", "--attr", "rack=7"]);
    (cluster, master)
}

/// Runs a command whose arguments have no spaces.
#[track_caller]
fn orch(cluster: &Cluster, line: &str) -> Output {
    cluster.orch(&line.split(' ').collect::<Vec<_>>())
}

/// Waits until a command prints a text.
#[track_caller]
fn wait_for_output(cluster: &Cluster, line: &str, part: &str) {
    wait_until(&format!("orch {line} to print {part:?}"), SHORT, || {
        let output = orch(cluster, line);
        if output.stdout.contains(part) { Ok(()) } else { Err(output.to_string()) }
    });
}

/// Reads a path until it is as wanted.
#[track_caller]
fn read_until(master: SocketAddr, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait_until(path, SHORT, || {
        let reply = Http::new(master).try_get(path)?;
        serde_json::from_slice(&reply.body).ok().filter(&is_wanted).ok_or_else(|| reply.text())
    })
}

/// The item of a list that has this name.
#[track_caller]
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    let found = list.as_array().into_iter().flatten().find(|item| item["name"] == name);
    found.unwrap_or_else(|| panic!("no {name} in {list}"))
}

/// An object with further fields.
fn with(mut object: Value, more: Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

fn scalar(name: &str, value: f64) -> Value {
    json!({ "name": name, "type": "SCALAR", "scalar": { "value": value }, "role": "*" })
}

fn resources(cpus: f64) -> Value {
    json!([scalar("cpus", cpus), scalar("mem", 32.0), scalar("disk", 0.0)])
}

/// A shell command with half a core.
pub fn task(id: &str, script: &str) -> Value {
    json!({
        "name": id, "task_id": { "value": id }, "resources": resources(0.5),
        "command": { "value": script },
    })
}

/// The cores of an offer.
fn cpus(offer: &Value) -> f64 {
    named(&offer["resources"], "cpus")["scalar"]["value"].as_f64().unwrap()
}

/// Fails unless a status has this state, and this text in one of its fields.
#[track_caller]
fn assert_status(status: &Value, state: &str, part: &str) {
    let matches = status["state"] == state && status.to_string().contains(part);
    assert!(matches, "expected {state} with {part:?}: {status}");
}
