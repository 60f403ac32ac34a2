//! A cluster whose servers know each other by name, while the first of two name servers is silent.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{
    LONG, Namespace, Output, Process, kill_processes_under, name_server, wait_until,
};

const DOMAIN: &str = "orch.test";

/// The address of `sN.orch.test`.
fn server_address(name: &str) -> Option<Ipv4Addr> {
    let number: u8 = name.strip_prefix('s')?.split('.').next()?.parse().ok()?;
    Some(Ipv4Addr::new(10, 9, 0, 100 + number))
}

struct Named {
    host: Namespace,
    processes: Vec<(String, Process)>,
    directory: tempfile::TempDir,
}

impl Named {
    fn spawn(&mut self, name: &str, arguments: &[&str]) {
        let data = self.directory.path().join(name).display().to_string();
        let more = ["--name", name, "--insecure", "--data-dir", &data];
        let mut command = self.host.orch(&[arguments, &more].concat());
        let log = self.directory.path().join(format!("{name}.log"));
        let process = Process::start(name, &mut command, &log);
        self.processes.push((name.to_owned(), process));
    }

    fn server(&mut self, number: u8) {
        let api = format!("10.9.0.10{number}:7400");
        let rpc = format!("10.9.0.10{number}:7401");
        let name = format!("s{number}");
        let advertised = format!("s{number}.{DOMAIN}:7401");
        let first = format!("s1.{DOMAIN}:7401");
        let mut arguments =
            vec!["server", "--api-addr", &api, "--rpc-addr", &rpc, "--advertise-rpc", &advertised];
        if number > 1 {
            arguments.extend(["--join", &first]);
        }
        self.spawn(&name, &arguments);
    }

    /// The command line, which finds the servers by name as well.
    fn orch(&self, arguments: &[&str]) -> Output {
        let servers: Vec<_> = (1..=3).map(|n| format!("http://s{n}.{DOMAIN}:7400")).collect();
        let mut command: Command = self.host.orch(arguments);
        command.env("ORCH_ADDR", servers.join(","));
        Output::of(arguments, command.output().unwrap())
    }

    #[track_caller]
    fn wait_for(&self, what: &str, arguments: &[&str], fits: impl Fn(&Output) -> bool) -> Output {
        wait_until(what, LONG, || {
            let output = self.orch(arguments);
            if output.code == 0 && fits(&output) { Ok(output) } else { Err(output.to_string()) }
        })
    }

    fn leader(&self, voters: usize) -> String {
        let rows =
            self.wait_for("a leader and its voters", &["server", "ls", "-o", "json"], |output| {
                let rows = output.json();
                let rows = rows.as_array().unwrap();
                rows.iter().filter(|row| row["reachable"] == true).count() == voters
                    && rows.iter().any(|row| row["role"] == "leader" && row["reachable"] == true)
            });
        let rows = rows.json();
        let leader = rows.as_array().unwrap().iter().find(|row| row["role"] == "leader").unwrap();
        leader["name"].as_str().unwrap().to_owned()
    }
}

impl Drop for Named {
    fn drop(&mut self) {
        for (_, process) in &mut self.processes {
            process.kill();
            if std::thread::panicking() {
                process.show_log();
            }
        }
        kill_processes_under(self.directory.path());
    }
}

#[test]
fn a_silent_name_server_costs_no_leader_no_agent_and_no_command() {
    let host = Namespace::new("names");
    host.file("resolv.conf", "nameserver 127.0.0.53\nnameserver 127.0.0.54\n");
    let silent = Arc::new(AtomicBool::new(false));
    let runtime = host.runtime();
    let first = silent.clone();
    let find = move |name: &str| server_address(name).filter(|_| !first.load(Ordering::Relaxed));
    runtime.spawn(name_server("127.0.0.53", find));
    runtime.spawn(name_server("127.0.0.54", server_address));
    let directory = tempfile::Builder::new().prefix("orch-it-").tempdir().unwrap();
    let mut named = Named { host, processes: Vec::new(), directory };
    for number in 1..=3 {
        named.host.ip(&["address", "add", &format!("10.9.0.10{number}/32"), "dev", "lo"]);
        named.server(number);
        named.leader(number.into());
    }
    silent.store(true, Ordering::Relaxed);
    let leader = named.leader(3);
    let (_, process) = named.processes.iter_mut().find(|(name, _)| *name == leader).unwrap();
    process.kill();
    let next = named.leader(2);
    assert_ne!(next, leader);
    named.wait_for("a write", &["var", "put", "a", "1"], |_| true);
    let join = format!("s1.{DOMAIN}:7401,s2.{DOMAIN}:7401,s3.{DOMAIN}:7401");
    named
        .spawn("n1", &["agent", "--join", &join, "--runtime", "process", "--address", "127.0.0.1"]);
    named.wait_for("the agent's node", &["node", "ls", "-o", "json"], |output| {
        output.json()[0]["state"] == "ready"
    });
    runtime.shutdown_background();
}
