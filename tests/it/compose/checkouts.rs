//! A file with relative paths, as applications publish them, on a node that allows no path.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::support::docker::{Volumes, require_image};
use crate::support::{Cluster, Output, orch_with};

/// The database records the release of each of its starts.
const FILE: &str = r#"
name: PROJECT
x-quick: &quick
  image: IMAGE
  restart: always
  stop_signal: SIGKILL
  healthcheck: { test: 'wget -qO- http://127.0.0.1/release', interval: 1s, retries: 60 }
  env_file: .env
services:
  server:
    <<: *quick
    command: sh -c 'echo $$RELEASE >/www/release; exec httpd -f -p 0.0.0.0:80 -h /www'
    depends_on: [database]
    volumes:
      - ${UPLOAD_LOCATION}:/uploads
      - ./server.conf:/etc/server.conf
      - /etc/localtime:/etc/localtime:ro
  database:
    <<: *quick
    command: sh -c 'echo $$RELEASE >>/data/release; exec httpd -f -p 0.0.0.0:80 -h /data'
    volumes: ["${DB_DATA_LOCATION}:/data"]
"#;

/// Writes the files of a release into a new directory, and returns the path of its Compose file.
fn check_out(directory: &Path, project: &str, release: &str) -> String {
    fs::create_dir_all(directory).unwrap();
    let variables = format!(
        "UPLOAD_LOCATION=./library\nDB_DATA_LOCATION=./postgres\nRELEASE={release}\n\
         DB_PASSWORD=password-of-{release}\n"
    );
    fs::write(directory.join(".env"), variables).unwrap();
    fs::write(directory.join("server.conf"), format!("settings of {release}\n")).unwrap();
    let file = directory.join("compose.yaml");
    fs::write(&file, FILE.replace("PROJECT", project).replace("IMAGE", require_image())).unwrap();
    file.display().to_string()
}

#[test]
fn data_survives_an_update_from_another_checkout() {
    let project = format!("photos{}", std::process::id());
    let _volumes = Volumes(project.clone());
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "docker"]);
    cluster.orch(&["project", "create", &project]).ok();
    let create = ["token", "create", "ci", "--role", "developer", "--project", &project];
    let token = cluster.orch(&create).ok().stdout;
    let address = format!("https://{}", cluster.api_address("s1"));
    let authority = cluster.login("s1").unwrap().0.display().to_string();
    let environment = [
        ("ORCH_ADDR", address.as_str()),
        ("ORCH_CACERT", authority.as_str()),
        ("ORCH_TOKEN", token.trim()),
    ];
    let developer = |arguments: &[&str]| -> Output { orch_with(&environment, arguments, b"") };
    let in_server = |script: &str| {
        cluster.orch(&["exec", "-p", &project, "server", "--", "sh", "-ec", script]).ok().stdout
    };

    let laptop = cluster.path().join("laptop");
    let first = check_out(&laptop, &project, "one");
    developer(&["run", &first]).ok();
    in_server("echo photo >/uploads/photo");
    for name in ["library", "postgres"] {
        assert!(!laptop.join(name).exists(), "{name} was created in the checkout");
    }
    fs::remove_dir_all(&laptop).unwrap();

    // Here the directories exist, and are empty.
    let pipeline = cluster.path().join("builds/7");
    let second = check_out(&pipeline, &project, "two");
    for name in ["library", "postgres"] {
        fs::create_dir(pipeline.join(name)).unwrap();
    }
    let plan = developer(&["plan", &second]).ok().says(&["DB_PASSWORD"]);
    assert!(!plan.to_string().contains("password-of-"), "{plan}");
    developer(&["run", &second]).ok();
    let found = in_server(
        "cat /www/release /etc/server.conf /uploads/photo; wget -qO- http://database/release
         test -f /etc/localtime",
    );
    assert_eq!(found, "two\nsettings of two\nphoto\none\ntwo\n");

    let third = check_out(&cluster.path().join("builds/8"), &project, "two");
    let plan = developer(&["plan", &third, "-o", "json"]).ok().json();
    let jobs = plan.as_array().unwrap();
    let actions: Vec<&Value> = jobs.iter().map(|job| &job["action"]).collect();
    assert_eq!(actions, ["none", "none"], "the path of a checkout must not be part of a job");
}
