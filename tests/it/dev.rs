//! `orch dev`: everything in one process.

use std::process::Command;

use rustix::process::Signal;

use crate::support::docker::{containers_of, require_image};
use crate::support::{Cluster, Http, LONG, LoopbackAddress, Process, SHORT, orch_with, wait_until};

struct Dev {
    process: Process,
    api: String,
    directory: tempfile::TempDir,
}

impl Dev {
    fn start(address: LoopbackAddress, more: &[&str]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), address, more)
    }

    /// With `directory` for its log and for what is thrown away.
    fn start_in(directory: tempfile::TempDir, address: LoopbackAddress, more: &[&str]) -> Self {
        let api = address.port(7400).to_string();
        let rpc = address.port(7401).to_string();
        let mut command = Command::new(crate::support::program());
        command.args(["dev", "--api-addr", &api, "--rpc-addr", &rpc]).args(more);
        command.env("TMPDIR", directory.path()).current_dir(directory.path());
        let process = Process::start("dev", &mut command, &directory.path().join("log"));
        let http = Http::new(&api);
        let mut dev = Self { process, api, directory };
        wait_until("dev to be ready", SHORT, || {
            assert!(dev.process.is_running(), "{}", dev.process.log());
            let reply = http.try_get("/readyz")?;
            if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
        });
        dev
    }

    fn orch(&self, arguments: &[&str]) -> crate::support::Output {
        orch_with(&[("ORCH_ADDR", &format!("http://{}", self.api))], arguments, b"")
    }

    /// The containers of what runs.
    fn containers(&self) -> Vec<String> {
        let rows = self.orch(&["ps", "-o", "json"]).ok().json();
        let ids = rows.as_array().unwrap().iter().map(|row| row["container_id"].as_str().unwrap());
        ids.map(str::to_owned).collect()
    }

    fn file(&self, text: &str) -> String {
        let path = self.directory.path().join("job.yaml");
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }
}

#[test]
fn without_a_data_dir_it_leaves_nothing_behind() {
    let address = LoopbackAddress::next();
    let mut dev = Dev::start(address, &["--runtime", "docker"]);
    let image = require_image();
    let file = dev.file(&format!(
        "job: short\nreplicas: 2\nimage: {image}\ncommand: sleep 1000\nstop_signal: SIGKILL\n"
    ));
    dev.orch(&["run", &file]).ok();
    let ids = dev.containers();
    assert_eq!(ids.len(), 2);
    dev.process.signal(Signal::TERM);
    let status = dev.process.wait(LONG);
    assert!(status.success(), "{status}: {}", dev.process.log());
    for id in ids {
        assert!(!crate::support::docker::runs(&id), "{id} runs on");
    }
}

#[test]
fn what_a_killed_one_has_left_ends_with_the_next_one() {
    let address = LoopbackAddress::next();
    let mut dev = Dev::start(address, &["--runtime", "docker"]);
    let image = require_image();
    let file = dev.file(&format!(
        "job: orphan\nreplicas: 1\nimage: {image}\ncommand: sleep 1000\nstop_signal: SIGKILL\n"
    ));
    dev.orch(&["run", &file]).ok();
    let [id] = &dev.containers()[..] else { panic!("one replica") };
    dev.process.kill();
    assert!(crate::support::docker::runs(id));

    let next = Dev::start_in(dev.directory, address, &["--runtime", "docker"]);
    wait_until("the next one to clean up", LONG, || {
        let entries = std::fs::read_dir(next.directory.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let left: Vec<_> = names.filter(|name| name.starts_with("orch-dev-")).collect();
        if left.len() == 1 { Ok(()) } else { Err(left.join(" ")) }
    });
    assert!(!crate::support::docker::runs(id), "{}", next.process.log());
    assert!(next.containers().is_empty());
}

#[test]
fn with_a_data_dir_work_runs_on_and_is_found_again() {
    let address = LoopbackAddress::next();
    let data = tempfile::tempdir().unwrap();
    let path = data.path().display().to_string();
    let flags = ["--runtime", "docker", "--data-dir", &path];
    let mut dev = Dev::start(address, &flags);
    let image = require_image();
    let file = dev.file(&format!(
        "job: long\nreplicas: 1\nimage: {image}\ncommand: sleep 1000\nstop_signal: SIGKILL\n"
    ));
    dev.orch(&["run", &file]).ok();
    let id = |dev: &Dev| {
        let rows = dev.orch(&["ps", "long", "-o", "json"]).ok().json();
        rows[0]["container_id"].as_str().unwrap_or_default().to_owned()
    };
    let before = id(&dev);
    dev.process.signal(Signal::TERM);
    dev.process.wait(LONG);
    assert!(crate::support::docker::runs(&before), "it ended with dev");
    let dev = Dev::start(address, &flags);
    wait_until("it to be adopted", LONG, || {
        let rows = Http::new(&dev.api).read("/v1/allocations?job=long")?["items"].take();
        if rows[0]["state"] == "running" { Ok(()) } else { Err(rows.to_string()) }
    });
    assert_eq!(id(&dev), before);
    dev.orch(&["stop", "long", "--purge"]).ok();
    wait_until("it to end", LONG, || {
        if crate::support::docker::runs(&before) { Err("it runs".to_owned()) } else { Ok(()) }
    });
    // dev ends with this test, before it may forget the job and remove what has ended.
    let _ = crate::support::docker::docker(&["rm", "--force", &before]);
}

#[test]
fn host_paths_are_those_below_the_directory_it_is_started_in() {
    let mut dev = Dev::start(LoopbackAddress::next(), &["--runtime", "docker"]);
    let compose = |directory: &std::path::Path| {
        std::fs::create_dir(directory.join("www")).unwrap();
        std::fs::write(directory.join("www/page"), "a page\n").unwrap();
        let file = directory.join("compose.yaml");
        let text = format!(
            "name: devpaths\nservices: {{ web: {{ image: '{}', command: sleep 1000, stop_signal: SIGKILL, \
             network_mode: none, volumes: ['./www:/www', './new:/new'] }} }}\n",
            require_image()
        );
        std::fs::write(&file, text).unwrap();
        file.display().to_string()
    };
    dev.orch(&["run", &compose(dev.directory.path())]).ok();
    let page = ["exec", "-p", "devpaths", "web", "--", "sh", "-c", "cat /www/page; echo x >/new/x"];
    assert_eq!(dev.orch(&page).ok().stdout, "a page\n");
    assert_eq!(std::fs::read(dev.directory.path().join("new/x")).unwrap(), b"x\n");
    let elsewhere = tempfile::tempdir().unwrap();
    let refused =
        dev.orch(&["run", &compose(elsewhere.path()), "-p", "develsewhere", "--send-files=false"]);
    assert_eq!(refused.code, 1, "{refused}");
    refused.says(&[
        "outside --volume-root; start the agent of a node that has it with this flag",
        "add --send-files",
    ]);
    let file = elsewhere.path().join("compose.yaml").display().to_string();
    dev.orch(&["plan", &file, "-p", "develsewhere"]).ok().says(&["add --send-files"]);
    dev.orch(&["plan", &file, "-p", "devnew"]).code(1).says(&["add :ro to send them"]);

    // A stored version would create a directory where a file appears.
    let file = dev.directory.path().join("compose.yaml");
    let new = dev.directory.path().join("new");
    std::fs::remove_dir_all(&new).unwrap();
    std::fs::write(&new, "a file\n").unwrap();
    let run = ["run", file.to_str().unwrap()];
    dev.orch(&["restart", "-p", "devpaths", "web"]).ok();
    // The guard restarts nothing, and stays without the file.
    let plan = dev.orch(&["plan", run[1], "-o", "json"]).ok().json();
    assert_eq!(plan[0]["in_place"], true, "{plan}");
    dev.orch(&run).ok();
    std::fs::remove_file(&new).unwrap();
    dev.orch(&run).ok();
    let command = ["exec", "--new", "-p", "devpaths", "web", "--", "true"];
    dev.orch(&command).says(&["new does not exist on this node"]);
    std::fs::create_dir(&new).unwrap();
    dev.orch(&command).says(&["must be a file, but is a directory on this node"]);
    // Only then does it remove its containers.
    dev.process.signal(Signal::TERM);
    dev.process.wait(LONG);
}

#[test]
fn it_binds_to_loopback_alone() {
    let output = orch_with(&[], &["dev", "--api-addr", "0.0.0.0:0"], b"");
    assert_ne!(output.code, 0, "{output}");
    output.says(&["loopback"]);
}

#[test]
fn a_server_can_be_an_agent_too() {
    let mut cluster = Cluster::empty();
    cluster.server("s1", &["--agent", "--runtime", "process"]);
    cluster.wait_for_voters(1);
    cluster.run("job: both\ncommand: [sh, -c, 'exit 0']\n");
    assert!(containers_of(&[], false).is_empty());
}
