//! Projects from a template, and the previews of a source, against a real Git server.

use serde_json::{Value, json};

use crate::support::git_server::{GitFault, GitServer};
use crate::support::{Cluster, SHORT, wait_until};

const WEB: &str = "job: web\nimage: web:1\nreplicas: 1\nlabels: { team: a }\nports: { http: 80 }\n\
                   expose: { http: { host: www.example.org } }\n";

#[test]
fn a_branch_runs_within_its_template_until_it_is_deleted() {
    let cluster = Cluster::secure(1);
    let git = GitServer::start();
    let http = cluster.http("s1");
    let orch = |line: &str| cluster.orch(&line.split(' ').collect::<Vec<_>>());
    let until = |pointer: &str, part: &str| -> Value {
        wait_until(&format!("{pointer} has {part}"), SHORT, || {
            let status = http.get("/v1/sources/git?project=shop").ok().value();
            let found = status.pointer(pointer).is_some_and(|one| one.to_string().contains(part));
            if found { Ok(status) } else { Err(status.to_string()) }
        })
    };
    orch("project create shop --max cpu=1").ok();
    let policy = cluster.job_file("policy: base\nproject: shop\nrules: [ { labels: [team] } ]\n");
    orch(&format!("policy put {policy}")).ok();
    git.state().login = Some("ann:hush-git-password".into());
    cluster.put_secret(&["login", "-p", "shop"], "ann:hush-git-password").ok();
    orch("project create base --like nothing").says(&["nothing"]);
    orch("project create base --like shop --max gpu=0").ok().says(&["secrets are not copied"]);
    orch("var put db test-db --lock -p base").ok();

    let nightly = "{ job: invoices, image: a, labels: { team: a }, trigger: { every: 24h } }";
    git.commit(
        "Start",
        &[
            ("web.yaml", WEB),
            ("vars.yaml", "variables: { db: real-db }"),
            ("nightly.yaml", nightly),
        ],
    );
    git.git(&["checkout", "-q", "-b", "pr/1"]);
    git.commit("Relax", &[("policy.yaml", "policy: base\nrules: [ { labels: [other] } ]\n")]);
    let put = json!({ "git": git.url, "previews": { "branches": "pr/*" } });
    let token = json!({ "name": "ci", "role": "admin", "project": "shop" });
    let token = http.json("POST", "/v1/tokens", &token).ok().value();
    let member = http.with_token(token["secret"].as_str());
    let refused = member.json("PUT", "/v1/sources/git?project=shop", &put).text();
    assert!(refused.contains("write:project"), "{refused}");
    let flags = "--ref main --every 1s --credentials login --previews pr/* --preview-like base \
                 --preview-domain pr.example.org --until-applied";
    orch(&format!("source put git -p shop --git {} {flags}", git.url)).ok();

    let status = until("/previews/0/state", "synced");
    let project = status["previews"][0]["project"].as_str().unwrap();
    assert_eq!(status["previews"][0]["hosts"], json!([format!("www-{project}.pr.example.org")]));
    orch("source status shop/git").ok().says(&["pr/1", project]);
    let path = format!("/v1/projects/{project}");
    let row = http.get(&path).ok().value();
    let max = ["cpu", "gpu", "replicas"].map(|measure| row["quota"][measure]["max"].as_f64());
    assert_eq!(max, [Some(1.0), Some(0.0), Some(20.0)]);
    orch(&format!("var get db -p {project}")).ok().says(&["test-db"]);

    git.commit("No label", &[("web.yaml", &WEB.replace("team", "other"))]);
    until("/previews/0/message", "policy base");
    git.commit("Use the login", &[("web.yaml", &format!("{WEB}secrets: [login]\n"))]);
    until("/previews/0/message", "login");
    let has_schedule =
        |project: &str| orch(&format!("inspect {project}/invoices")).ok().stdout.contains("every");
    assert_eq!([has_schedule("shop"), has_schedule(project)], [true, false]);
    cluster.put_secret(&["login", "-p", "base"], "for-previews").ok();
    cluster.put_secret(&["kept", "-p", "base"], "for-previews").ok();
    let put = format!("source put git -p shop --git {} {flags} --preview-secrets", git.url);
    orch(&put.replace("like base", "like shop")).says(&["the source's own project"]);
    orch(&format!("{put} --preview-schedules")).ok();
    until("/previews/0/state", "synced");
    assert!(has_schedule(project));
    orch("source put shop/git --preview-schedules=false").ok();
    wait_until("the schedule is removed", SHORT, || {
        if has_schedule(project) { Err(String::new()) } else { Ok(()) }
    });
    cluster.put_secret(&["own", "-p", project], "by-hand").ok();
    cluster.put_secret(&["kept", "-p", project], "for-previews").ok();
    orch("source put shop/git --preview-secrets=false").ok();
    until("/previews/0/message", "login");
    let secrets = orch(&format!("secret ls -p {project}")).ok().stdout;
    assert_eq!(["own", "kept", "login"].map(|name| secrets.contains(name)), [true, true, false]);
    assert_eq!(
        http.get(&format!("/v1/jobs/web?project={project}")).ok().value()["state"],
        "stopped"
    );

    git.state().fault = Some(GitFault::Dead);
    until("/previews_error", "");
    git.git(&["checkout", "-q", "main"]);
    git.git(&["branch", "-D", "pr/1"]);
    assert_eq!(http.get(&path).ok().value()["state"], "active");
    git.state().fault = None;
    wait_until("the preview is deleted", SHORT, || {
        let reply = http.get(&path);
        if reply.status == 404 { Ok(()) } else { Err(reply.text()) }
    });
    until("/state", "synced");
}
