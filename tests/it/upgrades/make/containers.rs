//! Node `n3`, which has an engine of its own and a cluster network.

use std::process::Command;

use rustix::process::Signal;

use super::{copy_of_program, file, orch, wait_for_file, wait_for_row};
use crate::support::docker::{IMAGE, docker_at, make_image};
use crate::support::{Cluster, LONG, LoopbackAddress, Process, wait_until};

const JOBS: &str = r#"
job: member
project: shop
replicas: 1
image: IMAGE
command: [sleep, "100000"]
stop_signal: SIGKILL
config: { /etc/app.conf: { template: "host: ${{ var.db.host }}" } }
networks: { back: { scope: cluster, aliases: [sql] } }
endpoint_mode: vip
resources: { cpu: 0.1, memory: 16Mi }
---
job: warm
steps: { one: { image: "IMAGE", warm: true, run: "true" } }
"#;

/// Stops in order when it is dropped, so that it leaves no containers and mounts.
struct Engine(Process);

impl Drop for Engine {
    fn drop(&mut self) {
        self.0.signal(Signal::TERM);
        self.0.wait(LONG);
    }
}

/// Runs containers on `n3`, and kills its agent while that drains the node.
pub fn run(cluster: &mut Cluster) {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let start = |name: &str, line: String| {
        let log = cluster.path().join(format!("{name}.log"));
        Process::start(name, Command::new(name).args(line.split(' ')), &log)
    };
    let settings = file(cluster, "engine.json", "{}");
    let flags = format!(
        "--config-file {settings} --host unix://{root}/socket --pidfile {root}/pid \
         --data-root {root}/data --exec-root {root}/run --containerd-namespace orch-fixture"
    );
    let _engine = Engine(start("dockerd", flags));
    let address = LoopbackAddress::next().port(5000);
    let settings = format!(
        "version: 0.1\nstorage: {{ filesystem: {{ rootdirectory: {root}/images }} }}\n\
         http: {{ addr: '{address}' }}\n"
    );
    let settings = file(cluster, "registry.yaml", &settings);
    let _registry = start("docker-registry", format!("serve {settings}"));

    let socket = directory.path().join("socket");
    let docker = |arguments: &[&str]| docker_at(Some(&socket), arguments);
    let image = format!("{address}/app:1");
    wait_until("the engine", LONG, || make_image(Some(&socket)));
    docker(&["tag", IMAGE, &image]).unwrap();
    wait_until("the registry", LONG, || docker(&["push", &image]));
    docker(&["rmi", IMAGE, &image]).unwrap();

    let flags = format!("--runtime docker --docker-socket {root}/socket --drain-on-stop 24h");
    cluster.add_agent("n3", &flags.split(' ').collect::<Vec<_>>());
    cluster.set_binary("n3", copy_of_program(cluster));
    cluster.start_member("n3");
    cluster.wait_for_node("n3", "ready");
    cluster.run(&JOBS.replace("IMAGE", &image));
    let compose = format!("services: {{ purged: {{ image: '{image}', command: ['true'] }} }}");
    orch(cluster, &format!("run --detach {} -p default", file(cluster, "compose.yaml", &compose)));
    orch(cluster, "stop purged --purge");
    wait_until("the job to be purged", LONG, || match cluster.orch(&["status", "purged"]) {
        output if output.code == 3 => Ok(()),
        output => Err(output.to_string()),
    });
    // Replica 0 has the job's own address.
    let compose = format!(
        "services: {{ stable: {{ image: '{image}', command: sleep 100000, stop_signal: SIGKILL, \
         deploy: {{ replicas: 2 }} }} }}"
    );
    orch(cluster, &format!("run {} -p shop --spread", file(cluster, "compose.yaml", &compose)));
    wait_for_row(cluster, "Network::Replica");
    cluster.process("n3").signal(Signal::TERM);
    wait_for_file(cluster, "n3", "draining");
    cluster.kill("n3");
}
