//! What a project's token sees and changes, beside another project and a built-in alert.

use std::net::TcpListener;

use serde_json::json;

use crate::support::{Cluster, Http, LONG, LoopbackAddress, wait_until};

const RULES: &str =
    "groups: [ { name: g, interval: 1s, rules: [ { alert: Own, expr: vector(1) } ] } ]";
const SERIES: &str = "/prometheus/api/v1/query?query=ALERTS%7Balertname%3D%22Own%22%7D";

fn status(client: &Http, request: &str) -> u16 {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if method == "PUT" { RULES } else { "" };
    client.send(method, path, &[("content-type", "application/yaml")], body.into()).unwrap().status
}

#[test]
fn a_project_sees_and_changes_only_its_own_alerts() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--node-timeout", "4s"]);
    cluster.wait_for_voters(1);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.kill("n1");
    let orch = |line: &str| cluster.orch(&line.split(' ').collect::<Vec<_>>()).ok();
    orch("project create shop");
    let admin = cluster.http("s1");
    let [team, viewer, operator] = [
        "ci --role developer --project shop",
        "wall --role viewer --project shop",
        "ops --role operator",
    ]
    .map(|token| admin.with_token(Some(orch(&format!("token create {token}")).stdout.trim())));
    assert_eq!(status(&team, "PUT /v1/rule-files/own"), 200);
    assert_eq!(status(&admin, "PUT /v1/rule-files/own?project=bank"), 200);
    let address = LoopbackAddress::next().port(19001);
    let _webhook = TcpListener::bind(address).unwrap();
    for receiver in ["all", "theirs -p bank", "ours -p shop"] {
        orch(&format!(
            "alert receiver put {receiver} --webhook http://{address} --match severity=none"
        ));
    }
    let silence = json!({ "alert": "Own", "duration": "1h" });
    assert_eq!(team.json("POST", "/v1/silences", &silence).ok().value()["project"], "shop");
    assert_eq!(team.json("POST", "/v1/silences?project=bank", &silence).status, 403);
    orch("alert silence Other --for 1h -p bank").says(&["there is no rule Other"]);
    orch("alert silences").says(&["Own", "Other"]);
    orch("alert receiver ls").says(&["theirs", "ours"]);

    let shown = wait_until("three alerts to lead the status", LONG, || {
        let text = orch("status").stdout;
        if text.starts_with("3 alerts are firing") { Ok(text) } else { Err(text) }
    });
    assert!(shown.lines().nth(1).unwrap().starts_with("  NodeLost for"), "{shown}");
    for list in ["alerts", "alert-rules?name=Own", "receivers", "silences"] {
        let rows = team.get(&format!("/v1/{list}")).ok().value()["items"].take();
        assert!(rows[0]["project"] == "shop" && rows[1].is_null(), "{list}: {rows}");
    }
    assert!(team.get("/v1/alerts").text().contains("silenced"));
    assert!(!admin.get("/v1/alerts?project=bank").ok().text().contains("silenced"));
    wait_until("ALERTS of both projects", LONG, || {
        let text = admin.try_get(SERIES)?.text();
        if text.contains("shop") && text.contains("bank") { Ok(()) } else { Err(text) }
    });
    for path in [SERIES, "/prometheus/api/v1/alerts", "/prometheus/api/v1/rules"] {
        let text = team.get(path).ok().text();
        assert!(text.contains("shop") && text.contains("firing"), "{path}: {text}");
        assert!(!text.contains("bank") && !text.contains("n1"), "{path}: {text}");
    }
    for (client, request, expected) in [
        (&team, "GET /v1/anomalies", 200),
        (&team, "GET /v1/anomalies?project=bank", 403),
        (&team, "GET /v1/alerts?project=bank", 403),
        (&team, "PUT /v1/rule-files/own?project=bank", 403),
        (&team, "DELETE /v1/rule-files/own?project=bank", 403),
        (&team, "POST /v1/alert-rules/JobDown/disable?project=bank", 403),
        (&team, "DELETE /v1/receivers/theirs?project=bank", 403),
        (&team, "DELETE /v1/receivers/all", 404),
        (&team, "DELETE /v1/silences/2", 404),
        (&viewer, "DELETE /v1/rule-files/own", 403),
        // These would create a project.
        (&operator, "PUT /v1/rule-files/own?project=typo", 403),
        (&operator, "POST /v1/alert-rules/JobDown/disable?project=typo", 403),
        (&team, "POST /v1/alert-rules/NodeLost/disable", 204),
        (&team, "DELETE /v1/receivers/ours", 204),
        (&team, "DELETE /v1/silences/1", 204),
        (&team, "DELETE /v1/rule-files/own", 204),
    ] {
        assert_eq!(status(client, request), expected, "{request}");
    }
    orch("status").says(&["2 alerts are firing", "Own in bank for", "NodeLost"]);
}
