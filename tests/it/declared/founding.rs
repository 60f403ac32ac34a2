//! Servers with `--expect` found one cluster, replace themselves, and never found a second one.

use serde_json::Value;

use crate::support::{Cluster, LONG, LoopbackAddress, SHORT, program, wait_until};

pub(super) const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const SECRET: &str = "the-secret-of-the-servers";

/// Replaces all values of a flag, for the next start.
pub(super) fn set_flag(cluster: &mut Cluster, name: &str, flag: &str, value: &str) {
    let arguments = cluster.arguments(name);
    while let Some(at) = arguments.iter().position(|argument| argument == flag) {
        arguments.drain(at..at + 2);
    }
    arguments.extend([flag, value].map(str::to_owned));
}

fn set_secret(cluster: &mut Cluster, name: &str, secret: &str) {
    let file = cluster.path().join(format!("{name}.secret"));
    std::fs::write(&file, format!("{secret}\n")).unwrap();
    set_flag(cluster, name, "--bootstrap-secret-file", &file.display().to_string());
}

/// Adds servers without join tokens, and gives all servers the same settings for their next start.
pub(super) fn declare(cluster: &mut Cluster, added: &[&str]) {
    cluster.set_secure(false);
    for name in added {
        cluster.add_server(name, &[]);
        cluster.arguments(name).retain(|argument| argument != "--insecure");
    }
    let servers = cluster.servers();
    let join: Vec<String> =
        servers.iter().map(|name| cluster.member(name).address.port(7401).to_string()).collect();
    for name in &servers {
        set_flag(cluster, name, "--expect", &servers.len().to_string());
        set_flag(cluster, name, "--join", &join.join(","));
        set_secret(cluster, name, SECRET);
    }
}

/// Status and body, as a kubelet gets them: a waiting server has no certificate to verify.
fn probe(cluster: &Cluster, name: &str, path: &str) -> Result<(u16, String), String> {
    orch::env::tls::install_provider();
    let url = format!("https://{}{path}", cluster.api_address(name));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let reply: reqwest::Result<(u16, String)> = runtime.block_on(async {
        let builder = reqwest::Client::builder().no_proxy().timeout(SHORT);
        let reply = builder.tls_danger_accept_invalid_certs(true).build()?.get(url).send().await?;
        Ok((reply.status().as_u16(), reply.text().await?))
    });
    reply.map_err(|error| format!("{error:?}"))
}

/// Waits until a server is alive but not ready, and gives this reason in its answer and its log.
#[track_caller]
pub(super) fn waits_because(cluster: &Cluster, name: &str, reason: &str) {
    wait_until(&format!("{name} to report {reason:?}"), LONG, || {
        let (status, text) = probe(cluster, name, "/readyz")?;
        assert_eq!(status, 503, "{name}: {text}");
        if text.contains(reason) && cluster.log(name).contains(reason) { Ok(()) } else { Err(text) }
    });
    assert_eq!(probe(cluster, name, "/healthz").unwrap().0, 200);
}

/// Waits until all servers are ready voters of one cluster.
#[track_caller]
pub(super) fn wait_for_one_cluster(cluster: &mut Cluster) {
    let servers = cluster.servers();
    servers.iter().for_each(|name| cluster.wait_ready(name));
    cluster.wait_for_voters(servers.len());
    let authority = |name: &str| std::fs::read_to_string(cluster.login(name).unwrap().0).unwrap();
    for name in &servers {
        assert_eq!(authority(name), authority("s1"), "{name}");
        assert!(!cluster.log(name).contains(SECRET), "the secret is in the log of {name}");
    }
    assert_eq!(cluster.server_rows("s1").unwrap().len(), servers.len());
}

fn foundings(cluster: &Cluster) -> usize {
    SERVERS.iter().map(|name| cluster.log(name).matches("founded a new cluster").count()).sum()
}

fn id_of(cluster: &Cluster, name: &str) -> Value {
    let rows = cluster.server_rows(name).unwrap();
    rows.iter().find(|row| row["name"] == name).unwrap()["id"].clone()
}

#[test]
fn servers_found_one_cluster_replace_themselves_and_wait_without_a_majority() {
    let mut cluster = Cluster::empty();
    declare(&mut cluster, &SERVERS);
    cluster.spawn("s3");
    cluster.spawn("s1");
    waits_because(&cluster, "s1", "2 of 3 answer");
    waits_because(&cluster, "s3", "2 of 3 answer");
    assert_eq!(probe(&cluster, "s1", "/v1/nodes").unwrap().0, 503);
    cluster.stop("s3");
    cluster.spawn("s2");
    cluster.spawn("s3");
    wait_for_one_cluster(&mut cluster);
    assert_eq!(cluster.http("s2").with_token(None).get("/v1/nodes").status, 401);
    cluster.orch(&["var", "put", "kept", "from-the-start"]).ok();

    for name in SERVERS {
        let old = id_of(&cluster, name);
        cluster.wipe(name);
        cluster.spawn(name);
        wait_for_one_cluster(&mut cluster);
        assert_ne!(id_of(&cluster, name), old);
        cluster.orch_at(name, &["var", "get", "kept"]).ok().says(&["from-the-start"]);
    }

    cluster.wipe("s1");
    cluster.wipe("s2");
    cluster.spawn("s1");
    cluster.spawn("s2");
    for name in ["s1", "s2"] {
        waits_because(&cluster, name, "a majority of the servers has lost its data");
        waits_because(&cluster, name, "orch help");
    }

    // The way by snapshot: save what is left, empty the last server too, and restore.
    let [snapshot, keyring] =
        ["last.snap", "keyring"].map(|name| cluster.path().join(name).display().to_string());
    cluster.orch_at("s3", &["--stale", "snapshot", "save", &snapshot]).ok();
    std::fs::copy(cluster.member("s3").data_dir.join("keyring"), &keyring).unwrap();
    cluster.wipe("s3");
    waits_because(&cluster, "s1", "2 of 3 answer");
    assert_eq!(foundings(&cluster), 1);
    cluster.spawn("s3");
    wait_until("a new cluster", LONG, || match foundings(&cluster) {
        2 => Ok(()),
        count => Err(format!("{count} were founded")),
    });
    wait_for_one_cluster(&mut cluster);
    cluster.orch(&["snapshot", "restore", &snapshot, "--yes", "--keyring", &keyring]).ok();
    cluster.orch(&["var", "get", "kept"]).ok().says(&["from-the-start"]);
}

#[test]
fn servers_behind_one_name_wait_until_their_settings_agree() {
    let mut cluster = Cluster::empty();
    declare(&mut cluster, &SERVERS);
    let hosts = cluster.path().join("hosts").display().to_string();
    let lines = SERVERS.map(|name| format!("{} servers.test\n", cluster.member(name).address));
    std::fs::write(&hosts, lines[..2].concat()).unwrap();
    // Each server sees that file as /etc/hosts, in a mount namespace of its own.
    let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
    let wrapper = ["--mount", "sh", "-c", script, hosts.as_str(), program().to_str().unwrap()];
    for name in SERVERS {
        set_flag(&mut cluster, name, "--join", "servers.test:7401");
        cluster.arguments(name).splice(..0, wrapper.map(str::to_owned));
        cluster.set_binary(name, Some("unshare".into()));
        cluster.set_environment(name, "RESOLV_MULTI", Some("on"));
    }
    cluster.spawn("s1");
    cluster.spawn("s2");
    waits_because(&cluster, "s1", "2 of 3 answer");
    // Appended, so that the name always resolves.
    let mut file = std::fs::File::options().append(true).open(&hosts).unwrap();
    std::io::Write::write_all(&mut file, lines[2].as_bytes()).unwrap();

    for (name, expect, secret, reason) in [
        ("s3", "3", "the-secret-of-another-cluster", "has another bootstrap secret"),
        ("s3", "5", SECRET, "server s3 has --expect 5"),
        ("s2", "3", SECRET, "two servers have the name s2"),
    ] {
        set_flag(&mut cluster, "s3", "--name", name);
        set_flag(&mut cluster, "s3", "--expect", expect);
        set_secret(&mut cluster, "s3", secret);
        cluster.spawn("s3");
        waits_because(&cluster, "s1", reason);
        cluster.wipe("s3");
    }
    set_flag(&mut cluster, "s3", "--name", "s3");
    let [other, own] = ["s2", "s3"].map(|name| cluster.member(name).address.port(7401).to_string());
    let closed = cluster.member("s3").address.port(7409).to_string();
    for (address, problem) in [(closed, "does not answer"), (other, "is the address of s2")] {
        set_flag(&mut cluster, "s3", "--advertise-rpc", &address);
        cluster.spawn("s3");
        waits_because(&cluster, "s1", &format!("s3 advertises {address}, which {problem}"));
        cluster.kill("s3");
    }
    assert_eq!(foundings(&cluster), 0);
    set_flag(&mut cluster, "s3", "--advertise-rpc", &own);

    // A fourth host is down, and may have data. No server listens on IPv6.
    let silent = LoopbackAddress::next();
    let listed = lines.concat() + "::1 servers.test\n";
    let with_silent = format!("{listed}{silent} servers.test\n");
    std::io::Write::write_all(&mut file, &with_silent.as_bytes()[lines.concat().len()..]).unwrap();
    cluster.spawn("s3");
    waits_because(
        &cluster,
        "s1",
        &format!("3 of 3 answer (s1, s2, s3); {silent}:7401 does not answer"),
    );
    waits_because(&cluster, "s1", "list only the other addresses in --join");
    assert_eq!(foundings(&cluster), 0);
    file.set_len(listed.len() as u64).unwrap();
    wait_for_one_cluster(&mut cluster);
    assert_eq!(foundings(&cluster), 1);
}

#[test]
fn a_cluster_that_was_set_up_by_hand_is_declared_and_grows() {
    let mut cluster = Cluster::secure(1);
    cluster.orch(&["var", "put", "kept", "from-the-start"]).ok();
    declare(&mut cluster, &["s2", "s3"]);
    cluster.restart("s1");
    cluster.orch(&["status"]).says(&["but --expect is 3"]);
    cluster.spawn("s2");
    cluster.spawn("s3");
    wait_for_one_cluster(&mut cluster);

    // As in a StatefulSet, the new servers start while the others have the old number.
    declare(&mut cluster, &["s4", "s5"]);
    cluster.spawn("s4");
    cluster.spawn("s5");
    wait_for_one_cluster(&mut cluster);
    cluster.orch_at("s5", &["var", "get", "kept"]).ok().says(&["from-the-start"]);
}
