//! `orch snapshot restore` under ZooKeeper's clients and during a migration, and a migration that has
//! lost its ensemble.

use std::net::SocketAddr;

use orch::jute::request::{CreateRequest, WatchRequest};
use orch::jute::{Acl, ErrorCode, Op};

use super::cutover_faults::following;
use super::migration_faults::{CutOver, OpenPort, S, status};
use super::settings::add_flags;
use crate::support::zookeeper::CLIENT_PORT;
use crate::support::zookeeper_client::{Client, mode};
use crate::support::zookeeper_leader::FakeLeader;
use crate::support::{Cluster, LONG, LoopbackAddress, wait_until};

/// A new session, once the endpoint is open.
pub(super) fn connect(endpoint: SocketAddr) -> Client {
    wait_until("a session", LONG, || {
        Client::connect(endpoint, 600_000).map_err(|error| error.to_string())
    })
}

fn save(cluster: &Cluster, name: &str) -> String {
    let file = cluster.path().join(name).display().to_string();
    cluster.orch(&["snapshot", "save", &file]).ok();
    file
}

/// Whether the client gets the lock; false if it loses its connection instead.
fn locks(client: &mut Client) -> bool {
    let acl = vec![Acl::open()];
    let lock = CreateRequest { path: "/lock", data: None, acl, flags: mode::EPHEMERAL };
    client.call(Op::Create, &lock).map(|answer| answer.unwrap()).is_ok()
}

#[test]
fn no_live_session_sees_the_tree_go_back() {
    let mut cluster = Cluster::empty();
    let endpoint = LoopbackAddress::next().port(CLIENT_PORT);
    let flags = ["--zk-max-session-timeout", "10m", "--zk-server-list", "never"];
    cluster.server("s1", &[&["--zk-addr", &endpoint.to_string()], &flags[..]].concat());
    cluster.wait_for_voters(1);
    let mut first = connect(endpoint);
    let mut second = connect(endpoint);
    let list = wait_until("the server list", LONG, || {
        let list = String::from_utf8(first.get("/zookeeper/config").unwrap()).unwrap();
        if list.is_empty() { Err(list) } else { Ok(list) }
    });
    assert!(!list.contains(';'), "{list}");
    assert!(locks(&mut first));
    first.create("/cfg", b"old", mode::PERSISTENT);
    cluster.orch(&["var", "put", "colour", "red"]).ok();
    let file = save(&cluster, "old.snap");
    let restore = |flags: &[&str]| cluster.orch(&[&["snapshot", "restore", &file], flags].concat());

    // The same znodes: nobody is disturbed.
    assert!(restore(&["--yes", "-o", "json"]).ok().json()["zk_sessions_ended"].is_null());
    restore(&["--yes"]).ok().says(&["znodes and sessions are unchanged"]);
    first.delete("/lock").unwrap();
    assert!(locks(&mut second));
    second.set("/cfg", Some(b"new")).unwrap();

    cluster.orch(&["var", "put", "colour", "blue"]).ok();
    assert!(!restore(&["--yes", "--keep-zk"]).ok().stderr.contains("sessions"));
    cluster.orch(&["var", "get", "colour"]).ok().says(&["red"]);
    assert_eq!(second.get("/cfg").unwrap(), b"new");

    restore(&[]).code(2).says(&["ends all 2 sessions", "1 ephemeral znode", "--keep-zk"]);
    restore(&["--yes"]).ok().says(&["ended 2 ZooKeeper sessions"]);
    assert!(second.call(Op::GetData, &WatchRequest { path: "/cfg", watch: false }).is_err());
    let resume =
        |client: &Client| Client::resume(endpoint, client.session_id, client.password).unwrap();
    assert_eq!(resume(&first).session_id, 0);
    let mut third = connect(endpoint);
    assert_eq!(third.get("/cfg").unwrap(), b"old");
    assert_eq!(third.get("/lock"), Err(ErrorCode::NoNode.number()));
    assert!(!locks(&mut third), "the holder may not know yet that it has lost the lock");
    cluster.orch(&["status"]).ok().says(&["sessions from before a restore: 1"]);
    let holder = format!("{:#x}", second.session_id);
    cluster.orch(&["zk", "sessions"]).ok().says(&[&holder, "revoked", "blocks new ones below /"]);
    cluster.orch(&["zk", "sessions", "end", &holder]).ok();
    assert!(locks(&mut resume(&third)));
    assert_eq!(resume(&second).session_id, 0);
}

#[test]
fn a_finished_migration_stays_finished() {
    let leader = FakeLeader::start(S, &[("/app", "one")]);
    let port = OpenPort::new();
    let mut cluster = following(&leader);
    let file = save(&cluster, "following.snap");
    let cut_over = CutOver::until_it_asks(&cluster, &port.address.to_string());
    drop(port);
    cut_over.end().ok();
    cluster.orch(&["zk", "migrate", "finish", "move", "--yes"]).ok();
    cluster.orch(&["zk", "set", "/app", "two"]).ok();
    let restored = cluster.orch(&["snapshot", "restore", &file, "--yes"]).ok();
    restored.says(&["migration move was following", "stay as they are"]);
    assert_eq!(status(&cluster)["phase"], "finished");
    let endpoint = cluster.server_rows("s1").unwrap()[0]["zk_addr"].as_str().unwrap().to_owned();
    assert_eq!(connect(endpoint.parse().unwrap()).get("/app").unwrap(), b"one");

    // The ensemble listed no client addresses, so that orch does only on request.
    let list = |cluster: &Cluster| cluster.orch(&["zk", "get", "/zookeeper/config"]).stdout;
    assert!(!list(&cluster).contains(';'));
    add_flags(&mut cluster, "s1", "--zk-server-list always --advertise-zk zk.example:2181");
    wait_until("the endpoint to be listed", LONG, || {
        let list = list(&cluster);
        list.contains(";zk.example:2181").then_some(()).ok_or(list)
    });
}

#[test]
fn a_migration_that_is_restored_elsewhere_and_has_no_contact_needs_a_person() {
    let leader = FakeLeader::start(S, &[("/app", "one")]);
    let first = following(&leader);
    first.orch(&["zk", "migrate", "status", "move", "--check"]).ok();
    let lag = "orch_zk_migration_lag_transactions{migration=\"move\"}";
    let metrics = first.http("s1").get("/metrics").text();
    assert!(metrics.contains(&format!("{lag} 0")));
    assert!(metrics.contains("orch_zk_migration_mismatches{migration=\"move\"} 0"));
    let file = save(&first, "following.snap");
    drop(leader);

    let cluster = Cluster::start(1);
    let restored = cluster.orch(&["snapshot", "restore", &file, "--yes"]).ok();
    restored.says(&["migration move (following", "closes the ZooKeeper endpoint"]);
    wait_until("the silence to be a problem", LONG, || {
        let row = status(&cluster);
        row["problem"].is_string().then_some(()).ok_or_else(|| row.to_string())
    });
    cluster.orch(&["zk", "migrate", "status", "move"]).ok().says(&["unknown: no contact"]);
    cluster.orch(&["zk", "migrate", "status", "move", "--check"]).code(1);
    cluster.orch(&["status"]).ok().says(&["migration move: no contact", "endpoint is closed"]);
    let metrics = cluster.http("s1").get("/metrics").text();
    assert!(metrics.contains("orch_zk_migration_last_contact_seconds{migration=\"move\"} "));
    assert!(!metrics.contains(lag));
}
