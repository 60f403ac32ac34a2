//! The commands of `orch secret`, and secrets of processes in a cluster with `--insecure`.

use std::path::PathBuf;

use serde_json::json;

use super::{printed, service};
use crate::support::leaks::{has_value, leaks};
use crate::support::{Cluster, LONG, wait_until};

/// Prints the lengths of a file and a variable at its start, and at each SIGHUP.
const PRINT_LENGTHS: &str = "tell() { echo $1 $(wc -c < $ORCH_SECRETS/pw) ${#PW}; }; trap \"tell again\" HUP; \
                    echo $ORCH_SECRETS; tell start; while :; do sleep 0.2; done";

fn directory(cluster: &Cluster, job: &str) -> PathBuf {
    let output = cluster.orch(&["logs", job]).ok().stdout;
    output.split_whitespace().find(|word| word.starts_with('/')).unwrap().into()
}

#[test]
fn a_secret_has_versions_and_belongs_to_its_project() {
    let cluster = Cluster::start(1);
    assert!(!cluster.member("s1").data_dir.join("keyring").exists(), "made with the first secret");
    cluster.put_secret(&["pw"], "hush-1").ok().says(&["secret pw written (version 1)"]);
    cluster.put_secret(&["pw"], "hush-1").ok().says(&["secret pw unchanged (version 1)"]);
    cluster.put_secret(&["pw"], "hush-two\n").ok().says(&["version 2"]);
    assert_eq!(cluster.orch(&["secret", "get", "pw"]).ok().stdout, "hush-two\n");
    assert_eq!(cluster.orch(&["secret", "get", "pw", "--version", "1"]).ok().stdout, "hush-1");
    cluster
        .orch(&["secret", "get", "pw", "-p", "shop"])
        .code(3)
        .says(&["secret shop/pw not found"]);
    let history = cluster.orch(&["secret", "history", "pw", "-o", "json"]).ok().json();
    assert_eq!([&history[0]["version"], &history[1]["version"]], [2, 1]);

    cluster.put_secret(&["pw"], "").code(1).says(&["is empty; nothing was changed"]);
    cluster.put_secret(&["pw"], &"x".repeat(600_000)).code(1).says(&["too large"]);
    cluster.put_secret(&["a/b"], "hush-1").code(2).says(&["not a valid name of a secret"]);
    let missing = cluster.job_file(&service("web", "sleep 1000", "secrets: [pw, other]"));
    let refused = cluster.orch(&["run", &missing]).code(4);
    refused.says(&["job web: secret other not found; create it: orch secret put other FILE"]);

    let more = "secrets: [pw]\nenvironment: { A: { secret: pw, on_change: none } }";
    cluster.submit(&service("web", "sleep 1000", more));
    assert_eq!(
        cluster.orch(&["secret", "ls", "-o", "json"]).ok().json()[0]["jobs"],
        json!(["web"])
    );
    let shown = cluster.orch(&["inspect", "web"]).ok().stdout;
    cluster.orch(&["plan", &cluster.job_file(&shown)]).ok().says(&["no changes"]);
    cluster.orch(&["secret", "rm", "pw"]).code(4).says(&["job web takes secret pw"]);
    cluster.orch(&["stop", "web"]).ok();
    cluster.orch(&["secret", "rm", "pw"]).ok();
    cluster.orch(&["secret", "get", "pw"]).code(3);

    // The search at the end of each test would find one.
    let planted = cluster.path().join("planted");
    std::fs::write(&planted, "a hush-1").unwrap();
    assert_eq!(leaks(cluster.path()), [planted.display().to_string()]);
    std::fs::remove_file(planted).unwrap();
}

#[test]
fn a_change_restarts_signals_or_does_nothing() {
    let mut cluster = Cluster::single("process");
    cluster.put_secret(&["pw"], "hush-1\n").ok();
    let way = |how: &str| {
        let variable = if how == "restart" { how } else { "none" };
        format!(
            "user: '1234'\nsecrets: [{{ source: pw, on_change: {how} }}]\n\
             environment: {{ PW: {{ secret: pw, on_change: {variable} }} }}"
        )
    };
    for (job, how) in [("restart", "restart"), ("signal", "SIGHUP"), ("none", "none")] {
        cluster.submit(&service(job, PRINT_LENGTHS, &format!("working_dir: /\n{}", way(how))));
    }
    // A variable has no line end.
    ["restart", "signal", "none"].iter().for_each(|job| printed(&cluster, job, "start 7 6", 1));
    let kept = directory(&cluster, "none");
    let kind = rustix::fs::statfs(&kept).unwrap().f_type;
    assert_eq!(kind as u32, 0x0102_1994, "{} is not on a tmpfs", kept.display());

    // The next agent goes on with them.
    cluster.restart("n1");
    let written = cluster.put_secret(&["pw"], "hush-three").ok();
    written.says(&["(version 2); restarting restart; signalling signal"]);
    printed(&cluster, "restart", "start 10 10", 1);
    printed(&cluster, "signal", "again 10 6", 1);
    assert_eq!(std::fs::read(kept.join("pw")).unwrap(), b"hush-1\n");
    cluster.orch(&["history", "restart"]).ok().says(&["secret changed"]);
    let shown = [&["events"][..], &["inspect", "restart"], &["status", "restart", "-o", "json"]];
    for arguments in shown {
        assert!(!has_value(cluster.orch(arguments).ok().stdout.as_bytes()), "{arguments:?}");
    }
    cluster
        .orch(&["snapshot", "save", &cluster.path().join("all.snap").display().to_string()])
        .ok();

    cluster.orch(&["stop", "restart", "signal", "none"]).ok();
    let root = kept.ancestors().nth(2).unwrap();
    wait_until("the secrets to be removed", LONG, || {
        if root.exists() { Err(format!("{} exists", root.display())) } else { Ok(()) }
    });
}

#[test]
fn a_task_keeps_its_secrets_when_its_agent_dies_before_recording_it() {
    let mut cluster = Cluster::single("process");
    cluster.put_secret(&["pw"], "hush-1").ok();
    cluster.submit(&service("web", PRINT_LENGTHS, "secrets: [{ source: pw, on_change: SIGHUP }]"));
    printed(&cluster, "web", "start 6 0", 1);

    cluster.kill("n1");
    std::fs::remove_dir_all(cluster.member("n1").data_dir.join("allocs")).unwrap();
    cluster.start_member("n1");
    cluster.put_secret(&["pw"], "hush-three").ok();
    printed(&cluster, "web", "again 10 0", 1);
}

#[test]
fn a_task_restarts_with_its_secrets_while_no_server_answers() {
    let mut cluster = Cluster::single("process");
    cluster.put_secret(&["pw"], "hush-1").ok();
    let [end, starts] = ["end", "starts"].map(|name| cluster.path().join(name));
    let script = format!(
        "echo ${{#PW}} >> {}; until rm {} 2>/dev/null; do sleep 0.1; done; exit 1",
        starts.display(),
        end.display()
    );
    cluster.run(&service("web", &script, "environment: { PW: { secret: pw } }"));
    cluster.kill("s1");
    std::fs::write(end, "").unwrap();
    wait_until("the task to start again", LONG, || {
        let reported = std::fs::read_to_string(&starts).unwrap();
        if reported == "6\n6\n" { Ok(()) } else { Err(reported) }
    });
}

#[test]
fn the_agent_inserts_a_secret_into_a_template() {
    let cluster = Cluster::single("process");
    cluster.orch(&["var", "put", "host", "db"]).ok();
    let keys = "environment: { U: { template: \
                'p://a:${{ urlencode(secret.db-pw) }}@${{ var.host }}?${{ secret.db-pw }}' } }";
    // Neither the script nor its output may have the mark of a secret.
    let script = "echo $U | sed s/h.sh-/pw/g";
    let job = service("web", &format!("{script}; exec sleep 1000"), keys);
    cluster.orch(&["run", &cluster.job_file(&job)]).code(4).says(&["secret db-pw not found"]);
    cluster.put_secret(&["db-pw"], "hush-1/@\n").ok();
    cluster.run(&job);
    printed(&cluster, "web", "p://a:pw1%2F%40@db?pw1/@", 1);
    cluster.put_secret(&["db-pw"], "hush-2").ok();
    printed(&cluster, "web", "p://a:pw2@db?pw2", 1);
    cluster.orch(&["secret", "rm", "db-pw"]).code(4).says(&["job web takes secret db-pw"]);
    let step = format!("run: '{script} | grep -F pw2@db', {keys}");
    cluster.run(&format!("job: flow\nsteps:\n  one: {{ {step} }}\n"));
}

#[test]
fn a_marathon_app_and_a_step_take_them_too() {
    let cluster = Cluster::single("process");
    let app = json!({
        "id": "/db", "cmd": "echo length ${#PW}; exec sleep 1000", "cpus": 0.1, "mem": 16,
        "portDefinitions": [], "env": { "PW": { "secret": "pw" } },
        "secrets": { "pw": { "source": "/db/password" } },
    });
    let file = cluster.path().join("app.json").display().to_string();
    std::fs::write(&file, app.to_string()).unwrap();
    let shown = cluster.orch(&["migrate", "marathon", &file, "--dry-run"]).ok();
    shown.says(&["orch secret put db.password"]);
    cluster.put_secret(&["db.password"], "hush-1").ok();
    cluster.orch(&["migrate", "marathon", &file]).ok();
    printed(&cluster, "db", "length 6", 1);
    let step = "run: 'test $(wc -c < $ORCH_SECRETS/db.password) = 6', secrets: [db.password]";
    cluster.run(&format!("job: flow\nsteps:\n  one: {{ {step} }}\n"));
}
