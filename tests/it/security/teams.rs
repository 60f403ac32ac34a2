//! Callers with roles in several projects: their lists, their measurements, and their tokens.

use orch::series::{GRID_MS, SampleBatch, SampleGroup, SeriesStore, names};
use serde_json::{Value, json};

use crate::support::{Cluster, Http, orch_with};

const PROJECTS: [&str; 3] = ["bank", "blog", "shop"];

/// Gives a stopped server measurements of each project and of a host; returns their time in seconds.
fn measure(cluster: &Cluster) -> i64 {
    let now = jiff::Timestamp::now().as_millisecond();
    let at = (now / GRID_MS - 1) * GRID_MS;
    let of_project = |project: &str| {
        let mut group = SampleGroup::new([(names::PROJECT, project.to_owned())]);
        group.add_with("load", [(format!("of_{project}").as_str(), "1"), ("project", "shop")], 1.0);
        group.add_with(names::CONNECTIONS, [("to", "10.0.0.1:80")], 1.0);
        group.add_with(names::ALLOCATION, [("allocation", project), ("state", "running")], 1.0);
        group.add(names::PROXY_ACTIVE, 1.0);
        group
    };
    let mut host = SampleGroup::new([]);
    host.add("load", 1.0);
    let groups = PROJECTS.into_iter().map(of_project).chain([host]).collect();
    let batch = SampleBatch { at, instance: "n1".to_owned(), groups };
    let store =
        SeriesStore::open(&cluster.member("s1").data_dir.join("history"), 1 << 30, now).unwrap();
    store.append(&batch, &batch.pack().unwrap(), now).unwrap();
    at / 1000
}

/// The projects that are named anywhere in an answer.
fn named(http: &Http, path: &str) -> Vec<&'static str> {
    let text = http.get(path).ok().text();
    PROJECTS.into_iter().filter(|project| text.contains(project)).collect()
}

#[test]
fn roles_in_several_projects_show_those_and_no_others() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let marathon = crate::marathon::server(&mut cluster, "s1", &[]);
    cluster.stop("s1");
    let at = measure(&cluster);
    cluster.start_member("s1");
    let admin = cluster.http("s1");
    for project in PROJECTS {
        let jobs = format!(
            "job: web\nproject: {project}\nreplicas: 1\nimage: a:1\n---\njob: app\nproject: {project}\n\
             replicas: 1\nimage: a:1\ndepends_on: [web]\n---\njob: night\nproject: {project}\n\
             command: ls\ntrigger: {{ cron: '0 3 * * *' }}\n"
        );
        let send = |method, path: &str, body: &str| {
            let path = format!("{path}?project={project}");
            let kind = "application/yaml";
            admin.send(method, &path, &[("content-type", kind)], body.into()).unwrap().ok();
        };
        send("POST", "/v1/jobs", &jobs);
        send("PUT", "/v1/variables/a", "1");
        send("PUT", "/v1/secrets/a", "1");
        admin.json("POST", &format!("/v1/runs?project={project}"), &json!({ "job": "night" })).ok();
        send("POST", "/v1/policies", "policy: base\nrules: [ { privileged: false } ]\n");
    }
    cluster.orch(&["project", "set", "blog", "--member", "both=developer"]).ok();
    for name in ["token:both", "token:own"] {
        cluster.orch(&["role", "bind", "developer", name, "-p", "shop"]).ok();
    }
    let roles = "developer in project blog (member), developer in project shop (binding)";
    let both = cluster.orch(&["token", "create", "both"]).ok().says(&[roles]).stdout;
    let own = cluster.orch(&["token", "create", "own", "--role", "developer", "-p", "blog"]).ok();
    let own = own.says(&["developer in project blog, developer in project shop (binding)"]).stdout;
    let token = both.trim();
    let own = admin.with_token(Some(own.trim()));
    let both = admin.with_token(Some(token));

    let time = jiff::Timestamp::from_second(at).unwrap();
    let past = ["map", "usage", "services"].map(|list| format!("{list}?at={time}")).join(" ");
    let lists = "jobs allocations deployments runs schedules graph variables secrets policies";
    for list in lists.split(' ').chain(past.split(' ')).chain(["events?follow=false"]) {
        let path = format!("/v1/{list}");
        assert_eq!(named(&admin, &path), PROJECTS, "{list}");
        assert_eq!(named(&both, &path), ["blog", "shop"], "{list}");
        // A binding by another team's administrator changes nothing here.
        assert_eq!(named(&own, &path), ["blog"], "{list}");
    }
    assert_eq!(named(&own, "/v1/jobs?project=shop"), ["shop"]);
    assert_eq!(named(&both, "/v1/allocations?job=web"), ["blog"]);
    assert_eq!(both.get("/v1/jobs?project=bank").status, 403);
    let address = format!("https://{}", cluster.api_address("s1"));
    let authorities = cluster.login("s1").unwrap().0.display().to_string();
    let login = [("ORCH_ADDR", &*address), ("ORCH_CACERT", &authorities), ("ORCH_TOKEN", token)];
    for command in ["status", "ps"] {
        orch_with(&login, &[command], b"").ok().says(&["blog/web", "shop/web"]);
    }

    let ask = |http: &Http, path: &str| {
        let path =
            format!("/prometheus/api/v1/{path}&time={at}&start={}&end={at}&step=15", at - 60);
        http.get(&path).ok().value()["data"].take()
    };
    let count = |http: &Http, query: &str| {
        ask(http, &format!("query?query=count({query})"))["result"][0]["value"][1].clone()
    };
    let bank = super::with_token(
        &cluster,
        "s1",
        &json!({ "name": "g", "project": "bank", "allow": ["read:metrics"] }),
    );
    assert_eq!([&admin, &both, &own, &bank].map(|http| count(http, "load")), ["4", "2", "2", "1"]);
    for query in [
        "load{orch_project='bank'}",
        "load{orch_project=''}",
        "max_over_time(load{of_bank='1'}[5m:15s])",
    ] {
        assert_eq!(
            [count(&admin, query), count(&both, query)],
            [json!("1"), Value::Null],
            "{query}"
        );
    }
    for path in
        ["query_range?query=load", "series?match[]=load", "labels?", "label/orch_project/values?"]
    {
        let has = |http| ["bank", "blog"].map(|one| ask(http, path).to_string().contains(one));
        assert_eq!(has(&both), [false, true], "{path}");
        assert_eq!(has(&bank), [true, false], "{path}");
    }
    ask(&bank, "metadata?");
    ask(&bank, "status/buildinfo?");
    assert!(bank.get("/metrics").text().contains("lacks read:metrics in the whole cluster"));
    let jobs = json!({ "name": "j", "project": "bank", "allow": ["read:job"] });
    assert_eq!(
        super::with_token(&cluster, "s1", &jobs).get("/prometheus/api/v1/labels").status,
        403
    );

    // Nor does a binding change where Marathon's API creates apps.
    let ci = ["token", "create", "ci", "--role", "admin", "-p", "shop"];
    let ci = marathon.http.with_token(Some(cluster.orch(&ci).ok().stdout.trim()));
    cluster.orch(&["role", "bind", "admin", "token:ci", "-p", "bank"]).ok();
    ci.json("POST", "/v2/apps", &json!({ "id": "/new", "cmd": "sleep 9" })).ok();
    admin.get("/v1/jobs/new?project=shop").ok();

    cluster.orch(&["token", "ls"]).ok().says(&[roles]);
    cluster.orch(&["token", "revoke", "both"]).ok();
    cluster.orch(&["token", "create", "both"]).says(&["token without permissions"]);
}

#[test]
fn forward_authentication_by_another_project_s_job_needs_it_to_be_shared() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    crate::marathon::server(&mut cluster, "s1", &[]);
    let orch = |line: &str| crate::notifications::orch(&cluster, line);
    for project in PROJECTS {
        orch(&format!("project create {project}")).ok();
    }
    let file = cluster.job_file(
        "job: web\nproject: blog\nreplicas: 0\nimage: a:1\nports: { http: 80 }\n\
         expose: { http: { host: blog.test, auth: { forward: 'http://sso.bank.orch/verify' } } }",
    );
    let share = "project share bank --job sso --with blog";
    assert_ne!(orch(&format!("run {file} --detach")).says(&[share]).code, 0);
    orch("project share bank --job bank/sso --with shop").ok();
    assert_ne!(orch("project share bank --job shop/sso --with blog").code, 0);
    assert_ne!(orch(&format!("plan {file}")).says(&[share]).code, 0);
    orch(share).ok().says(&["job bank/sso belongs to project bank, shared with blog, shop"]);
    orch(&format!("run {file} --detach")).ok();
    orch("project status blog").ok().says(&["bank/sso"]);
    assert_ne!(orch("project unshare bank --job sso --with blog").says(&["blog/web"]).code, 0);
}

#[test]
fn teams_have_their_own_keys_and_no_history_of_a_deleted_project() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    crate::marathon::server(&mut cluster, "s1", &[]);
    cluster.stop("s1");
    let at = measure(&cluster);
    cluster.start_member("s1");
    let developer = |project: &str, variable: &str| {
        let token = json!({ "name": project, "project": project, "role": "developer", "allow": ["read:metrics"] });
        let http = super::with_token(&cluster, "s1", &token);
        let path = format!("/v1/variables/{variable}?project={project}");
        http.send("PUT", &path, &[("idempotency-key", "create-1")], "1".into()).unwrap().ok();
        http
    };
    let sees_history = |http: &Http| {
        let series =
            format!("/prometheus/api/v1/series?match[]=load&start={}&end={}", at - 60, at + 600);
        let query = format!("/prometheus/api/v1/query?query=load&time={at}");
        [&*series, &query, "/v1/events?follow=false"]
            .map(|path| http.get(path).ok().text().contains("of_shop"))
    };
    assert_eq!(sees_history(&developer("shop", "of_shop")), [true; 3]);
    developer("blog", "a");
    cluster.orch(&["project", "delete", "shop", "--cascade"]).ok();
    let new = developer("shop", "of_the_new_one");
    assert_eq!([&new, &cluster.http("s1")].map(sees_history), [[false; 3], [true; 3]]);
    assert!(new.get("/v1/events?follow=false").ok().text().contains("of_the_new_one"));
}
