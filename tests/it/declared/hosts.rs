//! Servers get new names and addresses, are copied, and meet other clusters.

use super::founding::{SERVERS, declare, set_flag, wait_for_one_cluster, waits_because};
use crate::support::{Cluster, LONG, LoopbackAddress, orch_with, wait_until};

fn wait_for_text(cluster: &Cluster, server: &str, arguments: &[&str], text: &str) {
    wait_until(text, LONG, || {
        let shown = cluster.orch_at(server, arguments).stdout;
        if shown.contains(text) { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn a_newcomer_takes_the_place_of_a_silent_voter_which_returns_as_a_learner() {
    let mut cluster = Cluster::empty();
    declare(&mut cluster, &SERVERS);
    SERVERS.iter().for_each(|name| cluster.spawn(name));
    wait_for_one_cluster(&mut cluster);
    cluster.orch(&["var", "put", "kept", "from-the-start"]).ok();
    declare(&mut cluster, &["s4"]);
    set_flag(&mut cluster, "s4", "--expect", "3");
    cluster.spawn("s4");
    waits_because(&cluster, "s4", "the cluster has 3 voters, and --expect is 3");

    cluster.kill("s1");
    wait_until("s4 to take the place of s1", LONG, || {
        let rows = cluster.server_rows("s4")?;
        let is_done = rows.len() == 3 && rows.iter().all(|row| row["role"] != "learner");
        if is_done { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    cluster.wait_ready("s4");
    set_flag(&mut cluster, "s1", "--expect", "3");
    cluster.spawn("s1");
    waits_because(&cluster, "s1", "the cluster has 3 voters, and --expect is 3");
    cluster.kill("s2");
    wait_for_text(&cluster, "s4", &["var", "get", "kept"], "from-the-start");
    cluster.remove_server("s4", "s2");
    cluster.wait_ready("s1");
}

#[test]
fn servers_and_agents_find_each_other_at_new_addresses_and_a_copy_is_refused() {
    let mut cluster = Cluster::secure(3);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.orch(&["var", "put", "kept", "from-the-start"]).ok();
    cluster.kill("n1");
    SERVERS.iter().for_each(|name| cluster.kill(name));
    SERVERS.iter().for_each(|name| cluster.set_address(name, LoopbackAddress::next()));
    // The first server has no --join.
    ["s1", "s2", "s3", "n1"].iter().for_each(|name| cluster.spawn(name));
    cluster.wait_for_voters(3);
    cluster.run("job: web\nreplicas: 1\ncommand: [sleep, '1000']\n");
    let dir = cluster.member("s2").data_dir.display().to_string();
    orch_with(&[("ORCH_DATA_DIR", &dir)], &["var", "get", "kept"], b"")
        .ok()
        .says(&["from-the-start"]);
    for name in SERVERS {
        let address = cluster.member(name).address.port(7401).to_string();
        wait_for_text(&cluster, "s1", &["server", "ls"], &address);
    }

    cluster.stop("s2");
    // A copy that was refused stays out.
    let copies = [1, 2].map(|number| format!("{dir}-copy-{number}"));
    for copy in &copies {
        assert!(
            std::process::Command::new("cp").args(["-a", &dir, copy]).status().unwrap().success()
        );
    }
    cluster.start_member("s2");
    let address = LoopbackAddress::next();
    let original = cluster.member("s2").address.port(7401).to_string();
    let [api, rpc] = [7400, 7401].map(|port| address.port(port).to_string());
    // At an address of its own, and with the advertised one of its original.
    for (copy, more) in copies.iter().zip([&[][..], &["--advertise-rpc", &original]]) {
        let flags =
            ["server", "--name", "s2", "--data-dir", copy, "--api-addr", &api, "--rpc-addr", &rpc];
        let text = format!("server s2 is already running at {original}");
        orch_with(&[], &[&flags, more].concat(), b"").code(1).says(&[&text]);
        orch_with(&[], &[&flags, more].concat(), b"").says(&["stays out until it is replaced"]);
    }
    cluster.wait_for_voters(3);
}

#[test]
fn a_server_of_another_cluster_in_join_raises_an_alert() {
    for start in [Cluster::secure, Cluster::start] {
        let mut cluster = start(1);
        let other = start(1);
        let address = other.member("s1").address.port(7401).to_string();
        set_flag(&mut cluster, "s1", "--join", &address);
        cluster.restart("s1");
        wait_for_text(
            &cluster,
            "s1",
            &["status"],
            &format!("{address} of --join belongs to another cluster"),
        );
    }
}

#[test]
fn a_clone_of_an_agent_waits_until_its_original_has_stopped() {
    for keeps_address in [false, true] {
        let mut cluster = Cluster::start(1);
        let original = cluster.agent("n1", &["--runtime", "process"]).to_string();
        cluster.add_agent("copy", &["--runtime", "process", "--class", "clone"]);
        if keeps_address {
            set_flag(&mut cluster, "copy", "--address", &original);
        }
        let name = cluster.arguments("copy").iter_mut().find(|argument| *argument == "copy");
        *name.unwrap() = "n1".to_owned();
        cluster.kill("n1");
        let dirs = ["n1", "copy"].map(|name| cluster.member(name).data_dir.clone());
        assert!(std::process::Command::new("cp").arg("-aT").args(dirs).status().unwrap().success());
        cluster.start_member("n1");
        cluster.run("job: web\nreplicas: 1\ncommand: [sleep, '1000']\n");
        cluster.spawn("copy");
        wait_until("the clone to be refused", LONG, || {
            let log = cluster.log("copy");
            if log.contains("which is connected from another host") { Ok(()) } else { Err(log) }
        });
        assert!(cluster.log("copy").contains("stops its tasks: this host is a clone of node n1"));
        for command in [&["status"][..], &["node", "status", "n1"]] {
            wait_for_text(&cluster, "s1", command, "a clone of node n1 connects from");
        }
        assert!(!cluster.log("n1").contains("replaced by a newer connection"));
        cluster.orch(&["stop", "web"]).ok();
        cluster.kill("n1");
        wait_for_text(&cluster, "s1", &["node", "ls", "-o", "json"], "clone");
    }
}
