//! The same forbidden jobs, by every protocol that can express them.

use serde_json::{Value, json};

use super::audit::rows;
use crate::mesos::framework::{Framework, subscription};
use crate::mesos::task;
use crate::notifications::orch;
use crate::sources::fixture::Fixture;
use crate::support::{Cluster, SHORT, wait_until};

const PROCESS: &str = "command: sleep 9";

struct Forbidden {
    project: &'static str,
    /// A command of an administrator that makes the job a forbidden one.
    setup: String,
    /// The permissions of the token, in the project.
    token: &'static str,
    /// Further keys of the job file, and fields of the app.
    job: &'static str,
    app: Value,
    /// Whether a process, as a framework's task or a job of Chronos, is forbidden for the same reason.
    is_task: bool,
    refusal: &'static str,
}

fn cases(cluster: &Cluster) -> [Forbidden; 5] {
    let policy = cluster.job_file("policy: base\nrules: [ { labels: [team] } ]\n");
    let process = json!({ "cmd": "sleep 9" });
    let container =
        |volumes| json!({ "type": "DOCKER", "docker": { "image": "a:1" }, "volumes": volumes });
    // Its name is PROJECT.web.data.
    let volume = json!([{ "containerPath": "data", "mode": "RW", "persistent": { "size": 1 } }]);
    let with_volume = json!({ "container": container(volume) });
    [
        Forbidden {
            project: "privilege",
            setup: "project status privilege".to_owned(),
            token: "--role developer",
            job: PROCESS,
            app: process.clone(),
            is_task: true,
            refusal: "lacks privileged:job",
        },
        Forbidden {
            project: "policy",
            setup: format!("policy put {policy} --project policy"),
            token: "--role admin",
            job: PROCESS,
            app: process,
            is_task: true,
            refusal: "label team is missing (policy base)",
        },
        Forbidden {
            project: "quota",
            setup: "project set quota --max volumes=0".to_owned(),
            token: "--role admin",
            job: "image: a:1\nvolumes: ['own:/data']",
            app: with_volume.clone(),
            is_task: false,
            refusal: "exceeds the quota of project quota",
        },
        Forbidden {
            project: "secret",
            setup: "project status secret".to_owned(),
            token: "--allow read:job --allow write:job",
            job: "image: a:1\nenvironment: { KEY: { secret: key } }",
            app: json!({
                "container": container(json!([])),
                "secrets": { "key": { "source": "key" } }, "env": { "KEY": { "secret": "key" } },
            }),
            is_task: false,
            refusal: "lacks use:secret",
        },
        Forbidden {
            project: "name",
            setup: "project claim quota --volume name.web.data".to_owned(),
            token: "--role admin",
            job: "image: a:1\nvolumes: ['name.web.data:/data']",
            app: with_volume,
            is_task: false,
            refusal: "project quota",
        },
    ]
}

#[test]
fn a_forbidden_job_is_refused_and_audited_by_every_protocol() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let host = cluster.add_server("s1", &[]);
    let marathon = host.port(8080);
    let master = host.port(5050);
    for (flag, address) in [("--marathon-addr", marathon), ("--mesos-addr", master)] {
        cluster.arguments("s1").extend([flag.to_owned(), address.to_string()]);
    }
    let chronos = host.port(4400);
    cluster.arguments("s1").extend(["--chronos-addr".to_owned(), chronos.to_string()]);
    cluster.start_member("s1");
    cluster.agent("n1", &["--runtime", "process"]);
    let fixture = Fixture::new(cluster);
    let cluster = &fixture.cluster;

    for case in cases(cluster) {
        let project = case.project;
        orch(cluster, &format!("project create {project}")).ok();
        orch(cluster, &case.setup).ok();
        cluster.put_secret(&["key", "-p", project], "1").ok();
        // The repository is on loopback, which takes `host-network`.
        let allowed = format!("{} --allow host-network", case.token);
        let line = format!("token create {project} {allowed} -p {project} -o json");
        let secret = orch(cluster, &line).ok().json()["secret"].as_str().unwrap().to_owned();
        let rest = fixture.http.with_token(Some(&secret));
        let check = |answer: String, who: &str, what: &str| {
            assert!(answer.contains(case.refusal), "{project}, {what}: {answer}");
            wait_until(&format!("a row of {who} for {what}"), SHORT, || {
                let is_refusal = |row: &Value| {
                    let is_refused = row["status"].as_u64() >= Some(400)
                        || row["details"]["refused"] == json!(["one"]);
                    is_refused && row["who"] == who && row["what"].to_string().contains(what)
                };
                let rows = rows(cluster, "s1");
                rows.iter().any(is_refusal).then_some(()).ok_or_else(|| json!(rows).to_string())
            });
        };

        let file = format!("job: web\nreplicas: 1\n{}\n", case.job);
        let path = format!("/v1/jobs?project={project}");
        let yaml = "application/yaml";
        let answer = rest.send("POST", &path, &[("content-type", yaml)], file.clone().into());
        check(answer.unwrap().text(), project, "POST /v1/jobs");

        let adopt = json!({ "file": file, "tasks": [{ "task_id": "web.1", "host": "n1" }] });
        let answer = rest.json("POST", &format!("/v1/jobs/web/adopt?project={project}"), &adopt);
        check(answer.text(), project, "/adopt");

        let mut app = case.app.clone();
        app["id"] = json!("/web");
        let apps = crate::support::Http::new(marathon).with_token(Some(&secret));
        check(apps.json("POST", "/v2/apps", &app).text(), project, "POST /v2/apps");

        if case.is_task {
            let mut call = subscription("etl", json!({ "role": project }));
            call["subscribe"]["credentials"] = json!([{ "principal": "a", "secret": secret }]);
            let status = Framework::open(master, &[], &call).launch(&task("one", "sleep 9"));
            check(status.to_string(), project, "/api/v1/scheduler");

            let job = json!({ "name": "web", "command": "sleep 9", "schedule": "R0//P1D" });
            let jobs = crate::support::Http::new(chronos).with_token(Some(&secret));
            let path = "/v1/scheduler/iso8601";
            check(jobs.json("POST", path, &job).text(), project, path);
        }

        let commit = fixture.git.commit(project, &[("web.yaml", file.as_str())]);
        orch(cluster, &format!("role bind admin source:{project} -p {project}")).ok();
        let settings = json!({ "git": fixture.git.url, "ref": "main" });
        rest.json("PUT", &format!("/v1/sources/{project}?project={project}"), &settings).ok();
        let status = fixture.wait(project, "failed", &commit);
        check(status.to_string(), &format!("source:{project}/{project}"), "SYNC");

        assert_eq!(fixture.http.get(&format!("/v1/jobs/web?project={project}")).status, 404);

        // A resize changes only resources, of a job that somebody else has submitted.
        if project == "privilege" {
            orch(cluster, &format!("run {} -p {project} --detach", cluster.job_file(&file))).ok();
            let resize = json!({ "if_version": 1, "tasks": [{ "task": "web", "cpu_milli": 20 }] });
            let path = format!("/v1/jobs/web/resources?project={project}");
            check(rest.json("PUT", &path, &resize).text(), project, "/resources");
        }
    }
}
