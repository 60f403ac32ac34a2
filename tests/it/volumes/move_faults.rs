//! PostgreSQL moves under load, while members are killed and disks fill up.

use serde_json::Value;

use super::records::postgres;
use crate::support::shell::Shell;
use crate::support::{Cluster, LONG, SmallDisk, wait_until};

/// Holds a lock that all nodes share. The files `starting` and `stopping` keep it in those phases,
/// and `last` gives the last pass something to send.
const SERVER: &str = r#"
exec 9>$SHARED/lock
flock -n 9 || touch $SHARED/twice
while [ -e $SHARED/starting ]; do sleep 0.1; done
[ -e $SHARED/made ] || $BIN/initdb -N -U db --wal-segsize 1 db/pg
touch $SHARED/made
$BIN/postgres -D db/pg -k $SHARED -h '' &
trap 'kill -INT $!' INT
wait; wait
head -c 6M /dev/urandom > db/last
while [ -e $SHARED/stopping ]; do sleep 0.1; done
"#;

struct MovingDatabase {
    cluster: Cluster,
    shell: Shell,
    shared: String,
    /// Where it is, and the other one.
    nodes: [&'static str; 2],
    _directory: tempfile::TempDir,
}

impl MovingDatabase {
    fn start(servers: usize) -> Self {
        let mut cluster = Cluster::secure(servers);
        cluster.agent("n1", &["--runtime", "process"]);
        let shell = Shell::admin(&cluster);
        let directory = tempfile::tempdir().unwrap();
        let shared = directory.path().display().to_string();
        let bin = postgres();
        std::fs::write(directory.path().join("server"), SERVER).unwrap();
        shell.run(&format!("chmod 777 {shared}; chmod 711 {}", cluster.path().display())).ok();
        cluster.submit(&format!(
            "job: db\nreplicas: 1\nuser: nobody\ncommand: [bash, {shared}/server]\n\
             environment: {{ SHARED: {shared}, BIN: {bin} }}\nstop_signal: SIGINT\n\
             stop_grace_period: 5m\nshutdown_delay: 0s\nupdate: {{ min_healthy: 0s }}\n\
             readiness: {{ command: [test, -e, db/pg/postmaster.pid], interval: 500ms }}\n\
             volumes: [{{ source: db-data, target: db }}]\n"
        ));
        shell.write("sql", &format!("exec {bin}/psql -h {shared} -U db -Atqc \"$1\" postgres"));
        shell.wait("sh sql 'create table t (i serial)'");
        cluster.agent("n2", &["--runtime", "process"]);
        Self { cluster, shell, shared, nodes: ["n1", "n2"], _directory: directory }
    }

    fn load(&self) -> impl Sized + use<> {
        let insert = "sh sql 'insert into t default values returning i' >> committed 2> errors";
        self.shell.write("load", &format!("while sleep 0.05; do {insert}; done"));
        self.shell.start("sh load")
    }

    fn volumes(&self, node: &str) -> String {
        self.cluster.member(node).data_dir.join("volumes").display().to_string()
    }

    #[track_caller]
    fn wait_for(&self, status: &str) -> Value {
        wait_until(&format!("the move to be {status}"), 2 * LONG, || {
            let row = self.cluster.api().read("/v1/volume-moves")?["items"][0].clone();
            if row["status"] == status { Ok(row) } else { Err(row.to_string()) }
        })
    }

    fn release(&self, phase: &str) {
        self.shell.run(&format!("rm -f {}/{phase}", self.shared)).ok();
    }

    /// Begins a move, and returns in this phase of it.
    fn move_until(&self, phase: &str, bandwidth: &str) {
        let [from, to] = self.nodes;
        let shared = &self.shared;
        let [old, new] = [from, to].map(|node| self.volumes(node) + "/db-data");
        let begin = format!(
            "touch {shared}/{phase}; rm -f {new}/first; head -c 12M /dev/urandom > {old}/first
             orch node eligible {to}; orch volume move db-data --to {to} -d --bandwidth {bandwidth}"
        );
        self.shell.run(&begin).ok();
        // A move back writes beside the volume.
        let staged = self.volumes(to) + "/...staged-*/*/contents";
        self.shell.wait(&format!("[ -s {new}/first ] || [ -s {staged}/first ]"));
        self.wait_for(phase);
        if phase == "starting" {
            self.shell.wait(&format!("[ -s {new}/first ]"));
            let compare =
                format!("rsync -aHAXni -f '-x user.orch.*' --checksum --delete {old}/ {new}");
            assert_eq!(self.shell.run(&compare).ok().stdout, "");
        }
    }

    /// It runs on its node with each committed row, and has never run twice.
    #[track_caller]
    fn check(&self) {
        self.shell.wait("cp committed before; sh sql 'select i from t' > rows; [ -s before ]");
        self.shell.wait("! cmp -s committed before");
        assert_eq!(self.shell.run("grep -vxFf rows before || sort committed | uniq -d").stdout, "");
        assert!(!std::fs::exists(format!("{}/twice", self.shared)).unwrap());
        let pid = format!("{}/db-data/pg/postmaster.pid", self.volumes(self.nodes[0]));
        self.shell.run(&format!("kill -0 $(head -1 {pid})")).ok();
    }

    fn survive(&mut self, victim: &str, phase: &str, bandwidth: &str) {
        let name = match victim {
            "leader" => self.cluster.leader(),
            _ => self.nodes[usize::from(victim == "target")].to_owned(),
        };
        self.move_until(phase, bandwidth);
        self.cluster.kill(&name);
        self.release(phase);
        if victim == "target" && phase != "starting" {
            self.check();
        }
        self.cluster.start_member(&name);
        assert_eq!(self.wait_for("done")["error"], Value::Null, "{victim} in {phase}");
        self.nodes.reverse();
        self.check();
    }

    /// The source gets no new work meanwhile, as in a drain.
    fn fill_target(&self, phase: &str, bandwidth: &str) {
        let from = self.nodes[0];
        let target = self.volumes(self.nodes[1]);
        let _disk = SmallDisk::mount(target.as_ref(), "100m");
        self.shell.run(&format!("orch node eligible {from} off")).ok();
        self.move_until(phase, bandwidth);
        self.shell.run(&format!("cat /dev/zero > {target}/other")).code(1);
        self.release(phase);
        let failed = self.wait_for("failed");
        assert!(failed["error"].to_string().contains("space"), "{failed}");
        self.check();
        self.shell.wait(&format!("[ ! -e {target}/db-data ]"));
    }
}

#[test]
fn postgresql_survives_a_full_disk_and_a_killed_target_during_the_pause() {
    let mut database = MovingDatabase::start(1);
    let _load = database.load();
    database.fill_target("stopping", "1Gi");
    database.survive("target", "stopping", "1Gi");
}

#[test]
#[ignore = "scripts/test --slow volume-moves"]
fn postgresql_survives_each_fault_in_each_phase() {
    let mut database = MovingDatabase::start(3);
    let load = database.load();
    database.fill_target("copying", "4Mi");
    for phase in ["copying", "stopping", "verifying", "starting"] {
        for victim in ["source", "target", "leader"] {
            let is_held = phase.starts_with("st");
            database.survive(victim, phase, if is_held { "1Gi" } else { "4Mi" });
        }
    }

    // The manual's way back to the outdated copy.
    drop(load);
    let MovingDatabase { cluster, shell, nodes: [current, other], .. } = &mut database;
    shell.run("orch stop db --wait").ok();
    cluster.kill(current);
    shell.wait(&format!("orch node remove {current} --switched-off"));
    let page = include_str!("../../../src/manual/volumes.md");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let block = blocks.find(|block| block.contains("orch volume use db-data --node n1")).unwrap();
    shell.run(&format!("{}orch restart db", block.replace("n1", &format!("{other} --yes")))).ok();
    shell.wait("sh sql 'select i from t' | grep -x 1");
}
