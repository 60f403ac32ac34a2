//! A run succeeds only if its work was done: batch jobs, timeouts, cleanup, and warnings.

use serde_json::{Value, json};

use super::{ended, run, run_until, step};
use crate::support::{Cluster, LONG, wait_until};

/// One cluster for all, since each takes little time.
#[test]
fn a_run_reports_what_has_happened() {
    let cluster = Cluster::single("process");
    runs_take_turns_with_a_batch_job(&cluster);
    cleanup_follows_a_timeout_and_a_cancel(&cluster);
    a_webhook_follows_overlap(&cluster);
    mistakes_are_reported_at_submission(&cluster);
}

fn runs_take_turns_with_a_batch_job(cluster: &Cluster) {
    let log = cluster.path().join("loaded");
    let go = cluster.path().join("go");
    let shown = log.display();
    let wait = format!("until test -e {}; do sleep 0.05; done", go.display());
    let file = format!(
        "job: loader\ncommand: [sh, -c, 'test -n \"$DAY\" || exit 0; echo start $DAY >> {shown}; {wait}; \
         echo done $DAY >> {shown}']\n---\njob: daily\ninputs: {{ day: string }}\n\
         steps: {{ it: {{ job: loader, set: {{ environment: {{ DAY: '${{{{ inputs.day }}}}' }} }} }} }}\n"
    );
    cluster.orch(&["run", &cluster.job_file(&file), "-d", "-i", "day=mon"]).ok();
    wait_until("the first day to start", LONG, || {
        log.metadata().map_err(|error| error.to_string())
    });
    cluster.orch(&["runs", "start", "daily", "-d", "-i", "day=tue"]).ok();
    let status = cluster.orch(&["runs", "status", "daily.2"]).ok();
    status.says(&["waits for its turn with job loader", "it of daily.1"]);
    std::fs::write(go, "").unwrap();
    assert_eq!(ended(cluster, "daily.2")["state"], "succeeded");
    cluster.orch(&["logs", "daily.2"]).says(&["orch logs loader --all"]);
    assert_eq!(
        std::fs::read_to_string(&log).unwrap(),
        "start mon\ndone mon\nstart tue\ndone tue\n"
    );
}

fn cleanup_follows_a_timeout_and_a_cancel(cluster: &Cluster) {
    let steps = |tidy: &str| {
        format!(
            "steps:\n  work: {{ run: 'trap \"exit 0\" TERM; sleep 1000 & wait' }}\n  \
             tidy: {{ needs: {{ work: ended }}, run: '{tidy}' }}\n"
        )
    };
    let late = run(cluster, &format!("job: late\ntimeout: 500ms\n{}", steps("true")));
    late.code(1).says(&["late.1 has failed", "longer than its timeout of 500ms", "tidy succeeded"]);

    let file = cluster.job_file(&format!("job: hung\n{}", steps("exec sleep 1000")));
    cluster.orch(&["run", &file, "-d"]).ok();
    let runs = |name: &'static str| move |status: &Value| step(status, name)["state"] == "running";
    run_until(cluster, "hung.1", runs("work"));
    cluster.orch(&["runs", "cancel", "hung.1"]).ok().says(&["cleanup", "--now"]);
    run_until(cluster, "hung.1", runs("tidy"));
    cluster.orch(&["runs", "cancel", "hung.1", "--now"]).ok();
    let status = ended(cluster, "hung.1");
    assert_eq!([&status["state"], &step(&status, "tidy")["state"]], ["cancelled"; 2], "{status:#}");
}

fn a_webhook_follows_overlap(cluster: &Cluster) {
    for (overlap, status, state) in [("queue", 201, "queued"), ("skip", 200, "skipped")] {
        let file = format!(
            "job: {overlap}\ninputs: {{ all: json }}\nsteps: {{ it: {{ gate: signal }} }}\n\
             trigger: {{ webhook: true, overlap: {overlap}, inputs: {{ all: ['${{{{ trigger.body.v }}}}'] }} }}\n"
        );
        run(cluster, &file).ok();
        let made = cluster.orch(&["runs", "hook", overlap, "-o", "json"]).ok().json();
        let path = made["path"].as_str().unwrap();
        let secret = made["secret"].as_str().unwrap();
        let call = || {
            let body = br#"{ "v": 1 }"#.to_vec();
            cluster.http("s1").send("POST", path, &[("x-gitlab-token", secret)], body).unwrap()
        };
        assert_eq!(call().value()["state"], "running");
        let second = call();
        assert_eq!((second.status, &second.value()["state"]), (status, &json!(state)));
        assert_eq!(
            run_until(cluster, &format!("{overlap}.1"), |_| true)["inputs"]["all"],
            json!([1])
        );
    }
}

fn mistakes_are_reported_at_submission(cluster: &Cluster) {
    let file = cluster.job_file(
        "job: doubtful\ntrigger: [{ event: deployed, job: loader }, { event: failed, job: lodaer }, \
         { every: 1d, until: 2020-01-01 }]\n\
         steps:\n  sign: { when: run.number > 1, gate: approve, from: [boss] }\n  \
         ship: { needs: sign, job: daily, set: { dya: x } }\n  \
         mail: { needs: ship, command: x, environment: { H: { var: mail/host } } }\n",
    );
    for verb in ["plan", "run"] {
        cluster.orch(&[verb, &file]).says(&[
            "needs: { sign: passed }",
            "steps.sign.from: this cluster has no tokens",
            "steps.ship.set.dya: daily has no such input",
            "steps.mail.environment.H: variable mail/host is not set",
            "the batch job loader is never deployed",
            "there is no job lodaer",
            "trigger.until has passed",
        ]);
    }
}

#[test]
fn long_whole_numbers_stay_exact_or_are_refused() {
    let cluster = Cluster::single("process");
    let file = cluster.job_file(
        r#"job: ids
inputs: { a: number, b: number }
steps:
  differ: { when: inputs.a != inputs.b, run: 'true' }
  write:
    run: |
      echo 'all={"id": 123456789012345678901}' >> $ORCH_OUTPUT
    outputs: { all: json }
  read: { needs: write, run: 'test ${{ steps.write.all.id }} = 123456789012345678901' }
"#,
    );
    let start = |b: &str| cluster.orch(&["run", &file, "-i", "a=1700000000000000001", "-i", b]);
    start("b=1700000000000000002");
    let status = ended(&cluster, "ids.1");
    assert_eq!(["differ", "read"].map(|name| &step(&status, name)["state"]), ["succeeded"; 2]);
    assert_ne!(start("b=9999999999999999999").says(&["input b", "use the type string"]).code, 0);
    let body = r#"{"job": "ids", "inputs": {"a": 1, "b": 123456789012345678901}}"#;
    let kind = [("content-type", "application/json")];
    let reply = cluster.api().send("POST", "/v1/runs", &kind, body.into()).unwrap();
    assert!(reply.text().contains("use the type string"), "{}", reply.text());
}
