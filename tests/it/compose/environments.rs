//! Staging and production from one checkout: neither gets the other's jobs or variables unasked.

use std::fs;

use crate::support::{Cluster, Output, command};

const FILE: &str = "name: shop
services:
  web: { image: 'x:1', environment: { STAGE: '${STAGE}' } }
  cache: { image: 'x:1', command: 'serve --stage=${STAGE}' }
  db: { image: 'x:1', user: 'u${STAGE}', configs: [settings], volumes: ['data:/data'] }
configs: { settings: { content: 'stage=${STAGE}' } }
volumes: { data: { name: 'pg${STAGE}' } }
";

/// The arguments of the command that a refusal proposes.
fn proposed(refusal: &Output) -> String {
    let hint = refusal.stderr.lines().find_map(|line| line.trim().strip_prefix("try: orch "));
    hint.unwrap_or_else(|| panic!("{refusal}")).to_owned()
}

#[test]
fn a_contradiction_or_a_lost_value_is_refused_with_a_command_that_works() {
    let cluster = Cluster::start(1);
    let checkout = cluster.path().join("checkout");
    fs::create_dir(&checkout).unwrap();
    for (name, text) in [
        ("compose.yaml", FILE),
        ("own.yaml", "job: own\nproject: shop\nimage: x:1\nreplicas: 0\n"),
        ("other.yaml", "job: other\nproject: bank\nimage: x:1\nreplicas: 0\n"),
        (".env", "STAGE=live\n"),
        (".env.staging", "STAGE=test\n"),
    ] {
        fs::write(checkout.join(name), text).unwrap();
    }
    let server = cluster.api_address("s1");
    let contexts = cluster.path().join("contexts").display().to_string();
    let orch = |variables: &[(&str, &str)], line: &str| {
        let arguments = Vec::from_iter(line.split(' '));
        let base = [("ORCH_ADDR", server.as_str()), ("ORCH_CONFIG_DIR", contexts.as_str())];
        let mut command = command(&[&base[..], variables].concat(), &arguments);
        Output::of(&arguments, command.current_dir(&checkout).output().unwrap())
    };
    let stage = |project: &str| {
        let job = orch(&[], &format!("inspect {project}/web -o json")).ok().json();
        job["environment"]["STAGE"].as_str().unwrap().to_owned()
    };
    orch(&[], "run -d").ok();

    let staging = [("ORCH_PROJECT", "staging")];
    for line in ["run -d", "plan", "run -d own.yaml", "plan own.yaml other.yaml"] {
        let refusal = orch(&staging, line).code(2).says(&["ORCH_PROJECT is staging"]);
        orch(&staging, &proposed(&refusal)).ok();
    }
    assert_eq!([stage("shop"), stage("staging")], ["live", "test"]);
    orch(&[], "plan -p staging").code(2).says(&["plan -p staging --env-file .env.staging"]);
    let chosen = [("COMPOSE_ENV_FILES", ".env.staging")];
    orch(&chosen, "plan -p staging").ok().says(&["no changes"]);
    let refusal = orch(&staging, "stop --file compose.yaml").code(2);
    orch(&staging, &proposed(&refusal)).ok().says(&["staging/web is stopping"]);

    // Without a name, the variables belong to the project of the directory, once that runs.
    fs::write(checkout.join("nameless.yaml"), "services: { api: { image: 'x:1' } }").unwrap();
    orch(&[], "plan nameless.yaml -p staging").ok();
    orch(&[], "run -d nameless.yaml").ok();
    let refusal = orch(&[], "run -d nameless.yaml -p staging").code(2);
    orch(&[], &proposed(&refusal.says(&["project checkout", "--env-file .env.staging"]))).ok();

    fs::remove_file(checkout.join(".env")).unwrap();
    let lost = [
        "shop/web would lose the value of STAGE",
        "shop/cache would lose a value in command",
        "shop/db would lose a value in config and a value in user and a value in volumes",
    ];
    orch(&[], "plan").ok().says(&lost);
    let refusal = orch(&[], "run -d").code(4).says(&lost);
    assert_eq!(stage("shop"), "live");
    // Another change of the same value does not hide the loss.
    fs::write(checkout.join("compose.yaml"), FILE.replace("'${STAGE}'", "'eu-${STAGE}'")).unwrap();
    orch(&[], "run -d").code(4).says(&lost);
    orch(&[], &proposed(&refusal)).ok();
    orch(&[], "run -d").ok().says(&["is unchanged"]);

    orch(&[], &format!("context add lab --addr {server} --project staging")).ok();
    orch(&[("ORCH_CONTEXT", "lab")], "plan").code(2).says(&["the context's project is staging"]);
}
