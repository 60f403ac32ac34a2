//! `orch server upgrade`, with real programs.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Cluster, LONG, LoopbackAddress, Output, SHORT, program, wait_until};

const PROGRAM: &str = "/v1/servers/self/program";

fn upgrade(cluster: &Cluster, from: &Path, more: &[&str]) -> Output {
    let from = from.display().to_string();
    cluster.orch_at("s1", &[&["server", "upgrade", "--from", &from], more].concat())
}

/// A field of what each server says of its program.
fn of_all(cluster: &Cluster, field: &str) -> Vec<Value> {
    // For the first request, a server hashes its program.
    let get = |server: &String| cluster.http(server).timeout(LONG).get(PROGRAM);
    cluster.servers().iter().map(|server| get(server).ok().value()[field].take()).collect()
}

/// Starts three secure servers from a copy of the program without symbols, which is much less to
/// hash, send and write. Returns that copy.
fn start_stripped(cluster: &mut Cluster) -> PathBuf {
    let stripped = cluster.path().join("stripped");
    let status = Command::new("strip").arg(program()).arg("-o").arg(&stripped).status().unwrap();
    assert!(status.success());
    cluster.set_secure(true);
    for server in ["s1", "s2", "s3"] {
        cluster.add_server(server, &[]);
        cluster.set_binary(server, Some(stripped.clone()));
        cluster.start_member(server);
    }
    cluster.wait_for_voters(3);
    stripped
}

/// A program that prints `version` for `orch version`, and fails as a server.
fn broken(cluster: &Cluster, version: &str) -> PathBuf {
    let source = cluster.path().join("broken.c");
    let program = cluster.path().join("orch");
    let text = format!(
        "#include <stdio.h>\nint main(int n, char **_) {{ puts(\"{version}\"); return n != 2; }}"
    );
    fs::write(&source, text).unwrap();
    assert!(Command::new("cc").arg(&source).arg("-o").arg(&program).status().unwrap().success());
    program
}

/// Serves an archive with this program, as a release has it; returns its URL.
fn published(program: &Path) -> PathBuf {
    let gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let mut archive = tar::Builder::new(gzip);
    archive.append_path_with_name(program, "orch-9.0.0/completions/orch").unwrap();
    archive.append_path_with_name(program, "orch-9.0.0/orch").unwrap();
    let bytes = archive.into_inner().unwrap().finish().unwrap();
    let address = LoopbackAddress::next().port(8000);
    let listener = TcpListener::bind(address).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().take(2) {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", bytes.len());
            stream.write_all(&[head.as_bytes(), &bytes].concat()).unwrap();
        }
    });
    format!("http://{address}/orch.tar.gz").into()
}

#[test]
fn servers_are_upgraded_in_turn_and_a_failure_stops_at_the_first() {
    let mut cluster = Cluster::empty();
    let stripped = start_stripped(&mut cluster);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.run("job: web\nreplicas: 1\ncommand: [sleep, '1000']\n");
    let replica = |cluster: &Cluster| {
        let row = cluster.ps("web").remove(0);
        [row["id"].clone(), row["restarts"].clone(), row["state"].clone()]
    };
    let running = replica(&cluster);
    cluster.orch(&["server", "transfer", "s1"]).ok();
    let old = of_all(&cluster, "sha256");
    let instances = of_all(&cluster, "instance");

    let url = published(&broken(&cluster, "orch 9.0.0 x"));
    upgrade(&cluster, &url, &["--sha256", &"0".repeat(64)]).code(1).says(&["its SHA-256 is"]);
    upgrade(&cluster, &url, &["--timeout", "2s"]).code(1).says(&[
        "s3: received orch 9.0.0",
        "an older orch can't inspect their snapshots",
        "upgrade stopped: s2 is not back as a voter after 2s",
        "not touched:  s1, s3",
        "to continue:",
        "to go back:",
    ]);
    let newer = cluster.path().join("newer");
    fs::copy(&stripped, &newer).unwrap();
    fs::File::options().append(true).open(&newer).unwrap().write_all(&[0]).unwrap();
    upgrade(&cluster, &newer, &[])
        .code(4)
        .says(&["s2 is not reachable", "no server was restarted"]);
    // What its supervisor does.
    cluster.restart("s2");
    assert_eq!(of_all(&cluster, "sha256"), old);
    let now = of_all(&cluster, "instance");
    assert_eq!([&now[0], &now[2]], [&instances[0], &instances[2]]);

    cluster.orch(&["server", "transfer", "s1"]).ok();
    let done = upgrade(&cluster, &newer, &["-o", "json"]).ok().json();
    assert_eq!(done["restarted"], json!(["s2", "s3", "s1"]));
    assert_ne!(done["sha256"], old[0]);
    wait_until("s3 to keep its program", SHORT, || {
        let log = cluster.log("s3");
        if log.contains("not the installed one") { Ok(()) } else { Err(log) }
    });
    // The installed program hands over to the new one.
    cluster.restart("s3");
    assert_eq!(of_all(&cluster, "sha256"), vec![done["sha256"].clone(); 3]);
    upgrade(&cluster, &newer, &[]).ok().says(&["all servers run this program already"]);
    assert_eq!(replica(&cluster), running);

    // Another installed program takes precedence.
    cluster.set_binary("s3", Some(cluster.path().join("installed")));
    fs::hard_link(&stripped, cluster.path().join("installed")).unwrap();
    cluster.restart("s3");
    assert_eq!(of_all(&cluster, "sha256")[2], old[2]);
}

#[test]
fn what_is_no_program_or_not_allowed_changes_nothing() {
    let mut cluster = Cluster::secure(1);
    let instance = of_all(&cluster, "instance");
    let text = cluster.path().join("text");
    let cut = cluster.path().join("cut");
    fs::write(&text, "!<arch>\n").unwrap();
    fs::write(&cut, b"\x1f\x8b\x08").unwrap();
    upgrade(&cluster, &text, &[]).code(1).says(&["neither a program nor an archive", "apt"]);
    upgrade(&cluster, &cut, &[]).code(1).says(&["--from", "cut"]);
    upgrade(&cluster, Path::new("missing"), &[]).code(1).says(&["--from missing: No such file"]);
    let other = broken(&cluster, "something else");
    upgrade(&cluster, &other, &[]).code(4).says(&["does not run on the host of s1"]);
    let foreign = cluster.path().join("foreign");
    let mut bytes = fs::read(&other).unwrap();
    bytes[18] = if cfg!(target_arch = "x86_64") { 183 } else { 62 };
    fs::write(&foreign, bytes).unwrap();
    let own = std::env::consts::ARCH;
    upgrade(&cluster, &foreign, &[]).code(2).says(&[&format!("s1 is {own}, and no --from is")]);
    let both = ["--from", other.to_str().unwrap()];
    upgrade(&cluster, &foreign, &both).code(4).says(&["does not print a version"]);
    upgrade(&cluster, &other, &both).code(2).says(&["two programs for"]);
    let one_sum = [both[0], both[1], "--sha256", &"0".repeat(64)];
    upgrade(&cluster, &foreign, &one_sum).code(2).says(&["once for each --from"]);
    let emulated = broken(&cluster, "orch 9.0.0 s390x-linux");
    upgrade(&cluster, &emulated, &[]).code(4).says(&["it is for s390x"]);
    let client = broken(&cluster, &format!("orch 9.0.0 {own}-linux (command line only)"));
    upgrade(&cluster, &client, &[]).code(4).says(&["it is the command line alone"]);
    let http = cluster.http("s1");
    let start = json!({ "sha256": "0".repeat(64) });
    assert_eq!(http.json("POST", &format!("{PROGRAM}/start"), &start).status, 409);
    let token = json!({ "name": "half", "role": "viewer", "allow": ["write:server"] });
    let token = http.json("POST", "/v1/tokens", &token).ok().value();
    let half = http.with_token(token["secret"].as_str());
    let refused = half.json("POST", &format!("{PROGRAM}/start"), &start);
    assert!(refused.status == 403 && refused.text().contains("all permissions"), "{refused:?}");
    // Only the program that was received last can be started.
    let send = |version: &str| {
        let script = format!("#!/bin/sh\necho orch {version}\n").into_bytes();
        let kind = [("content-type", "application/octet-stream")];
        http.send("PUT", PROGRAM, &kind, script).unwrap().ok().value()["sha256"].take()
    };
    let replaced = json!({ "sha256": send("9.0.0") });
    send("9.0.1");
    assert_eq!(http.json("POST", &format!("{PROGRAM}/start"), &replaced).status, 409);
    assert_eq!(of_all(&cluster, "instance"), instance);

    cluster.set_environment("s1", "ORCH_ALLOW_UPGRADE", Some("false"));
    cluster.restart("s1");
    upgrade(&cluster, &other, &[]).code(4).says(&["--allow-upgrade=false", "orch help upgrade"]);
    upgrade(&Cluster::start(1), &other, &[]).code(4).says(&["has no tokens"]);
}
