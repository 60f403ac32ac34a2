//! A task is only paused if its guard outlives whatever ends with the agent.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::SERVICE;
use crate::support::docker::{Volumes, require_image};
use crate::support::shell::{Background, Shell};
use crate::support::{Cluster, program};

/// As a container does. Killing it kills all processes of the agent.
const UNSHARE: &str = "unshare --pid --fork --kill-child --mount-proc";

/// The container of job `db` has a volume on n1.
struct GuardSite {
    cluster: Cluster,
    shell: Shell,
    container: String,
    volume: String,
    _volumes: Volumes,
}

impl GuardSite {
    /// `script` starts the agent. It has the arguments in `$@`, the cluster's directory in `$ROOT`,
    /// and the engine's socket in `$SOCKET`.
    fn start(name: &str, script: &str) -> Self {
        let volume = format!("{name}{}_data", std::process::id());
        let volumes = Volumes(volume.clone());
        let image = require_image();
        let mut cluster = Cluster::secure(1);
        let root = cluster.path().display().to_string();
        let path = cluster.path().join("agent");
        let script = format!(
            "#!/bin/sh -e
             host=${{DOCKER_HOST:-/var/run/docker.sock}}
             export ROOT={root} SOCKET=${{host#unix://}}
             {script}\n"
        );
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        cluster.add_agent("n1", &["--volume-root", &root]);
        cluster.set_binary("n1", Some(path));
        cluster.start_member("n1");
        cluster.wait_for_node("n1", "ready");
        cluster.submit(&format!(
            "{{ job: db, replicas: 1, {SERVICE}, image: '{image}', command: [sleep, '999'], \
             volumes: [{{ source: {volume}, target: /d }}] }}"
        ));
        let container = cluster.wait_healthy("db", 1)[0]["container_id"].clone();
        let container = container.as_str().unwrap().to_owned();
        let shell = Shell::admin(&cluster);
        shell.wait("orch status db | grep present");
        Self { cluster, shell, container, volume, _volumes: volumes }
    }

    /// Starts job `app`, whose process has the volume `files`; returns its ID.
    fn add_process(&self) -> String {
        self.cluster.submit(&format!(
            "{{ job: app, replicas: 1, {SERVICE}, command: [sleep, '999'], \
             volumes: [{{ source: files, target: d }}] }}"
        ));
        let handle = self.cluster.wait_healthy("app", 1)[0]["container_id"].clone();
        self.shell.wait("orch status app | grep present");
        handle.as_str().unwrap().trim_start_matches("pid:").to_owned()
    }

    /// Starts a save whose client does not read, with more data than all buffers hold. It has no
    /// place for a copy, so its pause lasts.
    fn start_save(&self, job: &str, volume: &str) -> Background {
        let copies = self.cluster.member("n1").data_dir.join("backups");
        self.shell.run(&format!("[ -f {0} ] || rm -rf {0}; touch {0}", copies.display())).ok();
        let fill = format!("orch exec {job} -- dd if=/dev/urandom of=d/large bs=1M count=48");
        self.shell.run(&fill).ok();
        self.shell.start(&format!("orch volume save {volume} -"))
    }

    /// Saves the container's volume once, and then keeps it paused.
    fn pause(&self) -> Background {
        self.shell.run(&format!("orch volume save {} file", self.volume)).ok();
        let client = self.start_save("db", &self.volume);
        self.wait_for("paused");
        client
    }

    #[track_caller]
    fn wait_for(&self, state: &str) {
        let id = &self.container;
        self.shell.wait(&format!("docker inspect -f '{{{{.State.Status}}}}' {id} | grep {state}"));
    }
}

#[test]
fn a_guard_leaves_the_control_group_of_its_agent() {
    let freezer = "/sys/fs/cgroup/freezer";
    let top = if Path::new(freezer).exists() { freezer } else { "/sys/fs/cgroup" };
    let group = format!("{top}/orch-it-{}", std::process::id());
    let orch = program().display();
    let script = format!("mkdir {group}; echo $$ > {group}/cgroup.procs; exec {orch} \"$@\"");
    let site = GuardSite::start("pod", &script);
    let _client = site.pause();
    site.shell.wait(&format!("xargs -r kill -KILL < {group}/cgroup.procs; rmdir {group}"));
    site.wait_for("running");
}

#[test]
fn a_job_without_a_guard_is_not_paused_and_the_others_are_saved() {
    // The engine's host has nothing at the path by which the agent knows the socket.
    let script = format!(
        "mkdir $ROOT/engine; export DOCKER_HOST=unix://$ROOT/engine/socket
         exec {UNSHARE} sh -ec 'mount -t tmpfs none $ROOT/engine
             ln -s $SOCKET $ROOT/engine/socket; exec \"$@\"' sh {} \"$@\"",
        program().display()
    );
    let site = GuardSite::start("refused", &script);
    site.add_process();
    let GuardSite { shell, container, volume, .. } = &site;
    let root = site.cluster.path().display();
    let put = format!(
        "echo sesame > pw; date +%s > since
         orch backup put b --to n1:{root}/b --password-file pw --every 3650d"
    );
    let causes = ["were not paused", "end with its container", "engine/socket"];
    shell.run(&put).code(1).says(&causes).says(&[volume.as_str(), "--live-volume", "--before"]);
    let saved = shell.run("orch backup ls b").ok().says(&["files"]).stdout;
    assert!(!saved.contains(volume.as_str()), "{saved}");
    shell.run(&format!("! orch volume save {volume} file")).ok().says(&causes).says(&["--live"]);

    shell.run(&format!("orch backup put b --live-volume {volume} || true")).ok();
    shell.run("orch backup run b").ok().says(&["saved 2 volumes"]);
    let events = format!(
        "docker events --since $(cat since) --until $(date +%s.%N) -f container={container} \
         -f event=pause"
    );
    assert_eq!(shell.run(&events).ok().stdout, "");
}

#[test]
fn an_agent_resumes_what_was_paused_when_it_was_killed_with_its_guards() {
    let mut site = GuardSite::start("restarted", &format!("exec {} \"$@\"", program().display()));
    let is_stopped = format!("grep State:.T /proc/{}/status", site.add_process());
    let _clients = [site.start_save("app", "files"), site.pause()];
    site.shell.wait(&is_stopped);
    let agent = site.cluster.process("n1").id();
    let kill = format!("kill -STOP {agent}; kill -KILL $(pgrep -P {agent} -f pause-guard)");
    site.shell.run(&kill).ok();
    site.cluster.kill("n1");
    site.shell.run(&is_stopped).ok();
    site.wait_for("paused");

    site.cluster.start_member("n1");
    site.shell.wait(&format!("! {is_stopped}"));
    site.wait_for("running");
}

/// These need the static binary, so `scripts/test --quick` leaves them out.
mod release {
    use super::{GuardSite, UNSHARE};
    use crate::support::docker::{Container, IMAGE};

    fn static_binary() -> String {
        std::env::var("ORCH_BINARY").expect("ORCH_BINARY: scripts/test builds it and says where")
    }

    #[test]
    fn an_agent_in_a_container_has_its_guard_in_a_second_one() {
        let agent = Container(format!("guarded-agent-{}", std::process::id()));
        // With the socket at another path, only a container with the agent's mounts finds it.
        let script = format!(
            "exec docker run --name {} --network host -v $ROOT:$ROOT -v {}:/orch:ro \
             -v $SOCKET:/engine.sock -e DOCKER_HOST=unix:///engine.sock {IMAGE} /orch \"$@\"",
            agent.0,
            static_binary()
        );
        let site = GuardSite::start("second", &script);
        let _client = site.pause();
        drop(agent);
        site.wait_for("running");
    }

    #[test]
    fn an_agent_in_an_unknown_container_runs_a_copy_of_its_binary_as_the_guard() {
        let script = format!("exec {UNSHARE} {} \"$@\"", static_binary());
        let mut site = GuardSite::start("copied", &script);
        let _client = site.pause();
        let record = format!(
            "docker ps -a -f volume={} --format '{{{{.Names}}}}' | \
             grep -xE 'orch-volume-[0-9a-f]+' > record
             docker inspect $(cat record)-guard",
            site.volume
        );
        site.shell.run(&record).ok();
        site.cluster.kill("n1");
        site.wait_for("running");

        site.cluster.start_member("n1");
        site.shell.wait("! docker image inspect $(cat record)");
    }
}
