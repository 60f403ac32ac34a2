//! `--wait` of the commands that change a value, and the manual's steps for a database's password.

use serde_json::json;

use super::service;
use crate::support::Cluster;

#[test]
fn a_change_that_waits_fails_with_its_job_and_two_logins_need_no_outage() {
    let cluster = Cluster::single("process");
    // The stand-in for a database is a directory with a file for each login, named by its length.
    let logins = cluster.path().join("logins");
    std::fs::create_dir(&logins).unwrap();
    std::fs::write(logins.join("6"), "").unwrap();
    cluster.put_secret(&["db-url"], "hush-1").ok();
    cluster.orch(&["var", "put", "mode", "good"]).ok();
    let script =
        format!("test -e {}/${{#URL}} && test $MODE = good && exec sleep 1000", logins.display());
    let keys = "environment: { URL: { secret: db-url }, MODE: { var: mode } }\n\
                restart: { attempts: 1, delay: 100ms }\nupdate: { order: start-first }";
    cluster.run(&service("web", &script, keys));
    let replica = || cluster.wait_healthy("web", 1)[0]["id"].clone();
    let first = replica();
    let list = || cluster.orch(&["status"]).ok();
    let message = || cluster.orch(&["status", "-o", "json"]).ok().json()[0]["message"].to_string();

    // The database lacks this login. A second attempt writes nothing, and fails too.
    let put = |value| cluster.put_secret(&["db-url", "--wait"], value);
    put("hush-22").code(1).says(&["(version 2); restarting web", "web failed"]);
    put("hush-22").code(1).says(&["unchanged", "web failed"]);
    list().says(&["runs on an earlier value of secret db-url"]);
    assert_eq!(replica(), first);

    // The manual's order: add a login, put it, and remove the old one.
    std::fs::write(logins.join("8"), "").unwrap();
    put("hush-333").ok().says(&["restarting web", "is up"]);
    std::fs::remove_file(logins.join("6")).unwrap();
    assert_ne!(replica(), first);
    assert!(!message().contains("earlier value"));

    let written = cluster.orch(&["var", "put", "mode", "bad", "--wait", "-o", "json"]).code(1);
    let named = &written.json()["deployments"]["jobs"][0];
    assert_eq!([&named["job"], &named["restarted"]], [&json!("web"), &json!(true)]);
    list().says(&["runs on earlier values of its variables"]);
    cluster.orch(&["var", "rollback", "mode", "--wait"]).ok();
    assert!(!message().contains("earlier value"));
}
