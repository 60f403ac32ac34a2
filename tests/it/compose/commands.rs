//! Commands on Compose files: what they print, and what becomes of services that leave the file.

use serde_json::json;

use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, wait_until};

const FILE: &str = "services:
  web: { image: '${IMAGE}', command: sleep 1000, stop_signal: SIGKILL, networks: [n] }
  my_db: { image: '${IMAGE}', command: sleep 1000, stop_signal: SIGKILL, networks: [n], tty: true }
  once: { image: '${IMAGE}', command: echo done, network_mode: none }
  debug: { image: '${IMAGE}', command: sleep 1000, stop_signal: SIGKILL, profiles: [debug], network_mode: none }
networks: { n: }
";

#[test]
fn an_application_is_planned_run_changed_and_stopped() {
    let cluster = Cluster::single("docker");
    let directory = cluster.path().join("My.Shop");
    std::fs::create_dir(&directory).unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
    let file = directory.join("compose.yaml").display().to_string();
    write("compose.yaml", FILE);
    let unset = cluster.orch(&["plan", &file]);
    assert_ne!(unset.code, 0);
    unset.says(&["warning: variable IMAGE is not set", "compose.yaml:2:"]);
    write(".env", &format!("IMAGE={}\n", require_image()));

    let plan = cluster.orch(&["plan", &file]).ok();
    plan.says(&[
        "project myshop, 3 services; to stay in it: export ORCH_PROJECT=myshop",
        "myshop/my-db: new service job",
        "note: tty has no effect: orch exec -it opens a terminal (my_db)",
        "note: my_db, web run on one node: they share network n",
    ]);
    let files = cluster.orch(&["run", &file, "--dry-run", "-o", "yaml"]).ok();
    let again = cluster.job_file(&files.stdout);
    let whole = |file: &str| cluster.orch(&["run", file, "--dry-run", "-o", "json"]).ok().json();
    assert_eq!(whole(&again), whole(&file));
    cluster.orch(&["plan", &again, "--remove-orphans"]).ok().says(&["without a Compose file"]);
    assert!(cluster.orch(&["status", "-o", "json"]).ok().json().as_array().unwrap().is_empty());

    cluster.orch(&["run", &file, "--profile", "debug"]).ok().says(&["project myshop, 4 services"]);
    let of = |arguments: &[&str]| cluster.orch(&[arguments, &["-p", "myshop"]].concat()).ok();
    of(&["ps", "my_db"]).says(&["my-db.0"]);
    of(&["logs", "once"]).says(&["done"]);
    of(&["ps", "once"]).says(&["complete: exited with code 0"]);
    of(&["status", "once"]).says(&["once has exited with code 0"]);
    of(&["start", "once"]).says(&["complete: exited with code 0"]);
    assert_eq!(
        cluster
            .http("s1")
            .send("GET", "/v1/jobs/once?project=myshop", &[], Vec::new())
            .unwrap()
            .ok()
            .value()["healthy"],
        0
    );
    plans_are_short(&cluster);
    a_server_reads_a_pasted_file(&cluster);
    cluster.orch(&["exec", "-p", "myshop", "web", "--", "nslookup", "my_db"]).ok();

    // The file beside it is merged; a service of a profile has not left, one that is gone has.
    write("compose.yaml", &FILE.replace("  once:", "  #once:"));
    write("compose.override.yaml", "services: { web: { environment: { A: b } } }\n");
    cluster.orch(&["plan", &file]).ok().says(&["+ environment.A: (hidden)"]);
    let run = cluster
        .orch(&["run", &file])
        .ok()
        .says(&["once still runs, but is not in the file; stop it with --remove-orphans"]);
    assert!(!run.stderr.contains("debug still runs"), "{run}");
    cluster.orch(&["run", &file, "--remove-orphans"]).ok().says(&["myshop/once is stopping"]);

    cluster.orch(&["stop", "--file", &file, "--wait"]).ok();
    wait_until("all to have stopped", LONG, || {
        let rows = cluster.orch(&["status", "-p", "myshop", "-o", "json"]).ok().json();
        let is_over = |row: &serde_json::Value| row["state"] == "stopped";
        let rows = rows.as_array().unwrap();
        if rows.len() == 4 && rows.iter().all(is_over) { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    cluster.orch(&["stop", "--file", &file]).ok().says(&["no job of this file runs"]);

    // What waits for a service that has failed does not wait for ever.
    let failing = "services:
  migrate: { image: '${IMAGE}', command: \"sh -c 'echo no table; exit 1'\", network_mode: none }
  app: { image: '${IMAGE}', command: sleep 1000, network_mode: none, depends_on: { migrate: { condition: \
                   service_completed_successfully } } }
";
    write("failing.yaml", failing);
    let run = cluster.orch(&["run", &directory.join("failing.yaml").display().to_string()]);
    assert_eq!(run.code, 1, "{run}");
    let run = run.says(&["migrate | no table", "myshop/migrate failed", "not up: app, migrate"]);
    assert!(!run.stderr.contains("app failed"), "{run}");
}

const FOUR_SERVICES: &str = "name: four
services:
  web:
    image: IMAGE
    command: gunicorn shop.wsgi
    restart: unless-stopped
    container_name: web
    environment: { DATABASE: db, CACHE: redis, DEBUG: '0', ALLOWED_HOSTS: shop.example.org }
    depends_on: { db: { condition: service_healthy }, redis: { condition: service_started } }
    healthcheck: { test: [CMD, curl, -f, 'localhost:8000/up'], interval: 10s }
    volumes: ['./media:/media', './static:/static', './app.conf:/app.conf']
    x-orch: { expose: { 8000: { host: shop.example.org } } }
  worker:
    image: IMAGE
    command: celery worker
    environment: { DATABASE: db, CACHE: redis }
    depends_on: [db, redis]
    volumes: ['./media:/media', './app.conf:/app.conf:ro']
  db:
    image: IMAGE
    restart: always
    environment: { POSTGRES_DB: shop, POSTGRES_USER: shop }
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: { test: pg_isready }
  redis: { image: IMAGE, ports: ['6379:6379'] }
volumes: { data: }
";

fn plans_are_short(cluster: &Cluster) {
    let file = cluster.job_file(&FOUR_SERVICES.replace("IMAGE", require_image()));
    std::fs::write(std::path::Path::new(&file).with_file_name("app.conf"), "debug\n").unwrap();
    let plan = cluster.orch(&["plan", &file, "--send-files"]).ok().says(&[
        "four/web: new service job; would place 1 replica on ",
        "+ environment: ALLOWED_HOSTS, CACHE, DATABASE, DEBUG\n",
        "+ also command, config, depends_on, healthcheck\n",
        "+ also command, config, depends_on\n",
        "kept in a named volume of the project: ./media, ./static\n",
        "+ volumes: four_data:/var/lib/postgresql/data\n",
        "avoid with restart: \"no\" (redis, worker)",
    ]);
    assert!(plan.stdout.lines().chain(plan.stderr.lines()).count() < 40, "{plan}");
    let wide = cluster.orch(&["plan", &file, "--send-files", "-o", "wide"]).ok();
    wide.says(&["+ update.order: stop-first"]);
}

/// The services of `FILE` are running.
fn a_server_reads_a_pasted_file(cluster: &Cluster) {
    let post = |path: &str, text: &str| {
        let variables = format!("IMAGE={}", require_image());
        let file = json!({ "name": "pasted", "text": text, "variables": variables });
        cluster.http("s1").json("POST", path, &json!({ "files": [file] }))
    };
    let named = format!("name: myshop\n{FILE}");
    let plan = post("/v1/plan/release", &named).ok().value();
    let jobs = plan["jobs"].as_array().unwrap();
    assert!(jobs.len() == 3 && jobs.iter().all(|job| job["action"] == "none"), "{plan}");
    assert!(jobs[0]["warnings"].to_string().contains("tty has no effect"), "{plan}");
    for (text, message) in [
        (named.replace("{ n: }", "{ n: { internal: true } }"), "new value of internal"),
        (named.replace("tty: true", "env_file: a.env"), "a server reads no files"),
        ("job: web\nimage: x\n".to_owned(), "variables apply only to a Compose file"),
    ] {
        let reply = post("/v1/releases", &text);
        assert!(reply.status >= 400 && reply.text().contains(message), "{}", reply.text());
    }
}

#[test]
fn reordered_networks_with_similar_names_are_not_swapped_for_some_services() {
    let cluster = Cluster::start(1);
    let file = |networks: &str| {
        cluster.job_file(&format!(
            "name: shop\nnetworks: {{ {networks} }}\nservices:\n  \
             one: {{ image: 'x:1', networks: [a_b] }}\n  \
             two: {{ image: 'x:1', networks: [a-b] }}\n  \
             other: {{ image: 'x:1' }}\n"
        ))
    };
    let first = file("a_b: , a-b: ");
    cluster.orch(&["run", "-d", &first]).ok();
    cluster.orch(&["run", "-d", &first, "--only", "two"]).ok();
    let reordered = file("a-b: , a_b: ");
    let refused = cluster.orch(&["run", "-d", &reordered, "--only", "two"]).code(1);
    refused.says(&["network a-b of shop/one is named a-b-", "restore the order"]);
    cluster.orch(&["run", "-d", &reordered, "--only", "other"]).ok();
    cluster.orch(&["run", "-d", &reordered]).ok();
}

#[test]
fn a_changed_network_does_not_stop_a_migration() {
    let cluster = Cluster::start(1);
    let services = "name: shop\nservices:\n  migrate: { image: 'x:1' }\n  web: { image: 'x:1', \
                    depends_on: { migrate: { condition: service_completed_successfully } } }\n";
    cluster.orch(&["run", "-d", &cluster.job_file(services)]).ok();
    let changed = format!("{services}networks: {{ default: {{ internal: true }} }}\n");
    let changed = cluster.job_file(&changed);
    cluster.orch(&["run", "-d", &changed]).code(4).says(&["migration shop/migrate has yet to end"]);
    cluster.orch(&["stop", "--wait", "shop/migrate"]).ok();
    cluster.orch(&["run", "-d", &changed]).ok();
}

#[test]
fn the_limits_of_sent_files_count_their_own_bytes() {
    let cluster = Cluster::start(1);
    let write = |name: &str, bytes: &[u8]| {
        let path = cluster.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        path.display().to_string()
    };
    // JSON needs six bytes for each of the one, and Base64 a third more for the other.
    write("site/text", &[1; 512 << 10]);
    write("site/binary", &[0; 512 << 10]);
    for number in 0..4100 {
        write(&format!("site/modules/{number}"), b"");
    }
    let service = "{ image: x, scale: 0, volumes: ['./site:/site:ro', /site/modules] }";
    let file =
        write("compose.yaml", format!("name: default\nservices:\n  a: {service}\n").as_bytes());
    cluster.orch(&["run", &file, "--atomic"]).ok().says(&["release 1 is live"]);

    write("site/more", b"1");
    cluster.orch(&["run", &file]).code(1).says(&["have 1048577 bytes", "site/text takes 524288"]);
    write("site/more", &[0; 2 << 20]);
    cluster.orch(&["run", &file]).code(1).says(&["site/more: it has more than", "into the image"]);
}
