//! Curator with a chroot through a cutover and a rollback, and the whole tree as a client reads it at
//! each stage. `tests/slow/zookeeper-applications` has the larger case.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use orch::jute::reply::{AclReply, NamesReply};
use orch::jute::request::{PathRequest, WatchRequest};
use orch::jute::{Acl, Field, Op, Stat};

use super::migration::{ClientPorts, copy_files};
use super::migration_faults::{CutOver, wait_for_copy};
use super::restore::connect;
use crate::support::zookeeper::{CLIENT_PORT, JAVA_FLAGS, Options, ZooKeeper};
use crate::support::zookeeper_client::mode;
use crate::support::{Cluster, LONG, LoopbackAddress, compiled, wait_until};

const CONFIG: &str = "/zookeeper/config";

/// `tests/applications/CuratorClient.java`.
struct Curator {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl Curator {
    fn start(connect_string: &str, log: &Path) -> Self {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/applications");
        let jars = fs::read_to_string(directory.join("classpath")).unwrap();
        for jar in jars.lines() {
            assert!(Path::new(jar).exists(), "{jar} is missing; scripts/test installs it");
        }
        let jars = jars.trim().replace('\n', ":");
        let source = fs::read_to_string(directory.join("CuratorClient.java")).unwrap();
        let mut javac = Command::new("javac");
        javac.args(JAVA_FLAGS.map(|flag| format!("-J{flag}"))).args(["-proc:none", "-cp", &jars]);
        let classes = compiled("CuratorClient.java", &source, &mut javac);
        let mut process = Command::new("java")
            .args(JAVA_FLAGS)
            .args(["-cp", &format!("{}:{jars}", classes.display()), "CuratorClient"])
            .args([connect_string, "40000"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(log).unwrap())
            .spawn()
            .unwrap();
        Self { answers: BufReader::new(process.stdout.take().unwrap()), process }
    }

    #[track_caller]
    fn ask(&mut self, command: &str) -> String {
        writeln!(self.process.stdin.as_mut().unwrap(), "{command}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        answer.strip_prefix("ok").unwrap_or_else(|| panic!("{command}: {answer}")).trim().to_owned()
    }

    /// Waits until it is connected, and leads.
    fn wait_for_lead(&mut self) {
        wait_until("Curator to lead", LONG, || {
            let leads = self.ask("connected") == "true" && self.ask("leader") == "true";
            leads.then_some(()).ok_or_else(String::new)
        });
    }
}

impl Drop for Curator {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

/// Data, ACL and stat of all znodes, without those of the latch, which Curator creates anew.
fn whole_tree(server: SocketAddr) -> BTreeMap<String, (Vec<u8>, Vec<Acl>, Stat)> {
    let mut client = connect(server);
    let mut tree = BTreeMap::new();
    let mut next = vec!["/".to_owned()];
    while let Some(path) = next.pop() {
        let listed = client.call(Op::GetChildren, &WatchRequest { path: &path, watch: false });
        let listed = listed.unwrap().unwrap();
        let names = NamesReply::from_bytes(&listed).unwrap().names.into_iter();
        next.extend(
            names
                .filter(|name| *name != "latch")
                .map(|name| format!("{}/{name}", path.trim_end_matches('/'))),
        );
        let reply = client.call(Op::GetAcl, &PathRequest { path: &path }).unwrap().unwrap();
        let AclReply { acl, stat } = AclReply::from_bytes(&reply).unwrap();
        // ZooKeeper's servers write it at each start.
        let stat = if path == CONFIG { Stat { mtime: 0, ..stat } } else { stat };
        tree.insert(path.clone(), (client.get(&path).unwrap(), acl, stat));
    }
    client.close();
    tree
}

#[test]
fn curator_keeps_its_chroot_and_finds_its_way_back() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let options = Options::default()
        .property("standaloneEnabled", "false")
        .property("maxSessionTimeout", "40000");
    let mut zookeeper = ZooKeeper::ensemble(1, options);
    let mut client_ports = ClientPorts::before(&zookeeper);
    runtime.block_on(client_ports.open());
    let mut cluster = Cluster::empty();
    let endpoint = LoopbackAddress::next().port(CLIENT_PORT);
    cluster.server("s1", &["--zk-addr", &endpoint.to_string()]);
    cluster.wait_for_voters(1);
    let mut plain = connect(zookeeper.client_address(0));
    let quota = "/zookeeper/quota/limited";
    for path in ["/tenant", "/limited", quota] {
        plain.create(path, b"", mode::PERSISTENT);
    }
    plain.create(&format!("{quota}/zookeeper_limits"), b"count=9,bytes=-1", mode::PERSISTENT);
    plain.create(&format!("{quota}/zookeeper_stats"), b"count=0,bytes=0", mode::PERSISTENT);
    plain.create("/limited/one", b"data", mode::PERSISTENT);
    plain.close();
    let quorum = format!("observer://{}", zookeeper.quorum_address(0));
    cluster
        .orch(&[
            "zk",
            "migrate",
            "start",
            "move",
            &quorum,
            &format!("zk://{}", client_ports.names()),
        ])
        .ok();
    let servers = format!("{},{endpoint}/tenant", client_ports.names());
    let mut curator = Curator::start(&servers, &cluster.path().join("curator.log"));
    curator.ask("create /before");
    curator.ask("latch /latch");
    curator.wait_for_lead();
    let session = curator.ask("session");
    let before = whole_tree(zookeeper.client_address(0));

    wait_for_copy(&cluster);
    let cut_over = CutOver::with(&cluster, &["--reconnect-wait", "30s"]);
    runtime.block_on(client_ports.close());
    cut_over.end().ok().says(&["1 of 1 sessions have reconnected"]);
    zookeeper.kill(0);
    // A new leader looks at the server list at once.
    cluster.restart("s1");
    curator.wait_for_lead();
    assert_eq!(curator.ask("session"), session);
    assert_eq!(whole_tree(endpoint), before);

    cluster.orch(&["zk", "sessions", "end", &session]).ok();
    wait_until("another session", LONG, || {
        let now = curator.ask("session");
        (now != session && now != "0x0").then_some(()).ok_or(now)
    });
    curator.wait_for_lead();
    curator.ask("config");
    assert_eq!(curator.ask("servers"), servers);
    curator.ask("create /after");
    let session = curator.ask("session");
    let here = whole_tree(endpoint);
    assert!(
        here.contains_key("/tenant/after") && !here.contains_key("/after"),
        "{:?}",
        here.keys()
    );
    assert_eq!(here[CONFIG], before[CONFIG]);

    // Whatever was written there on orch, the ensemble gets its own list back.
    cluster.orch(&["zk", "set", CONFIG, "server.1=orch:7401:7400;orch:2181"]).ok();
    let back = cluster.path().join("back");
    cluster
        .orch(&["zk", "migrate", "rollback", "move", "--to", back.to_str().unwrap(), "--yes"])
        .ok();
    let snapshot = cluster.http("s1").get("/v1/zk/imports/move/snapshot").text();
    assert!(
        snapshot.contains(str::from_utf8(&before[CONFIG].0).unwrap())
            && !snapshot.contains("orch:")
    );
    let version_2 = zookeeper.data_dir(0).join("version-2");
    fs::remove_dir_all(&version_2).unwrap();
    copy_files(&back.join("version-2"), &version_2);
    zookeeper.start_all();
    assert_eq!(whole_tree(zookeeper.client_address(0)), here);
    runtime.block_on(client_ports.open());
    curator.wait_for_lead();
    assert_eq!(curator.ask("session"), session);
}

#[test]
fn curator_keeps_its_chroot_in_a_new_cluster() {
    let mut cluster = Cluster::empty();
    let endpoint = LoopbackAddress::next().port(CLIENT_PORT);
    cluster.server("s1", &["--zk-addr", &endpoint.to_string()]);
    wait_until("the server list", LONG, || {
        let list = cluster.orch(&["zk", "get", CONFIG]).stdout;
        list.contains("server.1=").then_some(()).ok_or(list)
    });
    connect(endpoint).create("/team", b"", mode::PERSISTENT);
    let servers = format!("{endpoint}/team");
    let mut curator = Curator::start(&servers, &cluster.path().join("curator.log"));
    curator.ask("create /one");
    curator.ask("config");
    assert_eq!(curator.ask("servers"), servers);
}
