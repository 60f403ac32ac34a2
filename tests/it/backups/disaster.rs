//! PostgreSQL under load is saved to SeaweedFS. Then every data directory is deleted, and the
//! commands of `backup.md` bring it back.

use crate::engine::Engine;
use crate::support::Cluster;
use crate::support::docker::{IMAGE, make_image};
use crate::support::shell::Shell;
use crate::volumes::{postgres, system_mounts};

const SERVER: &str = "
[ -e $SHARED/made ] || $BIN/initdb -N -U db --wal-segsize 1 db/pg
touch $SHARED/made
exec $BIN/postgres -D db/pg -k $SHARED -h ''
";

const BACKUP_PAGE: &str = include_str!("../../../src/manual/backup.md");
const KEY: &str = "export AWS_ACCESS_KEY_ID=orch AWS_SECRET_ACCESS_KEY=orch-test; echo sesame > pw";

/// The first block of a page that has `part`, for the suite's S3 and without a terminal.
fn commands(page: &str, part: &str) -> String {
    let found = page.split("```").skip(1).step_by(2).find(|block| block.contains(part));
    let lines = found.unwrap().replacen("sh", KEY, 1);
    let lines = lines.replace("https://s3.example.com", &std::env::var("S3_ENDPOINT").unwrap());
    lines.replace("orch volume recover", "orch volume recover --yes")
}

#[test]
#[ignore = "scripts/test --slow backups"]
fn all_hosts_are_lost_and_every_saved_row_returns() {
    let endpoint = std::env::var("S3_ENDPOINT").unwrap();
    let block = |part: &str| commands(BACKUP_PAGE, part);
    let directory = tempfile::tempdir().unwrap();
    let shared = directory.path().display().to_string();
    let bin = postgres();
    std::fs::write(directory.path().join("server"), SERVER).unwrap();
    let sql = |text: &str| format!("{bin}/psql -h {shared} -U db -Atqc '{text}' postgres");
    let install = || {
        let cluster = Cluster::secure(3);
        let shell = Shell::admin(&cluster);
        shell.run(&format!("chmod 777 {shared}; chmod 711 {}", cluster.path().display())).ok();
        (cluster, shell)
    };

    let (mut old, shell) = install();
    old.agent("n1", &["--runtime", "process"]);
    old.put_secret(&["token"], "hunter2").ok();
    old.submit(&format!(
        "job: db\nreplicas: 1\nuser: nobody\ncommand: [bash, {shared}/server]\n\
         environment: {{ SHARED: {shared}, BIN: {bin} }}\nstop_signal: SIGQUIT\n\
         volumes: [{{ source: db-data, target: db }}]\n"
    ));
    shell.wait(&sql("create table t (i serial primary key, filler char(500) default 0)"));
    let insert = sql("insert into t (filler) select generate_series(1, 20) returning i");
    shell.write("load", &format!("while {insert} > new; do cat new >> committed; done"));
    let load = shell.start("sh load");
    let put = block("orch backup put data");
    shell.run(&put.replace("=orch-test", "=wrong")).code(4).says(&["403 SignatureDoesNotMatch"]);
    shell.run(&put.replace("/orch/", "/typo/")).code(4).says(&["NoSuchBucket"]);
    shell.run(&put).ok();

    // The leader and the agent are killed in a backup.
    let hold = format!("--before 'db=while [ -e {shared}/hold ]; do sleep 1; done'");
    shell.run(&format!("orch backup put data --keep 0s --keep-last 2 {hold}")).ok();
    shell.run(&format!("touch {shared}/hold; orch backup run data -d")).ok();
    let leader = old.leader();
    old.kill(&leader);
    old.start_member(&leader);
    shell.run(&format!("rm {shared}/hold")).ok();
    shell.wait("orch backup status data | grep -c 'ago succeeded' | grep -x 2");
    let restic = format!("{KEY}; restic --no-cache -p pw -r s3:{endpoint}/orch/data");
    let agent = old.member("n1").data_dir.display().to_string();
    let hole = format!("{agent}/volumes/db-data/zeros");
    shell.run(&format!("truncate -s 1T {hole}; orch backup run data -d")).ok();
    shell.wait(&format!("ls {agent}/backups/*; {restic} --no-lock -q list locks | grep ."));
    old.kill("n1");
    shell.wait(&format!("{restic} check --read-data; rm {hole}"));
    old.start_member("n1");
    shell.wait(&format!("head -n -1 committed > {shared}/before; orch backup run data"));
    shell.run(&format!("{restic} check --read-data")).ok();
    shell.run("orch backup ls data | grep -c db-data | grep -x 2").ok();

    drop(load);
    ["n1", "s1", "s2", "s3"].into_iter().for_each(|name| old.wipe(name));
    shell.wait(&format!("! {}", sql("select 1")));
    shell.run(&format!("rm -f {shared}/.s.PGSQL*")).ok();
    drop((old, shell));

    let (mut new, shell) = install();
    shell.run(&block("--from")).ok();
    new.wait_for_node("n1", "lost");
    shell.run(&block("orch node remove n1").replace(" n2", "")).ok();
    new.agent("n2", &["--runtime", "process"]);
    shell.run("orch backup status data").says(&["paused", "volume db-data"]);
    shell.run(&block("orch volume recover")).ok();
    shell.wait(&format!("{} > rows", sql("select i from t")));
    let lost =
        shell.run(&format!("grep -qx 999 {shared}/before; ! grep -vxFf rows {shared}/before"));
    lost.ok();
    shell.run(&block("orch snapshot resume")).ok();
    shell.run("orch secret get token").ok().says(&["hunter2"]);

    // Only a cluster that has taken over is fetched unasked in a second disaster.
    let fetch = block("--from").replace("saved", "again");
    let fetch = fetch.replace("orch snapshot restore", "#");
    shell.run(&fetch).code(1).says(&["has not taken over"]);
    shell.run(&block("cluster --accept-expiry")).ok();
    shell.run(&fetch).ok().says(&["an earlier cluster"]);
}

/// A node with an engine of its own, which ends with the result.
fn add_host(cluster: &mut Cluster, node: &str) -> Engine {
    let engine = Engine::start();
    make_image(Some(&engine.socket())).unwrap();
    let socket = engine.socket().display().to_string();
    cluster.agent(node, &["--runtime", "docker", "--docker-socket", &socket, "--volume-root", "/"]);
    engine
}

fn single_server() -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--node-timeout", "10s"]);
    cluster
}

#[test]
#[ignore = "scripts/test --slow backups"]
fn a_compose_application_is_recovered_after_the_loss_of_its_host_and_of_all_hosts() {
    let block = |part: &str| commands(BACKUP_PAGE, part).replace("/orch/", "/orch/compose-");
    let bin = postgres();
    let system = system_mounts();
    // The image's /www and /tmp are writable for all, and so are new volumes there.
    let serve = format!(
        "[ -e /www/pg ] || {bin}/initdb -N -U db -X /tmp/wal /www/pg; \
         exec {bin}/postgres -D /www/pg -k /dev/shm -h ''"
    );
    let compose = format!(
        "name: shop\nvolumes: {{ data: , wal: , uploads: }}\nservices:\n  \
         db: {{ image: '{IMAGE}', user: '65534', stop_signal: SIGINT, \
         command: [/bin/sh, -c, \"{serve}\"], volumes: [{system}'data:/www', 'wal:/tmp'] }}\n  \
         app: {{ image: '{IMAGE}', stop_signal: SIGKILL, command: [sleep, '9999'], \
         volumes: ['uploads:/www'] }}\n"
    );
    let sql = |text: &str| {
        format!("orch exec shop/db -- {bin}/psql -h /dev/shm -U db -Atqc '{text}' postgres")
    };
    let write = |shell: &Shell, number: u32| {
        shell.wait(&sql(&format!("create table t{number} as select {number} as i")));
        shell.wait(&format!("orch exec shop/app -- sh -c 'echo {number} > /www/upload'"));
    };
    let check = |shell: &Shell, number: u32| {
        shell.wait(&format!("{} | grep -x {number}", sql(&format!("select i from t{number}"))));
        shell.wait(&format!("orch exec shop/app -- cat /www/upload | grep -x {number}"));
    };

    let mut old = single_server();
    let shell = Shell::admin(&old);
    let first = add_host(&mut old, "n1");
    shell.write("compose.yaml", &compose);
    shell.run("orch run --detach compose.yaml").ok();
    write(&shell, 1);
    shell.wait("orch volume ls -p shop | grep -c present | grep -x 3");
    shell.run(&block("orch backup put data")).ok();

    let second = add_host(&mut old, "n2");
    old.wipe("n1");
    drop(first);
    old.wait_for_node("n1", "lost");
    shell.run("orch status shop/db").says(&["orch node remove n1", "orch volume recover shop/db"]);
    shell.run("orch volume recover --yes").code(4).says(&["orch node remove n1"]);
    let page = include_str!("../../../src/manual/databases.md");
    let recovered = shell.run(&commands(page, "orch volume recover"));
    recovered.ok().says(&["shop_data", "shop_wal", "shop_uploads"]);
    check(&shell, 1);

    write(&shell, 2);
    shell.run("orch backup run data; orch backup run cluster").ok();
    ["n2", "s1"].into_iter().for_each(|name| old.wipe(name));
    drop((second, old, shell));

    let mut new = single_server();
    let shell = Shell::admin(&new);
    shell.run(&block("--from")).ok();
    new.wait_for_node("n2", "lost");
    shell.run(&block("orch node remove n1").replace(" n1", "")).ok();
    let _third = add_host(&mut new, "n3");
    shell.run(&block("orch volume recover")).ok();
    check(&shell, 2);
    shell.run(&block("orch snapshot resume")).ok();
}
