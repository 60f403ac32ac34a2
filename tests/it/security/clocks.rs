//! A cluster that was started with wrong clocks says so, and can be corrected. One that was
//! switched off for months comes back by itself.

use orch::auth::identity::validity;
use orch::clock::{Clock as _, SystemClock};
use orch::model::time::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};

use super::with_token;
use crate::support::{Cluster, SHORT, wait_until};

const DAY: i64 = 24 * 3600;
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
/// How long a jump of cluster time is held.
const HOLD: &str = "ORCH_TEST_EXPIRY_HOLD_MS";

fn restart_all(cluster: &mut Cluster) {
    let servers = cluster.servers();
    servers.iter().for_each(|name| cluster.kill(name));
    servers.iter().for_each(|name| cluster.spawn(name));
    servers.iter().for_each(|name| cluster.wait_ready(name));
}

/// Waits until a command prints exactly these warnings.
#[track_caller]
fn warns(cluster: &Cluster, server: &str, command: &[&str], warnings: &[&str]) {
    wait_until(&format!("{command:?} to warn of {warnings:?}"), SHORT, || {
        let said = cluster.orch_at(server, command).stderr;
        let has_all = warnings.iter().all(|warning| said.contains(warning));
        if has_all && said.matches("warning:").count() == warnings.len() {
            Ok(())
        } else {
            Err(said)
        }
    });
}

#[track_caller]
fn logs(cluster: &Cluster, server: &str, text: &str) {
    wait_until(&format!("{server} to log {text:?}"), SHORT, || {
        let log = cluster.log(server);
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
}

/// The minutes from now until a time of the API, rounded.
fn minutes_until(time: &Value) -> Option<i64> {
    let at = time.as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond();
    Some((Timestamp(at.unsigned_abs()).ahead_of(SystemClock.now()) + 30_000).div_euclid(60_000))
}

/// Whether the first authority in a server's `ca.pem` is valid now.
fn authority_is_valid(cluster: &Cluster) -> Result<(), String> {
    let first = CertificateDer::from_pem_file(cluster.member("s1").data_dir.join("ca.pem"));
    let (begins, ends) = validity(&first.unwrap()).unwrap();
    let is_valid = (begins..ends).contains(&SystemClock.now());
    if is_valid { Ok(()) } else { Err(format!("from {begins:?} to {ends:?}")) }
}

#[test]
fn clocks_that_were_ahead_are_reported_and_corrected() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.set_clock(40 * DAY);
    for name in SERVERS {
        cluster.server(name, &[]);
    }
    cluster.wait_for_voters(3);
    cluster.submit("job: monthly\ntrigger: { cron: 0 3 1 * * }\nsteps: { a: { command: x } }").ok();
    let token = |name, ttl| json!({ "name": name, "role": "viewer", "ttl": ttl });
    with_token(&cluster, "s1", &token("hour", "1h"));
    let over = cluster.http("s1").json("POST", "/v1/tokens", &token("over", "1s")).ok().value();
    let status_of_over = |cluster: &Cluster| {
        cluster.http("s1").with_token(over["secret"].as_str()).get("/v1/jobs").status
    };
    wait_until("a token to expire", SHORT, || match status_of_over(&cluster) {
        401 => Ok(()),
        status => Err(status.to_string()),
    });
    warns(&cluster, "s1", &["status"], &[]);

    cluster.set_clock(0);
    restart_all(&mut cluster);
    let time = "cluster time is 40d ahead of the clocks of the servers, so that schedules run at \
                wrong times; if the clocks are right, set cluster time to them: orch server set-time";
    let authority = "the certificate authority is not valid before ";
    for command in [&["status"][..], &["status", "monthly"], &["server", "ls"]] {
        warns(&cluster, "s2", command, &[time, authority]);
    }
    for server in SERVERS {
        logs(&cluster, server, "cluster time is 40d ahead of this server's clock");
        logs(&cluster, server, authority);
    }
    authority_is_valid(&cluster).unwrap_err();
    cluster.orch(&["ca", "rotate"]).ok();
    wait_until("an authority that is valid", SHORT, || authority_is_valid(&cluster));
    cluster.orch(&["server", "set-time"]).ok().says(&["it was 40d ahead of the clocks"]);

    let is_right = |cluster: &Cluster, server: &str| {
        warns(cluster, server, &["status"], &[]);
        let http = cluster.http(server);
        assert_eq!(minutes_until(&http.get("/v1/time").value()["cluster_time"]), Some(0));
        let tokens = http.get("/v1/tokens").ok().value();
        let hour = tokens["items"].as_array().unwrap().iter().find(|row| row["name"] == "hour");
        let left = minutes_until(&hour.unwrap()["expires_at"]).unwrap();
        assert!((50..=60).contains(&left), "{left} minutes");
        assert_eq!(status_of_over(cluster), 401);
        wait_until("the schedule to have its next time", SHORT, || {
            let next = &http.get("/v1/jobs/monthly").value()["schedules"][0]["next"];
            let is_near = minutes_until(next).is_some_and(|minutes| minutes <= 31 * 24 * 60);
            if is_near { Ok(()) } else { Err(next.to_string()) }
        });
    };
    is_right(&cluster, "s1");
    cluster.orch(&["server", "transfer"]).ok();
    cluster.orch(&["var", "put", "a", "1"]).ok();
    is_right(&cluster, "s2");
    restart_all(&mut cluster);
    is_right(&cluster, "s3");
    cluster.orch(&["server", "set-time"]).ok().says(&["nothing was changed"]);

    // Forward, and only when all clocks agree.
    cluster.set_clock(1200);
    cluster.restart("s3");
    warns(&cluster, "s1", &["status"], &["the clock of server s3 is 20m ahead of cluster time"]);
    let refused = cluster.http("s1").send("POST", "/v1/time/set", &[], Vec::new()).unwrap();
    assert_eq!(refused.status, 409, "{}", refused.text());
    cluster.restart("s2");
    cluster.restart("s1");
    warns(&cluster, "s1", &["status"], &["cluster time is 20m behind the clocks"]);
    cluster.orch(&["server", "set-time"]).ok().says(&["it was 20m behind the clocks"]);
    warns(&cluster, "s3", &["status"], &[]);
}

#[test]
fn an_authority_that_has_expired_is_reported_and_replaced() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.set_clock(-25 * 365 * DAY);
    cluster.server("s1", &[]);
    cluster.orch(&["status"]).ok();
    cluster.set_clock(0);
    cluster.set_environment("s1", HOLD, Some("0"));
    restart_all(&mut cluster);
    let warning = "the certificate authority has expired at ";
    warns(&cluster, "s1", &["status"], &[warning]);
    logs(&cluster, "s1", warning);
    cluster.orch(&["ca", "rotate"]).ok();
    wait_until("an authority that is valid", SHORT, || authority_is_valid(&cluster));
    warns(&cluster, "s1", &["status"], &[]);
}

/// A secure server with a topic that keeps its one message for 7 days.
fn server_with_message() -> Cluster {
    let cluster = Cluster::secure(1);
    cluster.orch(&["topic", "create", "orders", "--keep", "7d"]).ok();
    cluster.orch(&["topic", "publish", "orders", "unread"]).ok();
    cluster
}

fn messages(cluster: &Cluster) -> Value {
    cluster.http("s1").get("/v1/topics/orders").ok().value()["messages"].clone()
}

#[test]
fn one_start_with_a_wrong_clock_deletes_nothing() {
    let mut cluster = server_with_message();
    let request = json!({ "name": "ci", "role": "viewer", "ttl": "90d" });
    let token = cluster.http("s1").json("POST", "/v1/tokens", &request).ok().value();
    let status_with_token = |cluster: &Cluster| {
        cluster.http("s1").with_token(token["secret"].as_str()).get("/v1/jobs").status
    };

    cluster.set_clock(365 * DAY);
    cluster.restart("s1");
    let warning = "cluster time has jumped 365d";
    logs(&cluster, "s1", warning);
    warns(&cluster, "s1", &["status"], &[warning]);
    assert_eq!(status_with_token(&cluster), 401);
    assert_eq!(messages(&cluster), 1);

    cluster.set_clock(0);
    cluster.restart("s1");
    logs(&cluster, "s1", "ahead of the corrected clocks, and was set back");
    warns(&cluster, "s1", &["status"], &[]);
    assert_eq!(status_with_token(&cluster), 200);
    cluster.orch(&["topic", "publish", "orders", "later"]).ok();
    assert_eq!(messages(&cluster), 2);
}

#[test]
fn a_jump_that_keeps_the_agents_out_is_not_confirmed() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.orch(&["topic", "create", "orders", "--keep", "1h"]).ok();
    cluster.orch(&["topic", "publish", "orders", "unread"]).ok();

    cluster.set_clock(DAY);
    cluster.set_environment("s1", HOLD, Some("0"));
    cluster.set_environment("s1", "ORCH_TEST_AGENT_CLOCK_WAIT_MS", Some("0"));
    cluster.restart("s1");
    let warning = "wait until an agent connects";
    logs(&cluster, "s1", warning);
    warns(&cluster, "s1", &["server", "ls"], &[warning]);

    cluster.set_clock(0);
    cluster.restart("s1");
    logs(&cluster, "s1", "ahead of the corrected clocks, and was set back");
    assert_eq!(messages(&cluster), 1);
}

#[test]
fn a_cluster_that_was_off_for_months_comes_back_by_itself() {
    let mut cluster = server_with_message();
    for node in ["n1", "n2"] {
        cluster.agent(node, &["--runtime", "process"]);
    }
    cluster.proxy("p1", &[]);
    cluster.kill("n2");
    cluster.orch(&["node", "revoke", "n2"]).ok();
    for member in ["s1", "n1", "p1"] {
        cluster.kill(member);
    }

    // All still have their join tokens, which have expired too.
    cluster.set_clock(60 * DAY);
    cluster.spawn("n1");
    logs(&cluster, "n1", "this node's certificate could not be renewed");
    cluster.set_environment("s1", HOLD, Some("0"));
    cluster.set_environment("s1", "ORCH_TEST_AGENT_CLOCK_WAIT_MS", Some("0"));
    cluster.start_member("s1");
    cluster.spawn("n2");
    cluster.spawn("p1");
    for member in ["n1", "p1"] {
        logs(&cluster, member, "certificate had expired, and was replaced");
    }
    logs(&cluster, "n2", "the certificate of agent n2 was revoked");
    cluster.run("job: web\ncommand: sleep 600\nreplicas: 1\n");
    logs(&cluster, "s1", "the clocks still agree with cluster time");
    cluster.orch(&["topic", "publish", "orders", "later"]).ok();
    assert_eq!(messages(&cluster), 2, "the downtime does not count");
}
