//! API tokens: who may do what.

use std::sync::mpsc;

use serde_json::json;

use crate::support::{Cluster, Http, LONG, SHORT, wait_until};

#[test]
fn a_request_needs_a_token_that_is_valid() {
    let cluster = Cluster::secure(1);
    let http = cluster.http("s1");
    http.get("/v1/jobs").ok();
    for token in [None, Some("orch_wrong"), Some("")] {
        let refused = http.with_token(token).get("/v1/jobs");
        assert_eq!(refused.status, 401, "{token:?}: {}", refused.text());
        assert_eq!(refused.value()["code"], "unauthenticated");
        http.with_token(token).get("/healthz").ok();
    }
}

#[test]
fn a_token_is_known_and_revoked_on_all_servers() {
    let cluster = Cluster::secure(3);
    let request = json!({ "name": "ci", "role": "viewer", "ttl": "90d" });
    let created = cluster.http("s1").json("POST", "/v1/tokens", &request).ok().value();
    let secret = created["secret"].as_str().unwrap().to_owned();
    let rows = cluster.http("s2").get("/v1/tokens").ok().value();
    let names: Vec<_> = rows["items"].as_array().unwrap().iter().map(|row| &row["name"]).collect();
    assert_eq!(names, ["admin-s1", "admin-s2", "admin-s3", "ci"]);
    assert_eq!(rows["items"][3]["created_by"], "admin-s1");
    assert!(!rows.to_string().contains(&secret));

    // Another server than the one that created it, at once.
    let clients = ["s3", "s2", "s1"].map(|name| cluster.http(name).with_token(Some(&secret)));
    for http in &clients {
        let me = http.get("/v1/whoami").ok().value();
        assert_eq!(
            (&me["name"], &me["role"], &me["secure"]),
            (&json!("ci"), &json!("viewer"), &json!(true))
        );
        assert_eq!(
            me["permissions"],
            json!([
                "read:job",
                "read:node",
                "read:server",
                "read:metrics",
                "read:proxy",
                "read:project",
                "read:policy",
                "read:alert",
                "read:topic",
                "read:images"
            ])
        );
        let can = http.get("/v1/can?verb=exec&kind=job").ok().value();
        assert_eq!((&can["allowed"], &can["permission"]), (&json!(false), &json!("exec:job")));
        assert!(
            can["reason"].as_str().unwrap().starts_with("token ci (role viewer) lacks exec:job")
        );
        let can = http.get("/v1/can?verb=read&kind=node").ok().value();
        assert_eq!(can["allowed"], true, "{can}");
        assert_eq!(http.get("/v1/can?verb=exec&kind=node").status, 422);
    }

    assert_a_logout_ends_one_session(&cluster, &clients[2]);

    // An open stream ends with the token that it uses.
    let (ended, end) = mpsc::channel();
    let stream = clients[0].clone().timeout(LONG * 10);
    std::thread::spawn(move || {
        let _ = ended.send(stream.try_get("/v1/events").map(|reply| reply.status));
    });
    wait_until("the stream to be open", SHORT, || {
        let text = cluster.http("s3").try_get("/metrics")?.text();
        let open = text.lines().any(|line| line == "orch_api_event_streams 1");
        if open { Ok(()) } else { Err("no stream".to_owned()) }
    });
    let revoke = |server: &str| {
        cluster.http(server).send("DELETE", "/v1/tokens/ci", &[], Vec::new()).unwrap().status
    };
    assert_eq!((revoke("s1"), revoke("s2")), (204, 404));
    for http in &clients {
        wait_until("the token to be refused", SHORT, || {
            let reply = http.try_get("/v1/jobs")?;
            if reply.status == 401 { Ok(()) } else { Err(reply.text()) }
        });
    }
    let cut = end.recv_timeout(LONG).expect("the stream goes on with a revoked token");
    assert!(cut.is_err(), "{cut:?}");
}

/// Logs in twice with the token of `http`, and out once. Uses no stream of s3.
fn assert_a_logout_ends_one_session(cluster: &Cluster, http: &Http) {
    let [first, second] = [(); 2].map(|()| {
        let opened = http.send("POST", "/v1/session", &[], Vec::new()).unwrap().ok();
        let cookie = opened.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap();
        [cookie, opened.value()["session"].as_str().unwrap()].map(str::to_owned)
    });
    let browser = |server: &str| cluster.http(server).with_token(None).timeout(LONG * 10);
    let ask = |http: Http, [cookie, half]: &[String; 2], method: &str, path: &str| {
        let headers = [("cookie", cookie.as_str()), ("orch-session", half.as_str())];
        http.send(method, path, &headers, Vec::new()).map(|reply| reply.status)
    };
    assert_eq!(ask(browser("s2"), &first, "GET", "/v1/whoami"), Ok(200));
    let (ended, end) = mpsc::channel();
    let (stream, session) = (browser("s2"), first.clone());
    std::thread::spawn(move || drop(ended.send(ask(stream, &session, "GET", "/v1/events"))));
    wait_until("the session's stream to be open", SHORT, || {
        let text = cluster.http("s2").try_get("/metrics")?.text();
        let open = text.lines().any(|line| line == "orch_api_event_streams 1");
        if open { Ok(()) } else { Err("no stream".to_owned()) }
    });
    assert_eq!(ask(browser("s1"), &first, "DELETE", "/v1/session"), Ok(204));
    let cut = end.recv_timeout(LONG).expect("the stream goes on after the logout");
    assert!(cut.is_err(), "{cut:?}");
    assert_eq!(ask(browser("s2"), &first, "GET", "/v1/whoami"), Ok(401));
    assert_eq!(ask(browser("s2"), &second, "GET", "/v1/whoami"), Ok(200));
}

#[test]
fn requests_without_a_token_may_do_what_everybody_may() {
    let cluster = Cluster::secure(1);
    let admin = cluster.http("s1");
    let nobody = cluster.http("s1").with_token(None);
    assert_eq!(nobody.get("/metrics").status, 401);
    let request = json!({ "name": "everybody", "allow": ["read:metrics"] });
    let created = admin.json("POST", "/v1/tokens", &request).ok().value();
    assert_eq!(created["secret"], json!(null));
    nobody.get("/metrics").ok();
    assert_eq!(nobody.get("/v1/whoami").ok().value()["permissions"], json!(["read:metrics"]));
    let refused = nobody.get("/v1/jobs");
    assert_eq!(refused.status, 401, "{}", refused.text());
    assert_eq!(refused.headers["www-authenticate"], "Bearer");
    // A wrong token is not the same as none.
    assert_eq!(nobody.with_token(Some("orch_wrong")).get("/metrics").status, 401);
    admin.send("DELETE", "/v1/tokens/everybody", &[], Vec::new()).unwrap().ok();
    wait_until("the token to be gone", SHORT, || {
        let reply = nobody.try_get("/metrics")?;
        if reply.status == 401 { Ok(()) } else { Err(reply.text()) }
    });
}

#[test]
fn an_insecure_cluster_has_no_tokens_and_says_what_to_do() {
    let cluster = Cluster::start(1);
    let http = cluster.http("s1");
    for (method, path, body) in [
        ("GET", "/v1/tokens", &json!(null)),
        ("DELETE", "/v1/tokens/ci", &json!(null)),
        ("POST", "/v1/tokens", &json!({ "name": "ci", "role": "viewer" })),
        ("POST", "/v1/join-tokens", &json!({ "role": "agent" })),
        ("POST", "/v1/nodes/n1/revoke", &json!({})),
        ("GET", "/v1/authorities", &json!(null)),
        ("POST", "/v1/authorities/rotate", &json!({})),
    ] {
        let refused = http.json(method, path, body);
        assert_eq!(refused.status, 409, "{method} {path}: {}", refused.text());
        assert!(refused.text().contains("orch help security"), "{}", refused.text());
    }
    let me = http.with_token(Some("anything")).get("/v1/whoami").ok().value();
    assert_eq!((&me["name"], &me["secure"]), (&json!("everybody"), &json!(false)));
    assert_eq!(http.get("/v1/can?verb=exec&kind=job").ok().value()["allowed"], true);
}

#[test]
fn while_a_cluster_becomes_secure_tokens_are_only_for_callers_with_one() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--accept-insecure"]);
    let clear = Http::new(cluster.api_address("s1"));
    clear.get("/v1/jobs").ok();
    for (path, body) in [
        ("/v1/tokens", json!({ "name": "x", "role": "admin" })),
        ("/v1/join-tokens", json!({ "role": "server" })),
    ] {
        let refused = clear.json("POST", path, &body);
        assert_eq!(refused.status, 403, "{}", refused.text());
        assert_eq!(refused.value()["code"], "https_required");
    }
    assert_eq!(cluster.http("s1").with_token(None).get("/v1/jobs").status, 401);
}
