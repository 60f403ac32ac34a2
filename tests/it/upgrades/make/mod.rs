//! Makes the fixture of the program under test: `scripts/fixture`, once for each release.

mod containers;
mod recovered;
mod releases;
mod states;
mod tables;
mod volumes;

use std::io::Write as _;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use orch::jute::data::Id;
use orch::jute::{Acl, op};
use serde_json::{Value, json};

use super::fixtures::{
    AGENT_FLAGS, HOST, KEPT_LINE, Manifest, PASSWORDS, REPOSITORIES, SecureManifest, add_server,
    audit_rows, create_repositories, directory, marathon, now, wait_for_output,
};
use super::rows;
use super::seen::{assert_found, everything, tables};
use crate::proxy::certificates::{Pebble, issuer, self_signed};
use crate::support::files::FileServer;
use crate::support::zookeeper_client::{Client, mode};
use crate::support::{Cluster, Http, LONG, LoopbackAddress, Namespace};
use crate::support::{orch_with, program, tls_config, wait_until};

const DAY: i64 = 24 * 60 * 60;

/// A job of each kind, and some that have come to an end in each way.
const JOBS: &str = concat!(
    include_str!("../../../upgrade/jobs/services.yaml"),
    r#"---
job: till
project: shop
replicas: 1
priority: 80
command: [sleep, "100000"]
environment: { PORT_OF_DB: { var: db/port }, PASSWORD: { secret: password } }
config: { app.conf: { template: "host: ${{ var.db.host }}", on_change: none } }
resources: { cpu: 0.1, memory: 16Mi }
---
job: apart
project: lab
command: [/bin/true]
"#
);

/// `release` waits at its gate, behind a matrix and a nested workflow.
const WORKFLOWS: &str = include_str!("../../../upgrade/jobs/workflows.yaml");

/// Prints the fetched file only if it has run before.
const KEEPER: &str = r#"
job: keeper
replicas: 1
command: [sh, -c, "test -e db/started && cat file; touch db/started tmp/file; exec sleep 100000"]
fetch: [{ url: "URL/file", cache: true }]
volumes: ["data:db"]
scratch: ["tmp:tmp"]
resources: { cpu: 0.1, memory: 16Mi }
"#;

/// Commands that show the fetch cache and the volumes of `n1`, and the access log of `p1`.
const OUTPUTS: [(&str, &str); 3] = [
    ("logs keeper --since 1h", "a fetched line"),
    ("logs --proxy front", "/logged"),
    ("volume status rows", "on n1: outdated"),
];

/// The kinds of files that each archive must have, by a part of their path.
///
/// Missing are `program/orch`, a whole program; `anonymous-volumes.json`, which lists volumes that
/// no agent of this release creates; and the secrets of tasks, which are in memory.
const FILES: [(&str, &str, &[&str]); 4] = [
    (
        "s1",
        "data.tar.gz",
        &[
            "keyring",
            "admin.token",
            "ca.pem",
            "raft/",
            "snapshots/",
            "signer",
            "founding",
            "program/installed",
            "program/next/orch",
            "audit/",
            "audit.syslog",
            ".artifacts",
            ".checkpoint",
            "history/log/",
            "history/raw/",
            "history/minutes/",
            "history/hours/",
            "pushed-images/",
        ],
    ),
    (
        "n1",
        "agent.tar.gz",
        &[
            "identity.json",
            "allocs/",
            "tasks/",
            "output/",
            "services",
            "steps/",
            "sandboxes/",
            "volumes/data/",
            "volumes/.data",
            "volumes/rows/",
            "volume-directories/",
            "fetched/",
        ],
    ),
    (
        "n3",
        "docker-agent.tar.gz",
        &["cluster-network", "config/", "draining", "images.json", "warm/"],
    ),
    ("p1", "proxy.tar.gz", &["/certificates", "own-certificates", "services", "access-log/"]),
];

#[test]
#[ignore = "makes a fixture: scripts/fixture"]
fn fixture() {
    let version = release();
    let target = directory().join(format!("release-{version}"));
    // The cluster network changes routes and the packet filter.
    Namespace::new("fixture").enter();
    // The state keeps the ports of some test servers. Other tests never get these.
    std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "10000 19999").unwrap();
    let (repositories, _lock) = create_repositories();
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let zookeeper = add_server(&mut cluster, "s1");
    let _syslog = found(&mut cluster);
    let mut times = earlier_measurements(&mut cluster);
    // A server that was there once, and can't come back.
    cluster.server("s2", &[]);
    cluster.wait_for_voters(2);
    cluster.remove_server("s1", "s2");
    cluster.kill("s2");
    tables::lost_nodes(&mut cluster);
    tables::revoked_session(&cluster, Client::connect(zookeeper, 1_200_000).unwrap());
    variables(&cluster);
    let token = access(&cluster);
    tables::start_anomaly(&cluster);
    let hook = workflows(&cluster);
    kept_output(&cluster);
    times.push(measured(&cluster, 0));
    proxy(&mut cluster);
    kept_files(&cluster);
    tables::alerts(&cluster);
    tables::scaling(&cluster);
    tables::budgets(&cluster);
    tables::source(&cluster);
    tables::topics(&cluster);
    tables::framework(&cluster);
    work(&mut cluster);
    volumes::save_and_move(&cluster);
    volumes::replace_and_restore(&cluster);
    releases::push_and_undo(&cluster);
    orch(&cluster, "node eligible n2 off");
    containers::run(&mut cluster);
    tables::wait_for_anomaly(&cluster);
    // What they run is not missed for a day.
    cluster.kill("n1");
    cluster.kill("n2");
    let mut client = Client::connect(zookeeper, 1_200_000).unwrap();
    let ephemeral = znodes(&mut client);
    // An import of which nothing has come yet.
    let start = json!({ "step": "start", "source": "zk://elsewhere:2181" });
    cluster.http("s1").json("POST", "/v1/zk/imports/old/steps", &start).ok();
    certificate_orders(&mut cluster);
    apps(&cluster);
    releases::own_ids(&cluster);
    let _scanner = policies(&cluster);
    interrupted_restore(&mut cluster);
    let snapshot_index = snapshot(&mut cluster);
    tail(&cluster);
    if target.exists() {
        std::fs::remove_dir_all(&target).unwrap();
    }
    std::fs::create_dir_all(&target).unwrap();
    let [backup, project] =
        ["backup", "project-backup"].map(|name| target.join(name).display().to_string());
    cluster.orch(&["snapshot", "save", "--project", "shop", &project]).ok();
    // Nothing that clients see changes any more.
    let http = cluster.http("s1");
    let look =
        || (everything(&http), tables(&http, &marathon(&cluster, "s1")), tables::reads(&cluster));
    let (seen, tables, reads) = wait_until("a state that rests", LONG, || {
        let before = look();
        cluster.orch(&["snapshot", "save", &backup]).ok();
        (look() == before).then_some(before).ok_or_else(String::new)
    });
    let index = applied_index(&http);
    let measurements = times.into_iter().map(|at| measurement(&cluster, at).unwrap()).collect();
    let audit = audit_rows(&cluster);
    assert_found(&seen, &everything(&http), "a moment later");
    let outputs = OUTPUTS.map(|(line, part)| (line.to_owned(), part.to_owned())).to_vec();
    cluster.kill("s1");
    for (member, archive, kinds) in FILES {
        pack(&cluster.member(member).data_dir, kinds, &target.join(archive));
    }
    let kinds = ["config", "keys/", "index/", "snapshots/", "data/"];
    pack(repositories.path(), &kinds, &target.join("repositories.tar.gz"));
    let manifest = Manifest {
        version,
        at: now(),
        server: "s1".to_owned(),
        index,
        snapshot_index,
        backup: crate::support::orch(&["snapshot", "inspect", &backup, "-o", "json"]).ok().json(),
        session: (client.session_id, client.password),
        ephemeral,
        seen,
        secure: Some(SecureManifest { tables, token, hook, measurements, audit, reads, outputs }),
    };
    assert!(manifest.snapshot_index < manifest.index, "it has a log behind its snapshot");
    let manifest = serde_json::to_vec_pretty(&manifest).unwrap();
    std::fs::write(target.join("manifest.json"), manifest).unwrap();
    println!("{} is made", target.display());
}

/// The release that writes the fixture. Processes with a set clock or a fault run the program that
/// is built with the tests, whatever `ORCH` says, so both have to be of that release.
fn release() -> String {
    let [tested, built] = [&[][..], &[("LD_PRELOAD", "")]]
        .map(|environment| orch_with(environment, &["version"], b"").ok().stdout);
    assert_eq!(tested, built, "a fixture is written by one release");
    tested.split(' ').nth(1).unwrap().to_owned()
}

/// Runs a command line without quotes, which has to succeed; returns what it prints.
#[track_caller]
fn orch(cluster: &Cluster, line: &str) -> String {
    cluster.orch(&line.split(' ').collect::<Vec<_>>()).ok().stdout.trim().to_owned()
}

fn file(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Agents write the path of their program into files, so they run a copy outside the checkout.
fn copy_of_program(cluster: &Cluster) -> Option<PathBuf> {
    let copy = cluster.path().join("orch");
    if !copy.exists() {
        std::fs::copy(program(), &copy).unwrap();
    }
    Some(copy)
}

fn applied_index(http: &Http) -> u64 {
    http.get("/v1/servers/self/checksum").ok().value()["applied_index"].as_u64().unwrap()
}

fn wait_for_file(cluster: &Cluster, member: &str, name: &str) {
    let path = cluster.member(member).data_dir.join(name);
    wait_until(&format!("{name} of {member}"), LONG, || {
        let about = std::fs::metadata(&path).map_err(|error| error.to_string())?;
        if about.len() > 0 { Ok(()) } else { Err("it is empty".to_owned()) }
    });
}

/// Founds a declared cluster on `s1`, and sets its time back. Returns its audit log's receiver.
fn found(cluster: &mut Cluster) -> UdpSocket {
    let address = cluster.member("s1").address;
    let syslog = address.port(514);
    let receiver = UdpSocket::bind(syslog).unwrap();
    let [servers, agents, admin] = ["bootstrap", "agent", "admin"]
        .map(|name| file(cluster, &format!("{name}.secret"), &format!("{name}-0123456789abcdef")));
    let flags = format!(
        "--marathon-anonymous viewer --mesos-anonymous admin --mesos-zk-path /mesos \
         --network-range 10.64.0.0/16 --audit-syslog udp://{syslog} --expect 1 --join {} \
         --bootstrap-secret-file {servers} --agent-secret-file {agents} --admin-token-file {admin}",
        address.port(7401)
    );
    cluster.arguments("s1").extend(flags.split(' ').map(str::to_owned));
    cluster.set_binary("s1", copy_of_program(cluster));
    for ahead in [-42 * DAY, -41 * DAY + 120, -41 * DAY] {
        cluster.set_clock(ahead);
        cluster.restart("s1");
        orch(cluster, &format!("var put clock {}", -ahead));
    }
    orch(cluster, "server set-time");
    cluster.stop("s1");
    receiver
}

/// Runs `s1` and `n1` at times whose measurements are kept by the hour, by minutes and as they
/// were taken, and then now. Returns those times.
fn earlier_measurements(cluster: &mut Cluster) -> Vec<i64> {
    let mut times = Vec::new();
    // Otherwise nothing is downsampled after a jump.
    cluster.set_environment("s1", "ORCH_TEST_EXPIRY_HOLD_MS", Some("0"));
    // Less than the life of a certificate is between them.
    for days in [40, 20, 1, 0] {
        cluster.set_clock(-days * DAY);
        cluster.start_member("s1");
        if times.is_empty() {
            let names = cluster.add_agent("n1", &AGENT_FLAGS).port(5353);
            let flags = format!("--dns-addr {names} --volume-root {REPOSITORIES}");
            cluster.arguments("n1").extend(flags.split(' ').map(str::to_owned));
            cluster.set_binary("n1", copy_of_program(cluster));
        }
        let renewal = (days > 0).then_some("2000");
        cluster.set_environment("n1", "ORCH_TEST_CERTIFICATE_RENEW_MS", renewal);
        let file = cluster.member("n1").data_dir.join("member.pem");
        let before = std::fs::read(&file).ok();
        cluster.start_member("n1");
        cluster.wait_for_node("n1", "ready");
        if days > 0 {
            times.push(measured(cluster, -days * DAY));
            wait_until("a new certificate", LONG, || {
                (std::fs::read(&file).ok() != before).then_some(()).ok_or_else(String::new)
            });
            cluster.kill("n1");
            cluster.stop("s1");
        }
    }
    times
}

/// Waits for a measurement of `n1`; returns the time of a clock that is so far ahead.
fn measured(cluster: &Cluster, ahead: i64) -> i64 {
    wait_until("a measurement", LONG, || {
        let at = now() + ahead;
        measurement(cluster, at).map(|_| at)
    })
}

/// A query for the hours around a time, with its result.
fn measurement(cluster: &Cluster, at: i64) -> Result<(String, Value), String> {
    let query = "max(max_over_time(node_memory_MemTotal_bytes%5B6h%5D))";
    let query = format!("/prometheus/api/v1/query?query={query}&time={}", at + 3 * 60 * 60);
    let reply = cluster.http("s1").get(&query).ok().value();
    match &reply["data"]["result"] {
        result if result[0].is_object() => Ok((query, result.clone())),
        _ => Err(format!("{query}: {reply}")),
    }
}

/// Projects, secrets, roles, an issuer and a second authority; returns the secret of a token.
fn access(cluster: &Cluster) -> String {
    orch(cluster, "project set shop --description shop --max jobs=20");
    orch(cluster, "project create lab --isolate");
    orch(cluster, "project create resting");
    orch(cluster, "project pause resting");
    orch(cluster, "project create gone");
    orch(cluster, "project delete gone");
    for password in PASSWORDS {
        cluster.put_secret(&["password", "--project", "shop"], password).ok();
    }
    orch(cluster, "secret rekey");
    orch(cluster, "ca rotate");
    orch(cluster, "role put web-deployer read:job write:job:web-*");
    orch(cluster, "role bind web-deployer token:ci --project shop");
    let mut authority = rcgen::CertificateParams::default();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = authority.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
    let authority = file(cluster, "corp.pem", &authority.pem());
    orch(cluster, &format!("issuer put corp --client-ca {authority}"));
    orch(cluster, "role bind operator group:corp/ops");
    orch(cluster, "token create ci")
}

/// Two waiting runs in each of two versions; returns the secret of a webhook.
fn workflows(cluster: &Cluster) -> String {
    let http = cluster.http("s1");
    let yaml = [("content-type", "application/yaml")];
    for text in ["first", "second"] {
        let files = WORKFLOWS.replace("first artifact", &format!("{text} artifact"));
        for file in files.split("---") {
            http.send("POST", "/v1/jobs", &yaml, file.into()).unwrap().ok();
        }
        for tag in ["1", "2"] {
            orch(cluster, &format!("runs start release --detach -i tag={tag}"));
        }
    }
    for number in 1..=4 {
        wait_until("a run that waits at its gate", LONG, || {
            let run = http.get(&format!("/v1/runs/release.{number}")).ok().value();
            let mut steps = run["tree"].as_array().unwrap().iter();
            let gate = steps.find(|step| step["step"] == "approve").unwrap();
            if gate["state"] == "pending" { Err(run.to_string()) } else { Ok(()) }
        });
    }
    let hook = cluster.orch(&["runs", "hook", "nightly", "-o", "json"]).ok().json();
    hook["secret"].as_str().unwrap().to_owned()
}

/// The output of a job that is gone.
fn kept_output(cluster: &Cluster) {
    cluster.run(&format!(
        "job: talker\nreplicas: 1\ncommand: [sh, -c, 'echo {KEPT_LINE}; exec sleep 100000']\n"
    ));
    wait_until("its replica to be on the map", LONG, || {
        let path = "/prometheus/api/v1/series?match[]=orch_allocation_info";
        let text = cluster.http("s1").get(path).text();
        if text.contains("talker") { Ok(()) } else { Err(text) }
    });
    orch(cluster, "stop talker --purge");
    wait_until("its output without the job", LONG, || {
        let gone = cluster.orch(&["status", "talker"]).code == 3;
        let output = cluster.orch(&["logs", "talker", "--since", "1h"]);
        if gone && output.stdout.contains(KEPT_LINE) { Ok(()) } else { Err(output.to_string()) }
    });
}

/// A task with a fetched file and a volume, and a program for the server's next upgrade.
fn kept_files(cluster: &Cluster) {
    let directory = cluster.path().join("served");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("file"), format!("{}\n", OUTPUTS[0].1)).unwrap();
    cluster.run(&KEEPER.replace("URL", &FileServer::start(directory).url));
    let kind = [("content-type", "application/octet-stream")];
    let program = b"#!/bin/sh\necho orch 9.0.0\n".to_vec();
    cluster.http("s1").send("PUT", "/v1/servers/self/program", &kind, program).unwrap().ok();
}

/// A service without replicas under a host name.
fn exposed(job: &str, host: &str) -> String {
    format!(
        "job: {job}\nreplicas: 0\ncommand: [sleep, '100000']\nports: {{ http: auto }}\n\
         expose: {{ http: {{ host: {host}, access_log: true }} }}\n"
    )
}

/// A proxy that has stored services, both kinds of certificates, and a request in its access log.
fn proxy(cluster: &mut Cluster) {
    cluster.submit(&exposed("front", HOST));
    let certificate = file(cluster, "web.pem", &self_signed(HOST));
    orch(cluster, &format!("certificate add {certificate}"));
    cluster.submit(&exposed("side", "side.example"));
    let proxy = cluster.proxy("p1", &[]);
    wait_for_file(cluster, "p1", "certificates");
    wait_for_file(cluster, "p1", "services");
    wait_until("a certificate from the cluster's authority", LONG, || {
        Some(issuer(proxy, "side.example")).filter(|name| !name.is_empty()).ok_or_else(String::new)
    });
    wait_for_file(cluster, "p1", "own-certificates");
    let (line, path) = OUTPUTS[1];
    Http::new(proxy.port(80)).send("GET", path, &[("host", HOST)], Vec::new()).unwrap();
    wait_for_output(cluster, line, path);
    // Its host name is not to be ordered later.
    orch(cluster, "stop side --purge");
    cluster.kill("p1");
}

/// A group of Marathon with a plan that waits, and a caller without a token.
fn apps(cluster: &Cluster) {
    let app = |id: &str, needs: &[&str]| json!({ "id": id, "cmd": "exec sleep 100000", "mem": 900_000, "dependencies": needs });
    let apps = [app("/store/db", &[]), app("/store/api", &["/store/db"])];
    let marathon = marathon(cluster, "s1");
    marathon.json("POST", "/v2/groups", &json!({ "id": "/store", "apps": apps })).ok();
    marathon.with_token(None).get("/v2/apps").ok();
}

/// Waits until the state has a row.
fn wait_for_row(cluster: &Cluster, row: &str) {
    wait_until(&format!("a row {row}"), LONG, || {
        let found = rows::variants(&cluster.http("s1").get("/v1/snapshot").ok().body);
        if found.contains(row) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// An account for ACME, an order that has failed, and one that the server is killed in.
fn certificate_orders(cluster: &mut Cluster) {
    let authority = LoopbackAddress::next();
    let silent = LoopbackAddress::next();
    let _silent = TcpListener::bind(silent.port(80)).unwrap();
    let root = cluster.path().join("pebble.pem");
    // The server needs a certificate there to start; Pebble replaces it.
    let other = rcgen::generate_simple_self_signed([authority.to_string()]).unwrap();
    std::fs::write(&root, other.cert.pem()).unwrap();
    let directory = format!("https://{}/dir", authority.port(14_000));
    let flags = format!("--acme --acme-directory {directory} --acme-ca {}", root.display());
    let before = cluster.arguments("s1").clone();
    cluster.arguments("s1").extend(flags.split(' ').map(str::to_owned));
    cluster.restart("s1");
    cluster.submit(&exposed("early", "early.example"));
    wait_for_row(cluster, "Certificate::Failure");
    let _pebble = Pebble::start(cluster.path(), authority, silent);
    wait_until("the authority to listen", LONG, || {
        TcpStream::connect(authority.port(14_000)).map_err(|error| error.to_string())
    });
    cluster.submit(&exposed("ordered", "ordered.example"));
    wait_for_row(cluster, "Certificate::Answer");
    *cluster.arguments("s1") = before;
    cluster.restart("s1");
}

/// A policy with rules, a verdict, and an image that waits for the scanner that is returned.
fn policies(cluster: &Cluster) -> TcpListener {
    let address = LoopbackAddress::next().port(9310);
    let scanner = TcpListener::bind(address).unwrap();
    let put = |text: &str| orch(cluster, &format!("policy put {}", file(cluster, "p.yaml", text)));
    put("policy: base\nrules: [{ privileged: false, message: ask the platform team }]\n");
    for (project, timeout, row) in [("judged", "100ms", "Verdict"), ("asked", "20s", "Asked")] {
        orch(cluster, &format!("project create {project}"));
        put(&format!(
            "policy: scan\nproject: {project}\nscanner: {{ url: 'http://{address}/', timeout: {timeout} }}\n"
        ));
        let job = json!({ "job": "scanned", "project": project, "image": "shop:1", "replicas": 0 });
        let http = cluster.http("s1").timeout(Duration::from_secs(2));
        // Refused, or not answered in time.
        let kind = [("content-type", "application/json")];
        let reply = http.send("POST", "/v1/jobs", &kind, job.to_string().into());
        assert!(!reply.is_ok_and(|reply| reply.status < 300));
        wait_for_row(cluster, &format!("Rule::{row}"));
    }
    scanner
}

/// The first chunk of a restore, in which the server is killed.
fn interrupted_restore(cluster: &mut Cluster) {
    let (authorities, token) = cluster.login("s1").unwrap();
    let tls = tls_config(&std::fs::read_to_string(authorities).unwrap(), 0);
    let name = cluster.member("s1").address.ip().into();
    let connection = rustls::ClientConnection::new(tls.into(), name).unwrap();
    let address = cluster.api_address("s1");
    let mut stream = rustls::StreamOwned::new(connection, TcpStream::connect(&address).unwrap());
    let length = orch::limits::RESTORE_CHUNK_BYTES + 1024;
    let head = format!(
        "PUT /v1/snapshot HTTP/1.1\r\nhost: {address}\r\nauthorization: Bearer {token}\r\n\
         content-type: application/octet-stream\r\ncontent-length: {}\r\n\r\n",
        2 * length
    );
    stream.write_all(&[head.into_bytes(), vec![0; length]].concat()).unwrap();
    stream.flush().unwrap();
    // Entries of this size have files of their own.
    wait_for_file(cluster, "s1", "raft/frames-0000000000000000");
    // Returns after all earlier entries are applied.
    orch(cluster, "var put after chunk");
    cluster.restart("s1");
}

/// Jobs, their deployments, and the nodes they are on.
fn work(cluster: &mut Cluster) {
    cluster.add_agent("n2", &["--runtime", "process", "--attr", "zone=b", "--class", "back"]);
    let secret = cluster.path().join("agent.secret").display().to_string();
    let arguments = cluster.arguments("n2");
    let at = arguments.iter().position(|argument| argument == "--token").unwrap();
    arguments.splice(at..at + 2, ["--agent-secret-file".to_owned(), secret]);
    cluster.start_member("n2");
    cluster.wait_for_node("n2", "ready");
    cluster.submit(JOBS);
    for (job, count) in [("web", 2), ("careful", 3), ("everywhere", 2), ("stopped", 1)] {
        cluster.wait_healthy(job, count);
    }
    deployed(cluster, "web", "successful");
    deployed(cluster, "careful", "successful");
    cluster.orch(&["stop", "stopped"]).ok();
    // A version after another, one that is gone back from, and one that waits half-way.
    let changed = |job: &str, version: &str| {
        let file = JOBS.split("---").find(|file| file.contains(&format!("job: {job}\n"))).unwrap();
        cluster.submit(&file.replace("VERSION: \"1\"", &format!("VERSION: \"{version}\"")));
    };
    changed("web", "2");
    deployed(cluster, "web", "successful");
    cluster.orch(&["rollback", "web"]).ok();
    deployed(cluster, "web", "successful");
    cluster.orch(&["scale", "web=3"]).ok();
    cluster.wait_healthy("web", 3);
    changed("careful", "2");
    wait_until("a canary that waits for somebody", LONG, || {
        let rows = cluster.http("s1").get("/v1/deployments?job=careful").ok().value();
        let row = &rows["items"][0];
        if row["needs_promotion"] == true && row["waits"].to_string().contains("promot") {
            Ok(())
        } else {
            Err(row.to_string())
        }
    });
    wait_until("jobs that have come to an end", LONG, || {
        let rows = cluster.http("s1").get("/v1/allocations?all=true").ok().value();
        let ended = |job: &str, state: &str| {
            let mut rows = rows["items"].as_array().unwrap().iter();
            rows.any(|row| row["job"] == job && row["state"] == state)
        };
        let all = ended("once", "complete") && ended("broken", "failed");
        if all && ended("stopped", "stopped") { Ok(()) } else { Err(rows.to_string()) }
    });
    cluster.wait_healthy("shop/till", 1);
}

fn deployed(cluster: &Cluster, job: &str, status: &str) {
    wait_until(&format!("{job}'s deployment to be {status}"), LONG, || {
        let rows = cluster.http("s1").get(&format!("/v1/deployments?job={job}")).ok().value();
        let row = &rows["items"][0];
        if row["status"] == status { Ok(()) } else { Err(row.to_string()) }
    });
}

fn variables(cluster: &Cluster) {
    let http = cluster.http("s1");
    let put = |path: &str, value: &str| {
        let path = format!("/v1/variables/{path}");
        http.send("PUT", &path, &[], value.as_bytes().to_vec()).unwrap().ok();
    };
    put("db/host", "10.0.0.1");
    put("db/host", "10.0.0.2");
    put("db/gone", "soon");
    put("empty", "");
    put("db/host?project=shop", "10.1.0.1");
    http.send("DELETE", "/v1/variables/db/gone", &[], Vec::new()).unwrap().ok();
    orch(cluster, r#"var put db --cluster --json {"port":1}"#);
    orch(cluster, r#"var put db --cluster --json {"port":5432,"host":"main"}"#);
    orch(cluster, "var put region eu --cluster --lock");
    orch(cluster, "var put db/port --job shop/till --json 6432");
    let schema = file(cluster, "schema.json", r#"{"type":"object"}"#);
    orch(cluster, &format!("var schema {schema} --project shop"));
}

/// Nodes of each kind; the path of the one that goes with the session.
fn znodes(client: &mut Client) -> String {
    client.create("/app", b"root", mode::PERSISTENT);
    client.create("/app/config", b"one", mode::PERSISTENT);
    client.set("/app/config", Some(b"two")).unwrap();
    client.create("/app/nothing", b"", mode::PERSISTENT);
    client.set("/app/nothing", None).unwrap();
    let queue = [(); 3].map(|()| client.create("/app/queue-", b"item", mode::SEQUENTIAL));
    client.delete(&queue[1]).unwrap();
    client.create("/app/pool", b"", mode::CONTAINER);
    client.create("/app/pool/one", b"", mode::PERSISTENT);
    client.create_ttl("/app/lease", b"a day", 24 * 60 * 60 * 1000);
    let reader = Id { scheme: "ip".to_owned(), id: "127.0.0.0/8".to_owned() };
    let acl = vec![Acl::open(), Acl { perms: op::PERM_READ, id: reader }];
    client.create_with("/app/listed", b"for some", mode::PERSISTENT, acl);
    client.create("/zookeeper/quota/app", b"", mode::PERSISTENT);
    client.create("/zookeeper/quota/app/zookeeper_limits", b"count=100,bytes=-1", mode::PERSISTENT);
    client.create("/app/member-", b"alive", mode::EPHEMERAL_SEQUENTIAL)
}

/// Has the server make a snapshot; returns the index of the last entry in it.
fn snapshot(cluster: &mut Cluster) -> u64 {
    cluster.stop("s1");
    cluster.set_environment("s1", "ORCH_TEST_SNAPSHOT_ENTRIES", Some("1"));
    cluster.start_member("s1");
    let data = cluster.member("s1").data_dir.clone();
    wait_until("a snapshot", LONG, || rows::newest_snapshot(&data).ok_or_else(String::new));
    cluster.stop("s1");
    let (index, _) = rows::newest_snapshot(&data).unwrap();
    cluster.set_environment("s1", "ORCH_TEST_SNAPSHOT_ENTRIES", None);
    cluster.start_member("s1");
    index
}

/// A log behind it.
fn tail(cluster: &Cluster) {
    let http = cluster.http("s1");
    for number in 0..20 {
        let path = format!("/v1/variables/tail/{number}");
        http.send("PUT", &path, &[], format!("{number}").into_bytes()).unwrap().ok();
    }
    let late = "job: late\nupdate: { deadline: 24h }";
    cluster.submit(&JOBS.split("---").next().unwrap().replace("job: web", late));
}

/// Packs the files of a directory, which must have each of `kinds` and no path of the checkout.
fn pack(directory: &Path, kinds: &[&str], to: &Path) {
    let out = std::fs::File::create(to).unwrap();
    let mut tar =
        tar::Builder::new(flate2::write::GzEncoder::new(out, flate2::Compression::best()));
    let mut left = vec![directory.to_owned()];
    let mut names = Vec::new();
    while let Some(path) = left.pop() {
        let name = Path::new(".").join(path.strip_prefix(directory).unwrap());
        // Sockets and links belong to processes that are gone.
        let kind = std::fs::symlink_metadata(&path).unwrap().file_type();
        if kind.is_dir() {
            tar.append_dir(&name, &path).unwrap();
            left.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if kind.is_file() {
            let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
            assert!(!text.contains(env!("CARGO_MANIFEST_DIR")), "{}", path.display());
            tar.append_path_with_name(&path, &name).unwrap();
            names.push(name.display().to_string());
        }
    }
    for kind in kinds {
        assert!(names.iter().any(|name| name.contains(kind)), "no {kind} among {names:?}");
    }
    tar.into_inner().unwrap().finish().unwrap();
}
