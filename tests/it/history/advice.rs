//! Advice from days of samples that are in a server's store before it starts.

use std::path::Path;

use orch::clock::{Clock, SystemClock};
use orch::series::{GRID_MS, SampleBatch, SampleGroup, SeriesStore, names};
use serde_json::{Value, json};

use crate::support::Cluster;

const MIB: f64 = 1_048_576.0;
/// Every tenth point of the grid.
const STEP_MS: i64 = 10 * GRID_MS;
/// Five days, of which three are downsampled.
const STEPS: i64 = 2880;

const JOBS: &str = "\
job: web
project: shop
replicas: 2
tasks:
  app: { image: 'nginx:1', resources: { cpu: 2, memory: 2Gi } }
  side: { image: 'nginx:1', resources: { cpu: 0.1, memory: 256Mi }, limits: { cpu: 0.2 } }
---
job: leak
replicas: 1
project: shop
tasks: { app: { image: 'nginx:1', resources: { cpu: 0.1, memory: 1Gi } } }
---
job: new
replicas: 1
project: shop
tasks: { app: { image: 'nginx:1', resources: { cpu: 2, memory: 128Mi } } }
";

fn task([project, job, task]: [&str; 3], replica: &str, cpu: f64, mib: f64) -> SampleGroup {
    let labels = [
        (names::PROJECT, project),
        (names::JOB, job),
        (names::TASK, task),
        (names::REPLICA, replica),
    ];
    let mut group = SampleGroup::new(labels.map(|(name, value)| (name, value.to_owned())));
    group.add("container_cpu_usage_seconds_total", cpu);
    group.add("container_memory_working_set_bytes", mib * MIB);
    group
}

fn write_history(dir: &Path) {
    let now = SystemClock.now().0 as i64 / GRID_MS * GRID_MS;
    let store = SeriesStore::open(dir, 1 << 30, now).unwrap();
    for step in 0..=STEPS {
        let seconds = (step * STEP_MS / 1000) as f64;
        let days = seconds / 86_400.0;
        let mut side = task(["shop", "web", "side"], "0", 0.08 * seconds, 50.0);
        side.add("container_spec_memory_limit_bytes", 256.0 * MIB);
        side.add("container_oom_events_total", if step > 300 { 1.0 } else { 0.0 });
        side.add("container_cpu_cfs_periods_total", 10.0 * seconds);
        side.add("container_cpu_cfs_throttled_periods_total", 5.0 * seconds);
        let mut reserved = SampleGroup::new([(names::PROJECT, "shop".to_owned())]);
        // A sample stands for ten.
        reserved.add(names::RESERVED_CPU, 10.0 * (5.0 + days));
        let mut groups = vec![
            task(["shop", "web", "app"], "0", 0.3 * seconds, 100.0),
            task(["shop", "web", "app"], "1", 0.1 * seconds, if step == 99 { 400.0 } else { 90.0 }),
            task(["shop", "leak", "app"], "0", 0.08 * seconds, 200.0 + 100.0 * days),
            task(["default", "old", "old"], "0", 0.001 * seconds, 100.0),
            side,
            reserved,
        ];
        if step > STEPS - 48 {
            groups.push(task(["shop", "new", "app"], "0", 0.1 * seconds, 100.0));
        }
        let batch =
            SampleBatch { at: now - (STEPS - step) * STEP_MS, instance: "n1".to_owned(), groups };
        store.append(&batch, &batch.pack().unwrap(), batch.at).unwrap();
    }
    store.tick(now);
}

#[test]
fn advice_follows_from_history_and_is_applied_once() {
    let mut cluster = Cluster::empty();
    write_history(&cluster.path().join("s1/history"));
    let marathon = crate::marathon::server(&mut cluster, "s1", &[]);
    let orch = |line: &str| cluster.orch(&line.split(' ').collect::<Vec<_>>());
    orch("project create shop --max cpu=20").ok();
    orch(r#"var put orch/prices --cluster --json {"cpu":0.1,"currency":"EUR"}"#).ok();
    cluster.submit(JOBS);
    let app = json!({ "id": "/old", "cmd": "sleep 9", "mem": 1024, "backoffFactor": 1.7 });
    marathon.post("/v2/apps", &app).ok();

    orch("advise").ok().says(&[
        "reserve 2 -> 0.35; exceeded in",
        "saves 237.60 EUR a month",
        // One downsampled spike of one replica.
        "(peak 400Mi): reserve 2Gi -> 464Mi, limit 2Gi -> 464Mi; exceeded in 0 of",
        "(killed at 256Mi): reserve 256Mi -> 368Mi",
        "limit 0.2 -> 0.3",
        "orch stop default/old",
    ]);
    for line in ["advise -p nope", "alert ls -p nope", "alert ls --rules -p nope"] {
        orch(line).code(3).says(&["there is no project nope"]);
    }
    let report = orch("advise -p shop -o json").ok().json();
    let rows = report["advice"].as_array().unwrap();
    assert!(rows.iter().all(|row| row["project"] == "shop"), "{report}");
    let near =
        |value: &Value, to: f64| value.as_f64().is_some_and(|is| (is / to - 1.0).abs() < 0.15);
    for (kind, left) in [("memory_growing", 3.2), ("quota_full", 10.0)] {
        let row = rows.iter().find(|row| row["kind"] == kind).expect(kind);
        assert!(near(&row["days"], 5.0) && near(&row["days_left"], left), "{row}");
    }
    orch("advise shop/new --apply --yes").ok().says(&["too little history", "nothing was applied"]);
    orch("advise shop/new --min-history 1h").ok().says(&["reserve 2 -> 0.12"]);

    let http = cluster.http("s1");
    let compared = http.get("/v1/project-comparison").ok().value();
    let shop = compared["projects"].as_array().unwrap().last().unwrap();
    assert!(near(&shop["total"]["cost"], 90.0) && near(&shop["cost_wasted"], 83.0), "{shop}");
    assert!(shop["memory_trend_percent"].as_f64() > Some(50.0), "{shop}");

    orch("advise shop/web --apply").code(4).says(&["version 1 to 2", "--yes"]);
    orch("advise --apply --yes").ok().says(&["shop/web is updating to version 2"]);
    orch("advise shop/web").ok().says(&["nothing to change"]);
    let stale =
        http.json("PUT", "/v1/jobs/web/resources?project=shop", &report["changes"][0]["request"]);
    assert_eq!(stale.status, 409, "{}", stale.text());
    let app = marathon.get("/v2/apps/old")["app"].take();
    assert_eq!((app["mem"].as_f64(), app["backoffFactor"].as_f64()), (Some(128.0), Some(1.7)));
}
