//! `orch logs --proxy`: the access logs of several proxies.

use serde_json::Value;

use super::{browser, get, runtime, wait_for, web};
use crate::support::{Cluster, LONG, Process, command, wait_until};

#[test]
fn the_access_logs_of_all_proxies_are_searched_and_followed() {
    let mut cluster = Cluster::single("process");
    let proxies = [cluster.proxy("p1", &[]), cluster.proxy("p2", &[])];
    cluster.run(&web(1, 1, ""));
    cluster.orch(&["logs", "--proxy", "web"]).code(1).says(&["is off", "access_log: true"]);
    cluster.orch(&["logs", "--proxy", "web", "--all"]).code(2);
    cluster.run(&web(1, 1, "expose: { http: { host: web.example, access_log: true } }"));
    let runtime = runtime();
    let clients = proxies.map(|proxy| browser(&cluster, &["web.example"], &[proxy]));
    for client in &clients {
        wait_for(&runtime, client, "http://web.example/", "version 1");
    }

    let address = format!("http://{}", cluster.api_address("s1"));
    let mut follow = command(&[("ORCH_ADDR", address.as_str())], &["logs", "--proxy", "web", "-f"]);
    let mut follower = Process::start("logs", &mut follow, &cluster.path().join("follow.log"));
    for (proxy, path) in [(1, "/first"), (0, "/second"), (1, "/third")] {
        runtime.block_on(get(&clients[proxy], &format!("http://web.example{path}"))).unwrap();
        wait_until("the followed line", LONG, || {
            let log = follower.log();
            if log.contains(path) { Ok(()) } else { Err(log) }
        });
    }
    assert_eq!(follower.log().matches("/first").count(), 1);
    follower.kill();

    let paths = |more: &[&str]| -> Vec<Value> {
        let output = cluster.orch(&[&["logs", "--proxy"][..], more].concat()).ok();
        let path = |line: &str| serde_json::from_str::<Value>(line).unwrap()["path"].clone();
        output.stdout.lines().map(path).collect()
    };
    assert_eq!(paths(&["web", "--where", "status=404"]), ["/first", "/second", "/third"]);
    assert_eq!(paths(&["web", "--tail", "1"]), ["/second", "/third"]);
    assert_eq!(
        paths(&["web", "--where", "status>=404,status<405"]),
        ["/first", "/second", "/third"]
    );
    assert_eq!(paths(&["web.0", "--grep", "/FIRST", "-i"]), ["/first"]);
    assert!(paths(&["web.1"]).is_empty());

    cluster.kill("p2");
    let partial = cluster.orch(&["logs", "--proxy", "web"]).code(1);
    assert!(partial.says(&["proxy p2 did not answer"]).stdout.contains("/second"));
}
