//! A marker in every place of a job that can hold a value reaches no viewer, by any protocol.

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest as _};

use crate::support::shell::Shell;
use crate::support::{Cluster, Http, tls_config};

/// Too short to be replaced in output, and no variable is named like a password.
const MARKER: &str = "zq7x";

const JOBS: &str = r#"
job: web
replicas: 0
image: web:1
labels: { marathon.id: /web, home: "https://ann:zq7x@example.org" }
entrypoint: [zq7x]
command: [serve, zq7x]
environment: { COLOR: zq7x, URL: { template: "a zq7x" } }
ports: { http: 80 }
healthcheck: { command: [check, zq7x] }
readiness: { http: /, headers: { X-Color: zq7x } }
config: { /a: { content: zq7x }, /b: { template: zq7x }, /c: { secret: zq7x } }
fetch: ["https://example.org/a?color=zq7x"]
registry: { username: ann, password: zq7x }
logging: { driver: json-file, options: { tag: zq7x } }
---
job: crash
replicas: 1
labels: { marathon.id: /crash }
command: [sh, -c, "echo $COLOR; exit 3"]
environment: { COLOR: zq7x }
restart: { attempts: 0 }
reschedule: { attempts: 0 }
---
job: sick
replicas: 1
command: [sleep, "300"]
readiness: { command: [sh, -c, "echo zq7x; false"], interval: 200ms }
---
job: typo
command: [/no/zq7x]
---
job: flow
inputs: { color: { default: zq7x } }
trigger: [{ every: 24h, inputs: { color: zq7x } }]
on_failure: { webhook: "http://127.0.0.1:9/zq7x" }
steps:
  first: { run: 'echo "color=${{ inputs.color }}" >>$ORCH_OUTPUT', outputs: [color] }
  second: { needs: first, run: "echo zq7x ${{ inputs.color }}; exit 3", environment: { A: zq7x } }
"#;

/// The paths of all reads of the REST API, for the objects of this test.
fn rest_paths(admin: &Http) -> Vec<String> {
    let ids =
        |path: &str| Vec::from_iter(admin.list(path).unwrap().iter().map(|it| it["id"].clone()));
    let mut names = vec![json!("default"), json!("n1"), json!("1"), json!("flow.1")];
    names.extend(["web", "crash", "sick", "typo", "flow", "app", "nightly"].map(Value::from));
    names.extend([ids("/v1/allocations?all=true"), ids("/v1/deployments")].concat());
    let mut all = Vec::from_iter(
        ["events?follow=false", "allocations?all=true", "jobs/web/spec?version=1"]
            .map(|path| format!("/v1/{path}")),
    );
    for (path, methods) in admin.get("/v1/openapi.json").value()["paths"].as_object().unwrap() {
        // The others are streams.
        if methods["get"].is_null() || ["/v1/events", "/v1/live"].contains(&path.as_str()) {
            continue;
        }
        match path.split_once('{').and_then(|(head, rest)| Some((head, rest.split_once('}')?.1))) {
            Some((head, tail)) => all.extend(
                names.iter().filter_map(Value::as_str).map(|name| format!("{head}{name}{tail}")),
            ),
            None => all.push(path.clone()),
        }
    }
    all
}

/// The first message of a view of the console.
fn live_view(cluster: &Cluster, token: &str, view: &str) -> String {
    let address = cluster.api_address("s1");
    let url = format!("wss://{address}/v1/live?project=default&view={view}");
    let mut request = url.into_client_request().unwrap();
    request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    let config = tls_config(&std::fs::read_to_string(cluster.login("s1").unwrap().0).unwrap(), 0);
    let tcp = std::net::TcpStream::connect(address).unwrap();
    let tls = rustls::ClientConnection::new(config.into(), tcp.peer_addr().unwrap().ip().into());
    let stream = rustls::StreamOwned::new(tls.unwrap(), tcp);
    tungstenite::client(request, stream).unwrap().0.read().unwrap().to_string()
}

#[test]
fn a_viewer_gets_no_value_of_a_job() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let address = cluster.add_server("s1", &[]);
    let ports = [("marathon", 8080), ("mesos", 5050), ("chronos", 4400)];
    let flags = ports.map(|(api, port)| format!("--{api}-addr={}", address.port(port)));
    cluster.arguments("s1").extend(flags);
    cluster.start_member("s1");
    cluster.agent("n1", &["--runtime", "process"]);
    let token = cluster.login("s1").unwrap().1;
    let [marathon, mesos, chronos] = ports.map(|(_, port)| Http::new(address.port(port)));
    let app = json!({
        "id": "/app", "instances": 0, "cmd": MARKER, "env": { "COLOR": MARKER },
        "fetch": [{ "uri": "https://example.org/zq7x" }],
        "healthChecks": [{ "protocol": "COMMAND", "command": { "value": MARKER } }],
    });
    marathon.with_token(Some(&token)).json("POST", "/v2/apps", &app).ok();
    let nightly = json!({
        "name": "nightly", "command": MARKER, "schedule": "R/2999-01-01T02:00:00Z/P1D",
        "environmentVariables": [{ "name": "COLOR", "value": MARKER }], "arguments": [MARKER],
    });
    chronos.with_token(Some(&token)).json("POST", "/v1/scheduler/iso8601", &nightly).ok();
    let shell = Shell::admin(&cluster);
    shell.write("jobs.yaml", JOBS);
    shell.write("guess.yaml", "{ job: web, replicas: 0, image: web, environment: { COLOR: a } }");
    shell.write("next.yaml", &JOBS.split("---").next().unwrap().replace(MARKER, "zq7x2"));
    shell.run("orch run -d jobs.yaml; orch runs start flow").code(1).says(&[MARKER]);
    for job in ["crash", "sick", "typo"] {
        shell.wait(&format!("orch status {job} | grep {MARKER}"));
    }
    let mut shown = shell.run("orch plan next.yaml; orch run -d next.yaml").ok().to_string();

    let viewer = shell.token("viewer --role viewer");
    let secret = viewer.split('"').nth(1);
    let embeds = "embed=apps.tasks&embed=apps.lastTaskFailure&embed=apps.readiness";
    let of_marathon = [
        "apps",
        "apps/app",
        "apps/web",
        "apps/crash",
        "groups",
        "tasks",
        "deployments",
        "queue",
        "pods",
    ];
    let reads = [
        (cluster.api(), rest_paths(&cluster.api())),
        (marathon, of_marathon.map(|path| format!("/v2/{path}?{embeds}")).into()),
        (mesos, ["/state", "/state-summary", "/tasks", "/frameworks"].map(String::from).into()),
        (
            chronos,
            ["jobs", "jobs/summary", "job/nightly"].map(|it| format!("/v1/scheduler/{it}")).into(),
        ),
    ];
    let mut leaks = Vec::new();
    for (client, paths) in reads {
        let viewer = client.with_token(secret);
        assert!(paths.iter().any(|path| viewer.get(path).status == 200), "{paths:?}");
        let answers = paths.into_iter().map(|path| (viewer.get(&path).text(), path));
        leaks.extend(answers.filter(|(text, _)| text.contains(MARKER)));
    }
    assert_eq!(leaks, []);
    for view in ["overview", "jobs", "runs", "project", "node&name=n1", "run&name=flow.1"] {
        shown += &live_view(&cluster, secret.unwrap(), view);
    }
    for job in ["web", "crash", "sick", "typo", "flow"] {
        shown += &live_view(&cluster, secret.unwrap(), &format!("job&name={job}"));
    }
    shown += &shell.run(&format!("{viewer} orch plan guess.yaml")).ok().to_string();
    assert!(!shown.contains(MARKER), "{shown}");
    shell.run(&format!("{viewer} orch status crash")).says(&["exit code 3"]);

    let with = |permission: &str, path: &str| {
        let name = permission.replace(':', "-");
        let token = shell.token(&format!("{name} --role viewer --allow {permission}"));
        let client = cluster.api().with_token(token.split('"').nth(1));
        client.get(path).ok().text().contains(MARKER)
    };
    assert!(with("reveal:job", "/v1/jobs/web/spec") && with("logs:job", "/v1/jobs/crash"));
    assert!(!with("control:job", "/v1/jobs/crash"));
}

#[test]
fn a_deploy_prints_no_secret_and_no_long_value() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let jobs = |end: &str| {
        format!(
            "job: migrate\ncommand: [sh, -c, 'echo with $KEY and $LONG; {end}']\n\
             environment: {{ KEY: {{ secret: key }}, LONG: zq7x-and-some-more }}\n---\n\
             job: web\nreplicas: 0\ncommand: [serve]\ndepends_on: {{ migrate: completed }}\n"
        )
    };
    shell.write("good.yaml", &jobs("exit 0"));
    shell.write("bad.yaml", &jobs("exit 3"));
    let lines = "echo zq7x-1 | orch secret put key; orch run good.yaml; ! orch run bad.yaml --atomic=false; orch status migrate";
    let said = shell.run(lines).ok().says(&["migrate | with (hidden) and $LONG"]);
    assert!(said.stdout.contains("with (hidden) and $LONG"), "{said}");
    assert!(!(said.stdout.clone() + &said.stderr).contains(MARKER), "{said}");
    shell.run("orch logs migrate").says(&["with zq7x-1"]);
}
