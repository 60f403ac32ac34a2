//! What ended copies printed can be read, and what is lost is named.

use std::path::PathBuf;

use serde_json::Value;

use super::Running;
use super::terminal::Terminal;
use crate::support::docker::{docker, require_image};
use crate::support::{Cluster, LONG, wait_until};

const RUNTIMES: [&str; 2] = ["docker", "process"];

/// A service of one replica that runs a script.
fn web(runtime: &str, script: &str) -> String {
    let image = match runtime {
        "docker" => format!("image: {}\n", require_image()),
        _ => String::new(),
    };
    format!(
        "job: web\nreplicas: 1\n{image}command: [sh, -c, '{script}']\nstop_signal: SIGKILL\n\
         restart: {{ attempts: 1, delay: 100ms }}\nupdate: {{ min_healthy: 2s }}\n"
    )
}

/// The newest allocation of a version.
fn allocation(cluster: &Cluster, version: u64) -> Value {
    let rows = cluster.orch(&["ps", "web", "--all", "-o", "json"]).ok().json();
    let mut rows = rows.as_array().unwrap().iter().filter(|row| row["version"] == version);
    rows.next_back().unwrap_or_else(|| panic!("none of version {version}")).clone()
}

/// Where the process runtime keeps an allocation of the first agent.
fn directory(cluster: &Cluster, id: &str) -> PathBuf {
    let tasks = std::fs::read_dir(cluster.member("n1").data_dir.join("tasks")).unwrap();
    let mut paths = tasks.map(|entry| entry.unwrap().path());
    paths.find(|path| path.to_string_lossy().contains(id)).unwrap()
}

#[test]
fn a_version_that_failed_shows_its_last_words_and_keeps_the_rest() {
    for runtime in RUNTIMES {
        let cluster = Cluster::single(runtime);
        cluster.run(&web(runtime, "echo version one; exec sleep 1000")).says(&["1 of 1 running"]);
        let broken = web(runtime, "echo begins; echo FATAL: cannot read config; exit 3");
        let said = ["| FATAL: cannot read config", "orch logs web --version 2"];
        let run = cluster.orch(&["run", &cluster.job_file(&broken)]).code(1);
        run.says(&said).says(&["reverted to version 1"]);
        cluster.orch(&["status", "web"]).ok().says(&said);
        let deployment = cluster.orch(&["deploy", "ls", "web", "-o", "json"]).ok().json();
        let failed = deployment[1]["id"].as_str().unwrap().to_owned();
        cluster.orch(&["deploy", "status", &failed]).ok().says(&said[..1]);

        let two = cluster.orch(&["logs", "web", "--version", "2"]).ok().stdout;
        // It ran, and was started again once.
        assert_eq!(two, "begins\nFATAL: cannot read config\n".repeat(2));
        assert_eq!(cluster.orch(&["logs", "web"]).ok().stdout, "version one\n");
        let ended = allocation(&cluster, 2);
        let id = ended["id"].as_str().unwrap();
        assert_eq!(cluster.orch(&["logs", id, "--since", "1", "hour", "ago"]).ok().stdout, two);
        let all = cluster.orch(&["logs", "web", "--all", "--tail", "1"]).ok().stdout;
        assert_eq!(
            all,
            format!("web.0/a1 | version one\nweb.0/{id} | FATAL: cannot read config\n")
        );
        let log = cluster.log("n1");
        for line in [
            "web.0 ended: exit code 3; restarting it now (restart 1)",
            "web.0 running again",
            "web.0 failed: gave up after 1 restart within 5m: exit code 3",
        ] {
            assert!(log.contains(line), "{line:?} is not in\n{log}");
        }

        // As `docker container prune` does, or a cleaning of the disk.
        match runtime {
            "docker" => drop(docker(&["rm", ended["container_id"].as_str().unwrap()]).unwrap()),
            _ => std::fs::remove_dir_all(directory(&cluster, id)).unwrap(),
        }
        // The node has kept what they printed.
        assert_eq!(cluster.orch(&["logs", id]).ok().stdout, two);
        let kept = cluster.member("n1").data_dir.join("output").join(format!("{id}-web"));
        std::fs::remove_dir_all(kept).unwrap();
        for arguments in [&["logs", id][..], &["logs", "web", "--version", "2"]] {
            let gone = cluster.orch(arguments).code(1);
            assert_eq!(gone.stdout, "begins\nFATAL: cannot read config\n".repeat(2));
            let subject = format!("the output of web.0 ({id}, version 2) is gone: ");
            gone.says(&[&subject, "no longer exist", "only its last lines are left"]);
        }
        cluster.orch(&["logs", "web", "--version", "9"]).code(3).says(&["its newest is 3"]);
        cluster.orch(&["logs", "a99"]).code(3).says(&["there is no allocation a99"]);
    }
}

#[test]
fn a_version_that_never_gets_ready_shows_what_it_printed() {
    let cluster = Cluster::single("process");
    cluster.run(&web("process", "exec sleep 1000"));
    let waits = web("process", "echo waiting for db; exec sleep 1000")
        .replace("min_healthy: 2s", "min_healthy: 300ms, deadline: 2s")
        + "readiness: { command: [\"false\"], interval: 100ms }\n";
    let run = cluster.orch(&["run", &cluster.job_file(&waits)]).code(1);
    run.says(&["| waiting for db", "orch logs web --version 2"]);
    wait_until("status to show it too", LONG, || {
        let status = cluster.orch(&["status", "web"]).ok();
        if status.stdout.contains("| waiting for db") { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
fn earlier_runs_of_a_batch_job_are_there() {
    let cluster = Cluster::single("process");
    cluster.run("job: report\ncommand: [sh, -c, 'echo run $ORCH_ALLOC_ID']\n");
    let first = cluster.orch(&["logs", "report"]).ok().stdout;
    cluster.orch(&["restart", "report"]).ok();
    let second = cluster.orch(&["logs", "report"]).ok().stdout;
    assert_ne!(first, second);
    let all = cluster.orch(&["logs", "report", "--all"]).ok().stdout;
    let texts: Vec<&str> =
        all.lines().filter_map(|line| line.split_once(" | ")).map(|p| p.1).collect();
    assert_eq!(texts, [first.trim_end(), second.trim_end()]);
    assert_eq!(cluster.orch(&["logs", "report", "--version", "1"]).ok().stdout, first);
}

#[test]
fn a_long_line_is_one_line() {
    for runtime in RUNTIMES {
        let cluster = Cluster::single(runtime);
        let count = r#"awk "BEGIN { for (i = 0; i < 200000; i++) printf \"x\"; print \" end\" }""#;
        cluster.run(&web(runtime, &format!("echo first; {count}; echo last; exec sleep 1000")));
        let follower = Running::start(&cluster, "s1", &["logs", "web", "-f"]);
        let followed = follower.wait("all lines", |lines| lines.iter().any(|line| line == "last"));
        let read = cluster.orch(&["logs", "web"]).ok().stdout;
        assert_eq!(read.lines().map(str::len).collect::<Vec<_>>(), [5, 200_004, 4]);
        assert_eq!(followed, read.lines().collect::<Vec<_>>());
        assert_eq!(cluster.orch(&["logs", "web", "--tail", "2"]).ok().stdout, read[6..]);
        // For programs, its parts are marked.
        let parts = cluster.orch(&["logs", "web", "-o", "json"]).ok().stdout;
        let more =
            parts.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["more"] == true);
        assert_eq!(more.collect::<Vec<_>>(), [false, true, true, true, false, false]);
    }
}

#[test]
fn output_does_not_control_the_terminal() {
    let cluster = Cluster::single("process");
    let script =
        r#"printf "one\\033[2J\\033]0;title\\007\\033[31m red\\033[0m\\n"; exec sleep 1000"#;
    cluster.run(&web("process", script));
    let raw = "one\u{1b}[2J\u{1b}]0;title\u{7}\u{1b}[31m red\u{1b}[0m\n";
    assert_eq!(cluster.orch(&["logs", "web"]).ok().stdout, raw);
    Terminal::start(&cluster, "s1", &["logs", "web"]).shows("one\u{1b}[31m red\u{1b}[0m");
}
