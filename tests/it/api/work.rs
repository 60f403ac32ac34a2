//! Large and deep bodies.

use axum::body::Body;
use futures::FutureExt as _;
use orch::limits::{API_PAGE_ROWS_MAX, API_SMALL_BODY_BYTES};
use serde_json::json;

use super::{TestApi, within};

const JSON: &str = "application/json";

#[test]
fn large_bodies_are_not_parsed_on_the_threads_that_serve_requests() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.max_blocking_threads(1).enable_all().build().unwrap().block_on(async {
        let api = TestApi::start().await;
        let large = format!("{{\"unknown\": \"{}\"}}", "x".repeat(API_SMALL_BODY_BYTES));
        // Small, but with a file and a constraint that are parsed after the JSON.
        let adopt = r#"{"file": "a: 1", "tasks": [{"task_id": "t", "host": "h"}]}"#;
        let project = r#"{"name": "p", "nodes": ["attr.a matches ("]}"#;
        for (path, body) in [
            ("/v1/jobs", "{}"),
            ("/v1/plan", "{}"),
            ("/v1/policies", "{}"),
            ("/v1/policy-tests", "{}"),
            ("/v1/jobs/web/adopt", adopt),
            ("/v1/projects", project),
            ("/v1/projects", &large),
            ("/v1/runs", &large),
            ("/v1/jobs/web/rollback", &large),
        ] {
            // While the only other thread is taken, a refusal can only come from this one.
            let (release, released) = std::sync::mpsc::channel::<()>();
            let taken = tokio::task::spawn_blocking(move || released.recv());
            let body = Body::from(body.to_owned());
            let request = TestApi::request("POST", path, &[("content-type", JSON)], body);
            let mut answer = Box::pin(api.answer(request));
            assert!((&mut answer).now_or_never().is_none(), "{path}");
            drop(release);
            within(taken).await.unwrap().unwrap_err();
            assert_eq!(answer.await.status(), 422, "{path}");
        }
    });
}

#[tokio::test]
async fn deep_bodies_are_refused() {
    let api = TestApi::start().await;
    let nested = |open: &str, close: &str| open.repeat(20_000) + &close.repeat(20_000);
    let lists = nested("[", "]");
    let maps = nested("{a=", "}");
    for (path, kind, body) in [
        ("/v1/jobs", JSON, lists.clone()),
        ("/v1/jobs", "application/x-orch-job", format!("{{\"a\": {lists}}}")),
        ("/v1/jobs", "application/yaml", format!("# it's\n{}", nested("- ", ""))),
        ("/v1/plan", "application/yaml", nested("? ", "")),
        ("/v1/policies", "application/toml", format!("# it's\na = {maps}")),
        ("/v1/policy-tests", "application/toml", format!("{}a = 1", nested("a.", ""))),
        ("/v1/runs", JSON, format!("{{\"job\": \"a\", \"inputs\": {{\"a\": {lists}}}}}")),
    ] {
        api.send("POST", path, &[("content-type", kind)], body).await.problem(422, "invalid");
    }
}

#[tokio::test]
async fn a_policy_test_counts_the_refusals_that_it_does_not_list() {
    let api = TestApi::start().await;
    for replicas in [1, 2] {
        api.submit(&format!("job: web\nimage: nginx:1\nreplicas: {replicas}\n")).await.ok();
    }
    let labels = |rule| (0..250).map(|label| format!("l{rule}-{label}")).collect::<Vec<_>>();
    let rules: Vec<_> = (0..5).map(|rule| json!({ "labels": labels(rule) })).collect();
    let policy = json!({ "policy": "labels", "rules": rules });
    let test = api.json("POST", "/v1/policy-tests", policy).await.ok().value();
    assert_eq!(test["refusals"].as_array().unwrap().len(), API_PAGE_ROWS_MAX);
    assert_eq!(test["refusals"][0]["versions"], json!([2, 1]));
    assert_eq!(test["more"], 1250 - API_PAGE_ROWS_MAX);
}
