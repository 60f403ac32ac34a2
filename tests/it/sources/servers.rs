//! What a source asks of its Git server.

use super::fixture::{Fixture, contains, service};
use crate::support::Cluster;

#[test]
fn a_file_that_is_too_large_to_fetch_matters_only_if_it_is_read() {
    let shop = Fixture::new(Cluster::secure(1));
    shop.git.git(&["config", "uploadpack.allowFilter", "true"]);
    let large = "x".repeat(2 << 20);
    shop.git.commit("A video", &[("video.mp4", large.as_str())]);
    shop.start_web(0, "--every 1h");
    shop.git.commit("Another job", &[("db.yaml", service("db", 0, "one").as_str())]);
    let status = shop.push("synced").to_string();
    assert!(!status.contains("video.mp4"), "{status}");
    shop.git.commit("Data", &[("data.json", large.as_str())]);
    contains(&shop.push("failed"), "is not fetched");
}

#[test]
fn a_ref_that_is_a_branch_and_a_tag_at_different_commits_is_refused() {
    let shop = Fixture::new(Cluster::secure(1));
    let first = shop.commit_web(0, "one");
    shop.git.git(&["tag", "-a", "-m", "release", "main"]);
    shop.put("shop", "--every 1h");
    shop.wait("shop", "synced", &first);
    shop.commit_web(0, "two");
    shop.poll("shop");
    shop.wait_for("shop", "the remedy", |status| {
        status.to_string().contains("--ref refs/tags/main or --ref refs/heads/main")
    });
    shop.assert_release("one");
    shop.git.git(&["tag", "-d", "main"]);
    shop.push("synced");
}
