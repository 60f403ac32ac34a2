//! Nothing acknowledged is lost: under `kill -9` of leaders, a full disk, a damaged log.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::writer::{AcknowledgedWrite, Writers, format_percentiles, gaps, stored};
use crate::support::{
    Cluster, Http, LONG, LoopbackAddress, SHORT, SmallDisk, command, orch, wait_until,
};

const KILLS: usize = 8;
/// Far above what is wanted: only a cluster that hangs is over it.
const GAP_MAX: Duration = Duration::from_secs(30);

#[test]
fn nothing_acknowledged_is_lost_when_leaders_are_killed() {
    let mut cluster = Cluster::start(3);
    let addresses: Vec<_> = cluster.servers().iter().map(|s| cluster.api_address(s)).collect();
    let writers = Writers::start(8, &addresses);
    let mut moments = Vec::new();
    for _ in 0..KILLS {
        cluster.wait_for_voters(3);
        let enough = writers.count() + 300;
        wait_until("writes to go on", LONG, || {
            if writers.count() >= enough { Ok(()) } else { Err(format!("{}", writers.count())) }
        });
        let leader = cluster.leader();
        moments.push(Instant::now());
        cluster.kill(&leader);
        let so_far = writers.count();
        wait_until("writes to go on without the leader", LONG, || {
            if writers.count() > so_far + 100 {
                Ok(())
            } else {
                Err(format!("{}", writers.count()))
            }
        });
        cluster.start_member(&leader);
    }
    cluster.wait_for_voters(3);
    let acknowledged = writers.finish();
    let gaps = gaps(&acknowledged, &moments);
    println!("{} writes acknowledged", acknowledged.len());
    println!("{}", format_percentiles("from kill -9 of the leader to the next write", &gaps));
    assert_eq!(gaps.len(), KILLS);
    assert!(gaps.iter().all(|gap| *gap < GAP_MAX), "{gaps:?}");
    same_everywhere(&cluster);
    for server in cluster.servers() {
        assert_stored(&cluster, &server, &acknowledged);
    }
}

#[test]
fn nothing_acknowledged_is_lost_when_all_servers_are_killed_at_once() {
    let mut cluster = Cluster::start(3);
    let addresses: Vec<_> = cluster.servers().iter().map(|s| cluster.api_address(s)).collect();
    let writers = Writers::start(8, &addresses);
    for round in 1..=3 {
        let enough = round * 500;
        wait_until("writes to go on", LONG, || {
            if writers.count() >= enough { Ok(()) } else { Err(format!("{}", writers.count())) }
        });
        for server in cluster.servers() {
            cluster.kill(&server);
        }
        for server in cluster.servers() {
            cluster.spawn(&server);
        }
        cluster.wait_for_voters(3);
    }
    let acknowledged = writers.finish();
    same_everywhere(&cluster);
    for server in cluster.servers() {
        assert_stored(&cluster, &server, &acknowledged);
    }
}

/// Waits until all servers have applied the same, and compares their checksums.
fn same_everywhere(cluster: &Cluster) {
    wait_until("equal checksums at an equal index", LONG, || {
        let mut seen = Vec::new();
        for server in cluster.servers() {
            let reply = cluster.http(&server).get("/v1/servers/self/checksum").ok().value();
            seen.push((reply["applied_index"].clone(), reply["checksum"].clone()));
        }
        let at_one_index = seen.windows(2).all(|pair| pair[0].0 == pair[1].0);
        if !at_one_index {
            return Err(format!("{seen:?}"));
        }
        assert!(seen.windows(2).all(|pair| pair[0].1 == pair[1].1), "states differ: {seen:?}");
        Ok(())
    });
}

fn assert_stored(cluster: &Cluster, server: &str, acknowledged: &[AcknowledgedWrite]) {
    let stored = stored(&cluster.http(server));
    let lost: Vec<_> = acknowledged
        .iter()
        .map(|write| &write.path)
        .filter(|path| !stored.contains_key(*path))
        .collect();
    assert!(lost.is_empty(), "{server} lost {} of {}: {lost:?}", lost.len(), acknowledged.len());
}

#[test]
fn a_fresh_member_gets_a_snapshot_while_writes_go_on() {
    let mut cluster = Cluster::start(1);
    let writers = Writers::start(8, &[cluster.api_address("s1")]);
    wait_until("a long log", LONG, || {
        if writers.count() >= 3000 { Ok(()) } else { Err(format!("{}", writers.count())) }
    });
    cluster.server("s2", &[]);
    cluster.server("s3", &[]);
    cluster.wait_for_voters(3);
    let acknowledged = writers.finish();
    same_everywhere(&cluster);
    for server in cluster.servers() {
        assert_stored(&cluster, &server, &acknowledged);
    }
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    let cluster = Cluster::start(1);
    let directory = cluster.member("s1").data_dir.display().to_string();
    let other = crate::support::LoopbackAddress::next();
    let api = other.port(7400).to_string();
    let rpc = other.port(7401).to_string();
    let second = orch(&[
        "server",
        "--name",
        "s1",
        "--insecure",
        "--data-dir",
        &directory,
        "--api-addr",
        &api,
        "--rpc-addr",
        &rpc,
    ]);
    assert_ne!(second.code, 0, "{second}");
    second.says(&["in use", &directory]);
    // The first one is none the worse.
    cluster.http("s1").json("PUT", "/v1/variables/x", &json!(1)).ok();
}

#[test]
fn a_damaged_log_is_a_clear_message_and_no_silent_loss() {
    const MARK: &str = "a-value-that-is-easy-to-find-on-disk";
    let mut cluster = Cluster::start(1);
    for i in 0..20 {
        let body = format!("{MARK}-{i}").into_bytes();
        let reply = cluster.http("s1").send("PUT", &format!("/v1/variables/v{i}"), &[], body);
        reply.unwrap().ok();
    }
    cluster.kill("s1");
    let damaged = damage(&cluster.member("s1").data_dir, MARK.as_bytes());
    assert!(damaged > 0, "the mark is nowhere on disk");
    cluster.spawn("s1");
    let status = cluster.process("s1").wait(SHORT);
    assert!(!status.success(), "it started on a damaged log");
    let log = cluster.log("s1");
    let end: String = log.lines().rev().take(10).collect::<Vec<_>>().join("\n");
    let names_it = ["corrupt", "damaged", "checksum"].iter().any(|word| end.contains(word));
    assert!(names_it && !end.contains("panicked"), "{end}");
    assert!(end.contains("orch server recover --save") && !end.contains("Nothing was"), "{end}");
}

#[test]
fn the_remedies_for_damaged_files_work_and_keep_the_volumes() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_voters(3);
    cluster.kill("s3");
    cluster.add_agent("n1", &["--runtime", "process"]);
    for (name, file, volumes) in
        [("s3", "snapshots/1.snapshot", "agent/volumes"), ("n1", "identity.json", "volumes")]
    {
        let dir = cluster.member(name).data_dir.clone();
        let volumes = dir.join(volumes);
        std::fs::create_dir_all(volumes.join("v")).unwrap();
        std::fs::write(volumes.join("v/data"), "kept").unwrap();
        std::fs::write(dir.join(file), "").unwrap();
        cluster.spawn(name);
        assert!(!cluster.process(name).wait(LONG).success());
        let log = cluster.log(name);
        cluster.kill(name);
        assert!(log.contains(&format!("keep the volumes v in {}", volumes.display())), "{log}");
        assert_eq!(log.contains(", and the keyring)"), dir.join("keyring").exists(), "{log}");

        let advice = log.rsplit("move aside only ").next().unwrap();
        for entry in advice.split(" from ").next().unwrap().split(", ") {
            std::fs::rename(dir.join(entry), cluster.path().join(entry)).unwrap();
        }
        if name == "s3" {
            cluster.remove_server("s1", name);
            cluster.start_member(name);
            cluster.wait_for_voters(3);
        } else {
            cluster.start_member(name);
            cluster.wait_for_node(name, "ready");
        }
        assert_eq!(std::fs::read_to_string(volumes.join("v/data")).unwrap(), "kept");
    }
}

#[test]
fn the_remedies_of_a_single_server_for_its_signer_and_its_lost_log_work() {
    let mut cluster = Cluster::secure(1);
    let dir = cluster.member("s1").data_dir.clone();
    let follow_remedy = |cluster: &mut Cluster, fault: &str| {
        cluster.spawn("s1");
        assert!(!cluster.process("s1").wait(LONG).success());
        cluster.kill("s1");
        let log = cluster.log("s1");
        assert!(log.contains(fault), "{log}");
        let advice = log.rsplit("move aside only ").next().unwrap();
        for entry in advice.split(" from ").next().unwrap().split(", ") {
            std::fs::rename(dir.join(entry), cluster.path().join(entry)).unwrap();
        }
    };
    cluster.http("s1").send("PUT", "/v1/variables/v", &[], b"kept".to_vec()).unwrap().ok();
    let authority = std::fs::read(dir.join("ca.pem")).unwrap();
    cluster.kill("s1");
    std::fs::write(dir.join("signer"), "").unwrap();
    follow_remedy(&mut cluster, "signer is damaged");
    cluster.start_member("s1");
    assert_eq!(cluster.http("s1").get("/v1/variables/v").ok().text(), "kept");
    assert_eq!(std::fs::read(dir.join("ca.pem")).unwrap(), authority);

    cluster.kill("s1");
    std::fs::remove_dir_all(dir.join("raft")).unwrap();
    follow_remedy(&mut cluster, "raft is missing");
    assert!(!dir.join("raft").exists());
    cluster.start_member("s1");
    assert_eq!(cluster.http("s1").get("/v1/variables/v").status, 404);
}

#[test]
fn a_damaged_directory_is_saved_up_to_its_last_good_entry() {
    const LAST: &str = "the-value-of-the-last-write";
    let mut cluster = Cluster::start(1);
    for (name, value) in [("first", "kept"), ("last", LAST)] {
        let path = format!("/v1/variables/{name}");
        cluster.http("s1").send("PUT", &path, &[], value.as_bytes().to_vec()).unwrap().ok();
    }
    let data_dir = cluster.member("s1").data_dir.clone();
    let settings = cluster.path().join("server.toml").display().to_string();
    std::fs::write(&settings, format!("[server]\ndata_dir = {data_dir:?}\n")).unwrap();
    let saved = cluster.path().join("saved");
    std::fs::create_dir(&saved).unwrap();
    let file = saved.join("last.snap").display().to_string();
    let recover = || orch(&["server", "recover", "--config", &settings, "--save", &file]);
    recover().code(1).says(&["in use", "stop the server"]);
    assert_eq!(std::fs::read_dir(&saved).unwrap().count(), 0);

    cluster.kill("s1");
    assert!(damage(&data_dir.join("raft"), LAST.as_bytes()) > 0);
    let next = format!("orch snapshot restore {file}");
    recover().ok().says(&["is damaged", "last entry", "from index", "keyring", &next]);
    assert_eq!(std::fs::read_dir(&saved).unwrap().count(), 1);
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    recover().code(4).says(&["exists already"]);

    cluster.wipe("s1");
    cluster.start_member("s1");
    cluster.orch(&["snapshot", "restore", &file, "--yes"]).ok();
    assert_eq!(cluster.http("s1").get("/v1/variables/first").ok().text(), "kept");
    assert_eq!(cluster.http("s1").get("/v1/variables/last").status, 404);
}

#[test]
fn the_data_directory_of_every_release_is_saved_whole() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    for release in std::fs::read_dir(fixtures).unwrap() {
        let release = release.unwrap().path();
        if !release.file_name().unwrap().to_string_lossy().starts_with("release-") {
            continue;
        }
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data").display().to_string();
        let file = directory.path().join("last.snap").display().to_string();
        let packed = std::fs::File::open(release.join("data.tar.gz")).unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(packed)).unpack(&data).unwrap();
        let recover = ["server", "recover", "--data-dir", &data, "--save", &file, "-o", "json"];
        let saved = orch(&recover).ok().json();
        assert_eq!(saved["missing"], json!({ "kind": "nothing" }), "{release:?}: {saved}");
        assert_eq!(saved["damage"], json!([]), "{release:?}");
        let manifest = std::fs::read(release.join("manifest.json")).unwrap();
        let manifest: Value = serde_json::from_slice(&manifest).unwrap();
        assert!(saved["snapshot"]["index"].as_u64() >= manifest["index"].as_u64(), "{release:?}");
        for field in ["cluster_id", "jobs", "nodes", "variables"] {
            assert_eq!(saved["snapshot"][field], manifest["backup"][field], "{release:?}: {field}");
        }
    }
}

/// Changes one byte in each place that holds `mark`.
fn damage(directory: &Path, mark: &[u8]) -> usize {
    let mut count = 0;
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            count += damage(&path, mark);
            continue;
        }
        let mut bytes = std::fs::read(&path).unwrap();
        let places: Vec<usize> = (0..bytes.len().saturating_sub(mark.len()))
            .filter(|at| bytes[*at..].starts_with(mark))
            .collect();
        for at in &places {
            bytes[at + 3] ^= 0x20;
        }
        if !places.is_empty() {
            std::fs::write(&path, bytes).unwrap();
        }
        count += places.len();
    }
    count
}

#[test]
fn a_full_disk_is_a_clear_message_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    let disk = SmallDisk::mount(&cluster.member("s1").data_dir, "24m");
    cluster.start_member("s1");
    let http = cluster.http("s1");
    let mut acknowledged = Vec::new();
    let refusal = (0..2000).find_map(|i| {
        let path = format!("/v1/variables/v{i}");
        match http.send("PUT", &path, &[], vec![b'x'; 60_000]) {
            Ok(reply) if reply.status < 300 => {
                acknowledged.push(path);
                None
            }
            Ok(reply) => Some(reply.text()),
            Err(error) => Some(error),
        }
    });
    let refusal = refusal.expect("24 MB hold no 120 MB");
    println!("{} writes, then: {refusal}", acknowledged.len());
    wait_until("it to say that the disk is full", SHORT, || {
        let log = cluster.log("s1").to_lowercase();
        let said = log.contains("no space left") || log.contains("disk is full");
        if said { Ok(()) } else { Err("it did not".to_owned()) }
    });
    assert!(!cluster.log("s1").contains("panicked"), "{}", cluster.log("s1"));
    // Started without any room it says so again, and not that its data were bad.
    cluster.kill("s1");
    let filler = cluster.member("s1").data_dir.join("filler");
    let filled = std::fs::write(&filler, vec![b'x'; 24 << 20]).unwrap_err();
    assert_eq!(filled.kind(), std::io::ErrorKind::StorageFull);
    let said = cluster.log("s1").len();
    cluster.spawn("s1");
    let status = cluster.process("s1").wait(SHORT);
    let says = cluster.log("s1").split_off(said).to_lowercase();
    assert!(!status.success() && !says.contains("damaged"), "{says}");
    assert!(
        says.contains("free disk space and start") || says.contains("is the disk full"),
        "{says}"
    );
    // With room again, it goes on where it was.
    cluster.kill("s1");
    std::fs::remove_file(&filler).unwrap();
    disk.resize("300m");
    cluster.start_member("s1");
    let http = cluster.http("s1");
    for path in &acknowledged {
        assert_eq!(http.get(path).status, 200, "{path} was acknowledged and is lost");
    }
    http.json("PUT", "/v1/variables/after", &json!(1)).ok();
    cluster.kill("s1");
    // First, or the cluster's directory can't go.
    drop(disk);
}

#[test]
fn a_server_whose_log_nobody_takes_serves_and_stops_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("s1").display().to_string();
    let address = LoopbackAddress::next();
    let api = address.port(7400).to_string();
    let rpc = address.port(7401).to_string();
    let words = ["server", "--name", "s1", "--insecure", "--data-dir", &data];
    let words = [&words[..], &["--api-addr", &api, "--rpc-addr", &rpc]].concat();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut server = command(&[("ORCH_LOG", "debug")], &words).stderr(full).spawn().unwrap();
    let http = Http::new(&api);
    wait_until("writes", LONG, || {
        let reply = http.send("PUT", "/v1/variables/x", &[], b"1".to_vec())?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    });
    kill_process(Pid::from_child(&server), Signal::TERM).unwrap();
    let status = wait_until("its end", SHORT, || {
        server.try_wait().unwrap().ok_or_else(|| "it runs".to_owned())
    });
    assert!(status.success(), "{status}");
}
