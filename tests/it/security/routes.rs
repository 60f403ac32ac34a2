//! Every route of the API, called without a token, with tokens that are not valid, and with each role.

use std::collections::BTreeMap;

use http::Method;
use orch::api::{openapi, requirements};
use orch::http::routes::{ProjectSource, Requirement};
use orch::model::access::{Kind, Permission, Verb};
use serde_json::json;

use super::with_token;
use crate::support::{Cluster, Http, SHORT, wait_until};

const EVERYBODY: &str = "anybody none wrong expired viewer operator developer admin";
const VALID: &str = "viewer operator developer admin";
const WORKERS: &str = "operator developer admin";

/// Who is answered.
const EXPECTED: &[(&str, &[&str])] = &[
    (
        EVERYBODY,
        &[
            "DELETE /v1/session",
            "GET /",
            "GET /healthz",
            "GET /readyz",
            "GET /ui/{path}",
            "GET /v1/login",
            "POST /v1/login",
            "POST /v1/login/device",
            "POST /v1/login/device/finish",
            "POST /v1/login/finish",
        ],
    ),
    (
        VALID,
        &[
            "DELETE /v1/login",
            "GET /metrics",
            "GET /prometheus/api/v1/alerts",
            "GET /prometheus/api/v1/label/{name}/values",
            "GET /prometheus/api/v1/labels",
            "GET /prometheus/api/v1/metadata",
            "GET /prometheus/api/v1/query",
            "GET /prometheus/api/v1/query_range",
            "GET /prometheus/api/v1/rules",
            "GET /prometheus/api/v1/series",
            "GET /prometheus/api/v1/status/buildinfo",
            "GET /v1/alert-rules",
            "GET /v1/alerts",
            "GET /v1/allocations",
            "GET /v1/allocations/{id}",
            "GET /v1/authorities",
            "GET /v1/can",
            "GET /v1/deployments",
            "GET /v1/deployments/{id}",
            "GET /v1/events",
            "GET /v1/features",
            "GET /v1/graph",
            "GET /v1/images",
            "GET /v1/jobs",
            "GET /v1/jobs/{name}",
            "GET /v1/jobs/{name}/endpoints",
            "GET /v1/jobs/{name}/spec",
            "GET /v1/jobs/{name}/versions",
            "GET /v1/sources",
            "GET /v1/sources/{name}",
            "GET /v1/sources/{name}/diff",
            "GET /v1/live",
            "GET /v1/manual",
            "GET /v1/manual/{page}",
            "GET /v1/map",
            "GET /v1/marathon",
            "GET /v1/controllers/errors",
            "GET /v1/time",
            "GET /v1/nodes",
            "GET /v1/nodes/{name}",
            "GET /v1/pools",
            "GET /v1/pools/{name}",
            "GET /v1/tunnels",
            "GET /v1/tunnels/{name}/paths",
            "GET /v1/openapi.json",
            "GET /v1/certificates",
            "GET /v1/exceptions",
            "GET /v1/policies",
            "GET /v1/advice",
            "GET /v1/project-comparison",
            "POST /v1/jobs/{name}/resources/plan",
            "GET /v1/projects",
            "GET /v1/projects/{name}",
            "GET /v1/projects/{name}/usage",
            "GET /v1/proxies",
            "GET /v1/images/targets",
            "GET /v1/releases",
            "GET /v1/releases/{number}",
            "GET /v1/routes",
            "GET /v1/costs",
            "GET /v1/runs",
            "GET /v1/runs/{id}",
            "GET /v1/runs/{id}/ledger",
            "GET /v1/schedules",
            "GET /v1/servers",
            "GET /v1/topic-limit",
            "GET /v1/servers/self/checksum",
            "GET /v1/servers/self/program",
            "GET /v1/services",
            "GET /v1/anomalies",
            "GET /v1/networks",
            "GET /v1/topics",
            "GET /v1/topics/{name}",
            "GET /v1/receivers",
            "GET /v1/silences",
            "GET /v1/snapshot/pause",
            "GET /v1/usage",
            "GET /v1/backups",
            "GET /v1/backups/{name}",
            "GET /v1/backups/{name}/snapshots",
            "GET /v1/operations",
            "GET /v1/standing-orders",
            "GET /v1/volume-moves",
            "GET /v1/volume-operations",
            "GET /v1/volume-operations/{id}",
            "GET /v1/volumes",
            "GET /v1/whoami",
            "GET /v1/zk/warnings",
            "POST /prometheus/api/v1/labels",
            "POST /prometheus/api/v1/query",
            "POST /prometheus/api/v1/query_range",
            "POST /prometheus/api/v1/series",
            "POST /v1/plan",
            "POST /v1/plan/release",
            "POST /v1/plan/start",
            "POST /v1/plan/volumes",
            "POST /v1/policy-tests",
            "POST /v1/progress",
            "POST /v1/rule-tests",
            "POST /v1/session",
        ],
    ),
    (
        WORKERS,
        &[
            "DELETE /v1/rule-files/{name}",
            "POST /v1/alert-rules/{name}/disable",
            "POST /v1/alert-rules/{name}/enable",
            "PUT /v1/rule-files/{name}",
            "GET /v1/allocations/{id}/logs",
            "GET /v1/config/explain/{path}",
            "GET /v1/config/history/{path}",
            "GET /v1/jobs/{name}/access-log",
            "GET /v1/jobs/{name}/logs",
            "GET /v1/logs",
            "GET /v1/runs/{id}/artifacts",
            "GET /v1/runs/{id}/artifacts/download",
            "GET /v1/secrets",
            "GET /v1/secrets/{name}/versions",
            "GET /v1/variables",
            "GET /v1/variables/{path}",
            "GET /v1/zk/children",
            "GET /v1/zk/dump",
            "GET /v1/zk/imports",
            "GET /v1/zk/imports/{name}",
            "GET /v1/zk/imports/{name}/source",
            "GET /v1/zk/node",
            "GET /v1/zk/servers",
            "GET /v1/zk/sessions",
            "GET /v1/zk/summary",
            "GET /v1/zk/tree",
            "GET /v1/zk/watch",
            "POST /v1/deployments/{id}/abort",
            "POST /v1/deployments/{id}/pause",
            "POST /v1/deployments/{id}/promote",
            "POST /v1/deployments/{id}/resume",
            "POST /v1/jobs/{name}/restart",
            "POST /v1/jobs/{name}/rollback",
            "POST /v1/releases/{number}/undo",
            "POST /v1/sources/{name}/sync",
            "POST /v1/sources/{name}/suspend",
            "POST /v1/sources/{name}/resume",
            "POST /v1/sources/{name}/rollback",
            "POST /v1/runs",
            "POST /v1/runs/backfill",
            "POST /v1/runs/control",
            "POST /v1/runs/{id}/answer",
            "POST /v1/runs/{id}/budget",
            "POST /v1/runs/{id}/retry",
            "PUT /v1/jobs/{name}/scale",
            "DELETE /v1/jobs/{name}/scale",
            "DELETE /v1/receivers/{name}",
            "DELETE /v1/silences/{id}",
            "POST /v1/receivers/{name}/test",
            "POST /v1/silences",
            "PUT /v1/receivers/{name}",
        ],
    ),
    // It has a secret of its own, which none of them knows.
    ("nobody", &["POST /v1/hooks/{name}", "POST /v1/source-hooks/{name}"]),
    (
        "developer admin",
        &[
            "DELETE /v1/images",
            "POST /v1/images",
            "POST /v1/images/missing",
            "PUT /v1/images/blobs/{digest}",
            "DELETE /v1/jobs/{name}",
            "DELETE /v1/jobs/{name}/hook",
            "DELETE /v1/secrets/{name}",
            "DELETE /v1/variables/{path}",
            "DELETE /v1/backups/{name}",
            "DELETE /v1/backups/{name}/snapshots",
            "POST /v1/backups/{name}/cancel",
            "POST /v1/backups/{name}/restore",
            "POST /v1/backups/{name}/run",
            "PUT /v1/backups/{name}",
            "DELETE /v1/volumes/{name}",
            "POST /v1/volume-moves/{id}/cancel",
            "POST /v1/volume-operations/{id}/cancel",
            "POST /v1/volume-recoveries",
            "POST /v1/volumes/{name}/move",
            "POST /v1/volumes/{name}/reset",
            "POST /v1/volumes/{name}/use",
            "POST /v1/config/rollback/{path}",
            "POST /v1/jobs",
            "POST /v1/releases",
            "POST /v1/stops",
            "POST /v1/jobs/{name}/adopt",
            "POST /v1/jobs/{name}/hook",
            "PUT /v1/sources/{name}",
            "DELETE /v1/sources/{name}",
            "POST /v1/sources/{name}/hook",
            "DELETE /v1/sources/{name}/hook",
            "PUT /v1/topics/{name}",
            "PATCH /v1/topics/{name}",
            "DELETE /v1/topics/{name}",
            "POST /v1/topics/{name}/grant",
            "POST /v1/topics/{name}/revoke",
            "POST /v1/topics/{name}/purge",
            "PUT /v1/topics/{name}/subscription",
            "DELETE /v1/topics/{name}/subscription",
            "POST /v1/topics/{name}/redrive",
            "GET /v1/topics/{name}/dead-letters",
            "DELETE /v1/topics/{name}/dead-letters",
            "GET /v1/topics/{name}/messages",
            "POST /v1/topics/{name}/messages",
            "POST /v1/topics/{name}/pull",
            "POST /v1/topics/{name}/settle",
            "GET /v1/topics/{name}/socket",
            "PUT /v1/jobs/{name}/marathon",
            "PUT /v1/jobs/{name}/resources",
            "PUT /v1/secrets/{name}",
            "PUT /v1/variables/{path}",
        ],
    ),
    (
        "operator admin",
        &[
            "DELETE /v1/certificates/{host}",
            "DELETE /v1/nodes/{name}",
            "DELETE /v1/proxies/{name}",
            "GET /v1/nodes/{name}/drain",
            "POST /v1/volume-nodes/confirm",
            "POST /v1/certificate-orders/retry",
            "POST /v1/certificates",
            "POST /v1/nodes/{name}/drain",
            "POST /v1/nodes/{name}/eligibility",
            "POST /v1/rebalance",
            "PUT /v1/pools/{name}",
            "DELETE /v1/pools/{name}",
        ],
    ),
    (
        "admin",
        &[
            "DELETE /v1/issuers/{name}",
            "DELETE /v1/roles/{name}",
            "GET /v1/issuers",
            "GET /v1/roles",
            "GET /v1/secrets/{name}",
            "POST /v1/keyring/rekey",
            "PUT /v1/topic-limit",
            "POST /v1/roles/{name}/bind",
            "POST /v1/roles/{name}/unbind",
            "PUT /v1/issuers/{name}",
            "PUT /v1/roles/{name}",
            "DELETE /v1/policies/{name}",
            "DELETE /v1/projects/{name}",
            "DELETE /v1/servers/{name}",
            "DELETE /v1/tokens/{name}",
            "DELETE /v1/zk/node",
            "DELETE /v1/zk/sessions/{id}",
            "GET /v1/allocations/{id}/exec",
            "GET /v1/allocations/{id}/files",
            "GET /v1/allocations/{id}/forward",
            "GET /v1/audit",
            "GET /v1/jobs/{name}/exec",
            "GET /v1/snapshot",
            "GET /v1/tokens",
            "GET /v1/volumes/{name}/archive",
            "GET /v1/zk/imports/{name}/snapshot",
            "PATCH /v1/projects/{name}",
            "PATCH /v1/projects/{name}/budget",
            "POST /v1/authorities/rotate",
            "POST /v1/join-tokens",
            "POST /v1/nodes/{name}/revoke",
            "POST /v1/policies",
            "POST /v1/projects",
            "POST /v1/projects/{name}/complete",
            "POST /v1/projects/{name}/names",
            "POST /v1/projects/{name}/pause",
            "POST /v1/projects/{name}/start",
            "POST /v1/servers/self/program/start",
            "POST /v1/servers/transfer",
            "POST /v1/time/set",
            "POST /v1/tokens",
            "POST /v1/zk/imports/{name}/rows",
            "POST /v1/zk/imports/{name}/steps",
            "POST /v1/zk/imports/{name}/transactions",
            "PUT /v1/allocations/{id}/files",
            "PUT /v1/servers/self/program",
            "PUT /v1/snapshot",
            "POST /v1/snapshot/plan",
            "POST /v1/snapshot/resume",
            "PUT /v1/volumes/{name}/archive",
            "PUT /v1/zk/node",
        ],
    ),
];

/// The path of a request that changes nothing, and is answered at once.
fn harmless(route: &str) -> String {
    let path = route
        .replace("{name}", "nothing")
        .replace("{host}", "no.such")
        .replace("{digest}", "nothing")
        .replace("{id}", "a999")
        .replace("{number}", "999")
        .replace("{path}", "no/such");
    let query = match route {
        "/v1/events" => "?follow=false",
        // A position that has not come yet.
        "/v1/zk/watch" => "?since=999999",
        "/v1/zk/node" => "?path=/no/such",
        "/v1/variables/{path}" => "",
        _ => return path,
    };
    path + query
}

#[test]
fn every_operation_has_one_requirement() {
    let document = serde_json::to_value(openapi(&[])).unwrap();
    let paths = document["paths"].as_object().unwrap().values();
    let operations: usize = paths.map(|item| item.as_object().unwrap().len()).sum();
    assert_eq!(requirements(&[]).operations(), operations);
}

#[test]
fn what_is_no_route_needs_a_token() {
    let all = requirements(&[]);
    assert_eq!(all.of(&Method::GET, None), Requirement::Token);
    assert_eq!(all.of(&Method::PATCH, Some("/healthz")), Requirement::Token);
    assert_eq!(all.of(&Method::HEAD, Some("/healthz")), Requirement::Nothing);
    let write = Permission::new(Verb::Write, Kind::Variable);
    let needs = all.of(&Method::PUT, Some("/v1/variables/{*path}"));
    assert_eq!(needs, Requirement::Permission(write, ProjectSource::Project));
}

#[test]
fn each_route_answers_those_who_may_call_it() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--failed-login-limit", "0"]);
    let admin = cluster.http("s1");
    let expired =
        with_token(&cluster, "s1", &json!({ "name": "old", "role": "admin", "ttl": "1ms" }));
    wait_until("the token to expire", SHORT, || {
        let reply = expired.try_get("/v1/whoami")?;
        let reported = reply.status == 401 && reply.text().contains("API token old expired at 20");
        if reported { Ok(()) } else { Err(reply.text()) }
    });
    let mut callers: BTreeMap<&str, Http> = [
        ("none", admin.with_token(None)),
        ("wrong", admin.with_token(Some("orch_wrong"))),
        ("expired", expired),
        ("admin", admin.clone()),
    ]
    .into();
    for role in ["viewer", "operator", "developer"] {
        callers.insert(role, with_token(&cluster, "s1", &json!({ "name": role, "role": role })));
    }

    let document = admin.get("/v1/openapi.json").ok().value();
    let paths = document["paths"].as_object().unwrap();
    let mut expected: BTreeMap<String, &str> = EXPECTED
        .iter()
        .flat_map(|(who, routes)| routes.iter().map(|route| ((*route).to_owned(), *who)))
        .collect();
    let mut wrong = Vec::new();
    for (route, item) in paths {
        for method in item.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            let name = format!("{method} {route}");
            let Some(who) = expected.remove(&name) else {
                wrong.push(format!("{name} is not in the table of this test"));
                continue;
            };
            for (caller, http) in &callers {
                let reply = http.send(&method, &harmless(route), &[], Vec::new()).unwrap();
                let allowed = who.split(' ').any(|one| one == *caller);
                let refusal = match *caller {
                    "none" | "wrong" | "expired" => 401,
                    _ if who == "nobody" => 401,
                    _ => 403,
                };
                let refused = [401, 403].contains(&reply.status);
                if refused == allowed || (refused && reply.status != refusal) {
                    wrong.push(format!("{name} as {caller}: {} {}", reply.status, reply.text()));
                }
            }
        }
    }
    assert!(
        wrong.is_empty() && expected.is_empty(),
        "{}\nno route: {expected:?}",
        wrong.join("\n")
    );
    // What is not there is only told to those who have a token.
    assert_eq!(callers["none"].get("/v1/nothing").status, 401);
    assert_eq!(callers["viewer"].get("/v1/nothing").status, 404);
}
