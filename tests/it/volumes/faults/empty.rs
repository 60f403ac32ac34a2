//! A database waits for its data, or the commands say that it starts without it.

use super::{CREATE, DatabaseSite, psql, sql};
use crate::support::docker::IMAGE;
use crate::volumes::disks::BindMount;
use crate::volumes::dropped::answering;

/// The warning about a volume whose data a job no longer gets.
const UNMOUNTED: &str = "has data that no job mounts";

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_version_with_another_volume_or_runtime_names_the_data_that_it_leaves() {
    let site = DatabaseSite::start(&[]);
    let shell = &site.shell;
    site.start_job("db", "db-data");
    site.write_job("db", "pg-data");
    let warning = ["volume db-data on n1", "has data, but is replaced by", "volume pg-data"];
    shell.run("orch plan db.yaml").ok().says(&warning);
    shell.run(&answering("no", "orch run db.yaml")).code(4).says(&warning);
    site.has_rows("db", "n1", 1000);
    shell.run("orch run db.yaml --accept-empty").ok().says(&warning);
    site.has_no_table("db");
    shell.run("orch status db").ok().says(&["volume db-data on n1", UNMOUNTED]);
    site.shows("orch alert ls", "VolumeDropped");
    shell.run("orch volume use db-data --node n1; orch rollback db").ok();
    site.has_rows("db", "n1", 1000);
    site.lacks("orch status db", "volume rm db-data");

    // A process gets an image, and its volume keeps its name.
    let top = site.cluster.path().display();
    let sockets = format!("{top}/sockets");
    shell.run(&format!("chmod 711 {top}; mkdir -m 777 {sockets}")).ok();
    let process = format!(
        "user: nobody, stop_signal: SIGINT, command: [/bin/sh, {}, db, {sockets}], \
         volumes: ['notes:db']",
        site.script()
    );
    site.write_service("notes", &process, "");
    shell.run("orch run notes.yaml").ok();
    shell.wait(&psql(&sockets, CREATE));
    site.write_job("notes", "notes");
    for command in ["plan notes.yaml", "run notes.yaml --accept-empty"] {
        shell.run(&format!("orch {command}")).ok().says(&["volume notes of containers"]);
    }
    shell.run("orch status notes").ok().says(&[UNMOUNTED, "--runtime process"]);
    site.has_no_table("notes");
    shell.run("orch stop notes --wait; orch volume save notes file --runtime process").ok();
    shell.run("orch volume restore notes file --runtime docker; orch start notes").ok();
    shell.run("orch volume rm notes --runtime process --yes").ok();
    site.has_rows("notes", "n1", 1000);
    site.lacks("orch status notes", UNMOUNTED);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_database_waits_for_a_disk_that_is_not_mounted_after_a_reboot() {
    // Each job has a volume of its name, and a disk at this path of the volume's directory.
    const DISKS: [(&str, &str); 3] = [("above", ""), ("at", "_data"), ("below", "_data/pgdata")];
    let jobs = DISKS.map(|(job, _)| job);
    let mut site = DatabaseSite::start(&[]);
    let volumes = site.volumes("n1");
    let mount_all = |site: &DatabaseSite| {
        DISKS
            .map(|(job, path)| BindMount::new(&site.shell, job, &format!("{volumes}/{job}/{path}")))
    };
    for (job, path) in DISKS {
        site.start_job(job, job);
        let files = site.files("n1", job);
        let move_files = format!(
            "orch stop {job} --wait; cp -a {volumes}/{job}/{path} {job}
             find {files} -mindepth 1 ! -path {files}/pgdata -delete"
        );
        site.shell.run(&move_files).ok();
    }
    let disks = mount_all(&site);
    for job in jobs {
        site.shell.run(&format!("orch start {job} --detach")).ok();
    }
    for job in jobs {
        site.has_rows(job, "n1", 1000);
        site.insert(job);
    }

    site.kill_host("n1");
    drop(disks);
    site.start_node("n1");
    for job in jobs {
        site.shows(&format!("orch status {job}"), "may not be mounted");
        site.shows(&format!("orch volume status {job}"), "on n1: replaced");
        site.shell.run(&format!("! orch volume save {job} file")).ok();
        site.shell.run(&format!("! orch exec --new {job} -- true")).ok();
    }
    site.shows("orch alert ls", "VolumeMissing");
    for job in jobs {
        let written = format!("find {}/pgdata -type f", site.files("n1", job));
        assert_eq!(site.shell.run(&written).ok().stdout, "");
    }

    let _disks = mount_all(&site);
    for job in jobs {
        site.has_rows(job, "n1", 2000);
    }
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_move_or_drain_takes_the_volume_of_an_image_along() {
    const DECLARING: &str = "declaring:1";
    let build = |site: &DatabaseSite, node: &str| {
        let docker = site.docker(node);
        let commit = format!("{docker} commit --change 'VOLUME /www' $({docker} create {IMAGE})");
        site.shell.run(&format!("{commit} {DECLARING}")).ok();
    };
    let mut site = DatabaseSite::start(&[]);
    build(&site, "n1");
    site.start_application(DECLARING, &[("db", "")]);
    site.add_node("n2");
    build(&site, "n2");
    site.start_node("n2");
    let shell = &site.shell;

    shell.run("orch node drain n1 --dry-run").ok().says(&["from n1 to n2"]);
    shell.run("orch node drain n1 --wait").ok();
    site.has_rows("shop/db", "n2", 1000);
    site.insert("shop/db");

    // The named volume of a job file is below the directory in which its image has the data.
    site.write_service("db", &site.task(DECLARING, "'data:/www/data'"), "");
    shell.run("orch run db.yaml").ok();
    shell.wait(&sql("db", CREATE));
    shell.run("orch restart db; orch node eligible n1").ok();
    site.has_rows("db", "n2", 1000);
    shell.run("orch node drain n2 --wait").ok();
    site.has_rows("db", "n1", 1000);
    site.has_rows("shop/db", "n1", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_replica_waits_for_a_reset_if_its_anonymous_volume_was_deleted() {
    let site = DatabaseSite::start(&[]);
    site.start_application(IMAGE, &[("db", "/www")]);
    let volume = site.anonymous_volume();
    let docker = site.docker("n1");
    site.shell.run("orch stop shop/db --wait").ok();
    site.shell.run(&format!("{docker} container prune --force; {docker} volume rm {volume}")).ok();
    let warning = ["anonymous volume at /www", "deleted"];
    let reset = "orch volume reset db.0:/www --node n1 -p shop";
    site.shell.run("orch start shop/db --detach").ok();
    site.shell.wait(&format!("orch status shop/db | grep -F '{reset}'"));
    site.shell.run(&format!("! orch exec shop/db -- true; {reset}")).ok();
    site.shell.wait("orch status shop/db | grep deleted");
    site.has_no_table("shop/db");
    site.shell.run("orch status shop/db").ok().says(&warning);
}
