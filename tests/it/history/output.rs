//! Output that is kept after its container and its job are gone.

use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, wait_until};

#[test]
fn output_outlives_containers_and_jobs() {
    let cluster = Cluster::single("docker");
    let image = require_image();
    let job = |text: &str| {
        format!(
            "job: web\nimage: {image}\nreplicas: 1\nstop_signal: SIGKILL\n\
             command: [sh, -c, '{text}; exec sleep 1d']\nlogs: {{ keep: 1d, size: 10Mi }}\n"
        )
    };
    let first = r#"echo begin; echo "{\"level\":\"error\",\"n\":1}"; echo level=info n=2 >&2"#;
    cluster.run(&job(first));
    cluster.run(&job("echo second"));
    // Where replicas ran is noted every 15 seconds.
    wait_until("both to be on the map", LONG, || {
        let reply = cluster
            .http("s1")
            .get("/prometheus/api/v1/series?match[]=orch_allocation_info%7Borch_job=%22web%22%7D");
        let text = reply.text();
        let has = |version: u32| text.contains(&format!("\"version\":\"{version}\""));
        if has(1) && has(2) { Ok(()) } else { Err(text) }
    });
    let logs = |arguments: &[&str]| {
        let output = cluster.orch(&[&["logs", "web"], arguments].concat()).ok();
        output.stdout.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    // The first one may still be stopping.
    wait_until("only the second to run", LONG, || {
        let now = logs(&[]);
        if now == ["second"] { Ok(()) } else { Err(format!("{now:?}")) }
    });
    let all = logs(&["--since", "1h"]);
    // The engine doesn't keep the order between the two streams.
    assert_eq!((all.len(), all.last().map(String::as_str)), (4, Some("second")), "{all:?}");
    cluster.orch(&["stop", "web", "--purge"]).ok();
    wait_until("the job to be deleted", LONG, || {
        let reply = cluster.api().try_get("/v1/jobs/web")?;
        if reply.status == 404 { Ok(()) } else { Err(reply.text()) }
    });
    cluster.orch(&["status", "web"]).code(3);
    wait_until("its output to be read all the same", LONG, || {
        let output = cluster.orch(&["logs", "web", "--since", "1h"]);
        if output.stdout.lines().count() == 4 { Ok(()) } else { Err(output.to_string()) }
    });
    assert_eq!(logs(&["--since", "1h", "--where", "level=error"]).len(), 1);
    assert_eq!(logs(&["--since", "1h", "--where", "level=info", "--where", "n=2"]).len(), 1);
    assert_eq!(logs(&["--since", "1h", "--grep", "^sec"]), ["web.0 | second"]);
    cluster.orch(&["logs", "-p", "default", "--grep", "^sec"]).ok().says(&["web.0 | second"]);
    cluster.orch(&["logs", "web", "--since", "2h", "--until", "1h"]).code(3);
    cluster
        .orch(&["logs", "web", "--where", "level"])
        .code(4)
        .says(&["--where level: use FIELD=VALUE"]);
}
