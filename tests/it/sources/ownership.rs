//! Drift, two sources with one job, and pruning.

use super::fixture::{Fixture, contains, service};
use crate::support::Cluster;

#[test]
fn drift_is_shown_and_undone_unless_suspended_or_manual() {
    let shop = Fixture::new(Cluster::secure(1));
    let auto = "job: auto\nimage: auto:1\nresources: { cpu: 0.1 }\n\
                autoscale: { min: 1, max: 5, cpu: 50% }\n";
    shop.git.commit("Autoscaled", &[("auto.yaml", auto)]);
    let first = shop.start_web(0, "");
    assert!(!shop.orch("scale auto=3").ok().stderr.contains("source"));
    shop.orch("scale web=2").ok().says(&["undoes changes by hand"]);
    let status = shop.wait("shop", "synced", &first);
    let caller = status["put_by"].as_str().unwrap();
    contains(&status["history"][0], &format!("update job web (changed by {caller})"));
    assert_eq!([&shop.job("web")["desired"], &shop.job("auto")["desired"]], [0, 3]);

    shop.orch("source suspend shop --for 30m").ok();
    let file = shop.cluster.job_file(&service("web", 0, "hotfix"));
    shop.orch(&format!("run --detach {file}")).ok().says(&["belongs to source shop"]);
    let second = shop.commit_web(0, "two");
    assert_eq!(shop.push("suspended")["items"][1]["changed_by"], caller);
    shop.orch("source diff shop").says(&["command: changed", caller]);
    shop.assert_release("hotfix");
    shop.orch("source resume shop").ok();
    shop.wait("shop", "synced", &second);

    shop.put("shop", "--manual");
    shop.orch("stop web").ok().says(&["belongs to source shop"]);
    shop.wait("shop", "drifted", &second);
    shop.commit_web(0, "three");
    shop.push("out_of_sync");
    assert_eq!(shop.job("web")["state"], "stopped");
    shop.orch("source sync shop --until-applied").ok();
    shop.assert_release("three");
}

#[test]
fn a_job_has_one_source_and_outlives_it() {
    let shop = Fixture::new(Cluster::start(1));
    let first = shop.start_web(0, "");
    shop.put("shop/other", "");
    contains(&shop.wait("shop/other", "failed", &first)["message"], "belongs to source shop/shop");
    shop.orch("source rm shop").ok();
    shop.orch("source sync other").ok();
    let web = shop.job("web");
    assert!(web["source"]["name"] == "other" && web["version"] == 1, "{web}");
}

#[test]
fn pruning_is_optional_and_waits_above_a_third() {
    let shop = Fixture::new(Cluster::start(1));
    let commit = |names: &[&str]| {
        let jobs: Vec<_> = names.iter().map(|name| service(name, 0, "one")).collect();
        shop.git.commit("Jobs", &[("jobs.yaml", jobs.join("---\n").as_str())])
    };
    let stopped = || ["a", "b", "c", "d"].map(|name| shop.job(name)["state"] == "stopped");
    commit(&["a", "b", "c", "d"]);
    shop.start_web(0, "");
    let second = commit(&["b", "c", "d"]);
    assert_eq!(shop.push("synced")["items"][0]["state"], "orphaned");
    assert_eq!(stopped(), [false; 4]);
    shop.put("shop", "--prune");
    shop.wait("shop", "synced", &second);
    commit(&["d"]);
    shop.push("blocked");
    shop.orch("source diff shop").ok().says(&["orphan job b", "orphan job c"]);
    assert_eq!(stopped(), [true, false, false, false]);
    shop.orch("source sync shop --prune").ok();
    shop.push("synced");
    assert_eq!(stopped(), [true, true, true, false]);
    // Only purging a job removes volumes.
    assert_eq!(shop.job("b")["purged"], false);
}

#[test]
fn a_renamed_service_and_its_variable_stay_until_the_successor_is_healthy() {
    let shop = Fixture::new(Cluster::single("process"));
    let file = |name: &str, replicas: u32, release: &str| {
        service(name, replicas, release)
            + "ports: { http: auto }\nexpose: { http: { host: shop.example } }\n"
    };
    let others = ["a", "b", "c", "d"].map(|name| service(name, 0, "one")).join("---\n");
    let web = file("web", 0, "one") + "environment: { LEVEL: { var: level } }\n";
    let files = [
        ("others.yaml", others.as_str()),
        ("app.yaml", web.as_str()),
        ("values.yaml", "variables: { level: info }"),
    ];
    shop.git.commit("First", &files);
    shop.put("shop", "--prune");
    shop.wait_for("shop", "health", |status| status["health"] == "healthy");

    shop.git.git(&["rm", "values.yaml"]);
    let unplaced = file("site", 1, "two") + "resources: { memory: 9000Gi }\n";
    shop.git.commit("Rename", &[("app.yaml", unplaced.as_str())]);
    let status = shop.push("deploying");
    contains(&status["message"], "job site is not healthy yet; pruning of web waits");
    assert_ne!(shop.job("web")["state"], "stopped");
    shop.orch("var get level").ok();
    shop.orch("source diff shop").ok().says(&["prune job web", "prune variable level"]);

    shop.git.commit("Fix", &[("app.yaml", file("site", 0, "three").as_str())]);
    shop.push("synced");
    assert_eq!(shop.job("web")["state"], "stopped");
    shop.orch("var get level").code(3);
}

#[test]
fn a_service_of_a_separate_application_is_pruned_last() {
    // Without a node, no replica becomes healthy.
    let shop = Fixture::new(Cluster::start(1));
    let commit = |name: &str, scale: u32| {
        let all = [("a", 0), ("b", 0), (name, scale)]
            .map(|(name, scale)| format!("  {name}: {{ image: 'app:1', scale: {scale} }}\n"));
        let file = format!("services:\n{}", all.concat());
        shop.git.commit(name, &[("wiki/compose.yaml", file.as_str())]);
    };
    commit("web", 0);
    shop.put("shop", "--prune --separate");
    shop.wait_for("shop", "health", |status| status["health"] == "healthy");
    commit("site", 1);
    contains(&shop.push("deploying")["message"], "pruning of wiki-web waits");
    assert_ne!(shop.job("wiki-web")["state"], "stopped");
    commit("site", 0);
    shop.push("synced");
    assert_eq!(shop.job("wiki-web")["state"], "stopped");
}

#[test]
fn writing_a_variable_of_a_source_warns() {
    let shop = Fixture::new(Cluster::start(1));
    shop.git.commit("Variables", &[("variables.yaml", "variables: { level: info }")]);
    shop.start_web(0, "");
    shop.orch("var put level debug").ok().says(&["variable level belongs to source shop"]);
    assert!(!shop.orch("var put level debug --job web").ok().stderr.contains("source"));
}
