//! Callers that never stop while services, hosts, proxies and servers change under them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use reqwest::Client;
use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinHandle;

use super::{browser, runtime, wait_for, web};
use crate::support::{Cluster, LONG, SHORT, kill_processes_under, wait_until};

const CALLERS: usize = 8;
const PAUSE: Duration = Duration::from_millis(5);
/// How many answers each caller gets before a step is judged.
const ANSWERS: u64 = 12;

/// A wrong answer with its status, or why there was none.
type Trouble = Result<(u16, String), String>;

/// Callers of one address.
struct Callers {
    /// By caller.
    answered: Arc<[AtomicU64; CALLERS]>,
    troubles: Arc<Mutex<Vec<Trouble>>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Callers {
    fn start(runtime: &tokio::runtime::Runtime, client: &Client, url: &'static str) -> Self {
        let answered = Arc::default();
        let troubles = Arc::default();
        let stop = Arc::default();
        let this = Self { answered, troubles, stop, tasks: Vec::new() };
        let call = |caller: usize| {
            let client = client.clone();
            let answered = this.answered.clone();
            let troubles = this.troubles.clone();
            let stop = this.stop.clone();
            runtime.spawn(async move {
                while !stop.load(Relaxed) {
                    match super::get(&client, url).await {
                        Ok((200, text)) if text.starts_with("version ") => {
                            answered[caller].fetch_add(1, Relaxed);
                        }
                        other => {
                            troubles.lock().unwrap_or_else(PoisonError::into_inner).push(other)
                        }
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            })
        };
        let tasks = (0..CALLERS).map(call).collect();
        Self { tasks, ..this }
    }

    /// Waits until each caller has more answers, so that no call from before is still under way, and
    /// returns what has gone wrong since the last time.
    #[track_caller]
    fn troubles(&self, what: &str) -> Vec<Trouble> {
        let take = || self.answered.iter().map(|count| count.swap(0, Relaxed)).sum::<u64>();
        let before = take();
        wait_until("more answers for each caller", SHORT, || {
            if self.answered.iter().all(|count| count.load(Relaxed) >= ANSWERS) {
                Ok(())
            } else {
                Err(format!("{:?}, and {:?}", self.answered, self.troubles.lock().unwrap()))
            }
        });
        let troubles = std::mem::take(&mut *self.troubles.lock().unwrap());
        let answered = before + take();
        println!("{what}: {answered} calls answered, {} not", troubles.len());
        troubles
    }

    #[track_caller]
    fn assert_flawless(&self, what: &str) {
        let troubles = self.troubles(what);
        assert!(troubles.is_empty(), "{what}: {troubles:#?}");
    }

    /// Each caller has at most one call under way.
    #[track_caller]
    fn assert_only_under_way(&self, what: &str) {
        let troubles = self.troubles(what);
        assert!(troubles.len() <= CALLERS, "{what}: {troubles:#?}");
    }

    /// For a proxy that was killed. The kernel closes its connections one by one and its ports last, so a
    /// caller can be cut off several times. None gets a wrong answer or times out, and once the process is
    /// gone, nothing fails.
    #[track_caller]
    fn assert_only_cut_off(&self, what: &str) {
        let troubles = self.troubles(what);
        let cut_off =
            |trouble: &Trouble| trouble.as_ref().is_err_and(|why| !why.contains("TimedOut"));
        assert!(troubles.iter().all(cut_off), "{what}: {troubles:#?}");
        self.assert_flawless(&format!("after {what}"));
    }

    fn end(self, runtime: &tokio::runtime::Runtime) {
        self.stop.store(true, Relaxed);
        for task in self.tasks {
            runtime.block_on(task).unwrap();
        }
    }
}

const EXPOSED: &str = "expose: { http: { host: web.example } }\nupdate: { max_parallel: 2 }";

#[track_caller]
fn wait_ready(cluster: &Cluster, without: Option<&str>) {
    wait_until("four ready replicas", LONG, || {
        let list = cluster.api().read("/v1/jobs/web/endpoints")?;
        let rows = list["endpoints"].as_array().cloned().unwrap_or_default();
        let elsewhere = rows.iter().all(|row| without.is_none_or(|node| row["node"] != node));
        if rows.len() == 4 && elsewhere { Ok(()) } else { Err(list.to_string()) }
    });
}

#[test]
fn callers_of_proxies_lose_nothing_but_what_a_victim_had() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    for name in ["s1", "s2", "s3"] {
        cluster.server(name, &[]);
    }
    for name in ["n1", "n2", "n3"] {
        cluster.agent(name, &["--runtime", "process"]);
    }
    let proxies = ["p1", "p2"].map(|name| cluster.proxy(name, &[]));
    cluster.run(&web(0, 4, EXPOSED));
    wait_ready(&cluster, None);
    // Names with the addresses of both proxies: when one refuses, a client takes the next.
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &proxies);
    wait_for(&runtime, &client, "https://web.example/", "version 0");
    let callers = Callers::start(&runtime, &client, "https://web.example/");

    for version in 1..=10 {
        cluster.run(&web(version, 4, EXPOSED));
    }
    callers.assert_flawless("ten rollouts");
    cluster.orch(&["node", "drain", "n1", "--wait"]).ok();
    wait_ready(&cluster, Some("n1"));
    cluster.orch(&["node", "eligible", "n1"]).ok();
    callers.assert_flawless("a drain");

    // Certificates change under the connections.
    let directory = cluster.path().join("own.pem");
    std::fs::write(&directory, super::certificates::self_signed("web.example")).unwrap();
    cluster.orch(&["certificate", "add", &directory.display().to_string()]).ok();
    callers.assert_flawless("another certificate");
    cluster.orch(&["certificate", "rm", "web.example"]).ok();

    let rows = cluster.ps("web");
    let victim = rows.iter().find(|row| row["state"] == "running").unwrap();
    let node = victim["node"].as_str().unwrap().to_owned();
    let handle = &victim["container_id"];
    let pid = handle.as_str().unwrap().strip_prefix("pid:").unwrap().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    wait_until("the replica to run again", LONG, || {
        let rows = cluster.allocations("web")?;
        let is_restarted = |row: &serde_json::Value| {
            row["id"] == victim["id"] && row["state"] == "running" && row["container_id"] != *handle
        };
        if rows.iter().any(is_restarted) { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    wait_ready(&cluster, None);
    callers.assert_only_under_way("a replica killed");

    let data = cluster.member(&node).data_dir.clone();
    cluster.kill(&node);
    kill_processes_under(&data);
    cluster.wait_for_node(&node, "lost");
    wait_ready(&cluster, Some(&node));
    callers.assert_only_under_way("a host killed");

    let leader = cluster.leader();
    cluster.kill(&leader);
    wait_until("another leader", SHORT, || match cluster.leader() {
        next if next == leader => Err(next),
        _ => Ok(()),
    });
    cluster.run(&web(11, 4, EXPOSED));
    callers.assert_flawless("a leader killed, and a rollout under the next one");

    cluster.kill("p1");
    callers.assert_only_cut_off("a proxy killed");
    cluster.start_member("p1");
    // Servers still list the report of the killed one: only an answer shows that the new one listens.
    let only_p1 = browser(&cluster, &["web.example"], &proxies[..1]);
    wait_for(&runtime, &only_p1, "https://web.example/", "version 11");
    // It answers the calls that it has; one that is sent just as its idle connection closes fails.
    cluster.stop("p2");
    callers.assert_only_under_way("a proxy stopped");
    callers.assert_flawless("after a proxy stopped");
    callers.end(&runtime);
}
