//! Pools, with a provider that starts and stops real agents.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use crate::notifications::{Webhook, orch, wait_for_text};
use crate::support::{Cluster, LONG, LoopbackAddress, wait_until};

const WORKER: &[&str] = &["--runtime", "process", "--class", "worker", "--cpu", "1"];

fn names(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap()
}

#[test]
fn a_matrix_grows_a_pool_from_1_to_8_and_it_shrinks_with_no_step_lost() {
    let mut cluster = Cluster::empty();
    cluster.server("s1", &["--node-timeout", "4s"]);
    cluster.wait_for_voters(1);
    let address = LoopbackAddress::next().port(19001);
    let webhook = Webhook::start(address);
    let put = "pool put workers --class worker --min 1 --max 10 --grow-after 0s --shrink-after 1s";
    orch(&cluster, &format!("{put} --webhook http://{address}/hosts")).ok();

    let mut started = BTreeSet::new();
    let mut stopped = BTreeSet::new();
    let mut provide_until = |cluster: &mut Cluster, size: usize| {
        wait_until(&format!("{size} nodes"), LONG, || {
            for call in webhook.messages("/hosts") {
                for name in names(&call["start"]) {
                    if started.insert(name.clone()) {
                        cluster.add_agent(&name, WORKER);
                        cluster.spawn(&name);
                    }
                }
                for name in names(&call["stop"]) {
                    if stopped.insert(name.clone()) {
                        cluster.kill(&name);
                    }
                }
            }
            let pool = cluster.api().read("/v1/pools/workers")?;
            let is_done = pool["state"] == "steady" && pool["wanted"] == size;
            if is_done { Ok(()) } else { Err(pool.to_string()) }
        });
    };
    provide_until(&mut cluster, 1);
    assert_eq!(orch(&cluster, "pool status workers -o json").ok().json()["wanted"], 1);

    // Each cell fills a node, and runs until its file exists.
    let dir = cluster.path().display().to_string();
    let text = "job: grid
steps:
  cell:
    matrix: { n: [1, 2, 3, 4, 5, 6, 7, 8] }
    resources: { cpu: 1 }
    run: echo >> DIR/starts; until test -e DIR/end-${{ matrix.n }}; do sleep 0.2; done
";
    cluster.submit(&text.replace("DIR", &dir));
    provide_until(&mut cluster, 8);
    let starts = || fs::read(format!("{dir}/starts")).unwrap_or_default().len().to_string();
    wait_for_text("8", starts);
    let metrics = cluster.http("s1").get("/metrics").ok().body.to_vec();
    assert!(String::from_utf8_lossy(&metrics).contains("pool_wanted_nodes{pool=\"workers\"} 8"));

    for (cells, size) in [(1..=6, 2), (7..=8, 1)] {
        cells.for_each(|cell| fs::write(format!("{dir}/end-{cell}"), "").unwrap());
        provide_until(&mut cluster, size);
    }
    wait_for_text("succeeded", || {
        orch(&cluster, "runs status grid.1 -o json").json()["state"].to_string()
    });
    assert_eq!((starts().as_str(), started.len(), stopped.len()), ("8", 8, 7));
    assert_eq!(orch(&cluster, "node ls -o json").ok().json().as_array().unwrap().len(), 1);
    let events = cluster.http("s1").get("/v1/events?follow=false&limit=1000").ok().body.to_vec();
    let events = String::from_utf8_lossy(&events);
    assert!(events.contains("from 1 to 8 nodes") && !events.contains("NodeLost"), "{events}");
}

#[test]
fn a_job_is_asked_again_for_a_node_that_does_not_join() {
    let cluster = Cluster::single("process");
    let file = cluster.path().join("requests");
    let script = format!("printenv ORCH_POOL >> {}; true", file.display());
    cluster.run(&format!("job: hosts\ncommand: [sh, -c, '{script}']\n"));
    let put = "pool put spare --class spare --job hosts --boot-timeout 2s --max 1 --min";
    orch(&cluster, &format!("{put} 2")).says(&["min must be at most max"]);
    orch(&cluster, &format!("{put} 1")).ok();
    let call = wait_until("a second node to be requested", LONG, || {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let line = text.lines().find(|line| line.contains("spare-2")).unwrap_or_default();
        serde_json::from_str::<Value>(line).map_err(|_| text.clone())
    });
    assert_eq!(
        json!([call["size"], call["start"], call["stop"]]),
        json!([1, ["spare-2"], ["spare-1"]])
    );
    orch(&cluster, "status").says(&["warning: pool spare", "did not join"]);
    orch(&cluster, "pool rm spare").ok();
    orch(&cluster, "pool status spare").code(3);
}
