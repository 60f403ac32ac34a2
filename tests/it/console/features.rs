//! What the menu is built from.

use serde_json::{Value, json};

use crate::support::{Cluster, LONG, wait_until};

#[test]
fn unused_features_reveal_nothing_that_the_caller_may_not_read() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    wait_until("a leader", LONG, || cluster.http("s1").try_get("/readyz").map(|_| ()));
    let unused = |token: Option<&str>| {
        let admin = cluster.http("s1");
        let http = if token.is_some() { admin.with_token(token) } else { admin };
        let reply = http.get("/v1/features").ok().value();
        let names = reply["unused"].as_array().unwrap().iter().filter_map(Value::as_str);
        names.collect::<Vec<_>>().join(" ")
    };
    let all = "images networks policies pools projects proxies runs secrets sources topics \
               variables volumes zookeeper";
    assert_eq!(unused(None), all);

    cluster.orch(&["project", "create", "shop"]).ok();
    let request = json!({ "name": "anna", "role": "viewer", "project": "shop" });
    let token = cluster.http("s1").json("POST", "/v1/tokens", &request).ok().value();
    let anna = token["secret"].as_str();
    let before = unused(anna);
    assert!(before.contains("runs") && !before.contains("secrets"), "{before}");

    cluster.submit("job: dump\nimage: a\nvolumes: ['dumps:/d']\ntrigger: { cron: '0 3 * * *' }\n");
    cluster.orch(&["topic", "create", "orders"]).ok();
    cluster.orch(&["var", "put", "mode", "fast"]).ok();
    assert_eq!(unused(None), "images networks policies pools proxies secrets sources zookeeper");
    assert_eq!(unused(anna), before);
    let other = cluster.http("s1").with_token(anna).get("/v1/features?project=default");
    assert_eq!(other.status, 403);
}
