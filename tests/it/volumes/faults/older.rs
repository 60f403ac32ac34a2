//! A database does not go back in time with a disk, the servers, a snapshot or a backup.

use super::{DatabaseSite, SHORT_TIMEOUT};
use crate::support::docker::IMAGE;
use crate::volumes::disks::BindMount;

impl DatabaseSite {
    /// Adds the node n2, which has the repository of the backup `b`.
    fn add_backup(&mut self) {
        self.add_node("n2");
        self.start_node("n2");
        let repository = self.cluster.path().join("repository").display().to_string();
        self.shell.write("password", "open sesame");
        let put = format!("--to n2:{repository} --password-file password --every 3650d");
        self.shell.run(&format!("orch backup put b {put}; orch backup run b")).ok();
    }

    fn remove_host(&mut self, node: &str) {
        self.kill_host(node);
        self.cluster.wait_for_node(node, "lost");
        self.shell.run(&format!("! orch node remove {node}")).ok().says(&["--switched-off"]);
        self.shell.run(&format!("orch node remove {node} --switched-off")).ok();
    }

    /// Stops `db`, and waits until the stamp of `data` has risen for that.
    fn stop_and_rise(&self) {
        let stamped_at = "orch volume status data -o json | jq -e '.[0].record.stamped_at'";
        self.shell.wait(stamped_at);
        let before = self.shell.run(stamped_at).ok().stdout;
        self.shell.run("orch stop db --wait").ok();
        self.shell.wait(&format!("[ \"$({stamped_at})\" != '{}' ]", before.trim()));
    }
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn an_older_disk_is_not_saved_and_a_recovery_brings_back_the_rows() {
    let mut site = DatabaseSite::start(&[]);
    site.start_job("db", "data");
    let files = site.files("n1", "data");
    site.stop_and_rise();
    site.shell.run(&format!("cp -a {files} old; orch start db")).ok();
    site.has_rows("db", "n1", 1000);
    site.insert("db");
    site.add_backup();
    site.stop_and_rise();

    site.shell.run(&format!("rm -r {files}; cp -a old {files}")).ok();
    site.shell.run("orch backup run b").code(1).says(&["volume data on n1"]);
    site.shell.run("orch start db --detach").ok();
    site.shows("orch status db", "orch volume recover -p default");
    site.shell.run("! orch exec db -- true; orch volume recover -p default --yes").ok();
    site.shell.wait(&format!("{} | grep -x 2000", super::sql("db", "select count(*) from t")));
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn reverted_servers_keep_the_rows_that_were_written_after_a_move() {
    let mut site = DatabaseSite::start(&[]);
    site.start_job("db", "data");
    site.add_node("n2");
    site.start_node("n2");
    let server = site.cluster.member("s1").data_dir.display().to_string();
    site.cluster.stop("s1");
    site.shell.run(&format!("cp -a {server} saved")).ok();
    site.cluster.start_member("s1");
    site.shell.wait("orch volume move data --to n2");
    site.has_rows("db", "n2", 1000);
    site.insert("db");

    site.cluster.stop("s1");
    site.shell.run(&format!("rm -r {server}; cp -a saved {server}")).ok();
    site.cluster.start_member("s1");
    site.shows("orch status db", "orch volume use data");
    site.shows("orch volume status data", "on n2: present");
    site.shell.run("! orch exec db -- true; orch volume use data --node n2 --yes").ok();
    site.has_rows("db", "n2", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_recovery_skips_the_snapshot_whose_damage_was_undone() {
    let mut site = DatabaseSite::start(SHORT_TIMEOUT);
    site.start_job("db", "data");
    site.add_backup();
    let good = site.shell.run("orch backup ls b -o json | jq -r '.[0].id'").ok().stdout;
    site.shell.run(&super::sql("db", "delete from t")).ok();
    site.shell.run("orch backup run b; orch stop db --wait").ok();
    let restore = format!("orch backup restore b data --snapshot {} --replace", good.trim());
    site.shell.run(&format!("{restore}; orch start db")).ok();
    site.has_rows("db", "n1", 1000);

    site.remove_host("n1");
    site.shell.run("orch volume recover -p default --yes").ok();
    site.has_rows("db", "n2", 1000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn the_restore_of_a_snapshot_leaves_a_database_on_its_later_volume() {
    let site = DatabaseSite::start(&[]);
    site.start_job("db", "rows");
    site.shell.run("orch snapshot save old.snap; orch volume save rows file").ok();
    site.shell.run("orch volume restore fixed file --node n1").ok();
    site.write_job("db", "fixed");
    site.shell.run("orch run db.yaml").ok();
    site.has_rows("db", "n1", 1000);
    site.insert("db");

    let says = ["fixed", "orch volume use rows --node n1"];
    site.shell.run("orch snapshot restore old.snap --dry-run || true").says(&says);
    site.shell.run("orch snapshot restore old.snap --yes").code(4).says(&says);
    site.has_rows("db", "n1", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_database_on_a_host_path_has_one_server_and_waits_for_its_disk() {
    let mut site = DatabaseSite::start(&[]);
    // Nothing below /tmp is data.
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let [disk, path] = ["disk", "pg"].map(|name| root.path().join(name).display().to_string());
    site.shell.run(&format!("mkdir -m 777 {disk} {path}")).ok();
    let mounted = BindMount::new(&site.shell, &disk, &path);
    site.write_service("db", &site.task(IMAGE, &format!("'{path}:/www'")), "");
    site.shell.run("orch run db.yaml").ok();
    site.shell.wait(&super::sql("db", super::CREATE));
    site.shell.run("orch restart db").ok();
    site.has_rows("db", "n1", 1000);
    site.insert("db");

    site.kill_host("n1");
    drop(mounted);
    site.start_node("n1");
    site.shows("orch status db", &format!("orch volume reset {path}"));
    assert_eq!(site.shell.run(&format!("ls {path}")).ok().stdout, "");
    let _mounted = BindMount::new(&site.shell, &disk, &path);
    site.has_rows("db", "n1", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_database_waits_if_its_anonymous_volume_has_gone_back_in_time() {
    let site = DatabaseSite::start(&[]);
    site.start_application(IMAGE, &[("db", "/www")]);
    let files = site.files("n1", &site.anonymous_volume());
    let stamp = format!(
        "python3 -c 'import os; d = \"{files}\"; \
         print([os.getxattr(d, n).hex() for n in os.listxattr(d) if \"filled\" not in n][0])'"
    );
    site.shell.wait(&stamp);
    site.shell.run(&format!("orch stop shop/db --wait; cp -a {files} old")).ok();
    let before = site.shell.run(&stamp).ok().stdout;
    site.shell.run("orch start shop/db").ok();
    site.has_rows("shop/db", "n1", 1000);
    site.insert("shop/db");
    site.shell.wait(&format!("[ \"$({stamp})\" != {} ]", before.trim()));
    site.shell.run(&format!("orch stop shop/db --wait; rm -r {files}; cp -a old {files}")).ok();

    let reset = "orch volume reset db.0:/www --node n1 -p shop";
    site.shell.run("orch start shop/db --detach").ok();
    site.shows("orch status shop/db", reset);
    site.shell.run(&format!("! orch exec shop/db -- true; {reset}")).ok();
    site.has_rows("shop/db", "n1", 1000);
}
