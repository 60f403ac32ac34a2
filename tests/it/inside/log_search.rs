//! Searches in the output of several jobs.

use serde_json::{Value, json};

use super::Running;
use crate::support::{Cluster, Http, LONG, wait_until};

const WEB: &str = r#"echo begin r-4f2a
printf '\033[31mERROR\033[0m payment\n'
echo '{"level":50,"status":503}'
echo '08:00 {"levelname":"INFO","status":99}'
printf 'a\nException 1\nb\nc\nd\nException 2\ne\n'
printf '%0200000d needle\n' 0"#;

/// Runs a job, and waits for its last line.
fn run(cluster: &Cluster, project: &str, name: &str, script: &str, last: &str) {
    let command = json!(["sh", "-c", format!("{script}\nexec sleep 1000")]);
    cluster.submit(&format!(
        "job: {name}\nproject: {project}\nreplicas: 1\nstop_signal: SIGKILL\ncommand: {command}\n\
         resources: {{ cpu: 0.1, memory: 32Mi }}\n"
    ));
    wait_until("its last line", LONG, || {
        let output = cluster.orch(&["logs", name, "-p", project]);
        if output.stdout.trim_end().ends_with(last) { Ok(()) } else { Err(output.to_string()) }
    });
}

fn search(http: &Http, query: &str) -> Vec<Value> {
    let text = http.get(&format!("/v1/logs?{query}")).ok().text();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn texts(http: &Http, query: &str) -> Vec<String> {
    let text =
        |line: &Value| line.get("omitted").unwrap_or(&line["line"]).as_str().unwrap().to_owned();
    search(http, query).iter().map(text).collect()
}

#[test]
fn lines_are_found_across_jobs() {
    let cluster = Cluster::single("process");
    let directory = tempfile::tempdir().unwrap();
    let flag = directory.path().join("continue");
    let api = format!(
        "echo old >&2; sleep 0.1; echo got r-4f2a; echo one; echo two\n\
         until [ -e {} ]; do sleep 0.1; done; echo three",
        flag.display()
    );
    run(&cluster, "shop", "web", WEB, "needle");
    run(&cluster, "shop", "api", &api, "two");
    run(&cluster, "lab", "web", "echo other r-4f2a", "r-4f2a");
    filters(&cluster);
    pages(&cluster.http("s1"));

    let follower = Running::start(&cluster, "s1", &["logs", "-p", "shop", "-f", "-n", "1"]);
    follower.wait("the last line", |lines| !lines.is_empty());
    std::fs::write(flag, "").unwrap();
    follower.wait("a new line", |lines| lines.len() >= 2);
    run(&cluster, "shop", "new", "echo four", "four");
    let lines = follower.wait("a new job", |lines| lines.len() >= 3);
    assert_eq!(lines, ["shop/api.0 | two", "shop/api.0 | three", "shop/new.0 | four"]);
}

fn filters(cluster: &Cluster) {
    let orch = |words: &str| {
        let all: Vec<_> = ["logs", "-p", "shop"].into_iter().chain(words.split(' ')).collect();
        cluster.orch(&all)
    };
    let both = "shop/web.0 | begin r-4f2a\nshop/api.0 | got r-4f2a";
    let long = format!("{} needle", "0".repeat(200_000));
    for (words, expected) in [
        ("--grep r-4f2a", both),
        ("api web --grep r-4f2a", both),
        ("--grep got -A 1", "shop/api.0 | got r-4f2a\nshop/api.0 - one"),
        ("web --grep Exception -C 1", "a\nException 1\nb\n--\nd\nException 2\ne"),
        ("web --grep Exception -B 2 -n 1", "c\nd\nException 2"),
        ("web --grep ERROR.payment", "\x1b[31mERROR\x1b[0m payment"),
        ("web --where status>=500", r#"{"level":50,"status":503}"#),
        ("web --where level!=error", r#"08:00 {"levelname":"INFO","status":99}"#),
        ("web --grep needle", long.as_str()),
    ] {
        assert_eq!(orch(words).ok().stdout.trim_end(), expected, "{words}");
    }
    for (words, code, remedy) in [
        ("web --where status>abc", 4, "use a number"),
        ("--where a==1", 4, "use one of"),
        ("--proxy web --where a=~b", 4, "use grep"),
        ("web -C 1", 2, "add --grep or --where"),
        ("web.0 api", 2, "name exactly one"),
        ("web absent", 3, "shop/absent"),
        ("--task absent", 3, "absent"),
    ] {
        orch(words).code(code).says(&[remedy]);
    }
    cluster.orch(&["logs"]).code(2).says(&["--project"]);
    cluster.orch(&["logs", "-p", "absent"]).code(3);
}

fn pages(http: &Http) {
    assert_eq!(texts(http, "last=2"), ["earlier", "two", "other r-4f2a"]);
    assert_eq!(texts(http, "first=1"), ["begin r-4f2a", "later"]);
    assert_eq!(texts(http, "job=shop/web&last=1")[1..].concat().len(), 200_007);
    let line = search(http, "where=level=error&last=1").pop().unwrap();
    assert_eq!(
        json!([line["project"], line["job"], line["level"]]),
        json!(["shop", "web", "error"])
    );
    let line = search(http, "grep=Exception.1").pop().unwrap();
    let id = line["id"].as_str().unwrap();
    let at = line["at"].as_str().unwrap();
    let before = texts(http, &format!("allocation={id}&until={at}&last=2"));
    assert_eq!(before, ["earlier", "a", "Exception 1"]);
    assert_eq!(texts(http, &format!("since={at}&first=2")), ["Exception 1", "b", "later"]);
    for query in ["last=5001", "first=1&last=1", "first=1&follow=true", "before=1", "jobs=web"] {
        assert_eq!(http.get(&format!("/v1/logs?{query}")).status, 400, "{query}");
    }
}

#[test]
fn a_search_covers_only_what_its_caller_may_read() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    run(&cluster, "shop", "web", "echo begin r-4f2a", "r-4f2a");
    run(&cluster, "shop", "api", "echo got r-4f2a", "r-4f2a");
    run(&cluster, "lab", "web", "echo other r-4f2a", "r-4f2a");
    let admin = cluster.http("s1");
    let token = |request: Value| {
        admin.with_token(admin.json("POST", "/v1/tokens", &request).value()["secret"].as_str())
    };
    cluster.orch(&["role", "put", "api", "logs:job:api"]).ok();
    cluster.orch(&["role", "bind", "api", "token:ci", "-p", "shop"]).ok();
    let lab = token(json!({ "name": "lab", "role": "developer", "project": "lab" }));
    let ci = token(json!({ "name": "ci" }));
    assert_eq!(texts(&lab, "grep=r-4f2a"), ["other r-4f2a"]);
    assert_eq!(texts(&ci, "grep=r-4f2a"), ["got r-4f2a"]);
    for http in [&lab, &ci] {
        for query in ["project=shop", "project=lab&job=shop/web", "job=shop/api&job=lab/web"] {
            assert_eq!(http.get(&format!("/v1/logs?{query}")).status, 403, "{query}");
        }
        assert_eq!(http.get("/v1/logs?allocation=a1").status, 404);
    }

    // A new project of the same name does not inherit the output.
    cluster.orch(&["project", "delete", "lab", "--cascade"]).ok();
    run(&cluster, "lab", "web", "echo new owner", "new owner");
    // Connections that the project's token has used are closed.
    let admin = cluster.http("s1");
    let request = json!({ "name": "next", "role": "developer", "project": "lab" });
    let next =
        admin.with_token(admin.json("POST", "/v1/tokens", &request).value()["secret"].as_str());
    for route in ["/v1/logs", "/v1/jobs/web/logs"] {
        let path = format!("{route}?project=lab&since=2020-01-01T00:00:00Z");
        let sees_old = |http: &Http| http.get(&path).ok().text().contains("r-4f2a");
        assert_eq!((sees_old(&admin), sees_old(&next)), (true, false), "{route}");
    }
}
