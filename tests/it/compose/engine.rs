//! What Compose files become in the engine: built images, limits, ports, and changed networks and
//! volumes.

use std::io::Read as _;
use std::net::TcpStream;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::support::docker::{Volumes, docker, inspect, require_image};
use crate::support::{Cluster, LONG, LoopbackAddress, Output, command, wait_until};

/// Keys of a service that is soon up, and stops at once.
const QUICK: &str = "stop_signal: SIGKILL, healthcheck: { test: 'true', interval: 1s }";

/// A directory with a Compose file, and a cluster for it.
struct Project {
    cluster: Cluster,
    name: String,
    directory: PathBuf,
    address: LoopbackAddress,
    _volumes: Volumes,
}

impl Project {
    fn new(name: &str) -> Self {
        let name = format!("{name}{}", std::process::id());
        let mut cluster = Cluster::start(1);
        let address = cluster.agent("n1", &["--runtime", "docker", "--allow-privileged"]);
        let directory = cluster.path().join(&name);
        std::fs::create_dir_all(directory.join("below")).unwrap();
        Self { cluster, directory, address, _volumes: Volumes(name.clone()), name }
    }

    fn write(&self, file: &str, text: &str) {
        let text = text.replace("QUICK", QUICK).replace("IMAGE", require_image());
        std::fs::write(self.directory.join(file), text).unwrap();
    }

    /// Runs a command in a directory below that of the file.
    fn orch(&self, arguments: &[&str]) -> Output {
        let server = self.cluster.api_address(&self.cluster.servers()[0]);
        let mut command =
            command(&[("ORCH_ADDR", &server), ("ORCH_PROJECT", &self.name)], arguments);
        Output::of(arguments, command.current_dir(self.directory.join("below")).output().unwrap())
    }

    fn container(&self, service: &str) -> Value {
        let rows = self.orch(&["ps", service, "-o", "json"]).ok().json();
        inspect(rows[0]["container_id"].as_str().unwrap())
    }
}

/// The images with this label. They are removed at the end: declare it before the cluster.
pub(super) struct Images(pub(super) String);

impl Drop for Images {
    fn drop(&mut self) {
        let ids = docker(&["images", "--quiet", "--filter", &format!("label={}", self.0)]);
        for id in ids.unwrap_or_default().lines() {
            let _ = docker(&["rmi", "--force", id]);
        }
    }
}

#[test]
fn one_service_is_built_and_a_failed_build_changes_nothing() {
    let images = Images(format!("built={}", std::process::id()));
    let project = Project::new("built");
    project.orch(&["run"]).code(2).says(&["no compose.yaml"]);
    let label = &images.0;
    project.write(
        "below/Appfile",
        &format!("FROM IMAGE AS app\nARG WORD\nLABEL word=$WORD {label}\nFROM app\nCOPY none /\n"),
    );
    project.write(".env", "WORD=one\n");
    project.write(
        "compose.yaml",
        r#"services:
  app:
    build: { context: below, dockerfile: Appfile, target: app, args: [WORD] }
    <<: { command: sleep 1000, network_mode: none, mem_reservation: 32m, QUICK }
  broken: { build: { dockerfile_inline: "FROM IMAGE\nCOPY absent /" }, depends_on: [app] }
"#,
    );
    project.orch(&["project", "create", &project.name, "--max", "images=1Ki"]).ok();
    project
        .orch(&["run", "--only", "app"])
        .code(4)
        .says(&["quota of images", "no job was changed"]);
    project.orch(&["project", "set", &project.name, "--max", "images=none"]).ok();
    let refused = project.orch(&["run", "--only", "app", "--if-version", "9"]);
    refused.code(4).says(&["built 1 image", "version 9 was expected"]);
    assert_eq!(project.orch(&["image", "ls", "-o", "json"]).ok().json(), json!([]));
    let run = project.orch(&["run", "--only", "app", "-o", "json"]).ok();
    assert_eq!(run.json()[0]["outcome"], "up");
    let app = project.container("app");
    assert_eq!(app["Config"]["Labels"]["word"], "one");
    let resources = ["Memory", "MemoryReservation", "CpuShares"].map(|key| &app["HostConfig"][key]);
    assert_eq!(json!(resources), json!([0, 32 << 20, 1024]));

    project.write(".env", "WORD=two\n");
    project
        .orch(&["run", "--build"])
        .code(1)
        .says(&["absent", "services.broken.build: docker build failed"]);
    project.orch(&["plan"]).ok().says(&[
        "app: no changes",
        "broken: new service job",
        "not built yet",
    ]);
}

#[test]
fn a_changed_network_is_made_again_and_a_changed_volume_is_refused() {
    let project = Project::new("changed");
    project.write(
        "compose.yaml",
        "services:
  a: { image: IMAGE, command: sleep 1000, volumes: ['data:/data'], restart: 'no', QUICK }
  b: { image: IMAGE, command: sleep 1000, QUICK }
volumes: { data: }
",
    );
    project.orch(&["run"]).ok();
    project.orch(&["exec", "a", "--", "sh", "-c", "echo kept >/data/file"]).ok();

    let network = "networks: { default: { internal: true } }\n";
    project.write("compose.override.yaml", network);
    project.orch(&["plan"]).ok().says(&["new value of internal: would stop a, b"]);
    project
        .orch(&["run", "--only", "a"])
        .code(4)
        .says(&["outside this run", "nothing was changed"]);
    project.orch(&["run"]).ok();
    let joined = project.container("b")["NetworkSettings"]["Networks"].take();
    let name = joined.as_object().unwrap().keys().next().unwrap();
    let internal = docker(&["network", "inspect", "-f", "{{.Internal}}", name]);
    assert_eq!(internal.unwrap(), "true");
    // Podman allows no raw sockets by default.
    let ping = project.orch(&["exec", "b", "--", "ping", "-c1", "a"]).says(&["PING a ("]);
    assert!(ping.code == 0 || crate::support::docker::is_podman(), "{ping}");

    project.write(
        "below/job.yaml",
        "{ job: c, image: IMAGE, command: 'true', networks: { default: { ipv6: true } } }",
    );
    project.orch(&["run", "job.yaml"]).code(1).says(&["another value of ipv6, and is in use"]);

    let volume = "volumes: { data: { driver_opts: { type: tmpfs, device: tmpfs } } }";
    project.write("compose.override.yaml", &format!("{network}{volume}"));
    project.orch(&["run"]).code(4).says(&["may start empty"]);
    project.orch(&["run", "--accept-empty"]).code(1).says(&["another value of driver_opts"]);
    wait_until("the old version with its data", LONG, || {
        let read = project.orch(&["exec", "a", "--", "cat", "/data/file"]);
        if read.stdout == "kept\n" { Ok(()) } else { Err(read.to_string()) }
    });
}

#[test]
fn sent_directories_belong_to_their_writers_and_are_created_only_once() {
    let project = Project::new("sent");
    project.write(
        "compose.yaml",
        "x-orch: { files: send }
services:
  db: { image: IMAGE, command: sleep 1000, user: '999:9', volumes: ['./data/pg/db:/db'], QUICK }
  app:
    <<: { image: IMAGE, command: sleep 1000, user: '1000:0', volumes: ['./data:/data'], QUICK }
    depends_on: [db]
",
    );
    project.orch(&["run"]).ok();
    let script = "touch /db/rows; stat -c '%u:%g %a' /db";
    assert_eq!(project.orch(&["exec", "db", "--", "sh", "-ec", script]).ok().stdout, "999:9 755\n");
    let script = "touch /data/own; ls /data/pg/db; mv /data/pg /data/old";
    assert_eq!(project.orch(&["exec", "app", "--", "sh", "-ec", script]).ok().stdout, "rows\n");
    project.orch(&["exec", "--new", "db", "--", "true"]).says(&["was in use, and is gone"]);
}

#[test]
fn ports_and_subpaths_reach_the_containers() {
    let mut project = Project::new("ports");
    let own = [project.address.port(8081), LoopbackAddress::next().port(8081)];
    project.write(".env", &format!("FIRST={}\nSECOND={}\n", own[0], own[1]));
    project.write("compose.yaml", "services:
  setup: { image: IMAGE, command: sh -c 'mkdir /d/part; echo part >/d/part/file', volumes: ['data:/d'] }
  one:
    <<: { image: IMAGE, command: nc -ll -p 80 -e cat /d/file, ports: ['$FIRST:80', '$SECOND:80'], QUICK }
    volumes:
      - { type: volume, source: data, target: /d, volume: { subpath: part } }
      - /etc/timezone:/etc/timezone:ro
    depends_on: { setup: { condition: service_completed_successfully } }
  two:
    <<: { image: IMAGE, command: nc -ll -p 80 -e echo two, ports: ['8082:80'], QUICK }
    deploy: { replicas: 2, placement: { constraints: [node.role == manager] } }
volumes: { data: }
");
    project.orch(&["run"]).ok().says(&["no proxy runs for it"]);
    let proxy = project.cluster.proxy("p1", &[]).port(8082);
    for (address, expected) in [(own[0], "part\n"), (own[1], "part\n"), (proxy, "two\n")] {
        wait_until("the port to answer", LONG, || {
            let mut text = String::new();
            let read = TcpStream::connect(address).and_then(|mut to| to.read_to_string(&mut text));
            if text == expected { Ok(()) } else { Err(format!("{address}: {read:?} {text}")) }
        });
    }
}
