//! A host that is cut off from the servers, for real: each side lives in a network namespace of
//! its own, with one wire between them. No address or interface appears outside of the two.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{
    Http, LONG, Namespace, Output, Process, SHORT, kill_processes_under, processes_with, wait_until,
};

const NODE_TIMEOUT: &str = "5s";
const CORE: &str = "10.0.0.1";
const EDGE: &str = "10.0.0.2";

/// A server and node `near` on one side, node `far` on the other.
struct Split {
    /// A client on the server's side.
    api: Http,
    core: Namespace,
    edge: Namespace,
    // Dropped before the namespaces, and before their files.
    processes: Vec<Process>,
    directory: tempfile::TempDir,
    /// Marks this cluster's work among all processes.
    mark: String,
}

impl Split {
    /// The server and `far`; `near` comes later, so that work begins on `far`.
    fn start() -> Self {
        let core = Namespace::new("core");
        let edge = Namespace::new("edge");
        core.ip(&[
            "link",
            "add",
            "wire",
            "type",
            "veth",
            "peer",
            "name",
            "wire",
            "netns",
            edge.name(),
        ]);
        for (side, address) in [(&core, CORE), (&edge, EDGE)] {
            side.ip(&["address", "add", &format!("{address}/24"), "dev", "wire"]);
            side.ip(&["link", "set", "wire", "up"]);
        }
        let directory = tempfile::Builder::new().prefix("orch-it-").tempdir().unwrap();
        let mark = format!("{}{:03}", 10_000_000 + std::process::id(), number(core.name()));
        let api = Http::new(format!("{CORE}:7400")).within(&core);
        let mut split = Self { api, core, edge, processes: Vec::new(), directory, mark };
        let api = format!("{CORE}:7400");
        let rpc = format!("{CORE}:7401");
        split.spawn(
            true,
            "server",
            &["server", "--api-addr", &api, "--rpc-addr", &rpc, "--node-timeout", NODE_TIMEOUT],
        );
        wait_until("the server to answer", SHORT, || split.api.list("/v1/nodes"));
        split.agent(false, "far", EDGE);
        split
    }

    fn spawn(&mut self, core: bool, name: &str, arguments: &[&str]) {
        let data = self.directory.path().join(name).display().to_string();
        let more = ["--name", name, "--insecure", "--data-dir", &data];
        let side = if core { &self.core } else { &self.edge };
        let mut command = side.orch(&[arguments, &more].concat());
        let log = self.directory.path().join(format!("{name}.log"));
        self.processes.push(Process::start(name, &mut command, &log));
    }

    fn agent(&mut self, core: bool, name: &str, address: &str) {
        let join = format!("{CORE}:7401");
        self.spawn(
            core,
            name,
            &["agent", "--join", &join, "--runtime", "process", "--address", address, "--cpu", "8"],
        );
        self.wait_for_node(name, "ready");
    }

    fn near(&mut self) {
        self.agent(true, "near", CORE);
    }

    /// The command line on the servers' side.
    fn orch(&self, arguments: &[&str]) -> Output {
        let mut command = self.core.orch(arguments);
        command.env("ORCH_ADDR", format!("http://{CORE}:7400"));
        Output::of(arguments, command.output().unwrap())
    }

    #[track_caller]
    fn wait_for_node(&self, name: &str, state: &str) {
        wait_until(&format!("node {name} to be {state}"), LONG, || {
            let nodes = self.api.list("/v1/nodes")?;
            let found = nodes.iter().any(|node| node["name"] == name && node["state"] == state);
            if found { Ok(()) } else { Err(format!("{nodes:?}")) }
        });
    }

    /// Two replicas that do nothing, with some more lines of their file.
    fn run(&self, more: &str) {
        let file = self.directory.path().join("web.yaml");
        let text = format!(
            "job: web\nreplicas: 2\ncommand: [sleep, \"{}\"]\nstop_grace: 1s\n\
             resources: {{ cpu: 0.1, memory: 16Mi }}\n{more}",
            self.mark
        );
        std::fs::write(&file, text).unwrap();
        self.orch(&["run", "--detach", &file.display().to_string()]).ok();
    }

    /// The processes of the job, on whichever side.
    fn work(&self) -> Vec<u32> {
        processes_with(&["sleep", &self.mark])
    }

    #[track_caller]
    fn wait_for_work(&self, what: &str, fits: impl Fn(&[u32]) -> bool) -> Vec<u32> {
        wait_until(what, LONG, || {
            let work = self.work();
            if fits(&work) { Ok(work) } else { Err(format!("{work:?}, {:?}", self.ready())) }
        })
    }

    /// The allocations of the job.
    fn rows(&self) -> Vec<Value> {
        self.api.list("/v1/allocations?job=web").unwrap_or_default()
    }

    /// Those that take traffic.
    fn ready(&self) -> Vec<Value> {
        let mut rows = self.rows();
        rows.retain(|row| row["ready"] == true && row["state"] == "running");
        rows
    }

    #[track_caller]
    fn wait_ready_on(&self, node: &str) -> Vec<Value> {
        wait_until(&format!("two ready replicas on {node}"), LONG, || {
            let rows = self.ready();
            let there = rows.iter().filter(|row| row["node"] == node).count();
            if there == 2 && rows.len() == 2 { Ok(rows) } else { Err(format!("{rows:?}")) }
        })
    }

    /// Cuts the wire; how long it took until the node was lost.
    fn cut(&self) -> Duration {
        let began = Instant::now();
        self.edge.ip(&["link", "set", "wire", "down"]);
        self.wait_for_node("far", "lost");
        let took = began.elapsed();
        println!("from the cut to the node being lost (timeout {NODE_TIMEOUT}): {took:?}");
        took
    }

    fn heal(&self) {
        self.edge.ip(&["link", "set", "wire", "up"]);
        self.wait_for_node("far", "ready");
    }
}

fn number(name: &str) -> u32 {
    name.split('-').filter_map(|part| part.parse().ok()).next_back().unwrap_or_default()
}

fn allocations(rows: &[Value]) -> Vec<(String, String, u64)> {
    rows.iter()
        .map(|row| {
            let text = |key: &str| row[key].as_str().unwrap_or_default().to_owned();
            (text("id"), text("container_id"), row["restarts"].as_u64().unwrap_or_default())
        })
        .collect()
}

impl Drop for Split {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill();
            if std::thread::panicking() {
                process.show_log();
            }
        }
        // Work outlives its agent by design; here it must not.
        kill_processes_under(self.directory.path());
    }
}

#[test]
fn a_host_cut_off_is_replaced_and_keeps_its_work_when_it_returns() {
    let mut split = Split::start();
    split.run("");
    let before = allocations(&split.wait_ready_on("far"));
    let processes = split.work();
    assert_eq!(processes.len(), 2);
    split.near();
    split.cut();
    split.wait_ready_on("near");
    let all = split.wait_for_work("four processes on both sides", |work| work.len() == 4);
    assert!(processes.iter().all(|pid| all.contains(pid)), "the cut-off side goes on");
    split.heal();
    let left = split.wait_for_work("the wanted two", |work| work.len() == 2);
    assert_eq!(left, processes, "the older ones are kept, the replacements end");
    assert_eq!(allocations(&split.wait_ready_on("far")), before, "nothing was restarted");
}

#[test]
fn a_job_that_waits_is_not_replaced_within_its_time() {
    let mut split = Split::start();
    split.run("disconnect: { replace_after: 1m }\n");
    let before = allocations(&split.wait_ready_on("far"));
    let processes = split.work();
    split.near();
    split.cut();
    // A job that came later is placed at once: planners have had their look at this one as well.
    let file = split.directory.path().join("later.yaml");
    std::fs::write(&file, "job: later\nreplicas: 1\ncommand: [sleep, \"1000\"]\n").unwrap();
    split.orch(&["run", &file.display().to_string()]).ok();
    assert_eq!(split.work(), processes, "nothing was replaced");
    split.heal();
    assert_eq!(allocations(&split.wait_ready_on("far")), before);
    assert_eq!(split.work(), processes);
}

#[test]
fn a_cut_off_agent_stops_what_must_not_run_unseen() {
    let mut split = Split::start();
    split.run("disconnect: { stop_after: 20s }\n");
    split.wait_ready_on("far");
    let processes = split.work();
    split.near();
    let began = Instant::now();
    split.cut();
    let gone = |work: &[u32]| processes.iter().all(|pid| !work.contains(pid));
    split.wait_for_work("the cut-off ones to end by themselves", gone);
    println!("from the cut to the end of the work (stop_after 20s): {:?}", began.elapsed());
    split.wait_ready_on("near");
    let replacements = split.work();
    split.heal();
    // What was ended there is not begun anew at the cost of what runs.
    wait_until("nothing left of the job on the node that came back", LONG, || {
        let rows = split.rows();
        let there = rows.iter().all(|row| row["node"] == "near" && row["ready"] == true);
        if rows.len() == 2 && there { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    let left = split.wait_for_work("two processes", |work| work.len() == 2);
    assert_eq!(left, replacements, "the replacements are kept");
}

/// A page, through the proxy.
async fn get(client: &reqwest::Client, page: &str) -> Result<String, String> {
    let text = async {
        let answer = client.get(format!("http://{CORE}:8080{page}")).send().await?;
        answer.error_for_status()?.text().await
    };
    text.await.map(|text| text.trim().to_owned()).map_err(|error| format!("{error:?}"))
}

#[test]
fn callers_of_a_proxy_do_not_notice_that_a_host_is_gone() {
    let mut split = Split::start();
    split.near();
    let proxy = ["--proxy-addr", CORE, "--proxy-http-port", "8080", "--proxy-https-port", "0"];
    let join = format!("{CORE}:7401");
    split.spawn(true, "proxy", &[&["proxy", "--join", &join], &proxy[..]].concat());
    let path = |name: &str| split.directory.path().join(name);
    // The far replica takes a request for this page and never answers it.
    let slow = format!(
        "#!/bin/sh\n[ $ORCH_HOST = {CORE} ] || {{ touch {}; sleep 1000; }}\n\
         printf 'Content-Type: text/plain\\r\\n\\r\\n%s' $ORCH_HOST\n",
        path("taken").display()
    );
    std::fs::write(path("slow"), slow).unwrap();
    let job = format!(
        "job: web\nper: node\ncommand: [sh, -c, \"install -D {} www/cgi-bin/slow && \
         echo $ORCH_HOST >www/index.html && exec busybox httpd -f -p $PORT_HTTP -h www\"]\n\
         ports: {{ http: auto }}\nreadiness: {{ http: /, interval: 200ms }}\n\
         expose: {{ http: {{ path: / }} }}\n",
        path("slow").display()
    );
    std::fs::write(path("web.yaml"), job).unwrap();
    split.orch(&["run", &path("web.yaml").display().to_string()]).ok();

    let seen: Arc<Mutex<Vec<Result<String, String>>>> = Arc::default();
    let notes = seen.clone();
    let runtime = split.core.runtime();
    orch::env::tls::install_provider();
    let client = reqwest::Client::builder().no_proxy().timeout(LONG).build().unwrap();
    let caller = client.clone();
    let calls = runtime.spawn(async move {
        loop {
            let answer = get(&caller, "/").await;
            notes.lock().unwrap().push(answer);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let wait_for = |what: &str, host: &str, wanted: usize| {
        wait_until(what, LONG, || {
            let seen = seen.lock().unwrap();
            let count = seen.iter().filter(|answer| answer.as_deref() == Ok(host)).count();
            if count >= wanted { Ok(()) } else { Err(format!("{count}, last {:?}", seen.last())) }
        });
        seen.lock().unwrap().clear();
    };
    // What comes before the job is ready may fail.
    wait_for("the far replica to answer", EDGE, 20);
    let taken = path("taken");
    let under_way = runtime.spawn(async move {
        loop {
            let answer = get(&client, "/cgi-bin/slow").await;
            if taken.exists() {
                break answer;
            }
        }
    });
    wait_until("the far replica to take a request", LONG, || {
        std::fs::metadata(path("taken")).map_err(|error| error.to_string())
    });
    split.cut();
    assert_eq!(runtime.block_on(under_way).unwrap().as_deref(), Ok(CORE));
    wait_until("only the near replica to answer", LONG, || {
        let seen = seen.lock().unwrap();
        let last = seen.iter().rev().take(200).filter(|answer| answer.as_deref() == Ok(CORE));
        if last.count() == 200 { Ok(()) } else { Err(format!("{:?}", seen.last())) }
    });
    calls.abort();
    let failed: Vec<_> = seen.lock().unwrap().iter().filter_map(|one| one.clone().err()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}
