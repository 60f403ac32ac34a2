//! Faults of the Git server and of the leader leave what runs alone.

use super::fixture::{Fixture, contains, service};
use crate::support::Cluster;
use crate::support::git_server::GitFault;

#[test]
fn faults_of_the_repository_leave_what_runs_alone_and_the_newest_commit_wins() {
    let shop = Fixture::new(Cluster::single("process"));
    let first = shop.start_web(1, "--prune");
    let replica = shop.cluster.wait_healthy("shop/web", 1)[0]["id"].clone();
    for fault in [GitFault::Dead, GitFault::Truncated, GitFault::Page] {
        shop.git.state().fault = Some(fault);
        shop.push("unreachable");
        shop.git.state().fault = None;
        shop.push("synced");
    }
    shop.git.git(&["branch", "-m", "other"]);
    contains(&shop.push("unreachable")["message"], "no branch or tag main");

    let wrong = shop.commit_web(1, "wrong");
    shop.git.state().fault = Some(GitFault::Lying(wrong));
    shop.git.git(&["checkout", "-q", "-b", "main", first.as_str()]);
    shop.git.commit("No change", &[]);
    contains(&shop.push("failed")["message"], "invalid data");

    let slow = shop.commit_web(1, "slow");
    shop.git.state().fault = Some(GitFault::SlowCommit(slow));
    shop.push("syncing");
    // The new history shares no commit with the old one.
    shop.git.force_push(&first);
    shop.git.git(&["commit", "-q", "--amend", "-m", "Rewritten"]);
    assert_eq!(shop.push("synced")["commit"]["subject"], "Rewritten");

    assert_eq!(shop.job("web")["version"], 1);
    assert_eq!(shop.cluster.wait_healthy("shop/web", 1)[0]["id"], replica);
}

#[test]
fn a_webhook_restarts_a_poll_that_hangs() {
    let shop = Fixture::new(Cluster::start(1));
    shop.start_web(0, "--every 1h");
    shop.git.state().fault = Some(GitFault::Slow);
    for _ in 0..2 {
        let requests = shop.git.state().requests;
        shop.poll("shop");
        shop.wait_for_request(requests);
    }
    // After a timeout of the first poll, it would be unreachable.
    assert_eq!(shop.wait_for("shop", "a status", |_| true)["state"], "synced");
    shop.git.state().fault = None;
}

#[test]
fn a_new_leader_finishes_a_sync() {
    let mut shop = Fixture::new(Cluster::start(3));
    shop.cluster.agent("n1", &["--runtime", "process"]);
    shop.start_web(1, "--prune");
    let replica = shop.cluster.wait_healthy("shop/web", 1)[0]["id"].clone();
    // More than one log entry holds.
    for number in 0..150 {
        let file = shop.git.directory().join(format!("{number}.yaml"));
        std::fs::write(file, service(&format!("app-{number}"), 0, "one")).unwrap();
    }
    let commit = shop.git.commit("Many jobs", &[]);
    shop.git.state().fault = Some(GitFault::SlowCommit(commit.clone()));
    shop.push("syncing");
    let old = shop.cluster.leader();
    let new = if old == "s2" { "s3" } else { "s2" };
    shop.cluster.orch(&["server", "transfer", new]).ok();

    // That one is killed as soon as it has a plan, so possibly between its writes.
    shop.git.state().fault = None;
    shop.wait_for("shop", "a plan", |status| status["history"][0]["commit"]["id"] == commit);
    shop.cluster.kill(new);
    assert_eq!(shop.wait("shop", "synced", &commit)["jobs"], 151);
    let jobs = shop.http.get("/v1/jobs?project=shop&limit=1000").ok().value();
    let jobs = jobs["items"].as_array().unwrap();
    assert_eq!(jobs.iter().filter(|job| job["version"] == 1).count(), 151);
    assert_eq!(shop.cluster.wait_healthy("shop/web", 1)[0]["id"], replica);
}
