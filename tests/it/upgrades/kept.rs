//! A request that is sent again, or a file that is read back, makes no silent difference.

use serde_json::json;

use crate::notifications::orch;
use crate::support::{Cluster, Http};

#[test]
fn a_job_with_a_webhook_is_submitted_as_inspected() {
    let cluster = Cluster::start(1);
    let text = "job: report\ntrigger: { cron: '0 3 * * *' }\non_failure: { webhook: 'https://a.example/hush' }\n\
                steps:\n  send: { run: 'true' }\n";
    cluster.submit(text).ok();
    let inspected = cluster.orch(&["inspect", "report"]).ok().stdout;
    assert!(!inspected.contains("hush"));
    cluster.orch(&["plan", &cluster.job_file(&inspected)]).ok();
    cluster.submit(&inspected).ok();
    assert_eq!(cluster.api().get("/v1/jobs/report").value()["version"], 1);
    cluster
        .orch(&["run", &cluster.job_file(&inspected.replace("report", "other"))])
        .code(4)
        .says(&["no address is stored"]);
}

#[test]
fn a_restore_keeps_no_changed_topic_silently() {
    let cluster = Cluster::secure(1);
    let http = cluster.http("s1");
    for line in ["create t", "publish t one", "consume t --as c --count 0"] {
        orch(&cluster, &format!("topic {line}")).ok();
    }
    let saved = http.get("/v1/snapshot").ok().body;
    let restore = |query: &str| {
        let headers = [("content-type", "application/octet-stream")];
        http.send("PUT", &format!("/v1/snapshot{query}"), &headers, saved.clone()).unwrap().ok()
    };
    let messages = || http.get("/v1/topics/t@default").ok().value()["messages"].take();
    for (change, left) in [
        ("purge t --yes", 0),
        ("publish t two", 2),
        ("consume t --as c --count 1", 1),
        ("create newer", 1),
    ] {
        orch(&cluster, &format!("topic {change}")).ok();
        let reply = restore("").text();
        assert!(reply.contains("?replace_topics=true"), "{change}: {reply}");
        assert_eq!(messages(), left, "{change}");
        let replaced = restore("?replace_topics=true").value();
        assert!(replaced["warnings"].is_null(), "{replaced}");
        assert_eq!(messages(), 1, "{change}");
    }
}

#[test]
fn a_second_token_repeats_nothing() {
    let cluster = Cluster::secure(1);
    let http = &cluster.http("s1");
    cluster.submit("job: web\nreplicas: 0\nimage: app:1\n").ok();
    cluster
        .submit("job: report\ntrigger: { cron: '0 3 1 1 *' }\nsteps:\n  send: { run: 'true' }\n")
        .ok();
    let token = http.json("POST", "/v1/tokens", &json!({ "name": "second", "role": "admin" }));
    let second = http.with_token(token.ok().value()["secret"].as_str());
    // The command that starts a run has the name of its caller, and that of a restart does not.
    for (key, path, body, counter) in [
        ("restart", "/v1/jobs/web/restart", "", "version"),
        ("start", "/v1/runs", r#"{"job":"report"}"#, "run"),
    ] {
        let send = |http: &Http| {
            let headers = [("idempotency-key", key), ("content-type", "application/json")];
            http.send("POST", path, &headers, body.into()).unwrap()
        };
        let first = send(http).ok().value()[counter].as_u64().unwrap();
        let refused = send(&second);
        assert!(refused.status == 422 && refused.text().contains("key_reused"), "{refused:?}");
        assert_eq!(send(http).ok().value()[counter], first);
    }
    assert_eq!(http.get("/v1/jobs/web").ok().value()["version"], 2);
}
