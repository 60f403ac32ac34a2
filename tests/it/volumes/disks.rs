//! A job does not start on the directory below a disk that is not mounted.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::thread;

use crate::support::docker::{Volumes, docker, require_image, wait_for_removal};
use crate::support::shell::Shell;
use crate::support::{Cluster, program};

const STAMPED: &str = "orch volume status data -o json | jq -e '.[0].record.stamped_at'";

/// A directory that stands for a disk; unmounted when dropped.
pub(super) struct BindMount(String);

impl BindMount {
    pub(super) fn new(shell: &Shell, from: &str, to: &str) -> Self {
        shell.run(&format!("mount --bind {from} {to}")).ok();
        Self(to.to_owned())
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy", self.0.as_str()]).output();
    }
}

/// What a relay does besides passing requests on.
#[derive(Clone)]
enum RelayFault {
    /// Removes a volume just before a container that expects it is created.
    RemoveVolume(String),
    /// Refuses the containers that read a stamp, as an authorization plugin may.
    RefuseHelpers,
}

/// Relays a socket to the engine.
fn start_relay(socket: &Path, fault: RelayFault) {
    let listener = UnixListener::bind(socket).unwrap();
    thread::spawn(move || {
        for agent in listener.incoming().flatten() {
            let fault = fault.clone();
            thread::spawn(move || relay(agent, &fault));
        }
    });
}

fn relay(mut agent: UnixStream, fault: &RelayFault) -> io::Result<()> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let socket = host.strip_prefix("unix://").unwrap_or("/var/run/docker.sock");
    let mut engine = UnixStream::connect(socket)?;
    let mut from = engine.try_clone()?;
    let mut to = agent.try_clone()?;
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = agent.read(&mut buffer) {
        let text = String::from_utf8_lossy(&buffer[..length]);
        let is_refused = matches!(fault, RelayFault::RefuseHelpers)
            && ["repo=", "create?name="]
                .iter()
                .any(|request| text.contains(&format!("{request}orch-volume-helper")));
        if is_refused {
            agent.write_all(
                b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 6\r\n\r\ndenied",
            )?;
            // An agent that can't send the rest of its request takes the engine for down.
            io::copy(&mut agent, &mut io::sink())?;
            break;
        }
        if let RelayFault::RemoveVolume(volume) = fault
            && text.contains("orch.unexpected")
            && text.contains(volume.as_str())
        {
            let filter = format!("volume={volume}");
            for id in docker(&["ps", "--all", "--quiet", "--filter", &filter]).unwrap().lines() {
                // The agent may be removing it too.
                let _ = docker(&["rm", "--force", id]);
                wait_for_removal(&format!("/containers/{id}/json"));
            }
            docker(&["volume", "rm", volume.as_str()]).unwrap();
        }
        engine.write_all(&buffer[..length])?;
    }
    engine.shutdown(Shutdown::Both)
}

/// The directory that has the engine's volumes.
fn engine_volumes(shell: &Shell) -> String {
    let root = shell.run("docker info --format '{{.DockerRootDir}}'").ok().stdout;
    format!("{}/volumes", root.trim())
}

/// Restarts n1 with nothing at the path of the engine's volumes, as in a container.
fn hide_from_agent(cluster: &mut Cluster, volumes: &str) {
    cluster.stop("n1");
    let script = "mount -t tmpfs none \"$0\" && exec \"$@\"";
    let wrapper = ["--mount", "sh", "-c", script, volumes, program().to_str().unwrap()];
    cluster.arguments("n1").splice(..0, wrapper.map(str::to_owned));
    cluster.set_binary("n1", Some("unshare".into()));
    cluster.start_member("n1");
}

/// Runs a command, and waits until the servers have recorded a later stamp of a volume.
fn wait_for_rise(shell: &Shell, volume: &str, command: &str) {
    let stamped = STAMPED.replace("data", volume);
    let before = shell.run(&stamped).ok().stdout;
    shell.run(command).ok();
    shell.wait(&format!("[ \"$({stamped})\" != '{}' ]", before.trim()));
}

/// A server that soon notices when a disk returns.
fn quick_server() -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", "ORCH_TEST_MISSING_VOLUME_MS", Some("200"));
    cluster.start_member("s1");
    cluster
}

#[test]
fn a_process_waits_for_the_disk_to_which_its_files_were_moved() {
    let mut cluster = quick_server();
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let volume = cluster.member("n1").data_dir.join("volumes/data").display().to_string();
    let has_starts =
        |count: u32| shell.wait(&format!("[ $(cat {volume}/starts | wc -l) = {count} ]"));
    cluster.submit(
        "job: db\nreplicas: 1\nshutdown_delay: 0s\nupdate: { min_healthy: 0s }\n\
         command: [sh, -c, 'echo >> db/starts; exec sleep 999']\nvolumes: ['data:db']\n",
    );
    has_starts(1);
    // A backup or save compares with the identity that the leader has recorded.
    shell.run("orch stop db --wait; orch volume save data a; orch volume restore data a").ok();

    shell.run(&format!("cp -a {volume} disk; rm {volume}/starts")).ok();
    let disk = BindMount::new(&shell, "disk", &volume);
    shell.run("orch restart db --detach").ok();
    has_starts(2);
    shell.run("orch stop db --wait").ok();

    drop(disk);
    shell.run("! orch volume save data b").ok().says(&["not the one with its data"]);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch status db | grep 'bring back that data'");
    shell.run(&format!("[ ! -e {volume}/starts ]")).ok();

    let disk = BindMount::new(&shell, "disk", &volume);
    has_starts(3);

    // The files are copied to a further disk, and stay on the first.
    shell.run("orch stop db --wait; cp -a disk next").ok();
    let next = BindMount::new(&shell, "next", &volume);
    shell.run("orch restart db --detach").ok();
    has_starts(4);
    shell.run("orch stop db --wait").ok();
    drop(next);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch volume status data | grep 'orch volume reset data --node n1'");
    has_starts(3);
    shell.run("orch volume reset data").ok();
    has_starts(4);

    // Files that were copied without their attributes need a reset.
    shell.run("orch stop db --wait; cp -r disk plain").ok();
    let plain = BindMount::new(&shell, "plain", &volume);
    shell.run("! orch volume save data c").ok().says(&["not the one with its data"]);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch status db | grep 'may be outdated: orch volume reset data --node n1'");
    shell.run("orch volume reset data").ok();
    has_starts(5);

    // Other nodes may have the same share, so it gets no stamp, and only has to be mounted.
    shell.run(&format!("orch stop db --wait; mount -t tmpfs files:/db {volume}")).ok();
    let share = BindMount(volume.clone());
    shell.run("orch restart db --detach").ok();
    shell.wait("orch volume reset data");
    has_starts(1);
    shell.run(&format!("orch restart db; orch stop db --wait; ! {STAMPED}")).ok();
    drop(share);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch volume status data | grep 'n1: replaced'");
    has_starts(5);
    shell.run("orch stop db --purge --wait").ok();
    drop(plain);
    drop(disk);
}

#[test]
fn a_disk_that_is_mounted_while_a_process_runs_is_recorded() {
    let mut cluster = quick_server();
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let directory = cluster.member("n1").data_dir.display().to_string();
    let volume = format!("{directory}/volumes/data");
    let has_starts =
        |count: u32| shell.wait(&format!("[ $(cat {volume}/starts | wc -l) = {count} ]"));
    let mount = |name: &str| {
        shell.run(&format!("mkdir -p {name} {volume}/{name}; echo > {name}/rows")).ok();
        BindMount::new(&shell, name, &format!("{volume}/{name}"))
    };
    cluster.submit(
        "job: db\nreplicas: 1\nshutdown_delay: 0s\nupdate: { min_healthy: 0s }\n\
         command: [sh, -c, 'echo >> db/starts; exec sleep 999']\nvolumes: ['data:db']\n",
    );
    has_starts(1);
    shell.wait(STAMPED);
    let disk = mount("sub");
    shell.run("orch stop db --wait").ok();
    drop(disk);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch volume status data 2>&1 | grep 'disk of subdirectory sub of volume data'");
    shell.wait("[ $(orch volume status data 2>&1 | grep -o 'volume reset' | wc -l) = 1 ]");
    has_starts(1);
    let disk = mount("sub");
    has_starts(2);

    // Disks have the same stamp, but each at its own path.
    let wal = mount("wal");
    shell.run("orch stop db --wait").ok();
    drop([disk, wal]);
    let swapped = [["sub", "wal"], ["wal", "sub"]]
        .map(|[from, to]| BindMount::new(&shell, from, &format!("{volume}/{to}")));
    shell.run("orch restart db --detach").ok();
    shell.wait("orch volume status data 2>&1 | grep 'disk of subdirectory sub of volume data'");
    drop(swapped);
    let _wal = mount("wal");
    let disk = mount("sub");
    has_starts(3);

    // A process would write to the directory below the mount point.
    shell.wait("orch volume status data | grep 'n1: present'");
    drop(disk);
    cluster.stop("n1");
    cluster.start_member("n1");
    shell.wait("orch status db | grep 'volume data on n1 is not the one with its data'");
    let _disk = mount("sub");
    has_starts(4);

    // What a program mounts for its own run is no disk.
    shell.run(&format!("mkdir {volume}/own; mount -t tmpfs none {volume}/own")).ok();
    let own = BindMount(format!("{volume}/own"));
    shell.run("orch stop db --wait").ok();
    drop(own);
    shell.run("orch restart db --detach").ok();
    has_starts(5);
    shell.run("orch stop db --purge --wait").ok();
}

#[test]
fn a_job_waits_on_an_older_copy_of_its_agents_data_directory() {
    let mut cluster = quick_server();
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let directory = cluster.member("n1").data_dir.display().to_string();
    let has_starts = |count: u32| {
        shell.wait(&format!("[ $(cat {directory}/volumes/data/starts | wc -l) = {count} ]"))
    };
    cluster.submit(
        "job: db\nreplicas: 1\nshutdown_delay: 0s\nupdate: { min_healthy: 0s }\n\
         command: [sh, -c, 'echo >> db/starts; exec sleep 999']\nvolumes: ['data:db']\n",
    );
    has_starts(1);
    shell.wait(STAMPED);
    shell.run("orch stop db --wait").ok();
    cluster.stop("n1");
    shell.run(&format!("cp -a {directory} old")).ok();
    cluster.start_member("n1");
    // The first rise may be one that the copy has too.
    for starts in [2, 3] {
        wait_for_rise(&shell, "data", "orch restart db --detach");
        has_starts(starts);
        shell.run("orch stop db --wait").ok();
    }

    cluster.stop("n1");
    shell.run(&format!("rm -r {directory}; mv old {directory}; orch restart db --detach")).ok();
    cluster.start_member("n1");
    shell.wait("orch volume status data | grep 'n1: replaced'");
    shell.wait("orch status db | grep 'continue with the files that are there now'");
    shell.run("! orch volume save data file").ok().says(&["not the one with its data"]);
    has_starts(1);
    shell.run("orch volume reset data").ok();
    has_starts(2);
    shell.run("orch stop db --wait; orch volume save data file").ok();

    // No task runs on the contents that these commands put in place.
    let root = cluster.path().join("targets").display().to_string();
    std::fs::create_dir(&root).unwrap();
    cluster.agent("n2", &["--runtime", "process", "--volume-root", &root]);
    shell.wait("orch node ls | grep 'n2 .*ready'");
    shell.wait("orch volume status data | grep 'n1: present'");
    shell.write("pw", "open sesame\n");
    shell.run(&format!("orch backup put b --to n2:{root}/b --password-file pw --every 3650d")).ok();
    let moves = "orch volume move data --to n2 && orch volume move data --to n1";
    for change in ["orch volume restore data file --node n1", moves] {
        shell.wait(STAMPED);
        cluster.stop("n1");
        shell.run(&format!("cp -a {directory} old")).ok();
        cluster.start_member("n1");
        shell.wait("orch volume status data | grep 'n1: present'");
        shell.wait(change);
        cluster.stop("n1");
        shell.run(&format!("rm -r {directory}; mv old {directory}")).ok();
        cluster.start_member("n1");
        // A node that returns before it is lost is only listed again at a start, or minutes later.
        if change != moves {
            // A backup must not save the older files meanwhile.
            shell.wait("orch backup run b 2>&1 | grep 'data on n1: not saved'");
            let snapshots = shell.run("orch backup ls b -o json").ok().json();
            assert_eq!(snapshots.as_array().unwrap().len(), 1, "{snapshots}");
        }
        shell.run("orch restart db --detach").ok();
        shell.wait("orch volume status data | grep 'n1: replaced'");
        has_starts(2);
        shell.run("orch stop db --wait; orch volume reset data --node n1").ok();
    }
    shell.run("orch stop db --purge --wait").ok();
}

#[test]
fn a_container_waits_for_a_removed_volume_and_for_a_disk_that_its_agent_cannot_reach() {
    let name = format!("disk{}", std::process::id());
    let _volumes = Volumes(name.clone());
    let mut cluster = quick_server();
    let image = require_image();
    let socket = cluster.path().join("engine");
    let gone = format!("{name}gone");
    start_relay(&socket, RelayFault::RemoveVolume(gone.clone()));
    cluster.agent("n1", &["--runtime", "docker", "--docker-socket", socket.to_str().unwrap()]);
    let shell = Shell::admin(&cluster);
    for (job, volume) in [("db", &name), ("gone", &gone)] {
        cluster.submit(&format!(
            "job: {job}\nreplicas: 1\nimage: {image}\nshutdown_delay: 0s\nstop_signal: SIGKILL\n\
             update: {{ min_healthy: 0s }}\nvolumes: ['{volume}:/db']\n\
             command: [sh, -c, 'echo >> /db/starts; exec sleep 999']\n"
        ));
    }
    // The engine makes the removed volume again, which the agent undoes.
    cluster.wait_healthy("gone", 1);
    shell.wait(&format!("orch volume status {gone} | grep 'n1: present'"));
    shell.run("orch stop gone --wait; orch restart gone --detach").ok();
    shell.wait("orch status gone | grep 'is missing on n1'");
    wait_for_removal(&format!("/volumes/{gone}"));

    let volumes = engine_volumes(&shell);
    let data = format!("{volumes}/{name}/_data");
    shell.wait(&format!("test -s {data}/starts; orch volume status {name} | grep 'n1: present'"));
    shell.wait(&STAMPED.replace("data", &name));
    shell.run(&format!("orch stop db --wait; cp -a {data} disk; rm {data}/starts")).ok();
    let disk = BindMount::new(&shell, "disk", &data);
    shell.run(&format!("! orch volume rm {name} --yes")).ok().says(&["unmount it first"]);

    hide_from_agent(&mut cluster, &volumes);
    shell.run("orch restart db --detach").ok();
    shell.wait("[ $(wc -l < disk/starts) = 2 ]");
    wait_for_rise(&shell, &name, "orch restart db");
    shell.run("orch stop db --wait; sed -i 1d disk/starts").ok();

    drop(disk);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch status db | grep 'bring back that data'");
    shell.run(&format!("[ ! -e {data}/starts ]")).ok();
    let disk = BindMount::new(&shell, "disk", &data);
    shell.wait("[ $(wc -l < disk/starts) = 3 ]");
    shell
        .run(&format!("orch stop db --wait; ! orch volume rm {name} --yes"))
        .ok()
        .says(&["unmount it"]);
    shell.run("test -s disk/starts").ok();

    // The directory below the mount point has old files.
    drop(disk);
    shell.run(&format!("echo > {data}/starts; orch restart db --detach")).ok();
    shell.wait(&format!("orch volume status {name} | grep 'orch volume reset {name}'"));
    shell.run(&format!("[ $(wc -l < {data}/starts) = 1 ]")).ok();
    shell.run(&format!("orch volume reset {name}")).ok();
    shell.wait(&format!("[ $(wc -l < {data}/starts) = 2 ]"));
}

/// Starts a job that counts its starts in a volume, and then hides that from its agent. Returns the
/// volume's directory.
fn run_behind_relay(cluster: &mut Cluster, name: &str, fault: RelayFault) -> String {
    let image = require_image();
    let socket = cluster.path().join("engine");
    start_relay(&socket, fault);
    cluster.agent("n1", &["--runtime", "docker", "--docker-socket", socket.to_str().unwrap()]);
    let shell = Shell::admin(cluster);
    cluster.submit(&format!(
        "job: db\nreplicas: 1\nimage: {image}\nshutdown_delay: 0s\nstop_signal: SIGKILL\n\
         update: {{ min_healthy: 0s }}\nvolumes: ['{name}:/db']\n\
         command: [sh, -c, 'echo >> /db/starts; exec sleep 999']\n"
    ));
    cluster.wait_healthy("db", 1);
    let volumes = engine_volumes(&shell);
    let data = format!("{volumes}/{name}/_data");
    shell.wait(&format!("test -s {data}/starts; orch volume status {name} | grep 'n1: present'"));
    shell.wait(&STAMPED.replace("data", name));
    hide_from_agent(cluster, &volumes);
    data
}

#[test]
fn a_container_waits_if_no_stamp_can_be_read_unless_its_host_has_no_disks() {
    let name = format!("unread{}", std::process::id());
    let _volumes = Volumes(name.clone());
    let mut cluster = quick_server();
    let data = run_behind_relay(&mut cluster, &name, RelayFault::RefuseHelpers);
    let shell = Shell::admin(&cluster);
    shell.run("orch stop db --wait").ok();
    let unchecked = "can't check that its disks are mounted";
    shell.run(&format!("orch volume save {name} a")).ok().says(&[unchecked]);
    shell.run(&format!("! orch volume save {name} a")).ok().says(&["a was not replaced"]);
    shell.run(&format!("mv {data}/starts .; ! orch volume save {name} b")).ok().says(&["is empty"]);
    shell.run(&format!("mv starts {data} && [ ! -e b ]")).ok();
    shell.run(&format!("! orch volume restore {name} a")).ok().says(&["may be mounted in it"]);
    shell.run(&format!("orch volume restore {name}new a --node n1")).ok().says(&["may wait"]);

    shell.run("orch restart db --detach").ok();
    shell.wait("orch status db | grep -v ' healthy ' | grep -e --no-volume-disks");
    shell.run(&format!("[ $(wc -l < {data}/starts) = 1 ]")).ok();

    cluster.stop("n1");
    let root = cluster.path().join("targets").display().to_string();
    std::fs::create_dir(&root).unwrap();
    let flags = ["--no-volume-disks", "--volume-root", root.as_str()];
    cluster.arguments("n1").extend(flags.map(str::to_owned));
    cluster.start_member("n1");
    // Its stamp can no longer show that it is the right disk.
    shell.wait(&format!("orch status db | grep 'may be outdated: orch volume reset {name}'"));
    shell.run(&format!("orch volume reset {name}")).ok();
    shell.wait(&format!("[ $(wc -l < {data}/starts) = 2 ]"));
    shell.run("orch restart db; orch stop db --wait").ok();

    // Backups and moves need a directory that the agent reaches.
    shell.write("pw", "open sesame\n");
    let put = format!("orch backup put b --to n1:{root}/b --password-file pw");
    shell.run(&format!("! {put}")).ok().says(&["its agent can't reach"]);
}
