//! The tables that came with formats 3 and 4, and what clients read of them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::super::fixtures::{MESOS_PORT, read};
use super::super::seen::forget;
use super::{file, orch, wait_for_output, wait_for_row};
use crate::mesos::framework::Framework;
use crate::mesos::task;
use crate::support::git_server::GitServer;
use crate::support::zookeeper_client::{Client, mode};
use crate::support::{Cluster, LoopbackAddress, wait_until};

/// Paths for the manifest, each with its fields that change while a server runs alone.
const READS: [(&str, &[&str]); 25] = [
    (
        "/frameworks?framework_id=etl-0001",
        &["active", "connected", "registered_time", "reregistered_time"],
    ),
    ("/v1/alert-rules?name=Broken", &[]),
    ("/v1/alert-rules?name=CrashLoop&project=shop", &[]),
    ("/v1/alerts?name=Always", &[]),
    ("/v1/alerts?name=NodeLost", &["annotations", "summary", "value"]),
    ("/v1/anomalies", &[]),
    ("/v1/backups/nightly", &["message"]),
    ("/v1/costs", &["since", "projection", "message"]),
    ("/v1/images?project=shop", &["copies", "problem"]),
    ("/v1/jobs/broken", &["message"]),
    ("/v1/jobs/elastic", &["message"]),
    ("/v1/networks", &[]),
    ("/v1/pools", &[]),
    ("/v1/projects/shop", &[]),
    ("/v1/proxies", &[]),
    ("/v1/receivers", &["queued"]),
    ("/v1/releases?project=shop", &["message"]),
    ("/v1/silences", &[]),
    ("/v1/sources/shop?project=shop", &["message"]),
    ("/v1/topic-limit", &[]),
    ("/v1/topics/orders?project=shop", &["oldest_seconds"]),
    ("/v1/topics/orders/messages?project=shop&from=1", &[]),
    ("/v1/tunnels", &[]),
    ("/v1/volume-moves", &["message"]),
    ("/v1/volume-operations", &["message"]),
];

const RULES: &str = r#"
groups:
- name: own
  interval: 1s
  rules:
  - { alert: Always, expr: vector(1), annotations: { summary: "it is {{ $value }}" } }
  - alert: Broken
    expr: vector(1) + on () (label_replace(vector(1), "a", "1", "", "") or vector(2))
"#;

/// One cell of `ask` runs, and the other one waits for what that leaves of the budget.
const PAID: &str = include_str!("../../../upgrade/jobs/paid.yaml");

/// Replica 2 holds 100 MiB.
const UNEVEN: &str = r#"
job: uneven
replicas: 3
command: [sh, -c, "head -c $((ORCH_INDEX / 2 * 100))M /dev/zero | tail -c 100M | sleep 100000"]
resources: { cpu: 0.1, memory: 256Mi }
"#;

const ELASTIC: &str = r#"
job: elastic
command: [sleep, "100000"]
resources: { cpu: 0.1, memory: 16Mi }
autoscale: { min: 1, max: 3, query: { expr: vector(20), per_replica: 10 } }
"#;

/// The replies to [`READS`].
pub fn reads(cluster: &Cluster) -> BTreeMap<String, Value> {
    let reply = |(path, passing): (&str, &[&str])| {
        let mut value = read(cluster, path);
        forget(&mut value, passing);
        (path.to_owned(), value)
    };
    READS.into_iter().map(reply).collect()
}

/// A node that is lost, and one whose alert has ended. Restarts the server.
pub fn lost_nodes(cluster: &mut Cluster) {
    let before = cluster.arguments("s1").clone();
    let flag = before.iter().position(|word| word == "--node-timeout").unwrap();
    cluster.arguments("s1")[flag + 1] = "5s".to_owned();
    cluster.restart("s1");
    for name in ["lost", "removed"] {
        cluster.agent(name, &["--runtime", "process"]);
        cluster.kill(name);
    }
    wait_for_output(cluster, "alert ls -o json", "\"removed\"");
    orch(cluster, "node remove removed");
    wait_for_row(cluster, "Notification::ReturnedNode");
    cluster.wait_for_node("lost", "lost");
    *cluster.arguments("s1") = before;
    cluster.restart("s1");
}

/// A session that a restore has ended, and whose client does not know it yet.
pub fn revoked_session(cluster: &Cluster, mut client: Client) {
    client.create("/locks", b"", mode::PERSISTENT);
    let saved = cluster.path().join("saved").display().to_string();
    orch(cluster, &format!("snapshot save {saved}"));
    client.create("/locks/held", b"", mode::EPHEMERAL);
    orch(cluster, &format!("snapshot restore {saved} --yes"));
}

/// The leader needs five minutes without a restart to find it.
pub fn start_anomaly(cluster: &Cluster) {
    cluster.submit(UNEVEN);
}

pub fn wait_for_anomaly(cluster: &Cluster) {
    wait_until("an anomaly", Duration::from_secs(600), || {
        let reply = read(cluster, "/v1/anomalies");
        if reply["items"][0].is_object() { Ok(()) } else { Err(reply.to_string()) }
    });
}

/// Rules, a silence, and a receiver whose first notification is not due for an hour.
pub fn alerts(cluster: &Cluster) {
    let nobody = LoopbackAddress::next().port(9);
    orch(cluster, &format!("alert receiver put ops --webhook http://{nobody}/ --group-wait 1h"));
    orch(cluster, &format!("alert put {} -p shop", file(cluster, "own.yaml", RULES)));
    orch(cluster, "alert disable CrashLoop -p shop");
    orch(cluster, "alert silence Always --for 24h --comment known -p shop");
}

/// A pool without nodes, and a service that has scaled itself.
pub fn scaling(cluster: &Cluster) {
    let nobody = LoopbackAddress::next().port(9);
    let limits = "--class spare --min 0 --max 3 --grow-after 1h";
    orch(cluster, &format!("pool put spare {limits} --webhook http://{nobody}/"));
    cluster.submit(ELASTIC);
    cluster.wait_healthy("elastic", 2);
}

pub fn budgets(cluster: &Cluster) {
    orch(cluster, "project set shop --budget tokens=90000 --budget-period month");
    cluster.submit(PAID);
    wait_for_row(cluster, "Budget::Hold");
}

/// A source that has applied a commit, and is suspended.
pub fn source(cluster: &Cluster) {
    let git = GitServer::start();
    git.commit("first", &[("synced.yaml", "job: synced\nimage: app:1\nreplicas: 0\n")]);
    orch(cluster, &format!("source put shop --git {} --ref main -p shop", git.url));
    orch(cluster, "source suspend shop -p shop");
}

/// A topic with messages that are acknowledged, unread and delayed.
pub fn topics(cluster: &Cluster) {
    for line in [
        "limit 2Gi",
        "create orders -p shop --keep 7d",
        "grant shop/orders --to lab --can subscribe",
        "publish shop/orders one --key customer --id first",
        "publish shop/orders two --subject orders.paid",
        "publish shop/orders three --delay 24h",
        "consume shop/orders --as invoices -p lab --count 1",
    ] {
        orch(cluster, &format!("topic {line}"));
    }
}

/// A framework with a running task, which has a day to come back.
pub fn framework(cluster: &Cluster) {
    let master = cluster.member("s1").address.port(MESOS_PORT);
    let info = json!({ "id": { "value": "etl-0001" }, "failover_timeout": 86_400 });
    let mut framework = Framework::subscribe(master, "etl", info);
    framework.run(&task("long", "exec sleep 100000"));
}
