//! Topics on three servers: the command line, the WebSocket, limits and floods.

use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::support::zookeeper_client::Client;
use crate::support::{Cluster, LONG, LoopbackAddress, Output, command, wait_steadily, wait_until};

fn orch(cluster: &Cluster, line: &str) -> Output {
    cluster.orch(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn messages_pass_through_any_server_and_hold_up_nothing() {
    let mut cluster = Cluster::start(2);
    let zookeeper = LoopbackAddress::next().port(2181);
    cluster.server("s3", &["--zk-addr", &zookeeper.to_string()]);
    cluster.wait_for_voters(3);
    cluster.agent("n1", &["--runtime", "process"]);
    consume_acknowledges_only_its_output(&cluster);
    a_full_topic_refuses(&cluster);
    the_status_shows_the_limit_that_applies(&cluster);
    a_restore_says_what_it_would_lose(&cluster);
    mistakes_are_refused_with_a_remedy(&cluster);
    tail_counts_only_stored_messages(&cluster);
    a_socket_publishes_and_consumes(&cluster);
    a_large_purge_answers_when_it_is_done(&cluster);
    messages_start_runs_and_scale_a_service(&cluster);
    a_flood_holds_up_nothing(&cluster, zookeeper);
}

fn consume_acknowledges_only_its_output(cluster: &Cluster) {
    for line in ["create a", "publish a one", "publish a two"] {
        orch(cluster, &format!("topic {line}")).ok();
    }
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let address = format!("http://{}", cluster.api_address("s2"));
    let arguments = ["topic", "consume", "a", "--as", "c", "--count", "2"];
    command(&[("ORCH_ADDR", &address)], &arguments).stdout(writer).output().unwrap();
    assert_eq!(
        orch(cluster, "topic status a -o json").ok().json()["subscriptions"][0]["backlog"],
        2
    );
    assert_eq!(orch(cluster, "topic consume a --as c --count 1").ok().stdout, "one\n");
    let rest = orch(cluster, "topic consume a --as c --wait 0s -o json").ok().json();
    assert_eq!((&rest["body"], &rest["deliveries"]), (&json!("two"), &json!(1)));
    assert_eq!(orch(cluster, "topic tail a -n 1 -o json").ok().json()["body"], "two");
}

fn a_full_topic_refuses(cluster: &Cluster) {
    orch(cluster, "topic create small --size 1Ki").ok();
    let publish = || orch(cluster, &format!("topic publish small {}", "x".repeat(500)));
    publish().ok();
    assert_ne!(publish().says(&["full"]).code, 0);
    orch(cluster, "topic purge small --yes").ok();
    publish().ok();
    orch(cluster, "topic set small --on-full drop-oldest").ok();
    publish().ok();
    assert_eq!(orch(cluster, "topic status small -o json").ok().json()["messages"], 1);
}

fn the_status_shows_the_limit_that_applies(cluster: &Cluster) {
    orch(cluster, "project create tight --max messages=2Ki").ok();
    orch(cluster, "topic create tight/logs --on-full drop-oldest").ok();
    let publish = || orch(cluster, &format!("topic publish tight/logs {}", "x".repeat(1500)));
    publish().ok();
    orch(cluster, "status -p tight").says(&["tight has used 85% of the project's quota"]);
    publish().code(4);
    let shown = ["(set by the project's quota), then reject", "Refused    1; last at"];
    orch(cluster, "topic status tight/logs").ok().says(&shown);
    orch(cluster, "topic limit 100").code(4).says(&["1Mi to 8Gi"]);
    orch(cluster, "topic limit 2Gi").ok().says(&["of 2Gi"]);
}

fn a_restore_says_what_it_would_lose(cluster: &Cluster) {
    let file = cluster.path().join("shop.snap").display().to_string();
    for line in ["create shop/t", "publish shop/t 1", "consume shop/t --as c --count 0"] {
        orch(cluster, &format!("topic {line}")).ok();
    }
    cluster.submit("job: w\nproject: shop\ncommand: ['true']\ntrigger: { topic: t }\n");
    orch(cluster, &format!("snapshot save -p shop {file}")).ok();
    orch(cluster, &format!("snapshot inspect {file}")).ok().says(&["1 (1 message)"]);
    orch(cluster, "stop shop/w --purge").ok();
    for line in ["create shop/new", "publish shop/t 2", "consume shop/t --as c --count 1"] {
        orch(cluster, &format!("topic {line}")).ok();
    }
    let losses = ["removes topics: shop/new", "loses messages: 1 of shop/t", "again to: shop/c"];
    for (flags, code, said, left) in [
        ("--yes", 0, &["leaves 2 topics", "shop/job.w of shop/t (0 of 2 messages)"][..], 2),
        ("--replace-topics", 2, &losses, 2),
        ("--replace-topics --dry-run", 0, &losses, 2),
        ("--replace-topics --yes", 0, &losses, 1),
    ] {
        orch(cluster, &format!("snapshot restore {file} {flags}")).code(code).says(said);
        assert_eq!(cluster.http("s2").get("/v1/topics/t@shop").ok().value()["messages"], left);
    }
}

fn mistakes_are_refused_with_a_remedy(cluster: &Cluster) {
    for (line, remedy) in [
        ("create a --size 1Mi", "orch topic set default/a"),
        ("set a --size 64", "64Mi"),
        ("publish a late --delay 8d", "raise --keep"),
        ("consume a --as f --filter paid --count 0", "a or a.>"),
        ("rm a --as job.invoice --yes", "change the job"),
        ("redrive a --as other", "orch topic status a"),
    ] {
        assert_ne!(orch(cluster, &format!("topic {line}")).says(&[remedy]).code, 0, "{line}");
    }
}

fn tail_counts_only_stored_messages(cluster: &Cluster) {
    for line in [
        "create q --work-queue",
        "publish q one",
        "publish q two",
        "publish q three --subject q.paid",
        "consume q --as c --filter q.* --count 1",
    ] {
        orch(cluster, &format!("topic {line}")).ok();
    }
    assert_eq!(orch(cluster, "topic tail q -n 1 -o json").ok().json()["body"], "two");
}

fn a_socket_publishes_and_consumes(cluster: &Cluster) {
    let address = cluster.api_address("s3");
    let url = format!("ws://{address}/v1/topics/a/socket?subscription=c");
    let (mut socket, _) = tungstenite::client(url, TcpStream::connect(address).unwrap()).unwrap();
    let mut exchange = |requests: &[Value]| {
        for request in requests {
            socket.send(Message::text(request.to_string())).unwrap();
        }
        let mut replies = Vec::<Value>::new();
        while replies.len() < requests.len() {
            if let Message::Text(text) = socket.read().unwrap() {
                replies.push(serde_json::from_str(&text).unwrap());
            }
        }
        replies.into_iter().min_by_key(|reply| reply["id"].as_u64()).unwrap()
    };
    assert_eq!(exchange(&[json!({ "pul": {} })])["error"]["code"], "invalid");
    let pulled = exchange(&[
        json!({ "id": 1, "pull": { "wait": "30s" } }),
        json!({ "id": 2, "publish": { "messages": [{ "body_base64": "/wA=" }] } }),
    ]);
    let row = &pulled["result"]["items"][0];
    assert_eq!(row["body_base64"], "/wA=", "{pulled}");
    let answers =
        ["extend", "ack"].map(|action| json!({ "receipt": row["receipt"], "action": action }));
    assert_eq!(exchange(&[json!({ "settle": { "answers": answers } })])["result"]["count"], 2);
    orch(cluster, "topic rm a --as c --yes").ok();
    assert_eq!(exchange(&[json!({ "pull": {} })])["error"]["code"], "not_found");
    assert!((0..4).any(|_| matches!(socket.read(), Err(_) | Ok(Message::Close(_)))));
}

fn a_large_purge_answers_when_it_is_done(cluster: &Cluster) {
    orch(cluster, "topic create large").ok();
    let http = cluster.http("s2");
    let batch = json!({ "messages": vec![json!({ "body": "" }); 500] });
    for _ in 0..30 {
        http.json("POST", "/v1/topics/large/messages", &batch).ok();
    }
    http.json("POST", "/v1/topics/large/purge", &json!({})).ok();
    assert_eq!(http.get("/v1/topics/large").ok().value()["messages"], 0);
}

fn messages_start_runs_and_scale_a_service(cluster: &Cluster) {
    for line in ["create orders", "create invoices", "consume invoices --as mail --count 0"] {
        orch(cluster, &format!("topic {line}")).ok();
    }
    let workflow = |kind: &str| {
        "job: invoice\ninputs: { order: KIND }\n\
         trigger: { topic: orders, inputs: { order: '${{ trigger.body.id }}' } }\n\
         steps:\n  announce:\n    publish: { topic: invoices, body: 'for ${{ inputs.order }}' }\n"
            .replace("KIND", kind)
    };
    cluster.submit(&workflow("number"));
    cluster.submit(
        "job: mailer\ncommand: [sleep, '600']\nstop_grace: 1s\n\
         autoscale: { min: 0, max: 3, backlog: { topic: invoices, per_replica: 1 } }\n",
    );
    orch(cluster, r#"topic publish orders {"id":7}"#).ok();
    orch(cluster, r#"topic publish orders {"id":"eight"}"#).ok();
    orch(cluster, "topic tail orders --dead job.invoice").ok().says(&["eight"]);
    cluster.submit(&workflow("string"));
    orch(cluster, "topic redrive orders --as job.invoice").ok().says(&["1 dead letter"]);
    wait_until("a replica for each invoice", LONG, || {
        let job = cluster.http("s1").get("/v1/jobs/mailer").ok().value();
        if job["desired"] == 2 { Ok(()) } else { Err(job.to_string()) }
    });
    let invoices = orch(cluster, "topic consume invoices --as mail --wait 0s").ok().stdout;
    assert_eq!(invoices, "for 7\nfor eight\n");
    orch(cluster, "stop mailer").ok();
}

/// The flood lasts until the other work is done, and its subscription never consumes.
fn a_flood_holds_up_nothing(cluster: &Cluster, zookeeper: SocketAddr) {
    orch(cluster, "project create noisy").ok();
    orch(cluster, "topic create noisy/flood --size 1Mi --on-full drop-oldest").ok();
    orch(cluster, "topic consume noisy/flood --as slow --count 0").ok();
    let batch = &json!({ "messages": vec![json!({ "body": "x".repeat(256) }); 500] });
    std::thread::scope(|scope| {
        // Also dropped by a panic.
        let running = std::sync::Arc::new(());
        for server in ["s1", "s2", "s3"] {
            let http = cluster.http(server);
            let running = std::sync::Arc::downgrade(&running);
            scope.spawn(move || {
                while running.strong_count() > 0 {
                    http.json("POST", "/v1/topics/flood@noisy/messages", batch).ok();
                }
            });
        }
        wait_steadily("the topic to overflow", LONG, || {
            let row = cluster.http("s1").get("/v1/topics/flood@noisy").ok().value();
            assert!(row["bytes"].as_u64().unwrap() <= 1 << 20, "{row}");
            if row["dropped"] == 0 { Err(row.to_string()) } else { Ok(()) }
        });
        cluster.run("job: beside\ncommand: [sleep, '0']\n").ok();
        let mut client = Client::connect(zookeeper, 10_000).unwrap();
        assert_eq!(client.create("/beside", b"", 0), "/beside");
        orch(cluster, "topic publish a quiet").ok();
        orch(cluster, "topic consume a --as d --start 4 --count 1").ok().says(&["quiet"]);
    });
}
