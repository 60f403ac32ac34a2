//! Moving from cron and Chronos: what was a line or a job there runs at its times.

use jiff::civil::time;
use jiff::{ToSpan, Zoned};
use serde_json::{Value, json};

use crate::support::{Cluster, LONG, orch_with, wait_until};

fn write(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// The next time when a clock in Berlin shows noon.
fn noon() -> String {
    let now = Zoned::now().in_tz("Europe/Berlin").unwrap();
    let today = now.with().time(time(12, 0, 0, 0)).build().unwrap();
    let next = if today > now { today } else { today.checked_add(1.day()).unwrap() };
    next.timestamp().to_string()
}

/// The results of a migration, by job.
fn results(output: &Value) -> Vec<(&str, &str)> {
    let jobs = output["jobs"].as_array().unwrap().iter();
    jobs.map(|job| (job["job"].as_str().unwrap(), job["result"].as_str().unwrap())).collect()
}

#[test]
fn a_crontab_becomes_schedules() {
    let cluster = Cluster::single("process");
    let text = "SHELL=/bin/sh\n# Lunch\n0 12 * * * cat; pwd%to eat\n@reboot /bin/tunnel\n";
    let file = write(&cluster, "crontab", text);
    let migrate = |more: &[&str]| {
        let start = ["migrate", "cron", &file, "--user", "root", "--zone", "Europe/Berlin"];
        cluster.orch(&[&start, more].concat())
    };
    let shown = migrate(&["--node", "n1", "--dry-run"]).ok();
    let parts =
        ["# blocked line-4 schedule (@reboot)", "job: lunch", "findings: 0 adapted, 0 lost"];
    cluster.orch(&["plan", &cluster.job_file(&shown.says(&parts).stdout)]).ok();
    migrate(&[]).code(4).says(&["1 essential or blocked finding; nothing was changed"]);
    migrate(&["--rename", "line-9=a"]).code(2);
    let schedules = || cluster.orch(&["runs", "schedules", "-o", "json"]).ok().json();
    assert_eq!(schedules(), json!([]), "it changed something");

    let all = ["--node", "n1", "--accept-losses", "-o", "json"];
    let before = noon();
    assert_eq!(results(&migrate(&all).ok().json()), [("lunch", "submitted")]);
    let rows = schedules();
    assert_eq!(rows[0]["job"], "lunch");
    let next = rows[0]["next"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap().to_string();
    // It may have been noon in between.
    assert!([before, noon()].contains(&next), "{rows}");
    assert_eq!(results(&migrate(&all).ok().json()), [("lunch", "unchanged")]);
    assert_eq!(schedules(), rows);

    cluster.orch(&["runs", "start", "lunch"]).ok();
    wait_until("the output", LONG, || {
        let logs = cluster.orch(&["logs", "lunch"]);
        if logs.stdout.ends_with("| to eat\nlunch | /root\n") {
            Ok(())
        } else {
            Err(logs.to_string())
        }
    });
    let other = write(&cluster, "crontab", &text.replace("0 12", "0 13"));
    let conflict = ["migrate", "cron", &other, "--user", "root", "--accept-losses"];
    let refused = cluster.orch(&conflict).code(4);
    let refused = refused.says(&["1 job exists with different content", "lunch", "--rename"]);
    assert!(!refused.to_string().contains("--purge"), "{refused}");

    // Files of /etc/cron.d that run programs of the same name.
    for name in ["shop", "wiki"] {
        let line = format!("0 3 * * * root if [ -d /srv/{name} ]; then /srv/{name}/clean; fi\n");
        let file = write(&cluster, name, &line);
        let output = cluster.orch(&["migrate", "cron", &file, "--system", "-o", "json"]).ok();
        assert_eq!(results(&output.json()), [(format!("{name}-clean").as_str(), "submitted")]);
    }
}

#[test]
fn the_jobs_of_chronos_run_after_each_other() {
    let cluster = Cluster::single("process");
    let job = |name: &str, more: Value| {
        let mut job = json!({"name": name, "command": "true", "cpus": 0.1, "mem": 16, "disk": 0});
        job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        job
    };
    let jobs = json!([
        job(
            "import",
            json!({"schedule": "R/2024-01-01T12:00:00Z/P1D", "scheduleTimeZone": "Europe/Berlin"})
        ),
        job("report", json!({"parents": ["import"]})),
    ]);
    let file = write(&cluster, "chronos.json", &jobs.to_string());
    let before = noon();
    cluster.orch(&["migrate", "cron", &file]).ok().says(&["import", "report", "submitted"]);
    let rows = cluster.orch(&["runs", "schedules", "-o", "json"]).ok().json();
    let next = rows[0]["next"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap().to_string();
    assert!(rows[0]["job"] == "import" && [before, noon()].contains(&next), "{rows}");
    cluster.orch(&["migrate", "cron", &file]).ok().says(&["unchanged"]);
    // Chronos moves the start on to the next run, which is the same job.
    let next = noon().parse::<jiff::Timestamp>().unwrap().in_tz("Europe/Berlin").unwrap();
    let moved = jobs.to_string().replace("2024-01-01", &next.date().to_string());
    let moved = write(&cluster, "chronos.json", &moved);
    let output = cluster.orch(&["migrate", "cron", &moved, "-o", "json"]).ok().json();
    assert_eq!(results(&output), [("import", "unchanged"), ("report", "unchanged")]);

    let family = json!([
        job("child", json!({"parents": ["sum"]})),
        job("sum", json!({"schedule": "R/2999-01-01T12:00:00Z/P1D"}))
    ]);
    let family = write(&cluster, "family.json", &family.to_string());
    let output = cluster.orch(&["migrate", "cron", &family]).ok();
    assert!(!output.stderr.contains("there is no job"), "{output}");

    // A start in the future.
    let later = |start: &str| {
        let jobs = json!([job("later", json!({"schedule": format!("R/{start}Z/P1D")}))]);
        let file = write(&cluster, "later.json", &jobs.to_string());
        cluster.orch(&["migrate", "cron", &file, "-o", "json"])
    };
    assert_eq!(results(&later("2999-06-01T02:00:00").ok().json()), [("later", "submitted")]);
    assert_eq!(results(&later("2999-06-01T02:00:00").ok().json()), [("later", "unchanged")]);
    later("2999-06-02T02:00:00").code(4);
    let rows = cluster.orch(&["runs", "schedules", "-o", "json"]).ok().json();
    let row = rows.as_array().unwrap().iter().find(|row| row["job"] == "later").unwrap();
    assert_eq!(row["next"], "2999-06-01T02:00:00.000Z");
    assert_eq!(row["schedule"], "0 2 * * * from 2999-06-01T02:00:00Z (UTC)");

    cluster.orch(&["runs", "start", "import"]).ok();
    wait_until("the report", LONG, || {
        let runs = cluster.api().read("/v1/runs?job=report")?;
        if runs["items"][0]["state"] == "succeeded" { Ok(()) } else { Err(runs.to_string()) }
    });
}

#[test]
fn what_is_no_crontab_is_reported() {
    let run = |arguments: &[&str], input: &str| {
        orch_with(
            &[],
            &[&["migrate", "cron", "-", "--dry-run"], arguments].concat(),
            input.as_bytes(),
        )
    };
    run(&[], "0 1 * * * backup all\n").code(2).says(&["line 1: \"backup\"", "--system"]);
    run(&["--system"], "0 1 * * * backup all\n").ok().says(&["user: backup"]);
    run(&[], "").code(3).says(&["standard input has no jobs"]);
    run(&[], "[{").code(1).says(&["standard input: not valid JSON"]);
    run(&["--zone", "Mars"], "").code(2);
    orch_with(&[], &["migrate", "cron", "/no/such/file"], b"").code(1);
}
