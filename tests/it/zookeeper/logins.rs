//! An ensemble whose clients have to log in by SASL is not cut over to servers that let them fail, or
//! let others in.

use orch::jute::request::WatchRequest;
use orch::jute::{ErrorCode, Op};

use super::migration::ClientPorts;
use super::migration_faults::{CutOver, status, wait_for_copy};
use super::settings::{add_flags, verdict};
use crate::support::zookeeper::{CLIENT_PORT, Options, ZooKeeper};
use crate::support::{Cluster, LoopbackAddress, orch};

const NEEDED: &str = "--zk-sasl-users FILE";

#[test]
fn a_cutover_needs_the_users_on_every_server_and_admits_no_anonymous_client() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = Cluster::empty();
    let jaas = cluster.path().join("jaas.conf").display().to_string();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    std::fs::write(&jaas, format!("Server {{ {module} required user_bob=\"secret\"; }};\n"))
        .unwrap();
    let options = Options::default()
        .java(&format!("-Djava.security.auth.login.config={jaas}"))
        .property("authProvider.1", "org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
        .property("sessionRequireClientSASLAuth", "true")
        .property("4lw.commands.whitelist", "srvr")
        // The sessions of the check expire after this.
        .property("maxSessionTimeout", "2000")
        .property("standaloneEnabled", "false");
    let zookeeper = ZooKeeper::ensemble(1, options);
    let mut client_ports = ClientPorts::before(&zookeeper);
    runtime.block_on(client_ports.open());
    let quorum = format!("observer://{}", zookeeper.quorum_address(0));
    let clients = format!("zk://{}", client_ports.names());
    orch(&["zk", "inspect", &quorum])
        .ok()
        .says(&["does not show SASL", "orch zk migrate check zk://"]);

    let endpoints = [(); 2].map(|()| LoopbackAddress::next().port(CLIENT_PORT));
    cluster.server("s1", &["--zk-addr", &endpoints[0].to_string(), "--zk-sasl-users", &jaas]);
    cluster.server("s2", &["--zk-addr", &endpoints[1].to_string()]);
    cluster.wait_for_voters(2);
    let lacks =
        ["sasl: on s2: ", NEEDED, "would serve anonymous clients", "--zk-require-auth sasl"];
    cluster.orch(&["zk", "migrate", "start", "move", &quorum, &clients]).ok().says(&lacks);
    wait_for_copy(&cluster);
    let row = status(&cluster);
    assert!(row["note"].as_str().unwrap().contains(NEEDED), "{row}");
    assert_eq!(verdict(&row["check"], "maxClientCnxns"), "unchecked", "{row}");
    cluster.orch(&["zk", "migrate", "cutover", "move"]).code(4).says(&lacks);

    add_flags(&mut cluster, "s1", "--zk-require-auth sasl");
    add_flags(&mut cluster, "s2", &format!("--zk-require-auth sasl --zk-sasl-users {jaas}"));
    cluster.wait_for_voters(2);
    let ready = cluster.orch(&["zk", "migrate", "status", "move"]).ok().says(&["no known loss"]);
    assert!(!ready.stdout.contains("--zk-sasl-users"), "{}", ready.stdout);
    let cut_over = CutOver::with(&cluster, &["-o", "json"]);
    runtime.block_on(client_ports.close());
    let report = cut_over.end().ok().json();
    assert_eq!(report["sessions"], 0, "those of the check have come along: {report}");
    let mut anonymous = super::restore::connect(endpoints[1]);
    let read = anonymous.call(Op::Exists, &WatchRequest { path: "/", watch: false });
    assert_eq!(read.unwrap(), Err(ErrorCode::SessionClosedRequireSaslAuth.number()));
}
