//! What starts runs: schedules, other jobs, variables and programs.

use serde_json::{Value, json};

use super::{ended, run};
use crate::support::{Cluster, LONG, wait_until};

fn runs(cluster: &Cluster, job: &str) -> Vec<Value> {
    let rows = cluster.orch(&["runs", job, "-o", "json"]).ok().json();
    rows.as_array().expect("a list").clone()
}

fn wait_for_runs(cluster: &Cluster, job: &str, count: usize) -> Vec<Value> {
    wait_until(&format!("{count} runs of {job}"), LONG, || {
        let rows = cluster.api().list(&format!("/v1/runs?job={job}"))?;
        if rows.len() >= count { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    runs(cluster, job)
}

#[test]
fn a_batch_job_runs_on_its_schedule() {
    let mut cluster = Cluster::single("process");
    let reported = cluster.run(
        "job: backup\ncommand: [sh, -c, 'echo saved']\n\
         trigger: { cron: '30 2 * * mon-fri', zone: Europe/Berlin, splay: 5m }\n",
    );
    reported.ok().says(&["backup has not run yet; it runs next at", "orch runs start backup"]);
    let schedules = cluster.orch(&["runs", "schedules"]).ok();
    schedules.says(&["backup", "30 2 * * mon-fri (Europe/Berlin)"]);
    cluster.orch(&["runs", "start", "backup"]).ok().says(&["backup.1 has succeeded"]);
    cluster
        .run("job: tick\ncommand: [sh, -c, 'true']\ntrigger: { every: 1s, overlap: skip }\n")
        .ok();
    wait_for_runs(&cluster, "tick", 2);
    cluster.kill("s1");
    cluster.start_member("s1");
    cluster.orch(&["runs", "pause", "tick"]).ok();
    let rows = wait_for_runs(&cluster, "tick", 2);
    let mut times: Vec<_> = rows.iter().map(|row| row["created_at"].to_string()).collect();
    times.dedup();
    assert_eq!(times.len(), rows.len(), "no time comes twice: {rows:#?}");
    cluster.orch(&["runs", "schedules"]).ok().says(&["paused"]);
    cluster.orch(&["status", "tick"]).ok().says(&["paused"]);
    // What can't start by itself is refused at once.
    let wrong =
        "job: asks\ninputs: { tag: {} }\ntrigger: { every: 1h }\nsteps: { a: { run: 'true' } }\n";
    run(&cluster, wrong).code(1).says(&["tag", "trigger"]);
    run(&cluster, "job: x\ncommand: a\ntrigger: { cron: '61 * * * *' }\n")
        .code(1)
        .says(&["61", "cron"]);
}

#[test]
fn one_job_starts_the_next_and_a_variable_another() {
    let cluster = Cluster::single("process");
    cluster.run(
        "job: report\ntrigger: { event: completed, job: load, inputs: { of: '${{ trigger.run }}' } }\n\
         inputs: { of: {} }\nsteps: { it: { run: 'echo \"after ${{ inputs.of }}\"' } }\n",
    ).ok();
    cluster
        .run("job: reload\ntrigger: { variable: settings/size }\nsteps: { it: { run: 'true' } }\n")
        .ok();
    cluster.run("job: load\nsteps: { it: { run: 'true' } }\n").ok();
    assert_eq!(ended(&cluster, "report.1")["state"], "succeeded");
    cluster.orch(&["logs", "report"]).ok().says(&["after load.1"]);
    assert!(runs(&cluster, "reload").is_empty());
    cluster.orch(&["var", "put", "settings/size", "3"]).ok();
    assert_eq!(ended(&cluster, "reload.1")["trigger"], "variable");
}

#[test]
fn a_program_starts_a_run_with_its_secret() {
    let cluster = Cluster::secure(1);
    let http = cluster.http("s1");
    cluster
        .submit(
            "job: caller\ntrigger: { webhook: true, inputs: { tag: '${{ trigger.body.tag }}' } }\n\
         inputs: { tag: {} }\nsteps: { it: { gate: signal, timeout: 1h } }\n",
        )
        .ok();
    let made = cluster.orch(&["runs", "hook", "caller", "-o", "json"]).ok().json();
    let path = made["path"].as_str().unwrap();
    let secret = made["secret"].as_str().unwrap();
    let nobody = http.with_token(None);
    let call = |headers: &[(&str, &str)], body: &Value| {
        nobody.send("POST", path, headers, body.to_string().into_bytes()).unwrap()
    };
    let body = json!({ "tag": "1.4" });
    assert_eq!(call(&[], &body).status, 401);
    assert_eq!(call(&[("authorization", "Bearer wrong")], &body).status, 401);
    let bearer = format!("Bearer {secret}");
    assert_eq!(call(&[("authorization", &bearer)], &body).status, 201);
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret.as_bytes());
    let tag = ring::hmac::sign(&key, body.to_string().as_bytes());
    let signed: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    let signed = format!("sha256={signed}");
    assert_eq!(call(&[("x-hub-signature-256", &signed)], &body).status, 201);
    assert_eq!(call(&[("x-hub-signature-256", &signed)], &json!({ "tag": "1.5" })).status, 401);
    let rows = wait_for_runs(&cluster, "caller", 2);
    assert_eq!((rows.len(), &rows[0]["trigger"]), (2, &"webhook".into()), "{rows:#?}");
    let inputs = cluster.orch(&["runs", "status", "caller.1", "-o", "json"]).ok().json();
    assert_eq!(inputs["inputs"]["tag"], "1.4");
    // Only what the inputs take of a body has to be small.
    let of_size = |bytes: usize| {
        let rest = bytes - json!({ "tag": "1.4", "commits": "" }).to_string().len();
        call(&[("authorization", &bearer)], &json!({ "tag": "1.4", "commits": "x".repeat(rest) }))
    };
    let max = orch::limits::WEBHOOK_BODY_BYTES_MAX;
    of_size(max).ok();
    let refused = of_size(max + 1);
    assert!(refused.status == 413 && refused.text().contains(&max.to_string()), "{refused:?}");
    cluster.orch(&["runs", "hook", "caller", "--remove"]).ok();
    assert_eq!(call(&[("authorization", &bearer)], &body).status, 401);
}
