//! Custom roles and their bindings, and jobs that have an identity.

use serde_json::json;

use super::with_token;
use crate::support::{Cluster, Http, LONG, orch_with, program, wait_until};

/// The status and text of a submission.
fn submit(http: &Http, text: &str) -> String {
    let kind = [("content-type", "application/yaml")];
    let reply = http.send("POST", "/v1/jobs?project=shop", &kind, text.into()).unwrap();
    format!("{} {}", reply.status, reply.text())
}

#[test]
fn a_rule_with_a_pattern_allows_those_names_and_no_others() {
    let cluster = Cluster::secure(1);
    let rules = ["read:job:web-*", "write:job:web-*", "use:secret:web-*", "write:variable:web/*"];
    let digits = ["read:job:7*", "write:job:7*"];
    cluster.orch(&[&["role", "put", "web"][..], &rules, &digits].concat()).ok();
    cluster.orch(&["role", "bind", "web", "token:ci", "-p", "shop"]).ok();
    let ci = with_token(&cluster, "s1", &json!({ "name": "ci" }));
    for name in ["web-pw", "db-pw"] {
        cluster.put_secret(&[name, "-p", "shop"], "hush-1").ok();
    }
    let job = |name: &str, secret: &str| format!("job: {name}\nimage: a:1\nsecrets: [{secret}]\n");
    assert!(submit(&cluster.http("s1"), &job("db", "db-pw")).starts_with("200"));
    for (text, said) in [
        (job("web-1", "web-pw"), "200 {"),
        (job("db", "web-pw"), "lacks write:job for db"),
        (job("web-1", "db-pw"), "takes secret db-pw: token ci lacks use:secret for db-pw"),
        ("job: web-2\nsteps: { one: { job: db } }\n".into(), "starts job db: token ci lacks"),
        (job("web-1", "web-pw") + "project: lab\n", "lacks write:job"),
    ] {
        assert!(submit(&ci, &text).contains(said), "{}", submit(&ci, &text));
    }
    for (method, path, status) in [
        ("GET", "/v1/jobs/web-1?project=shop", 200),
        ("GET", "/v1/jobs/web-1", 403),
        ("GET", "/v1/jobs/db?project=shop", 403),
        ("DELETE", "/v1/jobs/db?project=shop", 403),
        ("GET", "/v1/jobs?project=shop", 403),
        ("GET", "/v1/jobs?project=shop&job=web-1", 403),
        ("GET", "/v1/allocations?project=shop&job=web-1", 200),
        ("GET", "/v1/allocations?project=shop&job=web-1&job=db", 403),
        ("GET", "/v1/events?project=shop&follow=false&job=web-1/db", 403),
        ("GET", "/v1/events?follow=false&job=shop/web-1", 200),
        // Neither an ID nor the name of a backup is the name of a job.
        ("GET", "/v1/jobs/7?project=shop", 404),
        ("POST", "/v1/volume-moves/7/cancel?project=shop", 403),
        ("GET", "/v1/volume-operations/7?project=shop", 403),
        ("POST", "/v1/volume-operations/7/cancel?project=shop", 403),
        ("GET", "/v1/backups/web-1?project=shop", 403),
        ("GET", "/v1/secrets/web-pw?project=shop", 403),
        ("PUT", "/v1/variables/web/a?project=shop", 200),
        ("PUT", "/v1/variables/db/a?project=shop", 403),
    ] {
        let reply = ci.send(method, path, &[], Vec::new()).unwrap();
        assert_eq!(reply.status, status, "{method} {path}: {}", reply.text());
    }

    cluster
        .orch(&["role", "rm", "web"])
        .code(4)
        .says(&["orch role unbind web token:ci --project shop"]);
    cluster.orch(&["role", "put", "admin", "read:job"]).code(4).says(&["built in"]);
    cluster.orch(&["role", "put", "x", "read:audit:a*"]).code(2).says(&["has no names"]);
    cluster.orch(&["role", "bind", "web", "group:none/a"]).code(3).says(&["issuer none"]);
    cluster.orch(&["role", "ls"]).ok().says(&["token:ci", "shop", "write:job:web-*"]);
    cluster.orch(&["role", "unbind", "web", "token:ci", "-p", "shop"]).ok();
    wait_until("the role to be gone", LONG, || {
        let status = ci.try_get("/v1/jobs/web-1?project=shop")?.status;
        if status == 403 { Ok(()) } else { Err(status.to_string()) }
    });
    cluster.orch(&["role", "rm", "web"]).ok();
}

#[test]
fn nobody_passes_on_more_than_they_have() {
    let cluster = Cluster::secure(1);
    cluster.orch(&["role", "bind", "admin", "token:later"]).ok();
    cluster.orch(&["role", "bind", "admin", "job:deploy", "-p", "shop"]).ok();
    cluster.orch(&["role", "bind", "admin", "job:deploy"]).code(4).says(&["in projects only"]);
    let request =
        json!({ "name": "lead", "role": "developer", "allow": ["write:role", "write:token"] });
    let lead = with_token(&cluster, "s1", &request);
    let request = json!({ "name": "owner", "role": "admin", "project": "shop" });
    let owner = with_token(&cluster, "s1", &request);
    let me = |project: Option<&str>| json!({ "subject": "token:lead", "project": project });
    for (http, method, path, body, status) in [
        (&lead, "PUT", "/v1/roles/x", json!({ "rules": ["write:job:a*"] }), 204),
        (&lead, "PUT", "/v1/roles/x", json!({ "rules": ["exec:job:a*"] }), 403),
        (&lead, "POST", "/v1/roles/admin/bind", me(Some("shop")), 403),
        (&lead, "POST", "/v1/tokens", json!({ "name": "later" }), 403),
        (&lead, "PUT", "/v1/issuers/x", json!({}), 403),
        (&owner, "POST", "/v1/roles/x/bind", me(Some("shop")), 200),
        (&owner, "POST", "/v1/roles/x/bind", me(Some("default")), 403),
        (&owner, "POST", "/v1/roles/x/bind", me(None), 403),
        (&owner, "POST", "/v1/roles/admin/unbind", json!({ "subject": "token:later" }), 403),
        (&owner, "PUT", "/v1/roles/x", json!({ "rules": ["write:job"] }), 403),
    ] {
        let reply = http.json(method, path, &body);
        assert_eq!(reply.status, status, "{method} {path} {body}: {}", reply.text());
    }
    assert!(!owner.get("/v1/roles").ok().text().contains("token:later"));
    let job = "job: deploy\nimage: a:1\nidentity: true\n";
    assert!(submit(&lead, job).contains("its identity has the role admin, and token lead"));
    assert!(submit(&owner, job).starts_with("200"));
    let step = "job: flow\nsteps: { one: { job: deploy, set: { image: 'b:1' } } }\n";
    assert!(submit(&lead, step).contains("its identity has the role admin"));
    let back = lead.json("POST", "/v1/jobs/deploy/rollback?project=shop", &json!({ "version": 1 }));
    assert_eq!(back.status, 403, "{}", back.text());
}

#[test]
fn a_job_deploys_with_a_token_that_is_renewed_and_ends_with_its_node() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", "ORCH_TEST_JOB_TOKEN_MS", Some("15000"));
    cluster.start_member("s1");
    cluster.agent("n1", &["--runtime", "process"]);
    cluster
        .orch(&["role", "put", "web", "read:job:web", "write:job:web", "privileged:job:web"])
        .ok();
    cluster.orch(&["role", "bind", "web", "job:deploy", "-p", "shop"]).ok();
    let web = cluster.job_file("job: web\nreplicas: 1\ncommand: [sleep, '1000']\nstop_grace: 1s\n");
    let [done, place] = ["done", "place"].map(|name| cluster.path().join(name));
    cluster.run(&format!(
        "job: deploy\nproject: shop\nreplicas: 1\nidentity: true\nstop_grace: 1s\ncommand: [sh, -c, \
         'printf $ORCH_TOKEN_FILE > {}; {} run {web} 2>&1; echo $? > {}; exec sleep 1000']\n",
        place.display(),
        program().display(),
        done.display()
    ));
    let code = wait_until("the job to deploy", LONG, || {
        std::fs::read_to_string(&done).ok().filter(|code| !code.is_empty()).ok_or_else(String::new)
    });
    assert_eq!(code, "0\n", "{}", cluster.orch(&["logs", "shop/deploy"]));
    cluster.orch(&["audit", "--who", "job:shop/deploy"]).ok().says(&["POST /v1/jobs"]);

    let file = std::fs::read_to_string(place).unwrap();
    let token = || std::fs::read_to_string(&file).unwrap();
    let ask = |token: &str, path: &str| cluster.http("s1").with_token(Some(token)).get(path).text();
    let first = token();
    wait_until("the token to expire", LONG, || {
        let said = ask(&first, "/v1/whoami");
        if said.contains("token of a job expired") { Ok(()) } else { Err(said) }
    });
    let address = cluster.api_address("s1");
    let trusted = cluster.login("s1").unwrap().0;
    let settings = [
        ("ORCH_ADDR", &*address),
        ("ORCH_CACERT", trusted.to_str().unwrap()),
        ("ORCH_TOKEN_FILE", &file),
    ];
    orch_with(&settings, &["status", "shop/web"], b"").ok();
    orch_with(&settings, &["stop", "shop/deploy"], b"").code(4).says(&["job:shop/deploy lacks"]);
    let last = token();
    cluster.orch(&["node", "revoke", "n1"]).ok();
    assert!(ask(&last, "/v1/whoami").contains("has ended"));
}
