//! A database keeps its rows when its agent is away, in an undo, and beside other containers.

use super::{DatabaseSite, SHORT_TIMEOUT};
use crate::support::docker::IMAGE;

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_database_in_an_anonymous_volume_waits_for_its_agent() {
    const DECLARING: &str = "declaring:1";
    let mut site = DatabaseSite::start(SHORT_TIMEOUT);
    site.add_node("n2");
    for node in ["n1", "n2"] {
        let docker = site.docker(node);
        let filled = format!("{docker} run --name filled {IMAGE} sh -c 'echo a > /www/own'");
        let commit = format!("{docker} commit --change 'VOLUME /www' filled {DECLARING}");
        site.shell.run(&format!("{filled}; {commit}")).ok();
    }
    site.start_application(DECLARING, &[("db", "")]);
    site.write_service("plain", &site.task(DECLARING, ""), "");
    // The files of its image are no data.
    let idle = format!("image: '{DECLARING}', pull_policy: never, command: [sleep, 1d]");
    site.write_service("idle", &format!("{idle}, stop_signal: SIGKILL"), "");
    let late = "[sh, -c, 'trap \"touch /www/late; exit\" TERM; sleep 1d & wait']";
    let late = format!("image: '{DECLARING}', pull_policy: never, command: {late}");
    site.write_service("late", &late, "");
    site.shell.run("orch run plain.yaml idle.yaml late.yaml; orch stop late --wait").ok();
    site.shell.wait(&super::sql("plain", super::CREATE));
    let left = "(orch node drain n1 --no-move-volumes --dry-run || true)";
    for replica in ["shop/db.0", "plain.0", "late.0"] {
        site.shows(left, &format!("the anonymous volume at /www of {replica} stays on n1"));
    }
    site.start_node("n2");

    site.cluster.stop("n1");
    site.cluster.wait_for_node("n1", "lost");
    site.shell.wait("orch exec idle -- sh -c 'echo $ORCH_NODE' | grep -x n2");
    for job in ["shop/db", "plain"] {
        site.shows(&format!("orch status {job}"), "its data is on n1, which is lost");
    }
    site.shows("orch status shop/db", "target: /www, x-orch: { disposable: true }");
    site.start_node("n1");
    site.has_rows("shop/db", "n1", 1000);
    site.has_rows("plain", "n1", 1000);

    site.cluster.stop("n1");
    site.cluster.wait_for_node("n1", "lost");
    let cache = "{ type: volume, target: /www, x-orch: { disposable: true } }";
    let file = format!("name: shop\nservices: {{ db: {{ {} }} }}", site.task(DECLARING, cache));
    site.shell.write("compose.yaml", &file);
    site.shell.run("orch run compose.yaml").ok();
    site.has_no_table("shop/db");
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_rollback_leaves_a_database_on_its_restored_volume() {
    let site = DatabaseSite::start(&[]);
    site.start_job("db", "rows");
    site.shell.run("orch volume save rows file; orch volume restore fixed file --node n1").ok();
    site.write_job("db", "fixed");
    site.shell.run("orch run db.yaml").ok();
    site.has_rows("db", "n1", 1000);
    site.insert("db");
    site.shell.run("orch rollback db --yes").code(4).says(&["orch volume use rows --node n1"]);
    site.has_rows("db", "n1", 2000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_command_or_a_batch_job_gets_a_running_database_read_only() {
    let site = DatabaseSite::start(&[]);
    let shell = &site.shell;
    site.start_job("db", "data");
    let told = "/www is read-only, since db runs on a PostgreSQL database in volume data";
    site.shows("orch exec --new db -- true 2>&1", told);
    shell.run("! orch exec --new db -- sh /server /www /tmp").ok().says(&[told, "Read-only"]);
    shell.run("orch exec --new --write db -- touch /www/command").ok();

    let write = |keys: &str| {
        let file = format!(
            "{{ job: dump, image: '{IMAGE}', pull_policy: never, command: [touch, /www/dump], \
             volumes: [{{ source: data, target: /www, {keys} }}] }}"
        );
        shell.write("dump.yaml", &file);
    };
    write("");
    shell.run("orch run dump.yaml").code(1).says(&[told, "writers: many"]);
    shell.run("orch exec db -- sh -c '[ ! -e /www/dump ]'").ok();
    write("writers: many");
    shell.run("orch run dump.yaml; orch exec db -- ls /www/dump /www/command").ok();
    site.has_rows("db", "n1", 1000);
}

#[test]
#[ignore = "scripts/test --slow volume-faults"]
fn a_database_keeps_its_anonymous_volume_with_an_image_that_declares_none() {
    let site = DatabaseSite::start(&[]);
    let docker = site.docker("n1");
    let commit = format!("{docker} commit --change 'VOLUME /www' $({docker} create {IMAGE}) v:1");
    site.shell.run(&commit).ok();
    site.write_service("db", &site.task("v:1", ""), "");
    site.shell.run("orch run db.yaml").ok();
    site.shell.wait(&super::sql("db", super::CREATE));
    site.shows("orch status db", "db.0:/www on n1");
    site.write_service("db", &site.task(IMAGE, ""), "");
    for command in ["orch run db.yaml", "orch restart db"] {
        site.shell.run(command).ok();
        site.has_rows("db", "n1", 1000);
    }
}
