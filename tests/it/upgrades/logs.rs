//! This program starts on the directories below `tests/fixtures/logs`, which `tests/upgrade/record`
//! has had the real programs write, and has ended by SIGKILL:
//!
//! - one named after a release: a whole workload without a snapshot;
//! - `FIRST-to-LAST`: the same, by each of these releases in turn;
//! - `three-servers-0.4.0`: `s1` led and has entries that no other has, `s2` has an earlier
//!   snapshot, and `s3` has none and is far behind.
//!
//! Each has `manifest.json`, an archive for each server, and the `contexts` of a secure cluster.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Once;

use orch::state::format::{FORMAT, FORMAT_MIN};
use serde::Deserialize;
use serde_json::{Value, json};

use super::fixtures::{ZK_PORT, add_server, directory, now, unpack, wait_for_newest_format};
use super::replay::{self, paths_in};
use super::rows;
use crate::support::writer::try_stored;
use crate::support::zookeeper_client::Client;
use crate::support::{Cluster, LONG, LoopbackAddress, Namespace, SHORT, orch_with, wait_until};

const THREE_SERVERS: &str = "three-servers-0.4.0";
/// All other directories.
const WHOLE_LOGS: &[&str] = &["0.1.0", "0.2.0", "0.2.0-to-0.5.0", "0.3.0", "0.4.0", "0.5.0"];

/// What is in such a directory.
#[derive(Debug, Deserialize)]
struct Manifest {
    /// When its servers were killed, in seconds since 1970.
    at: i64,
    is_secure: bool,
    servers: BTreeMap<String, Ipv4Addr>,
    /// The paths of the variables whose writes were acknowledged.
    variables: Vec<String>,
    /// The same for znodes, without the first `/`.
    znodes: Vec<String>,
    /// The secrets of tokens by their names, which end with the format of their time.
    /// `everything-N` has a custom role of that name with all permissions of the format, and
    /// `granter-N` one with `write:token` and all that `developer` had in format 2.
    tokens: BTreeMap<String, String>,
}

/// Enters a network with the servers' addresses, since their states have addresses that they call.
/// Only once, because the threads of the HTTP client stay in the first one.
fn enter_own_network() {
    static ENTERED: Once = Once::new();
    ENTERED.call_once(|| {
        let namespace = Namespace::new("logs");
        for address in ["192.0.2.1", "192.0.2.2", "192.0.2.3"] {
            namespace.ip(&["address", "add", address, "dev", "lo"]);
        }
        namespace.enter();
    });
}

/// Servers that don't run yet, at the time and the addresses of their fixture.
fn unpacked(name: &str) -> (Cluster, Manifest) {
    enter_own_network();
    let fixture = directory().join("logs").join(name);
    let manifest = std::fs::read(fixture.join("manifest.json")).unwrap();
    let manifest: Manifest = serde_json::from_slice(&manifest).unwrap();
    let mut cluster = Cluster::empty();
    cluster.set_secure(manifest.is_secure);
    cluster.set_clock(manifest.at - now());
    for (server, address) in &manifest.servers {
        add_server(&mut cluster, server);
        cluster.set_address(server, LoopbackAddress::of(*address));
        unpack(&fixture.join(format!("{server}.tar.gz")), &cluster.member(server).data_dir);
    }
    (cluster, manifest)
}

#[track_caller]
fn has_its_writes(cluster: &Cluster, server: &str, manifest: &Manifest) {
    assert!(!manifest.variables.is_empty() && !manifest.znodes.is_empty());
    wait_until(&format!("{server} to have all variables"), LONG, || {
        let found = try_stored(&cluster.http(server))?;
        let lost =
            Vec::from_iter(manifest.variables.iter().filter(|one| !found.contains_key(*one)));
        if lost.is_empty() { Ok(()) } else { Err(format!("{lost:?}")) }
    });
    let address = cluster.member(server).address.port(ZK_PORT);
    let mut client = wait_until("a session", LONG, || {
        Client::connect(address, 120_000).map_err(|error| error.to_string())
    });
    for znode in &manifest.znodes {
        assert!(client.get(&format!("/{znode}")).is_ok(), "{server} has lost /{znode}");
    }
    client.close();
}

/// The token of that name, and its custom role.
#[track_caller]
fn has_images_if_it_had_everything(cluster: &Cluster, name: &str, secret: &str) {
    let http = cluster.http("s1");
    let roles = http.list("/v1/roles").unwrap();
    let role = roles.iter().find(|role| role["name"] == name).expect(name);
    let own = http.with_token(Some(secret)).get("/v1/whoami").ok().value();
    for found in [&role["rules"], &own["permissions"]] {
        let has = |permission: &str| found.as_array().unwrap().contains(&permission.into());
        let expected = [name.starts_with("everything-"); 2];
        assert_eq!(["read:images", "write:images"].map(has), expected, "{name}: {found}");
    }
}

/// With nothing but the files that the old command line has written.
fn its_context_works(cluster: &Cluster, fixture: &Path) {
    let copy = cluster.path().join("contexts");
    unpack(&fixture.join("contexts.tar.gz"), &copy);
    let clock = cluster.clock_environment();
    let mut environment = vec![("ORCH_CONFIG_DIR", copy.to_str().unwrap())];
    environment.extend(clock.iter().map(|(key, value)| (*key, value.as_str())));
    orch_with(&environment, &["context", "ls"], b"").ok().says(&["production", "deployer"]);
    orch_with(&environment, &["whoami"], b"").ok().says(&["admin"]);
    orch_with(&environment, &["--context", "deployer", "whoami"], b"").ok().says(&["web-deployer"]);
}

#[test]
fn a_server_starts_on_every_whole_log() {
    let logs = directory().join("logs");
    let listed = WHOLE_LOGS.iter().chain([&THREE_SERVERS]).map(|name| logs.join(name));
    assert_eq!(paths_in(&logs), Vec::from_iter(listed));
    for name in WHOLE_LOGS {
        let (mut cluster, manifest) = unpacked(name);
        cluster.start_member("s1");
        wait_for_newest_format(&cluster, "s1");
        has_its_writes(&cluster, "s1", &manifest);
        cluster.orch(&["var", "put", "later", "yes"]).ok();
        cluster.restart("s1");
        has_its_writes(&cluster, "s1", &manifest);
        cluster.orch(&["var", "get", "later"]).ok().says(&["yes"]);
        for (token, secret) in &manifest.tokens {
            let own = cluster.http("s1").with_token(Some(secret)).get("/v1/whoami").ok().text();
            assert!(own.contains(token), "{name}: {own}");
            has_images_if_it_had_everything(&cluster, token, secret);
        }
        if manifest.is_secure {
            its_context_works(&cluster, &logs.join(name));
        }
    }
}

#[test]
fn a_role_of_format_2_keeps_granting_a_built_in_role_and_a_later_one_is_listed() {
    let grant = |cluster: &Cluster, secret: &str| {
        let api = cluster.http("s1").with_token(Some(secret));
        api.json("POST", "/v1/tokens", &json!({ "name": "granted", "role": "developer" }))
    };
    let (mut cluster, manifest) = unpacked("0.2.0");
    cluster.start_member("s1");
    wait_until("the role to grant developer", LONG, || {
        let reply = grant(&cluster, &manifest.tokens["granter-2"]);
        if reply.status < 300 { Ok(()) } else { Err(reply.text()) }
    });
    drop(cluster);

    let (mut cluster, manifest) = unpacked("0.3.0");
    cluster.start_member("s1");
    wait_for_newest_format(&cluster, "s1");
    assert_eq!(grant(&cluster, &manifest.tokens["granter-3"]).status, 403);
    cluster.orch(&["status"]).says(&["to grant built-in roles: granter-3"]);
}

/// Starts servers together, and waits until they have a leader and equal states. Returns their format.
#[track_caller]
fn join(cluster: &mut Cluster, starting: &[&str], all: &[&str], manifest: &Manifest) -> Value {
    starting.iter().for_each(|server| cluster.spawn(server));
    starting.iter().for_each(|server| cluster.wait_ready(server));
    wait_until("a write", LONG, || {
        let reply = cluster.http(all[0]).send("PUT", "/v1/variables/later", &[], b"yes".into())?;
        if reply.status < 300 { Ok(()) } else { Err(reply.text()) }
    });
    all.iter().for_each(|server| has_its_writes(cluster, server, manifest));
    wait_for_equal_states(cluster, all)
}

#[track_caller]
fn wait_for_equal_states(cluster: &Cluster, servers: &[&str]) -> Value {
    wait_until("equal checksums", LONG, || {
        let mut rows = Vec::new();
        for server in servers {
            let row = cluster.http(server).read("/v1/servers/self/checksum")?;
            rows.push(["applied_index", "checksum", "format"].map(|field| row[field].clone()));
        }
        rows.dedup();
        match &rows[..] {
            [[_, checksum, format]] if checksum.is_string() => Ok(format.clone()),
            _ => Err(format!("{rows:?}")),
        }
    })
}

#[test]
fn the_three_servers_have_different_snapshots_and_an_uncommitted_tail() {
    let (cluster, _) = unpacked(THREE_SERVERS);
    let data = ["s1", "s2", "s3"].map(|server| &cluster.member(server).data_dir);
    let snapshots = data.map(|data| rows::newest_snapshot(data).map(|(index, _)| index));
    assert!(snapshots[0] > snapshots[1] && snapshots[1] > snapshots[2], "{snapshots:?}");
    let [s1, s2, s3] = data.map(|data| replay::open(data).loaded);
    let ends = [&s1, &s2, &s3].map(|log| log.entries.last().map(|entry| entry.log_id));
    assert!(ends[0] > ends[1] && ends[1] > ends[2], "{ends:?}");
    assert!(s1.last_purged > ends[2] && s2.last_purged > ends[2], "s3 needs no snapshot");
}

/// Any two of them are a whole cluster, whether or not the third one ever returns.
#[test]
fn three_servers_agree_whichever_of_them_is_missing() {
    let all = ["s1", "s2", "s3"];
    for missing in [None, Some("s1"), Some("s2"), Some("s3")] {
        let (mut cluster, manifest) = unpacked(THREE_SERVERS);
        let present = Vec::from_iter(all.into_iter().filter(|server| Some(*server) != missing));
        join(&mut cluster, &present, &present, &manifest);
        if let Some(late) = missing {
            join(&mut cluster, &[late], &all, &manifest);
        }
        all.iter().for_each(|server| wait_for_newest_format(&cluster, server));
        assert_eq!(wait_for_equal_states(&cluster, &all), FORMAT);
        // Only `s1` has it, so it is lost if the other two elect a leader.
        if missing == Some("s1") {
            assert_eq!(cluster.http("s1").get("/v1/variables/unacknowledged").status, 404);
        }
    }
}

#[test]
fn servers_serve_nothing_until_a_member_of_an_old_release_has_stopped() {
    let (mut cluster, manifest) = unpacked(THREE_SERVERS);
    let new = ["s1", "s2"];
    cluster.set_environment("s3", "ORCH_TEST_FORMAT", Some("4"));
    cluster.spawn("s3");
    // The others would take it for stopped.
    wait_until("s3 to answer", LONG, || cluster.http("s3").try_get("/healthz"));
    new.iter().for_each(|server| cluster.spawn(server));
    for server in new {
        let http = cluster.http(server);
        for (method, path) in [("GET", "/readyz"), ("PUT", "/v1/variables/refused")] {
            wait_until(&format!("{server} to refuse {path} because of s3"), SHORT, || {
                let reply = http.send(method, path, &[], Vec::new())?;
                let text = reply.text();
                assert_eq!(reply.status, 503, "{server}: {text}");
                let names_s3 = text.contains("s3 runs") && text.contains("can't run beside");
                if names_s3 { Ok(()) } else { Err(text) }
            });
        }
    }
    for server in new {
        assert_eq!(cluster.http(server).read("/v1/servers/self/checksum").unwrap()["format"], 4);
    }

    cluster.kill("s3");
    new.iter().for_each(|server| cluster.wait_ready(server));
    assert_eq!(join(&mut cluster, &[], &new, &manifest), FORMAT_MIN);
    assert_eq!(cluster.http("s1").get("/v1/variables/refused").status, 404);
}
