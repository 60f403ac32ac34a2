//! Servers: joining, any of them answering, leaving in order, and identities that can't be reused.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use crate::support::writer::{Writers, format_percentiles, gaps};
use crate::support::{Cluster, LONG, LoopbackAddress, SHORT, wait_until};

#[test]
fn a_server_joins_as_learner_and_becomes_voter_by_itself() {
    let mut cluster = Cluster::start(1);
    let s1 = cluster.orch_at("s1", &["server", "ls", "-o", "json"]).ok().json();
    let s1 = s1.as_array().unwrap();
    assert_eq!((s1.len(), &s1[0]["role"]), (1, &json!("leader")));
    cluster.http("s1").json("PUT", "/v1/variables/before", &json!("joining")).ok();
    cluster.server("s2", &[]);
    cluster.server("s3", &[]);
    cluster.wait_for_voters(3);
    // What was written before it came is there.
    let read = cluster.http("s3").get("/v1/variables/before?consistency=stale").ok();
    assert!(read.text().contains("joining"), "{}", read.text());
    wait_until("s2 to know all of each", SHORT, || {
        let keys = ["name", "id", "role", "rpc_addr", "last_log_index", "reachable"];
        let rows = cluster.server_rows("s2")?;
        let unknown = rows.iter().any(|row| keys.iter().any(|key| row[key].is_null()));
        if unknown { Err(format!("{rows:?}")) } else { Ok(()) }
    });
}

#[test]
fn a_server_that_is_still_joining_does_not_answer_for_the_cluster() {
    let mut cluster = Cluster::start(1);
    cluster.kill("s1");
    cluster.add_server("s2", &[]);
    cluster.spawn("s2");
    for path in ["/v1/servers", "/v1/jobs?consistency=stale"] {
        wait_until("s2 to say that it has not joined", LONG, || {
            let reply = cluster.http("s2").try_get(path)?;
            let said = reply.text();
            if reply.status == 503 && said.contains("has not joined") { Ok(()) } else { Err(said) }
        });
    }
    cluster.restart("s1");
    cluster.wait_for_voters(2);
}

#[test]
fn any_server_answers_any_request() {
    let cluster = Cluster::start(3);
    let servers = cluster.servers();
    for writer in &servers {
        let path = format!("/v1/variables/from/{writer}");
        cluster.http(writer).json("PUT", &path, &json!({ "by": writer })).ok();
        // A linearizable read sees it at once, whoever is asked.
        for reader in &servers {
            let reply = cluster.http(reader).get(&path).ok();
            assert!(reply.text().contains(writer.as_str()), "{reader}: {}", reply.text());
        }
    }
    for server in &servers {
        wait_until(&format!("{server} to tell of all three"), SHORT, || {
            let rows = cluster.server_rows(server)?;
            let leaders = rows.iter().filter(|row| row["role"] == "leader").count();
            if (rows.len(), leaders) == (3, 1) { Ok(()) } else { Err(format!("{rows:?}")) }
        });
    }
}

#[test]
fn an_orderly_stop_hands_leadership_over_and_writes_go_on() {
    let mut cluster = Cluster::start(3);
    let addresses: Vec<_> = cluster.servers().iter().map(|s| cluster.api_address(s)).collect();
    let writers = Writers::start(4, &addresses);
    let mut moments = Vec::new();
    for _ in 0..4 {
        cluster.wait_for_voters(3);
        let enough = writers.count() + 100;
        wait_until("writes to go on", LONG, || at_least(writers.count(), enough));
        let leader = cluster.leader();
        moments.push(Instant::now());
        cluster.stop(&leader);
        let next = wait_until("another leader", SHORT, || match cluster.leader() {
            next if next == leader => Err(format!("{next} is said to lead")),
            next => Ok(next),
        });
        assert!(next != leader);
        cluster.start_member(&leader);
    }
    let enough = writers.count() + 100;
    wait_until("writes to go on", LONG, || at_least(writers.count(), enough));
    let acknowledged = writers.finish();
    let gaps = gaps(&acknowledged, &moments);
    println!(
        "{}",
        format_percentiles("from an orderly stop of the leader to the next write", &gaps)
    );
    assert_eq!(gaps.len(), moments.len());
}

#[test]
fn a_leader_without_a_majority_is_not_called_one() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    for other in cluster.servers().iter().filter(|name| **name != leader) {
        cluster.kill(other);
    }
    let listed = cluster.orch_at(&leader, &["server", "ls"]).ok();
    assert!(!listed.stdout.contains("leader"), "{listed}");
    listed.says(&["this server reaches only 1 of 3 voting servers", "the cluster has no leader"]);
}

#[test]
fn leadership_moves_on_request() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader();
    let other = cluster.servers().into_iter().find(|name| *name != leader).unwrap();
    // The third may be quicker on a busy machine.
    wait_until("the other to lead", SHORT, || {
        let said = cluster.orch(&["server", "transfer", "--to", &other]);
        match cluster.leader() {
            now if now == other => Ok(()),
            now => Err(format!("{now} leads: {said}")),
        }
    });
}

/// A leader `s1` that reaches `s2`, which can't reach it to be elected.
fn one_sided() -> Cluster {
    let mut cluster = Cluster::empty();
    let nowhere = LoopbackAddress::next().port(7401).to_string();
    cluster.server("s1", &["--advertise-rpc", &nowhere]);
    cluster.add_server("s2", &[]);
    cluster.spawn("s2");
    cluster.wait_for_voters(2);
    cluster
}

fn wait_for_writes(cluster: &Cluster) {
    wait_until("writes to go on", LONG, || {
        let reply = cluster.http("s1").json("PUT", "/v1/variables/after", &json!(1));
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    });
}

#[test]
fn a_leader_that_cannot_hand_over_leads_on() {
    let cluster = one_sided();
    // On a busy machine, it may just have lost its majority.
    wait_until("a refusal", LONG, || {
        let done = cluster.orch_at("s1", &["server", "transfer", "--to", "s2"]);
        assert_ne!(done.code, 0, "{done}");
        // Once it knows that it can't be called, it refuses before it tries.
        let said = done.to_string();
        let is_refused = said.contains("take over") || said.contains("elect another leader");
        if is_refused { Ok(()) } else { Err(said) }
    });
    wait_for_writes(&cluster);
}

#[test]
fn a_hand_over_that_nobody_waits_for_ends_all_the_same() {
    let cluster = one_sided();
    let address = cluster.api_address("s1");
    let mut impatient = TcpStream::connect(&address).unwrap();
    let body = json!({ "to": "s2" }).to_string();
    write!(
        impatient,
        "POST /v1/servers/transfer HTTP/1.1\r\nhost: {address}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    // By then it is under way, and far from its end.
    impatient.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    assert!(impatient.read(&mut [0]).is_err(), "it has ended");
    drop(impatient);
    wait_for_writes(&cluster);
}

#[test]
fn a_second_sigterm_stops_at_once() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    // Nobody is left to take over: an orderly stop would have to wait.
    for name in cluster.servers().into_iter().filter(|name| *name != leader) {
        cluster.process(&name).signal(Signal::STOP);
    }
    let process = cluster.process(&leader);
    process.signal(Signal::TERM);
    std::thread::sleep(std::time::Duration::from_millis(100));
    let second = Instant::now();
    if process.is_running() {
        process.signal(Signal::TERM);
    }
    process.wait(SHORT);
    println!("from the second SIGTERM to the end: {:?}", second.elapsed());
}

#[test]
fn a_removed_server_does_not_come_back() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let gone = cluster.servers().into_iter().rfind(|name| *name != leader).unwrap();
    cluster.remove_server(&leader, &gone);
    wait_until("two members", SHORT, || {
        let rows = cluster.server_rows(&leader)?;
        if rows.len() == 2 { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    // With its old data it is told so, and ends or stays outside; it takes no part.
    cluster.kill(&gone);
    cluster.spawn(&gone);
    wait_until("it to say that it was removed", LONG, || {
        let log = cluster.log(&gone);
        if log.contains("removed") { Ok(()) } else { Err(tail(&log)) }
    });
    let rows = cluster.server_rows(&leader).unwrap();
    assert_eq!(rows.len(), 2, "{rows:?}");
    // Two of two must do without it.
    cluster.http(&leader).json("PUT", "/v1/variables/after", &json!(1)).ok();
}

#[test]
fn a_server_with_an_empty_log_does_not_take_its_old_place() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let wiped = cluster.servers().into_iter().rfind(|name| *name != leader).unwrap();
    let id = |cluster: &Cluster| {
        let rows = cluster.server_rows(&leader).unwrap();
        rows.iter().find(|row| row["name"] == *wiped).map(|row| row["id"].clone())
    };
    let before = id(&cluster);
    cluster.wipe(&wiped);
    cluster.spawn(&wiped);
    wait_until("it to say what to do", LONG, || {
        let log = cluster.log(&wiped);
        let said = log.contains("server remove");
        if said { Ok(()) } else { Err(tail(&log)) }
    });
    assert_eq!(id(&cluster), before, "the old identity still stands");
    // Once the old identity is removed, it comes in as somebody new.
    cluster.kill(&wiped);
    cluster.remove_server(&leader, &wiped);
    cluster.start_member(&wiped);
    cluster.wait_for_voters(3);
    let after = id(&cluster);
    assert!(after.is_some() && after != before, "{before:?} {after:?}");
}

fn at_least(now: usize, wanted: usize) -> Result<(), String> {
    if now >= wanted { Ok(()) } else { Err(format!("{now} of {wanted}")) }
}

fn tail(log: &str) -> String {
    log.lines().rev().take(5).collect::<Vec<_>>().join("\n")
}

#[test]
fn an_emptied_first_server_founds_a_second_cluster_only_on_purpose() {
    let mut cluster = Cluster::start(2);
    cluster.http("s1").send("PUT", "/v1/variables/v", &[], b"old".to_vec()).unwrap().ok();
    let file = cluster.member("s1").data_dir.with_extension("peers");
    let peer = cluster.member("s2").address.port(7401).to_string();
    wait_until("s1 to record its peer", LONG, || {
        let text = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
        if text.trim() == peer { Ok(()) } else { Err(text) }
    });
    cluster.kill("s2");
    cluster.wipe("s1");
    // The log that its first start has made is no cluster yet.
    for starts in 1..=2 {
        cluster.spawn("s1");
        wait_until("s1 to name the file", LONG, || {
            let log = cluster.log("s1");
            let count = log.matches(&format!("delete {}", file.display())).count();
            if count == starts { Ok(()) } else { Err(log) }
        });
        let ready = cluster.http("s1").timeout(Duration::from_secs(2)).try_get("/readyz");
        assert!(!ready.is_ok_and(|reply| reply.status == 200));
        cluster.kill("s1");
    }
    std::fs::remove_file(&file).unwrap();
    cluster.start_member("s1");
    assert_eq!(cluster.http("s1").get("/v1/variables/v").status, 404);
}
