//! What tasks get from their host: control groups, and nothing of the agent's own state. The same
//! under systemd and with cgroup v2 is in `tests/slow/systemd-host`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal};

use crate::support::docker::{inspect, require_image};
use crate::support::{Cluster, LONG, SHORT, wait_until};

/// The process of a job's only replica.
fn process_of(cluster: &Cluster, job: &str) -> i32 {
    let rows = cluster.wait_healthy(job, 1);
    let handle = rows[0]["container_id"].as_str().unwrap();
    let pid = handle.strip_prefix("pid:").map(str::to_owned);
    pid.unwrap_or_else(|| inspect(handle)["State"]["Pid"].to_string()).parse().unwrap()
}

/// The parent group of a task, and the task's weight in it.
fn weight_of(pid: i32) -> (String, u64) {
    let root = Path::new("/sys/fs/cgroup");
    let is_v2 = root.join("cgroup.controllers").exists();
    let (controller, file) = if is_v2 { ("", "cpu.weight") } else { ("cpu", "cpu.shares") };
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let mut groups = groups.lines().map(|line| line.splitn(3, ':').collect::<Vec<_>>());
    let fields = groups.find(|fields| fields[1].split(',').any(|name| name == controller)).unwrap();
    let parts: Vec<_> = fields[2].split('/').collect();
    let file = root.join(controller).join(parts[1]).join(parts[2]).join(file);
    (parts[1].to_owned(), fs::read_to_string(file).unwrap().trim().parse().unwrap())
}

#[test]
fn containers_and_processes_have_one_parent_and_one_scale() {
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--cpu", "4"]);
    let job = |name: &str, keys: &str| {
        let text = format!("job: {name}\nreplicas: 1\ncommand: sleep 1000\nstop_signal: SIGKILL\n");
        cluster.run(&format!("{text}{keys}\n")).ok();
        weight_of(process_of(&cluster, name))
    };
    let container = job("large", &format!("image: {}\nresources: {{ cpu: 2 }}", require_image()));
    let process = job("small", "resources: { cpu: 0.25 }");
    assert_eq!(container, (process.0, process.1 * 8));
}

/// This program behind a shell that changes all that a process inherits.
fn with_odd_state(dir: &Path) -> PathBuf {
    let path = dir.join("odd-orch");
    let script = format!(
        "#!/bin/sh\numask 077\nulimit -S -n 300\nulimit -S -f 900000\nexec 9</dev/null\n\
         exec nice -n 3 taskset -c 0 env --ignore-signal=HUP,INT,USR2 --block-signal=USR1 {} \"$@\"\n",
        crate::support::program().display()
    );
    fs::write(&path, script).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

#[test]
fn tasks_and_commands_have_nothing_of_their_agents_state() {
    let mut cluster = Cluster::start(1);
    fs::set_permissions(cluster.path(), fs::Permissions::from_mode(0o711)).unwrap();
    cluster.add_agent("n1", &["--runtime", "process"]);
    cluster.set_binary("n1", Some(with_odd_state(cluster.path())));
    cluster.start_member("n1");
    let keys = "command: sleep 1000\nuser: nobody\nstop_signal: SIGINT\nstop_grace_period: 1h";
    cluster.run(&format!("job: web\nreplicas: 1\n{keys}\n")).ok();
    let task = process_of(&cluster, "web");
    let first_cpus = fs::read_to_string("/proc/1/status").unwrap();
    let first_cpus = first_cpus.lines().find(|line| line.starts_with("Cpus_allowed_list")).unwrap();
    for process in [task.to_string(), "self".to_owned()] {
        let files = ["status", "limits", "stat"].map(|file| format!("/proc/{process}/{file}"));
        let printed = cluster.orch(&["exec", "web", "--", "cat", &files[0], &files[1], &files[2]]);
        let printed = printed.ok().stdout;
        let value = |name: &str| {
            let rest = printed.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            rest.split_whitespace().next().unwrap()
        };
        // The C library keeps two higher signals for itself.
        assert!(value("SigIgn:").ends_with("0000000"), "{printed}");
        assert_eq!((value("SigBlk:"), value("Umask:")), ("0000000000000000", "0022"));
        assert_eq!(value("Max file size"), "unlimited");
        assert_ne!(value("Max open files"), "300");
        assert!(printed.contains(first_cpus), "{printed}");
        assert_eq!(printed.lines().last().unwrap().split(' ').nth(18), Some("0"), "its nice value");
    }
    assert_eq!(fs::read_dir(format!("/proc/{task}/fd")).unwrap().count(), 3);
    let script = "test ! -e /proc/$$/fd/9 && echo written >/dev/stdout";
    cluster.orch(&["exec", "web", "--", "sh", "-c", script]).ok().says(&["written"]);
    // An ignored signal would take an hour.
    cluster.orch(&["stop", "web"]).ok();
}

#[test]
fn a_task_that_its_host_stops_gets_its_signal_and_has_not_succeeded() {
    let cluster = Cluster::single("process");
    let script = "trap 'echo saved; exit 0' USR1; echo ready; while :; do sleep 0.1; done";
    let keys = "stop_signal: SIGUSR1\nretries: 0";
    cluster.submit(&format!("job: sum\n{keys}\ncommand: [sh, -c, \"{script}\"]\n")).ok();
    let has = |command: &str, text: &str| {
        wait_until(text, LONG, || {
            let printed = cluster.orch(&[command, "sum"]).stdout;
            if printed.contains(text) { Ok(()) } else { Err(printed) }
        });
    };
    has("logs", "ready");
    let handle = cluster.ps("sum")[0]["container_id"].as_str().unwrap().replace("pid:", "");
    let stat = fs::read_to_string(format!("/proc/{handle}/stat")).unwrap();
    let shim = Pid::from_raw(stat.split(' ').nth(3).unwrap().parse().unwrap()).unwrap();
    rustix::process::kill_process(shim, Signal::TERM).unwrap();
    has("status", "stopped by its host");
    has("logs", "saved");
}

/// `orch setup` waits for the status of the unit.
#[test]
fn an_agent_tells_systemd_until_it_has_registered_and_saves_the_services_at_its_exit() {
    let mut cluster = Cluster::start(1);
    let path = cluster.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(SHORT)).unwrap();
    let status = || {
        let mut message = [0; 256];
        let length = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).lines().next().unwrap().to_owned()
    };
    let address = cluster.add_agent("n1", &["--runtime", "process"]);
    cluster.arguments("n1").push(format!("--dns-addr={}", address.port(5353)));
    cluster.set_environment("n1", "NOTIFY_SOCKET", path.to_str());
    cluster.start_member("n1");
    assert_eq!(status(), "STATUS=joining the cluster");
    assert_eq!(status(), "STATUS=");
    assert_eq!(cluster.http("s1").get("/v1/nodes/n1").status, 200);

    // The periodic save comes later, and not without a change.
    let services = cluster.member("n1").data_dir.join("services");
    let _ = fs::remove_file(&services);
    cluster.stop("n1");
    assert!(services.exists());
}
