//! NATS' own clients get the same results from orch, with TLS and a token, as from nats-server.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use crate::support::{Cluster, LONG, LoopbackAddress, Output, Process, wait_until};

fn run_script(name: &str, authority: &Path, arguments: &[&str]) -> String {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let python = installed.join("marathon-python/bin/python");
    let done = Command::new(if name.ends_with(".py") { python } else { "node".into() })
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/jetstream").join(name))
        .args(arguments)
        .env("NODE_PATH", installed.join("nats-js/node_modules"))
        .env("NODE_EXTRA_CA_CERTS", authority)
        .env("SSL_CERT_FILE", authority)
        .output()
        .expect("the clients, which scripts/test installs");
    let output = Output::of(&[name], done).ok();
    assert!(output.stdout.ends_with("done\n"), "{output}");
    output.stdout
}

#[test]
fn clients_get_the_same_results_as_from_nats_server() {
    let mut cluster = Cluster::secure(1);
    let (authority, admin) = cluster.login("s1").unwrap();
    // Followers, whose state can lag.
    let [own, other] = ["s2", "s3"].map(|name| {
        let address = cluster.add_server(name, &[]).port(4222);
        cluster.arguments(name).extend(["--nats-addr".to_owned(), address.to_string()]);
        cluster.start_member(name);
        address
    });
    cluster.wait_for_voters(3);
    let peer = LoopbackAddress::next().port(4223);
    let mut command = Command::new("/usr/sbin/nats-server");
    command.args(["-js", "-a", &peer.ip().to_string(), "-p", "4223", "-sd"]).arg(cluster.path());
    let _peer = Process::start("nats-server", &mut command, &cluster.path().join("nats.log"));
    for address in [own, other, peer] {
        wait_until("the NATS port", LONG, || {
            TcpStream::connect(address).map_err(|error| error.to_string())
        });
    }
    let orch = |line: &str| cluster.orch(&line.split(' ').collect::<Vec<_>>()).ok();
    orch("project create shop");
    orch("project create billing");
    orch("topic create orders -p shop");
    orch("topic create private -p shop");
    orch("topic grant shop/orders --to billing --can subscribe");
    orch("topic publish shop/orders 7 --key alice -p shop");
    let [developer, viewer] = ["developer", "viewer"].map(|role| {
        let token = orch(&format!("token create {role} --role {role} --project billing -o json"));
        token.json()["secret"].as_str().unwrap().to_owned()
    });

    let own = format!("tls://{own}");
    let peer = format!("nats://{peer}");
    for script in ["client.py", "client.cjs"] {
        let expected = run_script(script, &authority, &[&peer]);
        assert_eq!(run_script(script, &authority, &[&own, &admin]), expected, "{script}");
    }
    run_script("grants.py", &authority, &[&own, &developer, &viewer]);
    // With ack_policy all, another server does not pass over what may never have arrived.
    assert_eq!(orch("topic consume billing/big --as all --count 1").stdout, "lost\n");
    wait_until("plain publishes to be counted as refused", LONG, || {
        let row = cluster.http("s1").get("/v1/topics/big@billing").ok().value();
        if row["refused"] == 2 { Ok(()) } else { Err(row.to_string()) }
    });
    assert_eq!(
        run_script("push.py", &authority, &[&own, &format!("tls://{other}"), &admin]),
        run_script("push.py", &authority, &[&peer, &peer]),
    );
    let seeds = std::env::var("ORCH_JETSTREAM_SEEDS").unwrap_or("1..12".to_owned());
    run_script("differential.py", &authority, &[&peer, &own, "--token", &admin, "--seeds", &seeds]);
}
