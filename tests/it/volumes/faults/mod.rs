//! PostgreSQL in containers keeps its committed rows through mistakes and faults.

mod copies;
mod empty;
mod held;
mod older;
mod writers;

use std::collections::BTreeMap;

use super::records::{postgres, system_mounts};
use crate::engine::Engine;
use crate::support::Cluster;
use crate::support::docker::{IMAGE, make_image};
use crate::support::shell::Shell;

/// Its arguments are the directories of the data and of the socket. A second server on the data
/// leaves the file `twice`, and the file `hold` keeps a server running after its stop signal.
const SERVER: &str = r"
cd $1
exec 9>lock
/usr/bin/flock -n 9 || touch twice
[ -e pgdata/PG_VERSION ] || $BIN/initdb -N -U db --wal-segsize 1 pgdata
trap 'while [ -e hold ]; do sleep 0.1; done; kill -INT $!' INT
$BIN/postgres -D pgdata -k $2 -h '' -F &
wait; wait
";

const CREATE: &str = "create table t as select generate_series(1, 1000)";
const INSERT: &str = "insert into t select generate_series(1, 1000)";
/// The flags of a server whose nodes are lost soon.
const SHORT_TIMEOUT: &[&str] = &["--node-timeout", "4s"];

/// The command that runs a statement through the socket in a directory.
fn psql(sockets: &str, statement: &str) -> String {
    format!("{}/psql -h {sockets} -U db -Atqc '{statement}' postgres", postgres())
}

/// The same in the container of a job.
fn sql(job: &str, statement: &str) -> String {
    format!("orch exec {job} -- {}", psql("/tmp", statement))
}

/// A cluster in which each node has its own engine. Its databases have their data in `/www`, since
/// that directory of the image is writable for all, and so is a new volume there.
struct DatabaseSite {
    shell: Shell,
    cluster: Cluster,
    engines: BTreeMap<&'static str, Engine>,
}

impl DatabaseSite {
    /// With the node n1.
    fn start(server_flags: &[&str]) -> Self {
        let mut site = Self::without_nodes(server_flags);
        site.add_node("n1");
        site.start_node("n1");
        site
    }

    fn without_nodes(server_flags: &[&str]) -> Self {
        let mut cluster = Cluster::empty();
        cluster.set_secure(true);
        cluster.server("s1", server_flags);
        let site = Self { shell: Shell::admin(&cluster), cluster, engines: BTreeMap::new() };
        std::fs::write(site.script(), format!("BIN={}{SERVER}", postgres())).unwrap();
        site.shell.run(&format!("chmod 644 {}", site.script())).ok();
        site
    }

    /// Starts the node's engine, but not its agent.
    fn add_node(&mut self, node: &'static str) {
        let engine = Engine::start();
        make_image(Some(&engine.socket())).unwrap();
        let socket = engine.socket().display().to_string();
        self.cluster.add_agent(node, &["--docker-socket", &socket, "--volume-root", "/"]);
        self.engines.insert(node, engine);
    }

    #[track_caller]
    fn start_node(&mut self, node: &str) {
        self.cluster.start_member(node);
        self.cluster.wait_for_node(node, "ready");
    }

    /// Ends the agent and the containers of a node, as a power failure does.
    fn kill_host(&mut self, node: &str) {
        self.cluster.kill(node);
        let docker = self.docker(node);
        // A container may end by itself before it is killed.
        let running = format!("$({docker} ps --quiet)");
        self.shell.wait(&format!("{docker} kill {running} || true; test -z \"{running}\""));
    }

    /// The path of [`SERVER`].
    fn script(&self) -> String {
        self.cluster.path().join("server").display().to_string()
    }

    /// The command line of a node's engine.
    fn docker(&self, node: &str) -> String {
        format!("docker --host unix://{}", self.engines[node].socket().display())
    }

    /// The directory in which a node's engine has its volumes.
    fn volumes(&self, node: &str) -> String {
        self.engines[node].socket().with_file_name("data/volumes").display().to_string()
    }

    /// The directory with the files of a volume.
    fn files(&self, node: &str, volume: &str) -> String {
        format!("{}/{volume}/_data", self.volumes(node))
    }

    /// The name of the only anonymous volume.
    #[track_caller]
    fn anonymous_volume(&self) -> String {
        let find = "orch volume ls -o json | jq -er '.[] | select(.target) | .name'";
        self.shell.run(find).ok().stdout.trim().to_owned()
    }

    /// The keys of a database that job files and Compose files have in common.
    fn task(&self, image: &str, mounts: &str) -> String {
        format!(
            "image: '{image}', pull_policy: never, user: '65534', stop_signal: SIGINT, \
             stop_grace_period: 5m, command: [/bin/sh, /server, /www, /tmp], \
             volumes: [{}'{}:/server:ro', {mounts}]",
            system_mounts(),
            self.script()
        )
    }

    /// Writes `JOB.yaml` with the keys of a task, and with further keys of `update`.
    fn write_service(&self, job: &str, task: &str, update: &str) {
        let file = format!(
            "{{ job: {job}, replicas: 1, shutdown_delay: 0s, \
             update: {{ min_healthy: 0s, {update} }}, {task} }}"
        );
        self.shell.write(&format!("{job}.yaml"), &file);
    }

    /// Writes `JOB.yaml` for a database in a named volume.
    fn write_job(&self, job: &str, volume: &str) {
        self.write_service(job, &self.task(IMAGE, &format!("'{volume}:/www'")), "");
    }

    /// Starts that database with 1,000 rows.
    #[track_caller]
    fn start_job(&self, job: &str, volume: &str) {
        self.write_job(job, volume);
        self.shell.run(&format!("orch run {job}.yaml --accept-empty")).ok();
        self.shell.wait(&sql(job, CREATE));
    }

    /// Starts the application `shop` from `compose.yaml`, with 1,000 rows in each service. Each
    /// service is given by its name and its mounts.
    #[track_caller]
    fn start_application(&self, image: &str, services: &[(&str, &str)]) {
        let mut file = "name: shop\nvolumes: { data: }\nservices:\n".to_owned();
        for (name, mounts) in services {
            file += &format!("  {name}: {{ {} }}\n", self.task(image, mounts));
        }
        self.shell.write("compose.yaml", &file);
        self.shell.run("orch run compose.yaml").ok();
        for (name, _) in services {
            self.shell.wait(&sql(&format!("shop/{name}"), CREATE));
        }
    }

    /// Commits 1,000 further rows.
    #[track_caller]
    fn insert(&self, job: &str) {
        self.shell.run(&sql(job, INSERT)).ok();
    }

    /// Waits until a job runs on a node with so many rows. No second server has had its data.
    #[track_caller]
    fn has_rows(&self, job: &str, node: &str, count: u32) {
        let on_node = format!("orch exec {job} -- sh -c 'echo $ORCH_NODE' | grep -x {node}");
        let rows = sql(job, "select count(*) from t");
        self.shell.wait(&format!("{on_node}; [ \"$({rows})\" = {count} ]"));
        self.shell.run(&format!("orch exec {job} -- sh -c '[ ! -e /www/twice ]'")).ok();
    }

    /// Waits until a job has a database without the table.
    #[track_caller]
    fn has_no_table(&self, job: &str) {
        let tables = sql(job, "select count(*) from pg_tables where tablename = $$t$$");
        self.shell.wait(&format!("{tables} | grep -x 0"));
    }

    /// Waits until the output of a command has a text.
    #[track_caller]
    fn shows(&self, command: &str, text: &str) {
        self.shell.wait(&format!("{command} | tee output; grep -qF '{text}' output"));
    }

    /// Waits until it lacks a text.
    #[track_caller]
    fn lacks(&self, command: &str, text: &str) {
        self.shell.wait(&format!("{command} > output; ! grep -F '{text}' output"));
    }
}
