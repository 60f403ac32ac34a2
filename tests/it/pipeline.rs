//! The example of a pipeline, from a private repository with signed commits.

use std::sync::mpsc;

use serde_json::Value;

use crate::support::docker::require_image;
use crate::support::git_server::{GitFault, GitServer};
use crate::support::{Cluster, Http, LONG, wait_until};

const JOBS: &str = include_str!("../../config/examples/pipeline/deploy/site.yaml");
const BUILD: &str = include_str!("../../config/examples/pipeline/build.sh");
const TITLE: &str = include_str!("../../config/examples/pipeline/title.txt");
const LOGIN: &str = "ada:password-of-the-pipeline";

/// An artifact has a directory where the repository has a link, and a user writes to its checkout.
const LINKS: &str = r#"
job: links
trigger: { push: code }
steps:
  make: { image: IMAGE, run: "mkdir out; echo 1 >out/made", artifacts: out/made }
  read:
    needs: make
    image: IMAGE
    checkout: true
    run: test -L up && test -f title.txt && test -f out/made && test ! -e /etc/made
  write:
    image: IMAGE
    user: "1234"
    checkout: true
    run: mkdir build deploy/build && echo more >>title.txt
"#;

/// The URL of a webhook, and what is posted to it.
fn webhook(runtime: &tokio::runtime::Runtime) -> (String, mpsc::Receiver<Value>) {
    let (sender, posts) = mpsc::channel::<Value>();
    let router: axum::Router = axum::Router::new().fallback(move |body: String| {
        let _ = sender.send(serde_json::from_str(&body).unwrap());
        std::future::ready("")
    });
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}/results", listener.local_addr().unwrap());
    runtime.spawn(async move { axum::serve(listener, router).await });
    (url, posts)
}

#[test]
fn signed_commits_are_built_tested_deployed_and_reported() {
    let git = GitServer::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (url, posts) = webhook(&runtime);
    let expect = |state: &str, run: Option<&str>, commit: &str| {
        let mut all = std::iter::repeat_with(|| posts.recv_timeout(LONG).expect(state));
        let post = all.find(|post| post["run"].is_string() || post["state"] == "failed").unwrap();
        let found = ["state", "run", "commit"].map(|field| post[field].as_str());
        assert_eq!(found, [Some(state), run, Some(commit)], "{post}");
    };
    let mut cluster = Cluster::secure(1);
    let node = cluster.agent("n1", &["--runtime", "docker"]);
    let expect_page = |commit: &str| {
        wait_until("the deployed page", LONG, || {
            let row = cluster.wait_healthy("site", 1).remove(0);
            let page = Http::new(format!("{node}:{}", row["ports"]["http"])).try_get("/")?.text();
            if page.contains(TITLE.trim()) && page.contains(commit) { Ok(()) } else { Err(page) }
        });
    };
    git.state().login = Some(LOGIN.to_owned());
    cluster.put_secret(&["login"], LOGIN).ok();
    cluster.put_secret(&["results"], &url).ok();
    let signers = cluster.path().join("signers");
    std::fs::write(&signers, git.sign_as("ada", "-t ed25519")).unwrap();
    let put = |more: &[&str]| {
        let mut all = vec!["source", "put", "--git", git.url.as_str(), "--every", "1s"];
        all.extend(["--credentials", "login", "--notify", "results"]);
        cluster.orch(&[&all[..], more].concat()).ok();
    };

    let jobs = JOBS.replace("busybox:1.37", require_image());
    let files = [("deploy/site.yaml", jobs.as_str()), ("build.sh", BUILD), ("title.txt", TITLE)];
    let first = git.commit("Add the site", &files);
    put(&["site", "--path", "deploy", "--signed-by", signers.to_str().unwrap()]);
    expect("run_succeeded", Some("site-ci.1"), &first);
    expect_page(&first);

    // The service's file changes, and the test fails: the deployed page stays.
    let changed = jobs.replace("Not deployed yet", "Soon");
    let second =
        git.commit("Break it", &[("deploy/site.yaml", changed.as_str()), ("title.txt", "")]);
    expect("run_failed", Some("site-ci.2"), &second);
    expect("failed", None, &second);
    expect_page(&first);

    git.sign_as("eve", "-t ed25519");
    for (link, target) in [("out", "/etc"), ("up", "deploy/..")] {
        std::os::unix::fs::symlink(target, git.directory().join(link)).unwrap();
    }
    let third = git.commit("Add links", &[(".orchignore", "*"), ("package.json", "{}")]);
    expect("failed", None, &third);

    // For this source the repository has only code.
    let links = LINKS.replace("IMAGE", require_image());
    cluster.submit(&links);
    put(&["code"]);
    expect("run_succeeded", Some("links.1"), &third);

    git.state().fault = Some(GitFault::Dead);
    cluster.orch(&["runs", "retry", "site-ci.1", "--from", "test"]).ok();
    expect("run_succeeded", Some("site-ci.1"), &first);
    let last = cluster.orch(&["runs", "status", "site-ci", "-o", "json"]).ok().json();
    assert_eq!(last["commit"], second.as_str());
}
