//! `orch agent --simulate`.

use crate::support::{Cluster, LONG, SHORT, wait_until};

#[test]
fn simulated_nodes_take_ordinary_jobs_and_never_mix_with_real_ones() {
    let mut cluster = Cluster::secure(3);
    cluster.add_agent("sim", &["--simulate", "3", "--gpus", "1", "--attr", "zone=a"]);
    cluster.start_member("sim");
    for node in ["sim-1", "sim-2", "sim-3"] {
        cluster.wait_for_node(node, "ready");
    }
    cluster.orch(&["node", "ls", "-o", "json"]).ok().says(&["simulated.invalid"]);
    let web = "job: web\nreplicas: 3\nimage: web:1\nresources: { gpu: 1 }\n\
               placement: { require: [attr.zone == a] }\n";
    cluster.submit(web).ok();
    cluster.wait_healthy("web", 3);

    cluster.add_agent("real", &["--runtime", "process"]);
    cluster.start_member("real");
    wait_until("the real agent to be refused", SHORT, || {
        let log = cluster.log("real");
        if log.contains("has simulated nodes") { Ok(()) } else { Err(log) }
    });
    cluster.kill("real");

    // The runs need the GPUs, which are free once the next leader has had the service stopped.
    let leader = cluster.leader();
    cluster.stop(&leader);
    cluster.orch(&["stop", "web"]).ok();
    let sum = "job: sum\ncompletions: 3\nparallelism: 3\ncommand: sleep 1000\n\
               resources: { gpu: 1 }\n";
    cluster.submit(sum).ok();
    wait_until("the runs to complete", LONG, || {
        let rows = cluster.api().read("/v1/allocations?job=sum&all=true")?["items"].take();
        let complete = rows.as_array().unwrap().iter().filter(|row| row["state"] == "complete");
        if complete.count() == 3 { Ok(()) } else { Err(rows.to_string()) }
    });

    cluster.stop("sim");
    cluster.start_member("real");
    cluster.wait_for_node("real", "ready");
    cluster.start_member("sim");
    assert!(!cluster.process("sim").wait(SHORT).success());
    assert!(cluster.log("sim").contains("has real nodes"));
}
