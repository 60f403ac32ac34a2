//! A cluster that ran with `--insecure` becomes secure without a stop, as the manual says.

use serde_json::json;

use crate::support::{Cluster, Http, LONG, wait_until};

#[test]
fn a_running_cluster_becomes_secure_server_by_server_then_agent_by_agent() {
    let mut cluster = Cluster::start(3);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.submit("job: web\ncommand: sleep 600\nreplicas: 1\n");
    for project in ["bank", "shop"] {
        let keys = "image: a\nreplicas: 0\nvolumes: ['data:/d']\nlogging: { driver: syslog }";
        cluster.submit(&format!("job: db\nproject: {project}\n{keys}\n"));
    }
    let started = wait_until("web to run", LONG, || {
        let rows = cluster.allocations("web")?;
        match rows.iter().find(|row| row["state"] == "running") {
            Some(row) => Ok(row["id"].clone()),
            None => Err(format!("{rows:?}")),
        }
    });

    // 1. Each server starts again with --accept-insecure: the first founds the authority, the others
    // join with a token.
    let replace = |cluster: &mut Cluster, name: &str, by: &[&str]| {
        let arguments = cluster.arguments(name);
        arguments.retain(|argument| argument != "--insecure" && argument != "--accept-insecure");
        arguments.extend(by.iter().map(|&word| word.to_owned()));
        cluster.stop(name);
        cluster.start_member(name);
    };
    // What it joined with is of no use to a server that founds the authority.
    cluster.arguments("s1").retain(|argument| argument != "--join");
    replace(&mut cluster, "s1", &["--accept-insecure"]);
    cluster.wait_for_voters(3);
    for name in ["s2", "s3"] {
        let token = cluster.join_token("s1", &json!({ "role": "server" }));
        let join = cluster.member("s1").address.port(7401).to_string();
        let by = ["--accept-insecure", "--token", &token, "--join", &join];
        cluster
            .arguments(name)
            .retain(|argument| argument != "--join" && !argument.ends_with(":7401"));
        let rpc = cluster.member(name).address.port(7401).to_string();
        let at =
            cluster.arguments(name).iter().position(|argument| argument == "--rpc-addr").unwrap();
        cluster.arguments(name).insert(at + 1, rpc);
        replace(&mut cluster, name, &by);
        cluster.wait_for_voters(3);
    }
    // Old clients still get answers.
    let clear = Http::new(cluster.api_address("s2"));
    clear.get("/v1/jobs").ok();

    // 2. Each agent starts again with a token.
    let token = cluster.join_token("s1", &json!({ "role": "agent" }));
    replace(&mut cluster, "n1", &["--token", &token]);
    cluster.wait_for_node("n1", "ready");

    // 3. Each server starts again without --accept-insecure.
    for name in ["s1", "s2", "s3"] {
        replace(&mut cluster, name, &[]);
        cluster.wait_for_voters(3);
    }
    let refused = clear.get("/v1/jobs");
    assert_eq!(refused.status, 403, "{}", refused.text());
    cluster.wait_for_node("n1", "ready");
    let rows = cluster.ps("web");
    let kept = rows.iter().any(|row| row["id"] == started && row["state"] == "running");
    assert!(kept, "the replica was replaced: {rows:?}");
    let exceptions = [
        "bank/db uses the log driver syslog (logging), without engine:job",
        "shop/db uses volume data of project bank",
    ];
    cluster.orch(&["status"]).ok().says(&exceptions);
    cluster.orch(&["project", "share", "bank", "--volume", "data", "--with", "shop"]).ok();
    let status = cluster.orch(&["project", "status", "shop"]).ok().says(&["shop/db uses the log"]);
    assert!(!status.stdout.contains(exceptions[1]), "{status}");
}
