//! The console in a browser, with a cluster behind it. What people do there is in
//! `src/console/tests/scenarios.mjs` and the files beside it.

mod browser;
mod features;
mod releases;
mod types;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use orch::jute::Op;
use orch::jute::request::SetDataRequest;
use serde_json::json;

use self::browser::{drive, drive_also_to};
use crate::support::git_server::GitServer;
use crate::support::provider::Provider;
use crate::support::zookeeper::{Options, ZooKeeper};
use crate::support::zookeeper_client::Client;
use crate::support::{Cluster, LONG, wait_until};

/// Its steps take no time; a person approves.
const RELEASE: &str = "job: release
inputs: { tag: { type: string, default: latest } }
trigger: { cron: '30 2 * * *' }
steps:
  build:
    run: 'echo building | tee site.txt; echo digest=abc >> $ORCH_OUTPUT'
    outputs: [digest]
    artifacts: site.txt
  test: { needs: build, matrix: { os: [debian, alpine] }, run: 'echo testing ${{ matrix.os }}' }
  approve: { needs: test, gate: approve, answers: [ticket] }
  ship: { needs: approve, run: 'echo ${{ inputs.tag }} for ${{ steps.approve.ticket }}' }
";

/// Exhausts its budget, and then asks a question.
const TIDY: &str = "job: tidy
budget: { cost: 2, else: approve }
steps:
  scan: { run: 'echo cost=3 >> $ORCH_USAGE' }
  prune:
    needs: scan
    questions: { keep: { type: number } }
    run: 'echo keeping $($ORCH_ASK keep Days)'
";

#[test]
fn from_an_empty_cluster_to_a_job_that_runs() {
    let cluster = Cluster::single("process");
    drive(&cluster, "first_job", &[]);
}

#[test]
fn every_page_can_be_used_by_everybody() {
    let cluster = Cluster::single("process");
    let script = "while true; do echo at work; sleep 0.5; done";
    cluster.run(&format!("job: web\nreplicas: 2\ncommand: [sh, -c, '{script}']\nstop_grace: 1s\n"));
    cluster.run(RELEASE);
    cluster.orch(&["runs", "start", "release", "--detach"]).ok();
    drive(&cluster, "every_page", &[]);
}

#[test]
fn a_workflow_is_started_and_approved() {
    let cluster = Cluster::single("process");
    cluster.run(RELEASE);
    drive(&cluster, "workflow", &[]);
    cluster.submit(TIDY);
    drive(&cluster, "spending", &[]);
}

#[test]
fn projects_are_switched_and_compared() {
    let cluster = Cluster::single("process");
    let quota = ["--guaranteed", "cpu=0.1", "--max", "cpu=0.25"];
    cluster.orch(&["project", "create", "shop", "--description", "The web shop"]).ok();
    cluster.orch(&[&["project", "set", "shop"][..], &quota].concat()).ok();
    let job = |project: &str, name: &str, replicas: u32| {
        format!(
            "job: {name}\nproject: {project}\nreplicas: {replicas}\ncommand: [sleep, '1000']\n\
             stop_grace: 1s\nresources: {{ cpu: 0.1, memory: 32Mi }}\n"
        )
    };
    cluster.run(&job("shop", "web", 2));
    cluster.run(&job("lab", "web", 1));
    // Exceeds the maximum.
    cluster.submit(&job("shop", "report", 1));
    drive(&cluster, "projects", &[]);
}

#[test]
fn proxies_routes_certificates_and_networks_are_shown() {
    let mut cluster = Cluster::single("process");
    cluster.proxy("p1", &[]);
    cluster.orch(&["project", "create", "lab"]).ok();
    let expose = "expose: { http: { host: web.example, access_log: true } }";
    cluster.run(&crate::proxy::web(1, 2, expose));
    drive(&cluster, "proxies", &[]);
    drive(&cluster, "networks", &[]);
    cluster.orch(&["topic", "create", "orders"]).ok();
    cluster.orch(&["topic", "publish", "orders", "hi"]).ok();
    cluster.orch(&["topic", "consume", "orders", "--as", "invoices", "--count", "0"]).ok();
    let hook = format!("--webhook=http://{}/v1/no-hook", cluster.api_address("s1"));
    cluster.orch(&["pool", "put", "workers", "--class=worker", "--min=0", "--max=3", &hook]).ok();
    let policy = "policy: baseline\nrules: [{ labels: [team], message: name your team }]\n";
    cluster.orch(&["policy", "put", &cluster.job_file(policy)]).ok();
    drive(&cluster, "topics", &[]);
}

#[test]
fn the_map_is_moved() {
    let cluster = Cluster::single("process");
    cluster.run("job: web\nreplicas: 2\ncommand: [sleep, '1000']\nstop_grace: 1s\n");
    cluster.run(
        "job: nightly\ntrigger: { cron: '0 3 29 2 *' }\n\
         inputs: { code: { type: string, default: '0' } }\n\
         steps: { dump: { run: 'exit ${{ inputs.code }}', volumes: ['dumps:dumps'] } }\n",
    );
    drive(&cluster, "map", &[]);
}

#[test]
fn a_canary_is_promoted_and_a_failed_update_is_understood() {
    let cluster = Cluster::single("process");
    let job = |name: &str, script: &str, more: &str| {
        format!(
            "job: {name}\nreplicas: 2\ncommand: [sh, -c, '{script}']\nstop_grace: 1s\n\
             restart: {{ attempts: 1, delay: 100ms }}\n{more}\n"
        )
    };
    let canary = "update: { canary: 1, promote: manual }";
    cluster.run(&job("web", "echo one; exec sleep 1000", canary));
    cluster.run(&job("web", "echo two; exec sleep 1000", canary)).ok();
    let settled = "update: { min_healthy: 2s }";
    cluster.run(&job("api", "exec sleep 1000", settled));
    let bad = cluster.job_file(&job("api", "echo no database here; exit 3", settled));
    cluster.orch(&["run", &bad]).code(1);
    drive(&cluster, "updates", &[]);
}

#[test]
fn an_incident_is_traced_to_its_cause() {
    let cluster = Cluster::single("process");
    let job = |name: &str, script: &str| {
        let file = json!({
            "job": name, "replicas": 1, "stop_grace": "1s",
            "command": ["sh", "-c", format!("{script}; exec sleep 1000")],
            "restart": { "attempts": 10, "delay": "100ms" },
        });
        file.to_string()
    };
    let dir = tempfile::tempdir().unwrap();
    let starts = dir.path().join("starts").display().to_string();
    let crashes = format!(
        "echo >> {starts}; if wc -l < {starts} | grep -qx '[123]'; then \
         echo 'SQLException: pool exhausted for r-4f2a'; echo '  at Pool.take(Pool.java:42)'; \
         sleep 0.3; exit 1; fi; echo recovered"
    );
    let error = r#"echo '{"level":"error","msg":"payment failed","request":"r-4f2a"}'"#;
    cluster.submit(&job("chatty", "seq -f 'line %g' 30000"));
    cluster.submit(&job("billing", &crashes));
    cluster.submit(&job("front", error));
    for (name, last) in [("front", "payment"), ("chatty", "line 30000"), ("billing", "recovered")] {
        wait_until("the last line", LONG, || {
            let output = cluster.orch(&["logs", name, "--tail", "1"]);
            if output.stdout.contains(last) { Ok(()) } else { Err(output.stdout.clone()) }
        });
    }
    cluster.orch(&["stop", "front", "--purge", "--wait"]).ok();
    drive(&cluster, "incident", &[]);
}

#[test]
fn a_source_is_compared_synced_and_rolled_back() {
    let cluster = Cluster::single("process");
    let git = GitServer::start();
    let web = "job: web\nreplicas: 1\ncommand: [sleep, '1000']\nstop_grace: 1s\n";
    let broken = "job: api\ncommand: [sleep, '1000']\nreplicsa: 1\n";
    let first = git.commit("Add web", &[("prod/web.yaml", web), ("broken/api.yaml", broken)]);
    cluster.orch(&["project", "create", "shop"]).ok();
    for (name, flag) in [("prod", "--manual"), ("broken", "--detach")] {
        let url = git.url.as_str();
        cluster
            .orch(&["source", "put", name, "--git", url, "--path", name, "-p", "shop", flag])
            .ok();
    }
    cluster.orch(&["source", "sync", "shop/prod"]).ok();
    let scaled = web.replace("replicas: 1", "replicas: 2");
    let second = git.commit("Scale web", &[("prod/web.yaml", scaled.as_str())]);
    drive(&cluster, "sources", &[("FIRST", first.as_str()), ("SECOND", second.as_str())]);
}

#[test]
fn an_alert_is_silenced_and_advice_is_applied() {
    let cluster = Cluster::single("process");
    cluster.submit(
        "job: worker\nproject: shop\nreplicas: 1\ncommand: [sh, -c, 'exit 3']\n\
         restart: { attempts: 10, delay: 100ms }\n",
    );
    cluster.run(
        "job: web\nproject: shop\nreplicas: 1\ncommand: [sleep, '1000']\nstop_grace: 1s\n\
         resources: { cpu: 0.1, memory: 128Mi }\n",
    );
    let prices = r#"{"cpu": 0.03, "memory": 0.004, "currency": "EUR"}"#;
    cluster.orch(&["var", "put", "orch/prices", "--cluster", "--json", prices]).ok();
    let missing = format!("http://{}/v1/no-hook", cluster.api_address("s1"));
    cluster.orch(&["alert", "receiver", "put", "ops", "--webhook", &missing]).ok();
    // On a slow machine it would fire too, and could lead the job's alerts.
    cluster.orch(&["alert", "disable", "JobDown"]).ok();
    drive(&cluster, "alerts", &[]);
}

#[test]
fn a_node_is_drained() {
    let mut cluster = Cluster::single("process");
    cluster.agent("n2", &["--runtime", "process"]);
    cluster.run("job: web\nreplicas: 2\ncommand: [sleep, '1000']\nstop_grace: 1s\nplacement: { max_per_node: 2, spread: [node.name] }\n");
    drive(&cluster, "drain", &[]);
}

#[test]
fn a_volume_is_backed_up_and_moved() {
    let mut cluster = Cluster::single("process");
    cluster.run(
        "job: db\nreplicas: 1\ncommand: [sh, -c, 'seq 200000 > db/rows; exec sleep 1000']\n\
         stop_grace: 1s\nvolumes: [{ source: notes, target: db }]\n",
    );
    cluster.run(
        "job: wiki\nreplicas: 1\ncommand: [sleep, '1000']\nstop_grace: 1s\n\
         volumes: [{ source: pages, target: pages }]\n",
    );
    let root = cluster.path().join("targets").display().to_string();
    let to = format!("--to=n2:{root}/daily");
    let password = format!("{root}/password");
    std::fs::create_dir(&root).unwrap();
    std::fs::write(&password, "open sesame").unwrap();
    cluster.agent("n2", &["--runtime", "process", "--volume-root", &root]);
    let put = ["backup", "put", "daily", &to, "--volume=pages", "--password-file", &password];
    cluster.orch(&put).ok();
    drive(&cluster, "moves", &[]);
}

#[test]
fn a_migration_is_watched() {
    let zookeeper = ZooKeeper::ensemble(3, Options::default());
    let mut cluster = Cluster::empty();
    cluster.server("s1", &[]);
    let quorum: Vec<_> = (0..3).map(|one| zookeeper.quorum_address(one).to_string()).collect();
    let source = format!("observer://{}", quorum.join(","));
    let client = format!("zk://{}", zookeeper.connect_string());
    cluster.orch(&["zk", "migrate", "start", "move", &source, &client]).ok();
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let address = zookeeper.client_address(0);
            let mut writer = Client::connect(address, 10_000).unwrap();
            writer.create("/watched", b"", 0);
            let request = SetDataRequest { path: "/watched", data: Some(b"x"), version: -1 };
            while !over.load(Ordering::Relaxed) {
                // This client sends no pings, so ZooKeeper ends its session if one write stalls.
                if writer.call(Op::SetData, &request).is_err() {
                    writer = Client::connect(address, 10_000).unwrap();
                }
                thread::sleep(Duration::from_millis(20));
            }
        });
        // Also if it fails: the writer has to end.
        let driven = std::panic::catch_unwind(|| drive(&cluster, "migration", &[]));
        over.store(true, Ordering::Relaxed);
        if let Err(panic) = driven {
            std::panic::resume_unwind(panic);
        }
    });
}

#[test]
fn a_browser_logs_in_by_name_and_keeps_half_of_the_token() {
    drive_with_token("login", "viewer");
}

#[test]
fn secrets_tokens_servers_and_volumes_have_pages() {
    drive_with_token("administration", "admin");
}

fn drive_with_token(scenario: &str, role: &str) {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--tls-name", "console.example"]);
    wait_until("a leader", LONG, || cluster.http("s1").try_get("/readyz").map(|_| ()));
    let request = json!({ "name": "watcher", "role": role });
    let reply = cluster.http("s1").json("POST", "/v1/tokens", &request).ok().value();
    let address = cluster.api_address("s1");
    let (host, port) = address.rsplit_once(':').unwrap();
    drive(
        &cluster,
        scenario,
        &[
            ("ORCH_CONSOLE", &format!("https://console.example:{port}")),
            ("ORCH_CONSOLE_RULES", &format!("MAP console.example {host}")),
            ("ORCH_CONSOLE_TOKEN", reply["secret"].as_str().unwrap()),
        ],
    );
}

#[test]
fn a_person_logs_in_at_an_issuer() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let host = cluster.server("s1", &["--tls-name", "console.example"]);
    let console = "https://console.example:7400";
    let provider = Provider::start(&format!("{console}/ui/login"));
    let url = provider.url();
    let secret = provider.secret_file();
    let client = ["--client-id", "orch", "--client-secret-file", &secret];
    cluster.orch(&[&["issuer", "put", "sso", "--url", &url][..], &client].concat()).ok();
    cluster.orch(&["role", "bind", "viewer", "group:sso/web", "-p", "shop"]).ok();
    let rules = format!("MAP console.example {host}");
    let settings = [("ORCH_CONSOLE", console), ("ORCH_CONSOLE_RULES", &rules)];
    drive_also_to(Some(provider.address), &cluster, "issuer", &settings);
    assert!(!cluster.orch(&["token", "ls"]).ok().stdout.contains("user:sso/ann"), "logged out");
}
