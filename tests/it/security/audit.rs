//! The audit log: what is in it, what must not be, and how damage shows.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::support::{Cluster, Http, LONG, SHORT, SmallDisk, orch, wait_until};

const JOB: &str = "job: web\nreplicas: 1\ncommand: sleep 600\nenvironment:\n  KEY: hush-env\n";

pub(super) fn files(cluster: &Cluster, server: &str) -> Vec<PathBuf> {
    let dir = cluster.member(server).data_dir.join("audit");
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// All whole rows that a server has on disk.
pub(super) fn rows(cluster: &Cluster, server: &str) -> Vec<Value> {
    let texts = files(cluster, server).into_iter().filter_map(|file| fs::read_to_string(file).ok());
    texts
        .flat_map(|text| {
            text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect::<Vec<Value>>()
        })
        .collect()
}

#[track_caller]
fn row(rows: &[Value], what: &str) -> Value {
    let found = rows.iter().find(|row| row["what"] == what);
    found.unwrap_or_else(|| panic!("no {what:?} in {rows:#?}")).clone()
}

fn put(http: &Http, path: &str, value: &str) -> Result<Value, String> {
    let reply = http.send("PUT", &format!("/v1/variables/{path}"), &[], value.into())?;
    if reply.status == 200 { Ok(reply.value()) } else { Err(reply.text()) }
}

/// `orch audit verify` of a server's data directory.
pub(super) fn verify(cluster: &Cluster, server: &str) -> crate::support::Output {
    orch(&["audit", "verify", &cluster.member(server).data_dir.display().to_string()])
}

#[test]
fn changes_and_refusals_are_recorded_and_nothing_secret_is() {
    let cluster = Cluster::secure(1);
    let http = cluster.http("s1");
    let written = put(&http, "db%2Fpassword?project=shop", "hush-value").unwrap();
    let yaml = [("content-type", "application/yaml")];
    let job = http.send("POST", "/v1/jobs?project=shop", &yaml, JOB.into()).unwrap().ok().value();
    http.json("PUT", "/v1/jobs/web/scale?project=shop", &json!({ "replicas": 3 })).ok();
    http.get("/v1/jobs").ok();
    // No node runs it, so that there are none.
    assert_eq!(http.get("/v1/jobs/web/logs?project=shop&grep=hush-word").status, 404);
    let lost = http.get("/v1/allocations/a99/exec?command=mysql&command=-phush-word&tty=true");
    assert!(lost.status >= 400);
    let wrong = http.json("PUT", "/v1/jobs/web/scale", &json!({ "hush-field": 1 }));
    assert_eq!(wrong.status, 422);
    // Neither does a page of another origin get in, nor is a secret kept that is in the wrong place.
    let (_, token) = cluster.login("s1").unwrap();
    let origin = [("origin", "https://evil.example")];
    let path = format!("/v1/jobs/{token}");
    assert_eq!(http.send("GET", &path, &origin, Vec::new()).unwrap().status, 403);

    let all = rows(&cluster, "s1");
    let variable = row(&all, "PUT /v1/variables/db/password?project=shop");
    assert_eq!((&variable["status"], &variable["index"]), (&json!(200), &written["index"]));
    assert!(variable["who"].is_string() && variable["from"].is_string(), "{variable}");
    let submitted = row(&all, "POST /v1/jobs?project=shop");
    let version = job["jobs"][0]["version"].clone();
    let jobs = json!([{ "project": "shop", "job": "web", "version": version }]);
    assert_eq!(submitted["jobs"], jobs, "{submitted}");
    let scaled = row(&all, "PUT /v1/jobs/web/scale?project=shop");
    assert!(scaled["jobs"][0]["version"].as_u64() > version.as_u64(), "{scaled}");
    assert_eq!(row(&all, "GET /v1/jobs/web/logs?project=shop")["status"], 404);
    row(&all, "GET /v1/allocations/a99/exec?command=mysql");
    let invalid = row(&all, "PUT /v1/jobs/web/scale");
    assert_eq!((&invalid["code"], &invalid["message"]), (&json!("invalid"), &Value::Null));
    let refused = row(&all, "GET /v1/jobs/…");
    assert_eq!((&refused["status"], &refused["code"]), (&json!(403), &json!("forbidden_origin")));
    assert!(!all.iter().any(|row| row["what"] == "GET /v1/jobs"), "{all:#?}");
    for file in files(&cluster, "s1") {
        let text = fs::read_to_string(file).unwrap();
        assert!(!text.contains("hush") && !text.contains(&token), "{text}");
    }

    // The same rows over the API, newest last.
    let found = |query: &str| {
        let reply = http.get(&format!("/v1/audit?{query}")).ok();
        let lines = reply.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let rows: Vec<Value> = lines;
        rows.iter().map(|row| row["what"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let of_web = ["POST /v1/jobs?project=shop", "PUT /v1/jobs/web/scale?project=shop"];
    assert_eq!(found("what=shop/web"), of_web);
    assert_eq!(found("what=shop/web&limit=1"), of_web[1..]);
    assert_eq!(found("what=shop/web&since=2999-01-01T00:00:00Z"), [""; 0]);
    assert_eq!(found("who=nobody"), [""; 0]);
    assert_eq!(http.get("/v1/audit?limit=0").status, 400);
    let metrics = http.get("/metrics").ok().text();
    let who = variable["who"].as_str().unwrap();
    let counted = format!(
        "orch_api_requests_by_caller_total{{caller=\"{who}\",route=\"/v1/variables/{{*path}}\"}} 1"
    );
    assert!(metrics.contains(&counted), "{metrics}");
    verify(&cluster, "s1").ok().says(&["whole"]);
}

#[test]
fn a_row_names_the_token_the_member_and_who_had_neither() {
    let mut cluster = Cluster::secure(2);
    let http = cluster.http("s1");
    let name = http.get("/v1/whoami").ok().value()["name"].clone();
    put(&http, "a", "1").unwrap();
    assert_eq!(http.with_token(None).get("/v1/jobs").status, 401);
    put(&cluster.http("s2"), "b", "1").unwrap();
    cluster.agent("n1", &["--runtime", "process"]);

    let all = rows(&cluster, "s1");
    assert_eq!(row(&all, "PUT /v1/variables/a")["who"], name);
    let refused = row(&all, "GET /v1/jobs");
    assert_eq!((&refused["status"], &refused["code"]), (&json!(401), &json!("unauthenticated")));
    assert_ne!(refused["who"], name);
    row(&all, "/orch.v1.Admission/Admit server s2");
    assert_eq!(row(&all, "/orch.v1.Admission/Keys")["who"], "server s2");
    let both = [rows(&cluster, "s1"), rows(&cluster, "s2")].concat();
    assert!(row(&both, "/orch.v1.Admission/Admit agent n1")["index"].is_u64());

    // One list of both servers, in the order of time.
    let output = cluster.orch(&["audit", "--what", "/v1/variables", "--since", "1h"]).ok();
    let a = output.stdout.find("variables/a");
    let b = output.stdout.find("variables/b");
    assert!(a.is_some() && a < b, "{output}");
    cluster.kill("s2");
    wait_until("the missing server to be named", LONG, || {
        let output = cluster.orch(&["audit", "--what", "/v1/variables", "-o", "json"]);
        let reported = output.stderr.contains("the rows of server s2 are missing");
        let one = || output.json().as_array().map(Vec::len) == Some(1);
        if output.code == 0 && reported && one() { Ok(()) } else { Err(output.to_string()) }
    });
}

#[test]
fn a_host_without_a_certificate_is_recorded_and_counted() {
    let mut cluster = Cluster::secure(1);
    cluster.set_environment("s1", "ORCH_TEST_AUDIT_REFUSALS_MS", Some("3000"));
    cluster.restart("s1");
    cluster.set_secure(false);
    cluster.add_agent("clear", &["--runtime", "process"]);
    cluster.spawn("clear");
    let refused = wait_until("the refused call to be in the log", SHORT, || {
        let all = rows(&cluster, "s1");
        let call = all.iter().find(|row| row["kind"] == "call" && row["status"] == 403);
        call.cloned().ok_or_else(|| format!("{all:#?}"))
    });
    // An agent opens both streams at once.
    let streams = ["/orch.v1.Agents/Attach", "/orch.v1.Endpoints/Follow"];
    assert!(streams.iter().any(|name| refused["what"] == *name), "{refused}");
    cluster.kill("clear");

    // Refusals that repeat quickly are one row.
    let http = cluster.http("s1");
    let mut sent = 0;
    let mut refuse = || {
        let origin = [("origin", "https://evil.example")];
        assert_eq!(http.send("GET", "/v1/jobs", &origin, Vec::new()).unwrap().status, 403);
        sent += 1;
    };
    let of_origin = || {
        let all = rows(&cluster, "s1");
        all.into_iter().filter(|row| row["code"] == "forbidden_origin").collect::<Vec<_>>()
    };
    wait_until("refusals to be combined", LONG, || {
        (0..20).for_each(|_| refuse());
        let found = of_origin();
        let combined = found.iter().any(|row| row["count"].is_u64());
        if combined { Ok(()) } else { Err(format!("{} rows", found.len())) }
    });
    wait_until("each refusal to be counted", LONG, || {
        let counts = of_origin().iter().map(|row| row["count"].as_u64().unwrap_or(1)).sum::<u64>();
        if counts == sent { Ok(()) } else { Err(format!("{counts} of {sent}")) }
    });
    assert!((of_origin().len() as u64) < sent);
}

#[test]
fn what_was_answered_before_a_kill_is_in_the_log_and_the_chain_is_whole() {
    let mut cluster = Cluster::secure(1);
    let mut answered = Vec::new();
    for round in 0..3 {
        let http = cluster.http("s1");
        let (reported, received) = std::sync::mpsc::channel();
        let writer = std::thread::spawn(move || {
            for number in 0.. {
                let path = format!("{round}/{number}");
                if put(&http, &path, "x").is_err() {
                    return;
                }
                let _ = reported.send(path);
            }
        });
        answered.extend(received.iter().take(100));
        cluster.kill("s1");
        writer.join().unwrap();
        answered.extend(received.iter());
        cluster.start_member("s1");
    }
    let all = rows(&cluster, "s1");
    for path in answered {
        assert_eq!(row(&all, &format!("PUT /v1/variables/{path}"))["status"], 200);
    }
    verify(&cluster, "s1").ok();
}

#[test]
fn verify_finds_a_changed_byte_and_a_removed_line_after_many_rotations() {
    let mut cluster = Cluster::secure(1);
    cluster.set_environment("s1", "ORCH_TEST_AUDIT_FILE_BYTES", Some("3000"));
    cluster.set_environment("s1", "ORCH_TEST_AUDIT_FILES_MAX", Some("4"));
    cluster.restart("s1");
    let http = cluster.http("s1");
    for number in 0..60 {
        put(&http, &number.to_string(), "x").unwrap();
    }
    cluster.stop("s1");
    let files = files(&cluster, "s1");
    assert_eq!(files.len(), 4, "{files:?}");
    verify(&cluster, "s1").ok();

    let file = &files[1];
    let text = fs::read_to_string(file).unwrap();
    let name = file.file_name().unwrap().to_str().unwrap();
    let third = text.lines().nth(2).unwrap();
    fs::write(file, text.replace(third, &third.replace("\"status\":200", "\"status\":201")))
        .unwrap();
    verify(&cluster, "s1").code(1).says(&[name, "line 3: hash mismatch: row "]);
    fs::write(file, text.replace(&format!("{third}\n"), "")).unwrap();
    verify(&cluster, "s1").code(1).says(&[name, "line 3: row ", " is missing"]);
    let one = file.display().to_string();
    let found = orch(&["audit", "verify", &one, "-o", "json"]).code(1).json();
    assert_eq!((&found[0]["rows"], &found[0]["fault"]["line"]), (&json!(2), &json!(3)));
    fs::write(file, text).unwrap();
    verify(&cluster, "s1").ok().says(&["whole from row "]);
    fs::remove_file(&files[0]).unwrap();
    verify(&cluster, "s1").code(1).says(&[name, "the start of the log is missing"]);
}

#[test]
fn a_full_disk_stops_no_request_and_the_gap_shows() {
    let mut cluster = Cluster::secure(1);
    cluster.stop("s1");
    let dir = cluster.member("s1").data_dir.join("audit");
    let disk = SmallDisk::mount(&dir, "16k");
    cluster.start_member("s1");
    let http = cluster.http("s1");
    let full = "can't write the audit log";
    wait_until("the disk to be full", LONG, || {
        (0..50).try_for_each(|number| put(&http, &number.to_string(), "x").map(|_| ()))?;
        let log = cluster.log("s1");
        if log.contains(full) { Ok(()) } else { Err(log) }
    });
    put(&http, "after", "x").unwrap();
    disk.resize("1m");
    let gap = wait_until("the gap to be in the log", LONG, || {
        let all = rows(&cluster, "s1");
        all.iter().find(|row| row["kind"] == "lost").cloned().ok_or_else(|| format!("{all:?}"))
    });
    assert!(gap["count"].as_u64() > Some(0) && gap["message"].is_string(), "{gap}");
    let lost = format!("orch_audit_lost_rows_total{{destination=\"file\"}} {}\n", gap["count"]);
    assert!(http.get("/metrics").ok().text().contains(&lost), "{lost}");
    assert_eq!(cluster.log("s1").matches(full).count(), 1);
    verify(&cluster, "s1").ok();
    cluster.kill("s1");
    // First, or the cluster's directory can't go.
    drop(disk);
}

#[test]
fn servers_without_certificates_write_no_audit_log() {
    let cluster = Cluster::start(1);
    let http = cluster.http("s1");
    put(&http, "a", "x").unwrap();
    let reply = http.get("/v1/audit");
    assert_eq!(reply.status, 409, "{}", reply.text());
    cluster.orch(&["audit"]).code(4).says(&["servers with --insecure have no audit log"]);
    assert!(!cluster.member("s1").data_dir.join("audit").exists());
    assert!(!http.get("/metrics").ok().text().contains("by_caller"));
    verify(&cluster, "s1").code(3).says(&["no audit log in "]);
}
