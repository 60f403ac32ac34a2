//! marathon-lb's labels on orch's own proxies.

use std::collections::BTreeSet;

use serde_json::json;

use super::{sleeper, start, warnings};
use crate::support::{Http, LONG, wait_until};

#[test]
fn a_deployment_group_shares_its_place_and_other_apps_wait_for_it() {
    let (mut cluster, marathon) = start(&["process"]);
    let proxy = cluster.proxy("p1", &[]);
    let deploy = |name: &str, group: &str| {
        let more = json!({
            "cmd": format!("echo {name} >index.html; exec busybox httpd -f -p $HOST:$PORT0"),
            "portDefinitions": [{ "port": 0 }],
            "labels": {
                "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.example", "HAPROXY_0_PORT": "10080",
                "HAPROXY_DEPLOYMENT_GROUP": group,
            },
        });
        warnings(&marathon.ended(marathon.post("/v2/apps", &sleeper(name, more))))
    };
    let served_by = |wanted: &[&str]| {
        for port in [80, 10_080] {
            let http = Http::new(proxy.port(port));
            wait_until(&format!("{wanted:?} at {port}"), LONG, || {
                let get = |_| http.send("GET", "/", &[("host", "shop.example")], Vec::new());
                let pages = (0..30).map(get).map(|reply| Ok(reply?.text().trim().to_owned()));
                let pages = pages.collect::<Result<BTreeSet<_>, String>>()?;
                if pages.iter().eq(wanted) { Ok(()) } else { Err(format!("{pages:?}")) }
            });
        }
    };
    deploy("blue", "shop");
    assert!(!deploy("green", "shop").contains("waits"));
    assert!(deploy("other", "other").contains("waits for"));
    served_by(&["blue", "green"]);
    marathon.ended(marathon.delete("/v2/apps/blue"));
    served_by(&["green"]);
    cluster.orch(&["status", "other"]).ok().says(&["which job green has"]);
    marathon.ended(marathon.delete("/v2/apps/green"));
    served_by(&["other"]);
    assert!(!cluster.orch(&["status", "other"]).ok().stdout.contains("waits for"));
}
