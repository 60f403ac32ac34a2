//! What newcomers touch first, with the program as it is handed out: the quickstart, the image, the
//! Compose demonstration. `scripts/test` builds it; `--quick` leaves these out.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::support::docker::{containers_of, docker};
use crate::support::{self, Http, LONG, LoopbackAddress, orch_with, wait_until};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The scripts called here take it from the same variable.
fn handed_out() -> PathBuf {
    std::env::var_os("ORCH_BINARY")
        .expect("ORCH_BINARY: scripts/test builds it and says where")
        .into()
}

#[track_caller]
fn call(program: &str, environment: &[(&str, &str)], arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } = Command::new(program)
        .args(arguments)
        .envs(environment.iter().copied())
        .current_dir(root())
        .stdin(Stdio::null())
        .output()
        .unwrap_or_else(|error| panic!("{program} can't be run: {error}"));
    let out = String::from_utf8_lossy(&stdout);
    let err = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{program} {arguments:?} ended with {status}\n{out}\n{err}");
    out.into_owned()
}

fn script(name: &str) -> String {
    root().join("scripts").join(name).display().to_string()
}

#[test]
fn quickstart_shows_a_healthy_service_and_leaves_nothing_running() {
    assert!(handed_out().exists());
    let address = LoopbackAddress::next();
    let api = address.port(7400).to_string();
    let rpc = address.port(7401).to_string();
    let environment = [("ORCH_API_ADDR", api.as_str()), ("ORCH_RPC_ADDR", rpc.as_str())];
    let output = call(&script("quickstart"), &environment, &["--once"]);
    for part in ["hello from replica 0 of hello", "hello from replica 1 of hello", &api, "healthy"]
    {
        assert!(output.contains(part), "expected {part:?} in:\n{output}");
    }
    assert!(std::net::TcpStream::connect(&api).is_err(), "it still answers on {api}");
    let left = docker(&["ps", "--quiet", "--filter", "ancestor=orch-hello:1"]).unwrap();
    assert_eq!(left, "", "containers are left:\n{output}");
}

#[test]
fn a_release_can_t_be_made_to_crash() {
    for (program, expected) in [(support::program(), true), (&handed_out(), false)] {
        for word in ["ORCH_FAULT_POINT", "ORCH_TEST_", "journal-torn"] {
            let grep = Command::new("grep").args(["-qF", word]).arg(program).status().unwrap();
            assert_eq!(grep.code(), Some(i32::from(!expected)), "{word} in {}", program.display());
        }
    }
}

#[test]
fn the_compose_demo_comes_up_runs_a_job_survives_a_server_and_goes_down() {
    assert!(handed_out().exists());
    call(&script("image"), &[], &[]);
    let demo = Demo::up();
    let s1 = demo.compose(&["ps", "-q", "s1"]);
    let authorities = wait_until("the cluster's authority", LONG, || {
        docker(&["exec", s1.trim(), "/orch", "ca", "ls", "--pem"])
    });
    std::fs::write(demo.secret("ca.pem"), &authorities).unwrap();
    let anonymous = Http::secure(demo.address.port(7400), &authorities, None);
    wait_until("a request without a token to be refused", LONG, || {
        let reply = anonymous.try_get("/v1/nodes")?;
        assert!([401, 503].contains(&reply.status), "{}", reply.text());
        if reply.status == 401 { Ok(()) } else { Err(reply.text()) }
    });
    let orch = |arguments: &[&str]| demo.orch(7400, arguments);
    wait_until("three servers and two nodes", LONG, || {
        let servers = orch(&["server", "ls", "-o", "json"]);
        let nodes = orch(&["node", "ls", "-o", "json"]);
        if servers.code != 0 || nodes.code != 0 {
            return Err(format!("{servers}{nodes}"));
        }
        let servers = servers.json();
        let nodes = nodes.json();
        let ready = |node: &&serde_json::Value| node["state"] == "ready";
        let nodes = nodes.as_array().map_or(0, |nodes| nodes.iter().filter(ready).count());
        match servers.as_array().map(Vec::len) {
            Some(3) if nodes == 2 => Ok(()),
            other => Err(format!("{other:?} servers, {nodes} nodes")),
        }
    });
    let example = root().join("config/examples/hello.yaml").display().to_string();
    call("bash", &[], &["-c", ". scripts/lib.sh && make_image orch-hello:1"]);
    orch(&["run", &example]).ok();
    for row in orch(&["ps", "hello", "-o", "json"]).ok().json().as_array().unwrap() {
        let port = row["ports"]["http"].as_u64().expect("a port");
        let page = Http::new(demo.address.port(port as u16)).get("/").ok().text();
        assert!(page.contains("hello from replica"), "{page}");
    }
    // One server fewer: the rest answers and the work runs.
    docker(&["rm", "--force", s1.trim()]).unwrap();
    let lists_the_job = |port| {
        let output = demo.orch(port, &["ps", "hello", "-o", "json"]);
        if output.code == 0 { Ok(()) } else { Err(output.to_string()) }
    };
    wait_until("another server to answer", LONG, || lists_the_job(7410));
    // Without its volume, the first server returns to the same cluster.
    docker(&["volume", "rm", &format!("{}_s1", demo.project)]).unwrap();
    demo.compose(&["up", "-d", "s1"]);
    wait_until("the emptied server to answer", LONG, || lists_the_job(7400));
    orch(&["stop", "hello", "--purge"]).ok();
    wait_until("its containers to end", LONG, || {
        let left = containers_of(&[demo.address.to_string()], false);
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    let project = demo.project.clone();
    drop(demo);
    let left = docker(&["ps", "--all", "--quiet", "--filter", &format!("name={project}")]).unwrap();
    assert_eq!(left, "", "containers are left");
}

struct Demo {
    project: String,
    address: LoopbackAddress,
    file: PathBuf,
    directory: tempfile::TempDir,
}

impl Demo {
    fn up() -> Self {
        let demo = Self {
            project: format!("orch-it-{}", std::process::id()),
            address: LoopbackAddress::next(),
            file: root().join("config/compose/docker-compose.yaml"),
            directory: tempfile::tempdir().unwrap(),
        };
        call(&script("demo-secrets"), &[("ORCH_DEMO_SECRETS", &demo.secrets())], &[]);
        demo.compose(&["up", "-d"]);
        demo
    }

    fn secrets(&self) -> String {
        self.directory.path().join("secrets").display().to_string()
    }

    fn secret(&self, name: &str) -> String {
        format!("{}/{name}", self.secrets())
    }

    /// The administrator's command line, against the server with this port.
    fn orch(&self, port: u16, arguments: &[&str]) -> support::Output {
        let address = format!("https://{}", self.address.port(port));
        let authorities = self.secret("ca.pem");
        let token = self.secret("admin");
        let environment = [
            ("ORCH_ADDR", address.as_str()),
            ("ORCH_CACERT", authorities.as_str()),
            ("ORCH_TOKEN_FILE", token.as_str()),
        ];
        orch_with(&environment, arguments, b"")
    }

    fn compose(&self, arguments: &[&str]) -> String {
        let address = self.address.to_string();
        let file = self.file.display().to_string();
        let mut all = vec!["-p", self.project.as_str(), "-f", file.as_str()];
        all.extend(arguments);
        let secrets = self.secrets();
        let environment =
            [("ORCH_DEMO_IP", address.as_str()), ("ORCH_DEMO_SECRETS", secrets.as_str())];
        call("docker-compose", &environment, &all)
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.compose(&["logs", "--no-color", "--tail", "30"]));
        }
        crate::support::docker::remove_containers_of(&[self.address.to_string()]);
        self.compose(&["down", "--volumes", "--timeout", "20"]);
    }
}
