//! A cluster is upgraded a server at a time, while clients write through all of its servers and
//! leaders are of either release.
//!
//! The newer release is this program as well, one that says that it knows one format more. With
//! `ORCH_OLD_BINARY=PATH`, the old one is the real program of the previous release:
//!
//!     ORCH_OLD_BINARY=/usr/bin/orch scripts/test upgrades::rolling

use std::path::PathBuf;

use orch::state::format::FORMAT;
use serde_json::Value;

use crate::support::writer::{Writers, stored};
use crate::support::{Cluster, LONG, Reply, SHORT, wait_until};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const KNOWN: &str = "ORCH_TEST_FORMAT";

/// A release to run servers of.
#[derive(Debug, Clone)]
struct Release {
    /// None: this program.
    binary: Option<PathBuf>,
    /// What it knows.
    format: u32,
}

/// The one before, and this one.
fn releases() -> (Release, Release) {
    match std::env::var_os("ORCH_OLD_BINARY") {
        Some(path) => {
            let old = Release { binary: Some(path.into()), format: 0 };
            (old, Release { binary: None, format: FORMAT })
        }
        None => {
            if cfg!(not(debug_assertions)) {
                panic!(
                    "a release can't pass for another one: run scripts/test, cargo test without \
                     --release, or set ORCH_OLD_BINARY"
                );
            }
            let release = |format| Release { binary: None, format };
            (release(FORMAT), release(FORMAT + 1))
        }
    }
}

fn is_simulated(release: &Release) -> bool {
    release.format > FORMAT
}

/// Has a server that does not run be of a release from its next start on.
fn make(cluster: &mut Cluster, server: &str, release: &Release) {
    cluster.set_binary(server, release.binary.clone());
    let known = is_simulated(release).then(|| release.format.to_string());
    cluster.set_environment(server, KNOWN, known.as_deref());
    // What only the new release knows, where both are one program.
    let new = std::env::var_os("ORCH_OLD_BINARY").is_none().then_some("delete_variable");
    cluster.set_environment(server, "ORCH_TEST_NEW_COMMAND", new);
}

fn cluster_format(cluster: &Cluster, server: &str) -> Result<Value, String> {
    let reply = cluster.http(server).try_get("/v1/servers/self/checksum")?;
    Ok(reply.value()["format"].clone())
}

fn delete(cluster: &Cluster, server: &str, path: &str) -> Reply {
    let path = format!("/v1/variables/{path}");
    cluster.http(server).send("DELETE", &path, &[], Vec::new()).unwrap()
}

/// Writes through each server, with each of them leading, and reads through each other.
fn write_in_every_direction(cluster: &Cluster, round: usize) {
    for leader in SERVERS {
        let lead = ["server", "transfer", "--to", leader];
        wait_until(&format!("{leader} to lead"), LONG, || {
            let done = cluster.orch_at(leader, &lead);
            if done.code == 0 { Ok(()) } else { Err(done.to_string()) }
        });
        for writer in SERVERS {
            let path = format!("/v1/variables/round/{round}/{leader}/{writer}");
            wait_until(&format!("{path} to be written"), LONG, || {
                let reply = cluster.http(writer).send("PUT", &path, &[], b"here".to_vec())?;
                if reply.status < 300 { Ok(()) } else { Err(reply.text()) }
            });
            for reader in SERVERS {
                assert_eq!(cluster.http(reader).get(&path).ok().text(), "here");
            }
        }
    }
}

#[test]
fn a_cluster_is_upgraded_a_server_at_a_time() {
    let (old, new) = releases();
    let mut cluster = Cluster::empty();
    for server in SERVERS {
        cluster.add_server(server, &[]);
        make(&mut cluster, server, &old);
        cluster.start_member(server);
    }
    cluster.wait_for_voters(3);
    let addresses: Vec<_> = SERVERS.iter().map(|server| cluster.api_address(server)).collect();
    let writers = Writers::start(4, &addresses);
    write_in_every_direction(&cluster, 0);
    for (round, server) in SERVERS.iter().enumerate() {
        if is_simulated(&new) {
            for asked in SERVERS {
                assert_eq!(cluster_format(&cluster, asked), Ok(old.format.into()), "{asked}");
                let refused = delete(&cluster, asked, "round/0/s1/s1");
                assert_eq!(refused.status, 409, "{asked}: {}", refused.text());
                assert!(refused.text().contains("upgrade every server"), "{}", refused.text());
            }
        }
        cluster.stop(server);
        make(&mut cluster, server, &new);
        cluster.start_member(server);
        cluster.wait_for_voters(3);
        write_in_every_direction(&cluster, round + 1);
    }
    for server in SERVERS {
        wait_until(&format!("the new format on {server}"), LONG, || {
            let format = cluster_format(&cluster, server)?;
            if format == new.format { Ok(()) } else { Err(format.to_string()) }
        });
        delete(&cluster, server, &format!("round/0/{server}/s1")).ok();
    }
    let acknowledged = writers.finish();
    assert!(!acknowledged.is_empty());
    for server in SERVERS {
        let last = &acknowledged[acknowledged.len() - 1].path;
        wait_until(&format!("{server} to have the last write"), LONG, || {
            let found = stored(&cluster.http(server));
            if found.contains_key(last) { Ok(()) } else { Err("not yet".to_owned()) }
        });
        let found = stored(&cluster.http(server));
        let lost: Vec<_> =
            acknowledged.iter().filter(|write| !found.contains_key(&write.path)).collect();
        assert!(lost.is_empty(), "{server} has lost {lost:?}");
    }
    if is_simulated(&new) {
        no_older_release_comes_back(&mut cluster, &old, &new);
    }
}

/// Neither as a new member, nor where it was: by the log, and by a snapshot.
fn no_older_release_comes_back(cluster: &mut Cluster, old: &Release, new: &Release) {
    cluster.add_server("s4", &[]);
    make(cluster, "s4", old);
    cluster.spawn("s4");
    ends(cluster, "s4", &["supports formats up to", "start it with release"]);
    for with_snapshot in [false, true] {
        let every = with_snapshot.then_some("1");
        cluster.stop("s3");
        cluster.set_environment("s3", "ORCH_TEST_SNAPSHOT_ENTRIES", every);
        cluster.start_member("s3");
        if with_snapshot {
            let snapshots = cluster.member("s3").data_dir.join("snapshots");
            wait_until("a snapshot", LONG, || {
                let mut names = std::fs::read_dir(&snapshots).map_err(|error| error.to_string())?;
                let made = |name: String| name.ends_with(".snapshot");
                let found =
                    names.any(|entry| made(entry.unwrap().file_name().into_string().unwrap()));
                if found { Ok(()) } else { Err("none".to_owned()) }
            });
        }
        cluster.stop("s3");
        make(cluster, "s3", old);
        cluster.spawn("s3");
        ends(cluster, "s3", &["format", "or a newer one"]);
        make(cluster, "s3", new);
        cluster.start_member("s3");
        cluster.wait_for_voters(3);
    }
}

/// It ends by itself, and says why.
fn ends(cluster: &mut Cluster, server: &str, words: &[&str]) {
    let status = cluster.process(server).wait(SHORT);
    let log = cluster.log(server);
    let end: String = log.lines().rev().take(10).collect::<Vec<_>>().join("\n");
    assert!(!status.success() && !end.contains("panicked"), "{status}:\n{end}");
    for word in words {
        assert!(end.contains(word), "{word:?} is not in:\n{end}");
    }
    cluster.kill(server);
}
