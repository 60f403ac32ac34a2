//! Which commit runs: reverts, rollbacks and soaking; results; the cost of polls and syncs.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use super::fixture::{Fixture, contains};
use crate::notifications::{Webhook, wait_for_text};
use crate::support::{Cluster, LoopbackAddress, SHORT, command, orch, wait_until};

#[test]
fn a_reverted_commit_is_reported_and_neither_retried_nor_promoted() {
    let shop = Fixture::new(Cluster::single("process"));
    let address = LoopbackAddress::next().port(9000);
    let webhook = Webhook::start(address);
    shop.cluster.put_secret(&["chat", "-p", "shop"], &format!("http://{address}/hush-1")).ok();
    let first = shop.start_web(1, "--notify chat");
    shop.put("prod", "--after shop --soak 1s");
    shop.put("late", "--after shop --soak 30m");
    shop.wait("prod", "synced", &first);

    let bad = shop.commit_web(1, "bad");
    let syncs = shop.push("reverted")["last_sync"].clone();
    let results = || {
        let line = |one: &Value| format!("{} {};", one["state"], one["commit"]).replace('"', "");
        webhook.messages("/hush-1").iter().map(line).collect::<String>()
    };
    wait_for_text(
        &format!("applied {first};healthy {first};applied {bad};reverted {bad};"),
        results,
    );
    // Two polls span the delay of a retry.
    let requests = shop.git.state().requests;
    shop.put("shop", "--every 1s");
    shop.wait_for_request(requests + 2);
    assert_eq!(shop.wait("shop", "reverted", &bad)["last_sync"], syncs);
    shop.assert_release("one");
    assert_eq!(shop.wait("prod", "synced", &first)["last_sync"], 1);
    contains(&shop.wait("late", "out_of_sync", "")["message"], "healthy for 30m");

    shop.orch("source sync shop --detach").ok();
    shop.wait_for("shop", "another attempt", |status| {
        status["history"][0]["cause"] == "request" && status["history"][0]["changed"] == 1
    });
}

#[test]
fn a_rollback_holds_until_a_newer_commit_and_needs_its_commit() {
    let shop = Fixture::new(Cluster::start(1));
    let first = shop.start_web(0, "");
    let second = shop.commit_web(0, "two");
    shop.push("synced");
    shop.orch("source rollback shop").ok();
    // New settings cause a poll, before which the state is `pending`.
    shop.put("shop", "--every 1h");
    shop.wait("shop", "held", &first);
    shop.assert_release("one");

    shop.git.force_push(&first);
    shop.commit_web(0, "three");
    shop.push("synced");
    shop.orch(&format!("source rollback shop --to {second}"))
        .code(1)
        .says(&["push a branch at it"]);
    shop.push("synced");
    shop.assert_release("three");
}

#[test]
fn only_a_change_of_its_paths_starts_a_pipeline_and_ends_a_hold() {
    let shop = Fixture::new(Cluster::start(1));
    let ci = "{ job: ci, trigger: { push: shop, paths: code }, \
              steps: { it: { job: web, set: { image: 'app:${{ trigger.commit }}' } } } }";
    let expect_image = |commit: &str| contains(&shop.job("web")["spec"], &format!("app:{commit}"));
    shop.git.commit("Pipeline", &[("ci.yaml", ci), ("code/main.c", "1")]);
    let first = shop.start_web(0, "");
    let second = shop.git.commit("Code", &[("code/main.c", "2")]);
    shop.push("synced");
    shop.git.commit("Notes", &[("README", "1")]);
    shop.push("synced");
    expect_image(&second);

    shop.orch("source rollback shop").ok();
    let notes = shop.git.commit("Notes", &[("README", "2")]);
    shop.poll("shop");
    shop.wait_for("shop", "its sync", |status| status["history"][0]["commit"]["id"] == notes);
    shop.wait("shop", "held", &first);
    expect_image(&first);

    let fix = shop.git.commit("Fix", &[("code/main.c", "3")]);
    shop.push("synced");
    expect_image(&fix);
}

#[test]
fn a_repeated_put_reports_the_newest_commit() {
    let shop = Fixture::new(Cluster::start(1));
    shop.start_web(0, "--every 1h");
    let put = format!("source put shop --git {} --ref main --every 1h", shop.git.url);
    shop.git.commit("Typo", &[("web.yaml", "jbo: web")]);
    shop.orch(&put).code(1);
    shop.commit_web(0, "two");
    shop.orch(&put).ok();
    shop.assert_release("two");
}

#[test]
fn a_poll_without_a_change_is_one_request_and_no_log_entry() {
    let shop = Fixture::new(Cluster::start(1));
    shop.start_web(0, "--every 1s");
    let index = || shop.http.get("/v1/sources").ok().headers["orch-index"].clone();
    // A new cluster has entries of its own at first.
    wait_until("a whole poll without a log entry", SHORT, || {
        let before = index();
        let requests = shop.git.state().requests;
        shop.wait_for_request(requests + 1);
        let sent = shop.git.state().requests - requests;
        if index() == before { Ok(()) } else { Err(format!("entries in {sent} requests")) }
    });
    shop.put("shop", "--every 1h");
    shop.orch("source sync shop").ok();
    shop.git.state().requests = 0;
    shop.orch("source sync shop").ok();
    assert_eq!(shop.git.state().requests, 1);
}

#[test]
fn the_benchmark_syncs_all_its_jobs() {
    let rows = orch(&["bench", "source", "--jobs", "20", "--runs", "1", "-o", "json"]).ok().json();
    assert!(rows[0]["value"] == 1.0 && rows[2]["value"] == 20.0, "{rows}");
    assert_eq!(rows[6]["what"], "all jobs changed: webhook to accepted");
}

#[test]
fn a_sync_warns_of_a_missing_source_but_not_of_a_job_of_its_commit() {
    let shop = Fixture::new(Cluster::start(1));
    let ci = "{ job: ci, trigger: { push: shpo }, steps: { it: { job: web, set: { image: x } } } }";
    shop.git.commit("Pipeline", &[("ci.yaml", ci)]);
    let first = shop.start_web(0, "");
    let status = shop.wait("shop", "synced", &first);
    let warnings = &status["history"][0]["warnings"];
    contains(warnings, "there is no source shop/shpo");
    assert!(!warnings.to_string().contains("there is no job"), "{warnings}");
}

#[test]
fn a_second_push_waits_for_a_migration_and_its_failure_is_that_of_the_sync() {
    let shop = Fixture::new(Cluster::single("process"));
    let directory = shop.cluster.path().display().to_string();
    let commit = |number: u8, code: u8| {
        let text = format!(
            "job: migrate\nretries: 0\ncommand: [sh, -c, 'cd {directory}; \
             echo begin {number} >>log; until [ -e go ]; do sleep 0.1; done; echo end {number} >>log; exit {code}']\n"
        );
        shop.git.commit("Migrate", &[("migrate.yaml", text.as_str())])
    };
    let log = || std::fs::read_to_string(format!("{directory}/log")).unwrap_or_default();
    let first = commit(1, 0);
    shop.put("shop", "");
    shop.wait("shop", "deploying", &first);
    shop.orch("source sync shop --until-applied").ok().says(&["has not completed yet"]);
    a_waiting_sync_names_the_flag(&shop);
    shop.cluster.wait_healthy("shop/migrate", 1);
    commit(2, 3);
    shop.poll("shop");
    shop.wait_for("shop", "the wait", |status| {
        status["message"].to_string().contains("waits for migrate to end, until")
    });
    std::fs::write(format!("{directory}/go"), "").unwrap();
    shop.orch("source sync shop").code(1).says(&["job migrate has failed", "orch restart migrate"]);
    assert_eq!(log(), "begin 1\nend 1\nbegin 2\nend 2\n");
    assert_eq!(shop.push("failed")["in_sync"], false);
    commit(3, 0);
    shop.orch("source sync shop").ok().says(&["synced"]);
}

fn a_waiting_sync_names_the_flag(shop: &Fixture) {
    let address = format!("http://{}", shop.cluster.api_address("s1"));
    let arguments = ["source", "sync", "shop", "-p", "shop", "--timeout", "1m"];
    let mut sync = command(&[("ORCH_ADDR", &address)], &arguments);
    let mut child = sync.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let is_named = lines.any(|line| line.unwrap().contains("add --until-applied"));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(is_named);
}

#[test]
fn a_variable_that_a_completed_batch_job_reads_gets_a_warning() {
    let shop = Fixture::new(Cluster::single("process"));
    let job =
        "job: migrate\nretries: 0\nenvironment: { TO: { var: release } }\ncommand: [/bin/true]\n";
    let values = |release: u8| format!("variables: {{ release: r{release} }}\n");
    let first = shop.git.commit("One", &[("migrate.yaml", job), ("values.yaml", &values(1))]);
    shop.put("shop", "");
    shop.wait("shop", "synced", &first);
    shop.git.commit("Two", &[("values.yaml", &values(2))]);
    shop.orch("source sync shop")
        .ok()
        .says(&["job migrate does not run again for the new release"]);
}
