//! Unchanged client libraries, through the loss of the leader and their own restart.
//!
//! Each has a driver, `with_….py` or `.cjs`, whose arguments are the servers and the framework's
//! ID, which is empty at first. In its working directory it executes and deletes the files
//! `*.order`: `{name, script}` launches a task, `{kill: STATUS}` kills one. It appends `{framework}`
//! and `{name, status}` to the file `events`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use orch::limits::API_HEAD_TIMEOUT_MS;
use serde_json::{Value, json};

use super::master::assert_all_name_the_leader;
use super::{MESOS_PORT, ZOOKEEPER_PORT, assert_status, orch, server};
use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, Process, wait_until};

const INSTALLED: &str = env!("CARGO_TARGET_TMPDIR");

struct Driver {
    program: String,
    script: &'static str,
    servers: String,
    directory: PathBuf,
    process: Option<Process>,
}

impl Driver {
    fn new(cluster: &Cluster, program: &str, script: &'static str, port: u16) -> Self {
        let directory = cluster.path().join("drivers").join(script);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("events"), "").unwrap();
        // The first is a follower, which redirects.
        let servers = ["s3", "s2", "s1"].map(|name| cluster.member(name).address.port(port));
        let servers = servers.map(|address| address.to_string()).join(",");
        Self { program: program.to_owned(), script, servers, directory, process: None }
    }

    fn start(&mut self) {
        let mut command = Command::new(&self.program);
        command
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/mesos").join(self.script))
            .arg(&self.servers)
            .arg(self.framework_ids().pop().unwrap_or_default())
            .env("NODE_PATH", format!("{INSTALLED}/mesos-js/node_modules"))
            .env("no_proxy", "*")
            .current_dir(&self.directory);
        self.process = Some(Process::start(self.script, &mut command, &self.directory.join("log")));
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.join(file)).unwrap_or_default()
    }

    fn events(&self) -> Vec<Value> {
        self.read("events").lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn framework_ids(&self) -> Vec<String> {
        self.events().iter().filter_map(|one| one["framework"].as_str().map(Into::into)).collect()
    }

    fn order(&self, name: &str, order: &Value) {
        let path = self.directory.join(name);
        fs::write(&path, order.to_string()).unwrap();
        fs::rename(&path, path.with_extension("order")).unwrap();
    }

    /// Launches a task that records its start, and runs until [`Self::finish`].
    fn launch(&self, name: &str) {
        let script = format!(
            "cd {}; echo {name} >>starts; for i in $(seq 2000); do \
             test -e {name}.end && exit 0; sleep 0.3; done; exit 1",
            self.directory.display()
        );
        self.order(name, &json!({ "name": name, "script": script }));
    }

    fn finish(&self, name: &str) {
        fs::write(self.directory.join(name).with_extension("end"), "").unwrap();
    }

    /// Waits for a state of a task; only `TASK_RUNNING` may come before it.
    #[track_caller]
    fn wait_for(&mut self, name: &str, state: &str) -> Value {
        let status = wait_until(&format!("{state} of {name} in {}", self.script), LONG, || {
            assert!(self.process.as_mut().unwrap().is_running(), "{} has ended", self.script);
            let own = self.events().into_iter().filter(|event| event["name"] == name);
            own.map(|mut event| event["status"].take())
                .find(|status| status["state"] == state || status["state"] != "TASK_RUNNING")
                .ok_or_else(|| self.read("events"))
        });
        assert_status(&status, state, name);
        status
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(process) = self.process.as_ref().filter(|_| std::thread::panicking()) {
            process.show_log();
        }
    }
}

fn three_servers(runtime: &str) -> Cluster {
    let mut cluster = Cluster::empty();
    for name in ["s1", "s2", "s3"] {
        server(&mut cluster, name, &["--mesos-zk-path", "/mesos"]);
    }
    cluster.wait_for_voters(3);
    let root = cluster.path().join("drivers");
    fs::create_dir(&root).unwrap();
    cluster.agent("n1", &["--runtime", runtime, "--volume-root", root.to_str().unwrap()]);
    cluster
}

fn run_through_failures(cluster: &mut Cluster, drivers: &mut [Driver]) {
    let first = ["ends-in-election", "ends-in-restart", "killed"];
    // pymesos finds no master if it starts before the znode's parent exists.
    let mut servers = cluster.servers();
    let (leader, old_znode) = assert_all_name_the_leader(cluster, &servers);
    for driver in &mut *drivers {
        for name in first {
            driver.launch(name);
        }
        driver.start();
    }
    for driver in &mut *drivers {
        for name in first {
            driver.wait_for(name, "TASK_RUNNING");
        }
    }

    cluster.kill(&leader);
    servers.retain(|name| *name != leader);
    for driver in &*drivers {
        driver.finish("ends-in-election");
    }
    // pymesos reads each znode only once.
    assert!(assert_all_name_the_leader(cluster, &servers).1 > old_znode);
    for driver in &mut *drivers {
        driver.wait_for("ends-in-election", "TASK_FINISHED");
        driver.launch("new-leader");
    }
    for driver in &mut *drivers {
        driver.wait_for("new-leader", "TASK_RUNNING");
        driver.process = None;
        driver.finish("ends-in-restart");
        driver.finish("restarted");
        driver.launch("restarted");
        driver.start();
    }
    for driver in &mut *drivers {
        driver.wait_for("restarted", "TASK_FINISHED");
        let running = driver.wait_for("killed", "TASK_RUNNING");
        driver.order("kill", &json!({ "kill": running }));
        driver.finish("new-leader");
    }
    for driver in drivers {
        driver.wait_for("ends-in-restart", "TASK_FINISHED");
        driver.wait_for("new-leader", "TASK_FINISHED");
        driver.wait_for("killed", "TASK_KILLED");
        let mut starts: Vec<String> = driver.read("starts").lines().map(Into::into).collect();
        starts.sort();
        assert_eq!(starts, [&first[..], &["new-leader", "restarted"]].concat());
        let ids = driver.framework_ids();
        assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    }
}

#[test]
fn mesoshttp_and_mesos_framework_lose_and_repeat_no_task() {
    let mut cluster = three_servers("process");
    let python = format!("{INSTALLED}/mesos-python/bin/python");
    let mut drivers = [
        Driver::new(&cluster, &python, "with_mesoshttp.py", MESOS_PORT),
        Driver::new(&cluster, "node", "with_mesos_framework.cjs", MESOS_PORT),
        Driver::new(&cluster, "node", "with_protobuf.cjs", MESOS_PORT),
    ];
    run_through_failures(&mut cluster, &mut drivers);
}

#[test]
#[ignore = "needs Python 3.10: scripts/test --slow mesos"]
fn task_processing_follows_the_znode_and_loses_and_repeats_no_task() {
    require_image();
    let mut cluster = three_servers("docker");
    orch(&cluster, "project create batch").ok();
    let python = format!("{INSTALLED}/task-processing/bin/python");
    let driver = Driver::new(&cluster, &python, "with_task_processing.py", ZOOKEEPER_PORT);
    let mut drivers = [driver];
    run_through_failures(&mut cluster, &mut drivers);

    // pymesos keeps one connection for its calls, and loses a call if that was closed as idle.
    let [driver] = &mut drivers;
    driver.launch("idle");
    let running = driver.wait_for("idle", "TASK_RUNNING");
    std::thread::sleep(Duration::from_millis(2 * API_HEAD_TIMEOUT_MS));
    driver.order("kill", &json!({ "kill": running }));
    driver.wait_for("idle", "TASK_KILLED");
}
