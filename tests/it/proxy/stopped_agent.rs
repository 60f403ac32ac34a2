//! A stopped agent takes down neither a site nor the DNS of its host.

use std::process::Command;

use super::{browser, get, runtime, wait_for, web};
use crate::support::{Cluster, LONG, processes_with, wait_until};

#[test]
fn a_site_and_its_name_outlast_their_agent() {
    let runtime = runtime();
    let mut cluster = Cluster::empty();
    cluster.server("s1", &["--node-timeout", "4s"]);
    let node = cluster.add_agent("n1", &["--runtime", "process"]);
    cluster.arguments("n1").push(format!("--dns-addr={}", node.port(5353)));
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");
    let proxy = cluster.proxy("p1", &[]);
    let expose = "expose: { http: { host: web.example } }\nupdate: { min_healthy: 0s }";
    cluster.run(&web(1, 1, expose));
    let client = browser(&cluster, &["web.example"], &[proxy]);
    let url = "http://web.example/";
    wait_for(&runtime, &client, url, "version 1");
    let wait_for_name = |name: &str, address: &str| {
        wait_until(&format!("{name} to be {address:?}"), LONG, || {
            let arguments = ["+short", "+tries=1", "+time=1", "-p5353", &format!("@{node}"), name];
            let output = Command::new("dig").args(arguments).output().unwrap();
            let answer = String::from_utf8_lossy(&output.stdout);
            if answer.trim() == address { Ok(()) } else { Err(answer.into_owned()) }
        });
    };
    wait_for_name("web.default.orch", &node.to_string());

    cluster.stop("n1");
    cluster.wait_for_node("n1", "lost");
    wait_for_name("web.default.orch", &node.to_string());
    // A proxy without a saved copy only knows what the servers have sent after the loss.
    let second = cluster.proxy("p2", &[]);
    let second = browser(&cluster, &["web.example"], &[second]);
    wait_for(&runtime, &second, url, "version 1");
    assert_eq!(runtime.block_on(get(&client, url)).unwrap().0, 200);

    let dir = cluster.member("n1").data_dir.display().to_string();
    let stand_ins = || processes_with(&["orch", "stand-in", &dir]);
    let first = stand_ins();
    assert_eq!(first.len(), 1);
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");
    wait_until("the next stand-in", LONG, || match stand_ins() {
        next if next.len() == 1 && next != first => Ok(()),
        others => Err(format!("{others:?}")),
    });
    // The agent takes a new replica only after it has handed over what it knew at its start.
    cluster.orch(&["restart", "web"]).ok();
    cluster.kill("n1");
    wait_for_name("web.default.orch", &node.to_string());
    cluster.start_member("n1");
    cluster.orch(&["stop", "web"]).ok();
    wait_for_name("web.default.orch", "");
}
