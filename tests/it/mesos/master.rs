//! How clients find the leader, and what tools read from it.

use orch::jute::request::WatchRequest;
use orch::jute::{Op, Reader};
use serde_json::{Value, json};

use super::framework::{Framework, request, send, subscription};
use super::{MESOS_PORT, SLEEP, ZOOKEEPER_PORT, named, read_until, start, task};
use crate::support::zookeeper_client::{Client, mode};
use crate::support::{Cluster, Http, SHORT, wait_until};

fn zookeeper(cluster: &Cluster, server: &str) -> Client {
    let address = cluster.member(server).address.port(ZOOKEEPER_PORT);
    wait_until("a ZooKeeper session", SHORT, || {
        Client::connect(address, 30_000).map_err(|error| error.to_string())
    })
}

/// The name and content of the only child of `/mesos`.
fn only_znode(cluster: &Cluster, server: &str) -> Result<(String, Value), String> {
    let mut client = zookeeper(cluster, server);
    let mut read = |op: Op, path: &str| match client.call(op, &WatchRequest { path, watch: false })
    {
        Ok(Ok(reply)) => Ok(reply),
        other => Err(format!("{path}: {other:?}")),
    };
    let names: Vec<String> = Reader::new(&read(Op::GetChildren, "/mesos")?).field().unwrap();
    let [name] = &names[..] else { return Err(format!("{names:?}")) };
    let data: String = Reader::new(&read(Op::GetData, &format!("/mesos/{name}"))?).field().unwrap();
    Ok((name.clone(), serde_json::from_str(&data).unwrap()))
}

/// Waits until the znode names one of these servers, and checks that all of them redirect to it.
/// Returns the names of that server and of the znode.
pub fn assert_all_name_the_leader(cluster: &Cluster, servers: &[String]) -> (String, String) {
    let address = |name: &str| cluster.member(name).address.port(MESOS_PORT);
    let (leader, znode, info) = wait_until("the leader's znode", SHORT, || {
        let (znode, info) = only_znode(cluster, &servers[0])?;
        let leader = servers.iter().find(|name| info["pid"] == format!("master@{}", address(name)));
        Ok((leader.ok_or_else(|| info.to_string())?, znode, info))
    });
    let master = address(leader);
    assert!(znode.starts_with("json.info_0"), "{znode}");
    assert_eq!(info["address"]["ip"], master.ip().to_string());
    assert_eq!(info["address"]["port"], MESOS_PORT);
    for name in servers {
        wait_until("a redirect to the leader", SHORT, || {
            let response = request(address(name), "HEAD /master/redirect", &[], "");
            match response.headers.get("location") {
                Some(to) if response.status == 307 && to.contains(&format!("//{master}")) => Ok(()),
                other => Err(format!("{} {other:?}", response.status)),
            }
        });
        // An exporter runs beside each master, and alerts unless the sum is 1.
        let elected = f64::from(name == leader);
        read_until(address(name), "/metrics/snapshot", |all| all["master/elected"] == elected);
        read_until(address(name), "/state", |all| all["leader"] == info["pid"]);
        if name != leader {
            let mut response = send(address(name), &[], &subscription("lost", json!({})));
            response.assert(307, "");
            assert!(
                response.headers["location"].ends_with(&format!("//{master}/api/v1/scheduler"))
            );
        }
    }
    (leader.clone(), znode)
}

#[test]
fn the_znode_is_written_on_request_and_never_beside_that_of_a_real_master() {
    let mut cluster = Cluster::empty();
    let master = super::server(&mut cluster, "s1", &[]);
    let event = send(master, &[], &subscription("early", json!({}))).event();
    // mesos-framework closes a stream that is silent for 10 seconds.
    assert!(event["subscribed"]["heartbeat_interval_seconds"].as_f64().unwrap() < 10.0);
    let mut client = zookeeper(&cluster, "s1");
    // Fails if orch has written it.
    client.create("/mesos", b"", mode::PERSISTENT);
    let real = json!({ "id": "5d1c", "pid": "master@192.0.2.1:5050", "version": "1.11.0" });
    let path = client.create("/mesos/json.info_", real.to_string().as_bytes(), mode::SEQUENTIAL);

    cluster.arguments("s1").extend(["--mesos-zk-path", "/mesos"].map(str::to_owned));
    cluster.restart("s1");
    wait_until("a warning about the other master", SHORT, || {
        let log = cluster.log("s1");
        if log.contains("a Mesos master is registered") { Ok(()) } else { Err(log) }
    });
    assert_eq!(only_znode(&cluster, "s1").unwrap().1, real);
    zookeeper(&cluster, "s1").delete(&path).unwrap();
    assert_all_name_the_leader(&cluster, &cluster.servers());
}

#[test]
fn read_endpoints_show_nodes_frameworks_and_jobs() {
    let (cluster, master) = start();
    cluster.submit("job: web\ncommand: [sleep, '1000']\nresources: { cpu: 1 }\n");
    cluster.wait_healthy("web", 1);
    let mut framework = Framework::subscribe(master, "etl", json!({}));
    framework.run(&task("load", SLEEP));
    framework.run(&task("broken", "exit 1"));
    framework.end("broken");

    let http = Http::new(master);
    for (name, key) in [
        ("state", "leader"),
        ("state-summary", "slaves"),
        ("slaves", "slaves"),
        ("tasks", "tasks"),
        ("frameworks", "frameworks"),
        ("metrics/snapshot", "master/elected"),
        ("version", "version"),
        ("roles", "roles"),
    ] {
        for (prefix, suffix) in
            [("", "/"), ("", ""), ("", ".json"), ("/master", ""), ("/master", ".json")]
        {
            let path = format!("{prefix}/{name}{suffix}");
            assert!(!http.get(&path).ok().value()[key].is_null(), "{path} lacks {key}");
        }
    }
    http.get("/health").ok();
    http.get("/").ok();
    http.get("/master/health").ok();

    let state = read_until(master, "/master/state.json", |state| {
        state["slaves"][0]["used_resources"]["cpus"] == 1.5
    });
    let node = &state["slaves"][0];
    assert!(node["id"] == "n1" && node["resources"]["cpus"] == 4.0, "{node}");
    assert_eq!(node["attributes"]["rack"], "7", "readers in Go refuse a number");
    assert_eq!(state["activated_slaves"], 1.0);
    let etl = named(&state["frameworks"], "etl");
    assert!(etl["id"] == framework.id["value"] && etl["active"] == true, "{etl}");
    for (task, state) in [
        (named(&named(&state["frameworks"], "marathon")["tasks"], "web.default"), "TASK_RUNNING"),
        (named(&etl["tasks"], "load"), "TASK_RUNNING"),
        (named(&etl["completed_tasks"], "broken"), "TASK_FAILED"),
    ] {
        assert!(task["state"] == state && task["slave_id"] == "n1", "{task}");
        assert_eq!(task["statuses"].as_array().unwrap().last().unwrap()["state"], state);
    }
    read_until(master, "/metrics/snapshot", |all| {
        all["master/tasks_running"] == 2.0 && all["master/cpus_used"] == 1.5
    });
    assert_eq!(named(&http.get("/roles").ok().value()["roles"], "*")["resources"]["cpus"], 1.5);
    assert_eq!(framework.launch(&task("invalid", ""))["state"], "TASK_ERROR");
    cluster.orch(&["stop", "etl", "--purge"]).ok();
    read_until(master, "/frameworks", |all| !all.to_string().contains("broken"));
    let all = http.get("/metrics/snapshot").ok().value();
    assert!(all["master/tasks_error"] == 1.0 && all["master/tasks_failed"] == 1.0, "{all}");
}
