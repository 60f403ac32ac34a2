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
    let (first, url) = (shop.git.commit("Open the shop", &files), &shop.git.url);
    shop.orch(&format!(
        "source put shop --git {url} --ref main --path envs/prod --every 1m --prune"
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
        let (web, wrong) = (service("web", 0, "two"), format!("job: z\nimage: z:1\n{line}\n"));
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
