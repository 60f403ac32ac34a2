//! Who may use the API, and how they say who they are.

use base64::Engine as _;
use serde_json::json;

use super::{Marathon, each, server, sleeper};
use crate::support::{Cluster, Http, SHORT, orch, wait_until};

fn secure(more: &[&str]) -> (Cluster, Marathon) {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let marathon = server(&mut cluster, "s1", more);
    (cluster, marathon)
}

fn status_says(cluster: &Cluster, part: &str) {
    wait_until(part, SHORT, || {
        let said = cluster.orch(&["status"]).ok().to_string();
        if said.contains(part) { Ok(()) } else { Err(said) }
    });
}

#[test]
fn a_token_comes_as_bearer_or_basic_and_has_its_role_and_project() {
    let (cluster, nobody) = secure(&[]);
    let refused = nobody.http.get("/v2/apps");
    assert_eq!(
        (refused.status, refused.headers["www-authenticate"].as_bytes()),
        (401, &b"Basic realm=\"orch\""[..])
    );
    assert!(refused.text().contains("--marathon-anonymous"));
    assert_eq!(nobody.http.get("/ping").ok().text(), "pong");
    status_says(&cluster, "GET /v2/apps");

    let admin = cluster.login("s1").unwrap().1;
    let basic = base64::engine::general_purpose::STANDARD.encode(format!("anyone:{admin}"));
    for said in [format!("Bearer {admin}"), format!("Basic {basic}"), format!("token={admin}")] {
        nobody.http.send("GET", "/v2/apps", &[("authorization", &said)], Vec::new()).unwrap().ok();
    }
    assert_eq!(nobody.http.with_token(Some("wrong")).get("/v2/apps").status, 401);

    cluster.orch(&["project", "create", "shop"]).ok();
    let with =
        |token: &str| Marathon { http: nobody.http.with_token(Some(token)), ..nobody.clone() };
    let token = |name: &str, more: &[&str]| {
        let made = cluster.orch(&[&["token", "create", name, "-o", "json"], more].concat()).ok();
        with(made.json()["secret"].as_str().unwrap())
    };
    let viewer = token("v", &["--role", "viewer"]);
    let developer = token("d", &["--role", "developer", "--project", "shop"]);
    let app = |id| {
        sleeper(
            id,
            json!({ "instances": 0, "container": { "docker": { "image": "a", "network": "BRIDGE" } } }),
        )
    };
    let on_host = developer.post("/v2/apps", &sleeper("/process", json!({})));
    assert!(on_host.status == 403 && on_host.text().contains("privileged:job"));
    with(&admin).ended(with(&admin).post("/v2/apps", &app("/theirs")));
    developer.ended(developer.post("/v2/apps", &app("/own")));
    cluster.orch(&["status", "own", "--project", "shop"]).ok();
    assert_eq!(each(&viewer.get("/v2/apps")["apps"], "id"), ["/own", "/theirs"]);
    assert_eq!(each(&developer.get("/v2/apps")["apps"], "id"), ["/own"]);
    assert_eq!(viewer.put("/v2/apps/own", &json!({ "instances": 1 })).status, 403);
    assert_eq!(developer.put("/v2/apps/theirs", &json!({ "instances": 1 })).status, 403);
    assert_eq!(developer.delete("/v2/apps/theirs").status, 404);
    assert_eq!(developer.delete("/v2/leader").status, 403);
    // A label does not take another's app.
    let file = "job: own\nproject: shop\nimage: a\nreplicas: 0\nlabels: { marathon.id: /later }\n";
    with(&admin).ended(with(&admin).post("/v2/apps", &app("/later")));
    cluster.submit(file);
    assert_eq!(each(&developer.get("/v2/apps")["apps"], "id"), ["/shop/own"]);
    developer.ended(developer.post("/v2/apps", &app("/more")));
    developer.deploy("/v2/groups", &json!({ "apps": [] }));
    assert_eq!(each(&viewer.get("/v2/apps")["apps"], "id"), ["/later", "/shop/own", "/theirs"]);

    // Passwords need write:job.
    let definition = |password: &str| {
        let mut definition = app("/login");
        definition["env"] = json!({ "DB_PASSWORD": password });
        definition["cmd"] = json!(format!("login {password}"));
        definition
    };
    developer.ended(developer.post("/v2/apps", &definition("hush-1")));
    developer.ended(developer.put("/v2/apps/login", &definition("hush-2")));
    for path in ["/v2/apps", "/v2/apps/login", "/v2/groups"] {
        assert!(developer.http.get(path).text().contains("hush-2"), "{path}");
        let shown = viewer.http.get(path).text();
        assert!(shown.contains(r#""cmd":"(hidden)""#) && !shown.contains("hush"), "{shown}");
    }
    assert_eq!(viewer.get("/v2/apps?cmd=hush")["apps"], json!([]));
    let hidden = viewer.get("/v2/apps/login")["app"].clone();
    let sent_back = developer.put("/v2/apps/login", &hidden);
    assert!(sent_back.status >= 400 && sent_back.text().contains("(hidden)"));
    let history = |flags: &[&str]| cluster.orch(&[&["history", "shop/login"], flags].concat()).ok();
    let shown = history(&[]).says(&["DB_PASSWORD: changed (hidden)"]).to_string();
    assert!(!shown.contains("hush"), "{shown}");
    history(&["--show-passwords"]).says(&["hush-1 -> hush-2"]);

    // A token that may only scale gets the same answer for the real value and for a wrong one.
    let scaler = token("s", &["--role", "operator"]);
    for (password, instances) in [("hush-2", 1), ("wrong", 2)] {
        let mut sent = definition(password);
        sent["instances"] = json!(instances);
        let warnings = super::warnings(&scaler.put("/v2/apps/login?force=true", &sent).ok());
        assert!(warnings.contains("/env/DB_PASSWORD") && !warnings.contains("hush"), "{warnings}");
        let app = developer.get("/v2/apps/login")["app"].clone();
        assert_eq!(app["instances"], instances);
        assert_eq!(app["env"]["DB_PASSWORD"], "hush-2");
    }
    let more_memory = json!({ "mem": 99, "env": { "DB_PASSWORD": "hush-2" } });
    assert_eq!(scaler.put("/v2/apps/login?force=true", &more_memory).status, 403);

    // The end of a deployment that waits for a node does not bring back a path of the host.
    let mount = json!([{ "hostPath": "/srv", "containerPath": "/srv", "mode": "RO" }]);
    let container =
        |volumes| json!({ "docker": { "image": "a", "network": "BRIDGE" }, "volumes": volumes });
    let trusted = token("t", &["--role", "developer", "--project", "shop", "--allow", "host-path"]);
    let path = sleeper("/path", json!({ "instances": 0, "container": container(mount) }));
    trusted.ended(trusted.post("/v2/apps", &path));
    let without = json!({ "instances": 1, "container": container(json!([])) });
    let plan = trusted.put("/v2/apps/path", &without).ok().value()["deploymentId"].clone();
    let back = developer.delete(&format!("/v2/deployments/{}", plan.as_str().unwrap()));
    assert!(back.status == 403 && back.text().contains("host-path:job"), "{}", back.text());

    // A parameter of Docker needs the permission of its key.
    let docker = json!({ "image": "a", "network": "BRIDGE", "parameters": [{ "key": "pid", "value": "host" }] });
    let app = sleeper("/pid", json!({ "instances": 0, "container": { "docker": docker } }));
    let refused = developer.post("/v2/apps", &app);
    assert!(
        refused.status == 403 && refused.text().contains("privileged:job"),
        "{}",
        refused.text()
    );
}

#[test]
fn callers_without_a_token_have_the_role_that_is_named_and_tls_can_be_required() {
    let (cluster, plain) = secure(&["--marathon-anonymous", "viewer", "--marathon-tls"]);
    let refused = plain.http.get("/v2/apps");
    assert!(refused.status >= 400 && refused.text().contains("https"), "{}", refused.text());
    let authorities = std::fs::read_to_string(cluster.login("s1").unwrap().0).unwrap();
    let nobody = Marathon { http: Http::secure(plain.address, &authorities, None), ..plain };
    assert_eq!(nobody.get("/v2/apps"), json!({ "apps": [] }));
    assert_eq!(nobody.post("/v2/apps", &sleeper("/web", json!({}))).status, 401);
    assert_eq!(nobody.http.with_token(Some("wrong")).get("/v2/apps").status, 401);
    status_says(&cluster, "viewer");
    // Followed to the console.
    for path in ["/", "/ui/"] {
        assert!(nobody.http.get(path).ok().text().contains("<html"));
    }
}

#[test]
fn a_page_of_another_site_changes_nothing_and_settings_must_fit() {
    let (cluster, marathon) = super::start(&[]);
    let origin = [("origin", "http://elsewhere.example")];
    let app = sleeper("/web", json!({}));
    let reply = marathon.http.send("POST", "/v2/apps", &origin, app.to_string().into()).unwrap();
    assert_eq!(reply.status, 403);
    let dir = cluster.path().join("unused").display().to_string();
    let with =
        |more: &[&str]| orch(&[&["server", "--insecure", "--data-dir", &dir], more].concat());
    with(&["--marathon-anonymous", "viewer"]).code(2).says(&["--marathon-addr"]);
    with(&["--marathon-addr", "127.0.0.1:1", "--marathon-tls"]).code(2).says(&["--insecure"]);
}
