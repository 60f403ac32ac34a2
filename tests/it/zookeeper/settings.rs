//! `orch zk migrate check` against a real ensemble, and what a cutover reports of the clients.

use orch::jute::op::PERM_ALL;
use orch::jute::request::{CreateRequest, CreateTtlRequest, MultiOp, MultiRequest};
use orch::jute::{Acl, ErrorCode, Id, Op};
use serde_json::{Value, json};

use super::migration::ClientPorts;
use super::migration_faults::{CutOver, status, wait_for_copy};
use crate::support::zookeeper::{CLIENT_PORT, Options, ZooKeeper};
use crate::support::zookeeper_client::{Client, mode};
use crate::support::{Cluster, LoopbackAddress};

/// The clients here send no pings.
const SESSION_MS: i32 = 600_000;

/// The verdict on a setting in a report.
pub(super) fn verdict<'a>(report: &'a Value, setting: &str) -> &'a str {
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["setting"] == setting).unwrap()["verdict"].as_str().unwrap()
}

/// Restarts a server with further flags.
pub(super) fn add_flags(cluster: &mut Cluster, server: &str, flags: &str) {
    cluster.arguments(server).extend(flags.split_whitespace().map(str::to_owned));
    cluster.restart(server);
}

#[test]
fn the_printed_flags_keep_the_clients_working_and_the_missing_ones_are_named() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let options = Options::default()
        .java("-Djute.maxbuffer=0x9fffff")
        .property("skipACL", "yes")
        .property("extendedTypesEnabled", "false")
        .property("maxSessionTimeout", &SESSION_MS.to_string())
        .property("DigestAuthenticationProvider.superDigest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU=")
        .property("standaloneEnabled", "false");
    let zookeeper = ZooKeeper::ensemble(1, options);
    let mut client_ports = ClientPorts::before(&zookeeper);
    runtime.block_on(client_ports.open());
    let mut clients: Vec<Client> =
        (0..4).map(|_| Client::connect(zookeeper.client_address(0), SESSION_MS).unwrap()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        client.create(&format!("/member-{number}"), b"", mode::EPHEMERAL);
    }
    let large = vec![7; 3_000_000];
    let id = Id { scheme: "ip".into(), id: "192.0.2.1".into() };
    clients[0].create_with("/private", &large, mode::PERSISTENT, vec![Acl { perms: PERM_ALL, id }]);
    let with_ttl = |client: &mut Client| {
        let data = None;
        let acl = vec![Acl::open()];
        let plain = MultiOp::Create(CreateRequest { path: "/a", data, acl: acl.clone(), flags: 0 });
        let brief = CreateTtlRequest { path: "/brief", data, acl, flags: mode::TTL, ttl: 1000 };
        let ops = vec![plain.clone(), MultiOp::CreateTtl(brief.clone()), plain];
        [
            client.call(Op::CreateTtl, &brief).unwrap(),
            client.call(Op::Multi, &MultiRequest { ops }).unwrap(),
        ]
    };
    let refusals = with_ttl(&mut clients[0]);
    assert_eq!(refusals[0], Err(ErrorCode::Unimplemented.number()));

    let mut cluster = Cluster::empty();
    let endpoint = LoopbackAddress::next().port(CLIENT_PORT);
    cluster.server("s1", &["--zk-addr", &endpoint.to_string(), "--zk-max-connections", "3"]);
    cluster.wait_for_voters(1);
    let source = format!("zk://{}", client_ports.names());
    let losses = ["skipACL", "maxClientCnxns", "maxSessionTimeout", "jute.maxbuffer"];
    let before = cluster.orch(&["zk", "migrate", "check", &source, "-o", "json"]).code(4).json();
    assert_eq!(losses.map(|setting| verdict(&before, setting)), ["loss"; 4], "{before}");
    assert_eq!(verdict(&before, "superDigest"), "unchecked");

    let quorum = format!("observer://{}", zookeeper.quorum_address(0));
    let closed = LoopbackAddress::next().port(CLIENT_PORT);
    let check = |what: &str| cluster.orch(&["zk", "migrate", "check", what]);
    check(&format!("zk://{closed}")).code(1).says(&[&format!("{closed} does not answer")]);
    check(&format!("{source},{closed}")).code(4).says(&[&format!("{closed} does not answer")]);
    check(&format!("zk://{endpoint}")).code(1).says(&["is an endpoint of orch"]);
    check(&quorum).code(1).says(&["its client ports are unknown"]);
    check(&closed.to_string()).code(2).says(&[&format!("zk://{closed}")]);

    cluster.orch(&["zk", "migrate", "start", "move", &quorum, &source]).ok().says(&losses);
    wait_for_copy(&cluster);
    let other_file = cluster.job_file("job: web\n");
    let refused = cluster.orch(&["zk", "migrate", "check", "--zoo-cfg", &other_file]).code(2);
    refused.says(&["no setting of ZooKeeper"]);
    let file = zookeeper.config(0).display().to_string();
    let checked = cluster.orch(&["zk", "migrate", "check", "--zoo-cfg", &file]).code(4);
    checked.says(&[
        "writing /private",
        "4 connections come from",
        "--zk-super-digest",
        "not checked",
        "after up to 400 s (200 s if",
    ]);
    let other_ensemble = cluster.job_file("clientPort=2191\n");
    let checked = cluster.orch(&["zk", "migrate", "check", "--zoo-cfg", &other_ensemble]).code(4);
    checked.says(&["has clientPort=2191", "--zk-super-digest"]);
    cluster.orch(&["zk", "migrate", "start", "move", &quorum]).code(4).says(&["--again"]);
    let kept = cluster.http("s1").get("/v1/zk/imports/move/source").text();
    assert!(kept.contains("superDigest") && !kept.contains("D/InIH"), "{kept}");
    cluster
        .orch(&["zk", "migrate", "status", "move"])
        .ok()
        .says(&["5 known losses", "resolve each"]);
    cluster.orch(&["zk", "migrate", "status", "move", "--check"]).code(1);
    let cutover =
        |flags: &[&str]| cluster.orch(&[&["zk", "migrate", "cutover", "move"], flags].concat());
    cutover(&["--force"]).code(4).says(&losses);
    cutover(&["--accept-loss", &losses.join(",")]).code(4).says(&["--accept-loss superDigest"]);
    runtime.block_on(client_ports.close());
    cutover(&[]).code(4).says(&["skipACL", "jute.maxbuffer"]);
    runtime.block_on(client_ports.open());
    cutover(&["--accept-loss", "everything"]).code(2).says(&["unknown setting"]);

    let report = cluster.orch(&["zk", "migrate", "check", "move", "-o", "json"]).code(4).json();
    assert_eq!(report["longest_idle_wait_ms"], 400_000);
    let flags = ["flags", "optional_flags"].map(|list| report[list].as_array().unwrap());
    let flags = flags.into_iter().flatten().map(|flag| flag.as_str().unwrap());
    let flags: Vec<&str> = flags.filter(|flag| !flag.contains("USER:HASH")).collect();
    let arguments = cluster.arguments("s1");
    let limit = arguments.iter().position(|word| word == "--zk-max-connections").unwrap();
    arguments.drain(limit..limit + 2);
    add_flags(&mut cluster, "s1", &flags.join(" ").replace('\'', ""));
    let report = cluster.orch(&["zk", "migrate", "check", "-o", "json"]).code(4).json();
    assert_eq!(
        (report["flags"].as_array().unwrap().len(), &report["optional_flags"]),
        (1, &json!([])),
        "{report}"
    );
    let flags = ["--accept-loss", "superDigest", "--session-grace", "1h", "--reconnect-wait", "0s"];
    let cut_over = CutOver::with(&cluster, &flags);
    runtime.block_on(client_ports.close());
    let ids: Vec<String> =
        clients.iter().map(|client| format!("{:#x}", client.session_id)).collect();
    cut_over.end().code(1).says(&[
        "move is cut over and stays so, but 4 sessions have not reconnected",
        "orch zk migrate status move --check",
        "after up to 400 s",
        &format!("tcp-reset\n    ss -K -t state connected sport = :{CLIENT_PORT}\n"),
        "0 of 4 sessions have reconnected; 4 waiting",
        &ids[3],
        "/member-3",
    ]);

    let resume =
        |client: &Client| Client::resume(endpoint, client.session_id, client.password).unwrap();
    let mut arrived: Vec<Client> = clients[..3].iter().map(resume).collect();
    assert_eq!(arrived[0].set("/private", Some(&large)), Ok(()));
    assert_eq!(arrived[0].get("/private"), Ok(large));
    assert_eq!(with_ttl(&mut arrived[0]), refusals);
    let reported = cluster.orch(&["zk", "migrate", "status", "move", "--check"]).code(1);
    reported.says(&["3 of 4 sessions have reconnected; 1 waiting", &ids[3], "s left", "/member-3"]);
    cluster.orch(&["zk", "migrate", "status", "--check"]).code(1);
    cluster.orch(&["status"]).ok().says(&["ZooKeeper migration move: 3 of 4"]);
    cluster.orch(&["zk", "stat"]).ok().says(&["1 have not reconnected"]);
    let metrics = cluster.http("s1").get("/metrics").text();
    for line in [
        "orch_zk_migration_phase{migration=\"move\",phase=\"cut_over\"} 1",
        "orch_zk_migration_sessions{migration=\"move\",state=\"waiting\"} 1",
        "orch_zk_sessions{state=\"active\"} 3",
        "orch_zk_znodes{kind=\"ephemeral\"} 4",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    cluster.orch(&["zk", "sessions"]).ok().says(&[&ids[0], "active", "/member-0"]);
    let waiting = cluster.orch(&["zk", "sessions", "--waiting", "-o", "json"]).ok().json();
    assert_eq!((waiting.as_array().unwrap().len(), &waiting[0]["id"]), (1, &json!(ids[3])));
    assert!(waiting[0]["time_left_ms"].as_i64().unwrap() > 2 * i64::from(SESSION_MS), "{waiting}");

    cluster.orch(&["zk", "sessions", "end", &ids[3]]).ok().says(&["1 ephemeral znode: /member-3"]);
    cluster.orch(&["zk", "sessions", "end", &ids[3]]).code(3);
    cluster.orch(&["zk", "get", "/member-3"]).code(3);
    assert_eq!(resume(&clients[3]).session_id, 0);
    cluster.orch(&["zk", "migrate", "status", "move", "--check"]).ok();
    let counts = json!({"sessions": 4, "reconnected": 3, "waiting": 0, "expired": 0, "ended": 1, "missing": []});
    assert_eq!(status(&cluster)["clients"], counts);

    // On the way back, a client that sends nothing is disconnected too.
    let idle = Client::connect(endpoint, SESSION_MS).unwrap();
    let back = cluster.path().join("back").display().to_string();
    cluster.orch(&["zk", "migrate", "rollback", "move", "--to", &back, "--yes"]).ok();
    idle.wait_until_disconnected();
}
