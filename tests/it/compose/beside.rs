//! A file with all keys, run here and by docker-compose: both engines' containers are the same, by what
//! `docker inspect` and the services themselves say.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value, json};

use crate::support::docker::{Volumes, docker, inspect, networks, require_image};
use crate::support::{Cluster, LONG, wait_until};

/// Variables of the file, for a run of its own.
fn variables(project: &str, net: u8) -> BTreeMap<&'static str, String> {
    let port = TcpListener::bind("0.0.0.0:0").unwrap().local_addr().unwrap().port();
    BTreeMap::from([
        ("IMAGE", require_image().to_owned()),
        ("PROJECT", project.to_owned()),
        ("PORT", port.to_string()),
        ("NET", net.to_string()),
    ])
}

/// The application as docker-compose runs it.
struct Reference<'d> {
    directory: &'d Path,
    project: String,
    variables: BTreeMap<&'static str, String>,
}

impl Reference<'_> {
    #[track_caller]
    fn call(&self, arguments: &[&str]) {
        let done = Command::new("docker-compose")
            .args(["--project-name", &self.project, "--file", "compose.yaml"])
            .args(arguments)
            .current_dir(self.directory)
            .envs(&self.variables)
            .output()
            .expect("docker-compose runs");
        let said = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "docker-compose {arguments:?}: {said}");
    }
}

impl Drop for Reference<'_> {
    fn drop(&mut self) {
        let down = ["down", "--volumes", "--timeout", "1"];
        let _ = Command::new("docker-compose")
            .args(["--project-name", &self.project, "--file", "compose.yaml"])
            .args(down)
            .current_dir(self.directory)
            .envs(&self.variables)
            .output();
    }
}

/// Settings of the host that a service has.
const HOST: [&str; 24] = [
    "CapAdd",
    "CapDrop",
    "Privileged",
    "ReadonlyRootfs",
    "Devices",
    "Sysctls",
    "ShmSize",
    "ExtraHosts",
    "Dns",
    "DnsSearch",
    "DnsOptions",
    "PidsLimit",
    "Memory",
    "MemoryReservation",
    "NanoCpus",
    "CpusetCpus",
    "GroupAdd",
    "PidMode",
    "IpcMode",
    "SecurityOpt",
    "Runtime",
    "Init",
    "CpuQuota",
    "OomScoreAdj",
];
const CONFIG: [&str; 6] = ["Cmd", "Entrypoint", "User", "WorkingDir", "StopSignal", "Tty"];

/// What has to be the same of two containers, without the names of their projects.
fn shape(container: &Value, project: &str) -> Value {
    let pick = |section: &str, keys: &[&str]| -> Map<String, Value> {
        let value = |key: &&str| {
            let value = &container[section][*key];
            let is_empty = value.as_array().is_some_and(Vec::is_empty);
            ((*key).to_owned(), if is_empty { Value::Null } else { value.clone() })
        };
        keys.iter().map(value).collect()
    };
    let own = |key: &str| {
        !["com.docker.compose", "orch.", "compose.", "ORCH_", "PORT", "HOST_PORT"]
            .iter()
            .any(|prefix| key.starts_with(prefix))
    };
    let texts = |value: &Value| -> Vec<String> {
        let items = value.as_array().into_iter().flatten();
        let mut texts: Vec<String> = items.filter_map(|v| v.as_str()).map(str::to_owned).collect();
        texts.sort();
        texts
    };
    let mut environment = texts(&container["Config"]["Env"]);
    environment.retain(|variable| own(variable));
    let labels = container["Config"]["Labels"].as_object().unwrap().clone();
    let labels: Map<String, Value> = labels.into_iter().filter(|(key, _)| own(key)).collect();
    let mut ulimits: Vec<String> = container["HostConfig"]["Ulimits"]
        .as_array()
        .into_iter()
        .flatten()
        .map(ToString::to_string)
        .collect();
    ulimits.sort();
    let id = container["Id"].as_str().unwrap();
    let network = |(name, network): (&String, &Value)| {
        let (_, name) = name.rsplit_once('_').unwrap_or(("", name));
        let mut aliases = texts(&network["Aliases"]);
        // That of Compose is a name of the engine.
        aliases.retain(|alias| !id.starts_with(alias.as_str()) && !alias.ends_with("-front"));
        (name.split('-').next().unwrap().to_owned(), json!(aliases))
    };
    let networks = container["NetworkSettings"]["Networks"].as_object().unwrap();
    let networks: Map<String, Value> = networks.iter().map(network).collect();
    // The engine has two places for memory; the services say what they got. Old docker-compose has no
    // configs.
    let mounts = container["Mounts"].as_array().unwrap().iter();
    let mounts =
        mounts.filter(|mount| mount["Type"] != "tmpfs" && mount["Destination"] != "/etc/settings");
    let mut mounts: Vec<String> = mounts
        .map(|mount| {
            let name = mount["Name"].as_str().unwrap_or_default();
            let name = name.strip_prefix(&format!("{project}_")).unwrap_or("");
            format!("{} {name} {} {}", mount["Type"], mount["Destination"], mount["RW"])
        })
        .collect();
    mounts.sort();
    json!({
        "config": pick("Config", &CONFIG), "host": pick("HostConfig", &HOST), "labels": labels,
        "environment": environment, "ulimits": ulimits, "networks": networks, "mounts": mounts,
    })
}

/// What the first service sees.
const INSPECT: &str = "id; hostname; pwd; cat /run/secrets/password /run/secrets/renamed /data/own /etc/resolv.conf; \
     grep 'open files' /proc/1/limits; cat /proc/sys/net/core/somaxconn; df -k /tmp /scratch /dev/shm | awk '{print $2, $6}'; \
     ls -la /dev/other-null | cut -c 1-10; grep other /etc/hosts; wget -q -O - http://db:5432/; \
     wget -q -O - http://store:8080/; wget -q -O - http://shop:8080/; touch /x 2>&1; echo $E $LEVEL; \
     ip -4 -o address show to 198.18.0.0/16 | awk '{print $4}' | cut -d . -f 4; cat /proc/1/comm";

#[test]
fn containers_are_the_same_as_those_of_docker_compose() {
    // Unused elsewhere: several runs may share an engine.
    let unique = std::process::id();
    let project = format!("all{unique}");
    let net = (unique % 120) as u8;
    let _volumes = Volumes(project.clone());
    let mut cluster = Cluster::start(1);
    let directory = cluster.path().join("shop");
    std::fs::create_dir_all(directory.join("www")).unwrap();
    for (name, text) in [
        ("compose.yaml", include_str!("all.yaml")),
        ("www/index.html", "a page\n"),
        ("password", "hush\n"),
        ("web.env", "E=\"x  y\"\n"),
        ("settings", "set\n"),
    ] {
        std::fs::write(directory.join(name), text).unwrap();
    }
    let root = cluster.path().display().to_string();
    let more = ["--runtime", "docker", "--allow-privileged", "--volume-root", &root];
    let address = cluster.agent("n1", &more);
    let reference = Reference {
        directory: &directory,
        project: format!("ref{unique}"),
        variables: variables(&format!("ref{unique}"), net),
    };
    reference.call(&["up", "--detach"]);
    let own = variables(&project, net + 120);
    let own: Vec<String> = own.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
    std::fs::write(directory.join(".env"), own.concat()).unwrap();
    let file = directory.join("compose.yaml").display().to_string();
    cluster.orch(&["run", &file, "--project", &project]).ok();

    for service in ["web", "db", "setup", "base"] {
        let theirs = match service {
            "web" => format!("ref{unique}-front"),
            _ => format!("ref{unique}_{service}_1"),
        };
        let rows = cluster.orch(&["ps", service, "-p", &project, "-o", "json"]).ok().json();
        let ours = inspect(rows[0]["container_id"].as_str().unwrap());
        assert_eq!(shape(&ours, &project), shape(&inspect(&theirs), &format!("ref{unique}")));
        if service == "web" {
            let log = |container: &Value| container["HostConfig"]["LogConfig"].clone();
            assert_eq!(log(&ours), log(&inspect(&theirs)));
            let theirs = docker(&["exec", &theirs, "sh", "-c", INSPECT]).unwrap();
            let ours =
                cluster.orch(&["exec", "-p", &project, "web", "--", "sh", "-c", INSPECT]).ok();
            assert_eq!(ours.stdout.trim(), theirs);
            let settings = ["exec", "-p", &project, "web", "--", "cat", "/etc/settings"];
            assert_eq!(cluster.orch(&settings).ok().stdout, "set\n");
            assert!(theirs.contains("I am db") && theirs.contains("a page"), "{theirs}");
        }
    }
    let replica = cluster.orch(&["ps", "web", "-p", &project, "-o", "json"]).ok().json();
    assert_eq!(replica[0]["address"], address.to_string(), "{replica}");

    // Nothing is left but the volume.
    cluster.orch(&["stop", "--file", &file, "-p", &project, "--purge", "--wait"]).ok();
    wait_until("its networks to be removed", LONG, || {
        let mut left = networks();
        left.retain(|name| name.contains(&project));
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}
