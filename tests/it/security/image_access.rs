//! Who may push an image, and what a push means for jobs. The images have no layers.

use serde_json::{Value, json};

use super::with_token;
use crate::support::{Cluster, Http};

/// The status and the body of the reply.
fn post(http: &Http, path: &str, body: &Value) -> (u16, String) {
    let reply = http.json("POST", path, body);
    (reply.status, reply.text())
}

fn image(name: &str, content: &str) -> Value {
    let config = json!({ "os": "linux", "architecture": "amd64", "rootfs": {}, "author": content });
    json!({ "name": name, "configs": [config.to_string()] })
}

fn release(text: &str, pushed: &Value) -> Value {
    json!({ "files": [{ "name": "job.yaml", "text": text }], "pushed": pushed })
}

#[test]
fn a_push_changes_jobs_only_within_permissions_and_policies() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    let admin = cluster.http("s1");
    let push = |content| {
        admin.json("POST", "/v1/images", &image("web", content)).ok().value()["digests"].take()
    };
    let web = "job: web\nimage: web\nreplicas: 1\n";
    let submit = |pushed: &Value| {
        let reply = admin.json("POST", "/v1/releases", &release(web, pushed)).ok().value();
        reply["jobs"][0]["version"].as_u64().unwrap()
    };
    let pinned = || admin.get("/v1/jobs/web").ok().value()["images"][0]["pushed"].take();
    let none = json!({});

    // Only other content makes a version, and exact digests win over a later push.
    let first = push("one");
    assert_eq!([submit(&none), submit(&none)], [1, 1]);
    let second = push("two");
    assert!(admin.get("/v1/jobs/web").ok().text().contains("pushed last"));
    let (_, plan) = post(&admin, "/v1/plan/release", &release(web, &none));
    assert!(plan.contains("image web") && plan.contains("(pushed)"), "{plan}");
    assert_eq!((submit(&json!({ "web:latest": first })), pinned()), (1, first));
    assert_eq!((submit(&none), pinned()), (2, second));
    let listed = admin.get("/v1/images").ok().value();
    let rows = listed["items"].as_array().unwrap();
    assert_eq!(rows.len(), 2, "{listed}");
    assert!(rows.iter().all(|row| row["jobs"] == json!(["web"]) && row["copies"] == 1), "{listed}");

    // A push from which the job has gone back is not recommended, and a restart leaves it out.
    admin.json("POST", "/v1/jobs/web/rollback", &json!({ "version": 1 })).ok();
    let earlier = pinned();
    let failed = "failed as version 2";
    assert!(admin.get("/v1/jobs/web").ok().text().contains(failed));
    cluster.orch(&["restart", "web", "--detach"]).ok().says(&[failed]);
    assert_eq!(pinned(), earlier);
    assert!(post(&admin, "/v1/releases", &release(web, &none)).1.contains(failed));

    // Exact digests are those of one project.
    cluster.orch(&["project", "create", "lab"]).ok();
    let both = format!("{web}---\n{web}project: lab\n");
    let exact = json!({ "web": pinned() });
    let (status, text) = post(&admin, "/v1/plan/release", &release(&both, &exact));
    assert_eq!(status, 200, "{text}");
    let foreign = release(&format!("{web}project: lab\n"), &exact);
    assert_eq!(post(&admin, "/v1/releases", &foreign).0, 409);

    // The name of a job's image needs the permission to submit that job.
    let pusher = with_token(&cluster, "s1", &json!({ "name": "push", "allow": ["write:images"] }));
    assert_eq!(post(&pusher, "/v1/images", &image("free", "one")).0, 200);
    let (status, text) = post(&pusher, "/v1/images", &image("docker.io/library/web", "three"));
    assert!(status == 403 && text.contains("changes what a job runs"), "{text}");
    let submitter = with_token(&cluster, "s1", &json!({ "name": "run", "allow": ["write:job"] }));
    let targets = submitter.get("/v1/images/targets").ok().text();
    assert!(targets.contains("lacks write:images"), "{targets}");

    // A token from before the permission existed still grants the role that it covers, and no more.
    let viewer = "job node server metrics proxy project policy alert topic".split(' ');
    let mut allow = Vec::from_iter(viewer.map(|kind| format!("read:{kind}")));
    allow.push("write:token".to_owned());
    let old = with_token(&cluster, "s1", &json!({ "name": "old", "allow": allow }));
    assert_eq!(post(&old, "/v1/tokens", &json!({ "name": "a", "role": "viewer" })).0, 201);
    assert_eq!(post(&old, "/v1/tokens", &json!({ "name": "b", "allow": ["write:images"] })).0, 403);

    // A list of allowed names does not allow other content under them.
    for (images, expected) in [("[web]", 409), ("[web, pushed]", 200)] {
        let policy = format!("policy: base\nrules: [ {{ images: {images} }} ]\n");
        let headers = [("content-type", "application/yaml")];
        admin.send("POST", "/v1/policies", &headers, policy.into()).unwrap().ok();
        assert_eq!(post(&admin, "/v1/images", &image("web", "two")).0, expected);
        assert_eq!(post(&admin, "/v1/releases", &release(web, &none)).0, expected);
    }
}

#[test]
fn a_pushed_image_gains_no_access_unnoticed() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    let admin = cluster.http("s1");
    let developer = with_token(&cluster, "s1", &json!({ "name": "dev", "role": "developer" }));
    let push = |name: &str| post(&developer, "/v1/images", &image(name, "one")).0;
    let says_pushed = |path: &str, text: &str| {
        let (status, reply) = post(&admin, path, &release(text, &json!({})));
        assert_eq!(status, 200, "{reply}");
        reply.contains("the one that was pushed to its project")
    };

    // The submitter is told when the job first takes the image, and when it gains access.
    assert_eq!(push("postgres:16"), 200);
    let plain = "job: db\nimage: postgres:16\nreplicas: 1\n";
    let privileged = format!("{plain}privileged: true\n");
    let flow = "job: flow\nsteps: { one: { image: 'postgres:16', command: ls } }\n";
    for text in [plain, privileged.as_str(), flow] {
        assert!(says_pushed("/v1/plan/release", text), "{text}");
        assert!(says_pushed("/v1/releases", text), "{text}");
        assert!(!says_pushed("/v1/releases", text), "{text}");
    }
    assert_eq!(push("postgres:16"), 403);

    // A run keeps the version with which it has started. Without a node, it stays active.
    let old = "job: flow\nsteps: { one: { image: tool, command: ls, privileged: true } }\n";
    assert!(!says_pushed("/v1/releases", old));
    cluster.orch(&["runs", "start", "flow", "--detach"]).ok();
    says_pushed("/v1/releases", flow);
    assert_eq!(push("tool"), 403);
}
