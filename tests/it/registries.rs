//! Images that are not open to all, from a registry that asks for a password.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::support::docker::{docker, is_podman, require_image};
use crate::support::{Cluster, LONG, LoopbackAddress, Process, wait_until};

/// `s:ecret`, as `htpasswd -B` writes it.
const USERS: &str = "me:$2y$05$FX6abMMYRVqCR2kFOTta8uhSxYKagtNIsGupv2YdaVv8ab2gsa.i6\n";

pub(crate) struct Registry {
    address: String,
    directory: tempfile::TempDir,
    _process: Process,
}

impl Registry {
    /// With one image in it, `private:1`.
    pub(crate) fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("orch-registry-").tempdir().unwrap();
        let address = LoopbackAddress::next().port(5000).to_string();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("users"), USERS).unwrap();
        let settings = format!(
            "version: 0.1\nlog: {{ level: warn }}\nstorage:\n  filesystem: {{ rootdirectory: {} }}\n\
             http: {{ addr: \"{address}\" }}\nauth:\n  htpasswd: {{ realm: test, path: {} }}\n",
            path("images").display(),
            path("users").display()
        );
        std::fs::write(path("config.yml"), settings).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(path("config.yml"));
        let process = Process::start("the registry", &mut command, &path("log"));
        let registry = Self { address, directory, _process: process };
        let login = registry.directory.path().join("login").display().to_string();
        let log_in = [
            "--config",
            &login,
            "login",
            "--username",
            "me",
            "--password",
            "s:ecret",
            &registry.address,
        ];
        if is_podman() {
            // Its API for logins insists on TLS.
            let auths = serde_json::json!({ "auths": { &registry.address: { "auth": "bWU6czplY3JldA==" } } });
            std::fs::create_dir(&login).unwrap();
            std::fs::write(registry.login(), auths.to_string()).unwrap();
            wait_until("the registry to listen", LONG, || {
                TcpStream::connect(&registry.address).map_err(|error| error.to_string())
            });
        } else {
            wait_until("the registry to take a login", LONG, || docker(&log_in));
        }
        let image = registry.image();
        docker(&["tag", require_image(), &image]).unwrap();
        registry.push();
        registry.forget();
        registry
    }

    pub(crate) fn image(&self) -> String {
        format!("{}/team/private:1", self.address)
    }

    /// Uploads what the engine has under the name of its image.
    pub(crate) fn push(&self) {
        let login = self.directory.path().join("login").display().to_string();
        docker(&["--config", &login, "push", &self.image()]).unwrap();
    }

    /// So that it has to be fetched.
    fn forget(&self) {
        let _ = docker(&["rmi", "--force", &self.image()]);
    }

    /// What `docker login` wrote.
    pub(crate) fn login(&self) -> String {
        self.directory.path().join("login/config.json").display().to_string()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.forget();
    }
}

/// An agent whose file with credentials is `config`, and helpers in `programs`.
fn agent(cluster: &mut Cluster, name: &str, config: &Path, programs: &Path) {
    cluster.add_agent(name, &["--runtime", "docker"]);
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    cluster.set_environment(name, "PATH", Some(&path));
    cluster.set_environment(name, "ORCH_DOCKER_CONFIG", Some(&config.display().to_string()));
    cluster.start_member(name);
    cluster.wait_for_node(name, "ready");
}

#[test]
fn the_nodes_own_credentials_open_a_private_registry() {
    require_image();
    let registry = Registry::start();
    let mut cluster = Cluster::start(1);
    let programs = cluster.path().join("bin");
    std::fs::create_dir(&programs).unwrap();
    // A helper that has them for this registry alone.
    let helper = programs.join("docker-credential-orch-test");
    let script = format!(
        "#!/bin/sh\nread -r server\n[ \"$1 $server\" = \"get {}\" ] || {{ echo 'credentials not found in \
         native keychain'; exit 1; }}\necho '{{\"Username\": \"me\", \"Secret\": \"s:ecret\"}}'\n",
        registry.address
    );
    std::fs::write(&helper, script).unwrap();
    std::fs::set_permissions(&helper, std::fs::Permissions::from_mode(0o755)).unwrap();
    let asks = cluster.path().join("asks.json");
    std::fs::write(&asks, "{\"credsStore\": \"orch-test\"}").unwrap();
    let broken = cluster.path().join("broken.json");
    std::fs::write(&broken, "{\"auths\": ").unwrap();
    agent(&mut cluster, "login", Path::new(&registry.login()), &programs);
    agent(&mut cluster, "helper", &asks, &programs);
    let none = cluster.path().join("none.json");
    agent(&mut cluster, "none", &none, &programs);
    agent(&mut cluster, "broken", &broken, &programs);
    let submit = |node: &str| {
        cluster.submit(&format!(
            "job: {node}\nimage: {}\ncommand: [sleep, \"1000\"]\nstop_signal: SIGKILL\n\
             resources: {{ cpu: 0.1, memory: 16Mi }}\nplacement: {{ require: [\"node.name == {node}\"] }}\n",
            registry.image()
        ));
    };
    for (node, said) in [("none", "docker login on the node"), ("broken", "broken.json: EOF")] {
        submit(node);
        wait_until(&format!("{node} to be refused"), LONG, || {
            let status = cluster.orch(&["status", node]).to_string();
            if status.contains(said) { Ok(()) } else { Err(status) }
        });
        cluster.orch(&["stop", node]).ok();
    }
    for node in ["login", "helper"] {
        submit(node);
        cluster.wait_healthy(node, 1);
        cluster.orch(&["stop", node]).ok();
        cluster.wait_healthy(node, 0);
        registry.forget();
    }
}

#[test]
fn credentials_in_a_secret_open_it_too() {
    require_image();
    let registry = Registry::start();
    let cluster = Cluster::single("docker");
    cluster.put_secret(&["password"], "s:ecret\n").ok();
    cluster.orch(&["secret", "put", "login", &registry.login()]).ok();
    let forms = ["{ username: me, password: { secret: password } }", "{ secret: login }"];
    for (i, form) in forms.iter().enumerate() {
        let image = registry.image();
        cluster.run(&format!(
            "job: pull-{i}\nimage: {image}\ncommand: [ls]\npull_policy: always\nregistry: {form}\n"
        ));
    }
}

/// The way to a registry, closed until somebody opens it.
struct Gate {
    address: String,
    open: Arc<AtomicBool>,
    waiting: Arc<AtomicUsize>,
}

impl Gate {
    fn before(registry: &str) -> Self {
        let listener = TcpListener::bind(LoopbackAddress::next().port(5000)).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let gate = Self { address, open: Arc::default(), waiting: Arc::default() };
        let open = gate.open.clone();
        let waiting = gate.waiting.clone();
        let registry = registry.to_owned();
        std::thread::spawn(move || {
            for inside in listener.incoming() {
                let Ok(inside) = inside else { return };
                let open = open.clone();
                let waiting = waiting.clone();
                let registry = registry.clone();
                std::thread::spawn(move || {
                    waiting.fetch_add(1, Ordering::Relaxed);
                    while !open.load(Ordering::Relaxed) {
                        std::thread::sleep(std::time::Duration::from_millis(20));
                    }
                    let Ok(outside) = TcpStream::connect(registry) else { return };
                    let ways = [
                        (inside.try_clone().unwrap(), outside.try_clone().unwrap()),
                        (outside, inside),
                    ];
                    for (mut from, mut to) in ways {
                        std::thread::spawn(move || {
                            let _ = std::io::copy(&mut from, &mut to);
                            let _ = to.shutdown(std::net::Shutdown::Write);
                        });
                    }
                });
            }
        });
        gate
    }
}

/// With a fixed host port, which only one replica can have.
fn one_port(cluster: &Cluster, port: u16, image: &str, registry: &str) {
    cluster.submit(&format!(
        "job: web\nreplicas: 1\nimage: {image}\n{registry}command: [httpd, -f, -p, \"80\"]\nstop_signal: SIGKILL\n\
         ports: [\"{port}:80\"]\nhealthcheck: {{ tcp: 80, interval: 200ms }}\n\
         resources: {{ cpu: 0.1, memory: 16Mi }}\n"
    ));
}

#[test]
fn what_runs_stays_until_the_image_of_its_successor_is_there() {
    require_image();
    let registry = Registry::start();
    let gate = Gate::before(&registry.address);
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "docker"]);
    let port = 18_080;
    one_port(&cluster, port, require_image(), "");
    let first = cluster.wait_healthy("web", 1)[0]["id"].clone();

    // A registry that is not there.
    one_port(&cluster, port, "127.0.0.1:9/none:1", "");
    wait_until("the deployment to fail", LONG, || {
        let history = cluster.orch(&["deploy", "ls", "web", "--all"]).to_string();
        if history.contains("failed") { Ok(()) } else { Err(history) }
    });
    let status = cluster.orch(&["status", "web"]).ok().to_string();
    assert!(status.contains("127.0.0.1:9/none:1"), "{status}");
    assert_eq!(cluster.wait_healthy("web", 1)[0]["id"], first);

    // One that takes its time.
    let image = format!("{}/team/private:1", gate.address);
    one_port(&cluster, port, &image, "registry: { username: me, password: \"s:ecret\" }\n");
    wait_until("the agent to fetch the image", LONG, || {
        match gate.waiting.load(Ordering::Relaxed) {
            0 => Err("nobody asked".to_owned()),
            _ => Ok(()),
        }
    });
    assert_eq!(cluster.wait_healthy("web", 1)[0]["id"], first);
    gate.open.store(true, Ordering::Relaxed);
    wait_until("the new version", LONG, || {
        let row = cluster.wait_healthy("web", 1).remove(0);
        if row["id"] == first { Err(row.to_string()) } else { Ok(()) }
    });
    cluster.orch(&["stop", "web"]).ok();
    cluster.wait_healthy("web", 0);
    let _ = docker(&["rmi", "--force", &image]);
}
