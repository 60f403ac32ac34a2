//! What people take over from Compose files and shells: reservations and limits, options of
//! containers, files of variables, and job files in other encodings.

use std::fs;

use serde_json::{Value, json};

use crate::support::docker::{inspect, require_image};
use crate::support::{Cluster, LONG, wait_until};

fn container(cluster: &Cluster, job: &str) -> Value {
    let rows = cluster.wait_healthy(job, 1);
    inspect(rows[0]["container_id"].as_str().unwrap())
}

#[test]
fn a_container_reserves_cpu_and_is_capped_by_limits() {
    let cluster = Cluster::single("docker");
    let image = require_image();
    let web = |keys: &str| {
        format!(
            "job: web\nreplicas: 1\nimage: {image}\ncommand: [sleep, '1000']\n\
             stop_signal: SIGKILL\n{keys}\n"
        )
    };
    cluster.run(&web("resources: { cpu: 0.01, memory: 16Mi }")).ok();
    let host = &container(&cluster, "web")["HostConfig"];
    assert_eq!((&host["NanoCpus"], &host["CpuShares"]), (&json!(0), &json!(10)));
    assert_eq!(host["Memory"], 16 << 20);

    let keys = "resources: { cpu: 0.5, memory: 16Mi }\nlimits: { cpu: 1, memory: 32Mi }";
    let file = cluster.job_file(&web(keys));
    let plan = cluster.orch(&["plan", &file]).ok();
    plan.says(&["+ limits.cpu: 1", "+ limits.memory: 32Mi", "resources.cpu: 0.01 -> 0.5"]);
    cluster.run(&web(keys)).ok();
    let host = &container(&cluster, "web")["HostConfig"];
    assert_eq!((&host["NanoCpus"], &host["CpuShares"]), (&json!(1_000_000_000), &json!(512)));
    assert_eq!((&host["Memory"], &host["MemoryReservation"]), (&json!(32 << 20), &json!(16 << 20)));
    cluster.orch(&["inspect", "web"]).ok().says(&["resources:", "limits:", "memory: 32Mi"]);
    let shown = "Each replica reserves cpu 0.5, memory 16Mi; limits: cpu 1, memory 32Mi";
    cluster.orch(&["status", "web"]).ok().says(&[shown]);
    wait_until("its usage with both", LONG, || {
        let top = cluster.orch(&["top", "web", "--once"]).ok();
        let both = top.stdout.contains("/0.5-1") && top.stdout.contains("/16Mi-32Mi");
        if both { Ok(()) } else { Err(top.to_string()) }
    });

    // More than the node has is no limit; the engine would refuse it.
    cluster.run(&web("limits: { cpu: 1000 }")).ok();
    assert_eq!(container(&cluster, "web")["HostConfig"]["NanoCpus"], 0);
}

#[test]
fn a_container_has_the_options_of_its_service() {
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "docker", "--allow-privileged"]);
    let image = require_image();
    let script = "ulimit -n; grep -c . /dev/null; df -k /dev/shm | tail -1 | awk '{print $2}'; \
                  cat /proc/sys/net/core/somaxconn /proc/sys/net/ipv4/neigh/eth0/app_solicit; \
                  grep db /etc/hosts; cat /etc/resolv.conf; \
                  id -G; stat -c %a /run; ls /dev/fuse; cat /proc/1/comm; exec sleep 1000";
    cluster
        .run(&format!(
            "job: web\nreplicas: 1\nimage: {image}\ncommand: [sh, -c, \"{script}\"]\n\
             stop_signal: SIGKILL\nports: ['127.0.0.1::80']\nulimits: {{ nofile: 4096 }}\n\
             shm_size: 8m\nsysctls: [net.core.somaxconn=1234, net.ipv4.neigh.eth0.app_solicit=4321]\n\
             extra_hosts: ['db:10.0.0.5']\n\
             dns: 10.0.0.53\ndns_search: a.example\ngroup_add: ['1234']\n\
             tmpfs: '/run:size=1m,mode=711'\ndevices: [/dev/fuse]\ninit: true\n\
             pids_limit: 100\ncpuset: 0\ncpu_shares: 300\nlabels: {{ traefik.enable: 'true' }}\n"
        ))
        .ok();
    let found = container(&cluster, "web");
    let host = &found["HostConfig"];
    for (key, value) in [
        ("PidsLimit", json!(100)),
        ("CpusetCpus", json!("0")),
        ("CpuShares", json!(300)),
        ("Privileged", json!(false)),
    ] {
        assert_eq!(host[key], value, "{key}");
    }
    assert_eq!(host["PortBindings"]["80/tcp"][0]["HostIp"], "127.0.0.1");
    assert_eq!(found["Config"]["Labels"]["traefik.enable"], "true");
    cluster.orch(&["ps", "web"]).ok().says(&["port-80=127.0.0.1:"]);
    let printed = wait_until("all of its output", LONG, || {
        let logs = cluster.orch(&["logs", "web"]).ok();
        if logs.stdout.contains("init") { Ok(logs.stdout) } else { Err(logs.stdout) }
    });
    for line in ["4096", "8192", "1234", "4321", "nameserver 10.0.0.53", "search a.example", "711"]
    {
        assert!(printed.lines().any(|found| found.contains(line)), "{line} in {printed}");
    }
    assert!(printed.contains("10.0.0.5") && printed.contains("/dev/fuse"), "{printed}");
}

#[test]
fn privileged_containers_and_devices_need_the_operators_consent() {
    let cluster = Cluster::single("docker");
    let image = require_image();
    for (keys, option) in [("privileged: true", "privileged"), ("devices: [/dev/fuse]", "devices")]
    {
        let text = format!("job: web\nreplicas: 1\nimage: {image}\n{keys}\n");
        let said = format!("no {option} without --allow-privileged");
        cluster.submit(&text).says(&[&said]);
        cluster.orch(&["status", "web"]).ok().says(&[&said]);
    }
}

#[test]
fn variables_come_from_files_beside_the_job_file() {
    let cluster = Cluster::single("process");
    let directory = cluster.path().join("shop");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("app.env"), "COLOR=blue\nSIZE='a $b'\n").unwrap();
    let text = "job: once\ncommand: [sh, -c, 'echo is $COLOR $SIZE $MODE']\n\
                env_file: app.env\nenvironment: { MODE: prod }\n";
    let file = directory.join("once.yaml");
    fs::write(&file, text).unwrap();
    let file = file.display().to_string();
    cluster.orch(&["plan", &file, "--show-passwords"]).ok().says(&["+ environment.COLOR: blue"]);
    cluster.orch(&["run", &file]).ok();
    cluster.orch(&["logs", "once"]).ok().says(&["is blue a $b prod"]);
    let headers = [("Content-Type", "application/yaml")];
    let sent = cluster.http("s1").send("POST", "/v1/jobs", &headers, text.into()).unwrap();
    assert_eq!(sent.status, 422, "{}", sent.text());
    assert!(sent.text().contains("which the API can't read"), "{}", sent.text());
}

#[test]
fn a_job_file_of_another_shell_and_of_compose_is_understood_or_warned_about() {
    let cluster = Cluster::single("process");
    let text = "job: wide\r\ncommand: [sh, -c, 'echo é']\r\n";
    let wide: Vec<u8> =
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let file = cluster.path().join("wide.yaml");
    fs::write(&file, &wide).unwrap();
    cluster.orch(&["run", &file.display().to_string()]).ok();
    cluster.orch(&["logs", "wide"]).ok().says(&["é"]);
    let headers = [("Content-Type", "application/yaml")];
    cluster.http("s1").send("POST", "/v1/plan", &headers, wide).unwrap().ok();

    let text = "job: admin\ncommand: ['true']\nenvironment: { PASSWORD: '${PW}' }\n";
    cluster.orch(&["run", &cluster.job_file(text)]).code(1).says(&["would be the text ${PW}"]);
    let refused = cluster.http("s1").send("POST", "/v1/jobs", &headers, text.as_bytes().to_vec());
    assert!(refused.unwrap().text().contains("would be the text ${PW}"));
    let file = cluster.job_file(
        "job: admin\ncommand: [sh, -c, 'echo $$PASSWORD']\n\
         environment: { LOGIN: '${ADMIN:-admin}', SHELL_HOME: x }\n",
    );
    let reported = ["warning: command has $$;", "environment.LOGIN has a variable"];
    cluster.orch(&["plan", &file]).ok().says(&reported);
    cluster.orch(&["run", &file, "--detach"]).ok().says(&reported);
    let file = cluster.job_file("job: fine\ncommand: [sh, -c, 'echo ${HOME} $$']\n");
    let plan = cluster.orch(&["plan", &file]).ok();
    assert!(!plan.to_string().contains("warning"), "{plan}");
}

#[test]
fn a_batch_job_that_fails_has_run_once() {
    let cluster = Cluster::single("process");
    let runs = cluster.path().join("runs");
    let script = format!("echo run >>{}; exit 3", runs.display());
    let file = cluster.job_file(&format!("job: wrong\ncommand: [sh, -c, '{script}']\n"));
    cluster.orch(&["run", &file]).code(1).says(&["wrong"]);
    assert_eq!(fs::read_to_string(&runs).unwrap(), "run\n");
    let file =
        cluster.job_file(&format!("job: again\nretries: 1\ncommand: [sh, -c, '{script}']\n"));
    cluster.orch(&["run", &file]).code(1);
    assert_eq!(fs::read_to_string(&runs).unwrap(), "run\n".repeat(3));
}

#[test]
fn a_process_has_a_weight_limits_and_groups() {
    let cluster = Cluster::single("process");
    let script = "ulimit -n; grep Cpus_allowed_list /proc/self/status; id -G; cat /proc/self/cgroup; \
                  exec sleep 1000";
    cluster
        .run(&format!(
            "job: web\nreplicas: 1\ncommand: [sh, -c, \"{script}\"]\nuser: nobody\n\
             resources: {{ cpu: 0.5 }}\nlimits: {{ cpu: 1 }}\nulimits: {{ nofile: 333 }}\n\
             cpuset: 0\ngroup_add: ['1234']\npids_limit: 50\n"
        ))
        .ok();
    let printed = wait_until("all of its output", LONG, || {
        let logs = cluster.orch(&["logs", "web"]).ok();
        if logs.stdout.contains(":memory:") || logs.stdout.contains("0::/orch") {
            Ok(logs.stdout)
        } else {
            Err(logs.stdout)
        }
    });
    let lines: Vec<&str> = printed.lines().collect();
    assert!(lines.contains(&"333") && lines.contains(&"Cpus_allowed_list:\t0"), "{printed}");
    assert!(lines.iter().any(|line| line.ends_with(" 1234")), "{printed}");
    let root = std::path::Path::new("/sys/fs/cgroup");
    let v2 = root.join("cgroup.controllers").exists();
    let file = |controller: &str, name: &str| {
        let found = printed.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_it = v2 || controllers.split(',').any(|name| name == controller);
            is_it.then_some(path.trim_start_matches('/'))
        });
        let base = if v2 { root.to_owned() } else { root.join(controller) };
        fs::read_to_string(base.join(found.unwrap()).join(name)).unwrap().trim().to_owned()
    };
    let (weight, expected) = if v2 { ("cpu.weight", "50") } else { ("cpu.shares", "512") };
    assert_eq!(file("cpu", weight), expected);
    let (quota, expected) =
        if v2 { ("cpu.max", "100000 100000") } else { ("cpu.cfs_quota_us", "100000") };
    assert_eq!(file("cpu", quota), expected);
    assert_eq!(file("pids", "pids.max"), "50");
}

#[test]
fn all_checks_of_a_task_must_pass() {
    let cluster = Cluster::single("process");
    let flag = cluster.path().join("flag");
    cluster.submit(&format!(
        "job: web\nreplicas: 1\ncommand: sleep 1000\nstop_grace: 1s\n\
         readiness:\n  - {{ command: 'true', interval: 200ms }}\n\
         \x20 - {{ command: test -e {}, interval: 200ms }}\n",
        flag.display()
    ));
    wait_until("the second check to fail", LONG, || {
        let rows = cluster.allocations("web")?;
        let message = rows.first().map(|row| row["message"].to_string()).unwrap_or_default();
        if message.contains("test (hidden)") { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    assert_eq!(cluster.ps("web")[0]["ready"], false);
    fs::write(&flag, "").unwrap();
    wait_until("both to pass", LONG, || {
        let rows = cluster.allocations("web")?;
        if rows[0]["ready"] == true { Ok(()) } else { Err(format!("{rows:?}")) }
    });
}
