//! `orch backup`, with Debian's restic as the judge of what it writes.

mod authors;
mod bucket;
mod containers;
mod disaster;
mod expiry;
mod faults;
mod guards;
mod lifecycle;
mod losses;
mod operations;
mod parts;
mod pauses;
mod providers;
mod recovery;
mod rehearsal;
mod requests;
mod rules;

use serde_json::Value;

use crate::support::shell::Shell;
use crate::support::{Cluster, Output};

const SERVICE: &str = "shutdown_delay: 0s, update: { min_healthy: 0s }, stop_signal: SIGKILL";

/// Nothing below `/tmp` is data.
fn host_directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Job `db` has its volume `data` on n1, and n2 has the repositories.
struct BackupSite {
    cluster: Cluster,
    shell: Shell,
    /// Jobs on n1 can mount what is in it.
    host: tempfile::TempDir,
    /// Defines `$V` (n1's volumes), `$R` (the repository of backup `b`), `put` and `restic`.
    prelude: String,
}

impl BackupSite {
    fn start() -> Self {
        let mut cluster = Cluster::empty();
        cluster.set_secure(true);
        cluster.add_server("s1", &["--node-timeout", "6s"]);
        cluster.start_member("s1");
        let host = host_directory();
        let allowed = host.path().display().to_string();
        cluster.agent("n1", &["--runtime", "process", "--volume-root", &allowed]);
        cluster.submit(&format!(
            "{{ job: db, replicas: 1, {SERVICE}, command: sleep 999, \
             volumes: [{{ source: data, target: d }}] }}"
        ));
        cluster.wait_healthy("db", 1);
        let root = cluster.path().join("targets").display().to_string();
        std::fs::create_dir(&root).unwrap();
        cluster.agent("n2", &["--runtime", "process", "--volume-root", &root]);
        let shell = Shell::admin(&cluster);
        shell.write("pw", " open sesame\n");
        let prelude = format!(
            "V={}/volumes; R={root}/b
             put() {{ orch backup put b --to n2:$R --password-file pw --every 3650d \"$@\"; }}
             restic() {{ command restic --no-cache -r $R -p pw \"$@\"; }}\n",
            cluster.member("n1").data_dir.display()
        );
        Self { cluster, shell, host, prelude }
    }

    fn run(&self, lines: &str) -> Output {
        self.shell.run(&format!("{}{lines}", self.prelude))
    }

    #[track_caller]
    fn wait(&self, lines: &str) {
        self.shell.wait(&format!("{}{lines}", self.prelude));
    }

    /// Newest first.
    #[track_caller]
    fn snapshots(&self) -> Vec<String> {
        let rows = self.run("orch backup ls b -o json").ok().json();
        let id = |row: &Value| row["id"].as_str().unwrap().to_owned();
        rows.as_array().unwrap().iter().map(id).collect()
    }
}
