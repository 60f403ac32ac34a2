//! Quotas, borrowing, nodes of a project, and what it has used.

use super::{REFUSED, four_cores, ids, json, orch, service, wait_for};
use crate::support::{LONG, wait_until};

#[test]
fn what_is_borrowed_is_given_back_and_everybody_is_informed_why() {
    let cluster = four_cores();
    orch(&cluster, "project create shop --guaranteed cpu=2 --max cpu=3").ok();
    cluster.submit(&service("lab/train", 4, "priority: 100"));
    ids(&cluster, "lab/train", 4);
    assert_eq!(json(&cluster, "project status lab")["quota"]["cpu"]["borrowed"], 4.0);
    cluster.submit(&service("shop/web", 2, "priority: 1"));
    ids(&cluster, "shop/web", 2);
    ids(&cluster, "lab/train", 2);
    let reported = ["borrowed capacity", "project shop is guaranteed cpu=2"];
    wait_for(&cluster, "events --job lab/train", &reported);

    orch(&cluster, "stop lab/train").ok();
    let four = service("shop/web", 4, "priority: 1");
    let quota = "the quota of project shop is max cpu=3";
    orch(&cluster, &format!("plan {}", cluster.job_file(&four))).says(&[quota]);
    cluster.submit(&four);
    let three = ids(&cluster, "shop/web", 3);
    wait_for(&cluster, "status shop/web", &[quota, "orch project status shop"]);
    let waiting = json(&cluster, "project status shop")["waiting_jobs"][0].clone();
    assert!(waiting["job"] == "web" && waiting["replicas"] == 1, "{waiting}");

    let cut = orch(&cluster, "project set shop --guaranteed none --max cpu=1").ok();
    cut.says(&["cpu=3 is above its max of 1", "what runs is kept"]);
    assert_eq!(ids(&cluster, "shop/web", 3), three);
    orch(&cluster, "project set shop --max cpu=none").ok();
    ids(&cluster, "shop/web", 4);
}

#[test]
fn memory_disk_and_gpus_have_maximums_too() {
    let cluster = four_cores();
    for (resource, max, wanted) in
        [("memory", "1Gi", "2Gi"), ("disk", "1Mi", "2Mi"), ("gpu", "1", "2")]
    {
        orch(&cluster, &format!("project create {resource} --max {resource}={max}")).ok();
        let job = service(&format!("{resource}/web"), 1, "");
        cluster.submit(&job.replace("cpu: 1", &format!("{resource}: {wanted}")));
        wait_for(
            &cluster,
            &format!("project status {resource}"),
            &[&format!("is max {resource}={max}")],
        );
    }
}

#[test]
fn exclusive_nodes_are_for_their_project() {
    let mut cluster = four_cores();
    cluster.agent("g1", &["--runtime", "process", "--cpu", "4", "--class", "gpu"]);
    let nodes = ["project", "create", "ml", "--nodes", "node.class == gpu", "--exclusive"];
    cluster.orch(&nodes).ok();
    cluster.submit(&service("ml/train", 2, ""));
    cluster.submit(&service("shop/web", 5, ""));
    assert!(cluster.wait_healthy("ml/train", 2).iter().all(|row| row["node"] == "g1"));
    assert!(cluster.wait_healthy("shop/web", 4).iter().all(|row| row["node"] == "n1"));
    wait_for(&cluster, "status shop/web", &["project ml"]);
    orch(&cluster, "project set ml --exclusive=false").ok();
    ids(&cluster, "shop/web", 5);
}

#[test]
fn usage_has_hours_by_job_with_their_price() {
    let cluster = four_cores();
    orch(&cluster, "project create shop --max cpu=3").ok();
    cluster.submit(&service("shop/web", 2, ""));
    orch(&cluster, r#"var put orch/prices --cluster --json {"cores":1}"#)
        .code(REFUSED)
        .says(&["cores"]);
    orch(&cluster, r#"var put orch/prices --cluster --json {"cpu":3,"currency":"EUR"}"#).ok();
    let web = wait_until("reserved and used hours", LONG, || {
        let web = json(&cluster, "project usage shop --since 30d")["jobs"]["web"].clone();
        let has = |key: &str| web[key].as_f64() > Some(0.0);
        if has("core_hours") && has("memory_gib_hours_used") {
            Ok(web)
        } else {
            Err(web.to_string())
        }
    });
    let [hours, used, cost] =
        ["core_hours", "core_hours_used", "cost"].map(|key| web[key].as_f64().unwrap());
    assert!(used < hours && (cost - 3.0 * hours).abs() < 1e-9, "{web}");
    orch(&cluster, "project usage shop").ok().says(&["COST EUR", "web", "(total)"]);
    orch(&cluster, "project usage shop --csv").ok().says(&["project,job,since", "\nshop,web,"]);
    let http = cluster.http("s1");
    assert!(http.get("/v1/projects/shop/usage?csv=true").ok().text().contains("\nshop,web,"));
    let metrics = http.get("/metrics").ok().text();
    assert!(metrics.contains(r#"orch_project_quota{kind="max",project="shop",resource="cpu"} 3"#));
}
