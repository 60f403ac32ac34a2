//! Containers that look up each other, share a network, or use that of their host.

use std::path::Path;

use serde_json::Value;

use crate::support::docker::{docker, inspect, networks, remove_containers_of, require_image};
use crate::support::{Cluster, LONG, Output, wait_until};

/// The host's address in the network of containers.
fn gateway() -> String {
    let setting = |name: &str| {
        let format = format!("{{{{range .IPAM.Config}}}}{{{{.{name}}}}}{{{{end}}}}");
        docker(&["network", "inspect", "bridge", "--format", &format]).unwrap()
    };
    // An engine that has just made its bridge leaves it out: it is the first address.
    let gateway = setting("Gateway");
    let subnet = setting("Subnet");
    let first = || format!("{}.1", subnet.rsplit_once('.').unwrap().0);
    if gateway.contains('.') { gateway } else { first() }
}

/// The networks that jobs share.
fn shared_networks() -> Vec<String> {
    networks().into_iter().filter(|name| name.starts_with("orch-default_shop")).collect()
}

/// A node whose containers reach each other and its name server.
struct Host {
    cluster: Cluster,
    address: String,
}

impl Host {
    fn start() -> Self {
        require_image();
        let address = gateway();
        let mut cluster = Cluster::start(1);
        cluster.add_agent("n1", &["--runtime", "docker", "--volume-root", "/usr"]);
        let arguments = cluster.arguments("n1");
        for flag in ["--address", "--bind-address"] {
            let at = arguments.iter().position(|argument| argument == flag).unwrap();
            arguments[at + 1].clone_from(&address);
        }
        // As a user has it: the usual addresses.
        cluster.set_environment("n1", "ORCH_DNS_ADDR", None);
        cluster.start_member("n1");
        cluster.wait_for_node("n1", "ready");
        Self { cluster, address }
    }

    /// Runs a shell command in the first replica of a job.
    fn within(&self, job: &str, script: &str) -> Output {
        self.cluster.orch(&["exec", &format!("{job}.0"), "--", "sh", "-c", script])
    }

    #[track_caller]
    fn wait_within(&self, job: &str, script: &str, part: &str) {
        wait_until(&format!("{script:?} in {job} to say {part:?}"), LONG, || {
            let output = self.within(job, script);
            let fits = output.code == 0 && output.stdout.contains(part);
            if fits { Ok(()) } else { Err(output.to_string()) }
        });
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.cluster.kill("n1");
        remove_containers_of(std::slice::from_ref(&self.address));
    }
}

/// A web server that says its job's name on port 8080.
fn web(name: &str, more: &str) -> String {
    format!(
        "job: {name}\nimage: {image}\nstop_signal: SIGKILL\nresources: {{ cpu: 0.05, memory: 16Mi }}\n\
         command: [sh, -c, 'echo I am {name} >/www/index.html; \
         exec httpd -f -p ${{PORT_HTTP:-8080}} -h /www']\n{more}",
        image = require_image()
    )
}

/// The host's programs, for containers with nothing but a shell.
fn programs() -> String {
    let wanted =
        ["/usr/bin", "/usr/lib", "/usr/lib64"].into_iter().filter(|at| Path::new(at).exists());
    let mount = |at: &str| {
        let inside = at.replace("/usr/bin", "/programs").replace("/usr/lib", "/lib");
        format!("'{at}:{inside}:ro'")
    };
    format!("volumes: [{}]\n", wanted.map(mount).collect::<Vec<_>>().join(", "))
}

#[test]
fn containers_find_services_by_name_on_all_kinds_of_networks() {
    let host = Host::start();
    let cluster = &host.cluster;
    cluster.run(&web("web", "replicas: 2\nports: { http: 8080 }\nreadiness: { http: / }\n"));
    let client = format!("replicas: 1\n{}", programs());
    cluster.run(&web("client", &client));

    let settings = host.within("client", "cat /etc/resolv.conf").ok().stdout;
    assert!(settings.contains(&format!("nameserver {}", host.address)), "{settings}");
    assert!(settings.contains("search default.orch"), "{settings}");
    for name in ["web", "web.default.orch", "1.web"] {
        host.wait_within("client", &format!("/programs/getent hosts {name}"), &host.address);
    }
    let port = cluster.ps("web")[0]["ports"]["http"].as_u64().expect("a port");
    host.wait_within("client", &format!("wget -q -O - http://web:{port}/"), "I am web");
    // On the host as well.
    let own = std::process::Command::new("dig")
        .args(["+short", "@127.53.53.53", "web.default.orch"])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&own.stdout).trim(), host.address);

    // The host's network: replicas on one node get different ports, and answer there.
    let direct = "replicas: 2\nnetwork_mode: host\nports: { http: auto }\nreadiness: { http: / }\n";
    cluster.run(&web("direct", direct));
    let rows = cluster.wait_healthy("direct", 2);
    let port = |row: &Value| row["ports"]["http"].as_u64().expect("a port");
    assert_ne!(port(&rows[0]), port(&rows[1]));
    for row in &rows {
        let id = row["container_id"].as_str().unwrap();
        assert_eq!(inspect(id)["HostConfig"]["NetworkMode"], "host");
        let address = format!("http://direct:{}/", port(row));
        host.wait_within("client", &format!("wget -q -O - {address}"), "I am direct");
    }

    // No network at all.
    cluster.run(&web("alone", "replicas: 1\nnetwork_mode: none\n"));
    let interfaces = host.within("alone", "ls /sys/class/net").ok().stdout;
    assert_eq!(interfaces.trim(), "lo");

    // A network of their own, with the names of jobs, and others as aliases.
    let shared = "replicas: 1\nnetworks: { shop: { aliases: [store] } }\n";
    cluster.run(&web("db", shared));
    let beside =
        format!("replicas: 1\nnetworks: [shop]\nplacement: {{ with: db }}\n{}", programs());
    cluster.run(&web("app", &beside));
    for name in ["db", "store"] {
        host.wait_within("app", &format!("wget -q -O - http://{name}:8080/"), "I am db");
    }
    host.wait_within("app", "/programs/getent hosts web.default.orch", &host.address);
    let unknown = host.within("client", "wget -q -T 2 -O - http://store:8080/");
    assert_ne!(unknown.code, 0, "others are not in that network: {unknown}");
    let app = cluster.wait_healthy("app", 1)[0]["container_id"].as_str().unwrap().to_owned();
    let joined = inspect(&app)["NetworkSettings"]["Networks"].as_object().unwrap().clone();
    let db = inspect(cluster.wait_healthy("db", 1)[0]["container_id"].as_str().unwrap());
    let network = db["NetworkSettings"]["Networks"].as_object().unwrap().values().next().unwrap();
    let direct = format!("wget -q -O - http://{}:8080/", network["IPAddress"].as_str().unwrap());
    host.within("app", &direct).ok();
    assert_ne!(host.within("client", &format!("timeout 2 {direct}")).code, 0);
    let own: Vec<String> = joined.keys().cloned().collect();
    assert!(own.iter().all(|name| shared_networks().contains(name)), "{own:?}");
    cluster.orch(&["stop", "app", "db", "--purge", "--wait"]).ok();
    wait_until("the network to be removed", LONG, || {
        let left = shared_networks();
        if left.iter().any(|name| own.contains(name)) { Err(format!("{left:?}")) } else { Ok(()) }
    });
}

#[test]
fn a_test_that_ends_while_its_jobs_run_leaves_no_network() {
    let cluster = Cluster::single("docker");
    let image = require_image();
    cluster.run(&format!(
        "job: app\nreplicas: 1\nimage: {image}\ncommand: sleep 1000\nnetworks: [shop]\n"
    ));
    let app = cluster.wait_healthy("app", 1)[0]["container_id"].as_str().unwrap().to_owned();
    let joined = inspect(&app)["NetworkSettings"]["Networks"].as_object().unwrap().clone();
    let exists = || shared_networks().iter().any(|name| joined.contains_key(name));
    assert!(exists(), "{joined:?}");
    drop(cluster);
    assert!(!exists(), "{joined:?}");
}
