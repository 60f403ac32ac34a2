//! No second server starts on the files of a running one.

use rustix::process::Signal;

use super::{DatabaseSite, INSERT, SHORT_TIMEOUT, psql};
use crate::support::docker::IMAGE;
use crate::support::program;

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_job_that_is_stopped_and_started_during_an_outage_waits_for_its_old_server() {
    let mut site = DatabaseSite::start(SHORT_TIMEOUT);
    site.start_job("db", "data");
    site.write_job("postgres", "data");
    let hold = site.files("n1", "data") + "/hold";
    let docker = site.docker("n1");
    for (job, start, rows) in [("db", "start db", 2000), ("postgres", "run postgres.yaml", 3000)] {
        site.shell.run(&format!("touch {hold}")).ok();
        site.cluster.process("n1").signal(Signal::STOP);
        site.cluster.wait_for_node("n1", "lost");
        site.shell.run("orch stop db --wait").code(1).says(&["may still run on n1"]);
        site.shell.run(&format!("orch {start} --detach")).ok();
        site.cluster.process("n1").signal(Signal::CONT);
        site.cluster.wait_for_node("n1", "ready");
        // This ends a probation after repeated losses.
        site.shell.run("orch node eligible n1").ok();

        site.shows(&format!("orch status {job}"), "still writes to volume data");
        let running = site.shell.run(&format!("{docker} ps --quiet")).ok().stdout;
        assert_eq!(running.lines().count(), 1, "{running}");
        // The old server commits rows until its end.
        site.shell.run(&format!("{docker} exec {} {}", running.trim(), psql("/tmp", INSERT))).ok();
        site.shell.run(&format!("rm {hold}")).ok();
        site.cluster.wait_healthy(job, 1);
        site.has_rows(job, "n1", rows);
    }
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_renamed_job_and_a_start_first_update_wait_for_the_running_server() {
    let site = DatabaseSite::start(&[]);
    site.start_job("db", "data");
    waits_under_another_name(&site);

    site.write_service("postgres", &site.task(IMAGE, "'data:/www'"), "order: start-first");
    for command in
        ["plan postgres.yaml", "run postgres.yaml", "restart postgres", "status postgres"]
    {
        site.shell.run(&format!("orch {command}")).ok().says(&["set order: stop-first"]);
    }
    site.has_rows("postgres", "n1", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn an_agent_that_cannot_read_its_volumes_starts_no_second_server() {
    let mut site = DatabaseSite::without_nodes(&[]);
    site.add_node("n1");
    // As an agent in a container, it has the engine's socket, but not its directory.
    let root = site.engines["n1"].socket().with_file_name("data").display().to_string();
    let wrapper = site.cluster.path().join("agent");
    let script = format!(
        "#!/bin/sh\nexec unshare --mount sh -ec 'mount -t tmpfs none {root}; exec \"$@\"' sh {} \"$@\"\n",
        program().display()
    );
    site.shell.write("agent", &script);
    site.shell.run(&format!("install -m 755 agent {}", wrapper.display())).ok();
    site.cluster.set_binary("n1", Some(wrapper));
    site.start_node("n1");
    let agent = site.cluster.process("n1").id();
    site.shell.run(&format!("[ -z \"$(ls /proc/{agent}/root{root})\" ]")).ok();

    site.start_job("db", "data");
    waits_under_another_name(&site);
}

/// Submits the running job `db` as `postgres`, which then takes over with 2,000 rows.
fn waits_under_another_name(site: &DatabaseSite) {
    site.write_job("postgres", "data");
    site.shows("orch plan db.yaml postgres.yaml", "PostgreSQL database");
    site.shell.run("orch run postgres.yaml").code(4).says(&["stop its writer first"]);
    site.shell
        .run("! orch run db.yaml postgres.yaml --timeout 3s")
        .ok()
        .says(&["db writes to volume data too"]);
    site.shows("orch status postgres", "is its writer");
    site.insert("db");
    site.has_rows("db", "n1", 2000);
    site.shell.run("orch stop db --wait").ok();
    site.has_rows("postgres", "n1", 2000);
}
