//! Logins of frameworks, and what their tokens permit.

use base64::Engine as _;
use serde_json::{Value, json};

use super::framework::{Framework, send, subscription};
use super::{SLEEP, assert_status, named, orch, read_until, server, task};
use crate::support::{Cluster, Http, SHORT, wait_until};

#[test]
fn a_framework_has_the_permissions_of_its_token_or_of_the_anonymous_role() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let master = server(&mut cluster, "s1", &[]);
    cluster.agent("n1", &["--runtime", "process"]);
    orch(&cluster, "project create shop").ok();
    let [developer, viewer] = ["developer", "viewer"].map(|role| {
        let line = format!("token create {role} --role {role} --project shop -o json");
        orch(&cluster, &line).ok().json()["secret"].as_str().unwrap().to_owned()
    });
    let basic = |secret: &str| {
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("a:{secret}")))
    };
    let in_shop = subscription("etl", json!({ "role": "shop" }));
    let login =
        |secret: &str, call: &Value| send(master, &[("authorization", &basic(secret))], call);
    send(master, &[], &in_shop).assert(401, "--mesos-anonymous");
    login("wrong", &in_shop).assert(401, "");
    login(&viewer, &in_shop).assert(403, "job");
    login(&developer, &subscription("etl", json!({ "role": "default" }))).assert(403, "job");
    for (name, role) in [("any", "*"), ("public", "slave_public")] {
        let mut stream = login(&developer, &subscription(name, json!({ "role": role })));
        assert_eq!(stream.event()["type"], "SUBSCRIBED");
        cluster.http("s1").get(&format!("/v1/jobs/{name}?project=shop")).ok();
    }
    let http = Http::new(master);
    assert_eq!(http.get("/state").status, 401);
    // pymesos asks without a login.
    http.get("/version").ok();

    // mesoshttp has its secret in the subscription, and none in later calls.
    let mut call = subscription("private", json!({}));
    let secret = cluster.login("s1").unwrap().1;
    call["subscribe"]["credentials"] = json!([{ "principal": "a", "secret": secret }]);
    let mut private = Framework::open(master, &[], &call);
    private.run(&task("hidden", SLEEP));
    let foreign = subscription("etl", json!({ "role": "shop", "id": private.id }));
    assert_eq!(login(&developer, &foreign).event()["type"], "ERROR");
    assert_status(&private.reconcile("hidden"), "TASK_RUNNING", "n1");
    drop(private);

    let mut etl = Framework::open(master, &[("authorization", &basic(&developer))], &in_shop);
    assert_status(&etl.launch(&task("process", SLEEP)), "TASK_ERROR", "privileged:job");
    let seen = http.with_token(Some(&viewer)).get("/frameworks").ok();
    named(&seen.value()["frameworks"], "etl");
    assert!(!seen.text().contains("private") && !seen.text().contains("hidden"));
    orch(&cluster, "token revoke developer").ok();
    wait_until("the end of its subscription", SHORT, || {
        // The server also closes the connection that the viewer shares with the revoked token.
        let all = http.with_token(Some(&viewer)).read("/frameworks")?;
        if named(&all["frameworks"], "etl")["active"] == false {
            Ok(())
        } else {
            Err(all.to_string())
        }
    });
    etl.try_call("REVIVE", Value::Null).assert(403, "not subscribed");

    cluster.arguments("s1").extend(["--mesos-anonymous", "developer"].map(str::to_owned));
    cluster.restart("s1");
    read_until(master, "/state", |state| state["leader"].is_string());
    login(&developer, &in_shop).assert(401, "");
    let mut anonymous = Framework::open(master, &[], &in_shop);
    assert_status(&anonymous.launch(&task("process", SLEEP)), "TASK_ERROR", "privileged:job");
    orch(&cluster, "status shop/etl-2").ok();
}
