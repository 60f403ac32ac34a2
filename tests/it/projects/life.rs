//! The life of a project, its members, its isolation, and its snapshot.

use serde_json::json;

use super::{REFUSED, four_cores, ids, json, orch, service, try_run, wait_for};
use crate::support::{Cluster, LONG, wait_until};

#[test]
fn a_project_goes_from_inactive_to_deleted() {
    let mut cluster = four_cores();
    let created = json(&cluster, "project create shop --inactive --description Web --label a=b");
    assert_eq!((&created["state"], &created["labels"]), (&json!("inactive"), &json!({ "a": "b" })));
    orch(&cluster, "project create shop")
        .code(REFUSED)
        .says(&["exists already", "orch project set shop"]);
    cluster.submit(&service("shop/web", 1, ""));
    wait_for(&cluster, "status shop/web", &["project shop is inactive", "orch project start shop"]);
    assert_eq!(json(&cluster, "project start shop")["state"], "active");
    let first = ids(&cluster, "shop/web", 1);

    assert_eq!(json(&cluster, "project pause shop")["state"], "paused");
    cluster.submit(&service("shop/web", 2, ""));
    cluster.restart("s1");
    wait_for(&cluster, "project status shop", &["shop is paused", "WAITING", "web"]);
    assert_eq!(ids(&cluster, "shop/web", 1), first);
    orch(&cluster, "project pause shop --stop").ok().says(&["stopping 1 replica"]);
    ids(&cluster, "shop/web", 0);
    orch(&cluster, "project start shop").ok();
    ids(&cluster, "shop/web", 2);

    orch(&cluster, "var put a 1 -p shop").ok();
    assert_eq!(json(&cluster, "project complete shop")["state"], "completed");
    try_run(&cluster, &service("shop/web", 1, ""))
        .code(REFUSED)
        .says(&["completed, and read-only"]);
    orch(&cluster, "var put a 2 -p shop").code(REFUSED).says(&["read-only"]);
    orch(&cluster, "var get a -p shop").ok().says(&["1"]);
    orch(&cluster, "project delete shop")
        .code(REFUSED)
        .says(&["1 job (web), 1 variable (a)", "--cascade"]);
    assert_eq!(json(&cluster, "project delete shop --cascade"), json!({ "deleted": "shop" }));
    let left = json(&cluster, "project ls");
    assert!(left.as_array().unwrap().iter().map(|row| &row["name"]).eq(["default"]), "{left}");
    assert_eq!(cluster.http("s1").get("/v1/projects/shop").status, 404);
}

#[test]
fn a_run_waits_while_its_project_is_paused() {
    let cluster = four_cores();
    cluster.submit("job: child\nproject: shop\nsteps: { only: { run: 'true' } }");
    cluster.submit("job: flow\nproject: shop\nsteps: { ask: { gate: approve }, call: { needs: ask, job: child } }");
    let api = cluster.http("s1");
    api.json("POST", "/v1/runs?project=shop", &json!({ "job": "flow" })).ok();
    orch(&cluster, "project pause shop").ok();
    assert_eq!(api.json("POST", "/v1/runs?project=shop", &json!({ "job": "flow" })).status, 409);
    orch(&cluster, "runs approve shop/flow.1 ask").ok();
    wait_for(&cluster, "runs status shop/flow.1", &["project shop is paused"]);
    orch(&cluster, "project start shop").ok();
    wait_for(&cluster, "runs status shop/flow.1", &["flow.1 has succeeded"]);
}

#[test]
fn wrong_settings_are_named_and_change_nothing() {
    let cluster = four_cores();
    cluster.submit(&service("shop/web", 1, "priority: 60"));
    let settings = || {
        let row = json(&cluster, "project status shop");
        ["state", "weight", "max_priority", "exclusive"].map(|key| row[key].clone())
    };
    let before = settings();
    assert_eq!(before[0], "active", "its job has made it");
    for (flags, code, said) in [
        ("--max cpus=1", 2, "use cpu, memory"),
        ("--max memory=lots", 2, "memory"),
        ("--guaranteed cpu=3 --max cpu=2", REFUSED, "cpu=3 is more than max cpu=2"),
        ("--guaranteed cpu=5", REFUSED, "exceeds the cluster: its nodes have 4"),
        ("--guaranteed jobs=1", REFUSED, "can only have a maximum"),
        ("--exclusive", REFUSED, "needs nodes"),
        ("--max-priority 50", REFUSED, "below the priority 60 of job shop/web"),
        ("--member ci=boss", 2, "viewer"),
    ] {
        orch(&cluster, &format!("project set shop --weight 2 {flags}")).code(code).says(&[said]);
    }
    let reply = cluster.http("s1").json("PATCH", "/v1/projects/shop", &json!({ "wieght": 2 }));
    assert!(reply.status < 500 && reply.text().contains("wieght"), "{}", reply.text());
    assert_eq!(settings(), before);

    orch(&cluster, "project set shop --max-priority 60 --defaults cpu=0.25,memory=32Mi").ok();
    try_run(&cluster, &service("shop/api", 1, "priority: 61"))
        .code(REFUSED)
        .says(&["use at most 60"]);
    cluster.submit("job: bare\nproject: shop\nreplicas: 1\ncommand: [sleep, '600']");
    let id = ids(&cluster, "shop/bare", 1).remove(0);
    let replica = cluster.http("s1").get(&format!("/v1/allocations/{}", id.as_str().unwrap()));
    let reserved = replica.ok().value()["reserved"].clone();
    assert_eq!((&reserved["cpu_milli"], &reserved["memory"]), (&json!(250), &json!(32 << 20)));
}

#[test]
fn members_have_their_role_in_a_project_and_only_administrators_make_one() {
    let cluster = Cluster::secure(1);
    let admin = cluster.http("s1");
    let token = |name: &str, role: &str| {
        let created = admin.json("POST", "/v1/tokens", &json!({ "name": name, "role": role }));
        let cluster = &cluster;
        let secret = created.value()["secret"].clone();
        // A connection ends when its token loses a role.
        move || cluster.http("s1").with_token(secret.as_str())
    };
    let ann = token("ann", "viewer");
    let bob = token("bob", "developer");
    let job = |project| json!({ "job": "web", "project": project, "image": "a" });
    let refused = bob().json("POST", "/v1/jobs", &job("new"));
    assert!(refused.status == 403 && refused.text().contains("project"), "{}", refused.text());
    assert_eq!(admin.get("/v1/projects/new").status, 404);

    let bare = || admin.json("POST", "/v1/tokens", &json!({ "name": "eve" }));
    assert!(bare().text().contains("token without permissions"));
    let created = json(&cluster, "project create shop --member ann=developer --member eve=viewer");
    bare().ok();
    assert_eq!(created["created_by"], "admin-s1");
    ann().json("POST", "/v1/jobs", &job("shop")).ok();
    assert_eq!(ann().json("POST", "/v1/jobs", &job("default")).status, 403);
    let allowed = ann().get("/v1/whoami").ok().value()["permissions_in"]["shop"].clone();
    assert!(allowed.as_array().unwrap().contains(&json!("write:job")), "{allowed}");
    let on_host = json!({ "job": "spy", "project": "shop", "image": "a", "pid": "host" });
    assert_eq!(ann().json("POST", "/v1/jobs", &on_host).status, 403);
    orch(&cluster, "project set shop --member ann=admin").ok();
    let more = json!({ "max": { "cpu": 1000 } });
    assert_eq!(ann().json("PATCH", "/v1/projects/shop", &more).status, 403, "not her own quota");
    let stream = ann().timeout(10 * LONG);
    let (ended, end) = std::sync::mpsc::channel();
    let open = || admin.get("/metrics").text().contains("\norch_api_event_streams 1");
    std::thread::spawn(move || ended.send(stream.try_get("/v1/events?project=shop").is_err()));
    wait_until("her stream to be open", LONG, || open().then_some(()).ok_or_else(String::new));
    orch(&cluster, "project set shop --member ann=none").ok();
    assert_eq!(end.recv_timeout(LONG), Ok(true), "her stream ends with her role");
    assert_eq!(ann().json("POST", "/v1/jobs", &job("shop")).status, 403);
}

#[test]
fn processes_of_isolated_projects_cannot_read_each_other() {
    let cluster = four_cores();
    // As the directories above a data directory usually are.
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(cluster.path(), open).unwrap();
    orch(&cluster, "project create bank --isolate").ok();
    orch(&cluster, "project create lab --isolate").ok();
    let script = "echo gold >secret; echo at $PWD/secret as $(id -u); exec sleep 600";
    cluster
        .submit(&format!("job: safe\nproject: bank\nreplicas: 1\ncommand: [sh, -c, '{script}']"));
    wait_for(&cluster, "logs bank/safe", &["/secret as 19"]);
    let log = orch(&cluster, "logs bank/safe").stdout;
    let path = log.split(' ').find(|word| word.ends_with("/secret")).unwrap();
    let read = |project| {
        let job = format!("job: read\nproject: {project}\ncommand: [cat, {path}]");
        // It fails in one of the projects; its output shows why.
        let _ = cluster.orch(&["run", &cluster.job_file(&job)]);
        orch(&cluster, &format!("logs {project}/read"))
    };
    read("bank").says(&["gold"]);
    read("lab").says(&["Permission denied"]);
    try_run(&cluster, &service("lab/root", 1, "user: root")).code(REFUSED).says(&["is isolated"]);
}

#[test]
fn the_snapshot_of_a_project_restores_it_and_nothing_else() {
    let cluster = four_cores();
    let file = cluster.path().join("shop.snapshot").display().to_string();
    for project in ["shop", "lab"] {
        cluster.submit(&service(&format!("{project}/web"), 1, ""));
        orch(&cluster, &format!("var put mood good -p {project}")).ok();
    }
    cluster.submit(&service("shop/db", 1, ""));
    orch(&cluster, "project set shop --max cpu=3").ok();
    let running = ["shop/web", "lab/web"].map(|job| ids(&cluster, job, 1));
    orch(&cluster, &format!("snapshot save --project shop {file}")).ok();
    assert_eq!(json(&cluster, &format!("snapshot inspect {file}"))["jobs"], 2);

    orch(&cluster, "stop shop/db --purge").ok();
    cluster.submit(&service("shop/late", 1, ""));
    orch(&cluster, "project set shop --max none").ok();
    for project in ["shop", "lab"] {
        orch(&cluster, &format!("var put mood bad -p {project}")).ok();
    }
    orch(&cluster, &format!("snapshot restore {file} --yes")).ok();
    ids(&cluster, "shop/db", 1);
    wait_for(&cluster, "status shop/late", &["no job"]);
    assert_eq!(["shop/web", "lab/web"].map(|job| ids(&cluster, job, 1)), running);
    let mood = |project| json(&cluster, &format!("var get mood -p {project}"))["value"].clone();
    assert_eq!([mood("shop"), mood("lab")], ["good", "bad"]);
    assert_eq!(json(&cluster, "project status shop")["quota"]["cpu"]["max"], 3.0);

    // One project out of the whole cluster's snapshot.
    orch(&cluster, &format!("snapshot save {file}")).ok();
    for project in ["shop", "lab"] {
        orch(&cluster, &format!("var put mood new -p {project}")).ok();
    }
    orch(&cluster, &format!("snapshot restore {file} --project lab --yes")).ok();
    assert_eq!([mood("shop"), mood("lab")], ["new", "bad"]);
}
