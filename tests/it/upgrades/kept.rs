//! Requests that worked before an upgrade work during and after it.

use serde_json::json;

use crate::support::{Cluster, LONG, wait_until};

const FORMAT: &str = "ORCH_TEST_FORMAT";
/// All that `developer` had in format 2, and `write:token`.
const RULES: &str = "read:job read:node read:server read:metrics read:proxy read:project read:policy \
    read:variable read:znode read:secret control:job logs:job write:job write:variable write:secret \
    use:secret write:token";

fn restart_at(cluster: &mut Cluster, format: u64) {
    cluster.set_environment("s1", FORMAT, Some(&format.to_string()));
    cluster.restart("s1");
    // The only server answers a read once it has raised the format.
    cluster.http("s1").get("/v1/jobs").ok();
    assert_eq!(cluster.http("s1").get("/v1/servers/self/checksum").value()["format"], format);
}

#[test]
fn a_role_of_format_2_keeps_granting_a_built_in_role_and_a_later_one_is_listed() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", FORMAT, Some("2"));
    cluster.start_member("s1");
    let token_with_role = |cluster: &Cluster, name: &str| {
        let arguments: Vec<&str> =
            ["role", "put", name].into_iter().chain(RULES.split(' ')).collect();
        cluster.orch(&arguments).ok();
        cluster.orch(&["role", "bind", name, &format!("token:{name}")]).ok();
        let created = cluster.api().json("POST", "/v1/tokens", &json!({ "name": name })).value();
        created["secret"].as_str().unwrap().to_owned()
    };
    let grant = |cluster: &Cluster, secret: &str, name: &str| {
        let api = cluster.http("s1").with_token(Some(secret));
        api.json("POST", "/v1/tokens", &json!({ "name": name, "role": "developer" })).status
    };
    let old = token_with_role(&cluster, "old");
    assert!(grant(&cluster, &old, "before") < 300);
    restart_at(&mut cluster, 3);
    let later = token_with_role(&cluster, "later");
    restart_at(&mut cluster, 4);
    wait_until("the role to grant developer", LONG, || match grant(&cluster, &old, "after") {
        ..300 => Ok(()),
        status => Err(status.to_string()),
    });
    assert_eq!(grant(&cluster, &later, "refused"), 403);
    cluster.orch(&["status"]).says(&["to grant built-in roles: later"]);
}

#[test]
fn a_job_with_keys_without_effect_and_a_webhook_is_submitted_as_inspected() {
    let cluster = Cluster::start(1);
    let text = "job: report\ntrigger: { cron: '0 3 * * *' }\non_failure: { webhook: 'https://a.example/hush' }\n\
                steps:\n  send: { run: 'true', max_parallel: 2 }\n";
    cluster.submit(text).ok().says(&["steps.send.max_parallel has no effect"]);
    let inspected = cluster.orch(&["inspect", "report"]).ok().stdout;
    assert!(!inspected.contains("hush"));
    cluster.orch(&["plan", &cluster.job_file(&inspected)]).ok();
    cluster.submit(&inspected).ok();
    assert_eq!(cluster.api().get("/v1/jobs/report").value()["version"], 1);
    cluster
        .orch(&["run", &cluster.job_file(&inspected.replace("report", "other"))])
        .code(4)
        .says(&["no address is stored"]);
}

#[test]
fn the_only_server_takes_what_needs_its_release_at_once() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", FORMAT, Some("4"));
    cluster.start_member("s1");
    cluster.http("s1").get("/v1/jobs").ok();
    cluster.stop("s1");
    cluster.set_environment("s1", FORMAT, None);
    cluster.spawn("s1");
    let file = json!({ "name": "a.yaml", "text": "{ job: a, image: 'x:1', replicas: 0 }" });
    let body = json!({ "files": [file], "atomic": true }).to_string();
    let http = cluster.http("s1");
    let headers = [("content-type", "application/json")];
    wait_until("an answer", LONG, || {
        http.send("POST", "/v1/releases", &headers, body.clone().into())
    })
    .ok();
}
