//! The keyring: on all servers, replaced, sealed by a passphrase, and lost.

use crate::support::{Cluster, LONG, SHORT, wait_until};

fn text(path: std::path::PathBuf) -> String {
    path.display().to_string()
}

#[track_caller]
fn opens(cluster: &Cluster, server: &str, value: &str) {
    wait_until(&format!("{server} to open the secret"), LONG, || {
        let output = cluster.orch_at(server, &["secret", "get", "pw"]);
        if output.stdout == value { Ok(()) } else { Err(output.to_string()) }
    });
}

#[test]
fn a_new_key_reaches_a_server_that_was_down_and_the_old_one_opens_nothing_new() {
    let mut cluster = Cluster::secure(3);
    cluster.put_secret(&["pw"], "hush-1").ok();
    let [old, before, after] =
        ["old.keyring", "before.snap", "after.snap"].map(|name| text(cluster.path().join(name)));
    std::fs::copy(cluster.member("s1").data_dir.join("keyring"), &old).unwrap();
    let program = cluster.orch(&["token", "create", "ci", "--role", "viewer"]).ok().stdout;
    cluster.orch(&["snapshot", "save", &before]).ok();
    cluster.stop("s3");
    cluster.orch(&["secret", "rekey"]).ok().says(&["has sealed 1 version"]);
    // Its key is sealed by the new one too.
    cluster.orch(&["ca", "rotate"]).ok();
    cluster.orch(&["snapshot", "save", &after]).ok();
    cluster.start_member("s3");
    opens(&cluster, "s3", "hush-1");
    cluster.kill("s1");
    cluster.restart("s3");
    opens(&cluster, "s3", "hush-1");

    // An older snapshot still opens, and brings back what was removed.
    cluster.orch(&["secret", "rm", "pw"]).ok();
    cluster.orch(&["snapshot", "restore", &before, "--yes"]).ok();
    opens(&cluster, "s2", "hush-1");

    // The lost majority of the manual: the tokens of the old servers stay behind.
    let new = Cluster::secure(1);
    let keyring = text(cluster.member("s3").data_dir.join("keyring"));
    new.orch(&["snapshot", "restore", &after, "--yes", "--keyring", &keyring]).ok();
    let status = |token: &str| new.http("s1").with_token(Some(token)).get("/v1/whoami").status;
    let [s1, s2, s3] = ["s1", "s2", "s3"].map(|server| cluster.login(server).unwrap().1);
    assert_eq!([&s1, &s2, &s3, program.trim()].map(status), [401, 401, 401, 200]);

    let other = Cluster::start(1);
    let restore =
        |keyring: &str| other.orch(&["snapshot", "restore", &after, "-y", "--keyring", keyring]);
    restore(&old).ok().says(&["1 secret is lost"]);
    other.orch(&["secret", "get", "pw"]).code(4);
    restore(&text(cluster.member("s3").data_dir.join("keyring"))).ok();
    opens(&other, "s1", "hush-1");
}

#[test]
fn servers_without_certificates_share_their_keyring_too() {
    let mut cluster = Cluster::start(2);
    cluster.put_secret(&["pw"], "hush-1").ok();
    cluster.put_secret(&["other"], "hush-2").ok();
    cluster.server("s3", &[]);
    opens(&cluster, "s3", "hush-1");

    for server in cluster.servers() {
        cluster.kill(&server);
        std::fs::remove_file(cluster.member(&server).data_dir.join("keyring")).unwrap();
    }
    cluster.servers().iter().for_each(|server| cluster.spawn(server));
    cluster.wait_for_voters(3);
    cluster.orch(&["secret", "get", "pw"]).code(4).says(&["is on no server", "orch help secrets"]);
    cluster.orch(&["secret", "rekey"]).code(4);
    let rekeyed = cluster.orch(&["secret", "rekey", "--without-keyring"]).ok();
    rekeyed.says(&["2 secrets are lost", "  other\n  pw"]);
    cluster.put_secret(&["pw"], "hush-1").ok();
    opens(&cluster, "s2", "hush-1");
}

#[test]
fn a_passphrase_seals_a_keyring_that_is_kept_elsewhere() {
    let mut cluster = Cluster::empty();
    let elsewhere = tempfile::tempdir().unwrap();
    let [keyring, passphrase, saved] =
        ["keyring", "passphrase", "all.snap"].map(|name| text(elsewhere.path().join(name)));
    std::fs::write(&passphrase, "hush-passphrase\n").unwrap();
    cluster.set_secure(true);
    cluster.server("s1", &["--key-file", &keyring, "--passphrase-file", &passphrase]);
    cluster.put_secret(&["pw"], "hush-1").ok();
    assert!(!cluster.member("s1").data_dir.join("keyring").exists());
    assert!(std::fs::read_to_string(&keyring).unwrap().starts_with("orch sealed keyring 1\n"));
    cluster.restart("s1");
    opens(&cluster, "s1", "hush-1");
    cluster.orch(&["snapshot", "save", &saved]).ok();

    let other = Cluster::secure(1);
    let restore = ["snapshot", "restore", &saved, "--yes", "--keyring", &keyring];
    other.orch(&restore).code(4).says(&["sealed by a passphrase"]);
    other.orch(&[&restore[..], &["--passphrase-file", &passphrase]].concat()).ok();
    opens(&other, "s1", "hush-1");
}

/// The steps of "If the keyring is lost" in the manual.
#[test]
fn a_cluster_comes_back_without_its_keyring_and_names_what_is_gone() {
    let mut cluster = Cluster::secure(1);
    cluster.put_secret(&["pw", "-p", "shop"], "hush-1").ok();
    cluster.orch(&["var", "put", "colour", "blue"]).ok();
    let job = cluster.job_file(
        "job: web\nproject: shop\nreplicas: 1\ncommand: [sleep, '1000']\nsecrets: [pw]\n",
    );
    cluster.orch(&["run", "--detach", &job]).ok();
    cluster.kill("s1");
    std::fs::remove_file(cluster.member("s1").data_dir.join("keyring")).unwrap();
    cluster.spawn("s1");
    assert!(!cluster.process("s1").wait(SHORT).success());
    assert!(
        cluster
            .log("s1")
            .contains("keyring is missing; copy it from another server, or if it is lost")
    );
    cluster.arguments("s1").push("--insecure".into());
    cluster.restart("s1");
    wait_until("the server to report the missing key", SHORT, || {
        let status = cluster.orch(&["status"]).ok().stdout;
        if status.contains("warning: keyring on s1 failed") { Ok(()) } else { Err(status) }
    });
    let saved = text(cluster.path().join("last.snap"));
    cluster.orch(&["snapshot", "save", &saved]).ok();

    let mut new = Cluster::secure(1);
    new.orch(&["snapshot", "restore", &saved, "--yes"]).code(4).says(&["--without-keyring"]);
    let restored = new.orch(&["snapshot", "restore", &saved, "--yes", "--without-keyring"]).ok();
    restored.says(&["1 secret is lost", "  shop/pw"]);
    new.orch(&["var", "get", "colour"]).ok().says(&["blue"]);
    new.orch(&["secret", "ls"]).ok().says(&["shop/pw", "lost", "web"]);
    new.agent("n1", &["--runtime", "process"]);
    wait_until("the job to name the secret", LONG, || {
        let status = new.orch(&["status", "shop/web"]).to_string();
        if status.contains("secret shop/pw is lost") { Ok(()) } else { Err(status) }
    });
    new.put_secret(&["pw", "-p", "shop"], "hush-2").ok();
    new.wait_healthy("shop/web", 1);
}
