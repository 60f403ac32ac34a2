//! What monitoring reads: by the rules of those that read it, and by those of ZooKeeper while there
//! is no leader.

use std::collections::BTreeMap;

use super::*;

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

async fn ask(address: &str, word: &str) -> String {
    four_letter(&OsNet::shared(), address, word, SHORT).await.unwrap()
}

/// As Solr's status page reads a server: each line of `mntr` has a tab, each of `conf` a value.
async fn status(address: &str) -> Result<BTreeMap<String, String>, String> {
    if ask(address, "ruok").await != "imok" {
        return Err("it is not well".to_owned());
    }
    let mut status = BTreeMap::new();
    for (word, between) in [("mntr", '\t'), ("conf", '=')] {
        for line in ask(address, word).await.lines() {
            match line.split_once(between) {
                Some((name, value)) if !value.is_empty() => {
                    status.insert(name.to_owned(), value.to_owned());
                }
                _ if line.starts_with("membership:") => {}
                _ => return Err(format!("unexpected line of {word}: {line:?}")),
            }
        }
    }
    Ok(status)
}

#[test]
fn a_status_page_finds_a_healthy_cluster() {
    let (_cluster, addresses) = endpoints(3, &["--zk-4lw", "*"]);
    // Rows that exporters and dashboards name, of each server and of the leader.
    let usual = "version server_state peer_state uptime avg_latency max_latency min_latency \
                 packets_received packets_sent num_alive_connections outstanding_requests \
                 znode_count watch_count ephemerals_count approximate_data_size global_sessions \
                 local_sessions open_file_descriptor_count max_file_descriptor_count quorum_size \
                 connection_drop_probability last_client_response_size";
    let of_leader = "synced_followers followers learners synced_observers pending_syncs \
                     leader_uptime synced_non_voting_followers";
    run(async {
        let deadline = tokio::time::Instant::now() + LONG;
        let why = loop {
            let mut found = Vec::new();
            for address in &addresses {
                found.push(status(address).await);
            }
            let state = |wanted: &str| {
                let all = found.iter().flatten();
                all.filter(|status| status["zk_server_state"] == wanted).collect::<Vec<_>>()
            };
            let leaders = state("leader");
            let followers = state("follower");
            if let [leader] = leaders[..]
                && followers.len() == 2
                && leader["zk_synced_followers"] == "2"
                && leader["version"] != "0"
            {
                for (status, names) in [(leader, usual), (leader, of_leader), (followers[0], usual)]
                {
                    for name in names.split(' ') {
                        assert!(status.contains_key(&format!("zk_{name}")), "{name}: {status:#?}");
                    }
                }
                let member = format!("server.{}", leader["serverId"]);
                assert!(leader[&member].ends_with(":participant"), "{leader:#?}");
                assert!(std::path::Path::new(&leader["dataDir"]).is_dir(), "{leader:#?}");
                return;
            }
            if tokio::time::Instant::now() > deadline {
                break format!("{found:#?}");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        };
        panic!("the status is red: {why}");
    });
}

#[test]
fn connections_are_shown_as_zookeeper_shows_them() {
    let (_cluster, addresses) = endpoints(1, &["--zk-4lw", "*"]);
    run(async {
        let (mut wire, session) = open_new(&addresses[0]).await;
        let exists = WatchRequest { path: "/", watch: false };
        let (header, _) = wire.call(7, Op::Exists.number(), &exists).await.unwrap();
        let line = ask(&addresses[0], "cons").await;
        let (from, rest) = line.trim().split_once("[1](").unwrap();
        assert!(from.strip_prefix('/').unwrap().parse::<std::net::SocketAddr>().is_ok(), "{line}");
        let rest = rest.strip_suffix(')').unwrap();
        let fields: Vec<_> = rest.split(',').map(|field| field.split_once('=').unwrap()).collect();
        let names: Vec<_> = fields.iter().map(|(name, _)| *name).collect();
        // In the order of ZooKeeper 3.8.
        let expected =
            "queued recved sent sid lop est to lcxid lzxid lresp llat minlat avglat maxlat";
        assert_eq!(names.join(" "), expected);
        let value: BTreeMap<_, _> = fields.into_iter().collect();
        assert_eq!(value["sid"], format!("{:#x}", session.session_id));
        assert_eq!((value["lop"], value["lcxid"]), ("EXIS", "0x7"));
        assert_eq!(value["lzxid"], format!("{:#x}", header.zxid));
        let version = ask(&addresses[0], "srvr").await;
        let date = version.lines().next().unwrap().split_once(", built on ").unwrap().1;
        assert!(date.starts_with("20") && date.ends_with(" UTC"), "{version}");
    });
}

#[test]
fn without_a_majority_servers_say_that_they_do_not_serve() {
    let (mut cluster, addresses) = endpoints(3, &["--zk-4lw", "*"]);
    for server in ["s2", "s3"] {
        cluster.stop(server);
    }
    let inspect = |word: &str, expected: &str| {
        wait_until(&format!("{word} to say {expected:?}"), LONG, || {
            let said = run(ask(&addresses[0], word));
            if said == expected { Ok(()) } else { Err(said) }
        });
    };
    for word in ["srvr", "stat", "mntr", "conf", "cons", "dump", "wchs"] {
        inspect(word, NOT_SERVING);
    }
    inspect("isro", "null");
    inspect("ruok", "imok");
    // Nor does one that has just started.
    cluster.kill("s1");
    cluster.spawn("s1");
    wait_until("s1 to answer", LONG, || {
        let said = run(four_letter(&OsNet::shared(), &addresses[0], "srvr", SHORT));
        match said {
            Ok(said) if !said.is_empty() => {
                assert_eq!(said, NOT_SERVING);
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    });
}

/// Waits until the list has exactly the servers with these endpoints. Each change makes an event.
pub(super) async fn wait_for_list(wire: &mut Wire, addresses: &[String]) {
    loop {
        let get = WatchRequest { path: "/zookeeper/config", watch: true };
        let (header, body) = wire.call(1, Op::GetData.number(), &get).await.unwrap();
        assert_eq!(header.err, 0);
        let reply = DataReply::from_bytes(&body).unwrap();
        let text = String::from_utf8_lossy(reply.data.unwrap_or_default()).into_owned();
        let has = |address: &String| text.contains(&format!(":participant;{address}\n"));
        if addresses.iter().all(has) && text.matches("server.").count() == addresses.len() {
            return;
        }
        let event = tokio::time::timeout(SHORT, wire.from.next()).await;
        event.expect("the list changes").unwrap();
    }
}

#[test]
fn clients_learn_the_servers_and_are_notified_of_new_ones() {
    let (mut cluster, mut addresses) = endpoints(2, &["--zk-server-list", "always"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (mut wire, _) = runtime.block_on(open_new(&addresses[0]));
    runtime.block_on(wait_for_list(&mut wire, &addresses));
    let address = LoopbackAddress::next().port(CLIENT_PORT).to_string();
    cluster.server("s3", &["--zk-addr", &address]);
    addresses.push(address);
    runtime.block_on(wait_for_list(&mut wire, &addresses));
    // ZooKeeper's own classes, which Curator uses too, refuse entries that they don't like.
    let said = login::say(&addresses[0], None, &["config", "-c"]);
    assert!(addresses.iter().all(|address| said.contains(address)), "{said}");
}

#[test]
fn expired_nodes_go_as_often_as_is_set() {
    // With this tick they would stay for a minute.
    let flags = ["--zk-tick", "10s", "--zk-container-check", "20ms"];
    let (_cluster, addresses) = endpoints(1, &flags);
    let mut client = PlainClient::connect(addresses[0].parse().unwrap(), 100_000).unwrap();
    client.create_ttl("/short", b"", 1);
    client.create("/empty", b"", crate::support::zookeeper_client::mode::CONTAINER);
    client.create("/empty/child", b"", 0);
    client.delete("/empty/child").unwrap();
    wait_until("both of them to go", SHORT, || {
        let left: Vec<_> = ["/short", "/empty"].map(|path| client.get(path)).into();
        if left.iter().all(Result::is_err) { Ok(()) } else { Err(format!("{left:?}")) }
    });
}
