//! PostgreSQL under load is saved to SeaweedFS. Then every data directory is deleted, and the
//! commands of `backup.md` bring it back.

use crate::support::Cluster;
use crate::support::shell::Shell;
use crate::volumes::postgres;

const SERVER: &str = "
[ -e $SHARED/made ] || $BIN/initdb -N -U db --wal-segsize 1 db/pg
touch $SHARED/made
exec $BIN/postgres -D db/pg -k $SHARED -h ''
";

#[test]
#[ignore = "scripts/test --slow backups"]
fn all_hosts_are_lost_and_every_saved_row_returns() {
    let endpoint = std::env::var("S3_ENDPOINT").unwrap();
    let page = include_str!("../../../src/manual/backup.md");
    let page = page.replace("https://s3.example.com", &endpoint);
    let key = "export AWS_ACCESS_KEY_ID=orch AWS_SECRET_ACCESS_KEY=orch-test; echo sesame > pw";
    let block = |part: &str| {
        let found = page.split("```").skip(1).step_by(2).find(|block| block.contains(part));
        found.unwrap().replacen("sh", key, 1)
    };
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
    let restic = format!("{key}; restic --no-cache -p pw -r s3:{endpoint}/orch/data");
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
    shell.run(&block("orch node remove n1")).ok();
    new.agent("n2", &["--runtime", "process"]);
    shell.run("orch backup status data").says(&["paused", "volume db-data"]);
    shell.run(&block("--node n2")).ok();
    shell.wait(&format!("{} > rows", sql("select i from t")));
    let lost =
        shell.run(&format!("grep -qx 999 {shared}/before; ! grep -vxFf rows {shared}/before"));
    lost.ok();
    shell.run(&block("orch backup run cluster")).ok();
    shell.run("orch secret get token").ok().says(&["hunter2"]);
}
