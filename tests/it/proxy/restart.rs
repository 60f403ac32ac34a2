//! A proxy's restart under systemd, whose part `restart.py` plays, and its health paths.

use std::process::Command;

use super::{browser, get, runtime, wait_for};
use crate::support::{Cluster, LONG, LoopbackAddress, Output, orch, program, wait_until};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/proxy/restart.py");

#[test]
fn a_restart_refuses_nothing_and_the_health_paths_follow_servers_and_routes() {
    let mut cluster = Cluster::single("process");
    cluster.run(&format!(
        "job: web\nreplicas: 1\ncommand: [python3, -c, {:?}, replica]\n\
         ports: {{ http: auto, echo: auto/udp }}\nresources: {{ cpu: 0.05, memory: 64Mi }}\n\
         readiness: {{ http: /, port: http, interval: 200ms }}\nupdate: {{ min_healthy: 0s }}\n\
         expose: {{ http: {{ host: web.example, port: 7611 }}, echo: {{ port: 7612 }} }}\n",
        include_str!("restart.py")
    ));
    let proxy = cluster.add_proxy("p1", &["--proxy-drain-timeout", "5m"]);
    // The IPv6 form of an address of this test; all tests share `::1`.
    let ipv6 = format!("::ffff:{}", LoopbackAddress::next());
    let mut systemd = Command::new("python3");
    systemd.args([SCRIPT, "systemd"]).arg(cluster.path()).args([proxy.to_string(), ipv6]);
    let done = systemd.arg(program()).args(cluster.arguments("p1").iter()).output().unwrap();
    Output::of(&["proxy"], done).ok();

    cluster.start_member("p1");
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &[proxy]);
    let health = "http://web.example/.well-known/orch-proxy";
    let connected = format!("{health}/connected");
    let wait_for_failure = |url: &str| {
        wait_until(&format!("{url} to fail"), LONG, || match runtime.block_on(get(&client, url)) {
            Ok((503, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    wait_for(&runtime, &client, &connected, "ready");
    cluster.kill("s1");
    wait_for_failure(&connected);
    wait_for(&runtime, &client, health, "ready");
    wait_for(&runtime, &client, "http://web.example/close", "");
    wait_for_failure(health);
}

#[test]
fn a_proxy_has_at_most_one_address_of_each_family() {
    let addresses = "--proxy-addr=127.0.0.1,::1,127.0.0.2";
    let output = orch(&["proxy", "--insecure", "--join=127.0.0.1:1", addresses]);
    output.says(&["at most one of IPv4 and one of IPv6"]);
}
