//! Backfills, and steps whose resources and directory are computed.

use super::{run_until, step};
use crate::support::Cluster;

const DAILY: &str = "
job: daily
trigger: { cron: '30 0 * * *', zone: Europe/Berlin, until: 2024-12-31 }
steps:
  it: { run: 'test $ORCH_TRIGGER_DATE != 2024-06-03' }
  zone: { run: 'echo $ORCH_TRIGGER_TIME | grep +0' }
";

const SIZED: &str = "
job: sized
trigger: { webhook: true }
steps:
  it:
    matrix: { memory: [100Ti, 32Mi], dir: [usr] }
    resources: { memory: '${{ matrix.memory }}' }
    working_dir: '/${{ matrix.dir }}'
    run: test $(pwd) = /usr
";

#[test]
fn past_days_are_backfilled_and_cells_are_placed_by_their_own_size() {
    let cluster = Cluster::single("process");
    cluster.submit(DAILY).ok();
    let backfill = |days: &str| {
        cluster.orch(&["runs", "start", "daily", "--backfill", days, "--parallel", "4"])
    };
    backfill("2024-06-01..2024-06-02").ok().says(&["2 of 2 runs succeeded"]);
    cluster.orch(&["runs", "daily"]).ok().says(&["backfill", "2024-06-02T00:30:00+02:00"]);
    backfill("2024-06-03").code(1).says(&["1 failed", "--backfill 2024-06-03T00:30:00+02:00"]);
    cluster.orch(&["runs", "start", "daily"]).ok();

    cluster.submit(SIZED).ok();
    cluster.orch(&["runs", "start", "sized", "--detach"]).ok();
    let status = run_until(&cluster, "sized.1", |status| step(status, "it")["cells_ended"] == 1);
    let cells = &step(&status, "it")["shown"];
    assert!(cells[0]["state"] == "queued" && cells[1]["state"] == "succeeded", "{cells:#}");
}
