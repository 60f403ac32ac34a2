//! What servers of every release have left behind is opened by this one: directories below
//! `tests/fixtures`, named `release-` and the release, each with
//!
//! - `data.tar.gz`: the data directory of a server that was killed, with a snapshot and a log;
//! - `backup`: what `orch snapshot save` saved of the same state;
//! - `manifest.json`: what is in them.
//!
//! From release 0.2.0 on the cluster has certificates, and there are also
//!
//! - `agent.tar.gz`, `proxy.tar.gz`: the data directories of node `n1` and of proxy `p1`;
//! - `project-backup`: the snapshot of project `shop`.
//!
//! From release 0.3.0 on there is also `docker-agent.tar.gz`: the data directory of node `n3`,
//! which has containers on a cluster network.
//!
//! From release 0.4.0 on there is also `repositories.tar.gz`: the repository of backup `nightly`,
//! with a volume that has since moved from `n1` to `n2`.
//!
//! From release 0.5.0 on there is also `recovered.tar.gz`: the data directory of another cluster's
//! server, which has restored `backup` as a rehearsal, and was then recovered.
//!
//! They are opened at the time at which they were made: deadlines and times to live continue from
//! there, and no certificate has expired.

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};

use orch::clock::SystemClock;
use orch::state::format::FORMAT;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::TempDir;

use super::seen::{assert_found, everything, forget, tables};
use crate::proxy::certificates::issuer;
use crate::support::zookeeper_client::Client;
use crate::support::{Cluster, Http, LONG, LoopbackAddress, Namespace, Process, SHORT};
use crate::support::{orch, strict, wait_until};

/// Nobody is heard, and nobody is to be missed.
pub const FLAGS: [&str; 4] = ["--node-timeout", "24h", "--zk-tick", "60s"];
/// Of ZooKeeper's clients.
pub const ZK_PORT: u16 = 2181;
/// Of Marathon's clients.
const MARATHON_PORT: u16 = 8080;
/// Of Mesos' clients.
pub const MESOS_PORT: u16 = 5050;
/// The flags of node `n1`.
pub const AGENT_FLAGS: [&str; 6] = ["--runtime", "process", "--attr", "zone=a", "--class", "front"];
/// The versions of secret `shop/password`.
pub const PASSWORDS: [&str; 2] = ["hush-first", "hush-second"];
/// What job `talker` printed before it was purged.
pub const KEPT_LINE: &str = "a line that is kept";
/// The host name for which an operator has added a certificate.
pub const HOST: &str = "web.example";
/// Where `n1` has the repositories of backups. The state has this path, so it can't be a random one.
pub const REPOSITORIES: &str = "/tmp/orch-fixture-repositories";
/// The content of the file in volume `rows`.
pub const SAVED_LINE: &str = "a line that is saved";

/// Fields of replies that a restore from another cluster changes: it pauses pools, backups and
/// receivers, measures the health of sources again, and brings no keys of nodes, proxies, moves or
/// operations on volumes back.
const RESET_BY_RESTORE: [(&str, &[&str]); 8] = [
    ("/v1/backups/nightly", &["status", "next_run_at"]),
    ("/v1/pools", &["state", "warnings"]),
    ("/v1/proxies", &["lost", "warnings"]),
    ("/v1/receivers", &["state"]),
    ("/v1/sources/shop?project=shop", &["healthy_since"]),
    ("/v1/tunnels", &["port", "public_key"]),
    ("/v1/volume-moves", &["items"]),
    ("/v1/volume-operations", &["items"]),
];

/// What is in a fixture.
#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The release that made it.
    pub version: String,
    /// When, in seconds since 1970.
    pub at: i64,
    /// The name of the server.
    pub server: String,
    /// Index of the last entry of its log.
    pub index: u64,
    /// Index of the last entry in its snapshot: lower.
    pub snapshot_index: u64,
    /// What `orch snapshot inspect` says of the backup.
    pub backup: Value,
    /// A session of ZooKeeper's protocol that is open, with its password.
    pub session: (i64, [u8; 16]),
    /// Its node.
    pub ephemeral: String,
    /// What a client has seen.
    pub seen: Value,
    /// None: the cluster has no certificates, and the fixture is of the server alone.
    #[serde(default)]
    pub secure: Option<SecureManifest>,
}

/// What is in the fixture of a cluster with certificates.
#[derive(Debug, Serialize, Deserialize)]
pub struct SecureManifest {
    /// What a client has seen of the other tables.
    pub tables: Value,
    /// The secret of API token `ci`.
    pub token: String,
    /// The secret of the webhook of workflow `nightly`.
    pub hook: String,
    /// Queries for measurements of each age, with their results.
    pub measurements: Vec<(String, Value)>,
    /// The rows of the audit log.
    pub audit: Vec<Value>,
    /// Further paths for [`read`], with their replies.
    #[serde(default)]
    pub reads: BTreeMap<String, Value>,
    /// Commands that need the files of `n1` or `p1`, each with a part of its output.
    #[serde(default)]
    pub outputs: Vec<(String, String)>,
}

/// The time of day, in seconds since 1970.
pub fn now() -> i64 {
    i64::try_from(SystemClock::shared().now().0 / 1000).unwrap()
}

/// Where fixtures are.
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures")
}

/// Creates [`REPOSITORIES`] anew, until the result is dropped. The file is locked meanwhile, so that
/// another run on this machine waits.
pub fn create_repositories() -> (TempDir, std::fs::File) {
    let path = Path::new(REPOSITORIES);
    let lock = std::fs::File::create(path.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    if path.exists() {
        std::fs::remove_dir_all(path).unwrap();
    }
    let mut builder = tempfile::Builder::new();
    builder.prefix(path.file_name().unwrap()).rand_bytes(0);
    (builder.tempdir_in(path.parent().unwrap()).unwrap(), lock)
}

fn releases() -> Vec<(PathBuf, Manifest)> {
    let mut found: Vec<_> = std::fs::read_dir(directory())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("release-"))
        .map(|path| {
            let manifest = std::fs::read(path.join("manifest.json")).unwrap();
            (path, serde_json::from_slice(&manifest).unwrap())
        })
        .collect();
    found.sort_by(|left, right| left.0.cmp(&right.0));
    assert!(!found.is_empty(), "no release has left a fixture; see scripts/fixture");
    found
}

/// Puts a server on the list that also serves the clients of ZooKeeper, Marathon and Mesos; returns
/// the address for the first.
pub fn add_server(cluster: &mut Cluster, name: &str) -> SocketAddr {
    let address = cluster.add_server(name, &FLAGS);
    let [zookeeper, marathon, mesos] =
        [ZK_PORT, MARATHON_PORT, MESOS_PORT].map(|port| address.port(port));
    let flags = format!("--zk-addr {zookeeper} --marathon-addr {marathon} --mesos-addr {mesos}");
    cluster.arguments(name).extend(flags.split(' ').map(str::to_owned));
    zookeeper
}

/// A client of Marathon's API with the administrator's token.
pub fn marathon(cluster: &Cluster, server: &str) -> Http {
    let token = cluster.login(server).map(|(_, token)| token);
    Http::new(cluster.member(server).address.port(MARATHON_PORT)).with_token(token.as_deref())
}

/// The reply of `s1` to the administrator: of its own API below `/v1`, or else of Mesos' API.
pub fn read(cluster: &Cluster, path: &str) -> Value {
    let (_, token) = cluster.login("s1").unwrap();
    let mesos = Http::new(cluster.member("s1").address.port(MESOS_PORT)).with_token(Some(&token));
    let http = if path.starts_with("/v1/") { cluster.http("s1") } else { mesos };
    wait_until(path, SHORT, || match http.try_get(path)? {
        reply if reply.status == 200 => Ok(reply.value()),
        reply => Err(reply.text()),
    })
}

#[track_caller]
fn has_its_reads(cluster: &Cluster, reads: &BTreeMap<String, Value>, source: &str) {
    let found = reads.keys().map(|path| (path.clone(), read(cluster, path))).collect();
    let mut expected = reads.clone().into_iter().collect();
    // Composed by the server that answers.
    forget(&mut expected, &["sentence", "summary", "next_step", "growth", "shrinking", "problem"]);
    assert_found(&expected, &Value::Object(found), source);
}

/// Waits until a command line without quotes prints a text.
#[track_caller]
pub fn wait_for_output(cluster: &Cluster, line: &str, part: &str) {
    wait_until(&format!("orch {line} to print {part}"), LONG, || {
        let output = cluster.orch(&line.split(' ').collect::<Vec<_>>());
        if output.stdout.contains(part) { Ok(()) } else { Err(output.to_string()) }
    });
}

#[track_caller]
pub fn wait_for_newest_format(cluster: &Cluster, server: &str) {
    wait_until(&format!("format {FORMAT} on {server}"), LONG, || {
        let reply = cluster.http(server).read("/v1/servers/self/checksum")?;
        if reply["format"] == FORMAT { Ok(()) } else { Err(reply.to_string()) }
    });
}

/// The rows of the audit log, oldest first.
pub fn audit_rows(cluster: &Cluster) -> Vec<Value> {
    let rows = cluster.orch(&["audit", "--since", "100d", "--limit", "5000", "-o", "json"]).ok();
    rows.json().as_array().expect("rows").clone()
}

/// A server that does not run, whose clock says that it is the time of the manifest.
fn server_at(manifest: &Manifest) -> (Cluster, SocketAddr) {
    let mut cluster = Cluster::empty();
    cluster.set_secure(manifest.secure.is_some());
    cluster.set_clock(manifest.at - now());
    let zookeeper = add_server(&mut cluster, &manifest.server);
    (cluster, zookeeper)
}

pub fn unpack(archive: &Path, to: &Path) {
    let packed = std::fs::File::open(archive).unwrap();
    tar::Archive::new(flate2::read::GzDecoder::new(packed)).unpack(to).unwrap();
}

#[track_caller]
fn has_its_secret(cluster: &Cluster) {
    cluster.check_leaks_on_drop();
    let get = ["secret", "get", "password", "--project", "shop"];
    assert_eq!(cluster.orch(&get).ok().stdout.trim_end(), PASSWORDS[1]);
}

/// With the key that the state has, and the repository that the release has written.
fn restores_its_volume(cluster: &Cluster, archive: &Path) {
    unpack(archive, Path::new(REPOSITORIES));
    cluster.orch(&["backup", "ls", "nightly"]).ok().says(&["rows"]);
    cluster.orch(&["backup", "restore", "nightly", "rows", "--as", "trial", "--node", "n1"]).ok();
    // The outdated copy is still there too.
    for volume in ["trial", "rows"] {
        let file = cluster.member("n1").data_dir.join("volumes").join(volume).join("file");
        assert_eq!(std::fs::read_to_string(file).unwrap(), SAVED_LINE);
    }
}

/// Each project that a job names is there: active, and without a quota.
fn has_its_projects(http: &Http) {
    for job in http.get("/v1/jobs").ok().value()["items"].as_array().unwrap() {
        let path = format!("/v1/projects/{}", job["project"].as_str().unwrap());
        let project = wait_until(&path, LONG, || match http.get(&path) {
            reply if reply.status == 200 => Ok(reply.value()),
            reply => Err(reply.text()),
        });
        assert!(
            project["state"] == "active" && project["quota"]["cpu"]["max"].is_null(),
            "{project}"
        );
    }
}

#[test]
fn the_data_directory_of_every_release_is_opened() {
    for (path, manifest) in releases() {
        let (mut cluster, zookeeper) = server_at(&manifest);
        let name = manifest.server.clone();
        unpack(&path.join("data.tar.gz"), &cluster.member(&name).data_dir);
        cluster.start_member(&name);
        wait_for_newest_format(&cluster, &name);
        let http = cluster.http(&name);
        let source = path.display().to_string();
        assert_found(&manifest.seen, &everything(&http), &source);
        if let Some(secure) = &manifest.secure {
            assert_found(&secure.tables, &tables(&http, &marathon(&cluster, &name)), &source);
            has_its_reads(&cluster, &secure.reads, &source);
        }
        let row = http.get("/v1/servers").ok().value()["items"][0].clone();
        assert!(row["applied_index"].as_u64() > Some(manifest.index), "{source}: {row}");
        has_its_projects(&http);
        // It goes on: what is written now is there behind another start, beside all the rest.
        http.send("PUT", "/v1/variables/later", &[], b"later".to_vec()).unwrap().ok();
        cluster.restart(&name);
        let http = cluster.http(&name);
        assert_eq!(http.get("/v1/variables/later").ok().text(), "later");
        assert_found(&manifest.seen, &everything(&http), &source);
        // A session that was open then is open now, and its node goes with it.
        let (id, password) = manifest.session;
        let mut client = Client::resume(zookeeper, id, password).unwrap();
        assert_eq!(client.session_id, id, "{source}: the session has ended");
        assert!(client.get(&manifest.ephemeral).is_ok());
        client.close();
        let mut client = Client::connect(zookeeper, 120_000).unwrap();
        assert!(client.get(&manifest.ephemeral).is_err());
        client.close();
        cluster.stop(&name);
    }
}

#[test]
fn a_recovered_rehearsal_stays_paused_and_unconfirmed() {
    let mut fixtures = releases();
    fixtures.retain(|(path, _)| path.join("recovered.tar.gz").exists());
    assert!(!fixtures.is_empty());
    for (path, manifest) in fixtures {
        let (mut cluster, _) = server_at(&manifest);
        unpack(&path.join("recovered.tar.gz"), &cluster.member("s1").data_dir);
        cluster.start_member("s1");
        wait_for_newest_format(&cluster, "s1");
        cluster.orch(&["var", "get", "after"]).ok().says(&["recovery"]);
        has_its_secret(&cluster);
        let status = cluster.orch(&["status", "shop/shipped"]);
        status.says(&["orch snapshot resume", "orch volume confirm"]);
    }
}

/// Each has replaced its authority just before it was made.
#[test]
fn strict_clients_accept_the_authorities_of_every_release() {
    for (path, manifest) in releases().into_iter().filter(|(_, one)| one.secure.is_some()) {
        let (mut cluster, _) = server_at(&manifest);
        let name = &manifest.server;
        unpack(&path.join("data.tar.gz"), &cluster.member(name).data_dir);
        cluster.start_member(name);
        for count in [2, 3] {
            let rows = cluster.http(name).get("/v1/authorities").ok().value();
            let rows = rows["items"].as_array().unwrap();
            assert_eq!(rows.len(), count, "{rows:?}");
            let certificate = |row: &Value| row["certificate"].as_str().unwrap().to_owned();
            wait_until("the server to use the newest authority", LONG, || {
                let issuer = std::fs::read_to_string(cluster.login(name).unwrap().0).unwrap();
                if issuer.starts_with(&certificate(&rows[0])) { Ok(()) } else { Err(issuer) }
            });
            let clock = cluster.clock_environment();
            let address = cluster.api_address(name);
            for row in rows {
                strict::connect_with(&clock, address.parse().unwrap(), None, &certificate(row));
            }
            cluster.orch(&["ca", "rotate"]).ok();
        }
    }
}

/// A restore ends the sessions, which changes the parents of their znodes too.
fn remove_ephemerals(znodes: &mut Vec<Value>) {
    let gone: Vec<Value> =
        znodes.extract_if(.., |znode| znode["stat"]["kind"] == "ephemeral").collect();
    for znode in gone {
        let (above, _) = znode["path"].as_str().unwrap().rsplit_once('/').unwrap();
        let stat = &mut znodes.iter_mut().find(|parent| parent["path"] == above).unwrap()["stat"];
        stat["children"] = (stat["children"].as_u64().unwrap() - 1).into();
        stat["cversion"] = (stat["cversion"].as_u64().unwrap() + 1).into();
        stat.as_object_mut().unwrap().remove("pzxid");
    }
}

/// Leaves out how far a job runs. One with a volume waits until the nodes have listed theirs.
fn forget_progress(seen: &mut Value, job: &str) {
    let is_own = seen["job"] == job;
    match seen {
        Value::Object(fields) => {
            let counts = ["running", "healthy", "up_to_date", "progress"];
            for field in ["state", "ready", "message"].iter().chain(&counts).filter(|_| is_own) {
                fields.remove(*field);
            }
            fields.values_mut().for_each(|value| forget_progress(value, job));
        }
        Value::Array(items) => items.iter_mut().for_each(|value| forget_progress(value, job)),
        _ => {}
    }
}

#[test]
fn the_backup_of_every_release_is_restored() {
    for (path, manifest) in releases() {
        let source = path.join("backup").display().to_string();
        let summary = orch(&["snapshot", "inspect", &source, "-o", "json"]).ok().json();
        assert_found(&manifest.backup, &summary, &source);
        let (mut cluster, _) = server_at(&manifest);
        cluster.start_member(&manifest.server);
        let old = cluster.path().join("old");
        let keyring = old.join("keyring").display().to_string();
        let mut restore = vec!["snapshot", "restore", &source, "--yes"];
        if manifest.secure.is_some() {
            unpack(&path.join("data.tar.gz"), &old);
            restore.extend(["--keyring", &keyring]);
        }
        cluster.orch(&restore).ok();
        let mut expected = manifest.seen;
        // Events are the cluster's own: they go on.
        expected.as_object_mut().unwrap().remove("events");
        remove_ephemerals(expected["znodes"].as_array_mut().unwrap());
        // A framework counts as connected until the leader misses it.
        let jobs = expected["jobs"].as_array_mut().unwrap().iter_mut();
        jobs.filter(|job| job["job"] == "etl").for_each(|job| forget(job, &["state"]));
        forget_progress(&mut expected, "keeper");
        assert_found(&expected, &everything(&cluster.http(&manifest.server)), &source);
        cluster.restart(&manifest.server);
        assert_found(&expected, &everything(&cluster.http(&manifest.server)), &source);
        let Some(secure) = manifest.secure else { continue };
        let mut expected = secure.tables;
        // The new cluster has its own access, and its ID is part of those of Marathon's deployments.
        for path in ["/v1/authorities", "/v1/tokens", "/v2/deployments"] {
            expected.as_object_mut().unwrap().remove(path);
        }
        // Failed orders are not restored.
        let certificates = expected["/v1/certificates"]["items"].as_array_mut().unwrap();
        certificates.retain(|row| row["problem"].is_null());
        let found = tables(&cluster.http(&manifest.server), &marathon(&cluster, &manifest.server));
        assert_found(&expected, &found, &source);
        let mut reads = secure.reads;
        for (path, fields) in RESET_BY_RESTORE {
            reads.entry(path.to_owned()).and_modify(|reply| forget(reply, fields));
        }
        has_its_reads(&cluster, &reads, &source);
        has_its_secret(&cluster);
        // The snapshot of one project brings back what it has lost since.
        cluster.orch(&["var", "rm", "db/host", "--project", "shop"]).ok();
        let project = path.join("project-backup").display().to_string();
        cluster.orch(&["snapshot", "restore", &project, "--yes"]).ok();
        cluster.orch(&["var", "get", "db/host", "--project", "shop"]).ok().says(&["10.1.0.1"]);
    }
}

#[test]
fn the_files_of_servers_agents_and_proxies_of_every_release_are_used() {
    let secure = |(path, mut manifest): (PathBuf, Manifest)| {
        let (cluster, _) = manifest.secure.is_some().then(|| server_at(&manifest))?;
        Some((path, cluster, manifest.version, manifest.secure.take()?))
    };
    let mut opened = 0;
    for (path, mut cluster, version, manifest) in releases().into_iter().filter_map(secure) {
        let source = path.display().to_string();
        let _repositories = create_repositories();
        // Without join tokens: they have their certificates.
        cluster.add_agent("n1", &[&AGENT_FLAGS[..], &["--volume-root", REPOSITORIES]].concat());
        let proxy = cluster.add_proxy("p1", &[]);
        for (name, archive) in [("s1", "data"), ("n1", "agent"), ("p1", "proxy")] {
            unpack(&path.join(format!("{archive}.tar.gz")), &cluster.member(name).data_dir);
        }
        // Agents and clients reach a server at the address with which it became a member.
        let identity = std::fs::read(cluster.member("n1").data_dir.join("identity.json")).unwrap();
        let identity: Value = serde_json::from_slice(&identity).unwrap();
        let address: SocketAddrV4 = identity["servers"][0].as_str().unwrap().parse().unwrap();
        cluster.set_address("s1", LoopbackAddress::of(*address.ip()));
        cluster.start_member("p1");
        wait_until("the proxy's certificate without a server", SHORT, || {
            let issuer = issuer(proxy, HOST);
            if issuer.contains("rcgen") { Ok(()) } else { Err(issuer) }
        });
        cluster.start_member("s1");
        cluster.start_member("n1");
        let http = cluster.http("s1");
        // Gates of runs in both versions open. The next step fails without its artifact.
        for run in ["release.1", "release.3"] {
            cluster.orch(&["runs", "approve", run, "approve", "--answer", "size=2"]).ok();
        }

        has_its_secret(&cluster);
        let own = http.with_token(Some(&manifest.token)).get("/v1/whoami").ok().text();
        assert!(own.contains("web-deployer"), "{source}: {own}");
        // A signature is checked with the sealed secret.
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, manifest.hook.as_bytes());
        let tag = ring::hmac::sign(&key, b"{}");
        let signature: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let header = [("x-hub-signature-256", &*format!("sha256={signature}"))];
        let nobody = http.with_token(None);
        nobody.send("POST", "/v1/hooks/nightly", &header, b"{}".to_vec()).unwrap().ok();
        for (query, result) in &manifest.measurements {
            assert_eq!(
                http.get(query).ok().value()["data"]["result"],
                *result,
                "{source}: {query}"
            );
        }
        assert_found(&manifest.audit.into(), &audit_rows(&cluster).into(), &source);
        let data = cluster.member("s1").data_dir.display().to_string();
        cluster.orch(&["audit", "verify", &data]).ok().says(&["whole"]);

        for (run, text) in [("release.1", "first"), ("release.3", "second")] {
            let status = wait_until(&format!("{run} to end"), LONG, || {
                let status = http.get(&format!("/v1/runs/{run}")).ok().value();
                if status["ended_at"].is_string() { Ok(status) } else { Err(status.to_string()) }
            });
            assert_eq!(status["state"], "succeeded", "{source}: {status:#}");
            assert!(status.to_string().contains(&format!("{text} artifact")), "{status:#}");
            cluster.orch(&["runs", "ledger", run, "--verify"]).ok();
        }
        cluster.orch(&["logs", "talker", "--since", "1h"]).ok().says(&[KEPT_LINE]);
        cluster.wait_for_proxy("p1");
        for (line, part) in &manifest.outputs {
            wait_for_output(&cluster, line, part);
        }
        if !["0.2.0", "0.3.0"].contains(&version.as_str()) {
            restores_its_volume(&cluster, &path.join("repositories.tar.gz"));
        }
        for name in ["s1", "n1", "p1"] {
            let log = cluster.log(name);
            assert!(!log.contains("damaged"), "{source}: {name} can't read a file:\n{log}");
        }
        opened += 1;
    }
    assert!(opened > 0, "no fixture has an agent and a proxy");
}

/// Its containers are gone with their engine. The tunnel needs neither that nor a server.
#[test]
fn an_agent_of_every_release_restores_its_cluster_network() {
    for (path, manifest) in releases() {
        if ["0.1.0", "0.2.0"].contains(&manifest.version.as_str()) {
            continue;
        }
        let archive = path.join("docker-agent.tar.gz");
        let (mut cluster, _) = server_at(&manifest);
        cluster.add_agent("n3", &["--runtime", "process", "--network-proxy", "--dns-addr", "none"]);
        unpack(&archive, &cluster.member("n3").data_dir);
        let host = Namespace::new("fixture");
        let arguments = cluster.arguments("n3").clone();
        let mut command = host.orch(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        command.envs(cluster.clock_environment());
        let agent = Process::start("n3", &mut command, &cluster.path().join("n3.log"));
        let tunnels = &manifest.secure.unwrap().reads["/v1/tunnels"];
        let block = tunnels["items"].as_array().unwrap().iter().find(|row| row["node"] == "n3");
        let block = block.unwrap()["block"].as_str().unwrap().trim_end_matches("0/24");
        wait_until("the node's address", LONG, || {
            let shown = host.command(std::process::Command::new("ip").arg("address")).output();
            let text = String::from_utf8(shown.unwrap().stdout).unwrap();
            if text.contains(block) { Ok(()) } else { Err(text + &agent.log()) }
        });
    }
}
