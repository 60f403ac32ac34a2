//! What only ZooKeeper 3.4 and 3.5 say and write, played by a leader and by files: it is followed and
//! copied like anything else.

use std::fs::File;
use std::path::Path;

use orch::env::Env;
use orch::jute::txn::{CreateKind, CreateTxn, Transaction, Txn, TxnHeader};
use orch::jute::{Acl, Field, Op};
use orch::migrate::zookeeper::link::LiveSource;
use orch::zkserver::import::reference_copy::ReferenceCopy;
use orch::zookeeper::data_dir::log_name;
use orch::zookeeper::observer::ids;
use orch::zookeeper::txn_log_file::LogWriter;
use serde_json::{Value, json};

use super::migration_faults::{S, start, status, wait_until_following};
use crate::support::zookeeper_leader::{FakeLeader, SyncMode};
use crate::support::{Cluster, LONG, wait_until};

fn compare(cluster: &Cluster) {
    let steps = "/v1/zk/imports/move/steps";
    assert_eq!(cluster.http("s1").json("POST", steps, &json!({"step": "compare"})).status, 200);
}

/// Waits for a status that is fine.
fn wait_for(cluster: &Cluster, what: &str, fine: impl Fn(&Value) -> bool) -> Value {
    wait_until(what, LONG, || {
        let row = status(cluster);
        fine(&row).then_some(row.clone()).ok_or_else(|| row.to_string())
    })
}

/// Waits until the cluster writes what this release knows.
pub(super) fn wait_for_format(cluster: &Cluster) {
    wait_until("the newest format", LONG, || {
        let row = cluster.http("s1").get("/v1/servers/self/checksum").value();
        let newest = u64::from(orch::state::format::FORMAT);
        (row["format"] == newest).then_some(()).ok_or_else(|| row.to_string())
    });
}

#[test]
fn a_second_copy_has_what_came_behind_the_message_that_its_leader_leads() {
    let leader = FakeLeader::start(S, &[("/app", "one")]);
    leader.source().is_early = true;
    leader.set("/app", b"two", None);
    let source: LiveSource = leader.name().parse().unwrap();
    let copy = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let copy = ReferenceCopy::take(&Env::machine(), &source, ids::COMPARING).await.unwrap();
        assert_eq!(copy.zxid(), S + 1);
        copy.finish().await.unwrap()
    });
    assert_eq!(copy.tree.get("/app").unwrap().data(), Some(&b"two"[..]));
}

#[test]
fn a_source_that_leaves_out_transactions_is_copied_anew() {
    let leader = FakeLeader::start(S, &[("/app", "one"), ("/app/a", "a")]);
    let cluster = Cluster::start(1);
    start(&cluster, &leader.name(), &[]);
    let before = wait_until_following(&cluster, S);
    // Its logs lack some, and the next one comes as if nothing was missing.
    leader.restart(|source| {
        source.zxid = S + 5;
        source.nodes[1].1 = b"changed meanwhile".to_vec();
    });
    leader.set("/app", b"two", None);
    let after = wait_until_following(&cluster, S + 6);
    assert!(after["generation"].as_u64() > before["generation"].as_u64(), "{after}");
    assert_eq!(after["reason"], "", "it is over");
    compare(&cluster);
    wait_for(&cluster, "the comparison", |row| {
        row["phase"] == "following" && row["compared_at"] == format!("{:#x}", S + 6)
    });
}

#[test]
fn an_import_that_goes_on_is_copied_anew_where_transactions_are_left_out() {
    let leader = FakeLeader::start(S, &[("/app", "one"), ("/app/a", "a")]);
    let cluster = Cluster::start(1);
    cluster.orch(&["zk", "set", "/keep", "mine", "--create"]).ok();
    let import = ["zk", "import", &leader.name()];
    cluster.orch(&import).code(4).says(&["not empty", "--existing keep"]);
    leader.restart(|source| source.zxid = S + 5);
    leader.set("/app", b"two", None);
    let done = cluster.orch(&[&import[..], &["--existing", "keep"]].concat()).ok();
    assert!(done.stderr.contains("are missing; reconnecting"), "{}", done.stderr);
    assert_eq!(cluster.orch(&["zk", "get", "/app"]).ok().stdout, "two");
}

#[test]
fn where_an_epoch_began_nothing_is_lost() {
    let began = ((S >> 32) + 1) << 32;
    let leader = FakeLeader::start(began, &[("/app", "one")]);
    let cluster = Cluster::start(1);
    start(&cluster, &leader.name(), &[]);
    wait_until_following(&cluster, began);
    // The next leader names its last transaction, which is one of an epoch before.
    leader.restart(|source| {
        source.zxid = S;
        source.sync_mode = SyncMode::Truncate;
    });
    assert_eq!(wait_until_following(&cluster, S)["phase"], "following");
}

#[test]
fn the_end_of_a_session_that_a_copy_could_not_see_is_made_good() {
    let leader = FakeLeader::start(S, &[("/app", "one"), ("/app/a", "a")]);
    let cluster = Cluster::start(1);
    wait_for_format(&cluster);
    start(&cluster, &leader.name(), &[]);
    let before = wait_until_following(&cluster, S);
    // The copy has the node from before its ephemeral child went, and never saw the child.
    leader.source().pzxids.push(("/app", S - 1));
    compare(&cluster);
    let after = wait_for(&cluster, "the comparison", |row| !row["compared_at"].is_null());
    assert_eq!(after["phase"], "following", "{after}");
    assert_ne!(after["digest"], before["digest"], "the newer one is taken over");
    // Where the copy has the newer one, that one stays.
    leader.source().pzxids.clear();
    leader.set("/app/a", b"b", None);
    wait_until_following(&cluster, S + 1);
    let digest = status(&cluster)["digest"].clone();
    compare(&cluster);
    let last = format!("{:#x}", S + 1);
    let row = wait_for(&cluster, "another comparison", |row| row["compared_at"] == last);
    assert_eq!((&row["phase"], &row["digest"]), (&json!("following"), &digest));
}

#[test]
fn a_second_copy_that_is_the_wrong_one_stops_nothing() {
    let leader = FakeLeader::start(S, &[("/app", "one"), ("/app/a", "a")]);
    let cluster = Cluster::start(1);
    start(&cluster, &leader.name(), &[]);
    wait_until_following(&cluster, S);
    // One snapshot of the source is odd.
    {
        let mut source = leader.source();
        source.snapshots = 1;
        source.nodes[1].1 = b"odd".to_vec();
    }
    compare(&cluster);
    wait_until("the odd snapshot to be taken", LONG, || match leader.source().snapshots {
        0 => Ok(()),
        left => Err(format!("{left} left")),
    });
    wait_until("the odd one to be compared", LONG, || {
        let log = cluster.log("s1");
        log.contains("comparison finished").then_some(()).ok_or(log)
    });
    {
        let mut source = leader.source();
        source.nodes[1].1 = b"a".to_vec();
        source.snapshots = usize::MAX;
    }
    let row = wait_for(&cluster, "the comparison", |row| !row["compared_at"].is_null());
    assert_eq!(row["phase"], "following", "{row}");
}

#[test]
fn who_is_silent_is_no_one_to_leave() {
    let leader = FakeLeader::start(S, &[("/app", "one")]);
    let cluster = Cluster::start(1);
    start(&cluster, &leader.name(), &[]);
    wait_until_following(&cluster, S);
    let row = status(&cluster);
    assert!(row["next"].as_str().unwrap().contains("orch zk migrate cutover move"), "{row}");
    drop(leader);
    let row = wait_for(&cluster, "the silence to be noticed", |row| {
        row["next"].as_str().unwrap().contains("no contact with the ensemble")
    });
    assert!(row["heard_ms_ago"].as_u64() > Some(10_000), "{row}");
    // What is over waits for nobody.
    cluster.orch(&["zk", "migrate", "abort", "move", "--reason", "it is gone"]).ok();
    let reported = cluster.orch(&["zk", "migrate", "status", "move"]).ok().stdout;
    assert!(reported.contains("it is gone") && !reported.contains("last contact"), "{reported}");
}

#[test]
fn names_that_only_3_4_allowed_come_along_and_can_be_removed() {
    let odd = "/app/del\u{7f}";
    let leader = FakeLeader::start(S, &[("/app", "one"), (odd, "x")]);
    let cluster = Cluster::start(1);
    wait_for_format(&cluster);
    let inspected = cluster.orch(&["zk", "inspect", &leader.name()]).ok();
    inspected.says(&["1 znodes have names that", r"$'/app/del\u007f'"]);
    cluster.orch(&["zk", "import", &leader.name()]).ok();
    assert_eq!(cluster.orch(&["zk", "get", odd]).ok().stdout, "x");
    // New ones are refused as ZooKeeper refuses them.
    cluster.orch(&["zk", "set", "/del\u{7f}", "x", "--create"]).code(2);
    cluster.orch(&["zk", "rm", odd]).ok();
    cluster.orch(&["zk", "get", odd]).code(3);
}

/// Writes a log that begins with the third epoch, as a server without digests does after two starts
/// in which nothing was written.
fn write_log(directory: &Path, paths: &[&str]) {
    let first = 3 << 32 | 1;
    let mut log = LogWriter::new(File::create(directory.join(log_name(first))).unwrap()).unwrap();
    for (zxid, path) in (first..).zip(paths) {
        let header = TxnHeader { client_id: 1, cxid: 1, zxid, time: 1, op: Op::Create.number() };
        let acl = vec![Acl::open()];
        let kind = CreateKind::Persistent;
        let parent_cversion = 1;
        let txn = CreateTxn { path, data: Some(b"x"), acl, kind, parent_cversion };
        log.append(&Transaction { header, txn: Txn::Create(txn), digest: None }.to_bytes())
            .unwrap();
    }
    log.finish().unwrap();
}

#[test]
fn logs_of_a_server_that_never_wrote_a_snapshot_are_enough() {
    let files = tempfile::tempdir().unwrap();
    write_log(files.path(), &["/app", "/app/a"]);
    let source = files.path().display().to_string();
    // A power loss may damage the last entry, although it has its end.
    let log = files.path().join(log_name(3 << 32 | 1));
    let whole = std::fs::read(&log).unwrap();
    let last = whole.len() - 2;
    let damaged = [&whole[..last], &[whole[last] ^ 1], &whole[last + 1..]].concat();
    std::fs::write(&log, damaged).unwrap();
    let refused = crate::support::orch(&["zk", "inspect", &source]).code(1);
    refused.says(&["the file is damaged; use the files of another server", "zkTxnLogToolkit.sh"]);
    std::fs::write(&log, whole).unwrap();
    let cluster = Cluster::start(1);
    cluster.orch(&["zk", "inspect", &source]).ok().says(&["the logs begin with 0x300000001"]);
    let import = ["zk", "import", &source, "-o", "json"];
    let refused = cluster.orch(&import).code(4);
    refused.says(&["there is no snapshot, and the logs begin with", "--accept-unproven"]);
    cluster.orch(&["zk", "get", "/app"]).code(3);
    let report = cluster.orch(&[&import[..], &["--accept-unproven"]].concat()).ok().json();
    assert_eq!((&report["proven"], &report["nodes"]), (&json!(false), &json!(6)));
    assert_eq!(cluster.orch(&["zk", "get", "/app/a"]).ok().stdout, "x");
}
