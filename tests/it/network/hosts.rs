//! Names on several hosts, each in a network namespace of its own: also on one that is cut off.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{
    LONG, Namespace, Output, Process, SHORT, kill_processes_under, name_server, processes_with,
    wait_until,
};

/// Where the name server of the outside world is.
const HUB: &str = "10.0.0.254";
const N1: &str = "10.0.0.1";
const N2: &str = "10.0.0.2";
/// The agent's name server, and the one of the outside world for all other names.
const SETTINGS: &str = "nameserver 127.53.53.53\nnameserver 10.0.0.254\nsearch default.orch\n";

/// `n1` with the server, and `n2`.
struct Hosts {
    hub: Namespace,
    n1: Namespace,
    n2: Namespace,
    processes: Vec<Process>,
    directory: tempfile::TempDir,
}

impl Hosts {
    fn start() -> Self {
        let hub = Namespace::hub(HUB);
        let n1 = hub.host("n1", N1);
        let n2 = hub.host("n2", N2);
        for host in [&n1, &n2] {
            host.file("resolv.conf", SETTINGS);
        }
        let directory = tempfile::Builder::new().prefix("orch-it-").tempdir().unwrap();
        let mut hosts = Self { hub, n1, n2, processes: Vec::new(), directory };
        let api = format!("{N1}:7400");
        let rpc = format!("{N1}:7401");
        hosts.spawn("s1", &["server", "--api-addr", &api, "--rpc-addr", &rpc]);
        wait_until("the server to answer", SHORT, || match hosts.orch(&["node", "ls"]) {
            output if output.code == 0 => Ok(()),
            output => Err(output.to_string()),
        });
        // The first one answers other hosts too.
        let addresses = format!("127.53.53.53:53,{N1}:53");
        hosts.agent("n1", N1, &["--dns-addr", &addresses, "--legacy-domain", "marathon.mesos"]);
        hosts.agent("n2", N2, &[]);
        hosts
    }

    fn host(&self, name: &str) -> &Namespace {
        if name == "n2" { &self.n2 } else { &self.n1 }
    }

    fn spawn(&mut self, name: &str, arguments: &[&str]) {
        let data = self.directory.path().join(name).display().to_string();
        let more = ["--name", name, "--insecure", "--data-dir", &data];
        let mut command = self.host(name).orch(&[arguments, &more].concat());
        let log = self.directory.path().join(format!("{name}.log"));
        self.processes.push(Process::start(name, &mut command, &log));
    }

    fn agent(&mut self, name: &str, address: &str, more: &[&str]) {
        let join = format!("{N1}:7401");
        let arguments =
            ["agent", "--join", &join, "--runtime", "process", "--address", address, "--cpu", "8"];
        self.spawn(name, &[&arguments, more].concat());
    }

    fn orch(&self, arguments: &[&str]) -> Output {
        let mut command = self.n1.orch(arguments);
        command.env("ORCH_ADDR", format!("http://{N1}:7400"));
        Output::of(arguments, command.output().unwrap())
    }

    fn run(&self, file: &str, text: &str) {
        let path = self.directory.path().join(file);
        std::fs::write(&path, text).unwrap();
        self.orch(&["run", &path.display().to_string()]).ok();
    }

    /// What a program prints on a host.
    fn says(&self, host: &str, program: &str, arguments: &[&str]) -> String {
        let mut command = self.host(host).command(Command::new(program).args(arguments));
        let output = command.output().unwrap();
        format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        )
    }

    /// The answer of `dig`, line by line.
    fn dig(&self, host: &str, arguments: &[&str]) -> BTreeSet<String> {
        let all = [&["+short", "+tries=1", "+time=2"], arguments].concat();
        self.says(host, "dig", &all).lines().map(str::to_owned).collect()
    }

    #[track_caller]
    fn wait_for_answer(&self, host: &str, arguments: &[&str], expected: &[&str]) {
        let expected: BTreeSet<String> = expected.iter().map(|&line| line.to_owned()).collect();
        wait_until(&format!("{host} to answer {arguments:?} with {expected:?}"), LONG, || {
            let answer = self.dig(host, arguments);
            if answer == expected { Ok(()) } else { Err(format!("{answer:?}")) }
        });
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill();
            if std::thread::panicking() {
                process.show_log();
            }
        }
        kill_processes_under(self.directory.path());
    }
}

const WEB: &str = "job: web\nper: node\ncommand: [sleep, \"1000\"]\nstop_grace: 1s\n\
                   ports: { http: auto }\nresources: { cpu: 0.1, memory: 16Mi }\n";

#[test]
fn every_host_knows_the_services_also_while_it_is_cut_off() {
    let mut hosts = Hosts::start();
    let outside = hosts.hub.runtime();
    let find = |name: &str| (name == "www.example.test").then_some(Ipv4Addr::new(192, 0, 2, 7));
    outside.spawn(name_server(HUB, find));
    hosts.run("web.yaml", WEB);
    for host in ["n1", "n2"] {
        hosts.wait_for_answer(host, &["web.default.orch"], &[N1, N2]);
        hosts.wait_for_answer(host, &["www.example.test"], &["192.0.2.7"]);
        // The C library's resolver, with the host's settings.
        for name in ["web", "web.default.orch"] {
            let found = hosts.says(host, "getent", &["ahostsv4", name]);
            assert!(found.contains(N1) && found.contains(N2), "{host}, {name}: {found}");
        }
        let found = hosts.says(host, "getent", &["ahostsv4", "www.example.test"]);
        assert!(found.contains("192.0.2.7"), "{host}: {found}");
    }

    // Ports, as the API has them.
    let endpoints = hosts.orch(&["endpoints", "web", "-o", "json"]).ok().json();
    let endpoints = endpoints["endpoints"].as_array().unwrap().clone();
    let text = |row: &Value, key: &str| row[key].as_str().unwrap().to_owned();
    let expected: BTreeSet<String> = endpoints
        .iter()
        .map(|row| {
            format!("0 1 {} {}.web.default.orch.", row["host_port"], text(row, "allocation"))
        })
        .collect();
    for more in ["+notcp", "+tcp"] {
        assert_eq!(hosts.dig("n2", &["_http._tcp.web.default.orch", "SRV", more]), expected);
    }
    for row in &endpoints {
        let name = format!("{}.web.default.orch", text(row, "allocation"));
        assert_eq!(hosts.dig("n2", &[&name]), BTreeSet::from([text(row, "host")]));
    }

    // What does not exist, and what others may ask.
    let missing = hosts.says("n2", "dig", &["none.default.orch"]);
    assert!(missing.contains("status: NXDOMAIN") && missing.contains("SOA"), "{missing}");
    let at = format!("@{N1}");
    assert_eq!(hosts.dig("n2", &[&at, "web.default.orch"]).len(), 2);
    let refused = hosts.says("n2", "dig", &[&at, "www.example.test"]);
    assert!(refused.contains("status: REFUSED"), "{refused}");

    // Apps from Marathon keep the names that Mesos-DNS gave them.
    let app = json!([{
        "id": "/shop/old", "cmd": "exec sleep 1000", "instances": 2, "cpus": 0.1, "mem": 16,
        "constraints": [["hostname", "UNIQUE"]], "portDefinitions": [],
    }]);
    let path = hosts.directory.path().join("apps.json");
    std::fs::write(&path, app.to_string()).unwrap();
    hosts.orch(&["migrate", "marathon", &path.display().to_string(), "--accept-losses"]).ok();
    hosts.wait_for_answer("n1", &["old.shop.marathon.mesos"], &[N1, N2]);
    hosts.wait_for_answer("n1", &["leader.mesos"], &[N1]);

    // Cut off, then started anew.
    let copy = hosts.directory.path().join("n2/services");
    wait_until("the copy of all services to be on disk", LONG, || {
        let copy = std::fs::read(&copy).map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&copy);
        if text.contains(N1) && text.contains(N2) { Ok(()) } else { Err(text.into_owned()) }
    });
    hosts.n2.ip(&["link", "set", "wire", "down"]);
    assert_eq!(hosts.dig("n2", &["web.default.orch"]).len(), 2);
    hosts.processes.pop().unwrap().kill();
    hosts.wait_for_answer("n2", &["web.default.orch"], &[N1, N2]);
    // Without the stand-in, only the copy on disk can give the next agent its answers.
    let data = hosts.directory.path().join("n2").display().to_string();
    for id in processes_with(&["orch", "stand-in", &data]) {
        kill_process(Pid::from_raw(id.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
    }
    wait_until("nobody to answer", SHORT, || match hosts.dig("n2", &["web.default.orch"]) {
        answer if answer.contains(N1) => Err(format!("{answer:?}")),
        _ => Ok(()),
    });
    hosts.agent("n2", N2, &[]);
    hosts.wait_for_answer("n2", &["web.default.orch"], &[N1, N2]);

    // A stopped agent leaves a stand-in.
    let mut agent = hosts.processes.pop().unwrap();
    agent.signal(Signal::TERM);
    assert!(agent.wait(LONG).success());
    hosts.n2.ip(&["link", "set", "wire", "up"]);
    hosts.wait_for_answer("n2", &["@127.53.53.53", "www.example.test"], &["192.0.2.7"]);
    hosts.wait_for_answer("n2", &["@127.53.53.53", "web.default.orch"], &[N1, N2]);
    // musl asks all its name servers at once, so a container has only the agent's.
    let resolve = hosts.directory.path().join("resolve").display().to_string();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/network/resolve.c");
    let built = Command::new("musl-gcc").args(["-static", "-o", &resolve, source]).status();
    assert!(built.unwrap().success());
    hosts.n2.file("resolv.conf", "nameserver 127.53.53.53\n");
    let found = hosts.says("n2", &resolve, &["www.example.test", "web.default.orch"]);
    assert_eq!(BTreeSet::from_iter(found.lines()), ["192.0.2.7", N1, N2].into());
    hosts.n2.file("resolv.conf", SETTINGS);

    // Back again, it hears what has changed.
    hosts.agent("n2", N2, &[]);
    hosts.orch(&["stop", "web"]).ok();
    hosts.wait_for_answer("n2", &["web.default.orch"], &[]);
    outside.shutdown_background();
}
