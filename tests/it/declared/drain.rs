//! Workers: `--drain-on-stop`, probes, and an agent as PID 1.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{Cluster, Http, LoopbackAddress, SHORT, program, wait_until};

const WORKER: [&str; 4] = ["--runtime", "process", "--drain-on-stop", "1h"];
const WEB: &str = "job: web\nreplicas: 1\ncommand: sleep 1000\n";

fn node(cluster: &Cluster, name: &str) -> Option<Value> {
    let rows = cluster.orch(&["node", "ls", "-o", "json"]).ok().json();
    rows.as_array().unwrap().iter().find(|row| row["name"] == name).cloned()
}

/// Gives a member a port for probes, and returns its client.
fn add_probes(cluster: &mut Cluster, name: &str, address: LoopbackAddress) -> Http {
    let address = address.port(7403).to_string();
    cluster.set_environment(name, "ORCH_HEALTH_ADDR", Some(&address));
    Http::new(address)
}

#[track_caller]
fn wait_for_status(probes: &Http, path: &str, status: u16) {
    wait_until(&format!("{path} to answer {status}"), SHORT, || {
        let reply = probes.try_get(path)?;
        if reply.status == status { Ok(()) } else { Err(reply.text()) }
    });
}

#[test]
fn a_worker_exits_only_when_its_work_has_moved_or_finished() {
    let mut cluster = Cluster::secure(1);
    let address = cluster.add_agent("n1", &WORKER);
    let probes = add_probes(&mut cluster, "n1", address);
    cluster.start_member("n1");
    wait_for_status(&probes, "/readyz", 200);
    cluster.run(WEB).ok();
    let gate = cluster.path().join("gate");
    let script = format!("until test -e {}; do sleep 0.1; done", gate.display());
    cluster.submit(&format!("job: sum\nretries: 0\ncommand: [sh, -c, \"{script}\"]\n")).ok();
    let wait_for_replica = |cluster: &Cluster, job: &str, node: &str| {
        wait_until(&format!("{job} to run on {node}"), SHORT, || {
            let rows = cluster.allocations(job)?;
            let runs = rows.iter().any(|row| row["node"] == node && row["state"] == "running");
            if runs { Ok(()) } else { Err(format!("{rows:?}")) }
        });
    };
    wait_for_replica(&cluster, "sum", "n1");
    cluster.agent("n2", &["--runtime", "process"]);

    cluster.process("n1").signal(Signal::TERM);
    wait_for_replica(&cluster, "web", "n2");
    cluster.restart("s1");
    wait_for_replica(&cluster, "sum", "n1");
    assert_eq!((probes.get("/healthz").status, probes.get("/readyz").status), (200, 503));
    fs::write(gate, "").unwrap();
    assert!(cluster.process("n1").wait(SHORT).success());
    assert_eq!(node(&cluster, "n1"), None);
    // Its only run was removed with the node, and did not run again.
    let rows = cluster.orch(&["ps", "sum", "--all", "-o", "json"]).ok().json();
    assert_eq!(rows.as_array().unwrap().len(), 0, "{rows}");
    cluster.orch(&["status", "sum"]).ok().says(&["complete"]);
}

#[test]
fn a_restart_ends_the_agents_own_drain_but_not_an_operators() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &WORKER);
    cluster.run(WEB).ok();
    // The replica has no other node, so the drain lasts until the agent is killed.
    cluster.process("n1").signal(Signal::TERM);
    cluster.wait_for_node("n1", "draining");
    *cluster.arguments("n1").last_mut().unwrap() = "200ms".to_owned();
    cluster.restart("n1");
    cluster.wait_for_node("n1", "ready");

    // The deadline stops the replica.
    let rows = cluster.wait_healthy("web", 1);
    let task = rows[0]["container_id"].as_str().unwrap().replace("pid:", "/proc/");
    cluster.stop("n1");
    assert!(!fs::exists(task).unwrap());
    assert_eq!(node(&cluster, "n1"), None);
    cluster.start_member("n1");
    cluster.wait_healthy("web", 1);

    cluster.orch(&["node", "drain", "n1"]).ok();
    cluster.stop("n1");
    cluster.wait_for_node("n1", "left");
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "draining");
    cluster.stop("n1");
    assert_eq!(node(&cluster, "n1").unwrap()["eligible"], false);
}

#[test]
fn agents_and_proxies_get_ready_with_a_server_and_stay_ready_without() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    let agent = cluster.add_agent("n1", &["--runtime", "process"]);
    let proxy = cluster.add_proxy("p1", &[]);
    let all = [("n1", agent), ("p1", proxy)].map(|(name, address)| {
        let probes = add_probes(&mut cluster, name, address);
        cluster.start_member(name);
        wait_for_status(&probes, "/healthz", 200);
        assert_eq!((probes.get("/readyz").status, probes.get("/").status), (503, 404));
        probes
    });
    cluster.start_member("s1");
    all.iter().for_each(|probes| wait_for_status(probes, "/readyz", 200));
    cluster.stop("s1");
    assert_eq!(all.map(|probes| probes.get("/readyz").status), [200; 2]);
}

fn children(parent: u32) -> Vec<u32> {
    let line = format!("\nPPid:\t{parent}\n");
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let own = entries.filter(|entry| {
        fs::read_to_string(entry.path().join("status")).is_ok_and(|text| text.contains(&line))
    });
    own.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

#[test]
fn as_pid_1_an_agent_reaps_orphans_and_gets_its_signals() {
    let mut cluster = Cluster::start(1);
    let wrapper = cluster.path().join("contained");
    let unshare = "unshare --pid --kill-child --mount-proc";
    let script = format!("#!/bin/sh\nexec {unshare} {} \"$@\"\n", program().display());
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    cluster.add_agent("n1", &WORKER);
    cluster.set_binary("n1", Some(wrapper));
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");

    let init = children(cluster.process("n1").id())[0];
    let before = children(init);
    let enter = ["--pid", "--target", &init.to_string(), "sh", "-c", "sleep 1000 &"];
    assert!(Command::new("nsenter").args(enter).status().unwrap().success());
    let orphan = children(init).into_iter().find(|pid| !before.contains(pid)).unwrap();
    let terminate =
        |pid: u32| kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::TERM).unwrap();
    terminate(orphan);
    wait_until("the orphan to be reaped", SHORT, || {
        let now = children(init);
        if now == before { Ok(()) } else { Err(format!("{now:?}")) }
    });
    terminate(init);
    assert!(cluster.process("n1").wait(SHORT).success());
    assert_eq!(node(&cluster, "n1"), None);
}
