//! Cached steps with real files and images.

use super::{ended, step};
use crate::support::Cluster;
use crate::support::docker::{docker, require_image};

/// `source` writes the same files at another time in each run, and `build` replaces one of them.
const FILES: &str = r#"
job: files
inputs: { text: { default: one } }
steps:
  source:
    run: echo ${{ inputs.text }} > in; echo old > out; touch -t 20200101000$ORCH_INDEX in
    artifacts: [in, out]
  build:
    needs: source
    run: cp in out; echo "text=$(cat in)" >> $ORCH_OUTPUT
    outputs: [text]
    artifacts: out
    cache: { for: 7d }
  check:
    needs: [source, build]
    run: cmp in out; grep ${{ steps.build.text }} in
"#;

/// A tag, which is removed at the end.
struct Tag(String);

impl Tag {
    /// Moves it to a new image.
    fn move_to(&self, version: &str) {
        let container = docker(&["create", require_image(), "true"]).unwrap();
        let change = format!("ENV VERSION={version}");
        let _ = docker(&["rmi", &self.0]);
        let committed = docker(&["commit", "--change", &change, &container, &self.0]);
        docker(&["rm", &container]).unwrap();
        committed.unwrap();
    }
}

impl Drop for Tag {
    fn drop(&mut self) {
        let _ = docker(&["rmi", "--force", &self.0]);
    }
}

#[test]
fn equal_content_is_a_hit_and_a_missing_file_is_a_miss() {
    let cluster = Cluster::single("process");
    let start = |more: &[&str]| cluster.orch(&[&["runs", "start", "files"], more].concat()).ok();
    cluster.run(FILES).says(&["cache miss: no earlier result"]);
    start(&[]).says(&["text=one; cached from files.1"]);
    let status = ended(&cluster, "files.2");
    assert_eq!(step(&status, "build")["shown"][0]["attempt"], 0);
    assert_eq!(step(&status, "build")["shown"][0]["cache"]["from"], "files.1");
    let server = cluster.servers().remove(0);
    let http = cluster.http(&server);
    let file = http.get("/v1/runs/files.2/artifacts/download?step=build&path=out").ok().text();
    assert_eq!(file, "one\n");
    assert!(http.get("/metrics").ok().text().contains("orch_step_cache_hits_total 1\n"));

    start(&["-i", "text=two"]).says(&["incoming artifacts changed since files.2"]);
    std::fs::remove_dir_all(cluster.member(&server).data_dir.join("files/default.files.1"))
        .unwrap();
    start(&[]).says(&["the artifacts of files.1 are missing"]);
    start(&["--no-cache"]).says(&["cache miss: started with --no-cache"]);
}

#[test]
fn a_tag_that_has_moved_is_a_miss() {
    let tag = Tag(format!("orch-test-cache:{}", std::process::id()));
    let cluster = Cluster::single("docker");
    let keys = "run: 'echo v=$VERSION >> $ORCH_OUTPUT', outputs: [v], cache: true, warm: true";
    let file = format!("job: tag\nsteps: {{ it: {{ image: '{}', {keys} }} }}", tag.0);
    tag.move_to("1");
    cluster.run(&file);
    cluster.run(&file).says(&["v=1; cached from tag.1"]);
    tag.move_to("2");
    cluster.run(&file).says(&["v=2; cache miss: image changed since tag.1"]);
}
