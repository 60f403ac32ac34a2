//! What a developer of one project can reach by a job file, and by every other way to change a job.

use std::io::{Read, Write};
use std::net::TcpListener;

use serde_json::json;

use crate::support::docker::{Volumes, docker, require_image};
use crate::support::{Cluster, Http, LONG, Output, orch_with, wait_until};

/// The command line with a token.
struct User {
    environment: [(&'static str, String); 3],
}

impl User {
    /// With a new token for these flags of `orch token create`.
    fn new(cluster: &Cluster, name: &str, flags: &str) -> Self {
        let made = admin(cluster, &format!("token create {name} -o json {flags}")).ok().json();
        let environment = [
            ("ORCH_ADDR", format!("https://{}", cluster.api_address("s1"))),
            ("ORCH_CACERT", cluster.login("s1").unwrap().0.display().to_string()),
            ("ORCH_TOKEN", made["secret"].as_str().unwrap().to_owned()),
        ];
        Self { environment }
    }

    fn orch(&self, line: &str) -> Output {
        let environment = self.environment.each_ref().map(|(key, value)| (*key, value.as_str()));
        orch_with(&environment, &line.split_whitespace().collect::<Vec<_>>(), b"")
    }

    fn submit(&self, cluster: &Cluster, text: &str) -> Output {
        self.orch(&format!("run --detach {}", cluster.job_file(text)))
    }
}

fn admin(cluster: &Cluster, line: &str) -> Output {
    cluster.orch(&line.split_whitespace().collect::<Vec<_>>())
}

/// A cluster with the projects bank, and shop with a maximum and a developer.
fn start() -> (Cluster, User) {
    let cluster = Cluster::secure(1);
    admin(&cluster, "project create bank").ok();
    admin(&cluster, "project create shop --max cpu=1,memory=256Mi").ok();
    let developer = User::new(&cluster, "dev", "--role developer --project shop");
    (cluster, developer)
}

#[track_caller]
fn refused(output: Output, parts: &[&str]) {
    assert_ne!(output.code, 0, "{output}");
    output.says(parts);
}

#[track_caller]
fn wait_for(cluster: &Cluster, line: &str, part: &str) {
    wait_until(part, LONG, || {
        let said = admin(cluster, line).to_string();
        if said.contains(part) { Ok(()) } else { Err(said) }
    });
}

#[test]
fn every_way_to_change_a_job_needs_the_permissions_of_its_keys() {
    let (cluster, developer) = start();
    let job = |name: &str, keys: &str| {
        format!("job: {name}\nproject: shop\nimage: x:1\nreplicas: 1\n{keys}\n")
    };
    let trusted =
        User::new(&cluster, "ci", "--role developer --project shop --allow engine,overcommit");
    for (keys, permission) in [
        (
            "logging: { driver: syslog, options: { syslog-address: 'unix:///a.sock' } }",
            "engine:job",
        ),
        ("networks: { n: { subnets: [198.51.100.0/24] } }", "engine:job"),
        ("cpu_shares: 262144", "overcommit:job"),
        ("limits: { memory: unlimited }", "overcommit:job"),
        ("environment: { NVIDIA_VISIBLE_DEVICES: all }", "overcommit:job"),
    ] {
        refused(developer.submit(&cluster, &job("a", keys)), &["job shop/a ", "lacks", permission]);
        trusted.submit(&cluster, &job("a", keys)).ok();
    }
    let zones = "volumes: ['/etc/localtime:/etc/localtime:ro', '/usr/share/zoneinfo:/zones:ro']";
    developer.submit(&cluster, &job("tz", zones)).ok();
    let writable = job("a", "volumes: ['/etc/localtime:/etc/localtime']");
    refused(developer.submit(&cluster, &writable), &["lacks host-path:job"]);
    let host = job("a", "networks: { n: { external: host } }");
    refused(trusted.submit(&cluster, &host), &["lacks host-network:job"]);
    let privileged =
        User::new(&cluster, "root", "--role developer --project shop --allow privileged");
    privileged.submit(&cluster, &job("a", "runtime: kata")).ok();

    // A rollback, to a version that has more than the current one.
    let operator = User::new(&cluster, "op", "--role operator --project shop");
    cluster.put_secret(&["pw", "-p", "shop"], "quiet-1").ok();
    for keys in ["volumes: ['/srv:/srv']", "secrets: [pw]", "volumes: ['/srv:/srv:ro']"] {
        cluster.submit(&job("hp", keys));
    }
    let read_only = "volumes: ['/srv:/srv:ro']\nenvironment: { A: { var: a } }";
    developer.orch("var put a 1 -p shop").ok();
    cluster.submit(&job("hp", read_only));
    let rollback = |to| operator.orch(&format!("rollback shop/hp --detach --to {to}"));
    refused(rollback(1), &["earlier version", "mounts /srv", "lacks host-path:job"]);
    refused(rollback(2), &["takes secret pw", "lacks use:secret"]);

    // A variable that such a job reads.
    for line in ["var put a 2 -p shop", "var put a/b 2 -p shop --job hp", "var rm a -p shop"] {
        refused(developer.orch(line), &["variable a", "job shop/hp mounts /srv", "host-path:job"]);
    }
    developer.orch("var put b 2 -p shop").ok();
    rollback(3).ok();
    developer.orch("var put a 2 -p shop").ok();
    cluster.submit(&job("heavy", "cpu_shares: 2048\nenvironment: { B: { var: b } }"));
    refused(developer.orch("var put b 3 -p shop"), &["job shop/heavy", "overcommit:job"]);

    // A policy holds for administrators too.
    let policy = cluster.job_file("policy: plain\nrules: [{ forbid: [engine, overcommit] }]\n");
    admin(&cluster, &format!("policy test {policy}")).code(1).says(&["shop/a", "cpu_shares"]);
    admin(&cluster, &format!("policy put {policy}")).ok();
    let file = cluster.job_file(&job("b", "runtime: kata"));
    refused(
        admin(&cluster, &format!("run -d {file}")),
        &["engine:job is forbidden", "policy plain"],
    );
    developer.submit(&cluster, &job("b", "")).ok();
}

#[test]
fn names_have_an_owner_in_the_cluster_and_in_the_engine() {
    let image = require_image();
    let mark = format!("owned-{}", std::process::id());
    let _volumes = Volumes(mark.clone());
    let (mut cluster, developer) = start();
    cluster.agent("n1", &["--runtime", "docker"]);
    let job = |id: &str, script: &str, keys: &str| {
        let (project, name) = id.split_once('/').unwrap();
        format!(
            "job: {name}\nproject: {project}\nimage: {image}\nreplicas: 1\nstop_signal: SIGKILL\n\
             shutdown_delay: 0s\ncommand: [sh, -c, '{script}; exec sleep 600']\n{keys}\n"
        )
    };
    let ports = "ports: { http: '18093:80' }";
    let volume = format!("volumes: ['{mark}-data:/d']");
    let own = format!(
        "{volume}\n{ports}\nreadiness: {{ command: 'true' }}\nexpose: {{ http: {{ host: bank.example }} }}\nnetworks: [back]"
    );
    cluster.run(&job("bank/ledger", "echo saved >/d/index.html; httpd -p 81 -h /d", &own));

    let login = "ports: { http: 80 }\nexpose: { http: { host: bank.example, path: /login } }";
    let network = "networks: { x: { external: orch-bank_back } }";
    for keys in [login, &volume, network] {
        let said = developer.submit(&cluster, &job("shop/web", "true", keys));
        refused(said, &["belongs to project bank", "orch project share bank --"]);
    }
    developer.submit(&cluster, &job("shop/port", "true", ports)).ok();
    wait_for(&cluster, "status shop/port", "job bank/ledger has port 18093 on n1");

    // An abort is a way back, too.
    cluster.run(&job("bank/capable", "true", "cap_add: [CHOWN]"));
    cluster.submit(&job("bank/capable", "true", "resources: { gpu: 1 }"));
    let operator = User::new(&cluster, "op", "--role operator");
    refused(operator.orch("deploy abort bank/capable"), &["CHOWN", "lacks capabilities:job"]);
    operator.orch("deploy abort bank/capable --no-revert").ok();
    cluster.run(&job("bank/deployer", "true", "identity: true"));
    admin(&cluster, "role bind admin job:deployer -p bank").ok();
    cluster.submit(&job("bank/deployer", "true", "resources: { gpu: 1 }"));
    refused(operator.orch("deploy abort bank/deployer"), &["its identity has the role admin"]);

    // What else is in the engine is no project's.
    let foreign = format!("{mark}-foreign");
    docker(&["volume", "create", &foreign]).unwrap();
    let mounts = job("shop/foreign", "echo mounted", &format!("volumes: ['{foreign}:/d']"));
    developer.submit(&cluster, &mounts).ok();
    let joins = job("shop/joins", "true", &format!("networks: {{ n: {{ name: {foreign} }} }}"));
    let network_id = docker(&["network", "create", &foreign]).unwrap();
    developer.submit(&cluster, &joins).ok();
    wait_for(&cluster, "status shop/joins", "was not made for project shop");
    developer.orch("stop shop/joins").ok();
    docker(&["network", "rm", network_id.trim()]).unwrap();
    wait_for(
        &cluster,
        "status shop/foreign",
        &format!("orch project claim shop --volume {foreign}"),
    );

    refused(developer.orch("project share bank --network back --with shop"), &["write:project"]);
    admin(&cluster, &format!("project claim shop --volume {foreign}")).ok();
    developer.orch("restart shop/foreign --detach").ok();
    admin(&cluster, "project share bank --network back --with shop").ok();
    admin(&cluster, "project share bank --host bank.example --with-all").ok();
    let keys = format!("{login}\n{network}\nvolumes: ['{mark}-own:/d']");
    developer.submit(&cluster, &job("shop/web", "wget -qO- ledger:81", &keys)).ok();
    wait_for(&cluster, "logs shop/web", "saved");
    wait_for(&cluster, "logs shop/foreign", "mounted");
    let label = ["volume", "inspect", "-f", "{{.Labels}}", &format!("{mark}-own")];
    assert!(docker(&label).unwrap().contains("orch.project:shop"));

    let names = developer.orch("project status shop -o json").ok().json()["names"].clone();
    let row = |kind, name: &str, owner| json!({ "kind": kind, "name": name, "owner": owner, "shared_with": [] });
    assert_eq!(names[0], row("host", "bank.example", "bank"));
    assert_eq!(names[1], row("network", "orch-bank_back", "bank"));
    assert_eq!(names[3], row("volume", &format!("{mark}-own"), "shop"));
    admin(&cluster, "project status bank").ok().says(&[
        "SHARED WITH",
        "all projects",
        "orch-bank_back",
    ]);
    refused(
        admin(&cluster, "project unshare bank --network back --with shop"),
        &["job shop/web uses"],
    );
}

#[test]
fn a_route_without_a_host_does_not_answer_for_another_project() {
    let (mut cluster, developer) = start();
    let proxy = Http::new(cluster.proxy("p1", &[]));
    let job = |project: &str, route: &str| {
        format!(
            "job: web\nproject: {project}\nimage: x:1\nreplicas: 1\nports: {{ http: 80 }}\n\
             expose: {{ http: {route} }}\n"
        )
    };
    cluster.submit(&job("bank", "{ host: bank.example, path: /app }"));
    developer.submit(&cluster, &job("shop", "{ path: /login }")).ok();
    // No node runs them: a route answers 503, and no route 404.
    let status = |host, path| {
        proxy.send("GET", path, &[("host", host)], Vec::new()).map(|reply| reply.status)
    };
    wait_until("both routes", LONG, || {
        match [status("bank.example", "/app"), status("other.example", "/login")] {
            [Ok(503), Ok(503)] => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(status("bank.example", "/login"), Ok(404));
}

#[test]
fn the_address_of_a_webhook_is_a_secret_and_not_on_a_server() {
    let (cluster, developer) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let url = format!("http://127.0.0.1:{port}/hush-path");
    // It starts when it is submitted, and fails without a node.
    let job = |name: &str, keys: &str| {
        format!(
            "job: {name}\nproject: shop\non_failure: {{ {keys} }}\nsteps: {{ a: {{ job: none }} }}\n"
        )
    };
    let reported =
        |name: &str, text| wait_for(&cluster, &format!("runs ledger shop/{name}.1"), text);
    let literal = job("literal", &format!("webhook: 'http://127.0.0.1:{port}/T0KEN'"));
    refused(developer.submit(&cluster, &literal), &["loopback", "lacks host-network:job"]);
    cluster.put_secret(&["chat", "-p", "shop"], &url).ok();
    developer.submit(&cluster, &job("secret", "webhook: { secret: chat }")).ok();
    developer
        .submit(&cluster, &job("number", &format!("webhook: 'http://2130706433:{port}'")))
        .ok();
    reported("secret", "only this host can reach");
    reported("number", "only this host can reach");
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "the server has called its own loopback address");

    cluster.submit(&job("local", "webhook: { secret: chat }, local: true"));
    let (mut caller, _) =
        wait_until("a call", LONG, || listener.accept().map_err(|why| why.to_string()));
    let mut text = Vec::new();
    while !text.ends_with(b"}") {
        let mut chunk = [0; 4096];
        let read = caller.read(&mut chunk).unwrap();
        assert!(read > 0);
        text.extend(&chunk[..read]);
    }
    assert!(text.starts_with(b"POST /hush-path "));
    caller.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
    reported("local", "the webhook answered 200");
    let ledgers =
        ["secret", "local"].map(|name| admin(&cluster, &format!("runs ledger shop/{name}.1")));
    let written = ledgers.map(|ledger| ledger.ok().stdout).concat() + &cluster.log("s1");
    assert!(!written.contains("hush-path"), "{written}");
    refused(admin(&cluster, "secret rm chat -p shop"), &["takes secret"]);

    // Neither is an address in a job file shown.
    cluster.submit(&literal);
    let changed = cluster.job_file(&literal.replace("T0KEN", "T0KEN2"));
    let shown = admin(&cluster, "inspect shop/literal").ok().says(&["(hidden)"]).stdout;
    let submit = |text: &str| admin(&cluster, &format!("run -d {}", cluster.job_file(text)));
    submit(&shown).ok().says(&["is unchanged"]);
    refused(submit(&shown.replace("literal", "copy")), &["on_failure.webhook", "set it again"]);
    let lines = [
        &format!("plan {changed}"),
        &format!("run -d {changed}"),
        "history shop/literal -o json",
        "audit -o json",
    ];
    let said = lines
        .map(|line| {
            admin(&cluster, line)
                .says(&[if line.starts_with("history") { "(hidden)" } else { "literal" }])
                .to_string()
        })
        .concat();
    assert!(!(said + &shown + &cluster.log("s1")).contains("T0KEN"));

    // Passwords in variables need write:job, and a flag in plans.
    let login = |password: &str| {
        format!(
            "job: login\nproject: shop\nimage: a\nreplicas: 0\nenvironment: {{ PW: {password} }}\n"
        )
    };
    cluster.submit(&login("quiet-1"));
    let right = cluster.job_file(&login("quiet-1"));
    let viewer = User::new(&cluster, "reads", "--role viewer");
    let hidden = viewer.orch("inspect shop/login").ok().says(&["(hidden)"]).stdout;
    let status = viewer.orch("status shop/login -o json").to_string();
    let same = viewer.orch(&format!("plan {right}")).ok().says(&["not compared"]).stdout;
    let wrong = cluster.job_file(&login("quiet-2"));
    assert_eq!(viewer.orch(&format!("plan {wrong}")).ok().stdout, same);
    let plan = admin(&cluster, &format!("plan {wrong}")).ok().says(&["PW: changed"]).stdout;
    assert!(!(status + &hidden + &plan).contains("quiet"));
    admin(&cluster, &format!("plan {wrong} --show-passwords")).says(&["quiet-1 -> quiet-2"]);
    refused(viewer.orch(&format!("plan {wrong} --show-passwords")), &["write:job"]);
    refused(viewer.orch("history shop/login --show-passwords"), &["write:job"]);
    refused(submit(&hidden), &["environment.PW has (hidden)"]);
    submit(&admin(&cluster, "inspect shop/login").ok().stdout).ok().says(&["is unchanged"]);
}
