//! Services beside a step, its questions, and warm containers.

use serde_json::Value;

use super::{ended, run_until, step};
use crate::support::Cluster;
use crate::support::docker::{require_image, wait_for_removal};

const SERVICES: &str = r#"job: beside
steps:
  test:
    image: IMAGE
    run: wget -qO- http://web:8080/passwd; echo tokens=3 >> $ORCH_USAGE
    services:
      web:
        image: IMAGE
        command: [sh, -c, 'sleep 0.5; exec httpd -f -p 8080 -h /etc']
        healthcheck: { tcp: { number: 8080 }, interval: 100ms, start_period: 1m }
        stop_grace_period: 0s
  broken:
    run: 'true'
    services:
      db:
        command: [sh, -c, 'echo no password; exit 3']
        healthcheck: { command: ['false'], start_period: 1m }
"#;

const WARM: &str = r#"job: warm
steps:
  first:
    image: IMAGE
    warm: true
    environment: { LEFT: over }
    run: |
      setsid sleep 1000 &
      touch .litter /tmp/litter kept /marker
      echo pid=$! >> $ORCH_OUTPUT
      echo tokens=5 >> $ORCH_USAGE
      printf 'no line end'
    outputs: [pid]
    artifacts: [kept]
  second:
    needs: first
    image: IMAGE
    warm: true
    run: |
      test -e /marker
      test ! -e /proc/${{ steps.first.pid }}
      echo "found [$(ls -A)$(ls -A /tmp)$LEFT$(cat $ORCH_OUTPUT $ORCH_USAGE)]" >&2
      exit 7
  third:
    needs: { second: failed }
    image: IMAGE
    warm: true
    run: test ! -e /marker; sleep 1000
    timeout: 500ms
"#;

const QUESTION: &str = r#"job: asks
steps:
  it:
    image: IMAGE
    warm: true
    user: '1000'
    questions: { size: { type: number } }
    run: |
      echo host=$(hostname) >> $ORCH_OUTPUT
      echo "got $($ORCH_ASK size 'How many?')"
    outputs: [host]
"#;

fn only_cell<'v>(status: &'v Value, name: &str) -> &'v Value {
    &step(status, name)["shown"][0]
}

#[test]
fn steps_have_services_questions_and_warm_containers() {
    let image = require_image();
    let mut cluster = Cluster::single("auto");
    for file in [QUESTION, SERVICES, WARM] {
        cluster.orch(&["run", &cluster.job_file(&file.replace("IMAGE", image)), "-d"]).ok();
    }
    let says = |status: &Value, name: &str, text: &str| {
        assert!(only_cell(status, name)["message"].as_str().unwrap().contains(text), "{status:#}");
    };

    let status = ended(&cluster, "beside.1");
    assert_eq!(step(&status, "test")["state"], "succeeded", "{status:#}");
    says(&status, "broken", "db: exit code 3");
    cluster.orch(&["logs", "beside"]).ok().says(&["root:x:0", "no password"]);

    let status = ended(&cluster, "warm.1");
    says(&status, "second", "exit code 7");
    says(&status, "third", "500ms");
    let logs = cluster.orch(&["logs", "warm"]).ok();
    logs.says(&["| no line end", "| found [kept]"]);
    let costs = cluster.orch(&["runs", "--costs", "--csv"]).ok();
    costs.says(&["beside,,,tokens,3", "warm,,,tokens,5"]);

    // The step and its question outlast the agent.
    let asks = |status: &Value| only_cell(status, "it")["question"]["text"] == "How many?";
    let status = run_until(&cluster, "asks.1", asks);
    says(&status, "it", "orch runs signal asks.1 it --answer size=VALUE");
    cluster.kill("n1");
    cluster.orch(&["runs", "signal", "asks.1", "it", "--answer", "size=12"]).ok();
    cluster.start_member("n1");
    let status = ended(&cluster, "asks.1");
    assert_eq!(status["state"], "succeeded", "{status:#}");
    cluster.orch(&["logs", "asks"]).ok().says(&["got 12"]);
    let container = only_cell(&status, "it")["outputs"]["host"].as_str().unwrap();
    wait_for_removal(&format!("/containers/{container}/json"));

    let bench = ["bench", "workflow", "--image", image, "--steps", "1", "--length", "1ms"];
    cluster.orch(&bench).ok().says(&["cold", "warm", "P95"]);
}
