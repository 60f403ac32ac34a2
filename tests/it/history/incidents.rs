//! Failures of real tasks are remembered after the tasks run again.

use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, wait_until};

#[test]
fn a_crash_a_kill_for_memory_and_a_failed_scrape_are_reported() {
    let cluster = Cluster::single("docker");
    // A restart keeps the container's files. Nothing listens on the port.
    cluster.submit(&format!(
        r#"job: billing
image: {}
replicas: 1
stop_signal: SIGKILL
resources: {{ memory: 16Mi }}
ports: {{ http: 8080 }}
metrics: http
command:
  - sh
  - -c
  - |
    if mkdir /1 2>/dev/null; then sleep 1; exec tail /dev/zero; fi
    if mkdir /2 2>/dev/null; then echo panic: no database; exit 1; fi
    exec sleep 1d
"#,
        require_image()
    ));
    let status = wait_until("the third start and its first scrape", LONG, || {
        let status = cluster.api().read("/v1/jobs/billing")?;
        let is_there = status["restarts"] == 2
            && status["state"] == "running"
            && status["warnings"].is_array();
        if is_there { Ok(status) } else { Err(status.to_string()) }
    });
    assert_eq!(status["oom_kills"], 1);
    cluster.orch(&["status", "billing"]).ok().says(&[
        "is running: 1 of 1 replicas ready; restarted 2 times in",
        "killed for memory once; last: exit code 1",
        "| panic: no database",
        "warning: can't scrape the metrics of billing.0",
    ]);
    cluster.orch(&["status"]).ok().says(&["restarted 2 times"]);
    let command = status["incidents"][0]["next_step"]["command"].as_str().unwrap();
    cluster
        .orch(&command.split(' ').skip(1).collect::<Vec<_>>())
        .ok()
        .says(&["panic: no database"]);

    let failures = cluster.orch(&["events", "--failures", "--find", "Billing.0"]).ok();
    assert_eq!(failures.stdout.lines().count(), 2, "{failures}");
    failures.says(&["out of memory: killed at its limit of 16Mi", "exit code 1"]);
    assert_eq!(cluster.orch(&["events", "--until", "1h"]).ok().stdout, "");
    cluster.orch(&["events", "--since", "1m", "--until", "1h"]).code(4).says(&["swap them"]);
    let http = cluster.http("s1");
    let page = http.get("/v1/events?follow=false&change=exited&last=true&limit=1").ok().value();
    assert_eq!(
        (&page["items"][0]["message"], &page["earlier"]),
        (&"exit code 1".into(), &1.into())
    );
    for name in ["container_oom_events_total", "orch_job_oom_kills_total"] {
        wait_until(name, LONG, || {
            let reply = http.get(&format!("/prometheus/api/v1/query?query={name}")).value();
            if reply["data"]["result"][0]["value"][1] == "1" {
                Ok(())
            } else {
                Err(reply.to_string())
            }
        });
    }
    cluster.orch(&["stop", "billing", "--wait"]).ok();
    cluster.orch(&["events", "--find", "exited"]).ok().says(&["stopped as requested"]);
}
