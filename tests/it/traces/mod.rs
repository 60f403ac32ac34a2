//! Traces, as a collector built on Python's `opentelemetry-proto` receives them.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::registries::Registry;
use crate::support::{Cluster, LONG, LoopbackAddress, Process, SHORT, orch_with, wait_until};

const TRACE: &str = "0123456789abcdef0011223344556677";
const CALLER: &str = "00000000000000a1";
const SECRET: &str = "not-for-spans";

const RELEASE: &str = "\
job: release
steps:
  build:
    run: echo in $TRACEPARENT not-for-spans; test $ORCH_ATTEMPT = 2
    retry: { attempts: 1, delay: 1s..1s }
  approve: { needs: build, gate: approve }
  ship:
    needs: approve
    environment: { TRACEPARENT: mine }
    run: echo in $TRACEPARENT not-for-spans; exit 3
";

fn start_receiver(cluster: &Cluster, address: LoopbackAddress) -> Process {
    let python = Path::new(env!("CARGO_TARGET_TMPDIR")).join("marathon-python/bin/python");
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/traces/receiver.py"));
    command.arg(address.ip().to_string()).args(["4318", SECRET]);
    Process::start("the collector", &mut command, &cluster.path().join("spans"))
}

/// Waits for a span of the trace with these fields.
#[track_caller]
fn find(receiver: &Process, fields: &Value) -> Value {
    wait_until(&format!("a span with {fields}"), LONG, || {
        let log = receiver.log();
        let has_fields = |span: &Value| {
            span["trace"] == TRACE
                && fields.as_object().unwrap().iter().all(|(key, value)| span[key] == *value)
        };
        let found = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .find(has_fields);
        found.ok_or(log)
    })
}

#[track_caller]
fn wait_for_warning(cluster: &Cluster, text: &str) {
    wait_until(text, SHORT, || {
        let status = cluster.orch(&["status"]).stdout;
        if status.contains(text) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn a_trace_stays_connected_through_a_follower_and_a_new_leader() {
    let registry = Registry::start();
    let address = LoopbackAddress::next();
    let mut cluster = Cluster::empty();
    let headers = cluster.path().join("headers").display().to_string();
    std::fs::write(&headers, format!("Authorization: Bearer {SECRET}\n")).unwrap();
    for (name, path) in [("s1", ""), ("s2", "/v1/traces"), ("s3", "/")] {
        let url = format!("http://{}{path}", address.port(4318));
        cluster.server(name, &["--otlp-endpoint", &url, "--otlp-headers-file", &headers]);
    }
    cluster.wait_for_voters(3);
    cluster.add_agent("n1", &["--runtime", "docker"]);
    cluster.set_environment("n1", "ORCH_DOCKER_CONFIG", Some(&registry.login()));
    cluster.start_member("n1");
    cluster.agent("n2", &["--runtime", "process"]);
    cluster.wait_for_node("n1", "ready");
    let leader = cluster.leader();
    let follower = cluster.servers().into_iter().find(|name| *name != leader).unwrap();
    let url = format!("http://{}", cluster.api_address(&follower));
    let parent = format!("00-{TRACE}-{CALLER}-01");
    let environment = [("ORCH_ADDR", url.as_str()), ("TRACEPARENT", parent.as_str())];

    // The collector accepts connections and never answers; then it is gone.
    let silent = TcpListener::bind(address.port(4318)).unwrap();
    orch_with(&environment, &["run", "--detach", &cluster.job_file(RELEASE)], b"").ok();
    let web = cluster.job_file(&format!(
        "job: web\nreplicas: 1\nimage: {}\ncommand: [sleep, '1000']\nstop_signal: SIGKILL\n\
         network_mode: none\nupdate: {{ min_healthy: 0s }}\nenvironment: {{ KEY: {SECRET} }}\n",
        registry.image()
    ));
    orch_with(&environment, &["run", &web], b"").ok();
    drop(silent);
    wait_for_warning(&cluster, "no response from the collector");

    let receiver = start_receiver(&cluster, address);
    let child = |parent: &Value, name: &str, failed: bool| {
        let span =
            find(&receiver, &json!({"parent": parent["id"], "name": name, "failed": failed}));
        assert!(span["start"].as_u64() > Some(0) && span["start"].as_u64() <= span["end"].as_u64());
        span
    };
    let request_of = |span: &Value| {
        find(&receiver, &json!({"id": span["parent"], "parent": CALLER, "orch.server": follower}))
    };
    let deployment = find(&receiver, &json!({"name": "deployment web", "service.name": "orch"}));
    let request = request_of(&deployment);
    assert_eq!(request["name"], "POST /v1/jobs");
    child(&request, "commit", false);
    let replica = child(&deployment, "replica web", false);
    for phase in ["placement", "image pull", "start", "readiness"] {
        child(&replica, phase, false);
    }

    let second = find(&receiver, &json!({"name": "attempt build", "orch.attempt": 2}));
    cluster.stop(&leader);
    cluster.orch(&["runs", "approve", "release.1", "approve"]).ok();
    let run = find(&receiver, &json!({"name": "run release", "failed": true}));
    request_of(&run);
    let build = child(&run, "step build", false);
    assert_eq!(second["parent"], build["id"]);
    assert_eq!(child(&build, "attempt build", true)["orch.attempt"], 1);
    child(&run, "step approve", false);
    let ship = child(&child(&run, "step ship", true), "attempt ship", true);
    assert_eq!(ship["process.exit.code"], 3);
    child(&ship, "execution", true);
    let own = format!("in 00-{TRACE}-{}-01", second["id"].as_str().unwrap());
    cluster.orch(&["logs", "release.1"]).ok().says(&[&own, "in mine"]);
    assert!(!receiver.log().contains(SECRET));
}

#[test]
fn a_grpc_port_is_named_in_the_status() {
    let mut cluster = Cluster::empty();
    // Its own port for members is one.
    let grpc = cluster.add_server("s1", &[]).port(7401);
    cluster.arguments("s1").push(format!("--otlp-endpoint=http://{grpc}"));
    cluster.start_member("s1");
    cluster.wait_for_voters(1);
    cluster.submit("job: web\nreplicas: 1\ncommand: [sleep, '1000']\n");
    wait_for_warning(&cluster, "is a gRPC port");
}
