//! What a commit's files do, and what a mistake in them does.

use super::fixture::{Fixture, contains, service};
use crate::support::Cluster;

const COMPOSE: &str =
    "services:\n  app: { image: 'app:${TAG}', depends_on: [db] }\n  db: { image: 'db:1' }\n";

#[test]
fn all_kinds_of_files_are_applied_in_order_and_a_mistake_changes_nothing() {
    let shop = Fixture::new(Cluster::start(1));
    let web = service("web", 0, "one");
    let files = [
        ("envs/prod/web.yaml", web.as_str()),
        ("envs/prod/compose.yaml", COMPOSE),
        ("envs/prod/.env", "TAG=7\n"),
        ("envs/prod/flow.yaml", "job: flow\nsteps:\n  build: { command: [echo, built] }\n"),
        ("envs/prod/values.yaml", "variables: { db/host: db1 }\n"),
        ("envs/prod/policy.yaml", "policy: plain\nrules: [{ privileged: false }]\n"),
        ("envs/prod/up.yaml", "groups: [{ name: a, rules: [{ alert: ShopDown, expr: up == 0 }] }]"),
        ("envs/test/broken.yaml", "["),
    ];
    let first = shop.git.commit("Open the shop", &files);
    let url = &shop.git.url;
    shop.orch(&format!(
        "source put shop --git {url} --ref main --path envs/prod --every 1m --prune --until-applied"
    ))
    .ok();
    let status = shop.wait("shop", "synced", &first);
    let changes = status["history"][0]["changes"].to_string();
    let order = ["policy plain", "variable db/host", "rules shop.up", "job db", "job app"];
    assert!(order.map(|name| changes.find(name).expect(name)).is_sorted(), "{changes}");
    contains(&shop.job("app")["spec"], "app:7");
    assert_eq!(shop.job("flow")["type"], "workflow");
    shop.orch("alert ls --rules").ok().says(&["ShopDown"]);
    shop.orch("source ls").ok().says(&["synced", &first[..7]]);

    for (line, place, text) in [
        ("replcas: 2", "envs/prod/z.yaml:3", "replcas"),
        ("env_file: ../../../a.env", "envs/prod/z.yaml:3", "out of the repository"),
        ("project: other", "envs/prod/z.yaml:3", "the source is in shop"),
        ("privileged: true", "envs/prod/z.yaml:1", "policy plain"),
    ] {
        let web = service("web", 0, "two");
        let wrong = format!("job: z\nimage: z:1\n{line}\n");
        let files = [
            ("envs/prod/values.yaml", "variables: { db/host: db2 }\n"),
            ("envs/prod/web.yaml", web.as_str()),
            ("envs/prod/z.yaml", wrong.as_str()),
        ];
        shop.git.commit("A mistake", &files);
        assert_eq!(shop.push("failed")["commit"]["id"], first);
        shop.orch("source status shop").says(&[place, text]);
        shop.orch("var get db/host").ok().says(&["db1"]);
        shop.assert_release("one");
    }
    shop.orch("source sync shop").code(1).says(&["envs/prod/z.yaml:1"]);
    shop.git.git(&["rm", "envs/prod/z.yaml"]);
    shop.git.commit("The fix", &[]);
    assert_eq!(shop.push("synced")["history"][0]["changed"], 2);
    shop.assert_release("two");
}

#[test]
fn a_network_in_use_changes_only_after_its_services_are_stopped() {
    let shop = Fixture::new(Cluster::start(1));
    shop.git.commit("Services", &[("compose.yaml", COMPOSE), (".env", "TAG=7\n")]);
    shop.start_web(0, "");
    let changed = format!("{COMPOSE}networks: {{ default: {{ internal: true }} }}\n");
    let commit = shop.git.commit("Internal", &[("compose.yaml", changed.as_str())]);
    let message = shop.push("failed")["message"].clone();
    contains(&message, "network default has a new value of internal");
    for command in message.as_str().unwrap().split(" orch ").skip(1) {
        crate::notifications::orch(&shop.cluster, command.trim_end_matches(" &&")).ok();
    }
    shop.wait("shop", "synced", &commit);
    contains(&shop.job("db")["spec"], r#""internal":true"#);
}

#[test]
fn nothing_is_pruned_while_a_link_or_submodule_is_not_read() {
    let shop = Fixture::new(Cluster::start(1));
    let link = |path: &str, to: &str| {
        std::os::unix::fs::symlink(to, shop.git.directory().join(path)).unwrap();
    };
    let jobs = ["base/db", "prod/a", "prod/b", "prod/c", "prod/d"]
        .map(|path| (format!("{path}.yaml"), service(path.rsplit('/').next().unwrap(), 0, "one")));
    shop.git.commit("Jobs", &jobs.each_ref().map(|(path, text)| (path.as_str(), text.as_str())));
    link("prod/base", "../base");
    // One that is always broken stops no other change.
    link("prod/local", "/srv/local");
    let first = shop.git.commit("Links", &[]);
    shop.put("shop", "--path prod --prune");
    contains(&shop.wait("shop", "synced", &first), "prod/local: skipped");
    shop.git.commit("Ignore it", &[("prod/.orchignore", "*\n!*/\n!*.yaml\nlocal/\n")]);
    shop.push("synced");

    shop.git.git(&["mv", "base", "common"]);
    shop.git.commit("Rename", &[]);
    shop.push("failed");
    shop.orch("source sync shop --prune").code(1).says(&["prod/base", "job db", ".orchignore"]);
    shop.git.git(&["rm", "prod/base"]);
    shop.git.git(&["update-index", "--add", "--cacheinfo", &format!("160000,{first},prod/base")]);
    shop.git.git(&["commit", "-m", "Submodule"]);
    contains(&shop.push("failed")["message"], "prod/base");

    // Without its variables, the application would be another one.
    shop.git.git(&["rm", "--cached", "prod/base"]);
    link("prod/base", "../common");
    link("prod/.env", "../base/.env");
    let compose = "services: { app: { image: 'app:${TAG:-latest}', scale: 0 } }";
    shop.git.commit("Compose", &[("prod/compose.yaml", compose)]);
    contains(&shop.push("failed")["message"], ".env");
    assert_eq!(shop.job("db")["version"], 1);
    assert_ne!(shop.job("db")["state"], "stopped");

    shop.git.git(&["rm", "prod/base", "prod/.env"]);
    shop.git.commit("Remove the link", &[]);
    contains(&shop.push("synced")["history"][0]["changes"], "job db");
    assert_eq!(shop.job("db")["state"], "stopped");
}

#[test]
fn only_a_new_collision_of_applications_and_a_definition_that_is_no_longer_recognized_fail() {
    let shop = Fixture::new(Cluster::start(1));
    let application = |name: &str| {
        format!(
            "services: {{ {name}-db: {{ image: a, scale: 0, volumes: ['data:/d'] }} }}\nvolumes: {{ data: }}\n"
        )
    };
    let wiki = application("wiki");
    let blog = application("blog");
    let web = service("web", 0, "one");
    let files = [
        ("wiki/compose.yaml", wiki.as_str()),
        ("wiki/package.json", "{}"),
        ("wiki/web.yaml", &web),
    ];
    let first = shop.git.commit("Wiki", &files);
    shop.put("shop", "");
    shop.wait("shop", "synced", &first);
    shop.git.commit("Blog", &[("blog/compose.yaml", blog.as_str())]);
    contains(&shop.push("failed")["message"], "share the volume data");
    // As an earlier release has applied it.
    shop.orch(&format!("run --detach {}", shop.cluster.job_file(&blog))).ok();
    shop.orch("source sync shop")
        .ok()
        .says(&["share the volume data", "share the network default"]);
    shop.orch(&format!("source put shop --git {} --separate", shop.git.url))
        .says(&["other, empty volumes"]);
    shop.git.commit("A typo", &[("wiki/web.yaml", web.replace("job:", "jbo:").as_str())]);
    contains(&shop.push("failed")["message"], "wiki/web.yaml: may have defined job web");
}
