//! Releases over REST: accepted whole, planned, shown and undone.

use serde_json::{Value, json};

use super::aloud::ready;
use super::{Reply, TestApi};

const HOST: &str = "ports: { http: 80 }\nexpose: { http: { host: shop.example.org } }\n";

fn file(name: &str, image: &str, keys: &str) -> Value {
    let text =
        format!("job: {name}\nimage: {image}\nreplicas: 1\nupdate: {{ min_healthy: 0s }}\n{keys}");
    json!({ "name": format!("{name}.yaml"), "text": text })
}

impl TestApi {
    async fn release(&self, request: &Value) -> Reply {
        self.json("POST", "/v1/releases", request.clone()).await
    }

    /// A cluster whose first release has succeeded, with the jobs web and worker.
    async fn with_application() -> Self {
        let api = Self::start().await;
        api.node("n1").await;
        let files = [file("web", "a:1", HOST), file("worker", "a:1", "")];
        api.release(&json!({ "files": files })).await.ok();
        api.settle(|_| Some(ready())).await;
        api
    }

    fn is_running(&self, job: &str) -> bool {
        self.state().job(&job.parse().unwrap()).is_some_and(|job| !job.stopped)
    }
}

#[tokio::test]
async fn files_are_accepted_together_or_not_at_all() {
    let api = TestApi::start().await;
    let old = api.release(&json!({ "files": [file("old", "a:1", "")] })).await.ok().value();
    assert!(old["releases"].is_null(), "{old}");
    let [a, b] = ["a", "b"].map(|name| file(name, "a:1", HOST));
    let refused = api.release(&json!({ "files": [a, b], "removes": ["old"] })).await;
    assert!(refused.status.is_client_error(), "{}", refused.text());
    assert!(refused.text().contains("shop.example.org"), "{}", refused.text());
    for (request, said) in [
        (json!({ "files": [a, file("c", "a:1", "replcas: 2")] }), "c.yaml: "),
        (json!({ "files": [a, a] }), "defined twice"),
        (json!({ "files": [a], "removes": ["a"] }), "both defined and removed"),
        (json!({ "files": [] }), "files is empty"),
    ] {
        let detail = api.release(&request).await.problem(422, "invalid");
        assert!(detail.contains(said), "{detail}");
    }
    assert!(!api.is_running("a") && api.is_running("old"));
    let atomic = api.release(&json!({ "files": [a], "atomic": true })).await;
    let made = json!([{ "project": "default", "number": 1, "created": true }]);
    assert_eq!(atomic.ok().value()["releases"], made);
}

#[tokio::test]
async fn a_renamed_service_is_planned_and_leaves_last_or_is_reported() {
    let api = TestApi::with_application().await;
    let files = [file("site", "a:1", HOST), file("worker", "a:1", "")];
    let request = json!({ "files": files, "removes": ["web"] });
    let plan = api.json("POST", "/v1/plan/release", request.clone()).await.ok().value();
    assert_eq!(plan["jobs"][0]["placements"].as_array().unwrap().len(), 1, "{plan}");
    assert_eq!(plan["jobs"][1]["action"], "none");
    assert_eq!(plan["removals"][0]["early"], false);
    assert!(!api.is_running("site"));

    api.release(&request).await.ok();
    let again = api.release(&request).await.ok().value();
    assert_eq!(again["releases"], json!([{ "project": "default", "number": 2, "created": false }]));
    let open = api.get("/v1/releases/2").await.ok().value();
    assert_eq!(open["message"], "waits for site");
    assert_eq!(open["removals"][0]["state"], "pending");

    api.send("DELETE", "/v1/jobs/site", &[], "").await.ok();
    api.plan().await;
    let listed = api.get("/v1/releases?limit=1").await.ok().value();
    assert_eq!(listed["items"][0]["state"], "failed", "{listed}");
    assert_eq!(listed["items"][0]["removals"][0]["state"], "left_undone");
    let cursor = listed["next_cursor"].as_str().unwrap();
    let rest = api.get(&format!("/v1/releases?cursor={cursor}")).await.ok().value();
    assert_eq!(rest["items"][0]["state"], "succeeded", "{rest}");
    let status = api.get("/v1/jobs/web").await.ok().text();
    assert!(status.contains("release 2 has ended without stopping this job"), "{status}");
    let fix = api.release(&json!({ "files": [file("site", "a:2", "")] })).await.ok().value();
    assert_eq!(fix["left_undone"], json!(["web"]));
    assert!(fix["jobs"][0]["warnings"].to_string().contains("orch stop web"), "{fix}");
}

#[tokio::test]
async fn a_rollback_names_the_rest_of_its_release_and_an_undo_returns_that_once() {
    let api = TestApi::with_application().await;
    let text =
        |name: &str, keys: &str| file(name, "a:2", keys)["text"].as_str().unwrap().to_owned();
    let second = [text("web", HOST), text("worker", ""), text("cache", "")].join("---\n");
    assert_eq!(api.submit(&second).await.ok().value()["releases"][0]["number"], 2);
    api.settle(|_| Some(ready())).await;
    let back = api.send("POST", "/v1/jobs/web/rollback", &[], "").await.ok().text();
    assert!(back.contains("cache, worker still run release 2"), "{back}");

    let path = "/v1/releases/2/undo";
    let plan = api.json("POST", path, json!({ "dry_run": true })).await.ok().value();
    assert_eq!(plan["returns"], json!([{ "job": "worker", "type": "service", "to": 1 }]));
    assert_eq!((&plan["stops"], &plan["unchanged"]), (&json!(["cache"]), &json!(["web"])));
    assert!(plan["note"].as_str().unwrap().starts_with("data and secrets stay"));
    api.get("/v1/releases/3").await.problem(404, "not_found");
    for _ in 0..2 {
        let done = api.send("POST", path, &[("idempotency-key", "k")], "").await.ok().value();
        assert_eq!((&done["release"], &done["stops"]), (&json!(3), &json!(["cache"])));
        assert_eq!(done["returns"][0]["version"], 3);
    }
    api.settle(|_| Some(ready())).await;
    assert!(!api.is_running("cache"));
    api.send("POST", path, &[], "").await.problem(409, "conflict");
}

#[tokio::test]
async fn dependents_restart_once_and_are_named_with_that_version_also_in_an_undo() {
    let api = TestApi::start().await;
    api.node("n1").await;
    let after =
        |job: &str| format!("depends_on: {{ {job}: {{ condition: healthy, restart: true }} }}\n");
    let request = |image: &str| {
        let web = file("web", "a:1", &after("db"));
        json!({ "files": [file("db", image, ""), web, file("front", "a:1", &after("web"))] })
    };
    for (image, version) in [("a:1", 1), ("a:2", 2), ("a:2", 2)] {
        let reply = api.release(&request(image)).await.ok().value();
        let jobs = reply["jobs"].as_array().unwrap();
        assert!(jobs.iter().all(|job| job["version"] == version), "{reply}");
        api.settle(|_| Some(ready())).await;
    }
    api.send("POST", "/v1/releases/2/undo", &[], "").await.ok();
    assert_eq!(api.get("/v1/releases/2").await.ok().value()["undo_state"], "deploying");
    api.settle(|_| Some(ready())).await;
    let undo = api.get("/v1/releases/3").await.ok().value();
    let versions = undo["jobs"].as_array().unwrap().iter().map(|job| job["version"].as_u64());
    assert_eq!(Vec::from_iter(versions), [Some(3); 3], "{undo}");
    assert_eq!(undo["state"], "succeeded");
    assert_eq!(api.get("/v1/jobs/front").await.ok().value()["derived_from"], 1);
}

#[tokio::test]
async fn a_job_that_keeps_its_routes_in_an_undo_is_not_shown_as_returned() {
    let api = TestApi::with_application().await;
    api.release(&json!({ "files": [file("worker", "a:2", HOST)], "removes": ["web"] })).await.ok();
    api.settle(|_| Some(ready())).await;
    assert!(!api.is_running("web"));
    for _ in 0..2 {
        let key = [("idempotency-key", "k")];
        let done = api.send("POST", "/v1/releases/2/undo", &key, "").await.ok().value();
        let deferred = json!({ "job": "worker", "type": "service", "to": 1 });
        assert!(done["returns"].as_array().unwrap().contains(&deferred), "{done}");
        assert!(done["warnings"].to_string().contains("worker has not returned yet"), "{done}");
    }
    let open = api.get("/v1/releases/3").await.ok().value();
    let worker = &open["jobs"][1];
    assert_eq!((&worker["healthy_new"], &worker["healthy_other"]), (&json!(0), &json!(1)));
    assert_eq!(worker["state"], "deploying");
}
