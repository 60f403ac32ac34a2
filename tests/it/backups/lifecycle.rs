//! Backups of a process's volume and of the cluster, from the first one to their restore.

use super::{BackupSite, SERVICE};

pub(super) const FILES: &str = r#"
head -c 2M /dev/urandom > large; mkdir -p a/b a.c empty; seq 300 | (cd a/b; split -l 1)
ln large a/hard; ln -s /etc/passwd link; mkfifo pipe; truncate -s 2M sparse; : > nothing
echo x > "$(printf 'odd\377\n"name')"; chown -R 70:71 . ; chmod 2750 .; chmod 1777 empty
python3 -c 'import os; os.setxattr("large", "user.a", b"\0b")'; touch -d 1999-01-01 nothing
"#;

#[test]
fn restic_reads_what_was_saved_and_a_lost_node_is_replaced() {
    let mut site = BackupSite::start();
    site.run(&format!("cd $V/data; {FILES}")).ok();
    site.run("orch status db").says(&["no backup"]);
    site.run("put").ok().says(&["keep the password outside", "saved 1 volume"]);
    let runs = site.run("orch backup run b -o json").ok().json()["runs"].take();
    let [second, first] = [0, 1].map(|at| runs[at]["uploaded_bytes"].as_u64().unwrap());
    let stored = site.run("cat $R/data/*/* $R/index/* $R/snapshots/* | wc -c").ok().json();
    assert!(second * 100 < first && stored == first + second, "{first} {second} {stored}");
    site.run("orch status").says(&["volume data on n1: last backup"]);
    site.run("rmdir $V/../backups; rmdir $R/locks; mkdir $R/locks").ok();

    // Pruning frees space, and leaves the snapshots of others.
    site.run("restic backup pw; head -c 1K /dev/urandom > $V/data/large").ok();
    site.run("orch backup put b --keep 0s --keep-last 1; orch backup run b --accept-expiry").ok();
    site.run("orch backup run b --accept-loss data").ok();
    let [last] = site.snapshots().try_into().unwrap();
    site.run("[ $(ls $R/snapshots | wc -l) = 2 ]; [ $(cat $R/data/*/* | wc -c) -lt 999999 ]").ok();
    site.run(&format!("restic check --read-data; restic restore {last} --target out")).ok();
    site.run("orch backup restore b data --as trial").ok();
    for copy in ["out/data", "$V/trial"] {
        let compare =
            format!("rsync -aHAXni -f '-x user.orch.*' --checksum --delete $V/data/ {copy}");
        assert_eq!(site.run(&compare).ok().stdout, "");
    }
    site.run("orch backup restore b data --as trial").code(4).says(&["--replace"]);
    site.run("orch backup restore b data --replace").code(4).says(&["in use by db"]);
    site.run("orch backup restore b data --node n2").code(4).says(&["still on n1"]);
    site.run(&format!("orch backup rm b --snapshot {last} -y")).code(4).says(&["the last one"]);

    site.cluster.wipe("n1");
    site.cluster.wait_for_node("n1", "lost");
    site.run("orch backup run b").code(1).says(&["volume data on n1: node n1 is lost"]);
    site.run("orch node remove n1 --switched-off; orch status db").says(&["orch volume recover"]);
    site.run("orch backup restore b data --node n2").ok();
    site.wait("orch exec db -- cat d/large | cmp - out/data/large");
    site.run("orch backup run b").ok();
    assert_eq!(site.snapshots().len(), 1, "the restored copy continues the series");
}

#[test]
fn the_last_backup_before_a_reset_stays() {
    let site = BackupSite::start();
    site.run("echo rows > $V/data/f; put --keep 0s --keep-last 1").ok();
    let [old] = site.snapshots().try_into().unwrap();
    site.run("orch stop db --wait; rm -r $V/data; orch backup run b").code(1).says(&["missing"]);
    site.run("orch restart db --detach").ok();
    site.wait("orch alert ls | grep BackupFailed | grep -w page");
    site.wait("orch volume reset data");
    site.wait("orch exec db -- true");
    site.run("orch status db").says(&["no backup"]);
    site.run("orch backup put b --every 1s").ok();
    site.wait("[ $(orch backup status b | grep -c 'ago succeeded') -ge 3 ]");
    site.run("orch backup put b --every 3650d").ok();
    site.wait("orch backup ls | grep succeeded");
    let [empty, kept] = site.snapshots().try_into().unwrap();
    assert_eq!(kept, old);
    site.run("orch backup restore b data --as trial").ok().says(&["an earlier copy", &old]);
    let restore = format!("orch backup restore b data --snapshot {old} --replace");
    site.run(&format!("orch stop db --wait; {restore}; orch restart db")).ok();
    site.wait("orch exec db -- grep rows d/f");
    site.run(&format!("orch backup rm b --snapshot {empty} -y; orch backup rm b -y"))
        .ok()
        .says(&["its retention was"]);
    let again = site
        .run("put --keep 0s --keep-last 1")
        .ok()
        .says(&["paused", "is not known"])
        .stderr
        .clone();
    assert!(!again.contains("--accept-expiry"), "{again}");
    site.run("R=$R-typo; put").code(4).says(&["has no repository"]);
    assert_eq!(site.snapshots(), [old]);
}

#[test]
fn permissions_are_checked_and_the_cluster_is_saved_with_its_keyring() {
    let site = BackupSite::start();
    site.run("orch role put saver read:job write:job exec:job").ok();
    let token = site.shell.token("ann --role viewer --project default");
    site.run("orch role bind saver token:ann -p default").ok();
    let refused = |line: &str, why: &str| {
        site.run(&format!("export {token}; ! {line}")).ok().says(&[why]);
    };
    refused("put", "host-path:job");
    refused("put --cluster", "keyring");
    refused("put --all-projects", "all projects");
    site.run("! put --before other/db=true").ok().says(&["not in project"]);
    let own = site.cluster.api_address("s1");
    let s3 = "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b orch backup put b --password-file pw";
    refused(&format!("{s3} --to s3:http://{own}/b"), "only this host");
    site.run("R=$V-outside; ! put; [ ! -e $R ]").ok().says(&["--volume-root"]);

    site.run("put --cluster; orch secret rekey; orch backup run b").ok().says(&["the cluster"]);
    refused("orch backup rm b -y", "no backup");
    refused("orch backup run b", "keyring");
    site.run("! orch backup put c --to n2:$R --password-file pw").ok().says(&["can't share"]);
    site.run("echo x > x; orch backup put b --password-file x").code(4).says(&["wrong password"]);
    let keyring = site.cluster.member("s1").data_dir.join("keyring").display().to_string();
    site.run("orch backup restore --from $R --password-file pw --dir saved").ok();
    site.run(&format!("cmp saved/keyring {keyring}; orch snapshot inspect saved/cluster.snap"))
        .ok();
    site.run("restic restore latest --target out; diff -r saved out/cluster").ok();
    site.run(&format!("grep -rl sesame {}", site.cluster.path().display())).code(1);
}

#[test]
fn replicas_of_an_isolated_project_get_their_own_data_of_one_moment() {
    let mut site = BackupSite::start();
    site.prelude += "export ORCH_PROJECT=shop\n";
    site.run("chmod 711 $V/../..; orch project create shop --isolate").ok();
    let mount = |name| format!("{{ source: {name}, target: {name}, per_replica: true }}");
    site.cluster.submit(&format!(
        "{{ job: q, project: shop, replicas: 2, {SERVICE}, command: sleep 999, volumes: [{}, {}], \
         placement: {{ prefer: [{{ 'node.name == n1': 100 }}] }} }}",
        mount("rows"),
        mount("wal")
    ));
    site.wait("for i in 0 1; do orch exec q.$i -- touch rows/$i wal/$i; done");
    site.wait("orch status q | grep -c 'on n1, present' | grep -x 4");
    site.run("put").ok();
    site.run("orch backup restore b rows").code(4).says(&["2 different copies"]);
    let second = "orch backup restore b orch-copy-1.orch-isolated-shop.rows";
    site.run(&format!("{second} --as trial; ls $V/orch-isolated-shop.trial/1")).ok();
    site.run(&format!("rm -r $V/orch-copy-1.*rows; {second}")).code(4).says(&["different times"]);

    site.cluster.agent("n3", &["--runtime", "process"]);
    ["n1", "n3"].into_iter().for_each(|node| site.cluster.wipe(node));
    ["n1", "n3"].into_iter().for_each(|node| site.cluster.wait_for_node(node, "lost"));
    site.run("orch node remove n1 n3 --switched-off").ok().says(&["n1 removed", "n3 removed"]);
    for id in site.snapshots() {
        let restore = format!("orch backup restore b $v --node n2 --snapshot {id}");
        site.run(&format!("for v in rows wal; do {restore}; done")).ok();
    }
    site.wait("for i in 0 1; do orch exec q.$i -- ls rows/$i wal/$i; done");
}
