//! What steps are given, what they leave, and how they are tried again.

use std::io::{Read, Write};
use std::net::TcpListener;

use super::{ended, run, run_until, step};
use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, wait_until};

const RELEASE: &str = "\
job: release
inputs: { tag: { type: string, default: latest }, size: { type: number } }
steps:
  build:
    run: |
      if false | cat; then echo the pipe has hidden a failure; exit 1; fi
      mkdir -p dist/deep
      echo \"made ${{ inputs.tag }}\" > dist/deep/site.txt
      echo digest=sha256:abc >> $ORCH_OUTPUT
      echo \"count=${{ inputs.size * 2 }}\" >> $ORCH_OUTPUT
    outputs: { digest: string, count: number }
    artifacts: [dist/]
    placement: { require: [\"node.name == a1\"] }
  test:
    needs: build
    matrix: { os: [debian, alpine] }
    run: grep made dist/deep/site.txt && echo \"on ${{ matrix.os }}\"
    placement: { require: [\"node.name == a2\"] }
  ship:
    needs: test
    when: steps.build.count == 6
    job: web
    set: { environment: { DIGEST: '${{ steps.build.digest }}' } }
  never: { needs: test, when: steps.build.count > 6, run: exit 1 }
";

#[test]
fn files_and_values_pass_from_step_to_step_across_nodes() {
    let mut cluster = Cluster::start(1);
    for node in ["a1", "a2"] {
        cluster.agent(node, &["--runtime", "process"]);
    }
    cluster
        .run("job: web\nreplicas: 1\ncommand: [sh, -c, 'exec sleep 1000']\nstop_grace: 1s\n")
        .ok();
    let file = cluster.job_file(RELEASE);
    // A required input is missing, and nothing is started.
    cluster.orch(&["run", &file]).code(4).says(&["size", "-i size="]);
    cluster.orch(&["run", &file, "-i", "size=big"]).code(4).says(&["size", "number"]);
    cluster.orch(&["run", &file, "-i", "size=3", "-i", "sise=3"]).code(4).says(&["sise", "size"]);
    let reported = cluster.orch(&["run", &file, "-i", "size=3", "-i", "tag=1'; exit 1; '"]).ok();
    reported.says(&["release.1 has succeeded", "build", "test (2/2)", "digest=sha256:abc"]);
    let status = ended(&cluster, "release.1");
    assert_eq!(step(&status, "never")["state"], "skipped");
    assert_eq!(step(&status, "ship")["state"], "succeeded");
    assert_eq!(step(&status, "test")["shown"][1]["node"], "a2");
    let web = cluster.orch(&["inspect", "web", "-o", "json"]).ok().json();
    assert!(web.to_string().contains("sha256:abc"), "{web}");
    // Whatever was given is text, not a part of the script.
    let logs = cluster.orch(&["logs", "release.1"]).ok();
    let mut lines: Vec<_> = logs.stdout.lines().collect();
    // Both cells print at the same time.
    lines.sort_unstable();
    assert_eq!(lines.len(), 4, "{lines:?}");
    assert_eq!(lines[..2], ["test.0 | made 1'; exit 1; '", "test.0 | on debian"], "{lines:?}");
    let ledger = cluster.orch(&["runs", "ledger", "release.1"]).ok();
    ledger.says(&["created", "build", "attempt 1 on a1", "test.1", "succeeded"]);
}

#[test]
fn an_attempt_goes_on_where_the_last_one_was() {
    let cluster = Cluster::single("process");
    let script = "n=$(cat $ORCH_CHECKPOINT/n 2>/dev/null || echo 0); n=$((n+1)); \
                  echo $n > $ORCH_CHECKPOINT/n; echo \"attempt $n\"; echo n=$n > $ORCH_OUTPUT; test $n = 3";
    let reported = cluster.run(&format!(
        "job: again\nsteps:\n  it:\n    run: '{script}'\n    outputs: [n]\n    \
         retry: {{ attempts: 5, delay: 100ms }}\n"
    ));
    reported.ok().says(&["again.1 has succeeded", "n=3"]);
    // Without bash, Debian 12 has no shell with `pipefail`.
    let without_bash = |script: &str| {
        let step = format!("{{ run: '{script}', environment: {{ PATH: /nowhere }} }}");
        run(&cluster, &format!("job: piped\nsteps:\n  it: {step}\n"))
    };
    without_bash("false | true").code(1).says(&["piped.1 has failed"]);
    without_bash("false || true").ok();
    // What hangs has failed, and a failure that is not to be retried is none to retry.
    let reported = run(
        &cluster,
        "job: hangs\nsteps:\n  it: { run: 'echo begun; exec sleep 1000', heartbeat: 1s, \
         retry: { attempts: 3, on: [exit] } }\n  next: { needs: it, run: 'true' }\n",
    );
    reported.code(1).says(&[
        "hangs.1 has failed",
        "no sign of life",
        "begun",
        "orch runs retry hangs.1",
    ]);
    let status = ended(&cluster, "hangs.1");
    assert_eq!(step(&status, "it")["shown"][0]["attempt"], 1);
    assert_eq!(step(&status, "next")["state"], "skipped");
}

#[test]
fn a_failed_run_is_reported_and_goes_on_from_the_step_that_failed() {
    let cluster = Cluster::single("process");
    let hook = TcpListener::bind("127.0.0.1:0").unwrap();
    let marker = cluster.path().join("repaired");
    let file = format!(
        "job: fragile\non_failure: {{ webhook: 'http://{}/hook' }}\nsteps:\n  \
         first: {{ run: echo once }}\n  second: {{ needs: first, run: test -e {} }}\n",
        hook.local_addr().unwrap(),
        marker.display()
    );
    run(&cluster, &file).code(1).says(&["second", "exit"]);
    let (mut caller, _) = hook.accept().unwrap();
    let mut text = Vec::new();
    while !text.ends_with(b"}") {
        let mut piece = [0; 4096];
        let read = caller.read(&mut piece).unwrap();
        text.extend(&piece[..read]);
    }
    let text = String::from_utf8(text).unwrap();
    assert!(text.starts_with("POST /hook ") && text.contains("fragile.1 failed: second"), "{text}");
    caller.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
    wait_until("the ledger to say that it was told", LONG, || {
        let ledger = cluster.orch(&["runs", "ledger", "fragile.1"]).ok();
        if ledger.stdout.contains("answered 200") { Ok(()) } else { Err(ledger.stdout) }
    });
    std::fs::write(marker, "").unwrap();
    cluster.orch(&["runs", "retry", "fragile.1"]).ok().says(&["fragile.1 has succeeded"]);
    let status = ended(&cluster, "fragile.1");
    assert_eq!(step(&status, "first")["shown"][0]["attempt"], 1, "what was done is not done again");
    let text = cluster.orch(&["logs", "fragile"]).ok().stdout;
    assert_eq!(text.matches("once").count(), 1, "{text}");
}

#[test]
fn steps_of_a_node_that_dies_run_elsewhere_and_pay_no_attempt() {
    let mut cluster = Cluster::start(3);
    for node in ["a1", "a2"] {
        cluster.agent(node, &["--runtime", "process"]);
    }
    let gate = cluster.path().join("go-on");
    let file = format!(
        "job: long\nsteps:\n  before: {{ run: echo done }}\n  work:\n    needs: before\n    \
         retry: 1\n    \
         run: 'while ! test -e {}; do sleep 0.1; done'\n",
        gate.display()
    );
    let file = cluster.job_file(&file);
    cluster.orch(&["run", &file, "--detach"]).ok().says(&["started long.1"]);
    let node = |status: &serde_json::Value| {
        step(status, "work")["shown"][0]["node"].as_str().unwrap_or_default().to_owned()
    };
    let status = run_until(&cluster, "long.1", |status| {
        !node(status).is_empty() && step(status, "work")["state"] == "running"
    });
    let dead = node(&status);
    cluster.kill(&dead);
    let leader = cluster.leader();
    cluster.kill(&leader);
    run_until(&cluster, "long.1", |status| ![dead.as_str(), ""].contains(&node(status).as_str()));
    std::fs::write(gate, "").unwrap();
    let status = ended(&cluster, "long.1");
    assert_eq!(status["state"], "succeeded", "{status:#}");
    assert_eq!(step(&status, "before")["shown"][0]["attempt"], 1);
    cluster.restart(&leader);
    wait_until("all servers to have the same ledger", LONG, || {
        let reported = cluster.orch(&["runs", "ledger", "long.1", "--verify"]);
        if reported.code == 0 { Ok(()) } else { Err(reported.stderr) }
    });
    cluster.restart(&dead);
}

#[test]
fn containers_get_and_leave_files_too() {
    let image = require_image();
    let cluster = Cluster::single("docker");
    let reported = cluster.run(&format!(
        "job: boxes\nsteps:\n  make:\n    image: {image}\n    working_dir: /srv\n    \
         run: 'mkdir out; echo from a box > out/a; echo key=7 >> $ORCH_OUTPUT'\n    \
         outputs: [key]\n    artifacts: [out]\n  take:\n    needs: make\n    image: {image}\n    \
         run: 'cat out/a; test ${{{{ steps.make.key }}}} = 7'\n"
    ));
    reported.ok().says(&["boxes.1 has succeeded", "key=7"]);
    let logs = cluster.orch(&["logs", "boxes"]).ok();
    logs.says(&["take | from a box"]);
}
