//! Requests as older releases send them get their result or a refusal, never a silent difference.

use serde_json::json;

use crate::notifications::orch;
use crate::support::{Cluster, Http, LONG, Reply, wait_until};

#[test]
fn an_older_caller_gets_its_result_or_a_refusal() {
    let cluster = Cluster::secure(1);
    let http = cluster.http("s1");
    a_save_is_whole_or_refused(&cluster, &http);
    a_restore_keeps_no_changed_topic_silently(&cluster, &http);
    a_second_token_repeats_nothing(&cluster, &http);
    only_a_newer_program_drops_the_guard_of_a_file(&http);
}

fn only_a_newer_program_drops_the_guard_of_a_file(http: &Http) {
    let submit = |program: &str, bind: &str| {
        let mount = format!("type: bind, source: /srv/a.conf, target: /a.conf, bind: {{ {bind} }}");
        let job = format!(
            "{{ job: app, replicas: 0, image: 'app:1', legacy_environment: compose, \
             volumes: [{{ {mount}, read_only: true }}] }}"
        );
        let headers = [("user-agent", program), ("content-type", "application/yaml")];
        let reply = http.send("POST", "/v1/jobs", &headers, job.into_bytes()).unwrap();
        reply.ok().value()["jobs"][0]["version"].take()
    };
    assert_eq!(submit("orch/0.5.0", "create_host_path: /srv/a.conf, file: true"), 1);
    assert_eq!(submit("orch/0.4.0", "create_host_path: /srv"), 1);
    assert_eq!(submit("orch/0.5.0", "create_host_path: /srv"), 2);
}

fn save(http: &Http, program: &str) -> Reply {
    http.send("GET", "/v1/snapshot", &[("user-agent", program)], Vec::new()).unwrap()
}

#[track_caller]
fn assert_refused(reply: &Reply, status: u16, part: &str) {
    assert!(reply.status == status && reply.text().contains(part), "{}", reply.text());
}

fn a_save_is_whole_or_refused(cluster: &Cluster, http: &Http) {
    assert_refused(&save(http, "orch/0.1.0"), 409, "install the servers' release");
    let file = cluster.path().join("old.snap");
    std::fs::write(&file, save(http, "orch/0.3.0").ok().body).unwrap();
    cluster.orch(&["snapshot", "inspect", file.to_str().unwrap()]).ok();
    wait_until("the warning", LONG, || {
        let log = cluster.log("s1");
        if log.contains("can verify only its checksum") { Ok(()) } else { Err(log) }
    });
}

fn a_restore_keeps_no_changed_topic_silently(cluster: &Cluster, http: &Http) {
    for line in ["create t", "publish t one", "consume t --as c --count 0"] {
        orch(cluster, &format!("topic {line}")).ok();
    }
    let saved = save(http, "orch/0.3.0").ok().body;
    let restore = |program: &str, query: &str| {
        let headers = [("user-agent", program), ("content-type", "application/octet-stream")];
        http.send("PUT", &format!("/v1/snapshot{query}"), &headers, saved.clone()).unwrap()
    };
    let messages = || http.get("/v1/topics/t@default").ok().value()["messages"].take();
    restore("orch/0.3.0", "").ok();
    for (change, left) in [
        ("purge t --yes", 0),
        ("publish t two", 2),
        ("consume t --as c --count 1", 1),
        ("create newer", 1),
    ] {
        orch(cluster, &format!("topic {change}")).ok();
        assert_refused(&restore("orch/0.3.0", ""), 409, "--replace-topics");
        for program in ["orch/0.4.0", "curl/8.14.1"] {
            let reply = restore(program, "").ok().text();
            assert!(reply.contains("?replace_topics=true"), "{change}: {reply}");
        }
        assert_eq!(messages(), left, "{change}");
        let replaced = restore("curl/8.14.1", "?replace_topics=true").ok().value();
        assert!(replaced["warnings"].is_null(), "{replaced}");
        assert_eq!(messages(), 1, "{change}");
    }
}

fn a_second_token_repeats_nothing(cluster: &Cluster, http: &Http) {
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
        assert_refused(&send(&second), 422, "key_reused");
        assert_eq!(send(http).ok().value()[counter], first);
    }
    assert_eq!(http.get("/v1/jobs/web").ok().value()["version"], 2);
}
