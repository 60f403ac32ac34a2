//! Artifacts: which are kept, how people get them, and what happens to their copies.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc;

use serde_json::{Value, json};

use super::{ended, run, run_until, step};
use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, SmallDisk, wait_until};

/// The artifacts of a run, as `STEP/PATH` or `STEP/CELL/PATH`.
fn listed(cluster: &Cluster, run: &str) -> Vec<String> {
    let rows = cluster.orch(&["runs", "status", run, "--artifacts", "-o", "json"]).ok().json();
    let place = |row: &Value| {
        let cell = row["cell"].as_u64().map(|cell| format!("{cell}/")).unwrap_or_default();
        format!("{}/{cell}{}", row["step"].as_str().unwrap(), row["path"].as_str().unwrap())
    };
    rows.as_array().unwrap().iter().map(place).collect()
}

fn message(status: &Value, name: &str) -> String {
    let step = step(status, name);
    assert_eq!(step["state"], "failed", "{status:#}");
    step["message"].as_str().unwrap().to_owned()
}

const BUILD: &str = r#"
job: build
steps:
  wheel:
    run: |
      mkdir -p r/a/b; touch a.whl b.txt r/1.xml r/a/b/2.xml r/a/3.txt 'x[1]' x1
      printf 'notes<<END\none\ntwo=2\nEND\n' >> $ORCH_OUTPUT
    outputs: [notes]
    artifacts: ['*.whl', 'r/**/*.xml', 'x[1]']
  test:
    matrix: { n: [a, b] }
    run: echo ${{ matrix.n }} > junit.xml; test ${{ matrix.n }} = a
    artifacts: [missing, junit.xml]
  slow: { run: 'touch log; exec sleep 1000', timeout: 2s, artifacts: log }
  silent: { run: 'touch core; trap "exit 0" TERM; sleep 1000 & wait', heartbeat: 1s, artifacts: core }
  empty: { run: exit 1, artifacts: '*.xml' }
  unmatched: { run: 'true', artifacts: 'dist/*.whl' }
  report:
    needs: { wheel: ended, test: ended, slow: ended, empty: ended }
    run: ls a.whl r/a/b/2.xml log && grep b test/1/junit.xml
  other: { run: echo other > a.whl, artifacts: a.whl }
  both: { needs: [wheel, other], run: 'true' }
"#;

#[test]
fn artifacts_are_kept_by_pattern_also_after_failures_and_can_be_downloaded() {
    let cluster = Cluster::single("process");
    run(&cluster, BUILD).code(1);
    let status = ended(&cluster, "build.1");
    assert_eq!(step(&status, "report")["state"], "succeeded", "{status:#}");
    assert_eq!(step(&status, "wheel")["shown"][0]["outputs"]["notes"], "one\ntwo=2");
    assert!(message(&status, "unmatched").contains("dist/*.whl matches no file"), "{status:#}");
    assert!(message(&status, "silent").contains("no sign of life"), "{status:#}");
    assert!(!message(&status, "empty").contains("artifact"), "{status:#}");
    let conflict = message(&status, "both");
    assert!(["a.whl", "wheel", "other"].iter().all(|part| conflict.contains(part)), "{conflict}");
    let expected = [
        "wheel/a.whl",
        "wheel/r/1.xml",
        "wheel/r/a/b/2.xml",
        "wheel/x[1]",
        "test/0/junit.xml",
        "test/1/junit.xml",
        "slow/log",
        "silent/core",
        "other/a.whl",
    ];
    assert_eq!(listed(&cluster, "build.1"), expected);

    let to = cluster.path().join("out");
    let arguments = ["runs", "status", "build.1", "--artifacts", "--to", to.to_str().unwrap()];
    cluster.orch(&arguments).ok().says(&["STEP", "junit.xml"]);
    assert!(expected.iter().all(|path| to.join(path).is_file()));
    assert_eq!(fs::read_to_string(to.join("test/1/junit.xml")).unwrap(), "b\n");
    let unknown = cluster.orch(&["runs", "status", "build.1", "--artifacts", "report"]);
    assert_ne!(unknown.says(&["no step \"report\" with artifacts", "wheel"]).code, 0);

    let http = cluster.http(&cluster.servers()[0]);
    let page = http.get("/v1/runs/build.1/artifacts?step=test&limit=1").ok().value();
    let cursor = page["next_cursor"].as_str().unwrap();
    let page = http.get(&format!("/v1/runs/build.1/artifacts?step=test&cursor={cursor}")).value();
    assert_eq!((&page["items"][0]["cell"], &page["next_cursor"]), (&json!(1), &Value::Null));

    // Also of a failed step, lost files are an error.
    let alloc = step(&status, "slow")["shown"][0]["allocation"].as_str().unwrap();
    let stored = cluster.member(&cluster.servers()[0]).data_dir.join("files/default.build.1");
    for suffix in ["", ".sha256"] {
        fs::remove_file(stored.join(format!("{alloc}.artifacts{suffix}"))).unwrap();
    }
    cluster.orch(&arguments).code(1).says(&["a.whl", "step slow of build.1 are on no server"]);
}

#[test]
fn patterns_match_in_containers() {
    let image = require_image();
    let cluster = Cluster::single("docker");
    let script = "mkdir -p d/e; touch a.whl d/0.txt d/e/2.xml; ln d/0.txt d/1.xml";
    let keys = format!("image: {image}, artifacts: ['?.whl', 'd/**/*.xml']");
    let file = format!(
        "job: boxes\nsteps:\n  root: {{ {keys}, run: '{script}; exit 1' }}\n  \
         srv: {{ {keys}, run: '{script}', working_dir: /srv }}\n  \
         vol: {{ image: {image}, volumes: [{{ type: volume, target: /reports }}], \
         artifacts: '**/*.xml', \
         run: 'mkdir out; touch out/a.xml reports/b.xml reports/c.txt' }}\n"
    );
    run(&cluster, &file).code(1);
    let paths = |step| ["a.whl", "d/1.xml", "d/e/2.xml"].map(|path| format!("{step}/{path}"));
    let mut found = listed(&cluster, "boxes.1");
    found[6..].sort();
    assert_eq!(found[..6], [paths("root"), paths("srv")].concat());
    assert_eq!(found[6..], ["vol/out/a.xml", "vol/reports/b.xml"]);
}

#[test]
fn incoming_artifacts_replace_nothing_in_a_volume() {
    let image = require_image();
    let mut cluster = Cluster::start(1);
    let host = cluster.path().join("host");
    fs::create_dir_all(host.join("tree")).unwrap();
    let files = ["db", "same", "tree/leaf"];
    files.iter().for_each(|name| fs::write(host.join(name), "old\n").unwrap());
    let root = host.to_str().unwrap();
    cluster.agent("n1", &["--runtime", "auto", "--volume-root", root]);
    let mounted = |at| format!("image: {image}, volumes: ['{root}:{at}'], run: 'true'");
    let steps = [
        ("file", "mkdir data; echo new > data/db", "data", mounted("/data")),
        ("tree", "echo new > tree", "tree", mounted("/data") + ", working_dir: /data"),
        ("above", "echo new > srv", "srv", mounted("/srv/data")),
        (
            "process",
            "mkdir data; echo new > data/db",
            "data/db",
            format!("volumes: ['{root}:data'], run: 'true'"),
        ),
        (
            "harmless",
            "mkdir data; echo old > data/same; echo new > data/new",
            "data",
            mounted("/data"),
        ),
    ];
    let mut file = "job: flow\nsteps:\n".to_owned();
    for (name, script, path, keys) in &steps {
        file += &format!(
            "  make-{name}: {{ run: '{script}', artifacts: {path} }}\n  \
             {name}: {{ needs: make-{name}, {keys} }}\n"
        );
    }
    run(&cluster, &file).code(1);
    let status = ended(&cluster, "flow.1");
    for name in files {
        assert_eq!(fs::read_to_string(host.join(name)).ok().as_deref(), Some("old\n"), "{name}");
    }
    for name in ["file", "tree", "above"] {
        assert!(message(&status, name).contains("in the volume at /"), "{status:#}");
    }
    assert!(message(&status, "process").contains("leads through the link"), "{status:#}");
    assert_eq!(step(&status, "harmless")["state"], "succeeded", "{status:#}");
    assert_eq!(fs::read_to_string(host.join("new")).unwrap(), "new\n");
}

#[test]
fn a_corrupt_or_lost_copy_is_replaced_and_any_server_answers() {
    let mut cluster = Cluster::start(3);
    cluster.agent("a1", &["--runtime", "process"]);
    let file = "job: flow\nsteps:\n  make: { run: echo precious > f, artifacts: f }\n  \
                ask: { needs: make, gate: approve }\n  use: { needs: ask, run: grep precious f }\n";
    cluster.orch(&["run", &cluster.job_file(file), "--detach"]).ok();
    let status = run_until(&cluster, "flow.1", |status| step(status, "ask")["state"] == "waiting");
    let alloc = step(&status, "make")["shown"][0]["allocation"].as_str().unwrap().to_owned();
    let name = format!("files/default.flow.1/{alloc}.artifacts");
    let copies = |cluster: &Cluster| -> Vec<(String, PathBuf)> {
        let path = |server: String| (server.clone(), cluster.member(&server).data_dir.join(&name));
        cluster.servers().into_iter().map(path).filter(|(_, path)| path.exists()).collect()
    };
    let [(first, path), (second, _)] = <[_; 2]>::try_from(copies(&cluster)).unwrap();
    let intact = fs::read(&path).unwrap();
    let wait_for_two = |cluster: &Cluster| {
        wait_until("two intact copies", LONG, || {
            let mut found = copies(cluster);
            found.retain(|(_, path)| fs::read(path).is_ok_and(|bytes| bytes == intact));
            if found.len() >= 2 { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    let download = "/v1/runs/flow.1/artifacts/download?step=make&path=f";

    let mut corrupt = intact.clone();
    corrupt[512] ^= 1;
    fs::write(&path, &corrupt).unwrap();
    for server in cluster.servers() {
        assert_eq!(cluster.http(&server).get(download).ok().text(), "precious\n");
    }
    wait_for_two(&cluster);

    cluster.stop(&second);
    cluster.remove_server(&first, &second);
    fs::remove_dir_all(cluster.member(&second).data_dir.join("files")).unwrap();
    wait_for_two(&cluster);
    cluster.orch_at(&first, &["runs", "approve", "flow.1", "ask"]).ok();
    assert_eq!(ended(&cluster, "flow.1")["state"], "succeeded");

    for (_, path) in copies(&cluster) {
        fs::remove_dir_all(path.parent().unwrap()).unwrap();
    }
    let lost = cluster.orch_at(&first, &["runs", "status", "flow.1", "--artifacts"]);
    lost.code(1).says(&["step make", "on no server", "--from make"]);
}

/// Answers as an engine that starts any container, and never reports its usage.
fn answer_without_usage(mut stream: UnixStream, asked: &mpsc::Sender<()>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let head: Vec<_> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let path = head.first().and_then(|line| line.split([' ', '?']).nth(1)).unwrap_or_default();
    let body = match path.rsplit('/').next().unwrap_or_default() {
        "version" => json!({ "Version": "20.10.1", "ApiVersion": "1.41" }),
        last @ ("events" | "stats") => {
            if last == "stats" {
                let _ = asked.send(());
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n")?;
            return reader.read(&mut [0]).map(drop);
        }
        last if last == "networks" || path.ends_with("/containers/json") => json!([]),
        _ => json!({ "Id": "c1", "Warnings": [], "State": { "Running": true } }),
    }
    .to_string();
    let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
    write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

#[test]
fn a_watchdog_does_not_wait_for_the_usage_of_containers() {
    let mut cluster = Cluster::start(1);
    let socket = cluster.path().join("engine");
    let listener = UnixListener::bind(&socket).unwrap();
    let (asked, usage_requests) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let asked = asked.clone();
            std::thread::spawn(move || answer_without_usage(stream, &asked));
        }
    });
    cluster.agent("n1", &["--runtime", "auto", "--docker-socket", socket.to_str().unwrap()]);
    cluster.submit("job: web\nimage: web:1\nreplicas: 1\n");
    usage_requests.recv_timeout(LONG).unwrap();
    let file =
        cluster.job_file("job: hangs\nsteps: { it: { run: exec sleep 1000, heartbeat: 1s } }\n");
    cluster.orch(&["run", &file, "--detach"]).ok();
    assert!(message(&ended(&cluster, "hangs.1"), "it").contains("no sign of life"));
    assert!(usage_requests.try_recv().is_err(), "the first sample is still in flight");
}

#[test]
fn the_archives_of_steps_do_not_fill_the_disk_of_a_node() {
    let mut cluster = Cluster::single("process");
    let _disk = SmallDisk::mount(&cluster.path().join("n2"), "16m");
    cluster.agent("n2", &["--runtime", "process"]);
    let job = "job: big
steps:
  there: { run: head -c 17M /dev/zero > f, artifacts: f, placement: { require: [node.name == n1] } }
  fetch: { needs: there, run: 'true', placement: { require: [node.name == n2] } }
  keep:
    needs: { fetch: ended }
    run: head -c 9M /dev/zero > f
    artifacts: f
    placement: { require: [node.name == n2] }
";
    run(&cluster, job).code(1);
    let status = ended(&cluster, "big.1");
    for name in ["fetch", "keep"] {
        let why = message(&status, name);
        assert!(why.contains("not enough free space on the node's disk"), "{why}");
    }
    cluster.kill("n2");
}
