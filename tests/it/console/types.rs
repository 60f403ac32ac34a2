//! The served OpenAPI document and the console's types are those of the API.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

/// With `ORCH_WRITE_TABLES=1` it writes them anew.
#[test]
fn types_are_those_of_the_api() {
    let console = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console");
    let directory = tempfile::tempdir().unwrap();
    let document = directory.path().join("api.json");
    let made = directory.path().join("api.d.ts");
    let mut api: Value =
        serde_json::to_value(orch::api::openapi(orch::node::ADDED_ROUTES)).unwrap();
    // The routes are used by name.
    api["paths"] = json!({});
    fs::write(&document, api.to_string()).unwrap();
    let done = Command::new(console.join("node_modules/.bin/openapi-typescript"))
        .arg(&document)
        .arg("-o")
        .arg(&made)
        .output()
        .expect("the libraries of the console are missing; run: scripts/console install");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let known = console.join("app/lib/schema.d.ts");
    let made = fs::read_to_string(&made).unwrap();
    if std::env::var_os("ORCH_WRITE_TABLES").is_some() {
        fs::write(&known, &made).unwrap();
    }
    assert!(
        fs::read_to_string(&known).unwrap() == made,
        "src/console/app/lib/schema.d.ts is outdated; run: ORCH_WRITE_TABLES=1 scripts/test \
         types_are_those_of_the_api"
    );
}

/// With `ORCH_WRITE_TABLES=1` it writes it anew.
#[test]
fn the_served_document_is_that_of_the_api() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/protocols/api/openapi.json");
    let pretty = orch::api::openapi(orch::node::ADDED_ROUTES).to_pretty_json().unwrap();
    // Lines for diffs, but no indentation, which would double the size.
    let generated: String = pretty.lines().flat_map(|line| [line.trim_start(), "\n"]).collect();
    if std::env::var_os("ORCH_WRITE_TABLES").is_some() {
        fs::write(&path, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap() == generated,
        "src/protocols/api/openapi.json is outdated; run: ORCH_WRITE_TABLES=1 scripts/test console::types"
    );
}
