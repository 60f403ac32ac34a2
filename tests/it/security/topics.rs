//! Topics between projects: commands, grants, dead letters and the audit log.

use serde_json::{Value, json};

use super::audit::rows;
use super::with_token;
use crate::support::Cluster;

#[test]
fn a_grant_shares_a_topic_until_it_is_revoked_and_no_message_is_audited() {
    let cluster = Cluster::secure(1);
    let orch = |line: &str| cluster.orch(&line.split(' ').collect::<Vec<_>>());
    orch("project create shop").ok();
    orch("project create billing").ok();
    let token = json!({ "name": "b", "role": "developer", "project": "billing" });
    let billing = with_token(&cluster, "s1", &token);
    let url = |action: &str| format!("/v1/topics/orders@shop/{action}?subscription=invoices");
    let post = |action: &str, body: Value| billing.json("POST", &url(action), &body);

    orch("topic create orders -p shop --keep 7d --size 64Mi --on-full reject").ok();
    orch("topic publish shop/orders hush-1 --key k --id 1").ok().says(&["published message 1"]);
    orch("topic publish shop/orders hush-1 --id 1").ok().says(&["duplicate of message 1"]);
    orch("topic publish shop/orders hush-2 --delay 5m").ok();
    assert_eq!(orch("topic consume shop/orders --as own --wait 0s").ok().stdout, "hush-1\n");
    assert_eq!(billing.get("/v1/topics").ok().value()["items"], json!([]));
    assert_eq!(billing.get("/v1/topics/orders@shop").status, 404);
    assert_eq!(billing.get("/v1/topics/orders@shop/messages").status, 404);

    orch("topic grant shop/orders --to billing --can subscribe").ok();
    assert_eq!(billing.get("/v1/topics").ok().value()["items"][0]["subscriptions"], json!([]));
    assert_eq!(billing.get("/v1/topics/orders/messages?project=shop").status, 403);
    assert_eq!(billing.json("DELETE", "/v1/topics/orders@shop", &json!({})).status, 403);
    let message = json!({ "messages": [{ "body": "hush-3" }] });
    assert_eq!(billing.json("POST", "/v1/topics/orders@shop/messages", &message).status, 403);
    billing.json("PUT", &url("subscription"), &json!({})).ok();
    for delivery in 1..=5 {
        let row = post("pull", json!({ "wait": "20s" })).ok().value()["items"][0].take();
        assert_eq!(row["deliveries"], delivery);
        let answer = json!({ "receipt": row["receipt"], "action": "nack", "reason": "no tax" });
        post("settle", json!({ "answers": [answer] })).ok();
    }
    orch("status").says(&["billing/invoices has 1 dead letter"]);
    orch("topic tail shop/orders --dead invoices -p billing").ok().says(&["5 deliveries: no tax"]);
    orch("topic redrive shop/orders --as invoices -p billing").ok().says(&["1 dead letter"]);
    orch("topic consume shop/orders --as invoices -p billing --count 1").ok().says(&["hush-1"]);

    orch("topic purge shop/orders --dead invoices -p billing --yes").ok().says(&["0 dead letters"]);
    let owners = "/v1/topics/orders@shop/subscription?subscription=shop/own";
    assert_eq!(billing.json("DELETE", owners, &json!({})).status, 403);
    orch("topic consume shop/orders --as idle -p billing --count 0").ok();
    orch("topic rm orders -p shop --as billing/idle --yes").ok();
    assert!(!orch("topic status shop/orders").ok().stdout.contains("idle"));

    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| post("pull", json!({ "wait": "20s" })).status);
        orch("topic revoke shop/orders --from billing").ok();
        assert_eq!(waiting.join().unwrap(), 404);
    });
    orch("topic tail shop/orders -n 1").ok().says(&["hush-2"]);
    orch("topic rm shop/orders --yes").ok();

    let rows = rows(&cluster, "s1");
    assert!(!json!(rows).to_string().contains("hush"));
    let count =
        |part: &str| rows.iter().filter(|row| row["what"].to_string().contains(part)).count();
    assert_eq!(["/grant", "/revoke", "/redrive", "/subscription"].map(count), [1, 1, 1, 6]);
    // The three reads, and the denied publish.
    assert_eq!(["/messages", "/pull", "/settle"].map(count), [4, 0, 0]);
}
