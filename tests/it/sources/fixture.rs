//! A cluster with a repository. Each source is named like its project, unless it is `PROJECT/NAME`.

use serde_json::{Value, json};

use crate::notifications::orch;
use crate::support::git_server::GitServer;
use crate::support::{Cluster, Http, Output, SHORT, wait_until};

pub struct Fixture {
    pub cluster: Cluster,
    pub git: GitServer,
    pub http: Http,
}

/// The release `bad` fails.
pub fn service(name: &str, replicas: u32, release: &str) -> String {
    let last = if release == "bad" { "exit 3" } else { "exec sleep 1000" };
    // A process takes more than the role `developer`.
    let image = if replicas == 0 { "image: app:1\n" } else { "" };
    format!(
        "job: {name}\nreplicas: {replicas}\ncommand: [sh, -c, 'echo {release}; {last}']\n\
         restart: {{ attempts: 1, delay: 100ms }}\nshutdown_delay: 100ms\n{image}"
    )
}

fn route(source: &str, rest: &str) -> String {
    let (project, name) = source.split_once('/').unwrap_or((source, source));
    format!("/v1/sources/{name}{rest}?project={project}")
}

impl Fixture {
    pub fn new(cluster: Cluster) -> Self {
        Self { http: cluster.http("s1"), cluster, git: GitServer::start() }
    }

    /// A command in the project `shop`.
    pub fn orch(&self, line: &str) -> Output {
        orch(&self.cluster, &format!("{line} -p shop"))
    }

    #[track_caller]
    pub fn put(&self, source: &str, flags: &str) {
        let (project, name) = source.split_once('/').unwrap_or((source, source));
        let url = &self.git.url;
        let line =
            format!("source put {name} --git {url} --ref main -p {project} --detach {flags}");
        orch(&self.cluster, line.trim()).ok();
    }

    pub fn commit_web(&self, replicas: u32, release: &str) -> String {
        self.git.commit(release, &[("web.yaml", service("web", replicas, release).as_str())])
    }

    /// Puts the source `shop` with the service `web`, and returns the applied commit.
    #[track_caller]
    pub fn start_web(&self, replicas: u32, flags: &str) -> String {
        let commit = self.commit_web(replicas, "one");
        self.put("shop", flags);
        self.wait("shop", "synced", &commit);
        commit
    }

    /// Causes a poll through the webhook.
    #[track_caller]
    pub fn poll(&self, source: &str) {
        let hook = self.http.json("POST", &route(source, "/hook"), &json!({})).ok().value();
        let forge = self.http.with_token(hook["secret"].as_str());
        forge.json("POST", hook["path"].as_str().unwrap(), &json!({})).ok();
    }

    /// Lets `shop` poll, and waits for a state with the repository's head.
    #[track_caller]
    pub fn push(&self, state: &str) -> Value {
        self.poll("shop");
        self.wait("shop", state, &self.git.git(&["rev-parse", "HEAD"]))
    }

    #[track_caller]
    pub fn wait(&self, source: &str, state: &str, target: &str) -> Value {
        self.wait_for(source, &format!("{state} at {target}"), |status| {
            status["state"] == state && status["target"].as_str().unwrap_or_default() == target
        })
    }

    #[track_caller]
    pub fn wait_for(&self, source: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait_until(&format!("source {source}: {what}"), SHORT, || {
            let status = self.http.try_get(&route(source, ""))?.value();
            if holds(&status) { Ok(status) } else { Err(status.to_string()) }
        })
    }

    /// Waits until the Git server has had more requests than `count`.
    #[track_caller]
    pub fn wait_for_request(&self, count: usize) {
        wait_until("a request to the Git server", SHORT, || {
            (self.git.state().requests > count).then_some(()).ok_or_else(String::new)
        });
    }

    #[track_caller]
    pub fn job(&self, name: &str) -> Value {
        self.http.get(&format!("/v1/jobs/{name}?project=shop")).ok().value()
    }

    #[track_caller]
    pub fn assert_release(&self, release: &str) {
        contains(&self.job("web")["spec"], &format!("echo {release};"));
    }
}

#[track_caller]
pub fn contains(value: &Value, part: &str) {
    assert!(value.to_string().contains(part), "expected {part:?} in {value}");
}
