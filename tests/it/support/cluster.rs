//! A cluster of real processes on loopback addresses of its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::command_line::{Output, command_of, orch_with, program_for};
use super::process::kill_processes_under;
use super::{Http, LONG, LoopbackAddress, Process, SHORT, tls_config, wait_until};
use super::{docker, leaks};
use crate::faults::preload::Preload;

const API_PORT: u16 = 7400;
const RPC_PORT: u16 = 7401;
const LOG: &str = "info,openraft=error,sled=warn,h2=warn,hyper=warn,tonic=warn,tower=warn";

/// Servers and agents with their data directories and logs. Everything ends when it is dropped;
/// if the test has failed, the end of each log is shown and the files stay.
#[derive(Debug)]
pub struct Cluster {
    directory: Option<tempfile::TempDir>,
    members: BTreeMap<String, Member>,
    /// New members have certificates.
    secure: bool,
    /// Whether it is searched for the values of secrets at its end.
    has_secrets: AtomicBool,
    /// Seconds by which members and clients are ahead of the machine's clock.
    clock: Option<(i64, Preload)>,
}

/// A server or an agent: how it is started, and its process if it runs.
#[derive(Debug)]
pub struct Member {
    /// Its listen address, or that of its tasks.
    pub address: LoopbackAddress,
    /// Its data directory.
    pub data_dir: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    /// None: the program under test.
    binary: Option<PathBuf>,
    log: PathBuf,
    is_server: bool,
    /// It is an agent whose runtime was not always `process`.
    may_have_containers: bool,
    process: Option<Process>,
}

impl Cluster {
    /// A cluster without members.
    pub fn empty() -> Self {
        let directory = tempfile::Builder::new().prefix("orch-it-").tempdir().unwrap();
        Self {
            directory: Some(directory),
            members: BTreeMap::new(),
            secure: false,
            has_secrets: false.into(),
            clock: None,
        }
    }

    /// Servers `s1` to `sN` with certificates, all of them voters. Clients use the `admin.token` of
    /// the server that they connect to.
    pub fn secure(servers: usize) -> Self {
        let mut cluster = Self::empty();
        cluster.secure = true;
        for i in 1..=servers {
            cluster.server(&format!("s{i}"), &[]);
        }
        cluster.wait_for_voters(servers);
        cluster
    }

    /// Whether members that are added from now on have certificates.
    pub fn set_secure(&mut self, secure: bool) {
        self.secure = secure;
    }

    /// Sets the clock of clients, and of members from their next start on, so many seconds ahead.
    pub fn set_clock(&mut self, ahead: i64) {
        let built = self.clock.take().map(|(_, preload)| preload);
        self.clock = Some((ahead, built.unwrap_or_else(|| Preload::build(self.path()))));
    }

    /// The variables that give a program the clock of this cluster.
    pub fn clock_environment(&self) -> Vec<(&'static str, String)> {
        self.clock.iter().flat_map(|(ahead, preload)| preload.clock(*ahead)).collect()
    }

    /// Servers `s1` to `sN`, all of them voters.
    pub fn start(servers: usize) -> Self {
        let mut cluster = Self::empty();
        for i in 1..=servers {
            cluster.server(&format!("s{i}"), &[]);
        }
        cluster.wait_for_voters(servers);
        cluster
    }

    /// One server `s1` and one agent `n1` with a runtime.
    pub fn single(runtime: &str) -> Self {
        let mut cluster = Self::start(1);
        cluster.agent("n1", &["--runtime", runtime]);
        cluster
    }

    /// The directory with the data and logs of all members.
    pub fn path(&self) -> &Path {
        self.directory.as_ref().unwrap().path()
    }

    /// Starts a server that joins the existing ones, and waits until it answers.
    pub fn server(&mut self, name: &str, more: &[&str]) -> LoopbackAddress {
        let address = self.add_server(name, more);
        self.start_member(name);
        address
    }

    /// Adds a server without starting it.
    pub fn add_server(&mut self, name: &str, more: &[&str]) -> LoopbackAddress {
        let address = LoopbackAddress::next();
        let data_dir = self.path().join(name);
        let mut arguments = to_strings(&["server", "--name", name, "--data-dir"]);
        arguments.push(data_dir.display().to_string());
        arguments.extend(self.join_arguments("server"));
        arguments.extend(["--api-addr".into(), address.port(API_PORT).to_string()]);
        arguments.extend(["--rpc-addr".into(), address.port(RPC_PORT).to_string()]);
        for other in self.servers() {
            arguments
                .extend(["--join".into(), self.member(&other).address.port(RPC_PORT).to_string()]);
        }
        arguments.extend(to_strings(more));
        self.add(name, address, data_dir, arguments, true);
        address
    }

    /// Starts an agent, and waits until its node is ready.
    pub fn agent(&mut self, name: &str, more: &[&str]) -> LoopbackAddress {
        let address = self.add_agent(name, more);
        self.start_member(name);
        self.wait_for_node(name, "ready");
        address
    }

    /// Adds an agent without starting it.
    pub fn add_agent(&mut self, name: &str, more: &[&str]) -> LoopbackAddress {
        let address = LoopbackAddress::next();
        let data_dir = self.path().join(name);
        let mut arguments = to_strings(&["agent", "--name", name, "--data-dir"]);
        arguments.push(data_dir.display().to_string());
        arguments.extend(self.join_arguments("agent"));
        for server in self.servers() {
            arguments
                .extend(["--join".into(), self.member(&server).address.port(RPC_PORT).to_string()]);
        }
        for (flag, value) in
            [("--address", address.to_string()), ("--bind-address", address.to_string())]
        {
            if !more.contains(&flag) {
                arguments.extend([flag.to_owned(), value]);
            }
        }
        // Room for tests that start many small things on a small machine.
        if !more.contains(&"--cpu") {
            arguments.extend(to_strings(&["--cpu", "8"]));
        }
        if !more.contains(&"--memory") {
            arguments.extend(to_strings(&["--memory", "8Gi"]));
        }
        arguments.extend(to_strings(more));
        self.add(name, address, data_dir, arguments, false);
        address
    }

    /// Starts a proxy, and waits until it reports; returns the address on which it listens.
    pub fn proxy(&mut self, name: &str, more: &[&str]) -> LoopbackAddress {
        let address = self.add_proxy(name, more);
        self.start_member(name);
        self.wait_for_proxy(name);
        address
    }

    /// Adds a proxy without starting it.
    pub fn add_proxy(&mut self, name: &str, more: &[&str]) -> LoopbackAddress {
        let address = LoopbackAddress::next();
        let data_dir = self.path().join(name);
        let mut arguments = to_strings(&["proxy", "--name", name, "--data-dir"]);
        arguments.push(data_dir.display().to_string());
        arguments.extend(self.join_arguments("proxy"));
        for server in self.servers() {
            arguments
                .extend(["--join".into(), self.member(&server).address.port(RPC_PORT).to_string()]);
        }
        arguments.extend(["--proxy-addr".to_owned(), address.to_string()]);
        arguments.extend(to_strings(more));
        self.add(name, address, data_dir, arguments, false);
        address
    }

    /// Waits until a proxy reports.
    #[track_caller]
    pub fn wait_for_proxy(&self, name: &str) -> Value {
        wait_until(&format!("proxy {name} to report"), SHORT, || {
            let rows = self.api().list("/v1/proxies")?;
            rows.iter().find(|row| row["name"] == name).cloned().ok_or_else(|| format!("{rows:?}"))
        })
    }

    /// The arguments with which a new member joins: its own token, or no certificates. The first
    /// server needs neither.
    fn join_arguments(&self, role: &str) -> Vec<String> {
        if !self.secure {
            return to_strings(&["--insecure"]);
        }
        let Some(server) = self.running_servers().into_iter().next() else { return Vec::new() };
        vec!["--token".to_owned(), self.join_token(&server, &json!({ "role": role }))]
    }

    /// A new join token, as `POST /v1/join-tokens` answers.
    #[track_caller]
    pub fn join_token(&self, server: &str, request: &Value) -> String {
        let created = self.http(server).json("POST", "/v1/join-tokens", request).ok().value();
        created["token"].as_str().expect("a token").to_owned()
    }

    /// Gives a server that does not run another address, also in the arguments of other members.
    pub fn set_address(&mut self, name: &str, address: LoopbackAddress) {
        let old = format!("{}:", std::mem::replace(&mut self.member_mut(name).address, address));
        for argument in self.members.values_mut().flat_map(|member| &mut member.arguments) {
            *argument = argument.replace(&old, &format!("{address}:"));
        }
    }

    /// The arguments with which a member starts next.
    pub fn arguments(&mut self, name: &str) -> &mut Vec<String> {
        &mut self.member_mut(name).arguments
    }

    fn add(
        &mut self,
        name: &str,
        address: LoopbackAddress,
        data_dir: PathBuf,
        arguments: Vec<String>,
        is_server: bool,
    ) {
        let log = self.path().join(format!("{name}.log"));
        // All agents of a machine would want the same addresses for DNS, and the same device for
        // cluster networks.
        let environment =
            [("ORCH_LOG", LOG), ("ORCH_DNS_ADDR", "none"), ("ORCH_NETWORK_PORT", "0")];
        let environment =
            environment.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        let member = Member {
            may_have_containers: is_docker_agent(&arguments),
            address,
            data_dir,
            arguments,
            environment,
            binary: None,
            log,
            is_server,
            process: None,
        };
        self.members.insert(name.to_owned(), member);
    }

    /// Starts a stopped member with its previous arguments; for a server, waits until it answers.
    #[track_caller]
    pub fn start_member(&mut self, name: &str) {
        self.spawn(name);
        if self.member(name).is_server {
            self.wait_ready(name);
        }
    }

    /// Starts a member that does not run and waits for nothing.
    #[track_caller]
    pub fn spawn(&mut self, name: &str) {
        let clock = self.clock_environment();
        let member = self.members.get_mut(name).unwrap_or_else(|| panic!("no member {name}"));
        assert!(member.process.is_none(), "{name} runs already");
        member.may_have_containers |= is_docker_agent(&member.arguments);
        let arguments: Vec<&str> = member.arguments.iter().map(String::as_str).collect();
        let mut environment: Vec<(&str, &str)> =
            member.environment.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        environment.extend(clock.iter().map(|(key, value)| (*key, value.as_str())));
        let default = program_for(environment.iter().map(|(key, _)| *key));
        let program = member.binary.as_deref().unwrap_or(default);
        let mut command = command_of(program, &environment, &arguments);
        member.process = Some(Process::start(name, &mut command, &member.log));
    }

    /// Sets a member's binary for its next start; none: the one under test.
    pub fn set_binary(&mut self, name: &str, binary: Option<PathBuf>) {
        self.member_mut(name).binary = binary;
    }

    /// Sets a variable of a member's environment, or takes it away, for its next start.
    pub fn set_environment(&mut self, name: &str, key: &str, value: Option<&str>) {
        let environment = &mut self.member_mut(name).environment;
        environment.retain(|(known, _)| known != key);
        environment.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }

    /// `kill -9` of one member.
    pub fn kill(&mut self, name: &str) {
        if let Some(mut process) = self.member_mut(name).process.take() {
            process.kill();
        }
    }

    /// SIGTERM to one member, and waits for an orderly end.
    #[track_caller]
    pub fn stop(&mut self, name: &str) {
        let mut process = self.member_mut(name).process.take().expect("it runs");
        process.signal(Signal::TERM);
        let status = process.wait(SHORT);
        assert!(status.success(), "{name} ended with {status}; its log:\n{}", process.log());
    }

    /// `kill -9` of one member, and starts it again.
    #[track_caller]
    pub fn restart(&mut self, name: &str) {
        self.kill(name);
        self.start_member(name);
    }

    /// Kills a member and removes its data directory.
    pub fn wipe(&mut self, name: &str) {
        self.kill(name);
        std::fs::remove_dir_all(&self.member(name).data_dir).unwrap();
    }

    /// A member by name.
    #[track_caller]
    pub fn member(&self, name: &str) -> &Member {
        self.members.get(name).unwrap_or_else(|| panic!("no member {name}"))
    }

    #[track_caller]
    fn member_mut(&mut self, name: &str) -> &mut Member {
        self.members.get_mut(name).unwrap_or_else(|| panic!("no member {name}"))
    }

    /// A member's process, which must run.
    #[track_caller]
    pub fn process(&mut self, name: &str) -> &mut Process {
        self.member_mut(name).process.as_mut().unwrap_or_else(|| panic!("{name} does not run"))
    }

    /// All that a member has printed since the cluster began.
    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(&self.member(name).log).unwrap_or_default()
    }

    /// Names of all servers, running or not.
    pub fn servers(&self) -> Vec<String> {
        self.members.iter().filter(|(_, m)| m.is_server).map(|(name, _)| name.clone()).collect()
    }

    fn running_servers(&self) -> Vec<String> {
        self.members
            .iter()
            .filter(|(_, m)| m.is_server && m.process.is_some())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// `--api-addr` of a server.
    pub fn api_address(&self, server: &str) -> String {
        self.member(server).address.port(API_PORT).to_string()
    }

    /// A client of one server.
    pub fn http(&self, server: &str) -> Http {
        match self.login(server) {
            Some((authorities, token)) => {
                let text = std::fs::read_to_string(authorities).unwrap();
                let http = Http::secure(self.api_address(server), &text, Some(&token));
                match &self.clock {
                    Some((ahead, _)) => http.with_tls(tls_config(&text, *ahead)),
                    None => http,
                }
            }
            None => Http::new(self.api_address(server)),
        }
    }

    /// A client of the first server that runs. Waits poll with it, since each start of the command
    /// line costs far more CPU time.
    #[track_caller]
    pub fn api(&self) -> Http {
        self.http(self.running_servers().first().expect("a server runs"))
    }

    fn is_secure(&self, name: &str) -> bool {
        !self.member(name).arguments.iter().any(|argument| argument == "--insecure")
    }

    /// The file with the authorities and the secret of the administrator's token, of a server with
    /// certificates.
    pub fn login(&self, server: &str) -> Option<(PathBuf, String)> {
        if !self.is_secure(server) {
            return None;
        }
        let member = self.member(server);
        let token = std::fs::read_to_string(member.data_dir.join("admin.token")).ok()?;
        Some((member.data_dir.join("ca.pem"), token.trim().to_owned()))
    }

    /// The command line against the first server that runs.
    #[track_caller]
    #[must_use = "check how it has ended"]
    pub fn orch(&self, arguments: &[&str]) -> Output {
        let server = self.running_servers().into_iter().next().expect("a server runs");
        self.orch_at(&server, arguments)
    }

    /// The command line against one server.
    #[must_use = "check how it has ended"]
    pub fn orch_at(&self, server: &str, arguments: &[&str]) -> Output {
        self.orch_with_input(server, arguments, b"")
    }

    /// `orch secret put` with these arguments, and the value on standard input.
    #[track_caller]
    pub fn put_secret(&self, arguments: &[&str], value: &str) -> Output {
        self.check_leaks_on_drop();
        let server = self.running_servers().into_iter().next().expect("a server runs");
        self.orch_with_input(&server, &[&["secret", "put"], arguments].concat(), value.as_bytes())
    }

    /// Enables the search for leaked secret values when the test ends.
    pub fn check_leaks_on_drop(&self) {
        self.has_secrets.store(true, Ordering::Relaxed);
    }

    fn orch_with_input(&self, server: &str, arguments: &[&str], input: &[u8]) -> Output {
        let address = self.api_address(server);
        let Some((authorities, token)) = self.login(server) else {
            let address = format!("http://{address}");
            return orch_with(&[("ORCH_ADDR", &address)], arguments, input);
        };
        let address = format!("https://{address}");
        let authorities = authorities.display().to_string();
        let clock = self.clock_environment();
        let mut environment = vec![
            ("ORCH_ADDR", address.as_str()),
            ("ORCH_CACERT", &authorities),
            ("ORCH_TOKEN", &token),
        ];
        environment.extend(clock.iter().map(|(key, value)| (*key, value.as_str())));
        orch_with(&environment, arguments, input)
    }

    /// Writes a job file into the cluster's directory and returns its path.
    pub fn job_file(&self, text: &str) -> String {
        let directory = self.path().join("jobs");
        std::fs::create_dir_all(&directory).unwrap();
        let count = std::fs::read_dir(&directory).unwrap().count();
        let path = directory.join(format!("{count}.yaml"));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Runs a job and waits until the command says that it is up.
    #[track_caller]
    pub fn run(&self, text: &str) -> Output {
        self.orch(&["run", &self.job_file(text)]).ok()
    }

    /// Submits a job and does not wait for it.
    #[track_caller]
    pub fn submit(&self, text: &str) -> Output {
        self.orch(&["run", "--detach", &self.job_file(text)]).ok()
    }

    /// Rows of `orch ps JOB -o json`.
    #[track_caller]
    pub fn ps(&self, job: &str) -> Vec<Value> {
        self.orch(&["ps", job, "-o", "json"]).ok().json().as_array().expect("an array").clone()
    }

    /// The same rows from the API, for a probe. `job` is `NAME` or `PROJECT/NAME`.
    pub fn allocations(&self, job: &str) -> Result<Vec<Value>, String> {
        let (project, job) = job.split_once('/').unwrap_or(("default", job));
        self.api().list(&format!("/v1/allocations?project={project}&job={job}&limit=1000"))
    }

    /// Waits until exactly `count` allocations of a job run and are healthy; returns their rows in
    /// the order of their indexes.
    #[track_caller]
    pub fn wait_healthy(&self, job: &str, count: usize) -> Vec<Value> {
        wait_until(&format!("{count} healthy allocations of {job}"), LONG, || {
            let all = self.allocations(job)?;
            let mut rows = all.clone();
            rows.retain(|row| row["state"] == "running" && row["health"] == "healthy");
            rows.sort_by_key(|row| row["index"].as_u64());
            if rows.len() == count { Ok(rows) } else { Err(format!("{:#}", json!(all))) }
        })
    }

    /// The name of the leader.
    #[track_caller]
    pub fn leader(&self) -> String {
        wait_until("a leader", SHORT, || {
            for server in self.running_servers() {
                let Ok(rows) = self.server_rows(&server) else { continue };
                if let Some(row) = rows.iter().find(|row| row["role"] == "leader") {
                    return Ok(row["name"].as_str().unwrap_or_default().to_owned());
                }
            }
            Err("no server names one".to_owned())
        })
    }

    /// The servers, as one of them reports them.
    pub fn server_rows(&self, server: &str) -> Result<Vec<Value>, String> {
        self.http(server).list("/v1/servers")
    }

    /// Waits until there are that many voters, all reachable, with one leader.
    #[track_caller]
    pub fn wait_for_voters(&self, count: usize) {
        wait_until(&format!("{count} voters"), LONG, || {
            let server = self.running_servers().into_iter().next().ok_or("no server runs")?;
            let rows = self.server_rows(&server)?;
            let voters = rows
                .iter()
                .filter(|row| row["role"] != "learner" && row["reachable"] == true)
                .count();
            let leaders = rows.iter().filter(|row| row["role"] == "leader").count();
            if voters == count && leaders == 1 { Ok(()) } else { Err(format!("{rows:?}")) }
        });
    }

    /// Removes a server, retrying until the cluster allows it.
    #[track_caller]
    pub fn remove_server(&self, asked: &str, name: &str) {
        wait_until(&format!("{name} to be removed"), LONG, || {
            let removed = self.orch_at(asked, &["server", "remove", name]);
            let gone = removed.code == 0 || removed.stderr.contains("not found; the cluster has");
            if gone { Ok(()) } else { Err(removed.to_string()) }
        });
    }

    /// Waits until a server says that it is ready.
    #[track_caller]
    pub fn wait_ready(&mut self, name: &str) {
        wait_until(&format!("{name} to be ready"), SHORT, || {
            let process = self.process(name);
            assert!(process.is_running(), "{name} has ended:\n{}", process.log());
            // A new server writes its token only when it has a leader.
            if self.is_secure(name) && self.login(name).is_none() {
                return Err("there is no admin.token yet".to_owned());
            }
            let http = self.http(name).timeout(Duration::from_secs(2));
            let reply = http.try_get("/readyz")?;
            let known = !self.is_secure(name) || http.try_get("/v1/whoami")?.status == 200;
            if reply.status == 200 && known { Ok(()) } else { Err(reply.text()) }
        });
    }

    /// Waits until a node is in a state.
    #[track_caller]
    pub fn wait_for_node(&self, name: &str, state: &str) {
        wait_until(&format!("node {name} to be {state}"), LONG, || {
            let nodes = self.api().list("/v1/nodes?limit=1000")?;
            match nodes.iter().find(|node| node["name"] == name) {
                Some(node) if node["state"] == state => Ok(()),
                Some(node) => Err(format!("it is {}: {}", node["state"], node["reason"])),
                None => Err("no such node".to_owned()),
            }
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let has_secrets = self.has_secrets.load(Ordering::Relaxed) && !std::thread::panicking();
        let leaks = if has_secrets { leaks::leaks(self.path()) } else { Vec::new() };
        let failed = std::thread::panicking() || !leaks.is_empty();
        for member in self.members.values_mut().rev() {
            if let Some(mut process) = member.process.take() {
                process.kill();
                if failed {
                    process.show_log();
                }
            } else if failed && member.log.exists() {
                eprintln!("--- {} does not run ---", member.log.display());
            }
        }
        let Some(directory) = self.directory.take() else { return };
        // Work outlives its agent by design; here it must not.
        let agents = || self.members.values().filter(|member| member.may_have_containers);
        let addresses: Vec<String> = agents().map(|agent| agent.address.to_string()).collect();
        docker::remove_containers_of(&addresses);
        for agent in agents() {
            docker::remove_networks_of(&agent.data_dir);
        }
        kill_processes_under(directory.path());
        if failed {
            eprintln!("files are kept in {}", directory.keep().display());
        }
        assert!(leaks.is_empty(), "the value of a secret is in {leaks:?}");
    }
}

fn is_docker_agent(arguments: &[String]) -> bool {
    arguments.first().is_some_and(|command| command == "agent")
        && !arguments.windows(2).any(|pair| pair == ["--runtime", "process"])
}

fn to_strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|&word| word.to_owned()).collect()
}
