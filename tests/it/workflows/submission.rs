//! What `orch run` starts, and what it warns of.

use super::run;
use crate::support::Cluster;

const CALLS: &str = "job: inner
inputs: { table: string }
steps: { nap: { gate: sleep, for: 1ms } }
---
job: outer
inputs: { name: string }
steps: { call: { job: inner, set: { table: '${{ inputs.name }}' } } }
";

#[test]
fn only_workflows_that_no_other_one_calls_are_started() {
    let cluster = Cluster::start(1);
    let file = cluster.job_file(CALLS);
    cluster.orch(&["run", &file, "--no-start"]).ok().says(&["outer version 1 is stored"]);
    cluster.orch(&["logs", "outer.1"]).says(&["there is no run outer.1"]);
    let rows = cluster.orch(&["run", &file, "-i", "name=users", "-o", "json"]).ok().json();
    assert_eq!([&rows[0]["outcome"], &rows[1]["outcome"]], ["stored", "succeeded"], "{rows}");
    assert_eq!(rows[1]["run"], 1);
}

#[test]
fn the_logs_of_an_expired_run_say_so() {
    let cluster = Cluster::start(1);
    run(&cluster, "job: a\ntrigger: { every: 24h }\nsteps: { it: { when: 'false', run: x } }").ok();
    cluster.orch(&["runs", "start", "a", "--backfill", "2020-01-01..2020-04-30"]).ok();
    cluster.orch(&["logs", "a.1"]).says(&["run a.1 has expired"]);
}

#[test]
fn steps_that_would_miss_an_approval_or_be_refused_get_warnings() {
    let cluster = Cluster::secure(1);
    let file = cluster.job_file(
        "job: signoff
steps:
  ok: { gate: approve, timeout: 2s, else: skip }
  more: { gate: approve, when: 'false' }
---
job: middle
steps: { call: { job: signoff } }
---
job: web
image: web:1
identity: true
---
job: top
trigger: { event: completed, job: signoff }
steps:
  ask: { job: middle }
  ship: { needs: ask, job: web, set: { image: 'web:2' } }
  note: { needs: { ask: passed }, gate: sleep, for: 1s }
",
    );
    cluster.orch(&["run", &file, "--no-start", "--detach"]).ok().says(&[
        "ship also runs if middle skips an approval after its timeout",
        "note also runs if middle skips an approval by its when",
        "signoff also completes if it skips an approval",
        "steps.ship.set.image: job web has an identity",
    ]);
}
