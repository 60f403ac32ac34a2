//! A server that stood still, as on a machine that is paused, and one that has forgotten.

use std::time::Duration;

use rustix::process::Signal;

use crate::support::{Cluster, LONG, wait_until};

#[test]
fn a_server_that_stood_still_takes_no_node_for_lost() {
    let mut cluster = Cluster::empty();
    cluster.server("s1", &["--node-timeout", "4s"]);
    for node in ["n1", "n2"] {
        cluster.agent(node, &["--runtime", "process"]);
    }
    let job = "replicas: 4\ncommand: [sleep, 1d]\nresources: { cpu: 0.1, memory: 16Mi }\n";
    cluster.run(&format!("job: web\n{job}"));
    let before = cluster.wait_healthy("web", 4);
    cluster.process("s1").signal(Signal::STOP);
    std::thread::sleep(Duration::from_secs(8));
    cluster.process("s1").signal(Signal::CONT);
    wait_until("it to say that it was suspended", LONG, || {
        let log = cluster.log("s1");
        if log.contains("was suspended") { Ok(()) } else { Err(log) }
    });
    // Placed and heard of: planners have had their look at the nodes since.
    cluster.run(&format!("job: later\n{job}"));
    cluster.wait_healthy("later", 4);
    let events = cluster.orch(&["events", "-o", "json"]).ok().stdout;
    assert!(!events.contains("lost"), "{events}");
    let ids = |rows: &[serde_json::Value]| rows.iter().map(|r| r["id"].clone()).collect::<Vec<_>>();
    assert_eq!(ids(&cluster.wait_healthy("web", 4)), ids(&before));
}

#[test]
fn a_server_put_back_from_an_older_copy_stops_and_says_why() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let victim = cluster.servers().into_iter().find(|server| *server != leader).unwrap();
    let write = |cluster: &Cluster, path: &str| {
        cluster
            .http(&leader)
            .json("PUT", &format!("/v1/variables/{path}"), &serde_json::json!(1))
            .ok();
    };
    let data = cluster.member(&victim).data_dir.clone();
    let copy = cluster.path().join("copy");
    write(&cluster, "early");
    cluster.stop(&victim);
    let copied = std::process::Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap();
    assert!(copied.success());
    cluster.start_member(&victim);
    for number in 0..30 {
        write(&cluster, &format!("late/{number}"));
    }
    wait_until("it to have them too", LONG, || {
        let reply = cluster.http(&victim).try_get("/v1/variables/late/29?consistency=stale")?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    });
    cluster.kill(&victim);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    cluster.spawn(&victim);
    let status = cluster.process(&victim).wait(LONG);
    let log = cluster.log(&victim);
    assert!(!status.success() && log.contains("restored from an older copy"), "{log}");
    assert!(log.contains(&format!("orch server remove {victim}")), "{log}");
    // The others need it no more than before.
    write(&cluster, "after");
    assert_stays_out(&mut cluster, &victim, "its disk has lost writes");
}

/// Starts a server that has stopped itself again, as its service manager would.
fn assert_stays_out(cluster: &mut Cluster, server: &str, cause: &str) {
    cluster.kill(server);
    let earlier = cluster.log(server).len();
    cluster.spawn(server);
    let status = cluster.process(server).wait(LONG);
    let log = cluster.log(server).split_off(earlier);
    assert!(!status.success() && log.contains("stays out until it is replaced"), "{log}");
    assert!(log.contains(cause), "{log}");
}

/// Makes a majority forget `k=first` after so many elections, write `k=second` so many times, and
/// meet the server that remembers.
fn forget_a_write(elections: usize, writes: usize) {
    let mut cluster = Cluster::start(3);
    let witness = cluster.leader();
    let mut others = cluster.servers();
    others.retain(|server| *server != witness);
    let data = cluster.member(&others[0]).data_dir.clone();
    let copy = cluster.path().join("copy");
    let succeed = |cluster: &Cluster, server: &str, words: &[&str]| {
        wait_until("a command to succeed", LONG, || {
            let done = cluster.orch_at(server, words);
            if done.code == 0 { Ok(done.stdout) } else { Err(done.to_string()) }
        })
    };
    others.iter().for_each(|server| cluster.stop(server));
    let copied = std::process::Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap();
    assert!(copied.success());
    cluster.start_member(&others[0]);
    for to in [&others[0], &witness].into_iter().cycle().take(elections) {
        succeed(&cluster, &witness, &["server", "transfer", to]);
    }
    succeed(&cluster, &witness, &["var", "put", "k", "first"]);
    succeed(&cluster, &witness, &["var", "get", "k"]);
    // Only a clean stop saves for certain that the write is committed.
    cluster.kill(&others[0]);
    cluster.stop(&witness);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    others.iter().for_each(|server| cluster.spawn(server));
    others.iter().for_each(|server| cluster.wait_ready(server));
    for _ in 0..writes {
        succeed(&cluster, &others[0], &["var", "put", "k", "second"]);
    }
    cluster.spawn(&witness);
    let status = cluster.process(&witness).wait(LONG);
    let log = cluster.log(&witness);
    assert!(!status.success() && log.contains("the leader lacks acknowledged writes"), "{log}");
    assert_stays_out(&mut cluster, &witness, "the leader lacks acknowledged writes");
    for server in &others {
        assert_eq!(succeed(&cluster, server, &["var", "get", "k"]).trim(), "second");
    }
}

#[test]
fn a_server_with_writes_that_the_majority_has_forgotten_stops_and_says_why() {
    forget_a_write(0, 1);
}

#[test]
fn it_also_stops_if_the_majority_has_written_more_in_a_lower_term() {
    forget_a_write(6, 20);
}
