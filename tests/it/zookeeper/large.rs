//! Requests, replies and transactions of up to 50 MB, as ensembles with a large `jute.maxbuffer`
//! have them.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use orch::jute::reply::{MultiReply, MultiResult, NamesReply};
use orch::jute::request::{
    ConnectRequest, CreateRequest, MultiOp, PathRequest, VersionRequest, WatchRequest,
};
use orch::jute::{Acl, Field, Op};
use serde_json::Value;

use crate::support::zookeeper::{CLIENT_PORT, Options, ZooKeeper};
use crate::support::zookeeper_client::{Client, mode};
use crate::support::{Cluster, LONG, LoopbackAddress, wait_until};

/// 50 MB, as `jute.maxbuffer` is often written.
const BUFFER: &str = "0x3200000";
/// What a server may take in all while this test's data passes: see the manual's page about
/// ZooKeeper.
const MEMORY_MAX: u64 = 1 << 30;

/// Data that shows when a part of it is missing, repeated or elsewhere.
fn data(megabytes: usize, seed: u32) -> Vec<u8> {
    let words = (0..(megabytes << 20) / 4).map(|at| (at as u32).wrapping_mul(2_654_435_761) ^ seed);
    words.flat_map(u32::to_be_bytes).collect()
}

/// The most memory that a server has had since its start, in bytes.
fn peak(cluster: &mut Cluster, server: &str) -> u64 {
    let id = cluster.process(server).id();
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
}

fn check_memory(cluster: &mut Cluster) {
    for server in cluster.servers() {
        let peak = peak(cluster, &server);
        println!("{server} took up to {} MiB", peak >> 20);
        assert!(peak < MEMORY_MAX, "{server}: {peak}");
    }
}

/// A session, tried until the server lets clients in.
fn connect(address: SocketAddr) -> Client {
    wait_until(&format!("a session at {address}"), LONG, || {
        match Client::connect(address, 600_000) {
            // A large request takes each server seconds of CPU time.
            Ok(client) if client.session_id != 0 => Ok(client.with_timeout(LONG)),
            Ok(_) => Err("no session".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    })
}

/// What is written elsewhere is there after this.
fn sync(client: &mut Client) {
    client.call(Op::Sync, &PathRequest { path: "/" }).unwrap().unwrap();
}

fn names(client: &mut Client, path: &str) -> Vec<String> {
    let reply = client.call(Op::GetChildren, &WatchRequest { path, watch: false });
    let reply = reply.unwrap().unwrap();
    NamesReply::from_bytes(&reply).unwrap().names.into_iter().map(str::to_owned).collect()
}

/// Paths below `above` whose names are that long.
fn paths(above: &str, count: usize, length: usize) -> Vec<String> {
    (0..count).map(|number| format!("{above}/{number:0length$}")).collect()
}

fn creations<'a>(paths: &'a [String], data: &'a [u8]) -> Vec<MultiOp<'a>> {
    let create = |path: &'a String| {
        MultiOp::Create2(CreateRequest { path, data: Some(data), acl: vec![Acl::open()], flags: 0 })
    };
    paths.iter().map(create).collect()
}

fn results_of(reply: &[u8]) -> Vec<bool> {
    let results = MultiReply::from_bytes(reply).unwrap().results;
    results.iter().map(|result| !matches!(result, MultiResult::Error(_))).collect()
}

#[test]
fn nodes_and_multis_of_fifty_megabytes_are_written_replicated_and_read() {
    let mut cluster = Cluster::empty();
    let servers = ["s1", "s2", "s3"];
    let addresses = servers.map(|name| {
        let address = LoopbackAddress::next().port(CLIENT_PORT);
        let flags = ["--zk-addr", &address.to_string(), "--zk-max-request", BUFFER];
        // Sessions last while their clients do nothing.
        cluster.server(name, &[&flags[..], &["--zk-max-session-timeout", "10m"]].concat());
        address
    });
    cluster.wait_for_voters(3);
    let leader = servers.iter().position(|name| *name == cluster.leader()).unwrap();
    let one = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let mut at_leader = connect(addresses[leader]);
    let mut at_follower = connect(addresses[one]);
    // It does nothing meanwhile, and keeps its connection.
    let mut idle = connect(addresses[other]);

    let first = data(49, 1);
    let second = data(42, 2);
    at_leader.create("/by-leader", &first, mode::PERSISTENT);
    at_follower.create("/by-follower", b"short", mode::PERSISTENT);
    at_follower.set("/by-follower", Some(&second)).unwrap();

    // Many small nodes, and a few large ones, each all at once.
    at_follower.create("/many", b"", mode::PERSISTENT);
    let many = paths("/many", 12_000, 170);
    let reply = at_follower.multi(creations(&many, &[b'x'; 3000]));
    assert_eq!(results_of(&reply), vec![true; many.len()]);
    at_leader.create("/few", b"", mode::PERSISTENT);
    let few = paths("/few", 45, 2);
    let megabyte = data(1, 3);
    assert_eq!(results_of(&at_leader.multi(creations(&few, &megabyte))), vec![true; few.len()]);
    // One of them can't be made, so none is removed either.
    let mut ops: Vec<MultiOp<'_>> =
        many.iter().map(|path| MultiOp::Delete(VersionRequest { path, version: -1 })).collect();
    ops.extend(creations(&few[..1], b""));
    assert_eq!(results_of(&at_leader.multi(ops)), vec![false; many.len() + 1]);

    let check = |client: &mut Client, server: &str| {
        sync(client);
        assert!(client.get("/by-leader").unwrap() == first, "{server}");
        assert!(client.get("/by-follower").unwrap() == second, "{server}");
        assert_eq!(names(client, "/many").len(), many.len(), "{server}");
        assert!(few.iter().all(|path| client.get(path).unwrap() == megabyte), "{server}");
    };
    check(&mut at_leader, servers[leader]);
    check(&mut at_follower, servers[one]);
    check(&mut idle, servers[other]);
    check_memory(&mut cluster);

    // What the log and the snapshots have of it is all of it.
    for server in [leader, one] {
        cluster.kill(servers[server]);
        cluster.restart(servers[server]);
        cluster.wait_for_voters(3);
        check(&mut connect(addresses[server]), servers[server]);
    }
    check_memory(&mut cluster);
}

/// A session that announces a request of 50 MB and sends nothing of it.
fn announce(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    let hello = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout: 600_000,
        session_id: 0,
        password: vec![0; 16],
        read_only: Some(false),
    };
    stream.write_all(&Some(hello.to_bytes().as_slice()).to_bytes()).unwrap();
    let mut welcome = [0; 4 + 37];
    stream.read_exact(&mut welcome).unwrap();
    stream.write_all(&(50_u32 << 20).to_be_bytes()).unwrap();
    stream
}

#[test]
fn large_requests_that_do_not_arrive_hold_up_no_others_and_take_no_memory() {
    let mut cluster = Cluster::empty();
    let address = LoopbackAddress::next().port(CLIENT_PORT);
    cluster.server("s1", &["--zk-addr", &address.to_string(), "--zk-max-request", BUFFER]);
    let mut client = connect(address);
    // More than the server lets in at the same time.
    let silent: Vec<TcpStream> = (0..8).map(|_| announce(address)).collect();
    for number in 0..20 {
        client.create(&format!("/{number}"), &[7; 900_000], mode::PERSISTENT);
    }
    assert!(peak(&mut cluster, "s1") < 400 << 20);
    drop(silent);
    let large = data(49, 1);
    client.create("/large", &large, mode::PERSISTENT);
    assert!(client.get("/large").unwrap() == large);
}

#[test]
fn an_ensemble_with_a_large_buffer_moves_with_transactions_of_that_size() {
    let java = format!("-Djute.maxbuffer={BUFFER}");
    let options = Options::default().java(&java).java("-Xmx1500m");
    let zookeeper = ZooKeeper::ensemble(2, options.property("maxSessionTimeout", "600000"));
    let mut client = connect(zookeeper.client_address(zookeeper.leader()));
    let before = data(47, 1);
    let later = data(45, 2);
    client.create("/before", &before, mode::PERSISTENT);
    client.create("/many", b"", mode::PERSISTENT);

    let mut cluster = Cluster::empty();
    let address = LoopbackAddress::next().port(CLIENT_PORT);
    let flags = ["--zk-addr", &address.to_string(), "--zk-max-request", BUFFER];
    cluster.server("s1", &flags);
    cluster.server("s2", &[]);
    cluster.server("s3", &[]);
    cluster.wait_for_voters(3);
    let ports: Vec<String> =
        (0..zookeeper.count()).map(|index| zookeeper.quorum_address(index).to_string()).collect();
    let source = format!("observer://{}", ports.join(","));
    cluster.orch(&["zk", "migrate", "start", "move", &source]).ok();
    let wait_for = |zxid: i64| {
        wait_until("the copy to follow", LONG, || {
            let row = cluster.api().read("/v1/zk/imports/move")?;
            let has = row["zxid"].as_str().and_then(|zxid| zxid.strip_prefix("0x"));
            let has = has.and_then(|zxid| i64::from_str_radix(zxid, 16).ok());
            let fine = row["phase"] == "following" && row["unverified_since"].is_null();
            let has_it = has.is_some_and(|has| has >= zxid);
            if fine && has_it { Ok(()) } else { Err(row.to_string()) }
        });
    };
    wait_for(zookeeper.zxid(0).unwrap());

    let many = paths("/many", 12_000, 200);
    assert_eq!(results_of(&client.multi(creations(&many, &[b'x'; 2000]))), vec![true; many.len()]);
    client.create("/later", &later, mode::PERSISTENT);
    wait_for(zookeeper.zxid(zookeeper.leader()).unwrap());
    check_memory(&mut cluster);

    client.close();
    // Copied once, over the API: rows from the quorum port, transactions from files.
    let files = zookeeper.data_dir(0).display().to_string();
    for source in [&source, &files] {
        let other = Cluster::start(1);
        let report = other.orch(&["zk", "import", source, "-o", "json"]).ok().json();
        assert_eq!(report["proven"], true, "{report}");
        let rows = other.orch(&["zk", "ls", "/", "-o", "json"]).ok().json();
        let find = |row: &&Value| row["name"] == "later";
        let row = rows.as_array().unwrap().iter().find(find).unwrap();
        assert_eq!(row["stat"]["bytes"], later.len(), "{rows}");
    }
    // No client port was given to watch, and nobody writes any more.
    let closed = LoopbackAddress::next().port(CLIENT_PORT).to_string();
    let words = ["zk", "migrate", "cutover", "move", "--client-ports", &closed, "--force"];
    cluster.orch(&words).ok();
    let mut client = connect(address);
    assert!(client.get("/before").unwrap() == before);
    assert!(client.get("/later").unwrap() == later);
    assert_eq!(names(&mut client, "/many").len(), many.len());
}
