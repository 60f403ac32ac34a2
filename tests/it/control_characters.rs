//! What others wrote reaches no output and no log with its control characters.

use serde_json::{Value, json};

use crate::support::{Cluster, LONG, wait_until};

/// Styles, a cleared screen, C0, DEL, C1, a bidi override, and a line of its own.
const TEXT: &str = "x\u{1b}[8m\u{1b}[2J\r\u{7}\u{7f}\u{9b}2J\u{202e}y\nFORGED";

fn is_raw(text: &str) -> bool {
    let harmful = |c: char| (c.is_control() && !matches!(c, '\n' | '\t')) || c == '\u{202e}';
    text.contains(harmful) || text.lines().any(|line| line.starts_with("FORGED"))
}

/// JSON that is valid YAML too.
fn encoded(value: &Value) -> String {
    value.to_string().replace('\u{7f}', "\\u007f").replace('\u{9b}', "\\u009b")
}

#[test]
fn text_of_others_is_never_printed_raw() {
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "process", "--attr", "rack=a\u{202e}b"]);
    let http = cluster.http("s1");
    let submit = |job: &Value| {
        let kind = [("content-type", "application/json")];
        http.send("POST", "/v1/jobs", &kind, encoded(job).into()).unwrap().ok();
    };
    let labels = json!({ "team": TEXT });
    let environment = json!({ "A": TEXT });
    let job = json!({
        "job": "web", "replicas": 1, "command": [TEXT], "labels": labels, "environment": environment,
    });
    submit(&job);
    let steps = json!({ "ask": { "gate": "approve" }, "fail": { "command": [TEXT] } });
    let flow = json!({ "job": "flow", "inputs": { "a": {} }, "steps": steps });
    submit(&flow);
    http.json("POST", "/v1/runs", &json!({ "job": "flow", "inputs": { "a": TEXT } })).ok();
    for value in ["first", TEXT] {
        cluster.orch(&["var", "put", "text", value]).ok();
    }
    cluster.orch(&["project", "create", "shop", "--description", "a\u{202e}b"]).ok();
    let rule = json!({ "labels": ["owner"], "message": TEXT });
    let policy = cluster.job_file(&encoded(&json!({ "policy": "base", "rules": [rule] })));
    cluster.orch(&["policy", "put", &policy]).ok();
    wait_until("both commands to fail", LONG, || {
        let status = ["status web", "runs status flow.1"].map(|line| {
            cluster.orch(&line.split(' ').chain(["-o", "json"]).collect::<Vec<_>>()).stdout
        });
        let reported = status.iter().all(|one| one.contains("could not"));
        // A failed start names the program only up to its first white space.
        if reported && cluster.log("n1").contains("[2J") { Ok(()) } else { Err(status.concat()) }
    });

    let mut changed = job.clone();
    changed["labels"] = json!({ "team": format!("{TEXT}2"), "owner": "ann" });
    let [job, changed] = [job, changed].map(|job| cluster.job_file(&encoded(&job)));
    cluster.orch(&["run", &job]).code(4).says(&["policy base", "FORGED"]);
    let lines = format!(
        "run {job},run {job} --dry-run,plan {job},plan {changed},policy test {policy},policy ls,\
         status,status web,ps web,inspect web,history web,deploy status web,deploy ls,events,\
         node ls,node status n1,project ls,project status shop,var ls,var explain text,\
         var history text,runs,runs status flow.1,runs ledger flow.1,audit"
    );
    let mut raw = Vec::new();
    for line in lines.split(',') {
        for format in ["wide", "json", "yaml"] {
            let output = cluster.orch(&line.split(' ').chain(["-o", format]).collect::<Vec<_>>());
            assert_ne!(output.code, 2, "{output}");
            if is_raw(&output.stdout) || is_raw(&output.stderr) {
                raw.push(format!("{output:?}"));
            }
        }
    }
    raw.extend(["s1", "n1"].map(|name| cluster.log(name)).into_iter().filter(|log| is_raw(log)));
    assert!(raw.is_empty(), "{}", raw.join("\n\n"));

    // Data keeps its value.
    assert_eq!(cluster.orch(&["var", "get", "text"]).ok().stdout, TEXT);
    assert_eq!(cluster.orch(&["inspect", "web", "-o", "json"]).ok().json()["labels"], labels);
    cluster.orch(&["policy", "rm", "base"]).ok();
    cluster.submit(&cluster.orch(&["inspect", "web"]).ok().stdout);
    assert_eq!(http.get("/v1/jobs/web/spec").ok().value()["environment"], environment);
}
