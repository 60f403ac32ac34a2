//! No removal, move back or lost host takes a good copy away.

use std::io::Read as _;

use rustix::process::Signal;

use super::{DatabaseSite, SHORT_TIMEOUT};
use crate::support::docker::IMAGE;
use crate::volumes::disks::BindMount;

impl DatabaseSite {
    /// Moves a volume from n1 to a new node n2, where each of these jobs commits 1,000 more rows.
    fn move_and_insert(&mut self, volume: &str, jobs: &[&str]) {
        self.add_node("n2");
        self.start_node("n2");
        self.shell.run(&format!("orch volume move {volume} --to n2")).ok();
        for job in jobs {
            self.has_rows(job, "n2", 1000);
            self.insert(job);
        }
    }

    /// Begins the move back, and returns when n1 has received the new rows. The move continues once
    /// the returned file is removed.
    fn hold_move_back(&self, volume: &str) -> String {
        let hold = self.files("n2", volume) + "/hold";
        self.shell.run(&format!("touch {hold}; orch volume move {volume} --to n1 --detach")).ok();
        self.wait_for_move("stopping");
        hold
    }

    #[track_caller]
    fn wait_for_move(&self, status: &str) {
        self.shell
            .wait(&format!("orch volume moves -o json | jq -e '.[0].status == \"{status}\"'"));
    }

    /// Waits until n1 has nothing left beside its volumes.
    #[track_caller]
    fn has_no_staged_copy(&self) {
        self.lacks(&format!("ls -A {}/*/", self.volumes("n1")), "staged");
    }
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_mounted_disk_survives_a_removal_a_restore_and_a_purge() {
    let site = DatabaseSite::start(&[]);
    let shell = &site.shell;
    site.start_application(IMAGE, &[("db", "'data:/www', /uploads")]);
    let anonymous = site.anonymous_volume();
    shell.run("orch volume save shop_data file").ok();
    site.insert("shop/db");
    let [data, uploads] = ["shop_data", anonymous.as_str()].map(|name| site.files("n1", name));
    shell.run(&format!("orch stop shop/db --wait; touch {uploads}/photo")).ok();
    let _disks = [&data, &uploads].map(|path| BindMount::new(shell, path, path));

    shell.run("! orch volume rm shop_data --yes").ok().says(&["unmount it first"]);
    shell.run("! orch volume restore shop_data file").ok();
    shell.run("orch stop shop/db --purge --wait").ok();
    shell.run(&format!("! orch volume rm {anonymous} -p shop --yes")).ok().says(&["unmount it"]);
    shell.run(&format!("[ -e {uploads}/photo ]; orch run compose.yaml")).ok();
    site.has_rows("shop/db", "n1", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn the_outdated_copies_can_be_chosen_after_the_source_of_a_move_back_has_died() {
    let mut site = DatabaseSite::start(SHORT_TIMEOUT);
    let jobs = ["shop/app", "shop/db"];
    site.start_application(IMAGE, &[("app", "/www"), ("db", "'data:/www'")]);
    site.move_and_insert("shop_data", &jobs);
    site.hold_move_back("shop_data");
    site.kill_host("n2");
    site.cluster.wait_for_node("n2", "lost");

    let choose = "orch volume use shop_data --node n1";
    site.shows("orch status shop/db", choose);
    site.shell.run(&format!("{choose} --yes --switched-off n2")).ok().says(&["newer writes"]);
    site.wait_for_move("cancelled");
    for job in jobs {
        site.has_rows(job, "n1", 1000);
    }
    site.has_no_staged_copy();
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_choice_names_the_files_of_a_service_that_has_returned_without_them() {
    let mut site = DatabaseSite::start(SHORT_TIMEOUT);
    site.start_application(IMAGE, &[("app", "/www"), ("db", "'data:/www'")]);
    site.move_and_insert("shop_data", &["shop/app", "shop/db"]);
    site.kill_host("n2");
    site.cluster.wait_for_node("n2", "lost");
    site.shell.run("orch node remove n2 --switched-off").ok();
    site.has_no_table("shop/app");

    site.shell.run("orch volume use shop_data --node n1 --yes 2> warnings").ok();
    site.has_rows("shop/db", "n1", 1000);
    site.shell.run("grep -o 'orch volume save .*' warnings > commands; sh commands").ok();
    site.has_rows("shop/app", "n1", 1000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_target_that_is_killed_at_the_switch_of_a_move_back_starts_with_the_new_rows() {
    let mut site = DatabaseSite::start(&[]);
    site.start_job("db", "data");
    // This is more than all buffers up to a client that does not read.
    site.shell.run(&format!("head -c 48M /dev/urandom > {}/large", site.files("n1", "data"))).ok();
    site.move_and_insert("data", &["db"]);
    let hold = site.hold_move_back("data");

    // A save of the outdated copy delays its exchange with the staged one, but not the switch.
    let mut save = site.shell.start("orch volume save data - --node n1");
    save.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    site.shell.run(&format!("rm {hold}")).ok();
    site.wait_for_move("starting");
    site.cluster.kill("n1");
    drop(save);
    site.shell.run(&format!("ls {}/data/...staged-*/*/seal", site.volumes("n1"))).ok();

    site.start_node("n1");
    site.has_rows("db", "n1", 2000);
    site.wait_for_move("done");
    site.has_no_staged_copy();
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_host_that_returns_after_a_restore_raises_an_alert_and_can_be_chosen() {
    let mut site = DatabaseSite::start(SHORT_TIMEOUT);
    site.start_job("db", "data");
    site.shell.run("orch volume save data file").ok();
    site.insert("db");
    site.add_node("n2");
    site.start_node("n2");
    site.cluster.process("n1").signal(Signal::STOP);
    site.cluster.wait_for_node("n1", "lost");
    site.shell
        .run("orch node remove n1 --switched-off; orch volume restore data file --node n2")
        .ok();
    site.has_rows("db", "n2", 1000);

    site.cluster.process("n1").signal(Signal::CONT);
    let choose = "orch volume use data --node n1";
    site.shows("orch alert ls", "VolumeCopyReturned");
    site.shell.run("orch status db").ok().says(&["has returned", "last written by db", choose]);
    site.has_rows("db", "n2", 1000);
    site.shell.run(&format!("{choose} --yes")).ok();
    site.has_rows("db", "n1", 2000);
    site.lacks("orch status db", "has returned");
    site.shell.run("orch volume status data").ok().says(&["on n1: present", "on n2: present"]);
}
