//! Shared secrets and the administrator's token from files, in a running cluster.

use std::fs;
use std::time::Duration;

use orch::auth::authority::MemberKey;
use orch::auth::secret_join;
use orch::auth::shared_secret::SecretFile;
use orch::clock::SystemClock;
use orch::model::access::{MemberId, MemberRole};
use orch::net::OsNet;

use crate::support::{Cluster, Http, LONG, orch, wait_until};

const SERVERS: &str = "servers-0123456789abcdef";
const AGENTS: &str = "agents-0123456789abcdef";
const ROTATED: &str = "rotated-0123456789abcdef";
const ADMINS: [&str; 2] = ["first-0123456789abcdef", "second-0123456789abcdef"];

/// Replaces a file atomically, and returns its path.
fn write(cluster: &Cluster, name: &str, text: &str) -> String {
    let new = cluster.path().join("new");
    let path = cluster.path().join(name);
    fs::write(&new, format!("{text}\n")).unwrap();
    fs::rename(new, &path).unwrap();
    path.display().to_string()
}

/// Starts a member with the secret in `file` instead of its join token.
fn spawn(cluster: &mut Cluster, name: &str, file: &str) {
    let arguments = cluster.arguments(name);
    let at = arguments.iter().position(|argument| argument == "--token").unwrap();
    arguments[at] = "--agent-secret-file".to_owned();
    arguments[at + 1] = file.to_owned();
    cluster.spawn(name);
}

#[track_caller]
fn wait_for_log(cluster: &Cluster, name: &str, part: &str) {
    wait_until(&format!("{name} to log {part:?}"), LONG, || {
        let log = cluster.log(name);
        if log.contains(part) { Ok(()) } else { Err(log) }
    });
}

/// Asks for a server's certificate with the secret in `file`, until the audit log has the refusal.
fn is_refused_as_server(cluster: &Cluster, server: &str, file: &str) -> bool {
    let net = OsNet::shared();
    let clock = SystemClock::shared();
    let member = MemberId { role: MemberRole::Server, name: "s2".to_owned() };
    let servers = [server.to_owned()];
    let file = SecretFile::new(file);
    let key = MemberKey::generate().unwrap();
    let refused = async {
        while !cluster.orch(&["audit", "-o", "json"]).stdout.contains("--bootstrap-secret-file") {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        tokio::select! {
            _ = secret_join::admit(&net, &servers, &file, &member, &key, &clock) => false,
            seen = tokio::time::timeout(LONG, refused) => seen.is_ok(),
        }
    })
}

#[test]
fn secrets_from_files_admit_their_roles_and_rotate_without_a_restart() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let servers = write(&cluster, "servers", SERVERS);
    let agents = write(&cluster, "agents", AGENTS);
    let flags = [
        format!("--bootstrap-secret-file={servers}"),
        format!("--agent-secret-file={agents}"),
        format!("--admin-token-file={}", write(&cluster, "admin", ADMINS[0])),
    ];
    let server = cluster.server("s1", &flags.each_ref().map(String::as_str)).port(7401).to_string();

    // A client needs nothing from the server's disk.
    let fetch = |file: &str| {
        orch(&["ca", "fetch", "--join", &server, "--agent-secret-file", file, "--wait", "1ms"])
    };
    fetch(&servers).code(1).says(&["--agent-secret-file differs"]);
    let pem = fetch(&agents).stdout;
    let api = cluster.api_address("s1");
    let status = |token: &str| Http::secure(&api, &pem, Some(token)).get("/v1/tokens").status;
    for token in ADMINS {
        write(&cluster, "admin", token);
        wait_until("the token to be valid", LONG, || match status(token) {
            200 => Ok(()),
            other => Err(other.to_string()),
        });
    }
    assert_eq!(status(ADMINS[0]), 401);
    assert!(is_refused_as_server(&cluster, &server, &agents));

    // The agent waits until the server has its secret. The proxy still has the old one.
    let old = write(&cluster, "old", AGENTS);
    let new = write(&cluster, "rotated", ROTATED);
    cluster.add_agent("n1", &["--runtime", "process"]);
    spawn(&mut cluster, "n1", &new);
    wait_for_log(&cluster, "n1", "--agent-secret-file differs");
    write(&cluster, "agents", &format!("{ROTATED}\n{AGENTS}"));
    cluster.add_proxy("p1", &["--proxy-http-port", "8080", "--proxy-https-port", "8443"]);
    spawn(&mut cluster, "p1", &old);
    cluster.wait_for_node("n1", "ready");
    cluster.wait_for_proxy("p1");
    write(&cluster, "agents", ROTATED);
    fetch(&old).code(1);

    // An emptied member waits while its name counts as connected. A revoked name stays out.
    write(&cluster, "old", ROTATED);
    for name in ["p1", "n1"] {
        cluster.wipe(name);
        cluster.spawn(name);
        wait_for_log(&cluster, name, "is connected with another certificate");
    }
    cluster.orch(&["node", "revoke", "n1"]).code(0);
    wait_for_log(&cluster, "n1", "agent n1 was revoked");

    let audit = cluster.orch(&["audit", "-o", "json"]).stdout;
    assert!(audit.contains("AdmitBySecret agent n1"), "{audit}");
    let all = [audit, cluster.log("s1"), cluster.log("n1"), cluster.log("p1")].concat();
    assert!(!all.contains("-0123456789abcdef"), "{all}");
}

#[test]
fn an_emptied_agent_gets_its_name_back_and_one_of_a_lost_cluster_keeps_its_tasks() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let agents = write(&cluster, "agents", AGENTS);
    cluster.server("s1", &["--agent-secret-file", &agents, "--node-timeout", "4s"]);
    cluster.add_agent("n1", &["--runtime", "process"]);
    spawn(&mut cluster, "n1", &agents);
    cluster.wait_for_node("n1", "ready");
    cluster.run("job: web\nreplicas: 1\ncommand: sleep 1000\n").ok();
    let task_path = |cluster: &Cluster| {
        let rows = cluster.wait_healthy("web", 1);
        rows[0]["container_id"].as_str().unwrap().replace("pid:", "/proc/")
    };
    let old = task_path(&cluster);

    cluster.wipe("n1");
    cluster.spawn("n1");
    let task = wait_until("a replacement on the emptied agent", LONG, || {
        let task = task_path(&cluster);
        if task == old { Err(task) } else { Ok(task) }
    });

    // The new cluster has the same secret.
    cluster.wipe("s1");
    cluster.start_member("s1");
    wait_for_log(&cluster, "n1", "see Majority lost in orch help backup");

    // A certificate of the new cluster does not move the agent either.
    cluster.kill("n1");
    fs::remove_file(cluster.member("n1").data_dir.join("member.pem")).unwrap();
    cluster.spawn("n1");
    wait_for_log(&cluster, "n1", "the agent of node n1 belongs to another cluster");
    let nodes = cluster.orch(&["node", "ls", "-o", "json"]).ok().json();
    assert!(nodes.as_array().unwrap().is_empty(), "{nodes}");
    assert!(fs::exists(task).unwrap());

    cluster.wipe("n1");
    cluster.spawn("n1");
    cluster.wait_for_node("n1", "ready");
}
