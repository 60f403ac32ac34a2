//! What a server's clients see of its state, all of it, so that two sights can be compared.

use serde_json::{Map, Value};

use crate::support::Http;

/// What says of a moment or of another server, and not of the state.
const PASSING: [&str; 3] = ["last_heard", "usage", "waits"];

/// Everything that is read through the API.
#[track_caller]
pub fn everything(http: &Http) -> Value {
    let mut seen = Map::new();
    let jobs = rows(http, "/v1/jobs?");
    for job in &jobs {
        let project = job["project"].as_str().unwrap_or("default");
        let name = job["job"].as_str().unwrap();
        for (part, more) in [("spec", ""), ("versions", "&show_passwords=true")] {
            let path = format!("/v1/jobs/{name}/{part}?project={project}&consistency=stale{more}");
            let reply = http.get(&path);
            // A Mesos framework has no job file.
            if reply.status != 409 {
                seen.insert(format!("{project}/{name} {part}"), reply.ok().value());
            }
        }
    }
    seen.insert("jobs".to_owned(), jobs.into());
    let allocations = rows(http, "/v1/allocations?all=true");
    for row in &allocations {
        let Some(id) = row["id"].as_str() else { continue };
        let path = format!("/v1/allocations/{id}?consistency=stale");
        seen.insert(format!("allocation {id}"), http.get(&path).ok().value());
    }
    seen.insert("deployments".to_owned(), rows(http, "/v1/deployments?").into());
    let nodes = rows(http, "/v1/nodes?");
    for node in &nodes {
        let name = node["name"].as_str().unwrap();
        let path = format!("/v1/nodes/{name}?consistency=stale");
        seen.insert(format!("node {name}"), http.get(&path).ok().value());
    }
    for project in ["default", "shop"] {
        for row in rows(http, &format!("/v1/variables?project={project}")) {
            let path = row["path"].as_str().unwrap();
            let path = format!("/v1/variables/{path}?project={project}&consistency=stale");
            let text = http.get(&path).ok().text();
            seen.insert(format!("variable {path}"), serde_json::json!([row, text]));
        }
    }
    let dump = http.get("/v1/zk/dump?consistency=stale").ok().text();
    // Each leader writes its own znode there.
    let dump = dump.lines().filter(|line| !line.contains(r#""/mesos"#));
    let znodes: Vec<Value> = dump.map(|line| serde_json::from_str(line).expect("a row")).collect();
    seen.insert("znodes".to_owned(), znodes.into());
    seen.insert("imports".to_owned(), rows(http, "/v1/zk/imports?").into());
    // Absent where a restored state has taken another's place: those before are not its own.
    let events = http.get("/v1/events?follow=false&since=0&limit=1000");
    if events.status != 410 {
        seen.insert("events".to_owned(), events.ok().value()["items"].clone());
    }
    let mut seen = Value::Object(seen);
    forget(&mut seen, &PASSING);
    seen
}

/// What a cluster with certificates has beside that, and what Marathon's clients see of it.
#[track_caller]
pub fn tables(http: &Http, marathon: &Http) -> Value {
    let mut seen = Map::new();
    let mut read = |http: &Http, path: &str| {
        let value = http.get(path).ok().value();
        seen.insert(path.to_owned(), value.clone());
        value
    };
    for path in [
        "/v1/authorities",
        "/v1/certificates",
        "/v1/issuers",
        "/v1/policies",
        "/v1/projects",
        "/v1/roles",
        "/v1/schedules",
        "/v1/secrets?project=shop",
        "/v1/secrets/password/versions?project=shop",
        "/v1/tokens",
        "/v1/config/history/db?cluster=true",
        "/v1/config/explain/db/port?project=shop&job=till",
    ] {
        read(http, path);
    }
    for run in read(http, "/v1/runs")["items"].as_array().expect("items") {
        let id = run["id"].as_str().expect("an ID");
        read(http, &format!("/v1/runs/{id}"));
        read(http, &format!("/v1/runs/{id}/ledger"));
    }
    for path in ["/v2/groups", "/v2/deployments"] {
        read(marathon, path);
    }
    let mut seen = Value::Object(seen);
    forget(&mut seen, &PASSING);
    seen
}

#[track_caller]
fn rows(http: &Http, path: &str) -> Vec<Value> {
    let mut rows = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = http.get(&format!("{path}&limit=1000&consistency=stale{cursor}")).ok().value();
        rows.extend(page["items"].as_array().expect("items").iter().cloned());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return rows,
        }
    }
}

/// Removes these fields, at any depth.
pub fn forget(value: &mut Value, keys: &[&str]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|key, _| !keys.contains(&key.as_str()));
            fields.values_mut().for_each(|field| forget(field, keys));
        }
        Value::Array(rows) => rows.iter_mut().for_each(|row| forget(row, keys)),
        _ => {}
    }
}

/// Fails unless all of `expected` is in `found`, which may have more fields, and more rows at the
/// end: a later release tells more, and events go on.
#[track_caller]
pub fn assert_found(expected: &Value, found: &Value, source: &str) {
    let mut missing = Vec::new();
    compare(expected, found, "", &mut missing);
    assert!(missing.is_empty(), "{source}: {}", missing.join("\n"));
}

fn compare(expected: &Value, found: &Value, place: &str, missing: &mut Vec<String>) {
    // A message now counts for the project that published it, which leaves the sum as it was.
    const MESSAGES: &str = "/quota/messages/reserved";
    let [before, after] = [expected, found].map(|projects| {
        let each = projects.as_array().into_iter().flatten();
        each.filter_map(|project| project.pointer(MESSAGES)?.as_f64()).sum::<f64>()
    });
    if before != after {
        missing.push(format!("{place}: expected {before} bytes of messages, found {after}"));
    }
    match (expected, found) {
        (_, Value::Number(_)) if place.ends_with(MESSAGES) => {}
        // The leader keeps the list of servers there.
        (Value::Object(znode), _) if znode.get("path") == Some(&"/zookeeper/config".into()) => {}
        (Value::Object(expected), Value::Object(found)) => {
            for (key, value) in expected {
                let place = format!("{place}/{key}");
                compare(value, found.get(key).unwrap_or(&Value::Null), &place, missing);
            }
        }
        // Built-in roles gain the permissions of new kinds, among the others.
        (Value::Array(expected), Value::Array(found))
            if place.contains("/v1/roles/") && expected.iter().all(|one| found.contains(one)) => {}
        (Value::Array(expected), Value::Array(found)) if expected.len() <= found.len() => {
            for (at, (expected, found)) in expected.iter().zip(found).enumerate() {
                compare(expected, found, &format!("{place}/{at}"), missing);
            }
        }
        (expected, found) if expected == found => {}
        // A job's message is composed by the server that answers; the rest is stored.
        (Value::String(_), Value::String(_))
            if place.starts_with("/jobs/") && place.ends_with("/message") => {}
        _ => missing.push(format!("{place}: expected {expected}, found {found}")),
    }
}
