//! `orch server recover` on the last server of a cluster, which is an hour behind.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::founding::{SERVERS, declare, wait_for_one_cluster};
use crate::support::{Cluster, LONG, Output, SHORT, orch_with, wait_until};

const HOUR: i64 = 3600;
const REFUSAL: &str = "server s2 has data from before the cluster was recovered";

fn recover(cluster: &Cluster, more: &[&str]) -> Output {
    let dir = cluster.member("s1").data_dir.display().to_string();
    let clock = cluster.clock_environment();
    let environment = Vec::from_iter(clock.iter().map(|(key, value)| (*key, value.as_str())));
    let arguments = ["server", "recover", "--data-dir", dir.as_str()];
    orch_with(&environment, &[&arguments[..], more].concat(), b"")
}

/// The ID and the start of a job's only running allocation.
fn running(cluster: &Cluster, job: &str) -> (u64, Value) {
    wait_until(&format!("{job} to run"), SHORT, || {
        let mut rows = cluster.allocations(job)?;
        rows.retain(|row| row["state"] == "running");
        let [row] = &rows[..] else { return Err(format!("{rows:?}")) };
        Ok((row["id"].as_str().unwrap()[1..].parse().unwrap(), row["started_at"].clone()))
    })
}

fn has_file(dir: &Path, name: &str) -> Result<(), String> {
    if dir.join(name).exists() { Ok(()) } else { Err(format!("{dir:?} has no {name}")) }
}

#[test]
fn the_last_server_continues_with_its_tasks_and_refuses_the_old_ones() {
    let mut cluster = Cluster::empty();
    declare(&mut cluster, &SERVERS);
    SERVERS.iter().for_each(|name| cluster.spawn(name));
    wait_for_one_cluster(&mut cluster);
    cluster.set_secure(true);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.proxy("p1", &[]);
    let job = |name: &str| format!("job: {name}\ncommand: sleep 600\nreplicas: 1\n");
    cluster.submit(&job("kept"));
    let placed = running(&cluster, "kept").0;
    recover(&cluster, &[]).code(1).says(&["in use"]);

    // An hour passes without s1, in which a job and a node are added.
    SERVERS.iter().for_each(|name| cluster.kill(name));
    cluster.set_clock(HOUR);
    ["s2", "s3"].iter().for_each(|name| cluster.spawn(name));
    ["s2", "s3"].iter().for_each(|name| cluster.wait_ready(name));
    for member in ["n1", "p1"] {
        cluster.restart(member);
    }
    cluster.submit(&job("late"));
    let late = running(&cluster, "late");
    let kept = running(&cluster, "kept");
    assert_eq!(kept.0, placed);
    cluster.agent("n2", &["--runtime", "process"]);
    let old_token = cluster.login("s2").unwrap().1;
    recover(&cluster, &["--switched-off", "s2,s3"]).code(1).says(&["is a leader"]);
    // With this clock, the certificates of the others are not valid.
    cluster.set_clock(-400 * 24 * HOUR);
    recover(&cluster, &["--switched-off", "s2,s3"]).code(1).says(&["status is unknown", "clock"]);
    cluster.set_clock(HOUR);

    cluster.kill("s2");
    cluster.wipe("s3");
    recover(&cluster, &[]).code(2).says(&["(1h ago)", "revocations", "--switched-off s2,s3"]);
    let signer = cluster.member("s1").data_dir.join("signer");
    let aside = cluster.path().join("signer");
    std::fs::rename(&signer, &aside).unwrap();
    recover(&cluster, &["--switched-off", "s2,s3"]).code(1).says(&["lacks the file `signer`"]);
    std::fs::rename(&aside, &signer).unwrap();
    recover(&cluster, &["--switched-off", "s2"]).code(1).says(&["s2,s3"]);
    let done = recover(&cluster, &["--switched-off", "s3,s2", "-o", "json"]).ok().json();
    assert_eq!(done["other_servers"], json!(["s2", "s3"]));
    has_file(Path::new(done["recovered"]["kept_in"].as_str().unwrap()), "raft").unwrap();

    cluster.start_member("s1");
    cluster.wait_for_node("n2", "ready");
    for member in ["n1", "p1"] {
        let dir = &cluster.member(member).data_dir;
        wait_until("the recovery to be remembered", LONG, || has_file(dir, "last-recovery"));
    }
    assert_eq!(cluster.http("s1").get("/v1/jobs/late").status, 404);
    assert_eq!(cluster.http("s1").with_token(Some(&old_token)).get("/v1/jobs").status, 401);
    cluster.submit(&format!("{}placement: {{ require: ['node.name == n1'] }}\n", job("new")));
    assert!(running(&cluster, "new").0 > late.0);
    assert_eq!(running(&cluster, "kept"), kept);
    cluster.orch(&["audit", "--what", "orch server"]).ok().says(&["from entry"]);

    // It still has the bootstrap secret.
    cluster.spawn("s2");
    assert!(!cluster.process("s2").wait(SHORT).success());
    assert!(cluster.log("s2").contains(REFUSAL), "{}", cluster.log("s2"));
    wait_until("an alert to name s2", SHORT, || {
        let alerts = cluster.http("s1").try_get("/v1/alerts?name=OldServerFound")?.text();
        if alerts.contains("server s2 has run") { Ok(()) } else { Err(alerts) }
    });

    cluster.wipe("s2");
    ["s2", "s3"].iter().for_each(|name| cluster.spawn(name));
    wait_for_one_cluster(&mut cluster);
    assert_eq!(running(&cluster, "kept"), kept);
}

#[test]
fn a_volume_that_has_moved_to_a_later_node_does_not_start_on_its_old_copy() {
    let mut cluster = Cluster::empty();
    cluster.server("s1", &["--node-timeout", "4s"]);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.submit("job: db\ncommand: sleep 600\nreplicas: 1\nvolumes: ['v:d']\n");
    running(&cluster, "db");
    // The node for this job joins in the lost writes.
    let late = |name: &str, rule: &str| {
        format!(
            "job: {name}\ncommand: sleep 600\nreplicas: 1\nvolumes: ['{name}:d']\n\
             placement: {{ require: ['{rule}'] }}\n"
        )
    };
    cluster.submit(&late("queue", "node.name == n2"));
    let data = cluster.member("s1").data_dir.clone();
    let copy = cluster.path().join("copy");
    cluster.stop("s1");
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    cluster.start_member("s1");
    cluster.agent("n2", &["--runtime", "process"]);
    running(&cluster, "queue");
    wait_until("the nodes to list their volumes", LONG, || {
        let listed = cluster.orch(&["volume", "ls"]);
        let is_listed = listed.code == 0 && listed.stdout.matches("present").count() == 2;
        if is_listed { Ok(()) } else { Err(listed.stdout + &listed.stderr) }
    });
    cluster.orch(&["volume", "move", "v", "--to", "n2"]).ok();

    ["s1", "n2"].iter().for_each(|name| cluster.kill(name));
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    recover(&cluster, &["--switched-off"]).ok();
    cluster.start_member("s1");
    let status_says = |cluster: &Cluster, job: &str, wanted: &str| {
        wait_until(wanted, LONG, || {
            let status = cluster.orch(&["status", job]).stdout;
            if status.contains(wanted) { Ok(()) } else { Err(status) }
        });
    };
    status_says(&cluster, "db", "a move has sent it to n2");
    status_says(&cluster, "queue", "orch volume confirm");
    let plan = cluster.orch(&["plan", &cluster.job_file(&late("new", "node.name == n1"))]);
    plan.says(&["a node that the cluster has forgotten"]);
    cluster.orch(&["volume", "confirm"]).ok();
    cluster.submit(&late("queue", "node.name == n1"));
    running(&cluster, "queue");
    cluster.start_member("n2");
    status_says(&cluster, "db", "has several copies");
    cluster.orch(&["volume", "status", "v"]).says(&["a move has sent it to n2"]);
    cluster
        .orch(&["volume", "ls", "-o", "json"])
        .says(&["volume v on n2 may have the newest data"]);
    cluster
        .orch(&["volume", "rm", "v", "--node", "n2", "--yes"])
        .code(4)
        .says(&["orch volume use v"]);
    status_says(&cluster, "queue", "volume queue has returned on n2");
}
